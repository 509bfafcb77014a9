//! Certificates of clients and of webhooks, good and bad; what becomes of connections when they expire, and when files change.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use apiserver_server::{NamedCertificate, TlsTerms, start};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose as Usage, Issuer, KeyPair, SanType};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, SupportedProtocolVersion};
use serde_json::{Value, json};

use crate::cluster::{Cluster, Connection, authority};
use crate::judges::{GROUP, until};
use crate::metrics::sum;
use crate::outside;
use crate::wire::{MAPS, call};

const REFUSED: &str = "401";

fn read(cluster: &Cluster, file: &str) -> String {
    std::fs::read_to_string(cluster.dir.path().join(file)).expect(file)
}

fn write(cluster: &Cluster, file: &str, text: &str) {
    std::fs::write(cluster.dir.path().join(file), text).expect(file);
}

/// Writes `NAME.crt` and `NAME.key`, signed by the cluster's CA.
fn issue(cluster: &Cluster, name: &str, change: impl FnOnce(&mut CertificateParams)) {
    let ca = KeyPair::from_pem(&read(cluster, "ca.key")).expect("a key");
    let ca = Issuer::from_ca_cert_pem(&read(cluster, "ca.crt"), ca).expect("a CA");
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().expect("a key"));
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages = vec![Usage::ClientAuth];
    change(&mut params);
    write(cluster, &format!("{name}.crt"), &params.signed_by(&key, &ca).expect("signed").pem());
    write(cluster, &format!("{name}.key"), &key.serialize_pem());
}

fn shell(dir: &Path, script: &str) {
    let made = Command::new("sh").args(["-ec", script]).current_dir(dir).output().expect("a shell");
    assert!(made.status.success(), "{made:?}");
}

/// The same by the recipe that is everywhere, which makes a certificate of version 1.
fn issue_by_openssl(cluster: &Cluster, name: &str, subject: &str, ca: &str) {
    let script = format!(
        "openssl req -new -newkey rsa:2048 -nodes -keyout {name}.key -subj {subject} |
         openssl x509 -req -CA {ca}.crt -CAkey {ca}.key -set_serial 1 -days 1 -out {name}.crt"
    );
    shell(cluster.dir.path(), &script);
}

/// Writes `server.crt`, which is its own `ca.crt` unless the arguments name another, by the other recipe.
pub(crate) fn own_authority(dir: &Path, arguments: &str) {
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout server.key";
    shell(dir, &format!("openssl req -x509 {key} -subj /CN=own {arguments} -out server.crt; cp server.crt ca.crt"));
}

/// A connection of who shows one's certificate, and signs with one's key.
fn showing(cluster: &Cluster, [shown, signer]: [&str; 2], version: &'static SupportedProtocolVersion) -> Connection {
    let certificate = CertificateDer::from_pem_slice(read(cluster, &format!("{shown}.crt")).as_bytes()).expect("PEM");
    let key = PrivateKeyDer::from_pem_slice(read(cluster, &format!("{signer}.key")).as_bytes()).expect("PEM");
    let key = rustls::crypto::ring::sign::any_supported_type(&key).expect("a key");
    let identity = Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![certificate], key)));
    let tls = ClientConfig::builder_with_protocol_versions(&[version]).with_root_certificates(cluster.roots());
    cluster.connect_with(tls.with_client_cert_resolver(identity))
}

fn connect(cluster: &Cluster, name: &str) -> Connection {
    showing(cluster, [name, name], &TLS13)
}

/// The name and uid that the server knows a connection by, with these further headers; or its code.
fn who(connection: &mut Connection, headers: &str) -> std::io::Result<String> {
    let head = format!("Host: a\r\nContent-Type: application/json\r\nContent-Length: 2\r\n{headers}");
    write!(connection, "POST /apis/authentication.k8s.io/v1/selfsubjectreviews HTTP/1.1\r\n{head}\r\n{{}}")?;
    let mut answer = BufReader::new(connection);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if answer.read_line(&mut head)? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).expect("a length");
    let body: Value = serde_json::from_reader(answer.take(length))?;
    let told = ["username", "uid"].map(|part| body["status"]["userInfo"][part].as_str()).into_iter().flatten();
    Ok(if body["code"].is_null() { told.collect::<Vec<_>>().join(" ") } else { body["code"].to_string() })
}

fn name_of(connection: &mut Connection) -> String {
    who(connection, "").expect("an answer")
}

/// As kube-apiserver 1.34 answers.
#[test]
fn a_certificate_that_proves_nobody_is_answered_401_unless_a_token_does() {
    let (cluster, hour) = (Cluster::start(), Duration::from_secs(3600));
    authority(cluster.dir.path(), "foreign");
    issue(&cluster, "expired", |it| it.not_after = (SystemTime::now() - hour).into());
    issue(&cluster, "early", |it| it.not_before = (SystemTime::now() + hour).into());
    issue(&cluster, "of-a-server", |it| it.extended_key_usages = vec![Usage::ServerAuth]);
    // Another CA of the same name.
    let mut twin = CertificateParams::default();
    let key = KeyPair::generate().expect("a key");
    twin.distinguished_name.push(DnType::CommonName, "test-ca");
    twin.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    write(&cluster, "twin.crt", &twin.self_signed(&key).expect("a CA").pem());
    write(&cluster, "twin.key", &key.serialize_pem());
    issue_by_openssl(&cluster, "forged", "/CN=forged", "twin");
    for name in ["foreign", "expired", "early", "of-a-server", "forged"] {
        let mut connection = connect(&cluster, name);
        assert_eq!(name_of(&mut connection), REFUSED, "{name}");
        assert_eq!(who(&mut connection, "Authorization: Bearer s3cret\r\n").expect("an answer"), "alice u1");
    }
}

/// As kube-apiserver 1.34 answers.
#[test]
fn certificates_that_go_takes_are_taken_and_read_as_it_does() {
    let cluster = Cluster::start();
    issue(&cluster, "any", |it| it.extended_key_usages = vec![Usage::Any]);
    issue(&cluster, "bare", |it| it.extended_key_usages.clear());
    issue(&cluster, "known", |it| it.distinguished_name.push(DnType::from_oid(&[1, 3, 6, 1, 4, 1, 57683, 2]), "u-7"));
    issue_by_openssl(&cluster, "old", "/CN=first/CN=last", "ca");
    for (name, user) in [("any", "any"), ("bare", "bare"), ("known", "known u-7"), ("old", "last")] {
        for version in [&TLS12, &TLS13] {
            assert_eq!(name_of(&mut showing(&cluster, [name, name], version)), user);
        }
    }
}

#[test]
fn who_shows_a_certificate_must_have_its_key() {
    let cluster = Cluster::start();
    for version in [&TLS12, &TLS13] {
        let answer = who(&mut showing(&cluster, ["admin", "node"], version), "");
        assert!(answer.is_err(), "{answer:?}");
    }
}

#[test]
fn a_certificate_that_expires_soon_is_told_of_unless_it_proves_nobody() {
    let (cluster, hour) = (Cluster::start(), Duration::from_secs(3600));
    issue(&cluster, "soon", |it| it.not_after = (SystemTime::now() + 30 * hour).into());
    issue(&cluster, "over", |it| it.not_after = (SystemTime::now() - hour).into());
    let mut soon = connect(&cluster, "soon");
    assert_eq!([name_of(&mut soon), name_of(&mut soon)], ["soon", "soon"]);
    assert_eq!(["over", "admin"].map(|name| name_of(&mut connect(&cluster, name))), [REFUSED, "admin"]);
    let within = |bound| sum(&cluster, "apiserver_client_certificate_expiration_seconds_bucket", bound);
    // Each of these three looks is a request with the administrator's certificate too.
    assert_eq!(["le=86400.0", "le=172800.0", "le=+Inf"].map(within), [0.0, 2.0, 6.0]);
}

#[test]
fn a_connection_does_not_outlast_its_certificate() {
    let cluster = Cluster::start();
    // A slow machine may need a longer one to get in with.
    let entered = [2, 5, 9].into_iter().find_map(|seconds| {
        issue(&cluster, "brief", |it| it.not_after = (SystemTime::now() + Duration::from_secs(seconds)).into());
        let mut connection = connect(&cluster, "brief");
        (name_of(&mut connection) == "brief").then_some(connection)
    });
    let mut connection = entered.expect("it is good at first");
    until("it has expired", || name_of(&mut connection) == REFUSED);
}

#[test]
fn authorities_come_and_go_and_the_servers_certificate_is_renewed_while_it_runs() {
    let cluster = Cluster::told(&[], |config, place| {
        config.client_ca = Some(place("clients.crt"));
        std::fs::copy(place("ca.crt"), place("clients.crt")).expect("copied");
    });
    authority(cluster.dir.path(), "next");
    let (mut old, mut next) = (connect(&cluster, "admin"), connect(&cluster, "next"));
    assert_eq!([name_of(&mut old), name_of(&mut next)], ["admin", REFUSED]);
    write(&cluster, "clients.crt", &read(&cluster, "next-ca.crt"));
    until("the next CA is believed", || name_of(&mut next) == "next");
    assert_eq!(name_of(&mut old), REFUSED);

    let served = || {
        let mut connection = connect(&cluster, "next");
        assert_eq!(name_of(&mut connection), "next");
        connection.conn.peer_certificates().expect("shown")[0].clone()
    };
    let first = served();
    issue(&cluster, "renewed", |it| {
        it.extended_key_usages = vec![Usage::ServerAuth];
        it.subject_alt_names = vec![rcgen::SanType::IpAddress(cluster.address.ip())];
    });
    write(&cluster, "server.crt", &read(&cluster, "renewed.crt"));
    // Nothing is to happen, so only time can be waited for: enough for the server to see a certificate without its key.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(served(), first);
    write(&cluster, "server.key", &read(&cluster, "renewed.key"));
    until("the renewed one is shown", || served() != first);
}

/// As kube-apiserver 1.34 does.
#[test]
fn a_webhook_may_be_its_own_authority_but_not_somebody_elses() {
    let cluster = Cluster::start();
    let (here, home) = ("-addext subjectAltName=IP:127.0.0.1", cluster.dir.path().display());
    let by_cluster = format!("{here} -CA {home}/ca.crt -CAkey {home}/ca.key");
    let for_clients = format!("{here} -addext extendedKeyUsage=clientAuth");
    // How its certificate is made, whether the bundle is that certificate or the cluster's CA, and what comes of it.
    let cases = [
        (here, true, "denied the request"),
        (&by_cluster, true, "denied the request"),
        (&by_cluster, false, "denied the request"),
        (here, false, "certificate signed by unknown authority"),
        (&for_clients, true, "incompatible key usage"),
        ("-addext subjectAltName=IP:127.0.0.9", true, "not valid for name"),
    ];
    for (number, (arguments, is_bundle, outcome)) in cases.into_iter().enumerate() {
        let dir = tempfile::tempdir().expect("a folder");
        own_authority(dir.path(), arguments);
        let address = outside::serve(dir.path(), |_, review| {
            let response = json!({"uid": review["request"]["uid"], "allowed": false});
            json!({"kind": review["kind"], "apiVersion": review["apiVersion"], "response": response})
        });
        let bundle =
            std::fs::read(if is_bundle { dir.path() } else { cluster.dir.path() }.join("ca.crt")).expect("PEM");
        let name = format!("case-{number}.example.com");
        let hook = json!({"name": name, "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]}],
            "clientConfig": {"url": format!("https://{address}/"), "caBundle": STANDARD.encode(bundle)}});
        let hooks = json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": "one"}, "webhooks": [hook]});
        let send = |method, path: String, media, body: &Value| {
            call(&cluster, method, &path, &[("content-type", media)], body.to_string().as_bytes()).1["message"]
                .to_string()
        };
        let path = format!("{GROUP}/validatingwebhookconfigurations/one?fieldManager=test");
        send(Method::PATCH, path, "application/apply-patch+yaml", &hooks);
        let told = || {
            send(Method::POST, format!("{MAPS}?dryRun=All"), "application/json", &json!({"metadata": {"name": "a"}}))
        };
        until("it is asked", || told().contains(&name));
        assert!(told().contains(outcome), "{}", told());
    }
}

/// What `openssl` tells of a handshake; `None` if there is none.
fn greeted(cluster: &Cluster, arguments: &str) -> Option<String> {
    let line = format!("s_client -brief -connect {} {arguments}", cluster.address);
    let output = Command::new("openssl").args(line.split_whitespace()).output().expect("openssl");
    Some(String::from_utf8_lossy(&output.stderr).into_owned()).filter(|told| told.contains("CONNECTION ESTABLISHED"))
}

#[test]
fn clients_speak_only_what_is_allowed() {
    let allowed = ["TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", "TLS_RSA_WITH_AES_128_CBC_SHA"].map(str::to_owned);
    let mut cluster = Cluster::told(&[], |config, _| config.tls.cipher_suites = allowed.clone().into());
    let taken = |cluster: &Cluster| {
        ["-tls1_2 -cipher CHACHA20", "-tls1_2 -cipher AESGCM", "-tls1_3"].map(|it| greeted(cluster, it).is_some())
    };
    assert_eq!(taken(&cluster), [true, false, true]);
    cluster.config.tls.is_tls13_only = true;
    cluster.restart();
    assert_eq!(taken(&cluster), [false, false, true]);

    // To speak 1.3 alone would shut out whom these were chosen for.
    cluster.config.tls = TlsTerms { is_tls13_only: false, cipher_suites: allowed[1..].into() };
    let refusal = cluster.runtime.block_on(start(cluster.config.clone(), Default::default())).err().expect("refused");
    assert!(refusal.to_string().contains("none of the cipher suites is offered"), "{refusal}");
}

#[test]
fn who_asks_for_a_name_is_shown_its_certificate() {
    let mut cluster = Cluster::start();
    let hosts = ["*.sea.example", "said.example"].map(|host| SanType::DnsName(host.try_into().expect("a name")));
    issue(&cluster, "wide", |it| it.subject_alt_names = hosts.into());
    issue(&cluster, "narrow", |_| {});
    let named = |name: &str, names: &[&str]| {
        let [cert, key] = ["crt", "key"].map(|end| cluster.dir.path().join(name).with_extension(end));
        NamedCertificate { cert, key, names: names.iter().map(ToString::to_string).collect() }
    };
    cluster.config.named_certificates =
        vec![named("wide", &[]), named("narrow", &["Said.example", "own.sea.example", "127.0.0.1"])];
    cluster.restart();
    let is_shown = |arguments: &str, whose: &str| greeted(&cluster, arguments).expect(arguments).contains(whose);
    for (arguments, whose) in [
        ("-servername any.sea.example", "wide"),
        ("-servername own.sea.example", "narrow"),
        ("-servername said.example", "narrow"),
        ("-servername too.deep.sea.example", "kube-apiserver"),
        ("-noservername", "narrow"),
    ] {
        assert!(is_shown(arguments, whose), "{arguments}");
    }
    issue(&cluster, "narrow", |it| it.distinguished_name.push(DnType::OrganizationName, "renewed"));
    until("it isn't read anew", || is_shown("-noservername", "renewed"));
}
