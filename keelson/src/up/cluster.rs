//! What a data folder remembers of its cluster: ports, member names, the node.
//!
//! Chosen at the first start and kept: the store's membership holds peer URLs.

use std::fs::DirBuilder;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

use super::networks::{NetworkArgs, Networks};
use super::ports::Choice;

/// Members of the store of a new cluster that asks for no number.
const STORE_MEMBERS: usize = 3;

/// A member of the store.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) client_port: u16,
    pub(crate) peer_port: u16,
}

/// The remembered settings.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Cluster {
    pub(crate) token: String,
    pub(crate) members: Vec<Member>,
    pub(crate) node: String,
    /// Where the node serves logs and exec.
    pub(crate) agent_port: u16,
    /// Folders that are older have the usual ones.
    #[serde(default)]
    pub(crate) networks: Networks,
}

/// Places in a data folder.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    pub(crate) root: PathBuf,
}

impl Layout {
    pub(crate) fn pki(&self) -> PathBuf {
        self.root.join("pki")
    }
    pub(crate) fn logs(&self) -> PathBuf {
        self.root.join("logs")
    }
    pub(crate) fn log(&self, component: &str) -> PathBuf {
        self.logs().join(format!("{component}.log"))
    }
    pub(crate) fn state(&self) -> PathBuf {
        self.root.join("state.json")
    }
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.root.join("kubeconfig")
    }
    pub(crate) fn member(&self, name: &str) -> PathBuf {
        self.root.join("store").join(name)
    }
    fn cluster(&self) -> PathBuf {
        self.root.join("cluster.json")
    }
    pub(crate) fn containerd(&self) -> agent_node::containerd::Layout {
        agent_node::containerd::Layout::new(&self.root)
    }
    /// Archives that wait to be imported.
    pub(crate) fn images(&self) -> PathBuf {
        self.root.join("images")
    }
    /// Pods' volumes and logs.
    pub(crate) fn agent(&self) -> PathBuf {
        self.root.join("agent")
    }
    /// Files that each hold a pod of this node's own.
    pub(crate) fn manifests(&self) -> PathBuf {
        self.root.join("manifests")
    }
    pub(crate) fn lock(&self) -> PathBuf {
        self.root.join("lock")
    }
}

/// Reads what the folder remembers.
pub(crate) fn load(layout: &Layout) -> Result<Cluster> {
    let path = layout.cluster();
    let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
    serde_json::from_str(&text).with_context(|| {
        format!("{} is damaged: restore it, or remove the folder with `keelson down --purge`", path.display())
    })
}

/// Reads what the folder remembers, or chooses and remembers.
pub(crate) fn load_or_create(
    layout: &Layout,
    store_members: Option<usize>,
    networks: &NetworkArgs,
    ports: &mut Choice,
) -> Result<Cluster> {
    let path = layout.cluster();
    if path.exists() {
        let cluster = load(layout)?;
        if let Some(asked) = store_members
            && asked != cluster.members.len()
        {
            bail!(
                "the data in {} belongs to {} store member(s), not {asked}: leave out --store-members, or choose another --data-dir",
                layout.root.display(),
                cluster.members.len()
            );
        }
        if networks.over(&cluster.networks)? != cluster.networks {
            bail!(
                "pods and Services of the data in {} have addresses of {} and {}, which can't change: leave the ranges out, or \
                 choose another --data-dir",
                layout.root.display(),
                cluster.networks.cluster_cidr,
                cluster.networks.service_cluster_ip_range
            );
        }
        return Ok(cluster);
    }
    if crate::join::is_joined(layout) {
        bail!("{} is the folder of a node of another cluster: start it with `keelson join`", layout.root.display());
    }
    let networks = networks.over(&Networks::default())?;
    let token = uuid::Uuid::new_v4();
    let mut next = || ports.free_port();
    let members = (1..=store_members.unwrap_or(STORE_MEMBERS))
        .map(|i| Ok(Member { name: format!("store-{i}"), client_port: next()?, peer_port: next()? }))
        .collect::<Result<Vec<_>>>()?;
    let agent_port = next()?;
    let cluster = Cluster { token: token.to_string(), members, node: host_name()?, agent_port, networks };
    crate::pki::write(&path, &serde_json::to_string_pretty(&cluster)?)?;
    Ok(cluster)
}

/// The node's name: the host's, as Kubernetes takes it.
pub(crate) fn host_name() -> Result<String> {
    let name = nix::unistd::gethostname().context("reading the host's name")?.to_string_lossy().to_lowercase();
    Ok(name.trim_end_matches('.').to_owned())
}

/// The address by which the machine reaches others; loopback if it reaches none.
pub(crate) fn own_address() -> IpAddr {
    // Connecting a UDP socket sends nothing: it only chooses a route.
    let route = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| {
        socket.connect(SocketAddr::from(([192, 0, 2, 1], 9)))?;
        socket.local_addr()
    });
    route.map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |address| address.ip())
}

/// The IPv6 address by which the machine reaches others, or the first that reaches beyond its link.
pub(crate) fn own_v6() -> Result<IpAddr> {
    let documentation = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
    let route = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).and_then(|socket| {
        socket.connect((documentation, 9))?;
        socket.local_addr()
    });
    if let Ok(address) = route {
        return Ok(address.ip());
    }
    // Who has no way out may have neighbours all the same.
    let interfaces = std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    let own = interfaces.lines().find_map(global_address);
    own.map(IpAddr::V6).context("pods are to have IPv6 addresses, but this machine has none: give an interface one")
}

/// The address of a line of `/proc/net/if_inet6`, if others than its link's reach it, and it isn't that of pods' bridge.
fn global_address(line: &str) -> Option<Ipv6Addr> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [address, _, _, "00", _, interface] = words.as_slice() else { return None };
    let bits = u128::from_str_radix(address, 16).ok()?;
    (*interface != agent_node::containerd::BRIDGE).then(|| Ipv6Addr::from(bits))
}

/// Where data is kept unless told otherwise.
pub(crate) fn default_data_dir() -> PathBuf {
    if nix::unistd::geteuid().is_root() {
        return PathBuf::from("/var/lib/keelson");
    }
    let home = std::env::var_os("HOME").map_or_else(|| PathBuf::from("."), PathBuf::from);
    std::env::var_os("XDG_DATA_HOME").map_or_else(|| home.join(".local/share"), PathBuf::from).join("keelson")
}

/// Makes the folder; says what to do if it can't be used.
pub(crate) fn open_folder(root: &Path) -> Result<Layout> {
    let advice = || format!("can't use {} as data folder: choose another with --data-dir", root.display());
    std::fs::create_dir_all(root).with_context(advice)?;
    let root = root.canonicalize().with_context(advice)?;
    let layout = Layout { root };
    DirBuilder::new().recursive(true).mode(0o700).create(layout.logs()).with_context(advice)?;
    Ok(layout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_found_among_interfaces() {
        let line = |scope: &str, interface: &str| {
            global_address(&format!("fd000000000000000000000000000002 04 40 {scope} 82     {interface}"))
        };
        assert_eq!(line("00", "eth0"), Some("fd00::2".parse().expect("an address")));
        assert_eq!(line("20", "eth0"), None, "its link's alone");
        assert_eq!(line("00", agent_node::containerd::BRIDGE), None);
    }
}
