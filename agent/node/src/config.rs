//! What the node agent is told.

use std::net::IpAddr;
use std::path::PathBuf;

use agent_core::amounts::Amounts;
use agent_core::eviction::Threshold;
use agent_core::images::Limits;
use agent_core::node_shutdown::Grace;
use agent_core::registration::Registration;
use agent_core::topology::Policy;

/// Bytes of a unix socket's path, as the kernel takes it (`sun_path`, with its end).
const SOCKET_PATH_BYTES_MAX: usize = 107;

/// Settings of a node agent.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// What runs the pods.
    pub runtime: Runtime,
    /// Folder for volumes, logs and what else belongs to pods.
    pub data_dir: PathBuf,
    /// The node's address, by which the API and other nodes reach it.
    pub address: IpAddr,
    /// Its address of the other family, if it has one.
    pub second_address: Option<IpAddr>,
    /// Networks from which this node's pods get their addresses, one of each family, such as `10.244.0.0/24`.
    pub pod_networks: Vec<String>,
    /// Networks of all nodes' pods, one of each family.
    pub cluster_networks: Vec<String>,
    /// The cluster's name servers, which pods ask; empty: they ask the node's.
    pub dns_servers: Vec<String>,
    /// When pods and images must make room.
    pub evictions: Evictions,
    /// Programs that have credentials for registries.
    pub credential_providers: crate::CredentialProviders,
    /// What of the machine isn't for pods.
    pub reserved: Amounts,
    /// Folder of files that each hold a pod which this node runs, whatever the API says.
    pub manifests: Option<PathBuf>,
    /// The cluster's domain, below which are the names of services and pods.
    pub cluster_domain: String,
    /// How much of a container's log is kept.
    pub logs: LogLimits,
    /// The absolute path of a folder that has pods' logs for collectors, with links in `containers` beside it; `None`: the data folder.
    pub pod_logs: Option<PathBuf>,
    /// How containers share the machine.
    pub sharing: Sharing,
    /// The time that pods are given before the machine goes down; `None`: it doesn't wait for them.
    pub shutdown_grace: Option<Grace>,
    /// What the node is given when it registers.
    pub registration: Registration,
    /// Settings of the kernel that pods may change beside the safe ones; each may end in `*`.
    pub unsafe_sysctls: Vec<String>,
    /// Who makes the runtime's groups, unless it says so itself.
    pub group_driver: crate::groups::Driver,
    /// Whether the pod network is this agent's to set up; not beside a CNI plugin that sees to all of it.
    pub owns_network: bool,
}

/// How much of a container's log is kept. Source: kubelet `containerLogMaxSize`, `containerLogMaxFiles`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLimits {
    /// Bytes from which on a file is put aside.
    pub bytes_max: u64,
    /// Files, with the one that is written.
    pub files_max: usize,
}

/// How containers share the machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sharing {
    /// Whether a container that asks for whole processors, and is guaranteed them, has them to itself.
    pub own_cpus: bool,
    /// What is done about processors and devices that aren't near each other.
    pub topology: Policy,
    /// Processes and threads that a pod may have; `None`: as many as the machine can.
    pub processes_max: Option<i64>,
}

/// When pods and images must make room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evictions {
    /// Below what pods are evicted.
    pub thresholds: Vec<Threshold>,
    /// How full images may make their disk.
    pub images: Limits,
}

/// What runs the pods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Runtime {
    /// A container runtime that speaks CRI v1, on the node of this name.
    Cri {
        /// The node's name.
        node: String,
        /// The runtime's unix socket.
        socket: PathBuf,
        /// Where the agent serves logs, exec and attach.
        serving: Serving,
    },
    /// Nodes that only say that their pods run, named `hollow-0`, `hollow-1`, …
    Hollow {
        /// How many.
        count: u32,
    },
}

/// The agent's own HTTPS server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Serving {
    /// TCP port.
    pub port: u16,
    /// Certificate, PEM.
    pub cert: PathBuf,
    /// Its key, PEM.
    pub key: PathBuf,
    /// CA of the clients that may ask: every certificate it signed for [`CLIENT_NAME`].
    pub client_ca: PathBuf,
}

/// Common name of the certificate that the apiserver shows to agents.
pub const CLIENT_NAME: &str = "kube-apiserver-kubelet-client";

/// Hollow nodes in one process.
pub const HOLLOW_NODES_MAX: u32 = 10_000;

/// Settings that can't work.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The kernel would not take the socket's path.
    #[error(
        "the runtime's socket {0} has a path of more than {SOCKET_PATH_BYTES_MAX} bytes: use a shorter data folder"
    )]
    SocketPath(PathBuf),
    /// Not a network.
    #[error("{0:?} is not a network such as 10.244.0.0/24 or fd00:10:244::/64")]
    PodNetwork(String),
    /// Pods would have no address, or it isn't said from which of two networks.
    #[error("pods have no network, or two of one family")]
    PodNetworks,
    /// Images would never be removed, or for nothing.
    #[error("images are to be removed from {high} % on down to {low} %: the second must be less, and neither over 100")]
    ImageLimits {
        /// From here on.
        high: u8,
        /// Down to here.
        low: u8,
    },
    /// No nodes, or too many.
    #[error("{0} hollow nodes: choose 1 to {HOLLOW_NODES_MAX}")]
    HollowNodes(u32),
}

impl Config {
    /// Checks the settings.
    ///
    /// # Errors
    /// [`ConfigError`], the first that was found.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let mut all = self.pod_networks.iter().chain(&self.cluster_networks);
        if let Some(wrong) = all.find(|text| network(text).is_none()) {
            return Err(ConfigError::PodNetwork(wrong.clone()));
        }
        let is_v6 = |text: &String| text.contains(':');
        match self.pod_networks.as_slice() {
            [_] => {}
            [first, second] if is_v6(first) != is_v6(second) => {}
            _ => return Err(ConfigError::PodNetworks),
        }
        let Limits { high, low, .. } = self.evictions.images;
        if low >= high || high > 100 {
            return Err(ConfigError::ImageLimits { high, low });
        }
        match &self.runtime {
            Runtime::Cri { socket, .. } if socket.as_os_str().len() > SOCKET_PATH_BYTES_MAX => {
                Err(ConfigError::SocketPath(socket.clone()))
            }
            Runtime::Hollow { count } if !(1..=HOLLOW_NODES_MAX).contains(count) => {
                Err(ConfigError::HollowNodes(*count))
            }
            Runtime::Cri { .. } | Runtime::Hollow { .. } => Ok(()),
        }
    }
}

/// A network's address and prefix length.
pub(crate) fn network(text: &str) -> Option<(IpAddr, u8)> {
    let (address, prefix) = text.split_once('/')?;
    let address: IpAddr = address.parse().ok()?;
    // At least an address for the bridge and one for a pod.
    let longest = if address.is_ipv4() { 30 } else { 126 };
    let prefix = prefix.parse().ok().filter(|prefix| (8..=longest).contains(prefix))?;
    Some((address, prefix))
}
