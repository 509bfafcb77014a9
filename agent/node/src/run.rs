//! A node's start: the runtime, the pod network, the server, then node and pods.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent_core::cdi;
use agent_core::cpus::Cpus;
use agent_core::devices::Pool;
use agent_core::eviction;
use agent_core::groups::Share;
use agent_core::status::Host;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::actions::{Hands, PreStops};
use crate::config::{Config, ConfigError, Runtime, Serving};
use crate::cri::{Cri, CriError};
use crate::device_claims::Claims;
use crate::devices::Devices;
use crate::drivers::{self, Drivers};
use crate::env::Environments;
use crate::events::Recorder;
use crate::features::Users;
use crate::groups::Groups;
use crate::keyring::Keyring;
use crate::network::{self, NetworkError};
use crate::node::{self, Described, Health, Kept};
use crate::probes::Probed;
use crate::server::{self, ServeError, Shared};
use crate::spec::NodeFacts;
use crate::{cpus, hollow, machine, pods, rotation, volumes};

/// How long the runtime may take to answer after it was started.
const RUNTIME_MAX: Duration = Duration::from_secs(60);
const RUNTIME_AGAIN: Duration = Duration::from_millis(20);
/// Images that the node's status names. Source: kubelet `nodeStatusMaxImages`.
const IMAGES_MAX: usize = 50;

/// Why a node agent doesn't run.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// Settings that can't work.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data folder can't be used.
    #[error("can't use {0} for pods' data")]
    Folder(PathBuf, #[source] std::io::Error),
    /// The runtime didn't answer in time.
    #[error("the container runtime did not answer within {RUNTIME_MAX:?}: {0}")]
    Runtime(String),
    /// Containers can't have processors to themselves.
    #[error("containers can't have processors to themselves: {0}")]
    Cpus(String),
    /// The pod network can't be had.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// Logs and exec can't be served.
    #[error(transparent)]
    Serve(#[from] ServeError),
}

/// Who is told of a pod, with its addresses, before its first container starts, and says when network policies hold for it.
pub type Isolator = mpsc::Sender<(Pod, oneshot::Sender<()>)>;

/// Runs the node, or the nodes, until `shutdown`. Containers go on running after it.
/// Boxed, so that it is compiled here once and not in each program that awaits it.
///
/// # Errors
/// [`RunError`] if the node can't start; later faults are shown in the node's status and tried again.
pub fn run(
    client: Client,
    config: Config,
    isolator: Option<Isolator>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<(), RunError>> {
    Box::pin(run_nodes(client, config, isolator, shutdown))
}

async fn run_nodes(
    client: Client,
    config: Config,
    isolator: Option<Isolator>,
    shutdown: CancellationToken,
) -> Result<(), RunError> {
    config.validate()?;
    std::fs::create_dir_all(&config.data_dir).map_err(|e| RunError::Folder(config.data_dir.clone(), e))?;
    let machine = machine::read(&config.data_dir);
    match &config.runtime {
        Runtime::Hollow { count } => {
            hollow::run(client, *count, &config, machine, shutdown).await;
            Ok(())
        }
        Runtime::Cri { node, socket, serving } => {
            close_volumes(&config.data_dir)?;
            let Some(cri) = connect(socket, &shutdown).await? else { return Ok(()) };
            run_node(client, &config, (node, serving), cri, isolator, machine, shutdown).await
        }
    }
}

/// Keeps the machine's other users out of all volumes, which are open to any user of a pod. The mode is kubelet's.
fn close_volumes(data_dir: &std::path::Path) -> Result<(), RunError> {
    ["pods", "volumes", "disks", "plugins"].map(|name| data_dir.join(name)).into_iter().try_for_each(|folder| {
        let closed = std::fs::create_dir_all(&folder).and_then(|()| crate::volumes::set_mode(&folder, 0o750));
        closed.map_err(|error| RunError::Folder(folder, error))
    })
}

/// Waits for the runtime; `None` if `shutdown` came first.
async fn connect(socket: &std::path::Path, shutdown: &CancellationToken) -> Result<Option<Cri>, RunError> {
    let begun = Instant::now();
    loop {
        let answered: Result<Cri, CriError> = async {
            let cri = Cri::connect(socket).await?;
            cri.version().await?;
            Ok(cri)
        }
        .await;
        match answered {
            Ok(cri) => return Ok(Some(cri)),
            Err(error) if begun.elapsed() > RUNTIME_MAX => return Err(RunError::Runtime(error.to_string())),
            Err(error) => tracing::debug!(%error, "waiting for the container runtime"),
        }
        tokio::select! {
            () = shutdown.cancelled() => return Ok(None),
            () = tokio::time::sleep(RUNTIME_AGAIN) => {}
        }
    }
}

async fn run_node(
    client: Client,
    config: &Config,
    (name, serving): (&str, &Serving),
    cri: Cri,
    isolator: Option<Isolator>,
    machine: machine::Machine,
    shutdown: CancellationToken,
) -> Result<(), RunError> {
    if config.owns_network {
        network::set_up(&config.pod_networks, &config.cluster_networks).await?;
    }
    if let Err(error) = volumes::mounts::share(&config.data_dir) {
        tracing::warn!(%error, "the agent's folder is no shared mount: pods with mountPropagation in it won't start");
    }
    if let Err(error) = volumes::mounts::share_networks() {
        tracing::warn!(%error, "/run/netns is no mount: pods that run at the first `ip netns add` can't be removed");
    }
    let addresses: Vec<IpAddr> = [config.address].into_iter().chain(config.second_address).collect();
    let (probed, drivers) = (Probed::default(), Arc::new(Drivers::default()));
    let (owner, inbox) = mpsc::channel(pods::INBOX_MAX);
    let shared = Shared {
        owner: owner.clone(),
        cri: cri.clone(),
        client: client.clone(),
        node: name.to_owned(),
        data_dir: config.data_dir.clone(),
        probed: probed.clone(),
        drivers: drivers.clone(),
        places: Default::default(),
        shutdown: shutdown.clone(),
    };
    server::start(serving, addresses.iter().any(IpAddr::is_ipv6), shared).await?;
    let (runtime, version) = cri.version().await.map_err(|e| RunError::Runtime(e.to_string()))?;
    let said = cri.group_driver().await.map_err(|e| RunError::Runtime(e.to_string()))?;
    let group_driver = said.unwrap_or(config.group_driver);
    tracing::info!(runtime, version, ?group_driver, node = name, "the container runtime answers");
    let capacity = machine.amounts();
    let kept_free = eviction::kept_free(&config.evictions.thresholds, capacity);
    let allocatable = capacity.without(&[config.reserved, kept_free, machine.set_apart()]);
    let groups = Groups::new(group_driver);
    if let Err(error) = groups.set_all(&Share::of_all(capacity.without(&[config.reserved]))) {
        tracing::warn!(%error, "pods can take what is reserved for others");
    }
    // As kubelet: the kernel is to kill any pod first.
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", "-999") {
        tracing::info!(%error, "when memory runs out, the kernel may kill this agent before pods");
    }
    let facts = NodeFacts {
        name: name.to_owned(),
        host: Host {
            ips: addresses.iter().map(ToString::to_string).collect(),
            runtime: runtime.clone(),
            has_recursive_mounts: cri.features("").await.is_ok_and(|it| it.recursive_read_only_mounts),
        },
        data_dir: config.data_dir.clone(),
        dns_servers: config.dns_servers.clone(),
        cluster_domain: config.cluster_domain.clone(),
        resolv_conf: resolv_conf(),
        manifests: config.manifests.clone(),
        pod_logs: config.pod_logs.clone(),
        memory_bytes: capacity.memory,
        allocatable,
        huge_pages: machine.huge_pages.clone(),
        processes_max: config.sharing.processes_max,
        unsafe_sysctls: config.unsafe_sysctls.clone(),
        group_driver,
        kernel: groups.kernel(),
        has_apparmor: std::fs::read("/sys/module/apparmor/parameters/enabled").is_ok_and(|is| is.starts_with(b"Y")),
        mounts_images: agent_core::runtime::mounts_images(&runtime, &version),
        has_strict_groups: cri.has_strict_groups().await.map_err(|e| RunError::Runtime(e.to_string()))?,
        has_own_cpus: config.sharing.own_cpus,
    };
    let described = Described {
        name: name.to_owned(),
        addresses,
        port: serving.port,
        pod_networks: config.pod_networks.clone(),
        machine,
        allocatable,
        runtime: format!("{runtime}://{version}"),
        hollow: false,
        volumes: server::folders::folder(&config.data_dir),
        registration: config.registration.clone(),
    };
    let events = Recorder::start(client.clone(), name, shutdown.clone());
    let place = |name: &str| config.data_dir.join(name);
    let pool = pool(config)?;
    let devices = Devices::start(place("device-plugins"), pool, &cri, shutdown.clone()).await;
    let devices = devices.map_err(|error| RunError::Folder(place("device-plugins"), error))?;
    if config.sharing.own_cpus {
        tokio::spawn(cpus::share(cri.clone(), devices.clone(), shutdown.clone()));
    }
    let claims = Claims::open(place("device-claims"));
    let claims = Arc::new(claims.map_err(|error| RunError::Folder(place("device-claims"), error))?);
    let keyring = Keyring::open(&config.data_dir, config.credential_providers.clone(), &cri).await;
    let report = Arc::<tokio::sync::Notify>::default();
    let hands = Hands {
        report: report.clone(),
        claims: claims.clone(),
        knows_cdi: cdi::is_known(&runtime, &version),
        cri: cri.clone(),
        client: client.clone(),
        node: facts,
        events: events.clone(),
        drivers: drivers.clone(),
        devices: devices.clone(),
        groups,
        probed,
        environments: Environments::default(),
        users: Users::default(),
        pre_stops: PreStops::default(),
        keyring: keyring.map_err(|error| RunError::Folder(config.data_dir.clone(), error))?,
        isolator,
    };
    let hands = Arc::new(hands);
    let plugins = place("plugins_registry");
    std::fs::create_dir_all(&plugins).map_err(|error| RunError::Folder(plugins.clone(), error))?;
    tokio::spawn(rotation::run(cri.clone(), config.data_dir.clone(), config.logs, shutdown.clone()));
    let ((lacks, lacking), (going, is_going)) = (watch::channel(BTreeSet::new()), watch::channel(false));
    let ask = || async {
        let lacks = lacking.borrow().clone();
        let volumes = volumes::in_use(&config.data_dir);
        let mut health = Health { lacks, volumes, devices: devices.amounts(), ..health(&cri).await };
        if *is_going.borrow() {
            health.not_ready = Some("node is shutting down".to_owned());
        }
        health
    };
    let first = ask().await;
    let keep = async {
        let Some(kept) = Kept::register(&client, described, first, &shutdown).await else { return };
        events.node(name, false, "Starting", "Starting the node agent.");
        if config.dns_servers.is_empty() {
            let what = "no address of the cluster's DNS is set: pods with the policy \"ClusterFirst\" get \"Default\"";
            events.node(name, true, "MissingClusterDNS", what);
        }
        node::keep(client.clone(), kept, ask, is_going.clone(), &report, &drivers, shutdown.clone()).await;
    };
    let told = drivers::Place { client: &client, node: name, claims: &claims };
    // Pods of files run without the API.
    tokio::join!(
        keep,
        drivers.watch(&plugins, &told, &shutdown),
        pods::run(
            hands,
            (owner, inbox),
            (config.evictions.clone(), config.shutdown_grace),
            (lacks, going),
            shutdown.clone()
        )
    );
    Ok(())
}

/// The devices and processors that containers may have to themselves.
fn pool(config: &Config) -> Result<Pool, RunError> {
    let cpus = config.sharing.own_cpus.then(|| Cpus::new(cpus::all(), config.reserved.milli_cpus)).transpose();
    Ok(Pool::new(cpus.map_err(RunError::Cpus)?, config.sharing.topology))
}

/// The file that says whom the node asks for names. Behind systemd-resolved's stub, which answers the node alone, it's another.
fn resolv_conf() -> PathBuf {
    let (usual, behind) = (PathBuf::from("/etc/resolv.conf"), PathBuf::from("/run/systemd/resolve/resolv.conf"));
    let text = std::fs::read_to_string(&usual).unwrap_or_default();
    let is_stub = agent_core::dns::Resolver::parse(&text).servers == ["127.0.0.53"];
    if is_stub && behind.is_file() { behind } else { usual }
}

async fn health(cri: &Cri) -> Health {
    let not_ready = match cri.not_ready().await {
        Ok(said) => said.map(|what| format!("container runtime is not ready: {what}")),
        Err(error) => Some(format!("container runtime is down: {error}")),
    };
    let (images, handlers) = (images(cri).await.unwrap_or_default(), cri.handlers().await.unwrap_or_default());
    let has_strict_groups = cri.has_strict_groups().await.unwrap_or_default();
    Health {
        not_ready,
        images,
        handlers: handlers.iter().map(handler).collect(),
        has_strict_groups,
        ..Health::default()
    }
}

/// As the node's status has it: schedulers and people see there what pods may ask for.
fn handler(handler: &k8s_cri::v1::RuntimeHandler) -> serde_json::Value {
    let features = handler.features.unwrap_or_default();
    let features = serde_json::json!({"recursiveReadOnlyMounts": features.recursive_read_only_mounts,
        "userNamespaces": features.user_namespaces});
    serde_json::json!({"name": handler.name, "features": features})
}

/// The largest images, as the node's status names them: the scheduler's ImageLocality reads it.
async fn images(cri: &Cri) -> Result<Vec<serde_json::Value>, CriError> {
    let answer = cri.images().list_images(k8s_cri::v1::ListImagesRequest { filter: None }).await?;
    let mut images = answer.into_inner().images;
    images.sort_by_key(|image| (std::cmp::Reverse(image.size), image.id.clone()));
    let named = |image: k8s_cri::v1::Image| {
        let names: Vec<String> = image.repo_digests.into_iter().chain(image.repo_tags).collect();
        serde_json::json!({"names": names, "sizeBytes": image.size})
    };
    Ok(images.into_iter().take(IMAGES_MAX).map(named).collect())
}
