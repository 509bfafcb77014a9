use super::*;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use proptest::prelude::*;
use serde_json::from_value;

use crate::write::json as tree;

/// A Job and its pods; writes happen at once, and finalizers hold what is deleted.
struct World {
    job: Arc<Job>,
    pods: Vec<Arc<Pod>>,
    made: usize,
    now: i64,
    wait: Option<i64>,
    /// Their reasons.
    events: Vec<Value>,
}

fn merged<K: serde::Serialize + serde::de::DeserializeOwned>(object: &K, patch: &Value) -> Arc<K> {
    let mut object = tree(object);
    api::merge::merge_patch(&mut object, patch);
    Arc::new(from_value(object).expect("the same kind"))
}

impl World {
    fn new(spec: &Value) -> Self {
        let job = json!({"metadata": {"name": "sum", "namespace": "a", "uid": "job", "generation": 1, "resourceVersion": "1"},
            "spec": {"parallelism": 1, "completions": 1, "backoffLimit": 6, "selector": {"matchLabels": {"uid": "job"}},
            "template": {"metadata": {"labels": {"uid": "job"}}, "spec": {"restartPolicy": "Never", "containers": [{"name": "c"}]}}}});
        let job: Job = from_value(job).expect("a Job");
        Self {
            job: merged(&job, &json!({"spec": spec})),
            pods: Vec::new(),
            made: 0,
            now: 1_800_000_000,
            wait: None,
            events: Vec::new(),
        }
    }

    fn change(&mut self, spec: &Value) {
        self.job = merged(&*self.job, &json!({"spec": spec}));
    }

    fn writes(&mut self) -> Vec<Write> {
        let observed = Observed { job: self.job.clone(), pods: self.pods.clone(), is_behind: false, now: self.now };
        let (writes, wait) = reconcile(&observed);
        self.wait = wait;
        crate::write::flat(&writes).into_iter().cloned().collect()
    }

    fn apply(&mut self, write: Write) {
        let place =
            |pods: &[Arc<Pod>], name: &str| pods.iter().position(|pod| pod.metadata.name.as_deref() == Some(name));
        match write {
            Write::Create(event) if event["kind"] == "Event" => self.events.push(event["reason"].clone()),
            Write::Create(mut pod) => {
                self.made += 1;
                let name = format!("{}{}", pod["metadata"]["generateName"].as_str().unwrap_or(""), self.made);
                pod["metadata"]["name"] = name.into();
                pod["metadata"]["uid"] = self.made.to_string().into();
                pod["status"] = json!({"phase": "Running"});
                self.pods.push(Arc::new(from_value(pod).expect("a Pod")));
            }
            Write::UpdateStatus(job) => {
                let version =
                    self.job.metadata.resource_version.as_ref().and_then(|v| v.parse::<u64>().ok()).unwrap_or(0);
                self.job = from_value(job).expect("a Job");
                self.job = merged(&*self.job, &json!({"metadata": {"resourceVersion": (version + 1).to_string()}}));
            }
            Write::Patch(target, patch) => {
                let Some(at) = place(&self.pods, &target.name) else { return };
                self.pods[at] = merged(&*self.pods[at], &patch);
            }
            Write::Delete(target, ..) => {
                let Some(at) = place(&self.pods, &target.name) else { return };
                let mut pod = Pod::clone(&self.pods[at]);
                pod.metadata.deletion_timestamp = Some(Time(jiff::Timestamp::UNIX_EPOCH));
                self.pods[at] = Arc::new(pod);
            }
            Write::Confirm(..) => {}
            Write::ConfirmAt(_, _, version) => assert_eq!(Some(version), self.job.metadata.resource_version, "J2"),
            other => panic!("unexpected {other:?}"),
        }
        self.pods.retain(|pod| !is_deleting(&pod.metadata) || is_tracked(pod));
    }

    /// Works until nothing is to be done now.
    fn rest(&mut self) {
        for _ in 0..40 {
            let writes = self.writes();
            if writes.is_empty() {
                return;
            }
            writes.into_iter().for_each(|write| self.apply(write));
        }
        panic!("no rest: {:?}", self.job.status);
    }

    fn active(&self) -> Vec<Option<i32>> {
        let mut active: Vec<_> = self.pods.iter().filter(|pod| is_active(pod)).map(|pod| index_of(pod)).collect();
        active.sort();
        active
    }

    /// Ends the first active pod, of an index if one is given.
    fn end(&mut self, index: Option<i32>, code: i32) {
        let is_it = |pod: &Arc<Pod>| is_active(pod) && (index.is_none() || index_of(pod) == index);
        let at = self.pods.iter().position(is_it).expect("an active pod");
        let ended = jiff::Timestamp::from_second(self.now).expect("a time").to_string();
        let phase = if code == 0 { "Succeeded" } else { "Failed" };
        let state = json!({"terminated": {"exitCode": code, "finishedAt": ended}});
        let container =
            json!({"name": "c", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
        self.pods[at] = merged(&*self.pods[at], &json!({"status": {"phase": phase, "containerStatuses": [container]}}));
        self.rest();
    }

    /// Waits as long as it was told to.
    fn pass(&mut self) -> i64 {
        let wait = self.wait.expect("something to wait for");
        self.now += wait;
        self.rest();
        wait
    }

    fn status(&self) -> Value {
        tree(&self.job.status)
    }

    /// Succeeded, failed, and the conditions that hold, with their reasons.
    fn told(&self) -> String {
        let status = self.status();
        let all = status["conditions"].as_array().into_iter().flatten().filter(|one| one["status"] == "True");
        let all: Vec<String> = all.map(|one| format!("{}/{}", one["type"], one["reason"]).replace('"', "")).collect();
        let count = |field: &str| status[field].as_i64().unwrap_or(0);
        format!("{} {} {}", count("succeeded"), count("failed"), all.join(" ")).trim().to_owned()
    }
}

const COMPLETE: &str = "SuccessCriteriaMet/CompletionsReached Complete/CompletionsReached";

#[test]
fn as_many_pods_run_as_are_still_to_succeed() {
    let mut world = World::new(&json!({"parallelism": 2, "completions": 3}));
    world.rest();
    assert_eq!((world.active().len(), &world.status()["active"]), (2, &json!(2)));
    world.end(None, 0);
    assert_eq!((world.active().len(), world.told()), (2, "1 0".to_owned()));
    world.end(None, 0);
    assert_eq!(world.active().len(), 1);
    world.end(None, 0);
    assert_eq!(world.told(), format!("3 0 {COMPLETE}"));
    assert!(world.status()["completionTime"].is_string() && !world.pods.iter().any(|pod| is_tracked(pod)));
}

/// A namespace that ends takes no new pod, and doesn't end before the last is let go.
#[test]
fn a_pod_is_counted_and_let_go_though_the_next_is_refused() {
    let mut world = World::new(&json!({"completions": 3}));
    world.rest();
    let pods = vec![merged(&*world.pods[0], &json!({"status": {"phase": "Succeeded"}}))];
    let (writes, _) = reconcile(&Observed { job: world.job, pods, is_behind: false, now: world.now });
    assert!(matches!(writes[..], [Write::Apart(_), Write::UpdateStatus(_), Write::Patch(..)]), "{writes:?}");
}

#[test]
fn without_completions_one_success_is_enough() {
    let mut world = World::new(&json!({"parallelism": 2, "completions": null}));
    world.rest();
    world.end(None, 0);
    assert_eq!((world.active().len(), world.told()), (1, "1 0".to_owned()));
    world.end(None, 1);
    assert_eq!(world.told(), format!("1 1 {COMPLETE}"));
}

#[test]
fn it_tries_again_later_and_later_until_the_limit() {
    let mut world = World::new(&json!({"backoffLimit": 2}));
    world.rest();
    world.end(None, 1);
    assert!(world.active().is_empty());
    assert_eq!(world.pass(), 10);
    world.end(None, 1);
    assert_eq!(world.pass(), 20);
    world.end(None, 1);
    assert_eq!(world.told(), "0 3 FailureTarget/BackoffLimitExceeded Failed/BackoffLimitExceeded");
}

#[test]
fn who_takes_too_long_has_failed_with_all_that_runs() {
    let mut world = World::new(&json!({"parallelism": 2, "completions": 2, "activeDeadlineSeconds": 60}));
    world.rest();
    assert_eq!(world.pass(), 60);
    assert_eq!(world.told(), "0 2 FailureTarget/DeadlineExceeded Failed/DeadlineExceeded");
    assert!(world.pods.is_empty());
}

#[test]
fn a_suspended_job_has_no_pods_and_none_of_them_failed() {
    let mut world = World::new(&json!({"suspend": true, "activeDeadlineSeconds": 60}));
    world.rest();
    assert_eq!((world.told().as_str(), &world.status()["startTime"]), ("0 0 Suspended/JobSuspended", &Value::Null));
    world.change(&json!({"suspend": false}));
    world.now += 100;
    world.rest();
    assert_eq!((world.active().len(), world.wait, world.told().as_str()), (1, Some(60), "0 0"));
    world.change(&json!({"suspend": true}));
    world.rest();
    assert_eq!((world.pods.len(), world.told().as_str()), (0, "0 0 Suspended/JobSuspended"));
    assert_eq!(world.events, ["Suspended", "Resumed", "Suspended"]);
}

#[test]
fn a_pod_that_is_adopted_is_counted_and_its_work_not_done_again() {
    let mut world = World::new(&json!({}));
    world.rest();
    world.pods[0] = merged(&*world.pods[0], &json!({"metadata": {"ownerReferences": null, "finalizers": null}}));
    world.rest();
    world.end(None, 0);
    assert!(ended_at(&world.job).is_some() && world.made == 1, "{}", world.status());
}

#[test]
fn a_resumed_job_has_all_its_time_again() {
    // Another controller may have left the time of the first start.
    for started in [json!("2026-01-01T00:00:00Z"), Value::Null] {
        let mut world = World::new(&json!({"activeDeadlineSeconds": 60}));
        world.rest();
        world.change(&json!({"suspend": true}));
        world.rest();
        let while_suspended = world.status()["startTime"].clone();
        world.job = merged(&*world.job, &json!({"spec": {"suspend": false}, "status": {"startTime": started}}));
        world.now += 100;
        world.rest();
        assert_eq!((world.active().len(), world.wait, world.told().as_str()), (1, Some(60), "0 0"));
        assert_eq!(while_suspended, Value::Null);
    }
}

#[test]
fn each_index_has_a_pod_of_its_own() {
    let mut world = World::new(&json!({"completionMode": "Indexed", "parallelism": 3, "completions": 5}));
    world.rest();
    assert_eq!(world.active(), [Some(0), Some(1), Some(2)]);
    let pod = tree(&*world.pods[1]);
    assert_eq!((&pod["spec"]["hostname"], &pod["metadata"]["labels"][INDEX]), (&json!("sum-1"), &json!("1")));
    let variable = &pod["spec"]["containers"][0]["env"][0];
    let field = json!({"fieldRef": {"fieldPath": "metadata.labels['batch.kubernetes.io/job-completion-index']"}});
    assert_eq!((&variable["name"], &variable["valueFrom"]), (&json!("JOB_COMPLETION_INDEX"), &field));
    for index in [1, 2, 0] {
        world.end(Some(index), 0);
    }
    assert_eq!((world.active(), &world.status()["completedIndexes"]), (vec![Some(3), Some(4)], &json!("0-2")));
    // An elastic Job: fewer are enough, and what is beyond goes.
    world.change(&json!({"parallelism": 4, "completions": 4}));
    world.rest();
    assert_eq!(world.active(), [Some(3)]);
    world.end(Some(3), 0);
    assert_eq!((world.told(), &world.status()["completedIndexes"]), (format!("4 0 {COMPLETE}"), &json!("0-3")));
}

#[test]
fn an_index_fails_for_itself() {
    let spec = json!({"completionMode": "Indexed", "parallelism": 2, "completions": 2, "backoffLimitPerIndex": 1,
        "backoffLimit": i32::MAX});
    let mut world = World::new(&spec);
    world.rest();
    world.end(Some(0), 1);
    assert_eq!((world.active(), world.pods.len()), (vec![Some(1)], 2));
    assert_eq!(world.pass(), 10);
    assert_eq!(world.active(), [Some(0), Some(1)]);
    world.end(Some(0), 1);
    assert_eq!(world.status()["failedIndexes"], "0");
    world.end(Some(1), 0);
    assert_eq!(world.told(), "1 2 FailureTarget/FailedIndexes Failed/FailedIndexes");
    let mut world = World::new(&spec);
    world.change(&json!({"maxFailedIndexes": 0, "backoffLimitPerIndex": 0}));
    world.rest();
    world.end(Some(1), 1);
    assert_eq!(world.told(), "0 2 FailureTarget/MaxFailedIndexesExceeded Failed/MaxFailedIndexesExceeded");
}

#[test]
fn a_job_that_is_deleted_holds_no_pod_for_a_successor() {
    let mut world = World::new(&json!({"completionMode": "Indexed", "backoffLimitPerIndex": 1}));
    world.rest();
    // As the collector does it for an owner that waits in the foreground.
    world.job = merged(&*world.job, &json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}));
    world.apply(pods::delete(&world.pods[0]));
    world.rest();
    assert_eq!(world.pods, []);
}

#[test]
fn a_policy_says_what_a_failure_means() {
    let codes = |action: &str, operator: &str, code: i32| json!({"action": action, "onExitCodes": {"operator": operator, "values": [code]}});
    let policy = json!({"rules": [codes("Ignore", "In", 7), codes("FailJob", "NotIn", 1)]});
    let mut world = World::new(&json!({"backoffLimit": 0, "podFailurePolicy": policy}));
    world.rest();
    world.end(None, 7);
    assert_eq!(world.told(), "0 0");
    world.pass();
    world.end(None, 3);
    assert_eq!(world.told(), "0 1 FailureTarget/PodFailurePolicy Failed/PodFailurePolicy");
    let why = "Container c for pod a/sum-2 failed with exit code 3 matching FailJob rule at index 1";
    assert_eq!(world.status()["conditions"][0]["message"], why);
}

#[test]
fn a_policy_may_forgive_a_disruption_and_give_up_an_index() {
    let rules = json!([{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
        {"action": "FailIndex", "onExitCodes": {"operator": "In", "values": [42]}}]);
    let mut world = World::new(&json!({"completionMode": "Indexed", "parallelism": 2, "completions": 2,
        "backoffLimitPerIndex": 5, "podFailurePolicy": {"rules": rules}}));
    world.rest();
    let disrupted = json!({"status": {"conditions": [{"type": "DisruptionTarget", "status": "True"}]}});
    world.pods[0] = merged(&*world.pods[0], &disrupted);
    [0, 1].into_iter().for_each(|index| world.end(Some(index), 42));
    assert_eq!((world.told().as_str(), &world.status()["failedIndexes"]), ("0 1", &json!("1")));
}

#[test]
fn a_pod_that_is_told_to_end_is_replaced_then_or_when_it_has() {
    for (policy, told, active) in [("TerminatingOrFailed", "0 1", 1), ("Failed", "0 0", 0)] {
        let mut world = World::new(&json!({"podReplacementPolicy": policy}));
        world.rest();
        world.apply(crate::pods::delete(&world.pods[0]));
        world.rest();
        world.now += 3600;
        world.rest();
        assert_eq!((world.told().as_str(), world.active().len()), (told, active), "{policy}");
        if active == 0 {
            assert_eq!(world.status()["terminating"], 1);
            world.pods[0] = merged(&*world.pods[0], &json!({"status": {"phase": "Failed"}}));
            world.rest();
            assert_eq!((world.told().as_str(), world.active().len()), ("0 1", 1));
        }
    }
}

#[test]
fn a_policy_says_which_successes_are_enough() {
    let rule = json!({"rules": [{"succeededIndexes": "0,2-3", "succeededCount": 2}]});
    let spec = json!({"completionMode": "Indexed", "parallelism": 4, "completions": 4, "successPolicy": rule});
    let mut world = World::new(&spec);
    world.rest();
    world.end(Some(1), 0);
    world.end(Some(2), 0);
    assert_eq!(world.told(), "2 0");
    world.end(Some(0), 0);
    assert_eq!(world.told(), "3 0 SuccessCriteriaMet/SuccessPolicy Complete/SuccessPolicy");
    assert!(world.active().is_empty());
}

#[test]
fn a_job_goes_when_its_time_after_the_end_is_over() {
    let mut world = World::new(&json!({"ttlSecondsAfterFinished": 30}));
    world.rest();
    world.end(None, 0);
    assert_eq!(world.wait, Some(30));
    world.now += 30;
    assert!(matches!(world.writes().as_slice(), [Write::DeleteAt(target, ..)] if target.kind == "Job"));
}

#[test]
fn another_manager_is_left_alone() {
    let mut world = World::new(&json!({"managedBy": "example.com/kueue"}));
    assert_eq!(world.writes(), []);
}

#[test]
fn another_managers_job_goes_after_its_time_as_well() {
    let mut world = World::new(&json!({"managedBy": "example.com/kueue", "ttlSecondsAfterFinished": 30}));
    let now = jiff::Timestamp::from_second(world.now).expect("a time").to_string();
    let end = json!({"type": "Complete", "status": "True", "lastTransitionTime": now});
    world.job = merged(&*world.job, &json!({"status": {"conditions": [end]}}));
    assert_eq!((world.writes(), world.wait), (vec![], Some(30)));
    world.now += 30;
    assert!(matches!(world.writes().as_slice(), [Write::DeleteAt(target, ..)] if target.kind == "Job"));
}

#[test]
fn pods_of_a_job_that_is_gone_are_let_go() {
    let mut world = World::new(&json!({}));
    world.rest();
    assert_eq!(abandoned(Some(&world.job), "sum", &world.pods), []);
    assert!(
        matches!(abandoned(None, "sum", &world.pods).as_slice(), [Write::Patch(target, _)] if target.kind == "Pod")
    );
    assert_eq!(abandoned(None, "other", &world.pods), []);
    let mut other = Job::clone(&world.job);
    other.metadata.uid = Some("another".to_owned());
    assert_eq!(abandoned(Some(&other), "sum", &world.pods).len(), 1);
}

proptest! {
    /// J1, J3: whoever is interrupted between two writes counts each pod once.
    #[test]
    fn each_pod_is_counted_once(
        is_indexed: bool,
        parallelism in 1..4_i32,
        completions in 1..5_i32,
        steps in proptest::collection::vec((0..3_i32, 0..6_usize), 0..40),
    ) {
        let mode = if is_indexed { "Indexed" } else { "NonIndexed" };
        let spec = json!({"completionMode": mode, "parallelism": parallelism, "completions": completions, "backoffLimit": 100});
        let mut world = World::new(&spec);
        let (mut failed, mut steps) = (0, steps.into_iter());
        for _ in 0..400 {
            if ended_at(&world.job).is_some() {
                break;
            }
            let (code, limit) = steps.next().unwrap_or((0, usize::MAX));
            for write in world.writes().into_iter().take(limit) {
                world.apply(write);
            }
            world.now += 600;
            prop_assert!(world.active().len() <= usize::try_from(parallelism).unwrap_or(0));
            if let Some(at) = world.pods.iter().position(|pod| is_active(pod)) {
                let phase = if code == 0 { "Succeeded" } else { "Failed" };
                failed += i32::from(code != 0);
                world.pods[at] = merged(&*world.pods[at], &json!({"status": {"phase": phase}}));
            }
        }
        prop_assert_eq!(world.told(), format!("{completions} {failed} {COMPLETE}"));
    }
}

#[test]
fn an_index_that_has_failed_does_not_complete_as_well() {
    let mut world = World::new(&json!({"completionMode": "Indexed", "completions": 2, "backoffLimitPerIndex": 0}));
    world.rest();
    world.job = merged(&*world.job, &json!({"status": {"failedIndexes": "0"}}));
    world.end(Some(0), 0);
    assert_eq!(world.status()["completedIndexes"], Value::Null);
}

#[test]
fn a_job_that_ends_while_it_is_suspended_has_a_start() {
    let mut world = World::new(&json!({"suspend": true}));
    world.rest();
    world.job = merged(&*world.job, &json!({"status": {"succeeded": 1}}));
    world.rest();
    assert!(ended_at(&world.job).is_some() && world.status()["startTime"].is_string(), "{}", world.status());
}
