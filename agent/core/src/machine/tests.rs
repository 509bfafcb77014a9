use super::model::{Bug, Node};
use super::*;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use proptest::prelude::*;
use seeded_bugs::assert_noticed;

fn settle(node: &mut Node, steps: usize) {
    for _ in 0..steps {
        node.step(None);
    }
}

fn delete(node: &mut Node) {
    node.pod.metadata.deletion_timestamp = Some(Time(node.now));
    node.pod.metadata.deletion_grace_period_seconds = Some(5);
}

#[test]
fn a_pod_comes_up_init_containers_first() {
    let mut node = Node::new("Always");
    let mut order = Vec::new();
    for _ in 0..20 {
        for action in node.step(None).actions {
            if let Action::StartContainer { container, .. } = action {
                order.push(container);
            }
        }
    }
    assert_eq!(order[0], "init");
    assert_eq!((node.running(), node.phase()), (vec!["a", "b"], "Running"));
    let status = node.pod.status.clone().expect("a status");
    assert_eq!(status.pod_ip.as_deref(), Some("10.244.0.2"));
    assert!(status.conditions.iter().flatten().any(|c| c.type_ == "Ready" && c.status == "True"));
}

#[test]
fn a_pod_that_is_over_keeps_its_records_unless_it_was_evicted() {
    let ended = |why: Ended| {
        let mut node = Node::new("Always");
        settle(&mut node, 20);
        node.machine.end(why, 1);
        let actions: Vec<Action> = (0..20).flat_map(|_| node.step(None).actions).collect();
        let last = node.pod.status.as_ref().and_then(|status| status.container_statuses.as_ref()?[0].state.clone());
        assert_eq!(
            (node.phase(), last.and_then(|state| state.terminated).map(|end| end.exit_code)),
            ("Failed", Some(137))
        );
        let frees = actions.into_iter().filter(|action| matches!(action, Action::Release | Action::CleanUp));
        (frees.collect(), node.observed.containers.len(), node.object_deleted)
    };
    assert_eq!(ended(crate::node_shutdown::refused()), (vec![Action::Release], 3, false));
    assert_eq!(ended(Ended::evicted(String::new())), (vec![Action::CleanUp], 0, false));
}

fn fail(node: &mut Node, action: &Action) {
    let outcome = Outcome::Failed { reason: "Refused".to_owned(), message: String::new() };
    node.machine.handle_outcome(node.now, &node.pod, action, &outcome);
}

/// What the machine wants now; nothing is carried out.
fn asks(node: &mut Node) -> Step {
    node.machine.step(node.now, &node.pod, false, &node.observed)
}

#[test]
fn a_pod_has_not_failed_while_it_runs_and_is_hurried_even_if_it_was_deleted() {
    let mut node = Node::new("Always");
    settle(&mut node, 20);
    node.pod.metadata.deletion_timestamp = Some(Time(node.now + SignedDuration::from_hours(1)));
    node.pod.metadata.deletion_grace_period_seconds = Some(3600);
    [30, 2, 10].into_iter().for_each(|grace| node.machine.end(Ended::evicted(String::new()), grace));
    let step = node.step(None);
    assert!(matches!(step.actions[0], Action::StopContainer { grace_seconds: 2, .. }), "{:?}", step.actions);
    assert_eq!(node.phase(), "Running");
    node.step(None);
    assert_eq!(node.phase(), "Failed");
}

/// M5.
#[test]
fn only_an_evicted_pod_gives_up_its_volumes_while_the_api_is_away() {
    let then = |why: Ended| {
        let mut node = Node::new("Always");
        settle(&mut node, 20);
        let last_heard = node.pod.status.clone();
        node.machine.end(why, 1);
        settle(&mut node, 2);
        node.pod.status = last_heard;
        asks(&mut node).actions
    };
    assert_eq!(then(Ended::evicted(String::new())), [Action::Release]);
    assert_eq!(then(Ended::preempted()), []);
}

#[test]
fn a_teardown_that_fails_is_tried_again_after_a_second_however_often() {
    let mut node = Node::new("Always");
    settle(&mut node, 20);
    delete(&mut node);
    for _ in 0..10 {
        let stops = asks(&mut node).actions;
        assert_eq!(stops.len(), 2);
        stops.iter().for_each(|stop| fail(&mut node, stop));
        let paused = asks(&mut node);
        node.now += SignedDuration::from_secs(1);
        assert_eq!((paused.actions, paused.wake_at), (vec![], Some(node.now)));
    }
}

#[test]
fn a_container_that_could_not_be_made_has_its_image_looked_for_again_and_a_new_image_at_once() {
    let mut node = Node::new("Always");
    settle(&mut node, 3);
    let creation = asks(&mut node).actions.remove(0);
    assert!(matches!(creation, Action::CreateContainer { .. }), "{creation:?}");
    fail(&mut node, &creation);
    node.now += FIRST;
    let pull = |image: &str| Action::EnsureImage { container: "init".to_owned(), image: image.to_owned() };
    assert_eq!(asks(&mut node).actions, [pull("i:1")]);
    fail(&mut node, &pull("i:1"));
    assert_eq!(asks(&mut node).actions, []);
    node.pod
        .spec
        .iter_mut()
        .flat_map(|spec| spec.init_containers.iter_mut().flatten())
        .for_each(|init| init.image = Some("i:2".to_owned()));
    assert_eq!(asks(&mut node).actions, [pull("i:2")]);
}

#[test]
fn a_sandbox_that_died_with_its_pod_gives_its_address_back() {
    let mut node = Node::new("Never");
    settle(&mut node, 20);
    let ids: Vec<String> = node.observed.containers.iter().map(|one| one.id.clone()).collect();
    ids.iter().for_each(|id| node.exit(id, 255));
    node.observed.sandboxes[0].ready = false;
    node.crash();
    assert!(matches!(node.step(None).actions[..], [Action::StopSandbox { .. }]));
    assert_eq!(node.step(None).actions, [Action::Release]);
    assert!(node.machine.make_room() && !node.machine.make_room());
    settle(&mut node, 5);
    assert!(node.observed.is_empty() && node.phase() == "Failed");
}

#[test]
fn many_containers_come_up_a_few_at_a_time() {
    let mut node = Node::new("Always");
    let spec = node.pod.spec.as_mut().expect("a spec");
    let one = spec.containers[0].clone();
    let named = |number| k8s_openapi::api::core::v1::Container { name: format!("c{number}"), ..one.clone() };
    spec.containers = (0..30).map(named).collect();
    let coming = |step: &Step| step.actions.iter().filter(|action| action.brings_up()).count();
    let most = (0..60).map(|_| coming(&node.step(None))).max();
    assert_eq!((node.running().len(), most), (30, Some(8)));
}

#[test]
fn many_containers_are_stopped_some_at_a_time() {
    let mut node = Node::new("Always");
    let spec = node.pod.spec.as_mut().expect("a spec");
    let one = spec.containers[0].clone();
    let named = |number| k8s_openapi::api::core::v1::Container { name: format!("c{number}"), ..one.clone() };
    spec.containers = (0..100).map(named).collect();
    settle(&mut node, 100);
    assert_eq!(node.running().len(), 100);
    delete(&mut node);
    let stops = |step: &Step| step.actions.iter().filter(|a| matches!(a, Action::StopContainer { .. })).count();
    assert_eq!([stops(&node.step(None)), stops(&node.step(None))], [64, 36]);
}

#[test]
fn a_killed_container_restarts_and_is_counted() {
    let mut node = Node::new("Always");
    settle(&mut node, 20);
    let id = node.observed.containers.iter().find(|c| c.name == "a").expect("a").id.clone();
    node.exit(&id, 137);
    settle(&mut node, 30);
    assert_eq!(node.running(), ["a", "b"]);
    let statuses = node.pod.status.clone().and_then(|s| s.container_statuses).unwrap_or_default();
    assert_eq!(statuses.iter().find(|s| s.name == "a").map(|s| s.restart_count), Some(1));
}

#[test]
fn crashes_are_waited_out_longer_and_longer_and_forgiven_after_ten_good_minutes() {
    let mut node = Node::new("Always");
    settle(&mut node, 20);
    let mut wait_after = |ran: i64| {
        node.now += SignedDuration::from_secs(ran);
        let id = node.observed.containers.iter().rfind(|c| c.name == "a").expect("a").id.clone();
        node.exit(&id, 1);
        let steps = (0..400).take_while(|_| node.step(None).gone || node.running().len() < 2).count();
        steps / 10 * 10
    };
    assert_eq!([1, 1, 1, 1, 1, 1, 1, 1, 600, 1].map(&mut wait_after), [0, 10, 20, 40, 80, 160, 300, 300, 0, 10]);
}

#[test]
fn how_a_container_ended_with_its_machine_is_told_after_its_sandbox_is_gone() {
    for (steps_unheard, code) in [(0, 255), (30, 137)] {
        let mut node = Node::new("Always");
        settle(&mut node, 20);
        let ids: Vec<String> = node.observed.containers.iter().skip(1).map(|one| one.id.clone()).collect();
        ids.iter().for_each(|id| node.exit(id, 255));
        node.observed.sandboxes[0].ready = false;
        node.crash();
        let last_heard = node.pod.status.clone();
        for _ in 0..steps_unheard {
            node.step(None);
            node.pod.status.clone_from(&last_heard);
        }
        settle(&mut node, 30);
        assert_eq!((node.running(), node.observed.containers.len()), (vec!["a", "b"], 3));
        let told = node.pod.status.and_then(|status| status.container_statuses).expect("containers").remove(0);
        let end = told.last_state.and_then(|state| state.terminated).expect("a life before");
        assert_eq!((end.exit_code, end.container_id), (code, Some(format!("containerd://{}", ids[0]))));
    }
}

#[test]
fn a_pod_that_is_not_restarted_ends() {
    let mut node = Node::new("Never");
    settle(&mut node, 20);
    for name in ["a", "b"] {
        let id = node.observed.containers.iter().find(|c| c.name == name).expect("there").id.clone();
        node.exit(&id, i32::from(name == "b"));
    }
    settle(&mut node, 10);
    assert_eq!((node.running(), node.phase()), (vec![], "Failed"));
}

#[test]
fn what_has_succeeded_does_not_run_in_a_new_sandbox_while_the_api_is_away() {
    let mut node = Node::new("OnFailure");
    settle(&mut node, 20);
    let id = node.observed.containers.iter().find(|c| c.name == "a").expect("a").id.clone();
    node.exit(&id, 0);
    node.observed.sandboxes[0].ready = false;
    let last_heard = node.pod.status.clone();
    for _ in 0..40 {
        node.step(None);
        node.pod.status.clone_from(&last_heard);
    }
    assert_eq!(node.running(), ["b"]);
    settle(&mut node, 10);
    assert_eq!((node.running(), node.observed.sandboxes.len()), (vec!["b"], 1));
}

#[test]
fn all_containers_begin_anew_once_whenever_the_agent_is_killed() {
    for killed_at in 0..16 {
        let mut node = Node::new("Never");
        let rules =
            serde_json::json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}]);
        let first = &mut node.pod.spec.as_mut().expect("a spec").containers[0];
        (first.restart_policy, first.restart_policy_rules) =
            (Some("Never".to_owned()), serde_json::from_value(rules).ok());
        settle(&mut node, 20);
        let id = node.observed.containers.iter().find(|c| c.name == "a").expect("a").id.clone();
        node.exit(&id, 42);
        for step in 0..40 {
            if step == killed_at {
                node.crash();
            }
            node.step(None);
            assert_eq!(node.phase(), "Running");
        }
        let lives: Vec<_> = node.observed.containers.iter().map(|c| c.name.as_str()).collect();
        assert_eq!(
            (lives, node.running(), node.observed.sandboxes.len()),
            (["init", "a", "b"].repeat(2), vec!["a", "b"], 1)
        );
    }
}

#[test]
fn rounds_do_not_back_off() {
    let mut node = Node::new("Always");
    let rules =
        serde_json::json!([{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}]);
    let first = &mut node.pod.spec.as_mut().expect("a spec").containers[0];
    (first.restart_policy, first.restart_policy_rules) = (Some("Never".to_owned()), serde_json::from_value(rules).ok());
    settle(&mut node, 20);
    let steps = [(); 4].map(|()| {
        let id = node.observed.containers.iter().rfind(|c| c.name == "a").expect("a").id.clone();
        node.exit(&id, 42);
        (0..400).take_while(|_| node.step(None).gone || node.running().len() < 2).count()
    });
    assert!(steps.iter().all(|count| *count < 10), "{steps:?}");
}

#[test]
fn what_a_probe_gave_up_has_failed_though_it_exits_well() {
    let mut node = Node::new("OnFailure");
    let probe = serde_json::from_value(serde_json::json!({"periodSeconds": 1, "failureThreshold": 1})).ok();
    node.pod.spec.as_mut().expect("a spec").containers[0].liveness_probe = probe;
    settle(&mut node, 20);
    let waits = [(); 3].map(|()| {
        let id = node.observed.containers.iter().rfind(|c| c.name == "a").expect("a").id.clone();
        node.step(None);
        fail(&mut node, &Action::Probe { container: "a".to_owned(), id: id.clone(), kind: ProbeKind::Liveness });
        node.exit(&id, 0);
        (0..99).take_while(|_| node.step(None).gone || node.running().len() < 2).count() / 10 * 10
    });
    assert_eq!(waits, [0, 10, 20]);
}

#[test]
fn a_ready_pod_stays_so_under_a_new_agent() {
    let mut node = Node::new("Always");
    let first = &mut node.pod.spec.as_mut().expect("a spec").containers[0];
    (first.startup_probe, first.readiness_probe) = (Some(Default::default()), Some(Default::default()));
    settle(&mut node, 20);
    let before = node.pod.status.clone();
    node.crash();
    (0..5).for_each(|_| assert_eq!(node.step(None).status, before));
}

#[test]
fn a_debugging_container_runs_once_beside_its_target() {
    let mut node = Node::new("Always");
    let debugging = serde_json::json!([{"name": "look", "image": "i:1", "targetContainerName": "a"}]);
    let debugging = Some(serde_json::from_value(debugging).expect("containers"));
    node.pod.spec.as_mut().expect("a spec").ephemeral_containers = debugging;
    node.step(None);
    assert_eq!(node.running(), [""; 0], "there is nothing to look at yet");
    settle(&mut node, 20);
    assert_eq!((node.running(), node.phase()), (vec!["a", "b", "look"], "Running"));
    let id = node.observed.containers.iter().find(|c| c.name == "look").expect("there").id.clone();
    assert_eq!(target(&node.pod, &node.observed, "look").is_some(), find(&node.pod, "look").is_some());
    node.exit(&id, 1);
    settle(&mut node, 30);
    assert_eq!(node.running(), ["a", "b"]);
    let statuses = node.pod.status.clone().and_then(|s| s.ephemeral_container_statuses).unwrap_or_default();
    let ended = statuses[0].state.as_ref().and_then(|state| state.terminated.as_ref());
    assert_eq!(ended.map(|ended| ended.exit_code), Some(1));
}

#[test]
fn an_evicted_pod_ends_soon_and_says_why() {
    let mut node = Node::new("Always");
    settle(&mut node, 20);
    node.machine.end(Ended::evicted("The node was low on resource: memory. ".to_owned()), 1);
    let graces: Vec<i64> = node
        .step(None)
        .actions
        .iter()
        .filter_map(|action| match action {
            Action::StopContainer { grace_seconds, .. } => Some(*grace_seconds),
            _ => None,
        })
        .collect();
    assert_eq!(graces, [1, 1]);
    // Also under another agent it doesn't come back.
    node.crash();
    settle(&mut node, 10);
    assert_eq!((node.running(), node.phase()), (vec![], "Failed"));
    let status = node.pod.status.clone().expect("a status");
    assert_eq!(status.reason.as_deref(), Some("Evicted"));
    assert!(status.conditions.iter().flatten().any(|c| c.type_ == "DisruptionTarget"));
}

/// M4.
#[test]
fn a_deleted_pod_leaves_nothing_behind() {
    let mut node = Node::new("Always");
    settle(&mut node, 20);
    delete(&mut node);
    settle(&mut node, 30);
    assert!(node.object_deleted && node.observed.is_empty());
}

/// At each step, after how many calls the agent is killed; and at which the pod is deleted.
fn life() -> impl Strategy<Value = (Vec<Option<usize>>, usize)> {
    (prop::collection::vec(prop::option::of(0..3usize), 0..25), 0..30usize)
}

fn reaches_its_end((crashes, delete_at): (Vec<Option<usize>>, usize), bug: Option<Bug>) -> Result<(), TestCaseError> {
    let mut node = Node::new("Always");
    node.bug = bug;
    for (at, crash) in crashes.iter().enumerate() {
        if at == delete_at {
            delete(&mut node);
        }
        node.step(*crash);
    }
    settle(&mut node, 60);
    if node.pod.metadata.deletion_timestamp.is_some() {
        prop_assert!(node.object_deleted && node.observed.is_empty());
    } else {
        prop_assert_eq!(node.running(), vec!["a", "b"]);
    }
    Ok(())
}

proptest! {
    /// M1, M2, M4 (asserted by the modelled runtime) wherever the agent is killed, and both ends are reached.
    #[test]
    fn a_forgetful_agent_neither_doubles_nor_leaks(life in life()) {
        reaches_its_end(life, None)?;
    }
}

/// A second container, a second sandbox and one that is left over are found.
#[test]
fn a_wrong_runtime_is_noticed() {
    let bugs = [Bug::HidesCreated, Bug::HidesSandboxes, Bug::KeepsSandboxes];
    assert_noticed(&bugs, &life(), reaches_its_end);
}

#[test]
fn another_image_does_not_wait_for_the_crashes_of_the_last() {
    let mut node = Node::new("Always");
    settle(&mut node, 20);
    let a = |node: &Node| node.observed.containers.iter().rfind(|c| c.name == "a").expect("a").id.clone();
    node.exit(&a(&node), 1);
    settle(&mut node, 5);
    node.exit(&a(&node), 1);
    assert_eq!(asks(&mut node).actions, []);
    node.pod.spec.as_mut().expect("a spec").containers[0].image = Some("mended".to_owned());
    assert!(matches!(asks(&mut node).actions[..], [Action::EnsureImage { .. }]));
}

#[test]
fn a_restart_is_told_when_it_has_started() {
    let mut node = Node::new("Always");
    settle(&mut node, 20);
    let id = node.observed.containers.iter().find(|c| c.name == "a").expect("a").id.clone();
    node.exit(&id, 1);
    let mut told: Vec<_> = (0..6)
        .map(|_| node.step(None).status.and_then(|status| status.container_statuses).expect("statuses").remove(0))
        .map(|a| (a.restart_count, a.state.expect("a state").running.is_some()))
        .collect();
    told.dedup();
    assert_eq!(told, [(0, false), (1, true)]);
}

#[test]
fn starts_of_the_machine_are_no_crashes() {
    let mut node = Node::new("Always");
    settle(&mut node, 20);
    node.observed.containers.iter_mut().for_each(|one| one.attempt = 7);
    let ids: Vec<String> = node.observed.containers.iter().skip(1).map(|one| one.id.clone()).collect();
    ids.iter().for_each(|id| node.exit(id, 255));
    node.observed.sandboxes[0].ready = false;
    node.crash();
    settle(&mut node, 30);
    let id = node.observed.containers.iter().rfind(|one| one.name == "a").expect("a").id.clone();
    node.exit(&id, 1);
    settle(&mut node, 9);
    assert_eq!(node.running().len(), 2);
}

#[test]
fn the_grace_is_whole_though_its_end_is_cut_to_the_second() {
    let mut node = Node::new("Always");
    settle(&mut node, 20);
    node.pod.metadata.deletion_timestamp = Some(Time(node.now + SignedDuration::from_millis(29_100)));
    node.pod.metadata.deletion_grace_period_seconds = Some(30);
    assert!(matches!(asks(&mut node).actions[0], Action::StopContainer { grace_seconds: 30, .. }));
}

#[test]
fn a_container_that_is_stopped_for_another_image_starts_again_under_any_policy() {
    let mut node = Node::new("Never");
    settle(&mut node, 20);
    node.pod.spec.iter_mut().flat_map(|spec| &mut spec.containers).for_each(|one| one.image = Some("new".to_owned()));
    for _ in 0..10 {
        node.step(None);
        assert_eq!(node.phase(), "Running");
        let told = node.pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
        assert!(told.filter_map(|one| one.state.as_ref()).all(|state| state.terminated.is_none()), "it would stay so");
    }
    let told = node.pod.status.clone().and_then(|status| status.container_statuses).expect("statuses");
    assert!(
        told.iter().all(|one| one.ready && one.restart_count == 1 && one.image == "docker.io/library/new"),
        "{told:?}"
    );
}

#[test]
fn a_container_that_was_stopped_for_a_wrong_image_goes_on_with_its_old_one() {
    let mut node = Node::new("Never");
    settle(&mut node, 20);
    let old = node.pod.spec.clone();
    node.pod.spec.iter_mut().flat_map(|spec| &mut spec.containers).for_each(|one| one.image = Some("typo".to_owned()));
    settle(&mut node, 2);
    assert_eq!(node.running(), [""; 0]);
    node.pod.spec = old;
    settle(&mut node, 10);
    assert_eq!((node.phase(), node.running()), ("Running", vec!["a", "b"]));
}
