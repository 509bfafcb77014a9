//! CronJob: makes a Job whenever its schedule falls due.
//!
//! Invariants
//!   C1  One time makes one Job: its name is the time.
//!   C2  Of times that were missed only the last is made up for, and none that is later than the deadline allows.
//!   C3  A CronJob that forbids it never has two Jobs of its schedule at once. Those made by hand don't count.
//!   C4  A time whose Job couldn't be made stays due.
//! Source: `pkg/controller/cronjob` (cronjob_controllerv2.go, utils.go).

use std::sync::Arc;

use api::cron::Schedule;
use jiff::tz::TimeZone;
use jiff::{Timestamp, Zoned};
use k8s_openapi::Resource;
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, CronJobStatus, Job};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

use crate::event::{Said, event};
use crate::job;
use crate::owner::{controlled_by, is_controlled_by, is_deleting};
use crate::write::{Propagation, Target, Write, json};

/// The annotation that says which time a Job was made for.
const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// What the controller sees of a CronJob.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The CronJob itself.
    pub cron: Arc<CronJob>,
    /// Every Job of its namespace.
    pub jobs: Vec<Arc<Job>>,
    /// Now, in seconds since the epoch.
    pub now: i64,
}

/// What is done at a time that fell due.
#[derive(Default)]
struct Due {
    writes: Vec<Write>,
    /// The Job that was made for it.
    made: Option<ObjectReference>,
    /// The time, if it is dealt with.
    time: Option<Zoned>,
}

fn name(job: &Job) -> &str {
    job.metadata.name.as_deref().unwrap_or("")
}

fn has_succeeded(job: &Job) -> bool {
    let conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| condition.type_ == "Complete" && condition.status == "True")
}

/// Whether a Job was made for a time, and not by hand. Upstream goes by the status alone, which may never have been written (C3).
fn is_scheduled(cron: &CronJob, job: &Job) -> bool {
    let mut active = cron.status.iter().flat_map(|status| status.active.iter().flatten());
    job.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(SCHEDULED))
        || active.any(|one| one.uid.is_some() && one.uid == job.metadata.uid)
}

/// Decides what to write for a CronJob. The second value is when to look again, in seconds.
pub fn reconcile(observed: &Observed) -> (Vec<Write>, Option<i64>) {
    let cron = &observed.cron;
    if is_deleting(&cron.metadata) {
        return (Vec::new(), None);
    }
    let spec = &cron.spec;
    let uid = cron.metadata.uid.as_deref().unwrap_or("");
    let own: Vec<&Arc<Job>> = observed.jobs.iter().filter(|job| is_controlled_by(&job.metadata, uid)).collect();
    let runs = |job: &&Arc<Job>| job::ended_at(job).is_none() && is_scheduled(cron, job);
    let running: Vec<&Arc<Job>> = own.iter().copied().filter(runs).collect();
    let mut writes = clean_up(spec, &own);
    // A time zone or schedule that can't be read was refused by the API.
    let zone = spec.time_zone.as_deref().map_or(Ok(TimeZone::UTC), TimeZone::get);
    let now = Timestamp::from_second(observed.now).ok().zip(zone.ok()).map(|(now, zone)| now.to_zoned(zone));
    let schedule = Schedule::read(&spec.schedule).ok().filter(|_| spec.suspend != Some(true));
    let (mut due, mut wait) = (Due::default(), None);
    if let Some((schedule, now)) = schedule.zip(now) {
        let last = last_time(cron).unwrap_or(now.timestamp()).to_zoned(now.time_zone().clone());
        if let Some(time) = missed(spec, &schedule, &last, &now) {
            // C1: a Job may be shown before the status that tells of it.
            let wanted = name_at(cron, &time);
            let is_made = own.iter().any(|job| name(job) == wanted);
            due = if is_made { Due { time: Some(time), ..Due::default() } } else { make(cron, spec, &running, &time) };
        }
        let from = due.time.as_ref().unwrap_or(&last);
        let next = match schedule {
            // It counts from the last time.
            Schedule::Every(_) => schedule.after(from).filter(|next| *next > now).or_else(|| schedule.after(&now)),
            Schedule::Clock(_) => schedule.after(&now),
        };
        wait = next.map(|next| (next.timestamp().as_second() - observed.now).max(1));
    }
    writes.extend(due.writes);
    writes.extend(saw_end(cron, &own, observed.now));
    writes.extend(status(cron, &own, &running, due.made, due.time.as_ref()));
    (writes, wait)
}

/// The time that was dealt with last, or since when there is anything to deal with.
fn last_time(cron: &CronJob) -> Option<Timestamp> {
    let last = cron.status.as_ref().and_then(|status| status.last_schedule_time.as_ref());
    last.or(cron.metadata.creation_timestamp.as_ref()).map(|time| time.0)
}

/// C2: the last time that fell due and can still be kept.
fn missed(spec: &CronJobSpec, schedule: &Schedule, last: &Zoned, now: &Zoned) -> Option<Zoned> {
    let time = schedule.last(last, now)?;
    let late = now.timestamp().as_second() - time.timestamp().as_second();
    spec.starting_deadline_seconds.is_none_or(|deadline| late <= deadline).then_some(time)
}

/// C3: makes the Job of a time, as far as others allow it.
fn make(cron: &CronJob, spec: &CronJobSpec, running: &[&Arc<Job>], time: &Zoned) -> Due {
    let mut writes = Vec::new();
    match spec.concurrency_policy.as_deref() {
        // It is tried again when the other has ended, until the next time or the deadline.
        Some("Forbid") if !running.is_empty() => return Due::default(),
        Some("Replace") => writes.extend(running.iter().map(|job| delete(job))),
        _ => {}
    }
    let job = job_of(cron, spec, time);
    let made = ObjectReference {
        api_version: Some(Job::API_VERSION.to_owned()),
        kind: Some(Job::KIND.to_owned()),
        name: job["metadata"]["name"].as_str().map(str::to_owned),
        namespace: cron.metadata.namespace.clone(),
        ..ObjectReference::default()
    };
    writes.push(Write::Create(job));
    Due { writes, made: Some(made), time: Some(time.clone()) }
}

/// C1.
fn name_at(cron: &CronJob, time: &Zoned) -> String {
    format!("{}-{}", cron.metadata.name.as_deref().unwrap_or(""), time.timestamp().as_second() / 60)
}

fn job_of(cron: &CronJob, spec: &CronJobSpec, time: &Zoned) -> Value {
    let template = spec.job_template.metadata.clone().unwrap_or_default();
    let mut annotations = template.annotations.unwrap_or_default();
    annotations.insert(SCHEDULED.to_owned(), time.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string().replace("+00:00", "Z"));
    json!({"apiVersion": Job::API_VERSION, "kind": Job::KIND,
        "metadata": {
            "name": name_at(cron, time),
            "namespace": cron.metadata.namespace,
            "labels": template.labels.unwrap_or_default(),
            "annotations": annotations,
            "ownerReferences": [controlled_by::<CronJob>(&cron.metadata)]},
        "spec": spec.job_template.spec})
}

fn delete(job: &Job) -> Write {
    let uid = job.metadata.uid.clone().unwrap_or_default();
    Write::Delete(Target::of::<Job>(&job.metadata), uid, Propagation::Background)
}

/// Deletes the oldest of those that ended, beyond as many as are kept.
fn clean_up(spec: &CronJobSpec, own: &[&Arc<Job>]) -> Vec<Write> {
    let ended = own.iter().filter(|job| job::ended_at(job).is_some() && !is_deleting(&job.metadata));
    let (mut succeeded, mut failed): (Vec<&Arc<Job>>, Vec<_>) = ended.copied().partition(|job| has_succeeded(job));
    let limits = [spec.successful_jobs_history_limit.unwrap_or(3), spec.failed_jobs_history_limit.unwrap_or(1)];
    let mut writes = Vec::new();
    for (jobs, limit) in [&mut succeeded, &mut failed].into_iter().zip(limits) {
        jobs.sort_by_key(|job| {
            let started = job.status.as_ref().and_then(|status| status.start_time.as_ref());
            (started.map(|time| time.0), name(job).to_owned())
        });
        let surplus = jobs.len().saturating_sub(usize::try_from(limit).unwrap_or(0));
        writes.extend(jobs.iter().take(surplus).map(|job| delete(job)));
    }
    writes
}

/// Tells of Jobs that have ended since the status was written.
fn saw_end(cron: &CronJob, own: &[&Arc<Job>], now: i64) -> Vec<Write> {
    let active = cron.status.as_ref().and_then(|status| status.active.as_deref()).unwrap_or_default();
    let was_active = |job: &&&Arc<Job>| active.iter().any(|one| one.name == job.metadata.name);
    let now = Timestamp::from_second(now).unwrap_or_default().to_string();
    let say = |job: &&Arc<Job>| {
        let how = if has_succeeded(job) { "Complete" } else { "Failed" };
        let message = format!("Saw completed job: {}, condition: {how}", name(job));
        let (by, reason) = ("cronjob-controller", "SawCompletedJob");
        event::<CronJob>(&cron.metadata, Said { by, is_warning: false, reason, message: &message, now: &now })
    };
    own.iter().filter(|job| job::ended_at(job).is_some()).filter(was_active).map(say).collect()
}

fn status(
    cron: &CronJob,
    own: &[&Arc<Job>],
    running: &[&Arc<Job>],
    made: Option<ObjectReference>,
    time: Option<&Zoned>,
) -> Option<Write> {
    let old = cron.status.clone().unwrap_or_default();
    let reference = |job: &&Arc<Job>| ObjectReference {
        api_version: Some(Job::API_VERSION.to_owned()),
        kind: Some(Job::KIND.to_owned()),
        name: job.metadata.name.clone(),
        namespace: job.metadata.namespace.clone(),
        uid: job.metadata.uid.clone(),
        resource_version: None,
        field_path: None,
    };
    let is_replaced = made.is_some() && cron.spec.concurrency_policy.as_deref() == Some("Replace");
    // C4.
    let write = if made.is_some() { Write::ConcludeStatus } else { Write::UpdateStatus };
    let mut active: Vec<ObjectReference> = running.iter().filter(|_| !is_replaced).map(reference).collect();
    active.extend(made.filter(|made| !active.iter().any(|other| other.name == made.name)));
    let ended =
        own.iter().filter(|job| has_succeeded(job)).filter_map(|job| job.status.as_ref()?.completion_time.as_ref());
    let successes = ended.chain(&old.last_successful_time);
    let new = CronJobStatus {
        active: (!active.is_empty()).then_some(active),
        last_schedule_time: time.map(|time| Time(time.timestamp())).or_else(|| old.last_schedule_time.clone()),
        last_successful_time: successes.max_by_key(|time| time.0).cloned(),
    };
    if new == old {
        return None;
    }
    let mut changed = CronJob::clone(cron);
    changed.status = Some(new);
    Some(write(json(&changed)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::from_value;

    /// A CronJob made at noon, and its Jobs.
    struct World {
        cron: Arc<CronJob>,
        jobs: Vec<Arc<Job>>,
        wait: Option<i64>,
    }

    fn at(time: &str) -> i64 {
        format!("2026-06-15T{time}Z").parse::<Timestamp>().expect("a time").as_second()
    }

    impl World {
        fn new(schedule: &str, more: &Value) -> Self {
            let mut cron = json!({"metadata": {"name": "tick", "namespace": "a", "uid": "cron",
                "creationTimestamp": "2026-06-15T12:00:00Z"}, "spec": {"schedule": schedule, "jobTemplate": {
                "metadata": {"labels": {"app": "tick"}}, "spec": {"template": {}}}}});
            api::merge::merge_patch(&mut cron["spec"], more);
            Self { cron: from_value(cron).expect("a CronJob"), jobs: Vec::new(), wait: None }
        }

        /// What it does at a time: Jobs by the minutes of their names since noon.
        fn look(&mut self, time: &str) -> Vec<String> {
            let observed = Observed { cron: self.cron.clone(), jobs: self.jobs.clone(), now: at(time) };
            let (writes, wait) = reconcile(&observed);
            self.wait = wait;
            let minute = |name: &str| {
                name.rsplit('-').next().and_then(|m| m.parse::<i64>().ok()).unwrap_or(0) - at("12:00:00") / 60
            };
            let mut told = Vec::new();
            for write in writes {
                match write {
                    Write::Create(event) if event["kind"] == "Event" => {}
                    Write::Create(mut job) => {
                        told.push(format!("+{}", minute(job["metadata"]["name"].as_str().unwrap_or(""))));
                        job["metadata"]["uid"] = job["metadata"]["name"].clone();
                        self.jobs.push(from_value(job).expect("a Job"));
                    }
                    Write::Delete(target, ..) => {
                        told.push(format!("-{}", minute(&target.name)));
                        self.jobs.retain(|job| name(job) != target.name);
                    }
                    Write::UpdateStatus(cron) | Write::ConcludeStatus(cron) => {
                        self.cron = from_value(cron).expect("a CronJob")
                    }
                    other => panic!("unexpected {other:?}"),
                }
            }
            told
        }

        /// Ends the last Job.
        fn end(&mut self, condition: &str) {
            let mut job = json(&*self.jobs.pop().expect("a Job"));
            job["status"] = json!({"completionTime": "2026-06-15T13:00:00Z", "conditions": [{"type": condition, "status": "True"}]});
            self.jobs.push(from_value(job).expect("a Job"));
        }

        fn active(&self) -> usize {
            self.cron.status.as_ref().and_then(|status| status.active.as_ref()).map_or(0, Vec::len)
        }
    }

    /// C1, C2.
    #[test]
    fn a_job_is_made_when_it_is_due() {
        let mut world = World::new("*/10 * * * *", &json!({}));
        assert_eq!((world.look("12:09:30"), world.wait), (vec![], Some(30)));
        assert_eq!((world.look("12:10:00"), world.wait), (vec!["+10".to_owned()], Some(600)));
        assert_eq!((world.look("12:10:01"), world.active()), (vec![], 1));
        let job = json(&*world.jobs[0]);
        assert_eq!(job["metadata"]["annotations"][SCHEDULED], "2026-06-15T12:10:00Z");
        assert_eq!(
            (&job["metadata"]["labels"]["app"], &job["metadata"]["ownerReferences"][0]["kind"]),
            (&json!("tick"), &json!("CronJob"))
        );
        assert_eq!(world.look("12:45:00"), ["+40"]);
    }

    #[test]
    fn what_is_too_late_is_left_out() {
        let mut world = World::new("0 * * * *", &json!({"startingDeadlineSeconds": 60}));
        assert!(world.look("13:01:01").is_empty());
        assert_eq!(world.look("14:01:00"), ["+120"]);
    }

    /// C3.
    #[test]
    fn others_are_waited_for_or_replaced() {
        let mut world = World::new("*/10 * * * *", &json!({"concurrencyPolicy": "Forbid"}));
        assert_eq!(world.look("12:10:00"), ["+10"]);
        assert!(world.look("12:21:00").is_empty());
        world.end("Complete");
        assert_eq!(world.look("12:22:00"), ["+20"]);
        let mut world = World::new("*/10 * * * *", &json!({"concurrencyPolicy": "Replace"}));
        world.look("12:10:00");
        assert_eq!((world.look("12:20:00"), world.active()), (vec!["-10".to_owned(), "+20".to_owned()], 1));
    }

    /// C1: the Job may be shown before the status that tells of it, or that status was never written.
    #[test]
    fn a_job_is_not_replaced_by_itself() {
        let mut world = World::new("*/10 * * * *", &json!({"concurrencyPolicy": "Replace"}));
        let before = world.cron.clone();
        assert_eq!(world.look("12:10:00"), ["+10"]);
        world.cron = before;
        assert_eq!((world.look("12:10:01"), world.active()), (vec![], 1));
        assert_eq!(last_time(&world.cron).map(Timestamp::as_second), Some(at("12:10:00")));
    }

    #[test]
    fn a_suspended_one_makes_nothing() {
        let mut world = World::new("* * * * *", &json!({"suspend": true}));
        assert_eq!((world.look("12:10:00"), world.wait), (vec![], None));
    }

    #[test]
    fn the_last_few_are_kept() {
        let mut world = World::new("* * * * *", &json!({"successfulJobsHistoryLimit": 1}));
        let mut told = Vec::new();
        for (minute, condition) in (1..).zip(["Complete", "Failed", "Complete", "Failed"]) {
            told.extend(world.look(&format!("12:0{minute}:00")));
            world.end(condition);
        }
        told.extend(world.look("12:04:30"));
        assert_eq!(told, ["+1", "+2", "+3", "-1", "+4", "-2"]);
        assert!(world.cron.status.as_ref().is_some_and(|status| status.last_successful_time.is_some()));
    }

    #[test]
    fn zones_and_pauses_are_kept() {
        let mut world = World::new("0 9 * * *", &json!({"timeZone": "America/New_York"}));
        assert_eq!((world.look("12:59:00"), world.wait), (vec![], Some(60)));
        assert_eq!(world.look("13:00:00"), ["+60"]);
        assert_eq!(json(&*world.jobs[0])["metadata"]["annotations"][SCHEDULED], "2026-06-15T09:00:00-04:00");
        let mut world = World::new("@every 90m", &json!({}));
        assert_eq!((world.look("13:29:00"), world.wait), (vec![], Some(60)));
        assert_eq!((world.look("13:30:10"), world.wait), (vec!["+90".to_owned()], Some(5390)));
    }

    /// As `kubectl create job --from` makes one.
    #[test]
    fn a_job_made_by_hand_is_neither_waited_for_nor_replaced() {
        for policy in ["Forbid", "Replace"] {
            let mut world = World::new("*/10 * * * *", &json!({"concurrencyPolicy": policy}));
            let owners = [controlled_by::<CronJob>(&world.cron.metadata)];
            let job = json!({"metadata": {"name": "by-hand", "ownerReferences": owners}});
            world.jobs.push(from_value(job).expect("a Job"));
            assert_eq!((world.look("12:05:00"), world.active()), (vec![], 0), "{policy}");
            assert_eq!((world.look("12:10:00"), world.active()), (vec!["+10".to_owned()], 1), "{policy}");
        }
    }

    /// C3.
    #[test]
    fn a_job_that_the_status_never_told_of_is_waited_for() {
        let mut world = World::new("*/10 * * * *", &json!({"concurrencyPolicy": "Forbid"}));
        let before = world.cron.clone();
        assert_eq!(world.look("12:10:00"), ["+10"]);
        world.cron = before;
        assert_eq!((world.look("12:20:00"), world.active()), (vec![], 1));
    }
}
