//! Certificates of a cluster: three CAs, and what they sign.
//!
//! The store has a CA of its own: a client of the API must not pass for a member
//! of the store. So has the apiserver as a proxy, which says in headers who is
//! asking. CAs are made once and kept; leaves are made anew at every start, so they
//! never run out while the machine is in use.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType, date_time_ymd,
};

/// A certificate and its key, as PEM files.
#[derive(Debug, Clone)]
pub(crate) struct Pair {
    pub(crate) cert: PathBuf,
    pub(crate) key: PathBuf,
}

impl Pair {
    pub(crate) fn at(dir: &Path, name: &str) -> Self {
        Self { cert: dir.join(format!("{name}.crt")), key: dir.join(format!("{name}.key")) }
    }
}

/// Every certificate of a cluster on one machine.
#[derive(Debug, Clone)]
pub(crate) struct Pki {
    pub(crate) cluster_ca: PathBuf,
    /// Signs the tokens of service accounts; kept, so that they outlive a restart.
    pub(crate) service_accounts: PathBuf,
    pub(crate) store_ca: PathBuf,
    pub(crate) apiserver: Pair,
    pub(crate) admin: Pair,
    pub(crate) store_member: Pair,
    pub(crate) store_client: Pair,
    /// What the apiserver shows to agents.
    pub(crate) kubelet_client: Pair,
    /// Signs what the apiserver shows to servers behind it, and nothing else.
    pub(crate) front_proxy_ca: PathBuf,
    /// What it shows to them.
    pub(crate) front_proxy: Pair,
    /// The node's user.
    pub(crate) node: Pair,
    /// The user of the node's service proxy.
    pub(crate) proxy: Pair,
    /// The user of the Ingress controller.
    pub(crate) ingress: Pair,
    /// What the agent serves logs and exec with.
    pub(crate) agent: Pair,
}

/// The name of the apiserver's files.
const APISERVER: &str = "apiserver";
const API_NAMES: [&str; 5] =
    ["localhost", "kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];

/// The apiserver's name towards servers behind it.
pub(crate) const FRONT_PROXY: &str = "front-proxy-client";

/// The Ingress controller's name.
pub(crate) const INGRESS: &str = "keelson:ingress";
/// Who may ask nodes anything, and the API next to nothing: a node can name the API's address as its own.
const KUBELET_ADMINS: &str = "keelson:kubelet-api-admins";

/// What the certificates are made out to.
#[derive(Debug, Clone)]
pub(crate) struct Names {
    pub(crate) node: String,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) service_ip: IpAddr,
}

enum Use<'a> {
    Client {
        user: &'a str,
        groups: &'a [&'a str],
    },
    Server {
        name: &'a str,
        hosts: Vec<SanType>,
    },
    /// Members of the store are both to each other.
    Both {
        name: &'a str,
        hosts: Vec<SanType>,
    },
}

/// Makes the CAs if missing, and all leaves anew.
pub(crate) fn ensure(dir: &Path, names: &Names) -> Result<Pki> {
    std::fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
    let cluster = Authority::ensure(dir, "cluster-ca")?;
    let store = Authority::ensure(dir, "store-ca")?;
    let front_proxy = Authority::ensure(dir, "front-proxy-ca")?;
    let local = |dns: &[&str]| hosts(dns, &names.addresses);
    let mut api_hosts = local(&[&API_NAMES[..], &[&names.node]].concat())?;
    api_hosts.push(SanType::IpAddress(names.service_ip));
    let service_accounts = dir.join("service-accounts.key");
    if !service_accounts.exists() {
        write_private(&service_accounts, &KeyPair::generate()?.serialize_pem())?;
    }
    let user = format!("system:node:{}", names.node);
    fn client<'a>(user: &'a str, groups: &'a [&'a str]) -> Use<'a> {
        Use::Client { user, groups }
    }
    Ok(Pki {
        apiserver: cluster.issue_to_apiserver(dir, api_hosts)?,
        admin: cluster.issue(dir, "admin", client("kubernetes-admin", &["system:masters"]))?,
        kubelet_client: cluster.issue(dir, "kubelet-client", client(agent_node::CLIENT_NAME, &[KUBELET_ADMINS]))?,
        node: cluster.issue(dir, "node", client(&user, &["system:nodes"]))?,
        proxy: cluster.issue(dir, "proxy", client("system:kube-proxy", &[]))?,
        ingress: cluster.issue(dir, "ingress", client(INGRESS, &[]))?,
        agent: cluster.issue(dir, "agent", Use::Server { name: &user, hosts: local(&["localhost", &names.node])? })?,
        store_member: store.issue(dir, "store", Use::Both { name: "keelson-store", hosts: local(&["localhost"])? })?,
        store_client: store.issue(dir, "store-client", client("keelson-apiserver", &[]))?,
        front_proxy: front_proxy.issue(dir, "front-proxy-client", client(FRONT_PROXY, &[]))?,
        front_proxy_ca: front_proxy.path,
        cluster_ca: cluster.path,
        service_accounts,
        store_ca: store.path,
    })
}

/// The certificate of an apiserver that is given none: the one in the folder, or else a new one, by an authority of its own.
pub(crate) fn lone_apiserver(dir: &Path, addresses: &[IpAddr]) -> Result<Pair> {
    const AUTHORITY: &str = "apiserver-ca";
    let there = Pair::at(dir, APISERVER);
    // A key alone is what an earlier start has left before it was killed, or else somebody's who must say what he meant.
    if there.cert.exists() || (there.key.exists() && !Pair::at(dir, AUTHORITY).key.exists()) {
        return Ok(there);
    }
    std::fs::create_dir_all(dir).with_context(|| format!("creating {}", dir.display()))?;
    Authority::ensure(dir, AUTHORITY)?.issue_to_apiserver(dir, hosts(&API_NAMES, addresses)?)
}

fn hosts(names: &[&str], addresses: &[IpAddr]) -> Result<Vec<SanType>> {
    let names = names.iter().map(|name| Ok(SanType::DnsName((*name).try_into()?)));
    names.chain(addresses.iter().map(|address| Ok(SanType::IpAddress(*address)))).collect()
}

struct Authority {
    path: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn ensure(dir: &Path, name: &str) -> Result<Self> {
        let Pair { cert, key } = Pair::at(dir, name);
        if !key.exists() {
            if cert.exists() {
                let (key, cert) = (key.display(), cert.display());
                bail!(
                    "{key} is missing: put it back, or remove {cert} for a new authority, which no joined node will trust"
                );
            }
            write_private(&key, &KeyPair::generate()?.serialize_pem())?;
        }
        let pair = KeyPair::from_pem(&read(&key)?).with_context(|| format!("{} is damaged", key.display()))?;
        if !cert.exists() {
            let mut params = parameters(name);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
            write(&cert, &params.self_signed(&pair)?.pem())?;
        }
        let issuer =
            Issuer::from_ca_cert_pem(&read(&cert)?, pair).with_context(|| format!("{} is damaged", cert.display()))?;
        Ok(Self { path: cert, issuer })
    }

    /// The file has this authority too, which new nodes know by its digest.
    fn issue_to_apiserver(&self, dir: &Path, hosts: Vec<SanType>) -> Result<Pair> {
        let own = self.issue(dir, APISERVER, Use::Server { name: "kube-apiserver", hosts })?;
        write(&own.cert, &[read(&own.cert)?, read(&self.path)?].concat())?;
        Ok(own)
    }

    fn issue(&self, dir: &Path, file: &str, purpose: Use<'_>) -> Result<Pair> {
        let out = Pair::at(dir, file);
        let (name, groups, hosts, usages) = match purpose {
            Use::Client { user, groups } => (user, groups, Vec::new(), vec![ExtendedKeyUsagePurpose::ClientAuth]),
            Use::Server { name, hosts } => (name, &[][..], hosts, vec![ExtendedKeyUsagePurpose::ServerAuth]),
            Use::Both { name, hosts } => {
                (name, &[][..], hosts, vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth])
            }
        };
        let mut params = parameters(name);
        for group in groups {
            params.distinguished_name.push(DnType::OrganizationName, *group);
        }
        params.subject_alt_names = hosts;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;
        let pair = KeyPair::generate()?;
        let cert = params.signed_by(&pair, &self.issuer)?;
        write_private(&out.key, &pair.serialize_pem())?;
        write(&out.cert, &cert.pem())?;
        Ok(out)
    }
}

fn parameters(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // Wide on purpose: a laptop's clock may be years off; leaves are replaced at every start.
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2100, 1, 1);
    params
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))
}

/// Writes a file whole, or leaves it as it was: what is there is believed at the next start.
pub(crate) fn write(path: &Path, text: &str) -> Result<()> {
    replace(path, text, 0o666)
}

/// The same of a file that only its owner may read.
pub(crate) fn write_private(path: &Path, text: &str) -> Result<()> {
    replace(path, text, 0o600)
}

fn replace(path: &Path, text: &str, mode: u32) -> Result<()> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let part = path.with_added_extension("part");
    // One that is left would keep its mode. If it stays, that is told below.
    let _ = std::fs::remove_file(&part);
    let write = || {
        let mut file = std::fs::File::options().write(true).create_new(true).mode(mode).open(&part)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&part, path)
    };
    write().with_context(|| format!("writing {}", path.display()))
}

/// A kubeconfig with everything inlined, for one user.
pub(crate) fn kubeconfig(server: &str, ca: &Path, user: &str, pair: &Pair) -> Result<String> {
    let proof =
        format!("client-certificate-data: {}\n    client-key-data: {}", inline(&pair.cert)?, inline(&pair.key)?);
    kubeconfig_by(server, ca, user, &proof)
}

fn inline(path: &Path) -> Result<String> {
    use base64::Engine as _;
    Ok(base64::engine::general_purpose::STANDARD.encode(read(path)?))
}

/// The same for a user with a proof of any kind, as kubeconfigs have it.
pub(crate) fn kubeconfig_by(server: &str, ca: &Path, user: &str, proof: &str) -> Result<String> {
    Ok(format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: keelson\nclusters:\n- name: keelson\n  cluster:\n    server: {server}\n    certificate-authority-data: {}\ncontexts:\n- name: keelson\n  context:\n    cluster: keelson\n    user: {user}\nusers:\n- name: {user}\n  user:\n    {proof}\n",
        inline(ca)?
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_whose_key_is_missing_is_not_replaced() {
        let dir = tempfile::tempdir().expect("a folder");
        let ensure = || Authority::ensure(dir.path(), "ca").and_then(|it| read(&it.path));
        let (made, key, aside) = (ensure().expect("made"), dir.path().join("ca.key"), dir.path().join("aside"));
        std::fs::rename(&key, &aside).expect("moved");
        assert!(ensure().expect_err("no key").to_string().contains("ca.key is missing"));
        std::fs::rename(&aside, &key).expect("put back");
        assert_eq!(ensure().expect("as before"), made);
    }

    #[test]
    fn a_key_without_its_certificate_is_replaced_only_if_it_was_made_here() {
        let dir = tempfile::tempdir().expect("a folder");
        let Pair { cert, key } = Pair::at(dir.path(), APISERVER);
        let has_certificate = || lone_apiserver(dir.path(), &[]).expect("a pair").cert.exists();
        write_private(&key, "somebody's").expect("written");
        assert!(!has_certificate());
        std::fs::remove_file(&key).expect("removed");
        assert!(has_certificate());
        std::fs::remove_file(&cert).expect("removed");
        assert!(has_certificate());
    }

    #[test]
    fn a_file_that_cannot_be_written_stays_as_it_was() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("node.kubeconfig");
        write_private(&file, "old").expect("written");
        std::fs::create_dir(dir.path().join("node.kubeconfig.part")).expect("in the way");
        assert!(write_private(&file, "new").is_err());
        assert_eq!(read(&file).expect("there"), "old");
    }
}
