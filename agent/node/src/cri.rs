//! The container runtime, over CRI v1 on a unix socket.
//!
//! Nothing is remembered that the runtime doesn't hold: what a pod is, which
//! restart a container counts and which image its spec named are labels and
//! annotations, so that a restarted agent finds its pods again.
//!
//! Source: `k8s.io/cri-api` `api.proto`; label names as kubelet's.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use agent_core::runtime::{Container, ContainerState, ObservedPod, Sandbox, User};
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use k8s_cri::v1 as cri;
use k8s_cri::v1::image_service_client::ImageServiceClient;
use k8s_cri::v1::runtime_service_client::RuntimeServiceClient;
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::groups::Driver;

pub(crate) const POD_NAME: &str = "io.kubernetes.pod.name";
pub(crate) const POD_NAMESPACE: &str = "io.kubernetes.pod.namespace";
pub(crate) const POD_UID: &str = "io.kubernetes.pod.uid";
pub(crate) const CONTAINER_NAME: &str = "io.kubernetes.container.name";
/// The image as the spec names it.
pub(crate) const IMAGE: &str = "io.keelson.container.image";
/// What a container was made to hold, as JSON.
pub(crate) const RESOURCES: &str = "io.keelson.container.resources";
/// Where a container's termination message is, on the node.
pub(crate) const MESSAGE_FILE: &str = "io.keelson.container.message-file";
/// The container's `terminationMessagePolicy`.
pub(crate) const MESSAGE_POLICY: &str = "io.kubernetes.container.terminationMessagePolicy";

/// Calls that wait for the runtime alone; pulls and stops take their own time.
pub(crate) const CALL_MAX: Duration = Duration::from_secs(120);
/// Bytes of a termination message that are shown.
const MESSAGE_BYTES_MAX: u64 = 4096;
/// Bytes at a log's end in which its last words are looked for: more than two of its longest lines.
const LOG_END_BYTES: u64 = 64 << 10;
/// Bytes of one answer: a list of all containers of a large node.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Why a call to the runtime failed.
#[derive(Debug, thiserror::Error)]
pub enum CriError {
    /// The socket doesn't answer.
    #[error("the container runtime at {socket} doesn't answer")]
    Unreachable {
        /// The socket.
        socket: PathBuf,
        /// Why not.
        #[source]
        source: std::io::Error,
    },
    /// The runtime refused.
    #[error("{}", .0.message())]
    Refused(Box<tonic::Status>),
}

impl From<tonic::Status> for CriError {
    fn from(status: tonic::Status) -> Self {
        Self::Refused(Box::new(status))
    }
}

impl CriError {
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code() == tonic::Code::NotFound)
    }
}

/// A refusal with its code, as kubelet tells some and as people search for them.
pub(crate) fn in_full(status: &tonic::Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

/// One pod as the runtime has it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Found {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) pod: ObservedPod,
}

/// What is asked once and never changes: addresses of a sandbox, times and exit of a container.
#[derive(Default)]
struct Details {
    ips: HashMap<String, Vec<String>>,
    containers: HashMap<(String, i32), Container>,
}

/// By kubelet's name of a call: how many there were, and how long they took together.
pub(crate) type Spent = BTreeMap<&'static str, (u64, Duration)>;

/// A connection to the runtime; clones share it.
#[derive(Clone)]
pub(crate) struct Cri {
    socket: Arc<Path>,
    channel: Channel,
    /// For calls that say themselves how long they may take.
    patient: Channel,
    details: Arc<Mutex<Details>>,
    spent: Arc<parking_lot::Mutex<Spent>>,
    /// How often it was asked for everything out of turn, because it had told of a container's end.
    pub(crate) evented_looks: Arc<AtomicU64>,
}

/// A channel to whoever serves on a unix socket. It connects when it is used, and again when it has to. A call may take so long, or
/// any time.
pub(crate) fn channel(socket: &Path, most: Option<Duration>) -> Channel {
    let path = socket.to_path_buf();
    let connector = tower::service_fn(move |_: Uri| {
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(TokioIo::new) }
    });
    // The address is never used: the connector knows where to go.
    let endpoint = Endpoint::from_static("http://socket.invalid");
    most.map_or(endpoint.clone(), |most| endpoint.timeout(most)).connect_with_connector_lazy(connector)
}

impl Cri {
    pub(crate) async fn connect(socket: &Path) -> Result<Self, CriError> {
        let unreachable = |source| CriError::Unreachable { socket: socket.to_path_buf(), source };
        UnixStream::connect(socket).await.map_err(unreachable)?;
        Ok(Self {
            socket: socket.into(),
            channel: channel(socket, Some(CALL_MAX)),
            patient: channel(socket, None),
            details: Arc::default(),
            spent: Arc::default(),
            evented_looks: Arc::default(),
        })
    }

    /// The same for pulls, stops and commands, which may take longer than other calls.
    pub(crate) fn patient(&self) -> Self {
        Self { channel: self.patient.clone(), ..self.clone() }
    }

    /// Makes a call, and counts the time that it takes.
    pub(crate) async fn timed<T>(&self, operation: &'static str, call: impl Future<Output = T>) -> T {
        let (begun, answer) = (Instant::now(), call.await);
        let mut spent = self.spent.lock();
        let (count, time) = spent.entry(operation).or_default();
        (*count, *time) = (*count + 1, *time + begun.elapsed());
        answer
    }

    pub(crate) fn spent(&self) -> Spent {
        self.spent.lock().clone()
    }

    /// Who makes the runtime's groups, if it says. Source: KEP-4033.
    pub(crate) async fn group_driver(&self) -> Result<Option<Driver>, CriError> {
        let said = match self.runtime().runtime_config(cri::RuntimeConfigRequest {}).await {
            Err(status) if status.code() == tonic::Code::Unimplemented => return Ok(None),
            answer => answer?.into_inner().linux,
        };
        Ok(said.map(|linux| match linux.cgroup_driver() {
            cri::CgroupDriver::Systemd => Driver::Systemd,
            cri::CgroupDriver::Cgroupfs => Driver::Cgroupfs,
        }))
    }

    /// Whether it can leave out the groups that an image gives its user.
    pub(crate) async fn has_strict_groups(&self) -> Result<bool, CriError> {
        let status = self.runtime().status(cri::StatusRequest { verbose: false }).await?.into_inner();
        Ok(status.features.is_some_and(|features| features.supplemental_groups_policy))
    }

    /// Where the runtime listens.
    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    pub(crate) fn runtime(&self) -> RuntimeServiceClient<Channel> {
        RuntimeServiceClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    pub(crate) async fn image(&self, name: &str) -> Result<Option<cri::Image>, CriError> {
        let image = cri::ImageSpec { image: name.to_owned(), ..Default::default() };
        let request = cri::ImageStatusRequest { image: Some(image), verbose: false };
        Ok(self.images().image_status(request).await?.into_inner().image)
    }

    /// Where the runtime keeps images, and how much they take.
    pub(crate) async fn image_disk(&self) -> Option<cri::FilesystemUsage> {
        let told = self.images().image_fs_info(cri::ImageFsInfoRequest {}).await.ok()?.into_inner();
        told.image_filesystems.into_iter().find(|one| one.fs_id.is_some())
    }

    pub(crate) fn images(&self) -> ImageServiceClient<Channel> {
        ImageServiceClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Name and version, such as `containerd` and `1.6.20`.
    pub(crate) async fn version(&self) -> Result<(String, String), CriError> {
        let version = self.runtime().version(cri::VersionRequest { version: "v1".to_owned() }).await?.into_inner();
        Ok((version.runtime_name, version.runtime_version))
    }

    /// Whether runtime and network are ready; if not, what it says.
    pub(crate) async fn not_ready(&self) -> Result<Option<String>, CriError> {
        let status = self.runtime().status(cri::StatusRequest { verbose: false }).await?.into_inner();
        let conditions = status.status.map(|s| s.conditions).unwrap_or_default();
        let bad = conditions.iter().find(|c| matches!(c.r#type.as_str(), "RuntimeReady" | "NetworkReady") && !c.status);
        Ok(bad.map(|c| format!("{}: {} {}", c.r#type, c.reason, c.message)))
    }

    /// The runtime's ways to run containers, and what each can do; old ones don't say.
    pub(crate) async fn handlers(&self) -> Result<Vec<cri::RuntimeHandler>, CriError> {
        Ok(self.runtime().status(cri::StatusRequest { verbose: false }).await?.into_inner().runtime_handlers)
    }

    /// What one of them can do; the usual one has no name.
    pub(crate) async fn features(&self, handler: &str) -> Result<cri::RuntimeHandlerFeatures, CriError> {
        let found = self.handlers().await?.into_iter().find(|one| one.name == handler);
        Ok(found.and_then(|one| one.features).unwrap_or_default())
    }

    /// Everything the runtime has, by pod UID.
    pub(crate) async fn observe_all(&self) -> Result<BTreeMap<String, Found>, CriError> {
        let pods = self.observe(None).await?;
        self.forget_others(&pods).await;
        Ok(pods)
    }

    /// What the runtime has of one pod.
    pub(crate) async fn observe_pod(&self, uid: &str) -> Result<ObservedPod, CriError> {
        let mut pods = self.observe(Some(uid)).await?;
        Ok(pods.remove(uid).unwrap_or_default().pod)
    }

    /// What the runtime has of one pod, or of all.
    pub(crate) async fn observe(&self, uid: Option<&str>) -> Result<BTreeMap<String, Found>, CriError> {
        let selector: HashMap<String, String> =
            uid.map(|uid| (POD_UID.to_owned(), uid.to_owned())).into_iter().collect();
        let filter = cri::PodSandboxFilter { label_selector: selector.clone(), ..Default::default() };
        let (mut runtime, mut again) = (self.runtime(), self.runtime());
        let sandboxes = runtime.list_pod_sandbox(cri::ListPodSandboxRequest { filter: Some(filter) });
        let filter = cri::ContainerFilter { label_selector: selector, ..Default::default() };
        let containers = again.list_containers(cri::ListContainersRequest { filter: Some(filter) });
        let (sandboxes, containers) = tokio::try_join!(sandboxes, containers)?;
        let mut pods: BTreeMap<String, Found> = BTreeMap::new();
        for sandbox in sandboxes.into_inner().items {
            let Some(uid) = sandbox.labels.get(POD_UID).cloned() else { continue };
            let found = pods.entry(uid).or_default();
            found.namespace = sandbox.labels.get(POD_NAMESPACE).cloned().unwrap_or_default();
            found.name = sandbox.labels.get(POD_NAME).cloned().unwrap_or_default();
            found.pod.sandboxes.extend(self.sandbox(sandbox).await?);
        }
        for container in containers.into_inner().containers {
            let Some(uid) = container.labels.get(POD_UID).cloned() else { continue };
            let found = pods.entry(uid).or_default();
            if found.name.is_empty() {
                found.namespace = container.labels.get(POD_NAMESPACE).cloned().unwrap_or_default();
                found.name = container.labels.get(POD_NAME).cloned().unwrap_or_default();
            }
            found.pod.containers.extend(self.container(container).await?);
        }
        Ok(pods)
    }

    /// `None` if it went between the list and now.
    async fn sandbox(&self, sandbox: cri::PodSandbox) -> Result<Option<Sandbox>, CriError> {
        let ready = sandbox.state == cri::PodSandboxState::SandboxReady as i32;
        let ips = if ready { self.sandbox_ips(&sandbox.id).await? } else { Some(Vec::new()) };
        let attempt = sandbox.metadata.map_or(0, |m| m.attempt);
        let created_at = time(sandbox.created_at).unwrap_or_default();
        Ok(ips.map(|ips| Sandbox { id: sandbox.id, attempt, ready, created_at, ips }))
    }

    async fn sandbox_ips(&self, id: &str) -> Result<Option<Vec<String>>, CriError> {
        if let Some(ips) = self.details.lock().await.ips.get(id) {
            return Ok(Some(ips.clone()));
        }
        let request = cri::PodSandboxStatusRequest { pod_sandbox_id: id.to_owned(), verbose: false };
        let status = match self.runtime().pod_sandbox_status(request).await {
            Ok(answer) => answer.into_inner().status.unwrap_or_default(),
            Err(status) if status.code() == tonic::Code::NotFound => return Ok(None),
            Err(status) => return Err(status.into()),
        };
        let network = status.network.unwrap_or_default();
        let first = (!network.ip.is_empty()).then_some(network.ip);
        let ips: Vec<String> = first.into_iter().chain(network.additional_ips.into_iter().map(|a| a.ip)).collect();
        self.details.lock().await.ips.insert(id.to_owned(), ips.clone());
        Ok(Some(ips))
    }

    /// `None` if it went between the list and now.
    async fn container(&self, listed: cri::Container) -> Result<Option<Container>, CriError> {
        let key = (listed.id.clone(), listed.state);
        if let Some(known) = self.details.lock().await.containers.get(&key) {
            return Ok(Some(known.clone()));
        }
        let status = match self.container_status(&listed.id).await {
            Ok(status) => status,
            Err(error) if error.is_not_found() => return Ok(None),
            Err(error) => return Err(error),
        };
        let container = describe(&listed, &status);
        // The state may have moved on since the list: the status is what is newer.
        let key = (listed.id, status.state);
        self.details.lock().await.containers.insert(key, container.clone());
        Ok(Some(container))
    }

    pub(crate) async fn container_status(&self, id: &str) -> Result<cri::ContainerStatus, CriError> {
        let request = cri::ContainerStatusRequest { container_id: id.to_owned(), verbose: false };
        Ok(self.runtime().container_status(request).await?.into_inner().status.unwrap_or_default())
    }

    /// Keeps the details of what still exists, so that they stay bounded by it.
    async fn forget_others<'a>(&self, pods: &'a BTreeMap<String, Found>) {
        let mut details = self.details.lock().await;
        if details.ips.len() + details.containers.len() > 64 {
            let of = |found: &'a Found| {
                let sandboxes = found.pod.sandboxes.iter().map(|s| s.id.as_str());
                sandboxes.chain(found.pod.containers.iter().map(|c| c.id.as_str()))
            };
            let alive: HashSet<&str> = pods.values().flat_map(of).collect();
            details.ips.retain(|id, _| alive.contains(id.as_str()));
            details.containers.retain(|(id, _), _| alive.contains(id.as_str()));
        }
    }
}

fn describe(listed: &cri::Container, status: &cri::ContainerStatus) -> Container {
    let state = match cri::ContainerState::try_from(status.state) {
        Ok(cri::ContainerState::ContainerCreated) => ContainerState::Created,
        Ok(cri::ContainerState::ContainerRunning) => ContainerState::Running,
        Ok(cri::ContainerState::ContainerExited) => ContainerState::Exited,
        _ => ContainerState::Unknown,
    };
    let ended = state == ContainerState::Exited;
    let written = status.annotations.get(MESSAGE_FILE).filter(|_| ended).map(|f| termination_message(Path::new(f)));
    let falls_back = status.annotations.get(MESSAGE_POLICY).is_some_and(|policy| policy == "FallbackToLogsOnError");
    let logged =
        || (falls_back && ended && status.exit_code != 0).then(|| last_words(Path::new(&status.log_path)).ok())?;
    let said = |message: &String| !message.is_empty();
    let message = written.filter(said).or_else(logged).filter(said).unwrap_or_else(|| status.message.clone());
    Container {
        id: listed.id.clone(),
        sandbox_id: listed.pod_sandbox_id.clone(),
        name: listed.labels.get(CONTAINER_NAME).cloned().unwrap_or_default(),
        attempt: listed.metadata.as_ref().map_or(0, |m| m.attempt),
        state,
        created_at: time(status.created_at).unwrap_or_default(),
        started_at: time(status.started_at),
        finished_at: time(status.finished_at),
        exit_code: status.exit_code,
        reason: status.reason.clone(),
        message,
        image: status.annotations.get(IMAGE).cloned().unwrap_or_default(),
        image_name: status.image.as_ref().map(|image| image.image.clone()).unwrap_or_default(),
        image_ref: status.image_ref.clone(),
        resources: status.annotations.get(RESOURCES).cloned().unwrap_or_default(),
        user: status.user.clone().and_then(|user| user.linux).map(|user| User {
            uid: user.uid,
            gid: user.gid,
            groups: user.supplemental_groups,
        }),
    }
}

fn termination_message(file: &Path) -> String {
    let mut bytes = Vec::new();
    // A container that wrote nothing has no message.
    if let Ok(mut file) = std::fs::File::open(file) {
        // Of a long one the end counts; a short one has no place that far back.
        let _ = file.seek(SeekFrom::End(-MESSAGE_BYTES_MAX.cast_signed()));
        let _ = file.take(MESSAGE_BYTES_MAX).read_to_end(&mut bytes);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn last_words(log: &Path) -> std::io::Result<String> {
    let (mut file, mut end) = (std::fs::File::open(log)?, Vec::new());
    let from = file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(LOG_END_BYTES)))?;
    file.take(LOG_END_BYTES).read_to_end(&mut end)?;
    // The first line may lack its beginning.
    Ok(agent_core::logs::last_words(end.split(|byte| *byte == b'\n').skip(usize::from(from > 0))))
}

/// CRI counts nanoseconds; 0 is "not yet".
fn time(nanoseconds: i64) -> Option<Timestamp> {
    (nanoseconds > 0).then(|| Timestamp::from_nanosecond(nanoseconds.into()).ok()).flatten()
}
