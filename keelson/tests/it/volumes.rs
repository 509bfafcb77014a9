//! Volumes that outlive their pods, with real files in them.

use std::os::unix::fs::PermissionsExt;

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
    cluster.ok(&["patch", "configmap", "brief", "-p", r#"{"data": {"word": "new"}}"#]);
    // Or it would take up to a minute, as under kubelet.
    cluster.ok(&["annotate", "pod", "keeper", "look=now"]);
    cluster.until(&["exec", "keeper", "--", "cat", "/brief/word"], |word| word == "new");
    cluster.ok(&["delete", "configmap", "brief"]);
    cluster.ok(&["label", "pod", "keeper", "is=new"]);
    cluster.until(&["exec", "keeper", "--", "cat", "/own/labels"], |labels| labels.contains("new"));
    assert_eq!(cluster.ok(&["exec", "keeper", "--", "stat", "-c", "%a", "/data/key"]), "600\n");
}

#[test]
fn a_pod_may_have_a_claim_of_its_own_which_goes_with_it() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let claim = "ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}";
    let own = pod("own", "touch /data/file; ls /data", "").replace("persistentVolumeClaim: {claimName: data}", claim);
    cluster.feed(&["apply", "-f", "-"], &own);
    cluster.until(&["logs", "own"], |said| said == "file");
    cluster.ok(&["delete", "pod", "own"]);
    cluster.until(&["get", "pvc,pv", "-o", "name"], str::is_empty);
}

/// A FlexVolume driver that mounts memory, and leaves there what it was told.
const DRIVER: &str = r#"#!/bin/sh
case $1 in
mount) mount -t tmpfs -o mode=755 none "$2" && echo "$3" > "$2/told" ;;
unmount) cp "$2/told" "$0.taken" && umount "$2" ;;
esac && echo '{"status": "Success", "capabilities": {"attach": false}}'
"#;

#[test]
fn a_program_of_the_node_may_mount_a_volume() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let folder = cluster.data().join("agent/volume-plugins/example~memory");
    std::fs::create_dir_all(&folder).and_then(|()| std::fs::write(folder.join("memory"), DRIVER)).expect("written");
    std::fs::set_permissions(folder.join("memory"), PermissionsExt::from_mode(0o755)).expect("a program");
    cluster.ok(&["create", "secret", "generic", "word", "--from-literal=word=hush"]);
    let source = "flexVolume: {driver: example/memory, options: {size: small}, secretRef: {name: word}}";
    let own = pod("own", "touch /data/file && cat /data/told", "");
    cluster.feed(&["apply", "-f", "-"], &own.replace("persistentVolumeClaim: {claimName: data}", source));
    let told = cluster.until(&["logs", "own"], |said| said.starts_with('{'));
    for option in
        [r#""size":"small""#, r#""kubernetes.io/secret/word":"aHVzaA==""#, r#""kubernetes.io/pod.name":"own""#]
    {
        assert!(told.contains(option), "{told}");
    }
    cluster.ok(&["delete", "pod", "own"]);
    cluster.until(&["get", "pods"], |_| folder.join("memory.taken").exists());
}
