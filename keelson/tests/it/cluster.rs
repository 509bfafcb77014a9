//! A cluster of a test's own, and kubectl on it.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;

/// A cluster in a folder that goes with it; it is stopped at the end.
pub(crate) struct Cluster {
    pub(crate) dir: TempDir,
    /// Of the API; those of the store and the node follow.
    pub(crate) port: u16,
    /// Program of `kubectl`.
    kubectl: PathBuf,
}

/// The API's, the node's, and two for each of five members.
const PORTS: u16 = 12;
/// As many lines of each log's end are shown if a test fails.
const LINES_TOLD: usize = 30;

pub(crate) fn text(output: &Output) -> String {
    // kubectl may read the empty message that opens a stream before it has set that up. Source: kubernetes#131189.
    let aside = String::from_utf8_lossy(&output.stderr);
    let aside: String = aside.split_inclusive('\n').filter(|line| !line.contains("Unknown stream id")).collect();
    format!("{}{aside}", String::from_utf8_lossy(&output.stdout))
}

impl Cluster {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        Self { dir, port: crate::ports::free_ports(PORTS).start, kubectl: PathBuf::from("kubectl") }
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    pub(crate) fn keelson_command(&self, command: &str) -> Command {
        let mut keelson = Command::new(env!("CARGO_BIN_EXE_keelson"));
        keelson.arg(command).arg("--data-dir").arg(self.data());
        keelson
    }

    pub(crate) fn keelson(&self, command: &str, arguments: &[&str]) -> Output {
        self.keelson_command(command).args(arguments).output().expect("keelson")
    }

    /// `keelson` without a data folder's flag.
    pub(crate) fn keelson_plain(&self, arguments: &[&str]) -> Output {
        Command::new(env!("CARGO_BIN_EXE_keelson")).args(arguments).output().expect("keelson")
    }

    /// What tells `keelson up` this cluster's ports, which no other takes even while it is stopped.
    pub(crate) fn port_flags(&self) -> [String; 2] {
        [format!("--port={}", self.port), format!("--ports-from={}", self.port + 1)]
    }

    /// `keelson up` with this cluster's folder and ports.
    pub(crate) fn up_command(&self) -> Command {
        let mut up = self.keelson_command("up");
        up.args(self.port_flags());
        up
    }

    pub(crate) fn up(&self, runtime: &str) -> String {
        self.up_with(runtime, &[])
    }

    /// With more flags.
    pub(crate) fn up_with(&self, runtime: &str, more: &[&str]) -> String {
        let output = self.up_command().args(["--runtime", runtime, "--detach"]).args(more).output().expect("keelson");
        assert!(output.status.success(), "{}", text(&output));
        text(&output)
    }

    /// The same cluster's kubectl, of another version.
    pub(crate) fn use_kubectl(&mut self, program: &Path) {
        self.kubectl = program.to_path_buf();
    }

    pub(crate) fn kubectl_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.kubectl);
        command.args(arguments);
        command.env("KUBECONFIG", self.data().join("kubeconfig")).env("KUBECACHEDIR", self.dir.path().join("cache"));
        command
    }

    pub(crate) fn kubectl(&self, arguments: &[&str]) -> Output {
        self.kubectl_command(arguments).output().expect("kubectl")
    }

    /// Runs kubectl with this on its standard input; it must succeed.
    pub(crate) fn feed(&self, arguments: &[&str], input: &str) -> String {
        let mut command = self.kubectl_command(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("kubectl");
        let mut stdin = child.stdin.take().expect("piped");
        stdin.write_all(input.as_bytes()).expect("written");
        drop(stdin);
        let output = child.wait_with_output().expect("kubectl ends");
        assert!(output.status.success(), "kubectl {arguments:?}: {}", text(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// A client that acts as a user, or as the administrator.
    pub(crate) async fn client(&self, user: Option<&str>) -> kube::Client {
        let kubeconfig = kube::config::Kubeconfig::read_from(self.data().join("kubeconfig")).expect("a kubeconfig");
        let mut config =
            kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await.expect("a cluster");
        config.auth_info.impersonate = user.map(str::to_owned);
        config.default_retry = false;
        kube::Client::try_from(config).expect("a client")
    }

    pub(crate) fn state(&self) -> Value {
        state(&self.data())
    }

    pub(crate) fn pid(&self, component: &str) -> i64 {
        pid(&self.data(), component)
    }

    /// The component that leads the store, as `keelson status` says.
    pub(crate) fn leader(&self) -> String {
        let deadline = Instant::now() + Duration::from_secs(20);
        while Instant::now() < deadline {
            let status = text(&self.keelson("status", &[]));
            let line = status.lines().find(|line| line.split_whitespace().nth(2) == Some("leader"));
            if let Some(name) = line.and_then(|l| l.split_whitespace().next()) {
                return name.to_owned();
            }
        }
        panic!("no leader in 20 s");
    }

    pub(crate) fn maps(&self) -> Vec<String> {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let output = self.kubectl(&["get", "cm", "-o", "jsonpath={.items[*].metadata.name}"]);
            if output.status.success() {
                return String::from_utf8_lossy(&output.stdout).split_whitespace().map(str::to_owned).collect();
            }
            assert!(Instant::now() < deadline, "{}", text(&output));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.tell();
        }
        self.keelson("down", &[]);
    }
}

/// A process that ends with its test.
pub(crate) struct Running(pub(crate) Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn state(data: &Path) -> Value {
    serde_json::from_str(&std::fs::read_to_string(data.join("state.json")).expect("a state file")).expect("JSON")
}

/// The process of a component that has its data in this folder; 0 if it has none.
pub(crate) fn pid(data: &Path, component: &str) -> i64 {
    let state = state(data);
    let all = state["components"].as_array().expect("components").iter();
    all.filter(|c| c["name"] == component).find_map(|c| c["pid"].as_i64()).unwrap_or(0)
}

/// How long a control plane stays away: so many seconds, or as many as `KEELSON_AWAY_SECONDS` says.
pub(crate) fn away(seconds: u64) -> u64 {
    std::env::var("KEELSON_AWAY_SECONDS").map_or(seconds, |told| told.parse().expect("a number"))
}

/// Ends a process of this test's own cluster, as a crash would, and waits for the end: a signal is only sent, and
/// ports and locks are held until the last thread has got a turn to die.
pub(crate) fn kill(pid: i64) {
    signal("-KILL", pid);
    let deadline = Instant::now() + Duration::from_secs(60);
    while has_living_thread(pid) {
        assert!(Instant::now() < deadline, "process {pid} outlives SIGKILL");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn has_living_thread(pid: i64) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut statuses = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok());
    statuses.any(|status| !status.contains("State:\tZ"))
}

pub(crate) fn signal(name: &str, pid: i64) {
    assert!(pid > 1, "no such process");
    let status = Command::new("kill").args([name, &pid.to_string()]).status().expect("kill");
    assert!(status.success());
}

impl Cluster {
    /// Does something that only the node's next agent learns of.
    pub(crate) fn meanwhile_without_agent(&self, deed: impl FnOnce()) {
        let agent = self.pid("agent");
        signal("-STOP", agent);
        deed();
        kill(agent);
    }

    /// Starts controllers beside the cluster, as a process of their own.
    pub(crate) fn controllers(&self) -> Running {
        let mut command = Command::new(env!("CARGO_BIN_EXE_keelson"));
        command.current_dir(self.data());
        command.args(["controllers", "--kubeconfig=kubeconfig", "--root-ca-file=pki/cluster-ca.crt"]);
        Running(command.spawn().expect("controllers"))
    }

    /// Starts the cluster anew with other flags; its containers run on, and are adopted.
    pub(crate) fn restart_with(&self, flags: &[&str]) {
        kill(self.state()["pid"].as_i64().expect("a supervisor"));
        self.up_with("auto", flags);
    }

    /// containerd's own client, on what Kubernetes has there.
    pub(crate) fn ctr_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new("ctr");
        command.arg("--address").arg(self.data().join("containerd/containerd.sock")).args(["--namespace", "k8s.io"]);
        command.args(arguments);
        command
    }

    /// What that says; it must succeed.
    pub(crate) fn ctr(&self, arguments: &[&str]) -> String {
        let output = self.ctr_command(arguments).output().expect("ctr");
        assert!(output.status.success(), "ctr {arguments:?}: {}", text(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// etcdctl on the cluster's store, past the API.
    pub(crate) fn etcdctl(&self, arguments: &[&str]) -> String {
        let layout = std::fs::read_to_string(self.data().join("cluster.json")).expect("a layout");
        let port = &serde_json::from_str::<Value>(&layout).expect("JSON")["members"][0]["client_port"];
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").current_dir(self.data().join("pki"));
        command.args(["--cacert=store-ca.crt", "--cert=store-client.crt", "--key=store-client.key"]);
        let output = command.arg(format!("--endpoints=https://127.0.0.1:{port}")).args(arguments).output();
        let output = output.expect("etcdctl");
        assert!(output.status.success(), "etcdctl {arguments:?}: {}", text(&output));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Asks until the answer is as wanted.
    pub(crate) fn until(&self, arguments: &[&str], wanted: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let shown = text(&self.kubectl(arguments));
            if wanted(shown.trim()) {
                return shown.trim().to_owned();
            }
            assert!(Instant::now() < deadline, "kubectl {arguments:?}: {shown}");
        }
    }

    /// Shows what a person would look at first when a test has failed.
    fn tell(&self) {
        let timeout = "--request-timeout=5s";
        println!("{}", text(&self.kubectl(&["get", "pods", "-A", "-o", "wide", timeout])));
        println!("{}", text(&self.kubectl(&["get", "events", "-A", timeout])));
        let Ok(logs) = std::fs::read_dir(self.data().join("logs")) else { return };
        for log in logs.flatten().map(|entry| entry.path()) {
            let words = std::fs::read_to_string(&log).unwrap_or_default();
            let lines: Vec<&str> = words.lines().collect();
            println!("== the end of {}", log.display());
            println!("{}", lines[lines.len().saturating_sub(LINES_TOLD)..].join("\n"));
        }
    }

    pub(crate) fn ok(&self, arguments: &[&str]) -> String {
        let output = self.kubectl(arguments);
        assert!(output.status.success(), "kubectl {arguments:?}: {}", text(&output));
        text(&output)
    }
}

/// A kubectl of this machine.
pub(crate) struct Kubectl {
    pub(crate) program: PathBuf,
    /// 30 of version 1.30.
    pub(crate) minor: u32,
}

impl Kubectl {
    fn of(program: PathBuf) -> Self {
        let shown = Command::new(&program).args(["version", "--client", "-o", "json"]).output().expect("kubectl");
        let version: Value = serde_json::from_slice(&shown.stdout).expect("a version");
        let minor = version["clientVersion"]["minor"].as_str().unwrap_or_default();
        let minor = minor.split(|c: char| !c.is_ascii_digit()).next().and_then(|m| m.parse().ok());
        Self { minor: minor.unwrap_or_else(|| panic!("{}: version {version}", program.display())), program }
    }
}

/// Every kubectl on this machine, the newest last.
pub(crate) fn kubectls() -> Vec<Kubectl> {
    let mut found: Vec<Kubectl> = crate::programs::kubectls().into_iter().map(Kubectl::of).collect();
    found.sort_by_key(|kubectl| kubectl.minor);
    found
}
