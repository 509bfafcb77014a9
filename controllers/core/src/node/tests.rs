use super::*;
use serde_json::from_value;

const NOW: i64 = 1_767_225_600;

fn observed(silent_for: i64, taint_age: Option<i64>, ready: &str) -> Observed {
    let at = |unix: i64| jiff::Timestamp::from_second(unix).expect("a time").to_string();
    let taints = taint_age.map(|age| {
        json!([
            {"key": UNREACHABLE, "effect": "NoSchedule"},
            {"key": UNREACHABLE, "effect": "NoExecute", "timeAdded": at(NOW - age)}])
    });
    let node = json!({"metadata": {"name": "n", "uid": "n"}, "spec": {"taints": taints},
            "status": {"conditions": [{"type": "Ready", "status": ready}]}});
    let pod = json!({"metadata": {"name": "p", "uid": "p"}, "spec": {"containers": [], "nodeName": "n"},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    Observed {
        node: Arc::new(from_value(node).expect("a Node")),
        pods: vec![Arc::new(from_value(pod).expect("a Pod"))],
        silent_for,
        is_given_up: true,
        jumps: BTreeMap::new(),
        now: at(NOW),
        unix: NOW,
    }
}

#[test]
fn a_node_that_renews_is_left_alone() {
    assert!(reconcile(&observed(5, None, "True")).is_empty());
}

#[test]
fn only_the_own_clock_tells_how_long_a_node_is_silent() {
    let lease = |renewed: &str| -> Lease {
        from_value(json!({"metadata": {"name": "n"}, "spec": {"renewTime": renewed}})).expect("a Lease")
    };
    let mut renewals = Renewals::default();
    let mut silence = |renewed: &str, now_ms| renewals.silence("n", Some(&lease(renewed)), now_ms);
    assert_eq!(silence("2026-01-01T00:00:00.000000Z", 1000), 0, "though its clock be years behind");
    assert_eq!(silence("2026-01-01T00:00:00.000000Z", 41_000), 40);
    assert_eq!(silence("2025-12-31T22:00:00.000000Z", 42_000), 0, "it was set back, and is alive");
}

#[test]
fn a_silent_node_is_marked_and_tainted_and_its_pods_are_unready() {
    let writes = reconcile(&observed(60, None, "True"));
    assert_eq!(writes.len(), 4, "{writes:?}");
    assert!(
        matches!(&writes[0], Write::PatchStatus(t, p) if t.kind == "Node" && p["status"]["conditions"][0]["status"] == "Unknown")
    );
    assert!(
        matches!(&writes[1], Write::Patch(t, p) if t.kind == "Node" && p["spec"]["taints"].as_array().is_some_and(|l| l.len() == 2))
    );
    assert!(matches!(&writes[2], Write::Create(event) if event["reason"] == "NodeNotReady"));
    assert!(matches!(&writes[3], Write::PatchStatus(t, _) if t.kind == "Pod"));
}

#[test]
fn a_silent_node_still_says_when_it_was_last_heard_of() {
    let mut seen = observed(60, None, "True");
    let ready = json!({"type": "Ready", "status": "True", "lastHeartbeatTime": "2025-12-31T23:55:00Z"});
    Arc::make_mut(&mut seen.node).status = from_value(json!({"conditions": [ready]})).expect("a status");
    let Write::PatchStatus(_, patch) = mark_unknown(&seen) else { panic!("of its status") };
    let conditions = &patch["status"]["conditions"];
    assert_eq!(conditions[0]["lastHeartbeatTime"], ready["lastHeartbeatTime"]);
    assert_eq!([0, 1].map(|at| &conditions[at]["reason"]), ["NodeStatusUnknown", "NodeStatusNeverUpdated"]);
}

#[test]
fn pods_are_replaced_after_five_minutes() {
    let deletes =
        |age| reconcile(&observed(900, Some(age), "Unknown")).iter().filter(|w| matches!(w, Write::Delete(..))).count();
    assert_eq!((deletes(299), deletes(300)), (0, 1));
}

#[test]
fn and_neither_sooner_nor_later_if_the_clock_is_set() {
    for jump in [7200, -7200] {
        let (seen, mut jumps) = (observed(900, Some(10), "Unknown"), jumps::Jumps::default());
        let mut goes = |later: u32, jump: i64| {
            let unix = NOW + i64::from(later) + jump;
            let jumps = jumps.since_taints("n", &seen.node, unix, u64::from(later) * 1000);
            reconcile(&Observed { unix, jumps, ..seen.clone() }).iter().any(|one| matches!(one, Write::Delete(..)))
        };
        assert_eq!([goes(0, 0), goes(289, jump), goes(290, jump)], [false, false, true]);
    }
}

#[test]
fn a_pod_that_came_after_the_clock_was_set_back_has_all_of_its_time() {
    let goes = |age: i64| {
        let mut seen = observed(900, Some(1000), "Unknown");
        (seen.unix, seen.jumps) = (NOW - 7200, [(UNREACHABLE.to_owned(), -7200)].into());
        let made = jiff::Timestamp::from_second(seen.unix - age).expect("a time");
        Arc::make_mut(&mut seen.pods[0]).metadata.creation_timestamp = from_value(json!(made.to_string())).ok();
        reconcile(&seen).iter().any(|one| matches!(one, Write::Delete(..)))
    };
    assert_eq!([0, 299, 300].map(goes), [false, false, true]);
}

#[test]
fn a_node_that_is_short_of_something_gets_no_pods() {
    let tainted = |disk: &str, taints: Value| {
        let conditions = json!([{"type": "Ready", "status": "True"}, {"type": "DiskPressure", "status": disk}]);
        let node = json!({"metadata": {"name": "n"}, "spec": {"taints": taints}, "status": {"conditions": conditions}});
        let seen = Observed { node: Arc::new(from_value(node).expect("a Node")), ..observed(1, None, "True") };
        match reconcile(&seen).as_slice() {
            [] => None,
            [Write::Patch(_, patch)] => Some(patch["spec"]["taints"].clone()),
            writes => panic!("{writes:?}"),
        }
    };
    let added = tainted("True", Value::Null).expect("a taint");
    assert_eq!(
        (&added[0]["key"], &added[0]["effect"]),
        (&json!("node.kubernetes.io/disk-pressure"), &json!("NoSchedule"))
    );
    assert_eq!(tainted("True", added.clone()), None);
    assert_eq!(tainted("False", added), Some(Value::Null));
}

/// A node of this spec, whose pod tolerates these.
fn with(spec: &Value, tolerations: &Value, mut seen: Observed) -> Observed {
    Arc::make_mut(&mut seen.node).spec = from_value(spec.clone()).expect("a spec");
    let pod = Arc::make_mut(&mut seen.pods[0]).spec.get_or_insert_default();
    pod.tolerations = from_value(tolerations.clone()).expect("tolerations");
    seen
}

#[test]
fn anybodys_taint_sends_away_who_does_not_tolerate_it() {
    let spec = json!({"taints": [{"key": "repair", "effect": "NoExecute"}]});
    let look = |spec: &Value, tolerations: Value, later: i64| {
        reconcile(&with(spec, &tolerations, Observed { unix: NOW + later, ..observed(1, None, "True") }))
    };
    let writes = look(&spec, json!([]), 0);
    let [Write::PatchStatus(_, why), Write::Delete(..), Write::Create(told)] = &writes[..] else { panic!("it goes") };
    assert_eq!(told["reason"], "TaintManagerEviction");
    assert_eq!(why["status"]["conditions"][1]["reason"], "DeletionByTaintManager");
    assert_eq!(look(&spec, json!([{"key": "repair"}]), 0), []);
    let a_while = || json!([{"key": "repair", "tolerationSeconds": 60}]);
    let [Write::Patch(_, dated)] = &look(&spec, a_while(), 0)[..] else { panic!("its time begins") };
    assert_eq!([59, 60].map(|later| look(&dated["spec"], a_while(), later).len()), [0, 3]);
    let for_ever_first = json!([{"operator": "Exists"}, {"key": "repair", "tolerationSeconds": 60}]);
    assert_eq!(look(&dated["spec"], for_ever_first, 60), []);
}

#[test]
fn pods_stay_on_a_node_that_is_not_given_up() {
    let writes = reconcile(&Observed { is_given_up: false, ..observed(900, Some(900), "Unknown") });
    let [Write::Patch(_, node), Write::PatchStatus(..)] = &writes[..] else { panic!("{writes:?}") };
    assert_eq!(node["spec"]["taints"], json!([{"key": UNREACHABLE, "effect": "NoSchedule"}]));
}

#[test]
fn nobody_waits_for_a_node_that_is_out_of_service() {
    let spec = json!({"taints": [{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]});
    for (silent_for, ready, ends) in [(900, "Unknown", true), (1, "True", false)] {
        let mut seen = with(&spec, &json!([]), observed(silent_for, None, ready));
        Arc::make_mut(&mut seen.pods[0]).metadata.deletion_timestamp = from_value(json!(seen.now)).expect("a time");
        assert_eq!(reconcile(&seen).ends_with(&pod_gc::end(&seen.pods[0], None)), ends, "{ready}");
    }
}

#[test]
fn a_node_that_returns_loses_its_taints() {
    let writes = reconcile(&observed(1, Some(100), "True"));
    assert!(matches!(writes.as_slice(), [Write::Patch(_, p)] if p["spec"]["taints"].is_null()), "{writes:?}");
}

/// A deletion with grace waits for the node's agent, which never comes.
#[test]
fn pods_of_a_node_that_is_gone_end_at_once() {
    let pod = observed(1, None, "True").pods;
    assert_eq!(lost(["n"].into_iter(), |_| false), BTreeSet::from(["n".to_owned()]));
    assert_eq!(lost(["n"].into_iter(), |node| node == "n"), BTreeSet::new());
    assert!(
        matches!(orphans("n", pod.iter(), "").as_slice(), [Write::DeleteAtOnce(t, uid)] if t.name == "p" && uid == "p")
    );
    assert_eq!(orphans("m", pod.iter(), ""), []);
}

/// A Job that replaces only pods that have ended would wait for ever.
#[test]
fn a_pod_that_is_held_on_a_dead_node_has_failed() {
    let spec = json!({"taints": [{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]});
    let mut seen = with(&spec, &json!([]), observed(900, None, "Unknown"));
    let metadata = &mut Arc::make_mut(&mut seen.pods[0]).metadata;
    metadata.deletion_timestamp = from_value(json!(seen.now)).expect("a time");
    metadata.finalizers = Some(vec![crate::job::TRACKED.to_owned()]);
    let writes = reconcile(&seen);
    let [.., Write::PatchStatus(_, pod), Write::DeleteAtOnce(..)] = &writes[..] else { panic!("{writes:?}") };
    assert_eq!(pod["status"], json!({"phase": "Failed"}));
}

#[test]
fn a_pod_that_is_held_says_that_its_node_is_gone() {
    let mut seen = observed(1, None, "True");
    Arc::make_mut(&mut seen.pods[0]).metadata.finalizers = Some(vec![crate::job::TRACKED.to_owned()]);
    let writes = orphans("n", seen.pods.iter(), &seen.now);
    let [Write::PatchStatus(_, pod), Write::DeleteAtOnce(..)] = &writes[..] else { panic!("{writes:?}") };
    assert_eq!(pod["status"]["phase"], "Failed");
    assert_eq!(pod["status"]["conditions"][1]["reason"], "DeletionByPodGC");
}
