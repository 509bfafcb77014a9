//! Volumes that are devices: the node's own, and units of iSCSI and Fibre Channel.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::cluster::{Cluster, text};
use crate::containers::{Machine, cluster_with_image};
use crate::limits::{REST, run, shows};
use crate::nodes::{joined, near};
use crate::offers::{inside, is_refused};

/// A file that the kernel shows as a disk, for as long as this lives.
struct Disk(String);

impl Disk {
    fn new(file: &Path) -> Self {
        std::fs::write(file, vec![0; 4 << 20]).expect("a file");
        let made = Command::new("losetup").args(["--find", "--show"]).arg(file).output().expect("losetup");
        assert!(made.status.success(), "{}", text(&made));
        Self(text(&made).trim().to_owned())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _gone = Command::new("losetup").args(["--detach", &self.0]).status();
    }
}

/// Makes a volume of this spec, and a claim of the same name that has it.
fn claim(cluster: &Cluster, name: &str, mut spec: Value) -> Value {
    let (size, modes) = (json!({"storage": "4Mi"}), json!(["ReadWriteOnce"]));
    let asked = json!({"resources": {"requests": size}, "accessModes": modes, "volumeMode": spec["volumeMode"],
        "storageClassName": "", "volumeName": name});
    (spec["capacity"], spec["accessModes"]) = (size, modes);
    for (kind, spec) in [("PersistentVolume", spec), ("PersistentVolumeClaim", asked)] {
        let object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        cluster.feed(&["apply", "-f", "-"], &object.to_string());
    }
    json!({"name": "v", "persistentVolumeClaim": {"claimName": name}})
}

fn local(cluster: &Cluster, disk: &Disk, mode: &str) -> Value {
    let here =
        json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [near(cluster)]}]});
    let affinity = json!({"required": {"nodeSelectorTerms": [here]}});
    claim(cluster, "disk", json!({"local": {"path": disk.0}, "volumeMode": mode, "nodeAffinity": affinity}))
}

/// Starts a pod of a user in group 8 that has the volume at `/v`.
fn mount(cluster: &Cluster, name: &str, node: &str, volume: &Value) {
    let spec = json!({"volumes": [volume], "securityContext": {"runAsUser": 7, "fsGroup": 8},
        "nodeSelector": {"kubernetes.io/hostname": node}});
    run(cluster, name, spec, REST, json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]}));
}

fn is_any_mounted(cluster: &Cluster) -> bool {
    let folder = cluster.data().join("agent/disks").display().to_string();
    std::fs::read_to_string("/proc/self/mountinfo").expect("mounts").contains(&folder)
}

/// A FlexVolume driver that attaches the file beside it, and leaves all else to the node.
const ATTACHER: &str = r#"#!/bin/sh
case $1 in
init) ;;
attach) device=$(losetup --find --show "$0.disk") && echo "attach $3" >> "$0.calls" ;;
detach) losetup --detach "$(losetup --noheadings --output NAME --associated "$0.disk")" && echo "detach $2" >> "$0.calls" ;;
*) echo '{"status": "Not supported"}'; exit 1 ;;
esac && echo '{"status": "Success", "device": "'$device'"}'
"#;

#[test]
fn a_program_of_the_node_may_attach_a_disk_for_all_its_pods() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (folder, node) = (cluster.data().join("agent/volume-plugins/example~loop"), near(&cluster));
    std::fs::create_dir_all(&folder).and_then(|()| std::fs::write(folder.join("loop"), ATTACHER)).expect("written");
    std::fs::set_permissions(folder.join("loop"), PermissionsExt::from_mode(0o755)).expect("a program");
    let volume = claim(&cluster, "disk", json!({"flexVolume": {"driver": "example/loop"}}));
    // What was never attached keeps no pod from going.
    mount(&cluster, "early", &node, &volume);
    cluster.until(&["describe", "pod", "early"], |events| events.contains("FailedMount"));
    cluster.ok(&["delete", "pod", "early", "--timeout=30s"]);
    std::fs::write(folder.join("loop.disk"), vec![0; 4 << 20]).expect("a file");
    for name in ["first", "second"] {
        mount(&cluster, name, &node, &volume);
        shows(&cluster, name, "{.status.phase}", "Running");
    }
    cluster.ok(&["exec", "first", "--", "touch", "/v/file"]);
    cluster.ok(&["delete", "pod", "first"]);
    cluster.ok(&["exec", "second", "--", "rm", "/v/file"]);
    cluster.ok(&["delete", "pod", "second"]);
    assert_eq!(
        std::fs::read_to_string(folder.join("loop.calls")).expect("noted"),
        format!("attach {node}\ndetach disk\n")
    );
    assert!(!is_any_mounted(&cluster));
}

#[test]
fn a_container_may_have_a_disk_as_it_is() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let file = cluster.dir.path().join("disk");
    let disk = Disk::new(&file);
    let volume = local(&cluster, &disk, "Block");
    let device = json!({"volumeDevices": [{"name": "v", "devicePath": "/dev/own"}]});
    run(&cluster, "writer", json!({"volumes": [volume]}), REST, device);
    let script = "printf kept | dd of=/dev/own conv=fsync 2> /dev/null; test -b /dev/own && head -c 4 /dev/own";
    assert_eq!(inside(&cluster, "writer", script), "kept");
    assert!(std::fs::read(&file).expect("the disk").starts_with(b"kept"));

    mount(&cluster, "mounter", &near(&cluster), &volume);
    is_refused(&cluster, "mounter", "has volumeMode Block, but is specified in volumeMounts");
    cluster.ok(&["delete", "pods", "--all"]);
}

#[test]
fn a_disk_is_formatted_only_if_it_is_empty_and_mounted_while_any_pod_has_it() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (disk, node) = (Disk::new(&cluster.dir.path().join("disk")), near(&cluster));
    let volume = local(&cluster, &disk, "Filesystem");
    let prepare = |program: &str, flags: &[&str]| {
        assert!(Command::new(program).args(flags).arg(&disk.0).output().expect(program).status.success());
    };
    prepare("mkswap", &[]);
    mount(&cluster, "one", &node, &volume);
    is_refused(&cluster, "one", "wrong fs type");
    prepare("wipefs", &["--all"]);
    assert_eq!(inside(&cluster, "one", "echo kept > /v/file; grep -c '/v ext4' /proc/mounts"), "1");
    mount(&cluster, "two", &node, &volume);
    assert_eq!(inside(&cluster, "two", "cat /v/file"), "kept");
    cluster.ok(&["delete", "pod", "one"]);
    assert!(is_any_mounted(&cluster));

    cluster.meanwhile_without_agent(|| drop(cluster.ok(&["delete", "pod", "two", "--force", "--grace-period=0"])));
    cluster.until(&["get", "pods"], |_| !is_any_mounted(&cluster));
    mount(
        &cluster,
        "reader",
        &node,
        &json!({"name": "v", "persistentVolumeClaim": {"claimName": "disk", "readOnly": true}}),
    );
    assert_eq!(inside(&cluster, "reader", "cat /v/file"), "kept");
    mount(&cluster, "writer", &node, &volume);
    assert_eq!(inside(&cluster, "writer", "echo more >> /v/file"), "");
    assert!(inside(&cluster, "reader", "rm -f /v/file").contains("Read-only"));
    cluster.ok(&["delete", "pods", "--all"]);
}

/// A link as udev makes it for a unit of Fibre Channel; it goes with this.
struct Link(PathBuf);

impl Drop for Link {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

#[test]
fn a_unit_that_two_nodes_see_is_one_nodes_at_a_time() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (disk, _far) = (Disk::new(&cluster.dir.path().join("disk")), joined(&cluster));
    let port = format!("{:016x}", std::process::id());
    let link = Link(format!("/dev/disk/by-path/pci-0000:41:00.0-fc-0x{port}-lun-2").into());
    std::fs::create_dir_all("/dev/disk/by-path")
        .and_then(|()| std::os::unix::fs::symlink(&disk.0, &link.0))
        .expect("linked");
    let volume = claim(&cluster, "unit", json!({"fc": {"targetWWNs": [port], "lun": 2}}));
    mount(&cluster, "here", &near(&cluster), &volume);
    cluster.ok(&["wait", "--for=condition=Ready", "pod/here", "--timeout=120s"]);
    assert_eq!(inside(&cluster, "here", "echo kept > /v/file"), "");
    mount(&cluster, "there", "far", &volume);
    is_refused(&cluster, "there", "Multi-Attach error");
    is_refused(&cluster, "there", "isn't attached to this node yet");
    cluster.ok(&["delete", "pod", "here"]);
    cluster.ok(&["wait", "--for=condition=Ready", "pod/there", "--timeout=120s"]);
    assert_eq!(inside(&cluster, "there", "cat /v/file"), "kept");
    cluster.ok(&["delete", "pod", "there"]);
}

/// Only the emulated machine has a target, whose units 0 and 1 are for one initiator, who knows a password.
#[test]
fn units_of_a_target_are_reached_by_all_its_portals() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (node, target) = (near(&cluster), std::env::var("KEELSON_ISCSI_TARGET"));
    let account =
        ["username=node", "password=twelve-letters"].map(|it| format!("--from-literal=node.session.auth.{it}"));
    cluster.ok(&["create", "secret", "generic", "chap", &account[0], &account[1]]);
    let unit = |lun: u8| {
        json!({"targetPortal": "127.0.0.1", "portals": ["127.0.0.2"], "lun": lun, "chapAuthSession": true,
            "iqn": target.as_deref().unwrap_or("iqn.2026-01.io.keelson:none"), "secretRef": {"name": "chap"},
            "initiatorName": "iqn.2026-01.io.keelson:node"})
    };
    mount(&cluster, "own", &node, &json!({"name": "v", "iscsi": unit(0)}));
    if target.is_err() {
        return is_refused(&cluster, "own", "iscsiadm");
    }
    let wait = |pod: &str| cluster.ok(&["wait", "--for=condition=Ready", &format!("pod/{pod}"), "--timeout=240s"]);
    wait("own");
    assert_eq!(inside(&cluster, "own", "echo kept > /v/file; grep -c '^/dev/mapper/.* /v ' /proc/mounts"), "1");
    let volume = claim(&cluster, "raw", json!({"iscsi": unit(1), "volumeMode": "Block"}));
    let device = json!({"volumeDevices": [{"name": "v", "devicePath": "/dev/own"}]});
    run(&cluster, "raw", json!({"volumes": [volume]}), REST, device);
    wait("raw");
    // The other unit keeps their sessions.
    cluster.ok(&["delete", "pod", "own", "--timeout=120s"]);
    assert_eq!(
        inside(&cluster, "raw", "printf raw | dd of=/dev/own conv=fsync 2> /dev/null; head -c 3 /dev/own"),
        "raw"
    );
    mount(&cluster, "again", &node, &json!({"name": "v", "iscsi": unit(0)}));
    wait("again");
    assert_eq!(inside(&cluster, "again", "cat /v/file"), "kept");
    cluster.ok(&["delete", "pods", "--all", "--timeout=120s"]);
    assert_eq!(std::fs::read_dir("/sys/class/iscsi_session").expect("sessions").count(), 0);
}
