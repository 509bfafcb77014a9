//! Who is asked: our apiserver or Kubernetes', both over TLS and with the same certificates.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use http::request::Builder;
use http_body_util::BodyExt as _;
use kube::client::Body;
use serde_json::Value;

use super::answer::Answer;
use crate::cluster::Cluster;
use crate::judges::until;
use crate::ports::free_port;

/// What is on in 1.36 and is still alpha in 1.34.
const GATES: &str = "AllBeta ClearingNominatedNodeNameAfterBinding ContainerRestartRules DRAConsumableCapacity \
    DRADeviceBindingConditions DRADeviceTaints DRAExtendedResource DRAPartitionableDevices \
    DeploymentReplicaSetTerminatingReplicas EnvFiles HPAConfigurableTolerance HostnameOverride PodTopologyLabelsAdmission \
    RelaxedServiceNameValidation ResourceHealthStatus StrictIPCIDRValidation";

pub(super) struct Server {
    client: kube::Client,
    /// Where the certificates are.
    pub(super) dir: PathBuf,
    audit_log: PathBuf,
    /// After this it acts on a role, a webhook or a definition that was written. Neither server tells when it does.
    lag: Duration,
}

impl Server {
    pub(super) async fn ours(cluster: &Cluster) -> Self {
        Self::at(cluster, cluster.address.port(), "audit.log", Duration::from_millis(500)).await
    }

    async fn at(cluster: &Cluster, port: u16, audit_log: &str, lag: Duration) -> Self {
        let dir = cluster.dir.path().to_owned();
        Self { client: cluster.client_at(port).await, audit_log: dir.join(audit_log), dir, lag }
    }

    pub(super) async fn settle(&self) {
        tokio::time::sleep(self.lag).await;
    }

    /// Over an old etcd kube-apiserver waits in vain for its cache, and lists from the store: that isn't to be recorded.
    pub(super) async fn expect_initial_events(&self) {
        let path =
            "/api/v1/namespaces?watch=1&timeoutSeconds=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
        let events = self.json("GET", path, &Value::Null).await.body;
        assert_eq!(events[0]["type"], "ADDED", "this takes an `etcd` that tells its progress: {events}");
    }

    /// The events of a request, once the last is in the log.
    pub(super) fn noted(&self, answer: &Answer) -> Answer {
        let id = answer.headers["audit-id"].to_str().expect("text");
        let mut events = Vec::new();
        until("a request isn't noted", || {
            let log = std::fs::read_to_string(&self.audit_log).expect("a log");
            let lines = log.lines().filter(|line| line.contains(id));
            events = lines.filter_map(|line| serde_json::from_str::<Value>(line).ok()).collect();
            events.last().is_some_and(|last| last["stage"] == "ResponseComplete")
        });
        Answer { body: events.into(), ..Answer::default() }
    }

    pub(super) async fn json(&self, method: &str, path: &str, body: &Value) -> Answer {
        let request = Builder::new().method(method).uri(path).header("content-type", "application/json");
        self.ask(request, body.to_string()).await
    }

    pub(super) async fn bytes(&self, path: &str, accept: &str) -> Vec<u8> {
        let request = Builder::new().uri(path).header("accept", accept).body(Body::empty()).expect("a request");
        let response = self.client.send(request).await.expect(path);
        assert_eq!(response.status(), 200, "{path} as {accept}");
        response.into_body().collect().await.expect(path).to_bytes().into()
    }

    pub(super) async fn ask(&self, request: Builder, body: impl Into<Vec<u8>>) -> Answer {
        let request = request.header("user-agent", "test").body(Body::from(body.into())).expect("a request");
        // kube-apiserver drops the connection when it panics, which some of these make it do.
        let Ok(response) = self.client.send(request).await else { return Answer::default() };
        let (head, body) = response.into_parts();
        body.collect().await.map(|body| Answer::new(head, &body.to_bytes())).unwrap_or_default()
    }
}

/// kube-apiserver, and its etcd if it has one of its own; both end with it.
pub(super) struct Kubernetes {
    port: u16,
    processes: Vec<Child>,
}

fn run(program: &Path, dir: &Path, arguments: &str) -> Child {
    let mut command = Command::new(program);
    command.current_dir(dir).args(arguments.split_whitespace()).stderr(Stdio::null());
    command.spawn().unwrap_or_else(|error| panic!("{}: {error}", program.display()))
}

impl Kubernetes {
    pub(super) fn start(programs: &Path, dir: &Path, plugins_off: &[&str], flags: &str) -> Self {
        let [store, peer] = [free_port(), free_port()].map(|port| format!("http://127.0.0.1:{port}"));
        let etcd = format!("--listen-client-urls={store} --advertise-client-urls={store} --listen-peer-urls={peer}");
        let etcd = run(&programs.join("etcd"), dir, &etcd);
        let mut both = Self::over(&store, programs, dir, plugins_off, flags);
        both.processes.push(etcd);
        both
    }

    pub(super) fn over(store: &str, programs: &Path, dir: &Path, plugins_off: &[&str], flags: &str) -> Self {
        let (port, off, gates) = (free_port(), plugins_off.join(","), GATES.replace(' ', "=true,"));
        let modes = if flags.contains("--authorization-config") { "" } else { "--authorization-mode=Node,RBAC" };
        let apiserver = format!(
            "--etcd-servers={store} --bind-address=127.0.0.1 --advertise-address=192.0.2.1 --secure-port={port}
            --tls-cert-file=server.crt --tls-private-key-file=server.key --client-ca-file=ca.crt --token-auth-file=tokens
            --service-account-key-file=server.crt --service-account-signing-key-file=server.key
            --service-account-issuer=https://kubernetes.default.svc.cluster.local {modes}
            --service-cluster-ip-range=10.96.0.0/16 --allow-privileged --feature-gates={gates}=true
            --runtime-config=api/all=true --enable-admission-plugins=NodeRestriction --disable-admission-plugins={off} {flags}"
        );
        Self { port, processes: vec![run(&programs.join("kube-apiserver"), dir, &apiserver)] }
    }

    /// Waits until it is ready.
    pub(super) async fn server(&self, beside: &Cluster) -> Server {
        let server = Server::at(beside, self.port, "theirs.log", Duration::from_millis(2500)).await;
        for _ in 0..24 {
            let is_ready = server.json("GET", "/readyz", &Value::Null).await.code == 200;
            server.settle().await;
            if is_ready {
                return server;
            }
        }
        panic!("kube-apiserver did not start");
    }
}

impl Drop for Kubernetes {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}
