//! An apiserver over Debian's etcd, in a folder that goes with the test.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use apiserver_server::{
    AccountTokens, Apiserver, Authentication, Authorization, Authorizer, Config, Plugin, StoreConfig, start,
};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::BodyExt as _;
use kube::config::Kubeconfig;
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::json;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use crate::access::Caller;
use crate::ports::free_port;
use crate::relay::Relay;
use crate::wire::post;

/// A running apiserver and its store; both end with it.
pub(crate) struct Cluster {
    pub(crate) dir: TempDir,
    pub(crate) runtime: Runtime,
    pub(crate) address: SocketAddr,
    /// Where etcd listens.
    pub(crate) store: String,
    pub(crate) shutdown: CancellationToken,
    /// What the next start is told.
    pub(crate) config: Config,
    apiserver: Option<Apiserver>,
    /// Made when it is first needed, for each start.
    remote: OnceLock<kube::Client>,
    etcd: Child,
}

pub(crate) type Connection = StreamOwned<ClientConnection, TcpStream>;

fn issue(issuer: &Issuer<'_, KeyPair>, dir: &Path, name: &str, user: &str, group: &str, server: bool) {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, user);
    params.distinguished_name.push(DnType::OrganizationName, group);
    let usage = if server { ExtendedKeyUsagePurpose::ServerAuth } else { ExtendedKeyUsagePurpose::ClientAuth };
    params.extended_key_usages = vec![usage];
    params.subject_alt_names = vec![
        SanType::IpAddress(Ipv4Addr::LOCALHOST.into()),
        SanType::DnsName("hook.default.svc".try_into().expect("a name")),
    ];
    let key = KeyPair::generate().expect("a key");
    let cert = params.signed_by(&key, issuer).expect("a certificate");
    std::fs::write(dir.join(format!("{name}.crt")), cert.pem()).expect("write");
    std::fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).expect("write");
}

fn certify(dir: &Path, name: &str) -> Issuer<'static, KeyPair> {
    let key = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, format!("test-{name}"));
    let ca = params.self_signed(&key).expect("a CA");
    std::fs::write(dir.join(format!("{name}.crt")), ca.pem()).expect("write");
    std::fs::write(dir.join(format!("{name}.key")), key.serialize_pem()).expect("write");
    Issuer::from_ca_cert_pem(&ca.pem(), key).expect("an issuer")
}

/// A CA of its own, `NAME-ca.crt`, and a client that it signed.
pub(crate) fn authority(dir: &Path, name: &str) {
    issue(&certify(dir, &format!("{name}-ca")), dir, name, name, "", false);
}

fn certificates(dir: &Path) {
    let issuer = certify(dir, "ca");
    std::fs::write(dir.join("accounts.key"), KeyPair::generate().expect("a key").serialize_pem()).expect("write");
    issue(&issuer, dir, "node", "system:node:n1", "system:nodes", false);
    issue(&issuer, dir, "server", "kube-apiserver", "", true);
    issue(&issuer, dir, "admin", "admin", "system:masters", false);
}

fn start_etcd(dir: &Path) -> (Child, String) {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let (client, peer) = (free_port(), free_port());
        let url = format!("http://127.0.0.1:{client}");
        let peer_url = format!("http://127.0.0.1:{peer}");
        let mut child = Command::new("etcd")
            .arg("--data-dir")
            .arg(dir.join("etcd"))
            .args(["--listen-client-urls", &url, "--advertise-client-urls", &url])
            .args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url])
            .args(["--initial-cluster", &format!("default={peer_url}"), "--unsafe-no-fsync"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("etcd is installed (Debian's package etcd-server)");
        while child.try_wait().expect("a child").is_none() && Instant::now() < deadline {
            if TcpStream::connect((Ipv4Addr::LOCALHOST, client)).is_ok() {
                return (child, url);
            }
            std::thread::yield_now();
        }
        // Another test took the port in between: choose again.
        let _ = child.kill();
        let _ = child.wait();
        assert!(Instant::now() < deadline, "etcd did not start");
    }
}

impl Cluster {
    pub(crate) fn start() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let (etcd, url) = start_etcd(dir.path());
        Self::over(dir, etcd, url.clone(), url, |_| {})
    }

    /// One that was told something else, or more. Files lie in its folder.
    pub(crate) fn told(files: &[(&str, &str)], change: impl FnOnce(&mut Config, &dyn Fn(&str) -> PathBuf)) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        for (name, text) in files {
            std::fs::write(dir.path().join(name), text).expect("write");
        }
        let (etcd, url) = start_etcd(dir.path());
        let place = dir.path().to_path_buf();
        Self::over(dir, etcd, url.clone(), url, |config| change(config, &|name| place.join(name)))
    }

    /// One that reaches its store through a relay.
    pub(crate) fn behind_a_relay() -> (Self, Relay) {
        let dir = tempfile::tempdir().expect("a folder");
        let (etcd, url) = start_etcd(dir.path());
        let relay = Relay::start(&url);
        (Self::over(dir, etcd, url, relay.url.clone(), |_| {}), relay)
    }

    /// Raises or ends the store's alarm that it is full.
    pub(crate) fn lack_of_space(&self, action: etcd_client::AlarmAction) {
        self.runtime.block_on(async {
            let mut store = etcd_client::Client::connect([&self.store], None).await.expect("etcd");
            store.alarm(action, etcd_client::AlarmType::Nospace, None).await.expect("an alarm");
        });
    }

    /// An apiserver that finds the etcd at `store` under `endpoint`.
    fn over(dir: TempDir, etcd: Child, store: String, endpoint: String, change: impl FnOnce(&mut Config)) -> Self {
        certificates(dir.path());
        let path = |name: &str| dir.path().join(name);
        std::fs::write(path("tokens"), "s3cret,alice,u1,\"dev\"\n").expect("write");
        let mut config = Config {
            listen: (Ipv4Addr::LOCALHOST, 0).into(),
            advertise: Ipv4Addr::LOCALHOST.into(),
            tls_cert: path("server.crt"),
            tls_key: path("server.key"),
            named_certificates: Vec::new(),
            tls: Default::default(),
            client_ca: Some(path("ca.crt")),
            authentication: Authentication {
                token_file: Some(path("tokens")),
                account_tokens: Some(AccountTokens {
                    signing_key: path("accounts.key"),
                    other_keys: Vec::new(),
                    issuers: vec!["https://kubernetes.default.svc.cluster.local".to_owned()],
                    audiences: Vec::new(),
                    keys_url: None,
                    lifetime_max: None,
                    extends_mounted: true,
                }),
                ..Authentication::default()
            },
            authorization: Authorization::Chain(vec![Authorizer::Node, Authorizer::Roles]),
            runtime_config: Default::default(),
            // No controller makes the accounts that pods would need, nor looks after nodes.
            plugins: &Plugin::usual() - &[Plugin::ServiceAccount, Plugin::TaintNodesByCondition].into(),
            tolerated_seconds: [300; 2],
            allows_privileged: true,
            admission: None,
            kubelet: None,
            node_address_types: ["InternalIP", "Hostname", "InternalDNS", "ExternalIP"].map(str::to_owned).into(),
            proxy_client: None,
            dials_endpoints: false,
            store: StoreConfig::Remote { endpoints: vec![endpoint], tls: None },
            prefix: Default::default(),
            scheduler: None,
            service_networks: vec!["10.96.0.0/16".parse().expect("a range")],
            node_ports: (30000, 32767),
            event_ttl: 3600,
            request_timeout: Duration::from_secs(60),
            watch_seconds_min: 1800.try_into().expect("not zero"),
            compact_every: Duration::from_secs(300),
            // Never, within a test: some count what is asked of the store.
            upkeep_every: Duration::from_secs(3600),
            shutdown_delay: Duration::ZERO,
            requests_max: 600,
            connections_max: 1 << 16,
            user_bytes_max: 256 << 20,
            cache_bytes_max: 64 << 20,
            definitions_bytes_max: 128 << 20,
            encryption: None,
            follows_encryption: false,
            flags: Default::default(),
            audit: None,
        };
        change(&mut config);
        let runtime = Runtime::new().expect("a runtime");
        let shutdown = CancellationToken::new();
        let apiserver = runtime.block_on(start(config.clone(), shutdown.clone())).expect("an apiserver");
        let address = apiserver.address();
        let (apiserver, remote) = (Some(apiserver), OnceLock::new());
        let cluster = Self { dir, runtime, address, store, shutdown, config, apiserver, remote, etcd };
        cluster.write_kubeconfig();
        cluster
    }

    /// Ends the apiserver, and starts another over the same store.
    pub(crate) fn restart(&mut self) {
        self.end();
        self.shutdown = CancellationToken::new();
        let starting = start(self.config.clone(), self.shutdown.clone());
        let apiserver = self.runtime.block_on(starting).expect("an apiserver");
        self.address = apiserver.address();
        self.apiserver = Some(apiserver);
        self.write_kubeconfig();
    }

    pub(crate) fn end(&mut self) {
        self.remote.take();
        self.shutdown.cancel();
        if let Some(apiserver) = self.apiserver.take() {
            self.runtime.block_on(apiserver.join());
        }
    }

    fn write_kubeconfig(&self) {
        let file = |name: &str| self.dir.path().join(name).display().to_string();
        let text = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: t\nclusters:\n- name: t\n  cluster: {{server: 'https://{}', certificate-authority: {}}}\ncontexts:\n- name: t\n  context: {{cluster: t, user: t}}\nusers:\n- name: t\n  user: {{client-certificate: {}, client-key: {}}}\n",
            self.address,
            file("ca.crt"),
            file("admin.crt"),
            file("admin.key")
        );
        std::fs::write(self.kubeconfig(), text).expect("write");
    }

    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.dir.path().join("kubeconfig")
    }

    pub(crate) fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.dir.path().join("ca.crt")).expect("PEM")).expect("a CA");
        roots
    }

    /// A connection without a certificate, for who speaks HTTP himself.
    pub(crate) fn connect(&self) -> Connection {
        self.connect_with(ClientConfig::builder().with_root_certificates(self.roots()).with_no_client_auth())
    }

    pub(crate) fn connect_with(&self, tls: ClientConfig) -> Connection {
        let tls = ClientConnection::new(Arc::new(tls), self.address.ip().into()).expect("TLS");
        let stream = TcpStream::connect(self.address).expect("a connection");
        stream.set_read_timeout(Some(Duration::from_secs(100))).expect("a timeout");
        StreamOwned::new(tls, stream)
    }

    /// Makes alice, whose token is `s3cret`, an administrator. She is none of the masters, to whom no bound applies.
    pub(crate) fn trust_alice(&self) {
        let binding = json!({"metadata": {"name": "alice"}, "subjects": [{"kind": "User", "name": "alice"}],
            "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}});
        post(self, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding);
        Caller::with_token(self, "s3cret").until("/api/v1/nodes", 200);
    }

    /// A client of the administrator's over TLS, for a server on this host that has this cluster's certificates.
    pub(crate) async fn client_at(&self, port: u16) -> kube::Client {
        let file = Kubeconfig::read_from(self.kubeconfig()).expect("a kubeconfig");
        let mut config = kube::Config::from_custom_kubeconfig(file, &Default::default()).await.expect("settings");
        config.cluster_url = format!("https://127.0.0.1:{port}").parse().expect("a URL");
        config.default_retry = false;
        config.try_into().expect("a client")
    }

    /// The answer to the administrator's request over TLS, with its bytes as they come.
    pub(crate) fn ask(&self, method: Method, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response<Bytes> {
        let head = Request::builder().method(method).uri(path);
        let head = headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
        let mut request = head.body(body.to_vec().into()).expect("a request");
        request.headers_mut().entry(header::USER_AGENT).or_insert(HeaderValue::from_static("test"));
        let client = self.remote.get_or_init(|| self.runtime.block_on(self.client_at(self.address.port())));
        self.runtime.block_on(async {
            let (head, body) = client.send(request).await.expect("an answer").into_parts();
            Response::from_parts(head, body.collect().await.expect("a body").to_bytes())
        })
    }

    /// A count of etcd's.
    pub(crate) fn store_metric(&self, name: &str) -> u32 {
        let page = Command::new("curl").args(["-s", &format!("{}/metrics", self.store)]).output().expect("curl");
        let count = |line: &str| line.strip_prefix(name)?.trim().parse().ok();
        String::from_utf8_lossy(&page.stdout).lines().find_map(count).expect("a count")
    }

    /// A client within the process.
    pub(crate) fn client(&self) -> kube::Client {
        // kube's client spawns its buffer on the runtime it is made in.
        let _guard = self.runtime.enter();
        self.apiserver.as_ref().expect("running").client("test", HeaderValue::from_static("test"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.end();
        let _ = self.etcd.kill();
        let _ = self.etcd.wait();
    }
}
