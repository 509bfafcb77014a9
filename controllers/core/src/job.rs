//! Job: pods that end, made until enough have succeeded or too many have failed.
//!
//! Invariants
//!   J1  A pod that ended is counted once (`tally`).
//!   J2  No pod is made on the word of a status that was overtaken: it wouldn't know who has succeeded already.
//!   J3  A Job is over once: first its status says how it will end, then its pods go, then it has ended.
//! Source: `pkg/controller/job/job_controller.go`, `pkg/controller/ttlafterfinished`.

mod backoff;
mod indexes;
mod make;
mod policy;
mod status;
mod tally;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::dependents::claim;
use crate::owner::{controller, is_deleting, selects};
use crate::pods::{self, BURST_MAX, has_ended, is_active};
use crate::replica_set::{crowds, usefulness};
use crate::write::{Propagation, Target, Write};
use policy::Meaning;
use status::Verdict;
use tally::Tally;

/// The finalizer of pods that aren't counted yet.
pub const TRACKED: &str = "batch.kubernetes.io/job-tracking";
/// The annotation and label that say which completion a pod of an Indexed Job is for.
const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// Who looks after Jobs that name nobody.
const MANAGER: &str = "kubernetes.io/job-controller";

/// What the controller sees of a Job.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The Job itself.
    pub job: Arc<Job>,
    /// Every pod of its namespace.
    pub pods: Vec<Arc<Pod>>,
    /// Whether pods that it made or deleted aren't shown as such yet.
    pub is_behind: bool,
    /// Now, in seconds since the epoch.
    pub now: i64,
}

fn is_indexed(spec: &JobSpec) -> bool {
    spec.completion_mode.as_deref() == Some("Indexed")
}

fn is_suspended(spec: &JobSpec) -> bool {
    spec.suspend == Some(true)
}

/// Which completion a pod is for.
fn index_of(pod: &Pod) -> Option<i32> {
    let index = pod.metadata.annotations.as_ref()?.get(INDEX)?.parse().ok()?;
    (index >= 0).then_some(index)
}

/// Whether the pod isn't counted yet.
pub fn is_tracked(pod: &Pod) -> bool {
    pod.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == TRACKED)
}

/// Has the pods that these writes adopt wait to be counted. One that has ended may have been counted already (J1).
fn track_adopted(pods: &[&Arc<Pod>], writes: &mut [Write]) {
    let untracked = pods.iter().filter(|pod| !has_ended(pod) && !is_tracked(pod));
    let untracked: BTreeMap<_, _> = untracked.map(|pod| (pod.metadata.name.as_deref(), pod)).collect();
    for write in writes {
        if let Write::Patch(target, patch) = write
            && let Some(pod) = untracked.get(&Some(target.name.as_str()))
        {
            let held = pod.metadata.finalizers.iter().flatten().map(String::as_str);
            patch["metadata"]["finalizers"] = held.chain([TRACKED]).collect();
        }
    }
}

/// Lets go of a pod, as it was seen.
fn untrack(pod: &Pod) -> Write {
    let left: Vec<&String> = pod.metadata.finalizers.iter().flatten().filter(|one| *one != TRACKED).collect();
    let left = if left.is_empty() { Value::Null } else { json!(left) };
    let metadata =
        json!({"uid": pod.metadata.uid, "resourceVersion": pod.metadata.resource_version, "finalizers": left});
    Write::Patch(Target::of::<Pod>(&pod.metadata), json!({"metadata": metadata}))
}

/// Whether the Job has ended, and when, in seconds.
pub fn ended_at(job: &Job) -> Option<i64> {
    let conditions = job.status.as_ref()?.conditions.as_ref()?;
    let end =
        conditions.iter().find(|one| matches!(one.type_.as_str(), "Complete" | "Failed") && one.status == "True")?;
    Some(end.last_transition_time.as_ref().map_or(0, |time| time.0.as_second()))
}

/// Lets go of pods that wait to be counted by a Job that is gone, or was replaced under its name. Those that nobody controls go by
/// the empty name.
pub fn abandoned(job: Option<&Job>, name: &str, pods: &[Arc<Pod>]) -> Vec<Write> {
    let uid = job.and_then(|job| job.metadata.uid.as_deref());
    let is_left = |pod: &&Arc<Pod>| match controller(&pod.metadata) {
        None => name.is_empty(),
        Some(owner) => owner.kind == "Job" && owner.name == name && Some(owner.uid.as_str()) != uid,
    };
    pods.iter().filter(|pod| is_tracked(pod)).filter(is_left).map(|pod| untrack(pod)).collect()
}

/// A Job at work.
struct Work<'a> {
    observed: &'a Observed,
    spec: &'a JobSpec,
    pods: Vec<&'a Arc<Pod>>,
    active: Vec<&'a Arc<Pod>>,
    /// Pods that are told to end and haven't yet.
    ending: Vec<&'a Arc<Pod>>,
}

/// What is done about a Job's pods, and after how many seconds more may be.
#[derive(Default)]
struct Step {
    writes: Vec<Write>,
    wait: Option<i64>,
}

/// Decides what to write for a Job. The second value is when to look again, in seconds.
pub fn reconcile(observed: &Observed) -> (Vec<Write>, Option<i64>) {
    let job = &observed.job;
    // Without a selector it would know none of its pods, and make them for ever.
    let is_ours = |spec: &&JobSpec| {
        spec.managed_by.as_deref().is_none_or(|manager| manager == MANAGER) && spec.selector.is_some()
    };
    let Some(spec) = job.spec.as_ref().filter(is_ours) else { return expire(job, observed.now) };
    let is_its = |pod: &Pod| spec.selector.as_ref().is_some_and(|s| selects(s, pod.metadata.labels.as_ref()));
    let (pods, mut writes) = claim::<Job, Pod>(&job.metadata, observed.pods.iter(), is_its);
    if ended_at(job).is_some() {
        writes.extend(pods.iter().filter(|pod| is_tracked(pod)).map(|pod| untrack(pod)));
        let (end, left) = expire(job, observed.now);
        writes.extend(end);
        return (writes, left);
    }
    track_adopted(&pods, &mut writes);
    let active = pods.iter().filter(|pod| is_active(pod)).copied().collect();
    let ending = pods.iter().filter(|pod| is_deleting(&pod.metadata) && !has_ended(pod)).copied().collect();
    let work = Work { observed, spec, pods, active, ending };
    let mut tally = Tally::new(job, spec, &work.pods);
    let verdict = work.verdict(&tally);
    let step = match &verdict {
        Some(verdict) => {
            tally.give_up(spec, &work.pods, verdict.is_success);
            Step { writes: work.active.iter().map(|pod| pods::delete(pod)).collect(), wait: None }
        }
        None if observed.is_behind || is_deleting(&job.metadata) => Step::default(),
        None => work.manage(&tally),
    };
    let (status, news) = status::write(&work, &tally, verdict.as_ref()).unzip();
    let mut counted = Vec::from_iter(status);
    // J1: only once the status has them.
    counted.extend(tally.released.iter().map(|pod| untrack(pod)));
    counted.extend(news.flatten());
    // A pod that is refused may wait for the room of one that has ended, and a namespace that ends takes none at all.
    writes.extend(crate::write::apart([step.writes, counted]));
    (writes, step.wait.into_iter().chain(work.until_deadline()).min())
}

/// Deletes a Job whose time after the end is over, whoever manages it; or says how many seconds are left.
fn expire(job: &Job, now: i64) -> (Vec<Write>, Option<i64>) {
    let ttl =
        job.spec.as_ref().and_then(|spec| spec.ttl_seconds_after_finished).filter(|_| !is_deleting(&job.metadata));
    let left = ended_at(job).zip(ttl).map(|(ended, ttl)| ended + i64::from(ttl) - now);
    if left.is_none_or(|left| left > 0) {
        return (Vec::new(), left);
    }
    let (uid, version) = (job.metadata.uid.clone(), job.metadata.resource_version.clone());
    let target = Target::of::<Job>(&job.metadata);
    (vec![Write::DeleteAt(target, uid.unwrap_or_default(), version.unwrap_or_default(), Propagation::Foreground)], None)
}

impl<'a> Work<'a> {
    /// Seconds until the Job has been active for too long.
    fn until_deadline(&self) -> Option<i64> {
        let started = self.observed.job.status.as_ref()?.start_time.as_ref()?.0.as_second();
        // One that is being resumed gets a new start with this look.
        let is_running = !is_suspended(self.spec) && !status::says_suspended(&self.observed.job);
        let limit = self.spec.active_deadline_seconds.filter(|_| is_running)?;
        Some(started.saturating_add(limit).saturating_sub(self.observed.now))
    }

    /// How often containers were started again in place.
    fn restarts(&self) -> i32 {
        let all = self.pods.iter().filter(|pod| matches!(pods::phase(pod), "Running" | "Pending"));
        let status = all.filter_map(|pod| pod.status.as_ref());
        let containers = status.flat_map(|s| s.container_statuses.iter().chain(&s.init_container_statuses).flatten());
        containers.map(|one| one.restart_count).fold(0, i32::saturating_add)
    }

    /// How the Job ends, if it does (J3).
    fn verdict(&self, tally: &Tally<'_>) -> Option<Verdict> {
        let told = Verdict::told(&self.observed.job);
        told.or_else(|| self.failure(tally)).or_else(|| self.success(tally))
    }

    fn failure(&self, tally: &Tally<'_>) -> Option<Verdict> {
        let failed = self.pods.iter().filter(|pod| tally::has_failed(self.spec, pod));
        for pod in failed {
            if let Meaning::FailsJob(why) = policy::meaning(self.spec, pod) {
                return Some(Verdict::failure("PodFailurePolicy", &why));
            }
        }
        let limit = self.spec.backoff_limit.unwrap_or(6);
        let restarts = match self.spec.template.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()) {
            Some("OnFailure") => self.restarts(),
            _ => 0,
        };
        if tally.has_failed(self.spec) > limit || (restarts > 0 && restarts >= limit) {
            return Some(Verdict::failure("BackoffLimitExceeded", "Job has reached the specified backoff limit"));
        }
        if self.until_deadline().is_some_and(|left| left <= 0) {
            return Some(Verdict::failure("DeadlineExceeded", "Job was active longer than specified deadline"));
        }
        let failed = tally.failed_indexes.as_ref().map_or(0, indexes::Indexes::len);
        if self.spec.max_failed_indexes.is_some_and(|most| failed > most) {
            let why = "Job has exceeded the specified maximal number of failed indexes";
            return Some(Verdict::failure("MaxFailedIndexesExceeded", why));
        }
        let is_through = failed > 0 && failed + tally.completed.len() >= self.spec.completions.unwrap_or(0);
        is_through.then(|| Verdict::failure("FailedIndexes", "Job has failed indexes"))
    }

    fn success(&self, tally: &Tally<'_>) -> Option<Verdict> {
        if let Some(why) = policy::is_enough(self.spec, &tally.completed) {
            return Some(Verdict::success("SuccessPolicy", &why));
        }
        // Without a number one success is enough, and the others end by themselves.
        let is_enough = tally.has_succeeded(self.spec) >= self.spec.completions.unwrap_or(1);
        let is_complete = is_enough && self.active.is_empty() && !self.observed.is_behind;
        is_complete.then(|| Verdict::success("CompletionsReached", "Reached expected number of succeeded pods"))
    }

    /// Ends pods that are too many, or makes those that are missing.
    fn manage(&self, tally: &Tally<'a>) -> Step {
        let count = |list: &[&Arc<Pod>]| i32::try_from(list.len()).unwrap_or(i32::MAX);
        let (active, succeeded) = (count(&self.active), tally.has_succeeded(self.spec));
        let parallelism = self.spec.parallelism.unwrap_or(1);
        let wanted = match self.spec.completions {
            _ if is_suspended(self.spec) => 0,
            None if succeeded > 0 => active,
            None => parallelism,
            Some(completions) => completions.saturating_sub(succeeded).clamp(0, parallelism.max(0)),
        };
        let surplus = self.surplus(usize::try_from(wanted).unwrap_or(0));
        if !surplus.is_empty() {
            // They didn't fail: nobody counts them.
            let end = |pod: &&Arc<Pod>| is_tracked(pod).then(|| untrack(pod)).into_iter().chain([pods::delete(pod)]);
            return Step { writes: surplus.iter().take(BURST_MAX).flat_map(end).collect(), wait: None };
        }
        let ending = if tally::waits_for_end(self.spec) { count(&self.ending) } else { 0 };
        let missing = usize::try_from(wanted.saturating_sub(active).saturating_sub(ending)).unwrap_or(0);
        if missing == 0 { Step::default() } else { self.fill(tally, missing.min(pods::burst(&self.spec.template))) }
    }

    /// Active pods that are to go: those whose index another has, or nobody wants, and then the least useful.
    fn surplus(&self, wanted: usize) -> Vec<&'a Arc<Pod>> {
        let mut sorted = self.active.clone();
        let crowds = crowds(&self.active);
        sorted.sort_by_cached_key(|pod| usefulness(pod, &crowds, self.observed.now));
        let mut seen = BTreeSet::new();
        let completions = self.spec.completions.unwrap_or(0);
        let mut is_useful = |pod: &&Arc<Pod>| {
            !is_indexed(self.spec) || index_of(pod).is_some_and(|index| index < completions && seen.insert(index))
        };
        // From the most useful on, so that of two with one index the better stays.
        let (mut useful, mut surplus): (Vec<_>, Vec<_>) = sorted.into_iter().rev().partition(|pod| is_useful(pod));
        surplus.extend(useful.drain(wanted.min(useful.len())..));
        surplus
    }

    fn fill(&self, tally: &Tally<'a>, missing: usize) -> Step {
        let (pods, wait) = if is_indexed(self.spec) {
            let (indexes, wait) = self.due_indexes(tally, missing);
            let pods = indexes.into_iter().map(|index| make::indexed(&self.observed.job, self.spec, index, tally));
            (pods.collect(), wait)
        } else {
            match backoff::left(self.spec, &self.pods, self.observed.now) {
                Some(left) => (Vec::new(), Some(left)),
                None => (vec![make::plain(&self.observed.job, self.spec); missing], None),
            }
        };
        let mut writes: Vec<Write> = pods.into_iter().map(Write::Create).collect();
        if !writes.is_empty() {
            // J2.
            let metadata = &self.observed.job.metadata;
            let (uid, version) = (metadata.uid.clone(), metadata.resource_version.clone());
            let target = Target::of::<Job>(metadata);
            writes.insert(0, Write::ConfirmAt(target, uid.unwrap_or_default(), version.unwrap_or_default()));
        }
        Step { writes, wait }
    }

    /// The first indexes that are to be tried now, or else after how many seconds the next one is.
    fn due_indexes(&self, tally: &Tally<'a>, missing: usize) -> (Vec<i32>, Option<i64>) {
        let waits = tally::waits_for_end(self.spec);
        let busy = self.active.iter().chain(self.ending.iter().filter(|_| waits));
        let busy: BTreeSet<i32> = busy.filter_map(|pod| index_of(pod)).collect();
        let has_failed = |index: i32| tally.failed_indexes.as_ref().is_some_and(|failed| failed.contains(index));
        let open = (0..self.spec.completions.unwrap_or(0))
            .filter(|index| !busy.contains(index) && !tally.completed.contains(*index) && !has_failed(*index));
        let open: Vec<i32> = open.take(missing).collect();
        if self.spec.backoff_limit_per_index.is_none() {
            let left = backoff::left(self.spec, &self.pods, self.observed.now);
            return if left.is_some() { (Vec::new(), left) } else { (open, None) };
        }
        let left = |index: i32| backoff::left_of_index(tally.last_failed.get(&index)?, self.observed.now);
        let due: Vec<i32> = open.iter().copied().filter(|index| left(*index).is_none()).collect();
        (due, open.into_iter().filter_map(left).min())
    }
}

#[cfg(test)]
mod tests;
