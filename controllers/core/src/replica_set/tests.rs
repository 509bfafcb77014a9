use super::*;
use serde_json::{Value, from_value, json};

fn set(replicas: i32) -> Arc<ReplicaSet> {
    let set = json!({"metadata": {"name": "web", "namespace": "a", "uid": "set"}, "spec": {"replicas": replicas,
        "selector": {"matchLabels": {"app": "web"}},
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}}});
    Arc::new(from_value(set).expect("a ReplicaSet"))
}

fn pod(name: &str, ready: bool, owner: Option<&str>) -> Arc<Pod> {
    let owners = owner.map(
        |uid| json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": uid, "controller": true}]),
    );
    let pod = json!({"metadata": {"name": name, "namespace": "a", "uid": name, "labels": {"app": "web"}, "ownerReferences": owners},
        "spec": {"containers": [], "nodeName": "n"},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" },
            "lastTransitionTime": "2026-01-01T00:00:00Z"}]}});
    Arc::new(from_value(pod).expect("a Pod"))
}

fn look(set: Arc<ReplicaSet>, pods: Vec<Arc<Pod>>) -> Vec<String> {
    let observed = Observed { set, pods, creating: 0, deleting: Vec::new(), failure: None, now: 1_800_000_000 };
    reconcile(&observed)
        .iter()
        .map(|write| match write {
            Write::Create(object) => format!("create {}", object["metadata"]["generateName"].as_str().unwrap_or("")),
            Write::Delete(target, ..) => format!("delete {}", target.name),
            Write::Patch(target, patch) => format!("patch {} {}", target.name, patch["metadata"]["ownerReferences"]),
            Write::UpdateStatus(object) => format!("status {}", object["status"]["replicas"]),
            other => format!("{other:?}"),
        })
        .collect()
}

#[test]
fn missing_pods_are_made() {
    assert_eq!(look(set(2), vec![pod("p", true, Some("set"))]), ["create web-", "status 1"]);
}

#[test]
fn of_large_pods_few_are_made_at_a_time() {
    let mut large = set(500);
    let template = Arc::make_mut(&mut large).spec.as_mut().and_then(|spec| spec.template.as_mut()?.spec.as_mut());
    template.expect("a template").containers[0].args = Some(vec!["a".repeat(1_000_000)]);
    let made = |set| look(set, Vec::new()).iter().filter(|write| write.starts_with("create")).count();
    assert_eq!([set(500), large].map(made), [500, 4]);
}

#[test]
fn of_too_many_the_unready_goes_first() {
    let pods = vec![pod("a", true, Some("set")), pod("b", false, Some("set"))];
    assert_eq!(look(set(1), pods), ["delete b", "status 2"]);
}

/// R1.
#[test]
fn another_controllers_pods_are_left_alone() {
    assert!(look(set(0), vec![pod("p", true, Some("other"))]).is_empty());
}

#[test]
fn an_orphan_is_adopted_and_counts() {
    let writes = look(set(1), vec![pod("p", true, None)]);
    assert!(
        writes[0].starts_with("Confirm(Target") && writes[0].ends_with("name: \"web\" }, \"set\")"),
        "R4: {writes:?}"
    );
    assert!(writes[1].starts_with("patch p [{\"apiVersion\":\"apps/v1\""), "{writes:?}");
    assert_eq!(writes[2..], ["status 1"]);
}

#[test]
fn a_set_that_adopts_what_it_owns_is_named_once() {
    let mut owned = Pod::clone(&pod("p", true, Some("set")));
    owned.metadata.owner_references.iter_mut().flatten().for_each(|owner| owner.controller = None);
    let writes = look(set(1), vec![Arc::new(owned)]);
    assert_eq!(writes[1].matches(r#""uid":"set""#).count(), 1, "{writes:?}");
    assert!(writes[1].contains(r#""controller":true"#), "{writes:?}");
}

#[test]
fn a_creation_not_seen_yet_is_not_repeated() {
    let observed = Observed { set: set(2), pods: vec![], creating: 2, deleting: Vec::new(), failure: None, now: 0 };
    assert!(reconcile(&observed).is_empty());
}

/// R4.
#[test]
fn owners_change_in_the_version_that_was_seen() {
    let mut orphan = Pod::clone(&pod("p", true, None));
    orphan.metadata.resource_version = Some("7".into());
    let mut strayed = Pod::clone(&pod("q", true, Some("set")));
    strayed.metadata.resource_version = Some("8".into());
    strayed.metadata.labels = None;
    let pods = vec![Arc::new(orphan), Arc::new(strayed)];
    let writes = reconcile(&Observed { set: set(1), pods, creating: 0, deleting: Vec::new(), failure: None, now: 0 });
    let version = |write: &Write| match write {
        Write::Patch(_, patch) => patch["metadata"]["resourceVersion"].as_str().map(str::to_owned),
        _ => None,
    };
    assert_eq!(writes.iter().filter_map(version).collect::<Vec<_>>(), ["8", "7"]);
}

#[test]
fn an_orphan_concerns_the_sets_that_select_it() {
    let stray = |labels: Value| {
        let mut stray = Pod::clone(&pod("p", true, None));
        stray.metadata.labels = from_value(labels).expect("labels");
        stray
    };
    assert!(would_adopt(&set(1), &stray(json!({"app": "web"}))));
    assert!(!would_adopt(&set(1), &stray(json!({"app": "other"}))));
    assert!(!would_adopt(&set(1), &pod("p", true, Some("another"))));
}

#[test]
fn it_says_why_pods_are_missing_until_they_are_made() {
    let mut set = set(1);
    let mut told = Vec::new();
    for (failure, now) in [(Some("no room"), 60), (Some("no room at all"), 120), (None, 180)] {
        let failure = failure.map(str::to_owned);
        let observed = Observed { set: set.clone(), pods: vec![], creating: 1, deleting: vec![], failure, now };
        for write in reconcile(&observed) {
            let Write::UpdateStatus(object) = write else { panic!("only the status changes: {write:?}") };
            told.push(object["status"]["conditions"][0]["message"].clone());
            set = Arc::new(from_value(object).expect("a ReplicaSet"));
        }
    }
    assert_eq!(told, [json!("no room"), Value::Null]);
}

#[test]
fn pods_that_are_ending_are_counted_apart() {
    let deleted = |name: &str, phase: &str, owner: &str| {
        let mut pod = Pod::clone(&pod(name, true, Some(owner)));
        pod.metadata.deletion_timestamp = Some(Time(jiff::Timestamp::UNIX_EPOCH));
        pod.status.get_or_insert_default().phase = Some(phase.to_owned());
        Arc::new(pod)
    };
    let ending = vec![deleted("p", "Running", "set"), deleted("q", "Failed", "set"), deleted("r", "Running", "other")];
    let mut set = set(0);
    for (pods, count) in [(ending, 1), (vec![], 0)] {
        let writes = reconcile(&Observed { set, pods, creating: 0, deleting: vec![], failure: None, now: 0 });
        let [Write::UpdateStatus(object)] = &writes[..] else { panic!("{writes:?}") };
        assert_eq!(object["status"], json!({"replicas": 0, "terminatingReplicas": count}));
        set = Arc::new(from_value(object.clone()).expect("a ReplicaSet"));
    }
}
