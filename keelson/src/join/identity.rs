//! Who a node is: the cluster's CA, by its digest, and certificates that the cluster signs for it.
//!
//! Invariants
//!   I1  Nothing secret is sent before the server has proved itself by a CA of the digest that was given.
//!   I2  Keys are made here and never leave.
//!   I3  A certificate's file is written behind all that goes with it: a renewal that was cut off is still due.
//! Source: KEP "Kubelet TLS bootstrap"; kubeadm's discovery by `--discovery-token-ca-cert-hash`.

use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kube::Client;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{ASK_EVERY, READY_MAX};
use crate::kubeconfig::{self, Program};
use crate::pki::{self, Pair};
use crate::up::cluster::Layout;

/// How long the server may take to show its certificates.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
const PROXY: &str = "system:kube-proxy";

/// This node, and where its cluster is.
#[derive(Debug, Clone, Copy)]
pub(super) struct Node<'a> {
    pub(super) server: &'a str,
    pub(super) name: &'a str,
    pub(super) address: IpAddr,
}

/// The cluster's CA.
pub(super) fn authority(layout: &Layout) -> PathBuf {
    layout.pki().join("cluster-ca.crt")
}

/// What the node serves logs and exec with.
pub(super) fn serving(layout: &Layout) -> Pair {
    Pair::at(&layout.pki(), "agent")
}

fn digest_of(certificate: &[u8]) -> String {
    let bytes = Sha256::digest(certificate);
    bytes.iter().fold("sha256:".to_owned(), |text, byte| format!("{text}{byte:02x}"))
}

/// The digest by which new nodes know a CA.
pub(super) fn digest(file: &Path) -> Result<String> {
    let certificate = CertificateDer::from_pem_file(file).with_context(|| format!("reading {}", file.display()))?;
    Ok(digest_of(&certificate))
}

/// The certificates that a server shows. Nothing is believed yet, and nothing said.
fn shown(server: &str) -> Result<Vec<CertificateDer<'static>>> {
    let uri: http::Uri =
        server.parse().with_context(|| format!("{server} is not a URL such as https://192.0.2.1:6443"))?;
    let host =
        uri.host().filter(|_| uri.scheme_str() == Some("https")).context("the server's URL begins with https://")?;
    // An address of IPv6 stands in brackets there, and nowhere else.
    let host = host.trim_matches(['[', ']']);
    let place = (host, uri.port_u16().unwrap_or(443));
    let address: SocketAddr = place.to_socket_addrs()?.next().with_context(|| format!("{host} has no address"))?;
    let unreachable = || format!("nobody answers at {address}");
    let mut socket = TcpStream::connect_timeout(&address, HANDSHAKE_MAX).with_context(unreachable)?;
    socket.set_read_timeout(Some(HANDSHAKE_MAX))?;
    socket.set_write_timeout(Some(HANDSHAKE_MAX))?;
    let name = ServerName::try_from(host.to_owned()).with_context(|| format!("{host} is no host"))?;
    let mut connection =
        rustls::ClientConnection::new(transport::tls::client(transport::tls::Trust::Anyone, None)?, name)?;
    while connection.is_handshaking() {
        connection.complete_io(&mut socket).with_context(unreachable)?;
    }
    Ok(connection.peer_certificates().unwrap_or_default().to_vec())
}

/// Whether a server answers, whoever it is.
pub(super) async fn reach(server: &str) -> Result<()> {
    let server = server.to_owned();
    tokio::task::spawn_blocking(move || shown(&server)).await?.map(drop)
}

/// I1: keeps the CA among what the server shows that has the digest.
fn discover(layout: &Layout, server: &str, wanted: &str) -> Result<()> {
    let shown = shown(server)?;
    let Some(ca) = shown.iter().find(|certificate| digest_of(certificate) == wanted) else {
        bail!("{server} has another CA than --ca-hash says: it isn't the cluster that the token is of");
    };
    let text = STANDARD.encode(ca);
    let lines: Vec<&str> = (0..text.len()).step_by(64).map(|at| &text[at..text.len().min(at + 64)]).collect();
    let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"));
    std::fs::create_dir_all(layout.pki())?;
    pki::write(&authority(layout), &pem)
}

/// Whether a certificate must be asked for: there is none, or half of its time here is over, however long the signer made that.
fn is_due(pair: &Pair) -> bool {
    let middle = || {
        let written = Timestamp::try_from(std::fs::metadata(&pair.cert).ok()?.modified().ok()?).ok()?;
        Some(written.as_second().midpoint(end_of(pair)?))
    };
    middle().is_none_or(|middle| Timestamp::now().as_second() > middle)
}

/// A certificate's last second; `None` if there is none that can be read.
fn end_of(pair: &Pair) -> Option<i64> {
    let bytes = CertificateDer::from_pem_file(&pair.cert).ok()?;
    Some(x509_parser::parse_x509_certificate(&bytes).ok()?.1.validity().not_after.timestamp())
}

/// Whether [`ensure`] has something to do.
pub(super) fn is_any_due(layout: &Layout) -> bool {
    ["node", "proxy", "agent"].into_iter().any(|name| is_due(&Pair::at(&layout.pki(), name)))
}

/// What a certificate is asked for.
struct Wanted<'a> {
    signer: &'a str,
    user: &'a str,
    group: Option<&'a str>,
    hosts: Vec<SanType>,
}

/// Has the cluster sign a new key (I2); the new pair lies beside the old one.
async fn sign(client: &Client, wanted: Wanted<'_>, old: &Pair) -> Result<Pair> {
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, wanted.user);
    wanted.group.iter().for_each(|group| params.distinguished_name.push(DnType::OrganizationName, *group));
    let usage = if wanted.hosts.is_empty() { "client auth" } else { "server auth" };
    params.subject_alt_names = wanted.hosts;
    let asked = STANDARD.encode(params.serialize_request(&key)?.pem()?);
    let object = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"generateName": "node-"},
        "spec": {"request": asked, "signerName": wanted.signer, "usages": ["digital signature", usage]}});
    let path = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let request = http::Request::post(path).header("content-type", "application/json");
    let made: Value =
        client.request(request.body(object.to_string().into_bytes())?).await.context("asking for a certificate")?;
    let name = made["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    let mut signed = None;
    let ask = async {
        while signed.is_none() {
            let found: Value = client.request(http::Request::get(format!("{path}/{name}")).body(Vec::new())?).await?;
            let conditions = found["status"]["conditions"].as_array().cloned().unwrap_or_default();
            if let Some(no) = conditions.iter().find(|one| one["type"] == "Denied" || one["type"] == "Failed") {
                bail!("the cluster doesn't sign: {}", no["message"]);
            }
            signed = found["status"]["certificate"].as_str().map(str::to_owned);
            tokio::time::sleep(ASK_EVERY).await;
        }
        Ok(())
    };
    let waits = || format!("nobody approves the certificate request {name}: `kubectl certificate approve {name}`");
    tokio::time::timeout(READY_MAX, ask).await.with_context(waits)??;
    let certificate = STANDARD.decode(signed.unwrap_or_default()).context("the certificate isn't base64")?;
    let new = Pair { cert: old.cert.with_added_extension("new"), key: old.key.with_added_extension("new") };
    pki::write_private(&new.key, &key.serialize_pem())?;
    pki::write(&new.cert, &String::from_utf8(certificate).context("the certificate isn't PEM")?)?;
    Ok(new)
}

/// I3.
fn replace(old: &Pair, new: &Pair) -> Result<()> {
    let renamed = std::fs::rename(&new.key, &old.key).and_then(|()| std::fs::rename(&new.cert, &old.cert));
    renamed.with_context(|| format!("replacing {}", old.cert.display()))
}

/// I1: makes sure that the CA which is kept is the one of a digest, if one is given.
fn trust(layout: &Layout, server: &str, wanted: Option<&str>) -> Result<()> {
    let kept = digest(&authority(layout)).ok();
    match wanted {
        None if kept.is_none() => bail!("--token and --ca-hash are needed: `keelson token` shows them"),
        Some(wanted) if kept.as_deref() != Some(wanted) => {
            if kept.is_some() && layout.pki().join("node.kubeconfig").exists() {
                bail!("this node knows another CA than --ca-hash says: choose another --data-dir for another cluster");
            }
            discover(layout, server, wanted)
        }
        _ => Ok(()),
    }
}

/// Makes the node's object say where it is: a certificate for an address is signed only for whose it is.
async fn announce(client: &Client, node: &Node<'_>) -> Result<()> {
    let addresses =
        json!([{"type": "InternalIP", "address": node.address}, {"type": "Hostname", "address": node.name}]);
    let object = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": node.name}});
    let request = http::Request::post("/api/v1/nodes").header("content-type", "application/json");
    match client.request::<Value>(request.body(object.to_string().into_bytes())?).await {
        Ok(_) => {}
        Err(kube::Error::Api(status)) if status.is_already_exists() => {}
        Err(error) => return Err(error).context("registering the node"),
    }
    let status = json!({"status": {"addresses": addresses}}).to_string().into_bytes();
    let request = http::Request::patch(format!("/api/v1/nodes/{}/status", node.name));
    let request = request.header("content-type", "application/merge-patch+json").body(status)?;
    client.request::<Value>(request).await.context("telling the node's address")?;
    Ok(())
}

/// Makes sure that the node has all certificates, and none that is old. `proof` is a token and the CA's digest, which
/// only the first time needs, and a node that was off until its certificates had ended.
pub(super) async fn ensure(layout: &Layout, node: &Node<'_>, proof: Option<(&str, &str)>) -> Result<()> {
    let (ca, dir) = (authority(layout), layout.pki());
    trust(layout, node.server, proof.map(|(_, digest)| digest))?;
    let [own, proxy] = ["node", "proxy"].map(|name| (Pair::at(&dir, name), dir.join(format!("{name}.kubeconfig"))));
    let (user, serving) = (format!("system:node:{}", node.name), serving(layout));
    for ((pair, kubeconfig), name, group, signer) in [
        (&own, user.as_str(), Some("system:nodes"), "kubernetes.io/kube-apiserver-client-kubelet"),
        (&proxy, PROXY, None, "kubernetes.io/kube-apiserver-client"),
    ] {
        if is_due(pair) {
            // As whom it was known so far, or by the token.
            let holds = end_of(pair).is_some_and(|end| end > Timestamp::now().as_second());
            let known = (kubeconfig.exists() && (holds || proof.is_none())).then(|| kubeconfig.clone());
            let by = match (known, proof) {
                (Some(known), _) => known,
                (None, Some((token, _))) => by_token(&dir, node.server, &ca, token)?,
                (None, None) => bail!("--token is needed: `keelson token` shows one"),
            };
            let client = kubeconfig::client(&by, Program::Agent).await?;
            let new = sign(&client, Wanted { signer, user: name, group, hosts: Vec::new() }, pair).await?;
            pki::write_private(kubeconfig, &pki::kubeconfig(node.server, &ca, name, &new)?)?;
            replace(pair, &new)?;
        }
    }
    let client = kubeconfig::client(&own.1, Program::Agent).await?;
    announce(&client, node).await?;
    if is_due(&serving) {
        let hosts = vec![SanType::IpAddress(node.address), SanType::DnsName(node.name.try_into()?)];
        let signer = "kubernetes.io/kubelet-serving";
        let new = sign(&client, Wanted { signer, user: &user, group: Some("system:nodes"), hosts }, &serving).await?;
        replace(&serving, &new)?;
    }
    Ok(())
}

/// A kubeconfig for who has nothing but a token.
fn by_token(dir: &Path, server: &str, ca: &Path, token: &str) -> Result<PathBuf> {
    let path = dir.join("bootstrap.kubeconfig");
    pki::write_private(&path, &pki::kubeconfig_by(server, ca, "joiner", &format!("token: {token}"))?)?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_known_by_its_authority_alone() {
        let dir = tempfile::tempdir().expect("a folder");
        let layout = Layout { root: dir.path().to_owned() };
        let names = pki::Names {
            node: "n".to_owned(),
            addresses: vec![IpAddr::from([127, 0, 0, 1])],
            service_ip: IpAddr::from([10, 96, 0, 1]),
        };
        let pki = pki::ensure(&dir.path().join("theirs"), &names).expect("certificates");
        let chain: Vec<CertificateDer<'static>> =
            CertificateDer::pem_file_iter(&pki.apiserver.cert).expect("a file").map(|one| one.expect("one")).collect();
        assert_eq!(chain.len(), 2, "with its authority");
        let key = rustls::pki_types::PrivateKeyDer::from_pem_file(&pki.apiserver.key).expect("a key");
        let provider = std::sync::Arc::new(rustls::crypto::ring::default_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.expect("versions").with_no_client_auth().with_single_cert(chain, key).expect("a pair");
        let listener = std::net::TcpListener::bind("[::1]:0").expect("a port");
        let server = format!("https://{}", listener.local_addr().expect("bound"));
        let config = std::sync::Arc::new(config);
        std::thread::spawn(move || {
            for mut socket in listener.incoming().flatten() {
                let mut connection = rustls::ServerConnection::new(config.clone()).expect("a connection");
                while connection.is_handshaking() && connection.complete_io(&mut socket).is_ok() {}
            }
        });
        let refused = discover(&layout, &server, "sha256:00").expect_err("another").to_string();
        assert!(refused.contains("another CA") && !authority(&layout).exists(), "{refused}");
        let wanted = digest(&pki.cluster_ca).expect("a digest");
        discover(&layout, &server, &wanted).expect("known");
        assert_eq!(digest(&authority(&layout)).expect("kept"), wanted);
        assert!(trust(&layout, &server, Some("sha256:00")).is_err(), "what an earlier try has kept proves nothing");
        trust(&layout, &server, None).expect("as it was kept");
    }
}
