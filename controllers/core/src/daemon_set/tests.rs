use super::*;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use proptest::prelude::*;
use serde_json::from_value;

const NOW: i64 = 1_800_000_000;

/// Nodes, and a set's pods on them; writes happen at once, but for the end of pods.
struct World {
    set: Arc<DaemonSet>,
    nodes: Vec<Arc<Node>>,
    pods: Vec<Arc<Pod>>,
    revisions: Vec<Arc<ControllerRevision>>,
    made: usize,
}

fn merged<K: serde::Serialize + serde::de::DeserializeOwned>(object: &K, patch: &Value) -> Arc<K> {
    let mut object = json(object);
    api::merge::merge_patch(&mut object, patch);
    Arc::new(from_value(object).expect("the same kind"))
}

fn node(name: &str, more: &Value) -> Arc<Node> {
    let node: Node = from_value(json!({"metadata": {"name": name, "labels": {"disk": "ssd"}}})).expect("a Node");
    merged(&node, more)
}

impl World {
    fn new(nodes: usize, strategy: &Value) -> Self {
        let set = json!({"metadata": {"name": "log", "namespace": "a", "uid": "set", "generation": 1}, "spec": {
            "selector": {"matchLabels": {"app": "log"}}, "updateStrategy": strategy,
            "template": {"metadata": {"labels": {"app": "log"}}, "spec": {"containers": [{"name": "c", "image": "1"}]}}}});
        let nodes = (0..nodes).map(|number| node(&format!("n{number}"), &json!({}))).collect();
        let set = Arc::new(from_value(set).expect("a DaemonSet"));
        Self { set, nodes, pods: Vec::new(), revisions: Vec::new(), made: 0 }
    }

    fn template(&mut self, spec: &Value) {
        self.set = merged(&*self.set, &json!({"spec": {"template": {"spec": spec}}}));
    }

    fn image(&mut self, image: &str) {
        self.template(&json!({"containers": [{"name": "c", "image": image}]}));
    }

    fn writes(&self) -> Vec<Write> {
        reconcile(&Observed {
            set: self.set.clone(),
            nodes: self.nodes.clone(),
            pods: self.pods.clone(),
            revisions: self.revisions.clone(),
            is_behind: false,
            now: NOW,
        })
    }

    /// Makes the writes; what it did to pods is told by their nodes.
    fn act(&mut self) -> Vec<String> {
        let mut told = Vec::new();
        for write in self.writes() {
            match write {
                Write::Create(mut object) if object["kind"] == "Pod" => {
                    self.made += 1;
                    object["metadata"]["name"] = format!("log-{}", self.made).into();
                    object["metadata"]["uid"] = self.made.to_string().into();
                    let pod: Arc<Pod> = Arc::new(from_value(object).expect("a Pod"));
                    told.push(format!("+{}", nodes::of(&pod)));
                    self.pods.push(pod);
                }
                Write::Create(object) => self.revisions.push(from_value(object).expect("a revision")),
                Write::UpdateStatus(object) => self.set = from_value(object).expect("a DaemonSet"),
                Write::Delete(target, ..) if target.kind == "Pod" => {
                    let is_it = |pod: &&mut Arc<Pod>| pod.metadata.name.as_ref() == Some(&target.name);
                    let pod = self.pods.iter_mut().find(is_it).expect("there");
                    told.push(format!("-{}", nodes::of(pod)));
                    let mut going = Pod::clone(pod);
                    going.metadata.deletion_timestamp = Some(Time(jiff::Timestamp::UNIX_EPOCH));
                    *pod = Arc::new(going);
                }
                other => panic!("unexpected {other:?}"),
            }
        }
        told.sort();
        told
    }

    /// Pods that were told to end are gone, the others run; those of the image `broken` are never ready.
    fn settle(&mut self) {
        self.pods.retain(|pod| !is_deleting(&pod.metadata));
        for pod in &mut self.pods {
            let is_broken = pod.spec.as_ref().is_some_and(|spec| spec.containers[0].image.as_deref() == Some("broken"));
            let ready = json!([{"type": "Ready", "status": if is_broken { "False" } else { "True" },
                "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
            let node = nodes::of(pod).to_owned();
            *pod = merged(
                &**pod,
                &json!({"spec": {"nodeName": node}, "status": {"phase": "Running", "conditions": ready}}),
            );
        }
    }

    fn serving(&self) -> usize {
        let up = |node: &&Arc<Node>| {
            let name = node.metadata.name.as_deref().unwrap_or("");
            let mut on = self.pods.iter().filter(|pod| nodes::of(pod) == name && !is_deleting(&pod.metadata));
            on.any(|pod| ready_since(pod).is_some())
        };
        self.nodes.iter().filter(up).count()
    }

    fn run(&mut self) -> Vec<String> {
        let mut steps = Vec::new();
        for _ in 0..60 {
            if self.writes().is_empty() {
                return steps;
            }
            let told = self.act();
            if !told.is_empty() {
                steps.push(told.join(" "));
            }
            self.settle();
        }
        panic!("no rest: {steps:?}");
    }
}

#[test]
fn each_node_has_a_pod() {
    let mut world = World::new(2, &json!({}));
    assert_eq!(world.run(), ["+n0 +n1"]);
    let pod = json(&*world.pods[0]);
    let keys = |pod: &Value| pod["spec"]["tolerations"].as_array().map_or(0, Vec::len);
    assert_eq!((keys(&pod), &pod["metadata"]["labels"][HASH]), (6, &json!(history::label(&world.revisions[0], HASH))));
    world.nodes.push(node(
        "n2",
        &json!({"spec": {"unschedulable": true, "taints": [
        {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}]}}),
    ));
    assert_eq!(world.run(), ["+n2"]);
    let status = world.set.status.clone().expect("a status");
    assert_eq!((status.desired_number_scheduled, status.number_ready, status.number_available), (3, 3, Some(3)));
    assert_eq!((status.updated_number_scheduled, status.number_unavailable), (Some(3), None));
}

#[test]
fn nodes_are_chosen_by_label_affinity_and_taint() {
    let fit = |spec: Value, taint: &str| {
        let mut world = World::new(0, &json!({}));
        world.template(&spec);
        let taints = if taint.is_empty() { json!([]) } else { json!([{"key": "gpu", "effect": taint}]) };
        nodes::fit(
            &world.set,
            &nodes::tolerations(&world.set),
            &node("n", &json!({"metadata": {"labels": {"cores": "8"}}, "spec": {"taints": taints}})),
        )
    };
    let near = |key: &str, operator: &str, value: &str| {
        let term = json!({"matchExpressions": [{"key": key, "operator": operator, "values": [value]}]});
        let required = json!({"nodeSelectorTerms": [term]});
        fit(json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}}), "")
    };
    assert_eq!([fit(json!({}), ""), fit(json!({}), "PreferNoSchedule")], [Fit::Wanted; 2]);
    assert_eq!(fit(json!({"nodeSelector": {"disk": "hdd"}}), ""), Fit::Unfit);
    assert_eq!(fit(json!({"nodeSelector": {"disk": "ssd"}}), "NoSchedule"), Fit::Tolerated);
    assert_eq!(fit(json!({}), "NoExecute"), Fit::Unfit);
    assert_eq!(fit(json!({"tolerations": [{"operator": "Exists"}]}), "NoExecute"), Fit::Wanted);
    assert_eq!([near("cores", "Gt", "4"), near("cores", "Lt", "4")], [Fit::Wanted, Fit::Unfit]);
    assert_eq!([near("disk", "In", "ssd"), near("disk", "NotIn", "ssd")], [Fit::Wanted, Fit::Unfit]);
}

#[test]
fn pods_leave_nodes_that_are_not_theirs_any_more() {
    let mut world = World::new(3, &json!({}));
    world.run();
    world.nodes[1] = node("n1", &json!({"spec": {"taints": [{"key": "x", "effect": "NoExecute"}]}}));
    world.nodes[2] = node("n2", &json!({"spec": {"taints": [{"key": "x", "effect": "NoSchedule"}]}}));
    assert_eq!(world.run(), ["-n1"]);
    assert_eq!(world.set.status.clone().map(|status| status.number_misscheduled), Some(1), "n2 keeps its own");
}

#[test]
fn an_update_replaces_as_many_as_may_be_missing() {
    let mut world = World::new(4, &json!({"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "50%"}}));
    world.run();
    world.image("2");
    assert_eq!(world.run(), ["-n0 -n1", "+n0 +n1", "-n2 -n3", "+n2 +n3"]);
    world.image("broken");
    assert_eq!(world.run(), ["-n0 -n1", "+n0 +n1"]);
    assert_eq!(world.serving(), 2);
    // What is broken goes first.
    world.image("3");
    assert_eq!(world.run()[0], "-n0 -n1");
    assert_eq!(world.serving(), 4);
}

#[test]
fn under_a_surge_the_next_comes_before_the_last_goes() {
    let surge = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}});
    let mut world = World::new(2, &surge);
    world.run();
    world.image("2");
    assert_eq!(world.run(), ["+n0", "-n0", "+n1", "-n1"]);
    world.image("broken");
    assert_eq!(world.run(), ["+n0"]);
    assert_eq!(world.serving(), 2);
}

#[test]
fn a_node_that_takes_no_new_pod_holds_up_no_surge() {
    let mut world = World::new(2, &json!({"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}}));
    world.run();
    world.nodes[0] = node("n0", &json!({"spec": {"taints": [{"key": "x", "effect": "NoSchedule"}]}}));
    assert!(world.run().is_empty());
    world.image("2");
    assert_eq!(world.run(), ["+n1 -n0", "-n1"]);
}

#[test]
fn who_updates_by_deletion_deletes() {
    let mut world = World::new(2, &json!({"type": "OnDelete"}));
    world.run();
    world.image("2");
    assert!(world.run().is_empty());
    world.pods.remove(0);
    assert_eq!(world.run(), ["+n0"]);
    assert_eq!(world.set.status.clone().and_then(|status| status.updated_number_scheduled), Some(1));
}

#[test]
fn a_pod_that_ended_is_replaced_after_a_while() {
    let mut world = World::new(1, &json!({}));
    world.run();
    let ended = |at: i64| {
        let at = jiff::Timestamp::from_second(at).expect("a time").to_string();
        json!({"status": {"phase": "Failed", "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": at}]}})
    };
    world.pods[0] = merged(&*world.pods[0], &ended(NOW - 1));
    assert!(world.act().is_empty());
    world.pods[0] = merged(&*world.pods[0], &ended(NOW - ENDED_STAYS));
    assert_eq!(world.act(), ["-n0"]);
}

/// D3.
#[test]
fn who_is_behind_does_nothing_but_tell() {
    let world = World::new(1, &json!({}));
    let observed = Observed {
        set: world.set.clone(),
        nodes: world.nodes.clone(),
        pods: Vec::new(),
        revisions: Vec::new(),
        is_behind: true,
        now: NOW,
    };
    let is_pod = |write: &Write| matches!(write, Write::Create(object) if object["kind"] == "Pod");
    assert!(!reconcile(&observed).iter().any(is_pod));
}

proptest! {
    /// D1, D2.
    #[test]
    fn an_update_keeps_its_bounds(nodes in 1..7_usize, surge in 0..3_usize, unavailable in 0..3_usize) {
        let mut world = World::new(nodes, &json!({"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}));
        world.run();
        world.image("2");
        let least = if surge > 0 { nodes } else { nodes - unavailable.max(1).min(nodes) };
        while !world.writes().is_empty() {
            world.act();
            prop_assert!(world.serving() >= least);
            prop_assert!(world.pods.len() <= nodes + surge);
            world.settle();
        }
        let image = |pod: &Arc<Pod>| pod.spec.as_ref().and_then(|spec| spec.containers[0].image.clone());
        prop_assert_eq!(world.pods.iter().filter_map(image).collect::<Vec<_>>(), vec!["2"; nodes]);
    }
}
