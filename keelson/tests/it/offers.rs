//! What only some runtimes and machines offer: a pod gets it, or is refused, and never runs without.
//!
//! Debian 12's containerd refuses; `cargo xtask interop containerd2` and `interop systemd` take the other branches.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::cluster::{Cluster, kill, text};
use crate::containers::{Machine, cluster_with_flags, cluster_with_image};
use crate::limits::{REST, run, shows};
use crate::nodes::near;
use crate::troubles::SmallDisk;

/// Whether the node says that its runtime has a feature. It must, from version 2 on.
fn offers(cluster: &Cluster, feature: &str) -> bool {
    let of_node = |path: &str| cluster.ok(&["get", "nodes", "-o", &format!("jsonpath={{.items[0].status.{path}}}")]);
    let is_new = !of_node("nodeInfo.containerRuntimeVersion").contains("//1.");
    assert_eq!(of_node(feature) == "true", is_new, "{feature}");
    is_new
}

pub(crate) fn inside(cluster: &Cluster, pod: &str, script: &str) -> String {
    shows(cluster, pod, "{.status.phase}", "Running");
    let said = text(&cluster.kubectl(&["exec", pod, "--", "sh", "-c", &format!("exec 2>&1; {script}; true")]));
    said.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(crate) fn is_refused(cluster: &Cluster, pod: &str, why: &str) {
    cluster.until(&["describe", "pod", pod], |shown| shown.contains(why));
    assert_eq!(cluster.ok(&["get", "pod", pod, "-o", "jsonpath={..containerID}"]), "");
}

#[test]
fn a_pod_has_users_of_its_own_and_may_then_see_all_of_proc() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    cluster.ok(&["create", "secret", "generic", "word", "--from-literal=word=hush"]);
    let volumes = json!([{"name": "own", "emptyDir": {}}, {"name": "word", "secret": {"secretName": "word", "defaultMode": 0o400}}]);
    let mounts = json!([{"name": "own", "mountPath": "/own"}, {"name": "word", "mountPath": "/word"}]);
    for (name, mount) in [("masked", "Default"), ("open", "Unmasked")] {
        let container = json!({"volumeMounts": mounts, "securityContext": {"procMount": mount}});
        run(&cluster, name, json!({"hostUsers": false, "volumes": volumes}), REST, container);
    }
    if !offers(&cluster, "runtimeHandlers[?(@.name=='')].features.userNamespaces") {
        return is_refused(&cluster, "masked", "does not support user namespaces");
    }
    let mut maps = ["masked", "open"].map(|pod| inside(&cluster, pod, "cat /proc/self/uid_map"));
    maps.sort();
    assert_eq!(maps, ["0 131072 65536", "0 65536 65536"]);
    let files = "touch /own/new; stat -L -c %u /own/new /word/word /etc/hosts; cat /word/word";
    assert_eq!(inside(&cluster, "masked", files), "0 0 0 hush");
    let is_masked = |pod| inside(&cluster, pod, "grep -c ' /proc/' /proc/mounts") != "0";
    assert_eq!(["masked", "open"].map(is_masked), [true, false]);
    cluster.ok(&["delete", "pods", "--all", "--timeout=60s"]);
}

#[test]
fn a_mount_is_read_only_all_the_way_down() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let above = cluster.dir.path().join("above");
    let _below = SmallDisk::new(above.join("below"), 1);
    for wish in ["Disabled", "IfPossible", "Enabled"] {
        let mount = json!({"name": "v", "mountPath": "/v", "readOnly": true, "recursiveReadOnly": wish});
        let spec = json!({"volumes": [{"name": "v", "hostPath": {"path": above}}]});
        run(&cluster, &wish.to_lowercase(), spec, REST, json!({"volumeMounts": [mount]}));
    }
    let is_able = offers(&cluster, "runtimeHandlers[?(@.name=='')].features.recursiveReadOnlyMounts");
    let is_read_only = |pod| inside(&cluster, pod, "touch /v/below/file").contains("Read-only");
    assert_eq!(["disabled", "ifpossible"].map(is_read_only), [false, is_able]);
    let told = "{.status.containerStatuses[0].volumeMounts[0].recursiveReadOnly}";
    shows(&cluster, "ifpossible", told, if is_able { "Enabled" } else { "Disabled" });
    if is_able {
        assert!(is_read_only("enabled"))
    } else {
        is_refused(&cluster, "enabled", "not supported by the runtime")
    }
}

#[test]
fn a_user_is_in_no_groups_but_those_that_its_pod_names() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let whole =
        json!({"runAsUser": 5, "runAsGroup": 6, "supplementalGroups": [7], "supplementalGroupsPolicy": "Strict"});
    run(&cluster, "strict", json!({"securityContext": whole}), REST, json!({}));
    if !offers(&cluster, "features.supplementalGroupsPolicy") {
        return is_refused(&cluster, "strict", "SupplementalGroupsPolicy=Strict is not supported");
    }
    assert_eq!(inside(&cluster, "strict", "id -G"), "6 7");
    let user = "{..user.linux.uid} {..user.linux.gid} {..user.linux.supplementalGroups}";
    shows(&cluster, "strict", user, "5 6 [6,7]");
}

#[test]
fn a_runtime_that_tells_of_a_containers_end_is_asked_at_once_and_any_other_in_turn() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    run(&cluster, "brief", json!({"restartPolicy": "Never"}), "sleep 1", json!({}));
    shows(&cluster, "brief", "{.status.phase}", "Succeeded");
    let metrics = cluster.ok(&["get", "--raw", &format!("/api/v1/nodes/{}/proxy/metrics", near(&cluster))]);
    let looks = metrics.lines().find_map(|line| line.strip_prefix("keelson_evented_relists_total ")).expect("a count");
    assert_eq!(looks != "0", offers(&cluster, "features.supplementalGroupsPolicy"), "{looks}");
}

#[test]
fn what_a_server_exports_is_mounted_and_outlives_its_pods() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let export = json!({"server": "127.0.0.1", "path": "/"});
    let start = |name, volume: serde_json::Value, part: &str| {
        let mounts = json!([{"name": "v", "mountPath": "/v", "subPath": part}]);
        run(&cluster, name, json!({"volumes": [volume]}), REST, json!({"volumeMounts": mounts}));
    };
    // Only the emulated machine has a server. No other is to be asked, and a name that isn't one fails at once.
    let Some(exported) = std::env::var_os("KEELSON_NFS_EXPORT").map(std::path::PathBuf::from) else {
        start("nowhere", json!({"name": "v", "nfs": {"server": "-", "path": "/"}}), "");
        return is_refused(&cluster, "nowhere", "mounting -:/, which takes mount.nfs");
    };
    start("writer", json!({"name": "v", "nfs": export}), "part");
    assert_eq!(inside(&cluster, "writer", "echo kept > /v/file"), "");
    let (size, modes) = (json!({"storage": "1Gi"}), ["ReadWriteMany"]);
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "far"},
            "spec": {"capacity": size, "accessModes": modes, "nfs": export, "mountOptions": ["nfsvers=4.1"]}},
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "far"},
            "spec": {"resources": {"requests": size}, "accessModes": modes, "storageClassName": ""}}]});
    cluster.feed(&["apply", "-f", "-"], &objects.to_string());
    start("reader", json!({"name": "v", "persistentVolumeClaim": {"claimName": "far", "readOnly": true}}), "");
    let said = inside(&cluster, "reader", "cat /v/part/file; grep -c vers=4.1 /proc/mounts; rm /v/part/file");
    assert!(said.starts_with("kept 1 ") && said.contains("Read-only"), "{said}");

    let measures = ["get", "--raw", &format!("/api/v1/nodes/{}/proxy/metrics", near(&cluster))];
    cluster.until(&measures, |all| all.contains(r#"persistentvolumeclaim="far""#));

    cluster.ok(&["delete", "pods", "--all", "--timeout=120s"]);
    assert!(!std::fs::read_to_string("/proc/self/mountinfo").expect("mounts").contains("kubernetes.io~nfs"));
    assert_eq!(std::fs::read_to_string(exported.join("part/file")).expect("still there"), "kept\n");
}

#[test]
fn apparmor_confines_a_container() {
    const PROFILE: &str = "profile keelson-test flags=(attach_disconnected) { file, signal, deny /denied w, }";
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let start = |name, profile| {
        run(&cluster, name, json!({}), REST, json!({"securityContext": {"appArmorProfile": profile}}));
    };
    start("usual", json!({"type": "RuntimeDefault"}));
    start("free", json!({"type": "Unconfined"}));
    assert_eq!(inside(&cluster, "free", "touch /denied"), "");
    if !std::fs::read("/sys/module/apparmor/parameters/enabled").is_ok_and(|is| is.starts_with(b"Y")) {
        return shows(&cluster, "usual", "{.status.phase} {.status.reason}", "Failed AppArmor");
    }
    let file = cluster.dir.path().join("profile");
    std::fs::write(&file, PROFILE).expect("written");
    assert!(Command::new("apparmor_parser").arg("--replace").arg(&file).status().expect("its parser").success());
    start("own", json!({"type": "Localhost", "localhostProfile": "keelson-test"}));
    start("unknown", json!({"type": "Localhost", "localhostProfile": "nobodys"}));
    let profiles = ["free", "usual", "own"].map(|pod| inside(&cluster, pod, "cat /proc/1/attr/current"));
    assert_eq!(profiles, ["unconfined", "cri-containerd.apparmor.d (enforce)", "keelson-test (enforce)"]);
    assert_eq!(inside(&cluster, "own", "touch /allowed /denied"), "touch: /denied: Permission denied");
    cluster.until(&["describe", "pod", "unknown"], |events| events.contains("profile not found nobodys"));
}

#[test]
fn a_runtime_that_leaves_groups_to_systemd_has_an_agent_that_does_so_too() {
    let _machine = Machine::take();
    // A newer one says so itself.
    let is_old = !text(&Command::new("containerd").arg("--version").output().expect("containerd")).contains("/v2 ");
    let cluster = cluster_with_flags(if is_old { &["--agent-arg=cgroup-driver=systemd"] } else { &[] });
    let file = cluster.data().join("containerd/config.toml");
    let config = std::fs::read_to_string(&file).expect("containerd's configuration");
    let runc = r#"runtime_type = "io.containerd.runc.v2""#;
    std::fs::write(&file, config.replace(runc, &format!("{runc}\noptions.SystemdCgroup = true"))).expect("written");
    cluster.meanwhile_without_agent(|| kill(cluster.pid("containerd")));

    let resources = |memory| {
        let amounts = json!({"cpu": "500m", "memory": memory});
        json!({"resources": {"requests": amounts, "limits": amounts}})
    };
    run(&cluster, "sliced", json!({}), REST, resources("32Mi"));
    if !Path::new("/run/systemd/system").exists() {
        return is_refused(&cluster, "sliced", "Failed to create pod sandbox");
    }
    cluster.ok(&["wait", "--for=condition=Ready", "pod/sliced", "--timeout=120s"]);
    let uid = cluster.ok(&["get", "pod", "sliced", "-o", "jsonpath={.metadata.uid}"]).replace('-', "_");
    let slice = Path::new("/sys/fs/cgroup/keelson.slice").join(format!("keelson-pod{uid}.slice"));
    let bounds = || ["cpu.max", "memory.max"].map(|file| std::fs::read_to_string(slice.join(file)).expect(file));
    assert_eq!(bounds(), ["50000 100000\n", "33554432\n"]);

    let mut container = resources("48Mi");
    container["name"] = "main".into();
    let patch = json!({"spec": {"containers": [container]}}).to_string();
    cluster.ok(&["patch", "pod", "sliced", "--subresource=resize", "-p", &patch]);
    shows(&cluster, "sliced", "{..containerStatuses[0].resources.limits.memory} {..restartCount}", "48Mi 0");
    // What was written past systemd would be undone now.
    assert!(Command::new("systemctl").arg("daemon-reload").status().expect("systemctl").success());
    assert_eq!(bounds(), ["50000 100000\n", "50331648\n"]);
    assert_eq!(inside(&cluster, "sliced", "cat /sys/fs/cgroup/memory.max /proc/1/oom_score_adj"), "50331648 -997");
    let agents = std::fs::read_to_string(format!("/proc/{}/oom_score_adj", cluster.pid("agent")));
    assert_eq!(agents.expect("an agent"), "-999\n");

    cluster.ok(&["delete", "pod", "sliced", "--timeout=60s"]);
    assert!(!slice.exists());
}
