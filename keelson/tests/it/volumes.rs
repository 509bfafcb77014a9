//! Volumes that outlive their pods, with real files in them.

use std::process::Command;

use serde_json::json;

use crate::cluster::{Cluster, text};
use crate::containers::{Machine, cluster_with_image};
use crate::limits::REST;

const CLAIM: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"#;

/// A pod that runs a script with the claim at `/data`; `more` are fields of the mount.
fn pod(name: &str, script: &str, more: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  restartPolicy: Never
  securityContext: {{runAsUser: 1000, fsGroup: 2000}}
  containers:
  - name: main
    image: keelson.local/demo:1
    command: [sh, -c, "{script}"]
    volumeMounts: [{{name: data, mountPath: /data{more}}}]
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: data}}}}]
"#
    )
}

fn run(cluster: &Cluster, name: &str, script: &str, more: &str) -> String {
    cluster.feed(&["apply", "-f", "-"], &pod(name, script, more));
    cluster.until(&["get", "pod", name, "-o", "jsonpath={.status.phase}"], |phase| phase == "Succeeded");
    let said = cluster.ok(&["logs", name]);
    cluster.ok(&["delete", "pod", name]);
    said.trim().to_owned()
}

#[test]
fn what_a_pod_wrote_is_there_for_the_next_until_the_claim_goes() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    cluster.feed(&["apply", "-f", "-"], CLAIM);
    let described = ["describe", "pvc", "data"];
    cluster.until(&described, |shown| shown.contains("waiting for first consumer"));
    assert_eq!(
        run(&cluster, "writer", "mkdir /data/sub && echo kept > /data/sub/file && stat -c %g /data/sub", ""),
        "2000"
    );
    assert!(text(&cluster.kubectl(&["get", "pvc", "data"])).contains("Bound"));
    let folders = cluster.data().join("agent/volumes");
    let volume = cluster.ok(&["get", "pvc", "data", "-o", "jsonpath={.spec.volumeName}"]);
    assert!(folders.join(&volume).join("sub/file").exists(), "{volume}");
    let read = "cat /data/file; touch /data/new 2> /dev/null || echo sealed";
    assert_eq!(run(&cluster, "reader", read, ", subPath: sub, readOnly: true"), "kept\nsealed");
    cluster.ok(&["delete", "pvc", "data"]);
    cluster.until(&["get", "pv", "-o", "name"], str::is_empty);
    assert!(!folders.join(&volume).exists(), "its folder went first");
}

#[test]
fn volumes_are_kept_up_to_date_past_one_that_fails_and_modes_stay_as_the_pod_set_them() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    cluster.feed(&["apply", "-f", "-"], CLAIM);
    cluster.ok(&["create", "configmap", "brief"]);
    let labels = json!({"items": [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]});
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "brief", "configMap": {"name": "brief"}}, {"name": "own", "downwardAPI": labels}]);
    let mounts = ["data", "brief", "own"].map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
    let script = format!("umask 077; touch /data/key; echo made; {REST}");
    let spec = json!({"securityContext": {"fsGroup": 2000}, "volumes": volumes});
    crate::limits::run(&cluster, "keeper", spec, &script, json!({"volumeMounts": mounts}));
    cluster.until(&["logs", "keeper"], |said| said == "made");
    cluster.ok(&["delete", "configmap", "brief"]);
    cluster.ok(&["label", "pod", "keeper", "is=new"]);
    cluster.until(&["exec", "keeper", "--", "cat", "/own/labels"], |labels| labels.contains("new"));
    assert_eq!(cluster.ok(&["exec", "keeper", "--", "stat", "-c", "%a", "/data/key"]), "600\n");
}

/// A file that the kernel shows as a disk, for as long as this lives.
struct Disk(String);

impl Disk {
    fn new(file: &std::path::Path) -> Self {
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

#[test]
fn a_container_may_have_a_disk_as_it_is() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let file = cluster.dir.path().join("disk");
    let disk = Disk::new(&file);
    let node = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].metadata.name}"]);
    let objects = format!(
        r#"
apiVersion: v1
kind: PersistentVolume
metadata: {{name: disk}}
spec:
  capacity: {{storage: 4Mi}}
  accessModes: [ReadWriteOnce]
  volumeMode: Block
  storageClassName: ""
  local: {{path: {disk}}}
  nodeAffinity: {{required: {{nodeSelectorTerms: [{{matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [{node}]}}]}}]}}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: disk}}
spec: {{accessModes: [ReadWriteOnce], volumeMode: Block, storageClassName: "", resources: {{requests: {{storage: 4Mi}}}}}}
"#,
        disk = disk.0
    );
    cluster.feed(&["apply", "-f", "-"], &objects);
    let pod = |name: &str, asked: &str, script: &str| {
        let container =
            format!("{{name: main, image: keelson.local/demo:1, command: [sh, -c, \"{script}\"], {asked}}}");
        let volume = "{name: disk, persistentVolumeClaim: {claimName: disk}}";
        let spec = format!("{{restartPolicy: Never, containers: [{container}], volumes: [{volume}]}}");
        format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec: {spec}\n")
    };
    let device = "volumeDevices: [{name: disk, devicePath: /dev/own}]";
    let script = "printf kept | dd of=/dev/own conv=fsync 2> /dev/null; test -b /dev/own && head -c 4 /dev/own";
    cluster.feed(&["apply", "-f", "-"], &pod("writer", device, script));
    cluster.until(&["get", "pod", "writer", "-o", "jsonpath={.status.phase}"], |phase| phase == "Succeeded");
    assert_eq!(cluster.ok(&["logs", "writer"]), "kept");
    assert!(std::fs::read(&file).expect("the disk").starts_with(b"kept"));

    let mount = "volumeMounts: [{name: disk, mountPath: /disk}]";
    cluster.feed(&["apply", "-f", "-"], &pod("mounter", mount, "true"));
    let why = "has volumeMode Block, but is specified in volumeMounts";
    cluster.until(&["describe", "pod", "mounter"], |shown| shown.contains(why));
    cluster.ok(&["delete", "pod", "writer", "mounter"]);
}
