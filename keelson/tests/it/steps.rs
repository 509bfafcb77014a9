//! An agent that is killed at every step of a pod's life: before each call that changes something in the runtime, and after it,
//! before the agent learns what came of it. And one whose runtime says that a step is done before it is.
//!
//! The test stands between agent and runtime. Who the agent is told to talk to passes its calls on, and meddles in between.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper::{Request, Response, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::core::v1::Pod;
use kube::api::Api;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::runtime::watcher::{Config, Event, watcher};
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::Runtime;

use crate::cluster::{Cluster, kill, signal};
use crate::containers::{Machine, cluster_with_image};
use crate::ports::free_port;

/// Calls that change something.
const STEPS: [&str; 7] = [
    "RunPodSandbox",
    "CreateContainer",
    "StartContainer",
    "StopContainer",
    "RemoveContainer",
    "StopPodSandbox",
    "RemovePodSandbox",
];

/// Of each kind so many steps are ones to kill the agent at: an agent that knows nothing repeats what does no harm.
const DEADLY: usize = 2;

/// What was done, and at which steps of a kind the agent was killed already.
#[derive(Default)]
struct Steps {
    done: Vec<String>,
    before: BTreeSet<(String, usize)>,
    after: BTreeSet<(String, usize)>,
    /// When the agent was told of a stop that hadn't happened.
    feigned: Vec<Instant>,
}

impl Steps {
    fn count(&self, name: &str) -> usize {
        self.done.iter().filter(|done| *done == name).count()
    }
}

/// So many stops are answered without effect.
const FEIGNED: usize = 3;

#[derive(Clone, Copy)]
enum Meddling {
    Kill,
    FeignStops,
}

#[derive(Clone)]
struct Between {
    meddling: Meddling,
    runtime: PathBuf,
    /// The agent's process.
    agent: Arc<AtomicI32>,
    steps: Arc<Mutex<Steps>>,
}

impl Between {
    async fn serve(self, socket: PathBuf) {
        let listener = UnixListener::bind(socket).expect("a socket");
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(self.clone().carry(stream));
        }
    }

    /// All calls of one connection.
    async fn carry(self, stream: UnixStream) {
        let runtime = UnixStream::connect(&self.runtime).await.expect("the runtime");
        let io = TokioIo::new(runtime);
        let (calls, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.expect("HTTP/2");
        tokio::spawn(connection);
        let pass = service_fn(move |request: Request<Incoming>| self.clone().pass(calls.clone(), request));
        // It ends when the agent does.
        let _ = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), pass)
            .await;
    }

    fn kill_agent(&self) {
        kill(self.agent.load(Ordering::SeqCst).into());
    }

    async fn pass(
        self,
        mut calls: SendRequest<Incoming>,
        request: Request<Incoming>,
    ) -> hyper::Result<Response<Incoming>> {
        let name = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
        if !STEPS.contains(&name.as_str()) {
            return calls.send_request(request).await;
        }
        match self.meddling {
            Meddling::Kill => self.kill_around(name, calls, request).await,
            Meddling::FeignStops => calls.send_request(self.feign(&name, request)).await,
        }
    }

    fn feign(&self, name: &str, mut request: Request<Incoming>) -> Request<Incoming> {
        let mut steps = self.steps.lock().expect("whole");
        if name == "StopContainer" && steps.feigned.len() < FEIGNED {
            steps.feigned.push(Instant::now());
            // It takes the same fields, and whatever it answers reads as the empty answer to a stop.
            let harmless = request.uri().to_string().replace(name, "ContainerStatus");
            *request.uri_mut() = harmless.parse().expect("an address");
        }
        request
    }

    async fn kill_around(
        self,
        name: String,
        mut calls: SendRequest<Incoming>,
        request: Request<Incoming>,
    ) -> hyper::Result<Response<Incoming>> {
        let step = (name.clone(), self.steps.lock().expect("whole").count(&name));
        let is_deadly = step.1 < DEADLY;
        if is_deadly && self.steps.lock().expect("whole").before.insert(step.clone()) {
            self.kill_agent();
            // Nobody waits for an answer.
            return futures::future::pending().await;
        }
        let answer = calls.send_request(request).await;
        let is_killed = {
            let mut steps = self.steps.lock().expect("whole");
            steps.done.push(name);
            is_deadly && steps.after.insert(step)
        };
        if is_killed {
            self.kill_agent();
            return futures::future::pending().await;
        }
        answer
    }
}

/// The cluster's agent as it was started, but for its port and the runtime's socket, and without the service proxy.
struct Agent {
    command: Vec<String>,
    log: PathBuf,
    between: Between,
}

impl Agent {
    /// The cluster's own is stopped: it stays, and does nothing until it is told to go on.
    fn instead_of(cluster: &Cluster, meddling: Meddling, runtime: &Runtime) -> Self {
        let (supervised, socket) = (cluster.pid("agent"), cluster.dir.path().join("between.sock"));
        let between = Between {
            meddling,
            runtime: cluster.data().join("containerd/containerd.sock"),
            agent: Arc::default(),
            steps: Arc::default(),
        };
        let command = arguments(supervised, free_port(), &socket);
        signal("-STOP", supervised);
        runtime.spawn(between.clone().serve(socket));
        Self { command, log: cluster.data().join("logs/meddled-agent.log"), between }
    }

    fn start(&self) -> Child {
        let log = std::fs::OpenOptions::new().create(true).append(true).open(&self.log).expect("a log");
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]).stdin(Stdio::null()).stdout(log.try_clone().expect("shared")).stderr(log);
        let child = command.spawn().expect("keelson");
        self.between.agent.store(i32::try_from(child.id()).expect("a process"), Ordering::SeqCst);
        child
    }

    /// Starts it again whenever it was killed, until something holds.
    fn live(&self, child: &mut Child, what: &str, mut holds: impl FnMut() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(120);
        while !holds() {
            if child.try_wait().expect("a child").is_some() {
                *child = self.start();
            }
            assert!(Instant::now() < deadline, "{what}; done: {:?}", self.between.steps.lock().expect("whole").done);
        }
    }
}

fn arguments(pid: i64, port: u16, socket: &Path) -> Vec<String> {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).expect("an agent");
    let words = line.split(|byte| *byte == 0).filter(|word| !word.is_empty()).map(String::from_utf8_lossy);
    let other = |word: std::borrow::Cow<'_, str>| match word.split_once('=').map(|(flag, _)| flag) {
        Some("--port") => format!("--port={port}"),
        Some("--container-runtime-endpoint") => format!("--container-runtime-endpoint={}", socket.display()),
        _ => word.into_owned(),
    };
    words.map(other).chain(["--no-proxy".to_owned()]).collect()
}

const POD: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: life}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: notes, emptyDir: {}}]
  initContainers:
  - {name: first, image: "keelson.local/demo:1", command: [sh, -c, "echo first >> /notes/begun"], volumeMounts: [{name: notes, mountPath: /notes}]}
  containers:
  - {name: main, image: "keelson.local/demo:1", command: [sh, -c, "echo main >> /notes/begun; exec sleep 1234"], volumeMounts: [{name: notes, mountPath: /notes}]}
"#;

/// The phases that the API showed of the pod, each once.
async fn phases(kubeconfig: PathBuf, seen: Arc<Mutex<Vec<String>>>) {
    let kubeconfig = Kubeconfig::read_from(kubeconfig).expect("a kubeconfig");
    let config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
    let pods = Api::<Pod>::namespaced(kube::Client::try_from(config.expect("a cluster")).expect("a client"), "default");
    let mut events = watcher(pods, Config::default().fields("metadata.name=life")).boxed();
    while let Some(event) = events.next().await {
        if let Ok(Event::Apply(pod) | Event::InitApply(pod)) = event {
            let phase = pod.status.and_then(|status| status.phase).unwrap_or_default();
            let mut seen = seen.lock().expect("whole");
            if seen.last() != Some(&phase) {
                seen.push(phase);
            }
        }
    }
}

const READY: &str = "{.status.conditions[?(@.type=='Ready')].status}";

fn get(cluster: &Cluster, path: &str) -> String {
    let path = format!("jsonpath={path}");
    cluster.ok(&["get", "pod", "life", "--ignore-not-found", "-o", &path]).trim().to_owned()
}

#[test]
fn a_pod_lives_once_whenever_its_agent_is_killed() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (runtime, seen) = (Runtime::new().expect("a runtime"), Arc::default());
    runtime.spawn(phases(cluster.data().join("kubeconfig"), Arc::clone(&seen)));
    let agent = Agent::instead_of(&cluster, Meddling::Kill, &runtime);
    let (mut child, between) = (agent.start(), &agent.between);

    cluster.feed(&["apply", "-f", "-"], POD);
    agent.live(&mut child, "the pod doesn't run", || get(&cluster, READY) == "True");
    let uid = get(&cluster, "{.metadata.uid}");
    let notes = cluster.data().join("agent/pods").join(&uid).join("volumes/kubernetes.io~empty-dir/notes/begun");
    assert_eq!(std::fs::read_to_string(notes).expect("notes"), "first\nmain\n", "each ran once");
    assert_eq!(get(&cluster, "{.status.containerStatuses[0].restartCount}"), "0");

    cluster.ok(&["delete", "pod", "life", "--wait=false"]);
    agent.live(&mut child, "the pod doesn't go", || get(&cluster, "{.metadata.uid}").is_empty());
    let _ = child.kill();
    let _ = child.wait();
    let steps = between.steps.lock().expect("whole");
    let made = ["RunPodSandbox", "CreateContainer", "StartContainer"].map(|name| steps.count(name));
    assert_eq!(made, [1, 2, 2], "one sandbox and two containers: {:?}", steps.done);
    assert!(steps.before.len() >= 8 && steps.after.len() >= 8, "{:?}", steps.done);
    assert_eq!(*seen.lock().expect("whole"), ["Pending", "Running", "Failed"], "never back");
    // Nothing of it is left: containers, their group, or files.
    let containers = Command::new("ctr")
        .arg("--address")
        .arg(&between.runtime)
        .args(["-n", "k8s.io", "containers", "ls", "-q"])
        .output();
    assert_eq!(String::from_utf8_lossy(&containers.expect("ctr").stdout).trim(), "");
    assert!(!cluster.data().join("agent/pods").join(&uid).exists());
    println!("killed {} times: {:?}", steps.before.len() + steps.after.len(), steps.done);
    signal("-CONT", cluster.pid("agent"));
}

/// containerd does so when it has put off the exit of a container whose shim died, as it may with the pod's sandbox.
#[test]
fn a_stop_that_is_answered_but_has_not_happened_is_not_asked_for_again_at_once() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let runtime = Runtime::new().expect("a runtime");
    let agent = Agent::instead_of(&cluster, Meddling::FeignStops, &runtime);
    let mut child = agent.start();
    cluster.feed(&["apply", "-f", "-"], POD);
    agent.live(&mut child, "the pod doesn't run", || get(&cluster, READY) == "True");

    cluster.ok(&["delete", "pod", "life", "--wait=false"]);
    agent.live(&mut child, "the pod doesn't go", || get(&cluster, "{.metadata.uid}").is_empty());
    let _ = child.kill();
    let _ = child.wait();
    signal("-CONT", cluster.pid("agent"));
    let feigned = agent.between.steps.lock().expect("whole").feigned.clone();
    let pauses: Vec<Duration> = feigned.windows(2).map(|two| two[1] - two[0]).collect();
    assert_eq!(feigned.len(), FEIGNED);
    // A slow machine only makes them longer.
    assert!(pauses.iter().all(|pause| *pause > Duration::from_millis(500)), "{pauses:?}");
}
