//! What people are told of the pods, sets and Jobs that a workload's controller made, ended, or couldn't.
//!
//! Source: `pkg/controller/controller_utils.go` (RealPodControl), `statefulset/stateful_pod_control.go`,
//! `deployment/sync.go`, `cronjob/cronjob_controllerv2.go`, `job/job_controller.go`.

use k8s_openapi::Resource;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use crate::event::{self, Said};
use crate::write::Write;

/// Characters of an error that are told; the API allows 1024 bytes in a message.
const ERROR_MAX: usize = 240;
/// Characters that the API adds to a `generateName`.
const SUFFIX: usize = 5;

/// A workload whose controller is at work.
#[derive(Debug, Clone)]
pub struct Subject {
    by: &'static str,
    api_version: &'static str,
    kind: &'static str,
    metadata: ObjectMeta,
}

impl Subject {
    /// The workload, and its controller's name upstream.
    pub fn of<K: Resource>(by: &'static str, metadata: &ObjectMeta) -> Self {
        let ObjectMeta { name, namespace, uid, resource_version, .. } = metadata.clone();
        let metadata = ObjectMeta { name, namespace, uid, resource_version, ..ObjectMeta::default() };
        Self { by, api_version: K::API_VERSION, kind: K::KIND, metadata }
    }
}

/// Why an object wasn't made, for people. The name that the API thought up for it is left out: the next one will have
/// another, and the same error is to be the same text.
pub fn why(object: &Value, error: &str) -> String {
    let prefix = object["metadata"]["generateName"].as_str().unwrap_or("");
    let is_made_up =
        |part: &str| !prefix.is_empty() && part.strip_prefix(prefix).is_some_and(|suffix| suffix.len() == SUFFIX);
    let parts: Vec<&str> = error.split('"').map(|part| if is_made_up(part) { prefix } else { part }).collect();
    parts.join("\"").chars().take(ERROR_MAX).collect()
}

/// The event that tells of a write: the name of what was made or ended, or the error. `None` if it is of no interest.
pub fn event(subject: &Subject, write: &Write, outcome: Result<&str, &str>, now: &str) -> Option<Value> {
    let (is_new, made, kind) = match write {
        Write::Create(object) => (true, object, object["kind"].as_str()?),
        Write::Delete(target, ..) => (false, &Value::Null, target.kind.as_str()),
        Write::UpdateStatus(job) if subject.kind == "Job" && outcome.is_ok() => return end(subject, job, now),
        _ => return None,
    };
    let (reason, message) = match outcome {
        Ok(name) => done(subject, (kind, name), is_new, made)?,
        Err(error) => failed(subject, kind, is_new, made, &why(made, error))?,
    };
    Some(say(subject, outcome.is_err(), reason, &message, now))
}

fn done(subject: &Subject, of: (&str, &str), is_new: bool, made: &Value) -> Option<(&'static str, String)> {
    let (kind, name) = of;
    let (reason, done) = if is_new { ("SuccessfulCreate", "Created") } else { ("SuccessfulDelete", "Deleted") };
    match (subject.kind, kind) {
        ("StatefulSet", "Pod") => {
            let (verb, set) =
                (if is_new { "create" } else { "delete" }, subject.metadata.name.as_deref().unwrap_or(""));
            Some((reason, format!("{verb} Pod {name} in StatefulSet {set} successful")))
        }
        ("StatefulSet", "PersistentVolumeClaim") if is_new => {
            let (pod, set) = claimed_for(subject, name);
            Some((reason, format!("create Claim {name} Pod {pod} in StatefulSet {set} success")))
        }
        ("CronJob", "Job") => Some((reason, format!("{done} job {name}"))),
        ("Deployment", "ReplicaSet") => {
            let replicas = made["spec"]["replicas"].as_i64().filter(|replicas| *replicas > 0)?;
            Some(("ScalingReplicaSet", format!("Scaled up replica set {name} from 0 to {replicas}")))
        }
        (_, "Pod") => Some((reason, format!("{done} pod: {name}"))),
        _ => None,
    }
}

fn failed(subject: &Subject, kind: &str, is_new: bool, made: &Value, error: &str) -> Option<(&'static str, String)> {
    let (reason, doing) = if is_new { ("FailedCreate", "creating") } else { ("FailedDelete", "deleting") };
    match (subject.kind, kind) {
        ("StatefulSet", "PersistentVolumeClaim") => {
            let name = made["metadata"]["name"].as_str()?;
            let (pod, set) = claimed_for(subject, name);
            Some((reason, format!("create Claim {name} for Pod {pod} in StatefulSet {set} failed error: {error}")))
        }
        ("CronJob", "Job") => Some((reason, format!("Error {doing} job: {error}"))),
        ("Deployment", "ReplicaSet") => {
            is_new.then(|| ("ReplicaSetCreateError", format!("Failed to create new replica set: {error}")))
        }
        (_, "Pod") => Some((reason, format!("Error {doing}: {error}"))),
        _ => None,
    }
}

/// The names of the pod and the StatefulSet that a claim is for; its own ends with the pod's ordinal.
fn claimed_for<'a>(subject: &'a Subject, claim: &str) -> (String, &'a str) {
    let set = subject.metadata.name.as_deref().unwrap_or("");
    (format!("{set}-{}", claim.rsplit('-').next().unwrap_or("")), set)
}

/// How a Job ended: its status isn't written again after that.
fn end(subject: &Subject, job: &Value, now: &str) -> Option<Value> {
    let conditions = job["status"]["conditions"].as_array()?;
    let is = |ty: &str| conditions.iter().find(|one| one["type"] == ty && one["status"] == "True");
    if is("Complete").is_some() {
        return Some(say(subject, false, "Completed", "Job completed", now));
    }
    let failed = is("Failed")?;
    let text = |field: &str| failed[field].as_str().unwrap_or("");
    Some(say(subject, true, text("reason"), text("message"), now))
}

fn say(subject: &Subject, is_warning: bool, reason: &str, message: &str, now: &str) -> Value {
    let said = Said { by: subject.by, is_warning, reason, message, now };
    event::object((subject.api_version, subject.kind), &subject.metadata, said, "")
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
    use k8s_openapi::api::batch::v1::{CronJob, Job};
    use serde_json::json;

    use super::*;
    use crate::write::{Propagation, Target};

    fn told<K: Resource>(write: &Write, outcome: Result<&str, &str>) -> String {
        let metadata = ObjectMeta { name: Some("web".into()), uid: Some("u".into()), ..ObjectMeta::default() };
        let event = event(&Subject::of::<K>("c", &metadata), write, outcome, "now");
        event.map_or_else(String::new, |event| {
            assert_eq!((&event["involvedObject"]["uid"], &event["source"]["component"]), (&json!("u"), &json!("c")));
            let text = |field: &str| event[field].as_str().unwrap_or("").to_owned();
            format!("{} {}: {}", text("type"), text("reason"), text("message"))
        })
    }

    #[test]
    fn people_read_what_was_made_and_ended() {
        let make = |kind: &str| Write::Create(json!({"kind": kind, "spec": {"replicas": 3}}));
        let target = Target { api_version: "v1".into(), kind: "Pod".into(), namespace: "a".into(), name: "p".into() };
        let end = Write::Delete(target, "uid".into(), Propagation::Background);
        assert_eq!(told::<ReplicaSet>(&make("Pod"), Ok("p")), "Normal SuccessfulCreate: Created pod: p");
        assert_eq!(told::<ReplicaSet>(&end, Ok("p")), "Normal SuccessfulDelete: Deleted pod: p");
        let stateful = "Normal SuccessfulDelete: delete Pod p in StatefulSet web successful";
        assert_eq!(told::<StatefulSet>(&end, Ok("p")), stateful);
        assert_eq!(told::<StatefulSet>(&make("ControllerRevision"), Ok("r")), "");
        assert_eq!(told::<CronJob>(&make("Job"), Ok("j")), "Normal SuccessfulCreate: Created job j");
        let scaled = "Normal ScalingReplicaSet: Scaled up replica set s from 0 to 3";
        assert_eq!(told::<Deployment>(&make("ReplicaSet"), Ok("s")), scaled);
        let ended = |ty: &str| {
            let condition =
                json!({"type": ty, "status": "True", "reason": "BackoffLimitExceeded", "message": "too often"});
            Write::UpdateStatus(json!({"status": {"conditions": [condition]}}))
        };
        assert_eq!(told::<Job>(&ended("Complete"), Ok("")), "Normal Completed: Job completed");
        assert_eq!(told::<Job>(&ended("Failed"), Ok("")), "Warning BackoffLimitExceeded: too often");
        assert_eq!(told::<Job>(&ended("FailureTarget"), Ok("")), "");
    }

    /// No pod is made then, and nothing else says why.
    #[test]
    fn people_read_why_a_claim_of_a_set_is_refused() {
        let claim = Write::Create(json!({"kind": "PersistentVolumeClaim", "metadata": {"name": "data-web-2"}}));
        let made = "Normal SuccessfulCreate: create Claim data-web-2 Pod web-2 in StatefulSet web success";
        assert_eq!(told::<StatefulSet>(&claim, Ok("data-web-2")), made);
        let refused = "Warning FailedCreate: create Claim data-web-2 for Pod web-2 in StatefulSet web failed error: no";
        assert_eq!(told::<StatefulSet>(&claim, Err("no")), refused);
    }

    #[test]
    fn the_same_error_is_the_same_text() {
        let pod = json!({"kind": "Pod", "metadata": {"generateName": "web-"}});
        for name in ["web-x7k2p", "web-b9d4q", "web-"] {
            let error = format!("pods \"{name}\" is forbidden: exceeded quota: few");
            let said = told::<ReplicaSet>(&Write::Create(pod.clone()), Err(&error));
            assert_eq!(said, "Warning FailedCreate: Error creating: pods \"web-\" is forbidden: exceeded quota: few");
        }
    }
}
