use super::*;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use proptest::prelude::*;
use serde_json::from_value;

use crate::write::json as tree;

const NOW: i64 = 1_800_000_000;

/// What there is of a namespace; writes happen at once, but for the end of pods.
struct World {
    set: Arc<StatefulSet>,
    pods: Vec<Arc<Pod>>,
    revisions: Vec<Arc<ControllerRevision>>,
    claims: Vec<Arc<PersistentVolumeClaim>>,
    made: u64,
    /// Images whose pods never are ready.
    broken: &'static str,
}

fn merged<K: serde::Serialize + serde::de::DeserializeOwned>(object: &K, patch: &Value) -> Arc<K> {
    let mut object = tree(object);
    api::merge::merge_patch(&mut object, patch);
    Arc::new(from_value(object).expect("the same kind"))
}

fn name(metadata: &k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta) -> &str {
    metadata.name.as_deref().unwrap_or("")
}

impl World {
    fn new(spec: &Value) -> Self {
        let set = json!({"metadata": {"name": "db", "namespace": "a", "uid": "set", "generation": 1}, "spec": {
            "replicas": 3, "serviceName": "dbs", "selector": {"matchLabels": {"app": "db"}},
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}},
            "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "c", "image": "1"}]}}}});
        let set: StatefulSet = from_value(set).expect("a StatefulSet");
        let set = merged(&set, &json!({"spec": spec}));
        Self { set, pods: Vec::new(), revisions: Vec::new(), claims: Vec::new(), made: 0, broken: "broken" }
    }

    fn change(&mut self, spec: &Value) {
        self.set = merged(&*self.set, &json!({"spec": spec}));
    }

    fn image(&mut self, image: &str) {
        self.change(&json!({"template": {"spec": {"containers": [{"name": "c", "image": image}]}}}));
    }

    fn observed(&self) -> Observed {
        let mut revisions = self.revisions.clone();
        revisions.iter_mut().for_each(|one| history::trim_data(Arc::make_mut(one)));
        Observed { set: self.set.clone(), pods: self.pods.clone(), revisions, claims: self.claims.clone(), now: NOW }
    }

    fn writes(&self) -> Vec<Write> {
        reconcile(&self.observed())
    }

    fn create(&mut self, object: &Value) {
        self.made += 1;
        let mut object = object.clone();
        object["metadata"]["uid"] = format!("u{}", self.made).into();
        match object["kind"].as_str() {
            Some("Pod") => {
                let pod: Pod = from_value(object).expect("a Pod");
                assert!(!self.pods.iter().any(|other| name(&other.metadata) == name(&pod.metadata)), "S1");
                self.pods.push(merged(&pod, &json!({"status": {"phase": "Pending"}})));
            }
            Some("ControllerRevision") => self.revisions.push(from_value(object).expect("a revision")),
            _ => self.claims.push(from_value(object).expect("a claim")),
        }
    }

    /// Makes the writes; what it did to pods is told.
    fn act(&mut self) -> Vec<String> {
        let mut told = Vec::new();
        for write in self.writes() {
            match write {
                Write::Create(object) => {
                    if object["kind"] == "Pod" {
                        told.push(format!("+{}", object["metadata"]["name"].as_str().unwrap_or("")));
                    }
                    self.create(&object);
                }
                Write::UpdateStatus(object) => self.set = from_value(object).expect("a StatefulSet"),
                Write::Delete(target, ..) if target.kind == "Pod" => {
                    told.push(format!("-{}", target.name));
                    let pod = self.pods.iter_mut().find(|pod| name(&pod.metadata) == target.name).expect("there");
                    let mut going = Pod::clone(pod);
                    going.metadata.deletion_timestamp = Some(Time(jiff::Timestamp::UNIX_EPOCH));
                    *pod = Arc::new(going);
                }
                Write::Delete(target, ..) => self.revisions.retain(|revision| name(&revision.metadata) != target.name),
                Write::Patch(target, patch) if target.kind == "ControllerRevision" => {
                    let revision = self.revisions.iter_mut().find(|one| name(&one.metadata) == target.name);
                    let revision = revision.expect("there");
                    *revision = merged(&**revision, &patch);
                }
                Write::Patch(target, patch) if target.kind == "PersistentVolumeClaim" => {
                    let claim = self.claims.iter_mut().find(|one| name(&one.metadata) == target.name).expect("there");
                    *claim = merged(&**claim, &patch);
                }
                other => panic!("unexpected {other:?}"),
            }
        }
        told
    }

    /// Pods that were told to end are gone, the others run.
    fn settle(&mut self) {
        self.pods.retain(|pod| !is_deleting(&pod.metadata));
        for pod in &mut self.pods {
            let image = pod.spec.as_ref().and_then(|spec| spec.containers[0].image.as_deref());
            let ready = if image == Some(self.broken) { "False" } else { "True" };
            let conditions = json!([{"type": "Ready", "status": ready, "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
            *pod = merged(&**pod, &json!({"status": {"phase": "Running", "conditions": conditions}}));
        }
    }

    /// Until nothing is to be done.
    fn run(&mut self) -> Vec<String> {
        let mut steps = Vec::new();
        self.settle();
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

    fn images(&self) -> Vec<String> {
        let image = |pod: &Arc<Pod>| pod.spec.as_ref().and_then(|spec| spec.containers[0].image.clone());
        let mut images: Vec<_> = self.pods.iter().map(|pod| (name(&pod.metadata), image(pod))).collect();
        images.sort();
        images.into_iter().map(|(name, image)| format!("{name}={}", image.unwrap_or_default())).collect()
    }
}

#[test]
fn pods_come_in_order_and_go_in_reverse() {
    let mut world = World::new(&json!({}));
    assert_eq!(world.run(), ["+db-0", "+db-1", "+db-2"]);
    let pod = tree(&*world.pods[1]);
    let labels = json!({"app": "db", POD_NAME: "db-1", POD_INDEX: "1", REVISION: name(&world.revisions[0].metadata)});
    assert_eq!((&pod["metadata"]["labels"], &pod["spec"]["hostname"]), (&labels, &json!("db-1")));
    assert_eq!([&pod["spec"]["subdomain"], &pod["metadata"]["generateName"]], ["dbs", "db-"]);
    world.change(&json!({"replicas": 1}));
    assert_eq!(world.run(), ["-db-2", "-db-1"]);
    let status = world.set.status.clone().expect("a status");
    assert_eq!((status.replicas, status.ready_replicas, status.available_replicas), (1, Some(1), Some(1)));
}

#[test]
fn parallel_pods_wait_for_nobody() {
    let mut world = World::new(&json!({"podManagementPolicy": "Parallel", "ordinals": {"start": 5}}));
    assert_eq!(world.run(), ["+db-5 +db-6 +db-7"]);
    world.change(&json!({"replicas": 0}));
    assert_eq!(world.run(), ["-db-7 -db-6 -db-5"]);
}

#[test]
fn an_update_goes_from_the_highest_down_to_the_partition() {
    let mut world = World::new(&json!({"updateStrategy": {"rollingUpdate": {"partition": 1}}}));
    world.run();
    world.image("2");
    assert_eq!(world.run(), ["-db-2", "+db-2", "-db-1", "+db-1"]);
    assert_eq!(world.images(), ["db-0=1", "db-1=2", "db-2=2"]);
    // What the partition keeps comes back as it was.
    world.pods.retain(|pod| name(&pod.metadata) != "db-0");
    assert_eq!(world.run(), ["+db-0"]);
    assert_eq!(world.images()[0], "db-0=1");
    let status = |world: &World| world.set.status.clone().expect("a status");
    assert_ne!(status(&world).current_revision, status(&world).update_revision);
    world.change(&json!({"updateStrategy": {"rollingUpdate": {"partition": 0, "maxUnavailable": 2}}}));
    assert_eq!(world.run(), ["-db-0", "+db-0"]);
    assert_eq!(status(&world).current_revision, status(&world).update_revision);
    world.image("3");
    assert_eq!(world.run(), ["-db-2 -db-1", "+db-1", "+db-2", "-db-0", "+db-0"]);
}

#[test]
fn who_updates_by_deletion_deletes() {
    let mut world = World::new(&json!({"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}}));
    world.run();
    world.image("2");
    assert!(world.run().is_empty());
    world.pods.retain(|pod| name(&pod.metadata) != "db-1");
    assert_eq!(world.run(), ["+db-1"]);
    assert_eq!(world.images(), ["db-0=1", "db-1=2", "db-2=1"]);
}

/// H1 of `history`; old revisions go beyond the limit.
#[test]
fn to_go_back_makes_the_old_revision_the_newest() {
    let mut world = World::new(&json!({"revisionHistoryLimit": 1}));
    world.run();
    let first = world.revisions[0].clone();
    world.image("2");
    world.run();
    let undo = first.data.as_ref().expect("data").0.clone();
    assert_eq!(undo.pointer("/spec/template/$patch"), Some(&json!("replace")));
    world.image("1");
    world.run();
    let numbers = |world: &World| {
        let mut all: Vec<_> = world.revisions.iter().map(|r| (r.revision, name(&r.metadata).to_owned())).collect();
        all.sort();
        all
    };
    let now = numbers(&world);
    assert_eq!((now.len(), now[1].0, now[1].1.as_str()), (2, 3, name(&first.metadata)));
    world.image("3");
    world.run();
    assert_eq!(numbers(&world).iter().map(|(number, _)| *number).collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn claims_outlive_pods_unless_the_policy_says_otherwise() {
    let template = json!({"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}});
    let mut world = World::new(&json!({"volumeClaimTemplates": [template], "replicas": 2}));
    world.run();
    let names = |world: &World| world.claims.iter().map(|one| name(&one.metadata).to_owned()).collect::<Vec<_>>();
    assert_eq!(names(&world), ["data-db-0", "data-db-1"]);
    let volume = tree(&*world.pods[1])["spec"]["volumes"][0].clone();
    assert_eq!(volume, json!({"name": "data", "persistentVolumeClaim": {"claimName": "data-db-1"}}));
    world.change(&json!({"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete", "whenScaled": "Delete"}}));
    world.run();
    let owner = |world: &World, index: usize| {
        let owners = world.claims[index].metadata.owner_references.clone().unwrap_or_default();
        owners.into_iter().map(|owner| format!("{} {}", owner.kind, owner.name)).collect::<Vec<_>>()
    };
    assert_eq!(owner(&world, 1), ["StatefulSet db"]);
    world.change(&json!({"replicas": 1}));
    assert_eq!(world.run(), ["-db-1"]);
    assert_eq!((owner(&world, 0), owner(&world, 1)), (vec!["StatefulSet db".into()], vec!["Pod db-1".to_owned()]));
    // S4: the claim goes with the pod that had it; a new pod waits for that.
    world.change(&json!({"replicas": 2}));
    assert!(world.run().is_empty());
    world.claims.pop();
    assert_eq!(world.run(), ["+db-1"]);
    assert_eq!(names(&world), ["data-db-0", "data-db-1"]);
}

#[test]
fn a_pod_that_ended_is_replaced_once_it_is_gone() {
    let mut world = World::new(&json!({"replicas": 1}));
    world.run();
    world.pods[0] = merged(&*world.pods[0], &json!({"status": {"phase": "Failed"}}));
    assert_eq!(world.act(), ["-db-0"]);
    assert_eq!(world.act(), Vec::<String>::new(), "S1");
    world.settle();
    assert_eq!(world.act(), ["+db-0"]);
}

/// A set of one pod that has so many claims.
fn with_claims(count: usize) -> World {
    let templates: Value = (0..count).map(|n| json!({"metadata": {"name": format!("c{n}")}})).collect();
    World::new(&json!({"replicas": 1, "volumeClaimTemplates": templates}))
}

#[test]
fn a_pod_comes_after_the_last_of_its_claims() {
    for (count, looks) in [(2, 1), (BURST_MAX - 1, 1), (BURST_MAX, 2), (2 * BURST_MAX + 1, 3)] {
        let mut world = with_claims(count);
        for left in (0..looks).rev() {
            // Nothing else has a set looked at when its claims have come.
            let again = next_look(&world.observed(), &world.writes());
            assert_eq!((world.act().len(), again), if left == 0 { (1, None) } else { (0, Some(1)) }, "{count} claims");
        }
        assert_eq!(world.claims.len(), count);
    }
}

#[test]
fn templates_are_not_searched_for_each_claim() {
    let mut world = with_claims(20_000);
    let once = |world: &World| {
        let began = std::time::Instant::now();
        world.writes();
        began.elapsed()
    };
    // On a busy machine any one run may be held up.
    let timed = |world: &World| (0..3).map(|_| once(world)).min().expect("a run");
    let without = timed(&world);
    for n in 0..20_000 {
        world.create(&json!({"metadata": {"name": format!("c{n}-db-0")}}));
    }
    let with = timed(&world);
    assert!(with < 10 * without, "{with:?} with its claims, {without:?} without");
}

#[test]
fn names_say_which_pod_it_is() {
    let set = World::new(&json!({})).set;
    let ordinals = ["db-0", "db-10", "db-01", "db-", "db-x", "dbx-1", "db--1", "db-99999999999"];
    assert_eq!(ordinals.map(|name| ordinal(&set, name)), [Some(0), Some(10), None, None, None, None, None, None]);
}

proptest! {
    /// S1 to S3, whatever is asked for and in whatever order: the world itself refuses a second pod of a name.
    #[test]
    fn any_history_comes_to_rest_with_what_was_asked_for(
        parallel: bool,
        steps in proptest::collection::vec((0..5_i64, 0..3_i64, 0..4_i64, 1..3_i64, 0..3_usize), 1..6),
    ) {
        let policy = if parallel { "Parallel" } else { "OrderedReady" };
        let mut world = World::new(&json!({"podManagementPolicy": policy}));
        for (replicas, start, image, unavailable, acts) in steps {
            world.change(&json!({"replicas": replicas, "ordinals": {"start": start},
                "updateStrategy": {"rollingUpdate": {"maxUnavailable": unavailable}}}));
            world.image(&image.to_string());
            for _ in 0..acts {
                let told = world.act();
                let count = |what: char| told.iter().filter(|one| one.starts_with(what)).count();
                prop_assert!(parallel || count('+') <= 1, "S2: {told:?}");
                prop_assert!(parallel || i64::try_from(count('-')).is_ok_and(|ended| ended <= unavailable), "S3: {told:?}");
            }
            world.run();
            let wanted: Vec<String> = (start..start + replicas).map(|ordinal| format!("db-{ordinal}={image}")).collect();
            prop_assert_eq!(world.images(), wanted);
        }
    }
}
