use std::sync::Arc;

use expect_test::{Expect, expect};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use serde_json::{Value, from_value, json};

use super::*;
use crate::write::Write;

const NOW: &str = "2026-01-01T00:00:00Z";

/// Merges `more` into `base` (RFC 7396).
fn with(mut base: Value, more: &Value) -> Value {
    api::merge::merge_patch(&mut base, more);
    base
}

fn claim(more: &Value) -> Arc<PersistentVolumeClaim> {
    let base = json!({"metadata": {"name": "c", "namespace": "ns", "uid": "cu", "resourceVersion": "5"},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "s", "resources": {"requests": {"storage": "5Gi"}}},
        "status": {"phase": "Pending"}});
    Arc::new(from_value(with(base, more)).expect("a claim"))
}

fn volume(name: &str, size: &str, more: &Value) -> Arc<PersistentVolume> {
    let base = json!({"metadata": {"name": name, "uid": "vu", "resourceVersion": "7"},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "s", "capacity": {"storage": size}},
        "status": {"phase": "Available"}});
    Arc::new(from_value(with(base, more)).expect("a volume"))
}

fn class(more: &Value) -> Value {
    with(json!({"metadata": {"name": "s"}, "provisioner": "kubernetes.io/no-provisioner"}), more)
}

fn observed(claim: Arc<PersistentVolumeClaim>, volumes: Vec<Arc<PersistentVolume>>, classes: &[Value]) -> Observed {
    let classes = classes.iter().map(|class| Arc::new(from_value(class.clone()).expect("a class"))).collect();
    Observed { claim, volumes, classes, pods: Vec::new(), node: None, now: NOW.to_owned() }
}

/// Writes as text: events by what they say, patches without the versions that guard them.
fn shown(writes: &[Write]) -> String {
    let patch = |patch: &Value| {
        let mut patch = patch.clone();
        assert!(patch["metadata"]["resourceVersion"].is_string(), "nothing guards {patch}");
        patch["metadata"].as_object_mut().expect("metadata").remove("resourceVersion");
        patch.to_string()
    };
    let line = |write: &Write| match write {
        Write::Create(event) if event["kind"] == "Event" => {
            format!("{} {}: {}", event["type"], event["reason"], event["message"]).replace('"', "")
        }
        Write::Create(object) => format!("create {object:#}"),
        Write::Patch(target, body) => format!("{} {}", target.name, patch(body)),
        Write::PatchStatus(target, body) => format!("{} {}", target.name, patch(body)),
        Write::Delete(target, uid, _) => format!("delete {} {uid}", target.name),
        Write::ConfirmAt(target, uid, version) => format!("confirm {} {uid} at {version}", target.name),
        other => format!("{other:?}"),
    };
    writes.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn check(seen: &Observed, wanted: Expect) {
    wanted.assert_eq(&shown(&super::claim(seen)));
}

fn bound_to(claim: &str, uid: &str) -> Value {
    json!({"spec": {"claimRef": {"namespace": "ns", "name": claim, "uid": uid}}})
}

/// B1, and each step is decided from what the last one left.
#[test]
fn a_claim_is_bound_to_the_least_volume_that_will_do_in_steps() {
    let volumes = |chosen: &Value| {
        let many = json!({"spec": {"accessModes": ["ReadWriteOnce", "ReadWriteMany"]}});
        vec![
            volume("small", "1Gi", &json!({})),
            volume("large", "50Gi", &json!({})),
            volume("right", "8Gi", chosen),
            volume("many", "6Gi", &many),
            volume("other", "6Gi", &json!({"spec": {"storageClassName": "t"}})),
            volume("taken", "6Gi", &bound_to("d", "du")),
        ]
    };
    check(
        &observed(claim(&json!({})), volumes(&json!({})), &[class(&json!({}))]),
        expect![[
            r#"right {"metadata":{"annotations":{"pv.kubernetes.io/bound-by-controller":"yes"}},"spec":{"claimRef":{"apiVersion":"v1","kind":"PersistentVolumeClaim","name":"c","namespace":"ns","resourceVersion":"5","uid":"cu"}}}"#
        ]],
    );
    let chosen = volumes(&bound_to("c", "cu"));
    check(
        &observed(claim(&json!({})), chosen.clone(), &[]),
        expect![[
            r#"c {"metadata":{"annotations":{"pv.kubernetes.io/bind-completed":"yes","pv.kubernetes.io/bound-by-controller":"yes"}},"spec":{"volumeName":"right"}}"#
        ]],
    );
    let named = json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}, "spec": {"volumeName": "right"}});
    check(
        &observed(claim(&named), chosen.clone(), &[]),
        expect![[
            r#"c {"metadata":{},"status":{"accessModes":["ReadWriteOnce"],"capacity":{"storage":"8Gi"},"phase":"Bound"}}"#
        ]],
    );
    let status = json!({"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "8Gi"}});
    check(&observed(claim(&with(named, &json!({"status": status}))), chosen, &[]), expect![""]);
}

#[test]
fn a_claim_says_why_it_waits() {
    let waits = class(&json!({"volumeBindingMode": "WaitForFirstConsumer"}));
    let mut seen = observed(claim(&json!({})), vec![volume("v", "8Gi", &json!({}))], &[waits]);
    check(&seen, expect!["Normal WaitForFirstConsumer: waiting for first consumer to be created before binding"]);
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [], "volumes": [{"name": "v",
        "persistentVolumeClaim": {"claimName": "c"}}]}});
    seen.pods = vec![Arc::new(from_value(pod).expect("a pod"))];
    check(&seen, expect!["Normal WaitForPodScheduled: waiting for pod p to be scheduled"]);
    let classless = json!({"spec": {"storageClassName": ""}});
    check(
        &observed(claim(&classless), vec![], &[]),
        expect!["Normal FailedBinding: no persistent volumes available for this claim and no storage class is set"],
    );
    check(
        &observed(claim(&json!({})), vec![], &[]),
        expect![[r#"Warning ProvisioningFailed: storageclass.storage.k8s.io \s\ not found"#]],
    );
    let asks = json!({"spec": {"volumeName": "v"}});
    check(
        &observed(claim(&asks), vec![volume("v", "1Gi", &json!({}))], &[]),
        expect![[r#"Warning VolumeMismatch: Cannot bind to requested volume \v\: requested PV is too small"#]],
    );
}

#[test]
fn a_claim_from_before_the_default_class_gets_it() {
    let default = class(&json!({"metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}}));
    let classless = json!({"spec": {"storageClassName": null}});
    check(
        &observed(claim(&classless), vec![], &[default]),
        expect![[r#"c {"metadata":{},"spec":{"storageClassName":"s"}}"#]],
    );
}

#[test]
fn a_bound_claim_whose_volume_is_gone_is_lost_once() {
    let named = json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}, "spec": {"volumeName": "v"}});
    check(
        &observed(claim(&named), vec![], &[]),
        expect![[r#"
            Warning ClaimLost: Bound claim has lost its PersistentVolume. Data on the volume is lost!
            c {"metadata":{},"status":{"accessModes":null,"capacity":null,"phase":"Lost"}}"#]],
    );
    check(&observed(claim(&with(named, &json!({"status": {"phase": "Lost"}}))), vec![], &[]), expect![""]);
}

#[test]
fn a_volume_that_comes_back_concerns_the_claim_that_lost_it() {
    let lost = claim(&json!({"metadata": {"annotations": {BIND_COMPLETED: "yes"}}, "spec": {"volumeName": "v"}}));
    assert_eq!(["v", "other"].map(|name| waits_for(&lost, &volume(name, "5Gi", &json!({})))), [true, false]);
}

fn node(more: &Value) -> Node {
    let base = json!({"metadata": {"name": "n", "labels": {"kubernetes.io/hostname": "host"},
        "annotations": {local::FOLDER: "/data"}}});
    from_value(with(base, more)).expect("a node")
}

#[test]
fn a_folder_is_made_where_the_pod_goes() {
    let local = class(&json!({"provisioner": local::PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer"}));
    let by = local::PROVISIONER;
    let selected = json!({"metadata": {"annotations": {SELECTED_NODE: "n",
        "volume.beta.kubernetes.io/storage-provisioner": by, "volume.kubernetes.io/storage-provisioner": by}}});
    let mut seen = observed(claim(&selected), vec![], &[local]);
    check(
        &seen,
        expect![[r#"
            Warning ProvisioningFailed: failed to provision volume with StorageClass \s\: node \n\ not found
            c {"metadata":{"annotations":{"volume.kubernetes.io/selected-node":null}}}"#]],
    );
    seen.node = Some(node(&json!({})));
    let writes = super::claim(&seen);
    let [Write::MakeFolder(at, folder), Write::Create(made), Write::Create(_)] = writes.as_slice() else {
        panic!("{writes:?}")
    };
    assert_eq!((at.as_str(), folder.as_str()), ("n", "pvc-cu"));
    assert_eq!(made["spec"]["local"]["path"], "/data/pvc-cu");
    assert_eq!(made["spec"]["claimRef"]["uid"], "cu");
    let term = &made["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0];
    assert_eq!(term["values"], json!(["host"]));
    seen.node = Some(node(&json!({"metadata": {"labels": {"keelson.io/hollow": "true"}}})));
    assert!(matches!(super::claim(&seen).as_slice(), [Write::Create(_), Write::Create(_)]), "there is no folder");
    seen.claim = claim(&with(selected, &json!({"spec": {"accessModes": ["ReadWriteMany"]}})));
    assert!(shown(&super::claim(&seen)).contains("access modes ReadWriteOnce"));
}

fn check_volume(volume: Arc<PersistentVolume>, claim: Option<Arc<PersistentVolumeClaim>>, wanted: Expect) {
    let seen = ObservedVolume { volume, claim, node: Some(node(&json!({}))), now: NOW.to_owned() };
    wanted.assert_eq(&shown(&super::volume(&seen)));
}

#[test]
fn a_volume_is_what_its_claim_makes_it() {
    let pending = json!({"status": {"phase": "Pending"}});
    check_volume(
        volume("v", "1Gi", &pending),
        None,
        expect![[
            r#"v {"metadata":{},"status":{"lastPhaseTransitionTime":"2026-01-01T00:00:00Z","message":null,"phase":"Available"}}"#
        ]],
    );
    let bound = volume("v", "1Gi", &bound_to("c", "cu"));
    check_volume(bound.clone(), Some(claim(&json!({}))), expect![""]);
    check_volume(
        bound.clone(),
        Some(claim(&json!({"spec": {"volumeName": "v"}}))),
        expect![[
            r#"v {"metadata":{},"status":{"lastPhaseTransitionTime":"2026-01-01T00:00:00Z","message":null,"phase":"Bound"}}"#
        ]],
    );
    check_volume(
        bound,
        Some(claim(&json!({"spec": {"volumeName": "w"}}))),
        expect![[
            r#"v {"metadata":{"annotations":{"pv.kubernetes.io/bound-by-controller":null}},"spec":{"claimRef":{"resourceVersion":null,"uid":null}}}"#
        ]],
    );
}

/// B2 is the shell's: it shows a claim as long as the API has it.
#[test]
fn a_volume_without_its_claim_is_released_and_then_what_its_policy_says() {
    let bound = bound_to("c", "cu");
    check_volume(
        volume("v", "1Gi", &bound),
        None,
        expect![[
            r#"v {"metadata":{},"status":{"lastPhaseTransitionTime":"2026-01-01T00:00:00Z","message":null,"phase":"Released"}}"#
        ]],
    );
    let released = |policy: &str, more: Value| {
        let policy = json!({"spec": {"persistentVolumeReclaimPolicy": policy}, "status": {"phase": "Released"}});
        volume("v", "1Gi", &with(with(bound.clone(), &policy), &more))
    };
    check_volume(released("Retain", json!({})), None, expect![""]);
    check_volume(
        released("Delete", json!({})),
        None,
        expect![[r#"
            Warning VolumeFailedDelete: error getting deleter volume plugin for volume \v\: no deletable volume plugin matched
            v {"metadata":{},"status":{"lastPhaseTransitionTime":"2026-01-01T00:00:00Z","message":"error getting deleter volume plugin for volume \"v\": no deletable volume plugin matched","phase":"Failed"}}"#]],
    );
    let own = json!({"metadata": {"annotations": {PROVISIONED_BY: local::PROVISIONER},
        "finalizers": ["other", "external-provisioner.volume.kubernetes.io/finalizer"]}});
    check_volume(
        released("Delete", own),
        None,
        expect![[r#"
            confirm v vu at 7
            RemoveFolder("n", "v")
            v {"metadata":{"finalizers":["other"]}}
            delete v vu"#]],
    );
    // It was made to be kept.
    check_volume(
        released("Delete", json!({"metadata": {"annotations": {PROVISIONED_BY: local::PROVISIONER}}})),
        None,
        expect![[r#"
            confirm v vu at 7
            RemoveFolder("n", "v")
            delete v vu"#]],
    );
}

#[test]
fn a_pod_that_brings_its_own_claim_has_it_made() {
    let pod = json!({"metadata": {"name": "p", "namespace": "ns", "uid": "pu"}, "spec": {"containers": [], "volumes": [
        {"name": "v", "ephemeral": {"volumeClaimTemplate": {"metadata": {"labels": {"a": "b"}}, "spec": {"storageClassName": "s"}}}}]}});
    let pods = [Arc::new(from_value(pod).expect("a pod"))];
    assert_eq!(ephemeral("other", &pods), None);
    let Some(Write::Create(made)) = ephemeral("p-v", &pods) else { panic!("it is made") };
    assert_eq!(made["metadata"]["ownerReferences"][0]["uid"], "pu");
    assert_eq!((&made["metadata"]["labels"]["a"], &made["spec"]["storageClassName"]), (&json!("b"), &json!("s")));
}
