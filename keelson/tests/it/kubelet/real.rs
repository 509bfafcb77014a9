//! A kubelet in the place of a cluster's agent, which is stopped meanwhile: the same node, runtime and certificates.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use serde_json::json;

use crate::cluster::{Cluster, signal};
use crate::ports::free_port;

/// Kubelet sets switches of the kernel and writes below `/var`. Here it can't: only what it mounts for pods is shared.
const CONFINED: &str = r#"mount --bind "$0" "$0" && mount --make-shared "$0" && exec unshare --mount --propagation unchanged sh -ec '
    mount --make-private / && mount --make-rprivate /proc && mount --bind -o ro /proc/sys /proc/sys
    mount -t tmpfs none /var/lib && mount -t tmpfs none /var/log
    echo 0 > /var/lib/switch
    for switch in kernel/panic kernel/panic_on_oops vm/overcommit_memory; do mount --bind /var/lib/switch /proc/sys/$switch; done
    exec "$@"' - "$@""#;

pub(super) struct Kubelet {
    process: Child,
    root: PathBuf,
    agent: i64,
}

impl Kubelet {
    pub(super) fn instead_of_agent(programs: &Path, cluster: &Cluster) -> Self {
        let (agent, root, port) = (cluster.pid("agent"), cluster.dir.path().join("kubelet"), free_port());
        let line = std::fs::read_to_string(format!("/proc/{agent}/cmdline")).expect("an agent");
        let flag =
            |name: &str| line.split('\0').find_map(|word| word.strip_prefix(name)?.strip_prefix('=')).expect(name);
        let config = json!({
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "port": port, "healthzPort": 0,
            "containerRuntimeEndpoint": format!("unix://{}", flag("--container-runtime-endpoint")),
            "tlsCertFile": flag("--tls-cert-file"), "tlsPrivateKeyFile": flag("--tls-key-file"),
            "authentication": {"x509": {"clientCAFile": flag("--client-ca-file")}}, "authorization": {"mode": "AlwaysAllow"},
            "clusterDNS": [flag("--cluster-dns")], "clusterDomain": "cluster.local",
            "podLogsDir": root.join("logs"), "volumePluginDir": root.join("flex"), "failSwapOn": false,
            "makeIPTablesUtilChains": false, "imageGCHighThresholdPercent": 100, "evictionHard": {"memory.available": "100Mi"},
            "volumeStatsAggPeriod": "2s",
            "featureGates": { "ContainerRestartRules": true, "EnvFiles": true, "HostnameOverride": true},
        });
        std::fs::create_dir(&root)
            .and_then(|()| std::fs::write(root.join("config"), config.to_string()))
            .expect("writable");
        signal("-STOP", agent);
        let mut command = Command::new("sh");
        command
            .args(["-c", CONFINED])
            .arg(&root)
            .arg(programs.join("kubelet"))
            .arg("--root-dir")
            .arg(&root)
            .arg("--config")
            .arg(root.join("config"));
        command.args([
            "--kubeconfig",
            flag("--kubeconfig"),
            "--hostname-override",
            flag("--node-name"),
            "--node-ip",
            flag("--node-ip"),
        ]);
        let log = File::create(cluster.data().join("logs/kubelet.log")).expect("a log");
        let kubelet = Self { process: command.stderr(log).spawn().expect("kubelet"), root, agent };
        cluster.until(&["get", "nodes", "-o", "jsonpath={..kubeletEndpoint.Port}"], |shown| shown == port.to_string());
        kubelet
    }
}

impl Drop for Kubelet {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        signal("-CONT", self.agent);
        let _ = agent_node::unmount_below(&self.root);
    }
}
