//! What is collected and let go, and what isn't, whenever controllers come to hear of it.

use serde_json::{Value, json};

use crate::cluster::Cluster;

/// A cluster whose controllers the test starts.
fn api_alone() -> Cluster {
    let cluster = Cluster::new();
    cluster.up_with("none", &["--server-arg=api-only"]);
    cluster
}

/// Makes objects; returns references to them as owners.
fn create(cluster: &Cluster, objects: impl IntoIterator<Item = Value>) -> Vec<Value> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": Vec::from_iter(objects)});
    let shown = r#"jsonpath={.apiVersion} {.kind} {.metadata.name} {.metadata.uid}{"\n"}"#;
    let made = cluster.feed(&["create", "--validate=false", "-f", "-", "-o", shown], &list.to_string());
    let reference = |line: &str| ["apiVersion", "kind", "name", "uid"].into_iter().zip(line.split(' ')).collect();
    made.lines().map(reference).collect()
}

/// Defines the kind `Boat` in each of these groups.
fn define(cluster: &Cluster, groups: impl IntoIterator<Item = String>) {
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let definition = |group| {
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("boats.{group}")},
            "spec": {"group": group, "scope": "Namespaced", "names": {"plural": "boats", "kind": "Boat"}, "versions": [version]}})
    };
    create(cluster, groups.into_iter().map(definition));
    cluster.ok(&["wait", "crd", "--all", "--for=condition=Established"]);
}

/// With ballast, so that many take their time to be listed.
fn boat(name: &str, owners: &[Value]) -> Value {
    let metadata = json!({"name": name, "ownerReferences": owners, "annotations": {"ballast": "x".repeat(60_000)}});
    json!({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": metadata})
}

fn map(name: &str, owners: &[Value]) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "ownerReferences": owners}})
}

#[test]
fn custom_objects_that_were_orphaned_while_no_controller_ran_stay() {
    let cluster = api_alone();
    // So that theirs is the last kind of all to be listed.
    define(&cluster, (0..20).map(|at| format!("lake{at}.example")).chain(["sea.example".to_owned()]));
    let owners = create(&cluster, [map("owner", &[])]);
    create(&cluster, (0..500).map(|at| boat(&format!("b{at}"), &owners)));
    cluster.ok(&["delete", "cm", "owner", "--cascade=orphan", "--wait=false"]);
    let _controllers = cluster.controllers();
    cluster.until(&["get", "cm", "owner"], |said| said.contains("NotFound"));
    let left = "jsonpath={.items[*].kind} {.items[*].metadata.ownerReferences}";
    let left = cluster.ok(&["get", "boats.sea.example", "-o", left]);
    assert_eq!((left.matches("Boat").count(), left.matches("uid").count()), (500, 0));
}

#[test]
fn what_custom_objects_own_goes_though_nobody_saw_them_end() {
    let cluster = api_alone();
    define(&cluster, ["sea.example".to_owned()]);
    let boats = create(&cluster, (0..3).map(|at| boat(&format!("b{at}"), &[])));
    create(&cluster, boats.chunks(1).enumerate().map(|(at, owner)| map(&format!("m{at}"), owner)));
    let _controllers = cluster.controllers();
    cluster.ok(&["delete", "boat", "b0"]);
    cluster.until(&["get", "cm", "m0"], |said| said.contains("NotFound"));
    // That ends their watch, as the definition's end may do before it has come to theirs.
    let unserved = r#"[{"op": "replace", "path": "/spec/versions/0/served", "value": false}]"#;
    cluster.ok(&["patch", "crd", "boats.sea.example", "--type=json", "-p", unserved]);
    create(
        &cluster,
        [map("later", &[json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "gone", "uid": "gone"})])],
    );
    cluster.until(&["get", "cm", "later"], |said| said.contains("NotFound"));
    assert_eq!(cluster.maps(), ["kube-root-ca.crt", "m1", "m2"], "their owners are still there");
    cluster.ok(&["delete", "crd", "boats.sea.example"]);
    cluster.until(&["get", "cm", "-o", "name"], |left| left == "configmap/kube-root-ca.crt");
}

#[test]
fn an_owner_is_looked_for_again_when_its_kind_has_come() {
    let cluster = api_alone();
    let owner = |api_version, kind| [json!({"apiVersion": api_version, "kind": kind, "name": "gone", "uid": kind})];
    create(&cluster, [map("a-boats", &owner("sea.example/v1", "Boat")), map("a-maps", &owner("v1", "ConfigMap"))]);
    let _controllers = cluster.controllers();
    cluster.until(&["get", "cm", "-o", "name"], |left| left == "configmap/a-boats\nconfigmap/kube-root-ca.crt");
    define(&cluster, ["sea.example".to_owned()]);
    cluster.ok(&["wait", "cm/a-boats", "--for=delete", "--timeout=90s"]);
}

fn volume(name: &str, size: &str, more: &[(&str, Value)]) -> Value {
    let mut spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": size}, "storageClassName": "by-hand",
        "csi": {"driver": "disks.example", "volumeHandle": name}});
    more.iter().for_each(|(field, value)| spec[field] = value.clone());
    json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
}

#[test]
fn a_volume_that_waited_for_a_claim_is_free_when_that_has_found_another() {
    let cluster = Cluster::new();
    cluster.up("none");
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}, "storageClassName": "by-hand"});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "c"}, "spec": spec});
    let mut claim = create(&cluster, [claim]).remove(0);
    claim["namespace"] = "default".into();
    create(&cluster, [volume("small", "1Gi", &[("claimRef", claim)])]);
    create(&cluster, [volume("large", "2Gi", &[])]);
    cluster.until(&["get", "pvc", "c", "-o", "jsonpath={.spec.volumeName}"], |name| name == "large");
    cluster
        .until(&["get", "pv", "small", "-o", "jsonpath={.status.phase} {.spec.claimRef.uid}"], |it| it == "Available");
}

#[test]
fn a_class_of_attributes_goes_when_its_last_volume_has_taken_another() {
    let cluster = Cluster::new();
    cluster.up("none");
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttributesClass", "metadata": {"name": "slow"},
        "driverName": "disks.example", "parameters": {"iops": "1"}});
    create(&cluster, [volume("v", "1Gi", &[("volumeAttributesClassName", json!("slow"))]), class]);
    cluster.until(&["get", "pv", "v", "-o", "jsonpath={.status.phase}"], |phase| phase == "Available");
    cluster.until(&["get", "vac", "slow", "-o", "jsonpath={.metadata.finalizers}"], |held| !held.is_empty());
    cluster.ok(&["delete", "vac", "slow", "--wait=false"]);
    cluster.ok(&["patch", "pv", "v", "-p", r#"{"spec": {"volumeAttributesClassName": "fast"}}"#]);
    cluster.until(&["get", "vac", "slow"], |said| said.contains("NotFound"));
}
