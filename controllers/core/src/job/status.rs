//! A Job's status: its counts, and the conditions that tell how it ends.

use k8s_openapi::api::batch::v1::{Job, JobCondition, JobStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::tally::Tally;
use super::{Work, is_suspended};
use crate::event::{Said, happened};
use crate::pods::ready_since;
use crate::write::{Write, json};

const WILL_SUCCEED: &str = "SuccessCriteriaMet";
const WILL_FAIL: &str = "FailureTarget";
const SUSPENDED: &str = "Suspended";

/// How a Job ends, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) is_success: bool,
    reason: String,
    message: String,
}

impl Verdict {
    pub(super) fn failure(reason: &str, message: &str) -> Self {
        Self { is_success: false, reason: reason.to_owned(), message: message.to_owned() }
    }

    pub(super) fn success(reason: &str, message: &str) -> Self {
        Self { is_success: true, ..Self::failure(reason, message) }
    }

    /// What the status says already.
    pub(super) fn told(job: &Job) -> Option<Self> {
        let conditions = job.status.as_ref()?.conditions.as_ref()?;
        let of = |ty: &str| conditions.iter().find(|one| one.type_ == ty && one.status == "True");
        let told = of(WILL_SUCCEED).or_else(|| of(WILL_FAIL))?;
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        Some(Self { is_success: told.type_ == WILL_SUCCEED, reason: text(&told.reason), message: text(&told.message) })
    }
}

/// Whether the status says that the Job is suspended.
pub(super) fn says_suspended(job: &Job) -> bool {
    let mut conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|one| one.type_ == SUSPENDED && one.status == "True")
}

/// Sets a condition; whether it changed. One that isn't there isn't made to say no.
fn set(conditions: &mut Vec<JobCondition>, ty: &str, is_true: bool, why: (&str, &str), now: &Time) -> bool {
    let status = if is_true { "True" } else { "False" };
    let old = conditions.iter_mut().find(|one| one.type_ == ty);
    if old.as_ref().map_or(!is_true, |old| old.status == status) {
        return false;
    }
    let new = JobCondition {
        type_: ty.to_owned(),
        status: status.to_owned(),
        reason: Some(why.0.to_owned()),
        message: Some(why.1.to_owned()),
        last_probe_time: Some(now.clone()),
        last_transition_time: Some(now.clone()),
    };
    match old {
        Some(old) => *old = new,
        None => conditions.push(new),
    }
    true
}

/// The status write, if the status changed; and an event, if it is suspended or resumed by that.
pub(super) fn write(work: &Work<'_>, tally: &Tally<'_>, verdict: Option<&Verdict>) -> Option<(Write, Option<Write>)> {
    let job = &work.observed.job;
    let now = Time(jiff::Timestamp::from_second(work.observed.now).unwrap_or_default());
    let old = job.status.clone().unwrap_or_default();
    let count = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
    let some = |count: i32| (count > 0).then_some(count);
    let mut new = JobStatus {
        active: some(count(work.active.len())),
        ready: Some(count(work.active.iter().filter(|pod| ready_since(pod).is_some()).count())),
        terminating: Some(count(work.ending.len())),
        ..old.clone()
    };
    tally.write(work.spec, &mut new);
    // The API takes no end without a start, nor one before it.
    if new.start_time.is_none() && (!is_suspended(work.spec) || verdict.is_some()) {
        new.start_time = Some(now.clone());
    }
    let mut conditions = new.conditions.take().unwrap_or_default();
    if let Some(verdict) = verdict {
        let why = (verdict.reason.as_str(), verdict.message.as_str());
        let (first, last) = if verdict.is_success { (WILL_SUCCEED, "Complete") } else { (WILL_FAIL, "Failed") };
        // J3: it has ended when that was told, and nothing of it is left.
        let is_told = !set(&mut conditions, first, true, why, &now);
        let is_rest = work.active.is_empty() && work.ending.is_empty() && tally.is_settled();
        if is_told && is_rest && !work.observed.is_behind {
            set(&mut conditions, last, true, why, &now);
            new.completion_time = new.start_time.clone().max(Some(now)).filter(|_| verdict.is_success);
        }
    } else if is_suspended(work.spec) {
        if set(&mut conditions, SUSPENDED, true, ("JobSuspended", "Job suspended"), &now) {
            // Without a start, where its pods are to run may be changed again (KEP-5440).
            new.start_time = None;
        }
    } else if set(&mut conditions, SUSPENDED, false, ("JobResumed", "Job resumed"), &now) {
        // The time that it may be active for begins anew.
        new.start_time = Some(now);
    }
    new.conditions = (!conditions.is_empty()).then_some(conditions);
    if new == old {
        return None;
    }
    let mut changed = Job::clone(job);
    changed.status = Some(new);
    let news = (says_suspended(&changed) != says_suspended(job)).then(|| turned(&changed, work.observed.now));
    Some((Write::UpdateStatus(json(&changed)), news))
}

/// Tells that a Job has just been suspended or resumed.
fn turned(job: &Job, now: i64) -> Write {
    let (reason, message) = if says_suspended(job) { (SUSPENDED, "Job suspended") } else { ("Resumed", "Job resumed") };
    let now = jiff::Timestamp::from_second(now).unwrap_or_default().to_string();
    happened::<Job>(&job.metadata, Said { by: "job-controller", is_warning: false, reason, message, now: &now })
}
