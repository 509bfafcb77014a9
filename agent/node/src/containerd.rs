//! A containerd of our own: its configuration, and what it needs on the machine.
//!
//! It keeps its root, state and socket below the data folder, so that it neither
//! sees nor touches another containerd's containers.
//!
//! Source: containerd 1.6/1.7 `docs/cri/config.md` (configuration version 2).

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

/// Folders in which distributions put CNI's plugins, in the order they are looked for.
pub const CNI_BIN_DIRS: [&str; 3] = ["/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni"];
/// The bridge that pods are on.
pub const BRIDGE: &str = "keelson0";
/// Plugins that the nodes' network uses.
pub const CNI_PLUGINS: [&str; 3] = ["bridge", "host-local", "loopback"];
/// Plugins that it uses if they are installed, and what each is told of a pod: ports of the node that lead to it, and how
/// much it may send and receive.
const CNI_EXTRAS: [(&str, &str); 2] = [("portmap", "portMappings"), ("bandwidth", "bandwidth")];
/// The name of the nodes' network.
pub(crate) const NETWORK: &str = "keelson";

/// Places of a private containerd.
#[derive(Debug, Clone)]
pub struct Layout {
    /// Its folder below the data folder.
    pub root: PathBuf,
}

impl Layout {
    /// Below this data folder.
    #[must_use]
    pub fn new(data_dir: &Path) -> Self {
        Self { root: data_dir.join("containerd") }
    }

    /// What it has of containers that run, their mounts among it.
    #[must_use]
    pub fn state(&self) -> PathBuf {
        self.root.join("state")
    }

    /// The socket it listens on.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.root.join("containerd.sock")
    }

    /// Its configuration file.
    #[must_use]
    pub fn config(&self) -> PathBuf {
        self.root.join("config.toml")
    }

    /// Where CNI's configuration is.
    #[must_use]
    pub fn cni_config(&self) -> PathBuf {
        self.root.join("cni")
    }

    /// Where registries are described, a folder each.
    #[must_use]
    pub fn registries(&self) -> PathBuf {
        self.root.join("certs.d")
    }
}

/// The folder that holds all of [`CNI_PLUGINS`].
#[must_use]
pub fn cni_bin_dir() -> Option<&'static str> {
    CNI_BIN_DIRS.into_iter().find(|dir| CNI_PLUGINS.iter().all(|plugin| Path::new(dir).join(plugin).is_file()))
}

/// Who gives pods their network.
#[derive(Debug, Clone)]
pub struct Cni<'a> {
    /// The folder of the plugins.
    pub bin_dir: &'a str,
    /// That of their configuration.
    pub conf_dir: PathBuf,
    /// From each of these pods get an address; `None`: somebody else writes that configuration.
    pub pod_networks: Option<&'a [String]>,
}

/// Writes the configurations of containerd and CNI. `sandbox_image` is what every pod's sandbox runs.
///
/// # Errors
/// What the file system refuses.
pub fn write_config(layout: &Layout, cni: &Cni<'_>, sandbox_image: &str) -> io::Result<()> {
    for dir in [&cni.conf_dir, &layout.registries()] {
        std::fs::create_dir_all(dir)?;
    }
    std::fs::write(layout.config(), config(layout, cni, sandbox_image))?;
    let own = cni.conf_dir.join("10-keelson.conflist");
    match cni.pod_networks {
        Some(networks) => std::fs::write(own, conflist(layout, Path::new(cni.bin_dir), networks)),
        None if own.exists() => std::fs::remove_file(own),
        None => Ok(()),
    }
}

/// A TOML basic string. Paths are the only thing quoted here.
fn quoted(text: impl std::fmt::Display) -> String {
    format!("\"{}\"", text.to_string().replace('\\', "\\\\").replace('"', "\\\""))
}

fn config(layout: &Layout, cni: &Cni<'_>, sandbox_image: &str) -> String {
    let at = |name: &str| quoted(layout.root.join(name).display());
    let mut text = String::from("# Written at every start.\nversion = 2\n");
    // Writing to a string can't fail.
    let _ = write!(
        text,
        r#"root = {root}
state = {state}
oom_score = -999
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs", "io.containerd.snapshotter.v1.btrfs", "io.containerd.snapshotter.v1.devmapper", "io.containerd.snapshotter.v1.zfs", "io.containerd.internal.v1.tracing", "io.containerd.tracing.processor.v1.otlp"]

[grpc]
  address = {socket}

[ttrpc]
  address = {ttrpc}

[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = {image}
  # Lowering a score needs a right that containers' hosts may lack; harmless elsewhere.
  restrict_oom_score_adj = true
  stream_server_address = "127.0.0.1"
  stream_server_port = "0"
  enable_unprivileged_ports = true
  enable_unprivileged_icmp = true

  [plugins."io.containerd.grpc.v1.cri".containerd]
    snapshotter = "overlayfs"
    default_runtime_name = "runc"

  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"

  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = {bin}
    conf_dir = {conf}

  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = {registries}
"#,
        root = at("root"),
        state = quoted(layout.state().display()),
        socket = at("containerd.sock"),
        ttrpc = at("containerd.sock.ttrpc"),
        image = quoted(sandbox_image),
        bin = quoted(cni.bin_dir),
        conf = quoted(cni.conf_dir.display()),
        registries = at("certs.d"),
    );
    text
}

/// A bridge per node. Hairpin lets a pod reach itself through a service; what leaves
/// for other networks is masqueraded by the agent's own rules, not by iptables.
fn conflist(layout: &Layout, cni_bin_dir: &Path, pod_networks: &[String]) -> String {
    let ranges: Vec<_> = pod_networks.iter().map(|network| serde_json::json!([{"subnet": network}])).collect();
    let everywhere = |network: &String| if network.contains(':') { "::/0" } else { "0.0.0.0/0" };
    let routes: Vec<_> = pod_networks.iter().map(|network| serde_json::json!({"dst": everywhere(network)})).collect();
    let extras = CNI_EXTRAS.iter().filter(|(plugin, _)| cni_bin_dir.join(plugin).is_file());
    let extras = extras.map(|(plugin, told)| serde_json::json!({"type": plugin, "capabilities": {*told: true}}));
    let mut list = serde_json::json!({
        "cniVersion": "0.4.0",
        "name": NETWORK,
        "plugins": [{
            "type": "bridge",
            "bridge": BRIDGE,
            "isGateway": true,
            "ipMasq": false,
            "hairpinMode": true,
            "promiscMode": false,
            "ipam": {
                "type": "host-local",
                "dataDir": layout.root.join("addresses"),
                "ranges": ranges,
                "routes": routes,
            },
        }],
    });
    if let Some(plugins) = list["plugins"].as_array_mut() {
        plugins.extend(extras);
    }
    format!("{list:#}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_are_used_as_far_as_they_are_installed() {
        let dir = tempfile::tempdir().expect("a folder");
        let shown = || {
            let list = conflist(&Layout::new(Path::new("/d")), dir.path(), &["10.244.0.0/24".to_owned()]);
            let list: serde_json::Value = serde_json::from_str(&list).expect("JSON");
            let plugins = list["plugins"].as_array().expect("a list").iter();
            plugins.map(|plugin| format!("{} {}", plugin["type"], plugin["capabilities"])).collect::<Vec<_>>()
        };
        assert_eq!(shown(), ["\"bridge\" null"]);
        std::fs::write(dir.path().join("portmap"), "").expect("written");
        assert_eq!(shown(), ["\"bridge\" null", "\"portmap\" {\"portMappings\":true}"]);
    }

    #[test]
    fn pods_get_an_address_of_each_network() {
        let ipam = |networks: &[&str]| {
            let networks: Vec<String> = networks.iter().map(ToString::to_string).collect();
            let list = conflist(&Layout::new(Path::new("/d")), Path::new("/none"), &networks);
            let list: serde_json::Value = serde_json::from_str(&list).expect("JSON");
            let ipam = &list["plugins"][0]["ipam"];
            format!("{} {}", ipam["ranges"], ipam["routes"])
        };
        assert_eq!(ipam(&["10.244.0.0/24"]), r#"[[{"subnet":"10.244.0.0/24"}]] [{"dst":"0.0.0.0/0"}]"#);
        assert_eq!(
            ipam(&["fd00:10:244::/64", "10.244.0.0/24"]),
            r#"[[{"subnet":"fd00:10:244::/64"}],[{"subnet":"10.244.0.0/24"}]] [{"dst":"::/0"},{"dst":"0.0.0.0/0"}]"#
        );
    }

    #[test]
    fn every_path_stays_in_the_folder() {
        let layout = Layout::new(Path::new("/d \"x\""));
        let cni = Cni { bin_dir: "/usr/lib/cni", conf_dir: layout.cni_config(), pod_networks: None };
        let text = config(&layout, &cni, "keelson.local/pause:1");
        for line in text.lines().filter(|l| l.contains("/d ")) {
            assert!(line.contains("\"/d \\\"x\\\"/containerd/"), "{line}");
        }
        assert!(text.contains("sandbox_image = \"keelson.local/pause:1\""), "{text}");
    }
}
