use super::*;
use serde_json::from_value;

fn deployment(spec: Value) -> Arc<Deployment> {
    let mut object = json!({"metadata": {"name": "web", "namespace": "a", "uid": "d", "generation": 1}, "spec": {
        "replicas": 4, "selector": {"matchLabels": {"app": "web"}},
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 1}},
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "i:2"}]}}}});
    for (key, value) in spec.as_object().into_iter().flatten() {
        object["spec"][key] = value.clone();
    }
    Arc::new(from_value(object).expect("a Deployment"))
}

/// The simulated world: sets appear, pods become available at once.
struct World {
    deployment: Arc<Deployment>,
    sets: Vec<Arc<ReplicaSet>>,
    made: usize,
    pods_remain: Vec<String>,
    unix: i64,
}

impl World {
    fn new(deployment: Arc<Deployment>) -> Self {
        Self { deployment, sets: Vec::new(), made: 0, pods_remain: Vec::new(), unix: 1_767_225_600 }
    }

    /// One whose first rollout is over.
    fn running(spec: Value) -> Self {
        let mut world = Self::new(deployment(spec));
        world.run("");
        world
    }

    fn change(&mut self, patch: &Value) {
        let mut tree = json(&*self.deployment);
        merge(&mut tree, patch);
        self.deployment = Arc::new(from_value(tree).expect("a Deployment"));
    }

    fn set_image(&mut self, image: &str) {
        self.change(&json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": image}]}}}}));
    }

    /// One look; the sizes after it.
    fn look(&mut self) -> Vec<i64> {
        self.writes().iter().for_each(|write| self.apply(write));
        self.sizes()
    }

    /// Scales it; the sizes after one look.
    fn scale(&mut self, replicas: i64) -> Vec<i64> {
        self.change(&json!({"spec": {"replicas": replicas}}));
        self.look()
    }

    fn writes(&self) -> Vec<Write> {
        reconcile(&Observed {
            deployment: self.deployment.clone(),
            sets: self.sets.clone(),
            pods_remain: self.pods_remain.clone(),
            now: jiff::Timestamp::from_second(self.unix).expect("a time").to_string(),
            unix: self.unix,
        })
    }

    fn apply(&mut self, write: &Write) {
        match write {
            Write::Create(object) if object["kind"] == "Event" => {}
            Write::Create(object) => {
                let mut set: ReplicaSet = from_value(object.clone()).expect("a ReplicaSet");
                self.made += 1;
                set.metadata.uid = Some(format!("rs{}", self.made));
                set.metadata.creation_timestamp = format!("2026-01-01T00:00:{:02}Z", self.made)
                    .parse()
                    .ok()
                    .map(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time);
                self.sets.push(Arc::new(set));
            }
            Write::Patch(target, patch) if target.kind == "ReplicaSet" => {
                for set in self.sets.iter_mut().filter(|s| s.metadata.name.as_ref() == Some(&target.name)) {
                    let mut tree = json(&**set);
                    merge(&mut tree, patch);
                    *set = Arc::new(from_value(tree).expect("a ReplicaSet"));
                }
            }
            Write::PatchStatus(_, patch) => {
                let mut tree = json(&*self.deployment);
                merge(&mut tree, patch);
                self.deployment = Arc::new(from_value(tree).expect("a Deployment"));
            }
            Write::UpdateStatus(object) => {
                self.deployment = Arc::new(from_value(object.clone()).expect("a Deployment"))
            }
            Write::Delete(target, ..) => self.sets.retain(|s| s.metadata.name.as_ref() != Some(&target.name)),
            other => panic!("unexpected {other:?}"),
        }
    }

    /// Every set gets the pods it asks for; those of images in `broken` never become available.
    fn settle(&mut self, broken: &str) {
        for set in &mut self.sets {
            let mut tree = json(&**set);
            let replicas = tree["spec"]["replicas"].as_i64().unwrap_or(0);
            let image = tree.pointer("/spec/template/spec/containers/0/image").and_then(Value::as_str).unwrap_or("");
            let up = if image == broken { 0 } else { replicas };
            tree["status"] = json!({"replicas": replicas, "readyReplicas": up, "availableReplicas": up});
            *set = Arc::new(from_value(tree).expect("a ReplicaSet"));
        }
    }

    fn sizes(&self) -> Vec<i64> {
        self.sets.iter().map(|s| replicas(s)).collect()
    }

    /// Runs until nothing is written; checks D1 and D2 at each step.
    fn run(&mut self, broken: &str) -> Vec<Vec<i64>> {
        let mut steps = Vec::new();
        for _ in 0..50 {
            let writes = self.writes();
            if writes.is_empty() {
                return steps;
            }
            for write in &writes {
                self.apply(write);
            }
            if steps.last() != Some(&self.sizes()) {
                steps.push(self.sizes());
            }
            let (surge, unavailable) = bounds(&self.deployment);
            let wanted = wanted(&self.deployment);
            assert!(self.sizes().iter().sum::<i64>() <= wanted + surge, "D1: {steps:?}");
            let before: i64 = self.sets.iter().map(|s| available(s).min(replicas(s))).sum();
            let was: i64 = self.sets.iter().map(|s| available(s)).sum();
            assert!(before >= (wanted - unavailable).min(was), "D2: {steps:?}");
            self.settle(broken);
        }
        panic!("no rest after 50 steps: {steps:?}");
    }
}

fn merge(target: &mut Value, patch: &Value) {
    api::merge::merge_patch(target, patch);
}

#[test]
fn a_first_rollout_goes_straight_up() {
    let mut world = World::new(deployment(json!({})));
    assert_eq!(world.run(""), [[4]]);
    let status = world.deployment.status.clone().expect("status");
    assert_eq!(status.available_replicas, Some(4));
    let progressing = existing_reason(&world, "Progressing");
    assert_eq!(progressing, "NewReplicaSetAvailable");
}

#[test]
fn the_largest_numbers_roll_out_like_any() {
    let most = i64::from(i32::MAX);
    let mut world = World::running(json!({"replicas": most, "strategy": {"rollingUpdate": {"maxSurge": most}}}));
    Arc::make_mut(&mut world.sets[0]).metadata.annotations = Some([(REVISION.into(), i64::MAX.to_string())].into());
    world.set_image("i:3");
    assert_eq!(world.run("").last(), Some(&vec![0, most]));
}

fn existing_reason(world: &World, ty: &str) -> String {
    let conditions = world.deployment.status.clone().and_then(|s| s.conditions).unwrap_or_default();
    conditions.iter().find(|c| c.type_ == ty).and_then(|c| c.reason.clone()).unwrap_or_default()
}

#[test]
fn a_rollout_moves_within_its_bounds() {
    let mut world = World::new(deployment(json!({})));
    world.run("");
    let mut tree = json(&*world.deployment);
    tree["spec"]["template"]["spec"]["containers"][0]["image"] = "i:3".into();
    world.deployment = Arc::new(from_value(tree).expect("a Deployment"));
    let steps = world.run("");
    assert_eq!(steps.last(), Some(&vec![0, 4]), "{steps:?}");
    assert_eq!(
        world.deployment.metadata.annotations.as_ref().and_then(|a| a.get(REVISION)).map(String::as_str),
        Some("2")
    );
}

#[test]
fn a_broken_image_stops_the_rollout_with_most_pods_serving() {
    let mut world = World::new(deployment(json!({})));
    world.run("");
    let mut tree = json(&*world.deployment);
    tree["spec"]["template"]["spec"]["containers"][0]["image"] = "broken".into();
    world.deployment = Arc::new(from_value(tree).expect("a Deployment"));
    let steps = world.run("broken");
    assert_eq!(steps.last(), Some(&vec![3, 2]), "{steps:?}");
}

#[test]
fn an_undo_reuses_the_old_set_under_a_new_revision() {
    let mut world = World::new(deployment(json!({})));
    world.run("");
    let original = world.deployment.spec.clone();
    let mut tree = json(&*world.deployment);
    tree["spec"]["template"]["spec"]["containers"][0]["image"] = "i:3".into();
    world.deployment = Arc::new(from_value(tree).expect("a Deployment"));
    world.run("");
    let mut back = Deployment::clone(&world.deployment);
    back.spec = original;
    world.deployment = Arc::new(back);
    let steps = world.run("");
    assert_eq!(steps.last(), Some(&vec![4, 0]), "{steps:?}");
    assert_eq!(revision(world.deployment.metadata.annotations.as_ref()), 3);
    assert_eq!(json(&*world.sets[0])["metadata"]["annotations"][HISTORY], "1");
}

#[test]
fn a_set_forgets_the_oldest_revisions_that_it_was() {
    let all = (1..=1000).fold(None, |earlier, revision| Some(history(earlier.as_ref(), revision))).expect("some");
    assert!(all.starts_with("501,502,") && all.ends_with(",999,1000"), "{all}");
}

#[test]
fn percentages_round_surge_up_and_unavailable_down() {
    let ten = |v: &str| IntOrString::String(v.to_owned());
    assert_eq!(scaled(&ten("25%"), 10, true), 3);
    assert_eq!(scaled(&ten("25%"), 10, false), 2);
    let still =
        deployment(json!({"replicas": 1, "strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": "0%"}}}));
    assert_eq!(bounds(&still), (0, 1));
}

#[test]
fn a_rollout_that_stands_still_for_too_long_says_so() {
    let mut world = World::running(json!({"progressDeadlineSeconds": 60}));
    world.set_image("broken");
    world.run("broken");
    for (later, broken, reason) in [
        (59, "broken", "ReplicaSetUpdated"),
        (1, "broken", "ProgressDeadlineExceeded"),
        (1, "", "NewReplicaSetAvailable"),
    ] {
        world.unix += later;
        world.settle(broken);
        world.run(broken);
        assert_eq!(existing_reason(&world, "Progressing"), reason);
    }
}

#[test]
fn a_paused_rollout_stays_where_it_is_and_is_never_late() {
    let mut world = World::running(json!({}));
    world.set_image("i:3");
    assert_eq!(world.look(), [4, 1]);
    world.change(&json!({"spec": {"paused": true}}));
    world.unix += 3600;
    world.run("");
    assert_eq!((world.sizes(), existing_reason(&world, "Progressing").as_str()), (vec![4, 1], "DeploymentPaused"));
    world.unix += 3600;
    world.change(&json!({"spec": {"paused": false}}));
    world.look();
    assert_eq!(existing_reason(&world, "Progressing"), "ReplicaSetUpdated");
    assert_eq!(world.run("").last(), Some(&vec![0, 4]));
}

#[test]
fn only_the_last_revisions_are_kept() {
    let mut world = World::running(json!({"revisionHistoryLimit": 1}));
    for image in ["i:3", "i:4", "i:5"] {
        world.set_image(image);
        world.run("");
    }
    let kept: Vec<i64> = world.sets.iter().map(|set| revision(set.metadata.annotations.as_ref())).collect();
    assert_eq!(kept, [3, 4]);
}

/// The example of kubernetes.io, "Proportional scaling".
#[test]
fn scaling_in_the_middle_of_a_rollout_keeps_the_proportions() {
    let strategy = json!({"rollingUpdate": {"maxSurge": 3, "maxUnavailable": 2}});
    let mut world = World::running(json!({"replicas": 10, "strategy": strategy}));
    world.set_image("broken");
    assert_eq!(world.run("broken").last(), Some(&vec![8, 5]));
    assert_eq!([15, 10, 0].map(|replicas| world.scale(replicas)), [[11, 7], [8, 5], [0, 0]]);
}

#[test]
fn the_proportions_outlast_a_scaling_that_was_half_written() {
    let strategy = json!({"rollingUpdate": {"maxSurge": 3, "maxUnavailable": 2}});
    let mut world = World::running(json!({"replicas": 10, "strategy": strategy}));
    world.set_image("broken");
    world.run("broken");
    let old = world.sets[0].clone();
    assert_eq!(world.scale(30), [20, 13]);
    world.sets[0] = old;
    assert_eq!(world.look(), [20, 13]);
}

fn recreating() -> Value {
    json!({"strategy": {"type": "Recreate"}})
}

/// D4.
#[test]
fn recreate_begins_anew_when_nothing_is_left_of_the_old() {
    let mut world = World::running(recreating());
    world.set_image("i:3");
    assert_eq!(world.look(), [0], "though none of its pods is shown");
    assert_eq!(world.look(), [0], "it says that it has some");
    world.settle("");
    world.pods_remain.extend(world.sets[0].metadata.name.clone());
    assert_eq!(world.look(), [0], "they are still ending");
    world.pods_remain.clear();
    assert_eq!(world.look(), [0, 4]);
    world.settle("");
    world.set_image("i:2");
    assert_eq!([world.look(), world.look()], [[0, 0], [0, 0]], "an undo waits as well");
    world.settle("");
    assert_eq!(world.look(), [4, 0]);
}

#[test]
fn a_rollout_that_waits_for_an_old_pod_times_out_too() {
    let mut world = World::running(recreating());
    world.set_image("i:3");
    world.pods_remain.extend(world.sets[0].metadata.name.clone());
    world.look();
    world.settle("");
    world.look();
    for (seconds, reason) in [(599, "NewReplicaSetCreated"), (1, "ProgressDeadlineExceeded")] {
        world.unix += seconds;
        world.look();
        assert_eq!(existing_reason(&world, "Progressing"), reason);
    }
}

#[test]
fn recreate_is_available_only_with_all_its_pods() {
    let mut world = World::running(recreating());
    assert_eq!(existing_reason(&world, "Available"), "MinimumReplicasAvailable");
    world.set_image("broken");
    world.look();
    world.settle("broken");
    world.run("broken");
    assert_eq!(existing_reason(&world, "Available"), "MinimumReplicasUnavailable");
}

#[test]
fn one_that_is_being_deleted_begins_no_rollout() {
    let mut world = World::running(json!({}));
    world.change(&json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}));
    world.look();
    assert_eq!(existing_reason(&world, "Progressing"), "NewReplicaSetAvailable");
}

#[test]
fn pods_that_no_set_asks_for_are_not_unavailable() {
    let mut world = World::new(deployment(json!({"paused": true})));
    world.look();
    assert_eq!(existing_reason(&world, "Available"), "MinimumReplicasUnavailable");
    assert_eq!(json(&*world.deployment)["status"].get("unavailableReplicas"), None);
}

#[test]
fn a_paused_deployment_is_scaled_whatever_its_template_says() {
    let mut world = World::running(json!({}));
    world.change(&json!({"spec": {"paused": true}}));
    world.set_image("i:3");
    assert_eq!([6, 0, 2].map(|replicas| world.scale(replicas)), [[6], [0], [2]]);
    world.change(&json!({"spec": {"paused": false}}));
    world.settle("");
    assert_eq!(world.run("").last(), Some(&vec![0, 2]));
    world.change(&json!({"spec": {"paused": true}}));
    world.set_image("i:2");
    assert_eq!(world.scale(3), [0, 3], "an undo isn't begun, and nothing surges");
}

#[test]
fn a_paused_rollout_that_is_edited_is_scaled_in_proportion() {
    let mut world = World::running(json!({}));
    world.set_image("broken");
    assert_eq!(world.run("broken").last(), Some(&vec![3, 2]));
    world.change(&json!({"spec": {"paused": true}}));
    world.set_image("i:4");
    assert_eq!([world.look(), world.scale(9)], [[3, 2], [6, 4]]);
}

#[test]
fn the_current_set_follows_what_is_said_beside_the_template() {
    const CAUSE: &str = "kubernetes.io/change-cause";
    let mut world = World::running(json!({}));
    world.set_image("i:3");
    world.run("");
    let said = |world: &World| -> Vec<Value> {
        let of = |set: Value| json!([set["metadata"]["annotations"][CAUSE], set["spec"]["minReadySeconds"]]);
        world.sets.iter().map(|set| of(json(&**set))).collect()
    };
    for (cause, seconds) in [("a fix", 5), ("the fix", 0)] {
        world.change(&json!({"metadata": {"annotations": {CAUSE: cause}}, "spec": {"minReadySeconds": seconds}}));
        world.run("");
        assert_eq!(said(&world), [json!([null, 0]), json!([cause, seconds])]);
    }
}

#[test]
fn pods_that_are_ending_are_those_of_all_sets() {
    let mut world = World::running(json!({}));
    let ending = |world: &World| world.deployment.status.as_ref().and_then(|s| s.terminating_replicas);
    assert_eq!(ending(&world), Some(0));
    world.set_image("i:3");
    world.run("");
    for set in &mut world.sets {
        Arc::make_mut(set).status.get_or_insert_default().terminating_replicas = Some(2);
    }
    world.look();
    assert_eq!(ending(&world), Some(4));
}

#[test]
fn a_name_that_is_taken_is_given_up_for_another() {
    let other = json!([{"apiVersion": "v1", "kind": "Other", "name": "o", "uid": "o", "controller": true}]);
    // A set that it selects no more, and one that is another's.
    for metadata in [json!({"ownerReferences": null, "labels": {"app": "aside"}}), json!({"ownerReferences": other})] {
        let mut world = World::running(json!({}));
        let mut taken = json(&*world.sets[0]);
        merge(&mut taken["metadata"], &metadata);
        world.sets = vec![from_value(taken).expect("a ReplicaSet")];
        assert_eq!(world.look(), [4]);
        assert_eq!(world.look(), [4, 4]);
        assert_ne!(world.sets[0].metadata.name, world.sets[1].metadata.name);
        assert_eq!(world.look(), [4, 4]);
        assert_eq!(world.deployment.status.as_ref().and_then(|status| status.collision_count), Some(1));
    }
}

#[test]
fn a_template_that_somebody_edited_in_the_set_is_put_back() {
    let world = &mut World::running(json!({}));
    let sound = json(&*world.sets[0]);
    let mut edited = sound.clone();
    edited["spec"]["template"]["spec"]["containers"][0]["image"] = "drifted".into();
    world.sets = vec![from_value(edited).expect("a ReplicaSet")];
    assert_eq!(crate::write::flat(&world.writes()), [&Write::Update(sound)]);
}

#[test]
fn an_amount_that_is_written_otherwise_rolls_nothing_out() {
    let asking = |memory: &str| {
        let container = json!({"name": "c", "image": "i:2", "resources": {"limits": {"memory": memory}}});
        json!({"template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}}})
    };
    let mut world = World::running(asking("1Gi"));
    world.change(&json!({"spec": asking("1073741824")}));
    assert_eq!(world.look(), [4]);
    world.change(&json!({"spec": asking("1G")}));
    assert_eq!(world.look().len(), 2);
}

#[test]
fn of_a_new_size_and_a_new_template_the_size_comes_first() {
    let mut world = World::running(json!({}));
    world.set_image("broken");
    assert_eq!(world.scale(10), [10]);
    world.settle("broken");
    assert_eq!(world.run("broken").last(), Some(&vec![9, 2]));
}

#[test]
fn the_longest_name_leaves_room_for_the_hash() {
    let mut world = World::new(deployment(json!({})));
    world.change(&json!({"metadata": {"name": "x".repeat(253)}}));
    assert_eq!(set_name(&world.deployment).len(), 253);
}
