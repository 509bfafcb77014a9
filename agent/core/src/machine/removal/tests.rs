use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{from_value, json};

use super::*;
use crate::machine::model::Node;

fn running(change: impl FnOnce(&mut k8s_openapi::api::core::v1::PodSpec)) -> Node {
    let mut node = Node::new("Always");
    change(node.pod.spec.as_mut().expect("a spec"));
    (0..30).for_each(|_| drop(node.step(None)));
    node
}

/// What the next step does to containers, and how many seconds it gives them.
fn next(node: &mut Node) -> String {
    let tell = |action: Action| match action {
        Action::PreStop { container, grace_seconds, .. } => Some(format!("hook {container} {grace_seconds}")),
        Action::StopContainer { container, grace_seconds, .. } => Some(format!("stop {container} {grace_seconds}")),
        Action::Probe { container, kind, .. } => Some(format!("{} {container}", kind.as_str())),
        _ => None,
    };
    node.step(None).actions.into_iter().filter_map(tell).collect::<Vec<_>>().join(", ")
}

#[test]
fn sidecars_hear_of_the_end_first_and_are_stopped_last_with_what_is_left_of_the_grace() {
    let hooks = json!({"preStop": {"sleep": {"seconds": 1}}});
    let sidecar = |name| json!({"name": name, "image": "i:1", "restartPolicy": "Always", "lifecycle": hooks});
    let mut node = running(|spec| spec.init_containers = from_value(json!([sidecar("log"), sidecar("mesh")])).ok());
    node.machine.end(Ended::preempted(), i64::MAX);
    let steps = [(); 4].map(|()| next(&mut node));
    assert_eq!(steps, ["hook log 5, hook mesh 5, stop a 5, stop b 5", "stop mesh 4", "stop log 3", ""]);
}

#[test]
fn sidecars_that_are_left_when_the_grace_is_over_are_stopped_together() {
    let sidecar = |name| json!({"name": name, "image": "i:1", "restartPolicy": "Always"});
    let mut node = running(|spec| spec.init_containers = from_value(json!([sidecar("log"), sidecar("mesh")])).ok());
    node.machine.end(Ended::preempted(), i64::MAX);
    let (begun, grace) = (node.now, SignedDuration::from_secs(5));
    let mut step = |at| node.machine.step(at, &node.pod, false, &node.observed);
    // Nothing comes of these.
    let first = step(begun);
    assert_eq!((first.actions.len(), first.wake_at), (2, Some(begun + grace)));
    assert_eq!(step(begun + grace - SignedDuration::from_secs(1)).actions, []);
    let stops = step(begun + grace).actions.into_iter().map(|action| match action {
        Action::StopContainer { container, .. } => container,
        other => panic!("{other:?}"),
    });
    assert_eq!(stops.collect::<Vec<_>>(), ["log", "mesh"]);
}

#[test]
fn who_ends_is_asked_whether_he_is_ready_but_not_whether_he_lives() {
    let probe = || from_value(json!({"periodSeconds": 1})).ok();
    let mut node =
        running(|spec| (spec.containers[0].readiness_probe, spec.containers[0].liveness_probe) = (probe(), probe()));
    node.pod.metadata.deletion_timestamp = Some(Time(node.now + SignedDuration::from_secs(60)));
    assert_eq!(next(&mut node), "Readiness a, stop a 5, stop b 5");
}

#[test]
fn containers_share_the_room_for_their_last_words() {
    let mut node = running(|spec| spec.restart_policy = Some("Never".to_owned()));
    let id = node.observed.containers[1].id.clone();
    node.exit(&id, 1);
    node.observed.containers[1].message = "é".repeat(3000);
    let told = node.step(None).status.and_then(|status| status.container_statuses).expect("containers").remove(0);
    assert_eq!(told.state.and_then(|state| state.terminated?.message).map(|words| words.len()), Some(4096));
}
