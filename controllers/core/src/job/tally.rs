//! Which of a Job's pods ended how, each counted once.
//!
//! A pod keeps a finalizer until it is counted. First its UID goes into the status, or its index if it has succeeded; then its
//! finalizer goes; once that is seen, the UID is replaced by one more in the counters. So nothing is lost or counted twice,
//! whenever the controller is interrupted (J1).
//! Source: `pkg/controller/job/job_controller.go` trackJobStatusAndRemoveFinalizers.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::batch::v1::{Job, JobSpec, JobStatus, UncountedTerminatedPods};
use k8s_openapi::api::core::v1::Pod;

use super::indexes::Indexes;
use super::policy::{Meaning, meaning};
use super::{index_of, is_indexed, is_tracked};
use crate::owner::is_deleting;
use crate::pods::{is_active, phase};

/// UIDs that are noted at once.
const UNCOUNTED_MAX: usize = 500;
/// How often an index failed before a pod of it was made.
pub(super) const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// And how often in a way that doesn't count.
pub(super) const IGNORED: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// What is counted, and whose finalizers may go once that is written.
#[derive(Default)]
pub(super) struct Tally<'a> {
    /// Counted for good; of an Indexed Job, `completed` says how many have succeeded.
    succeeded: i32,
    failed: i32,
    uncounted_succeeded: Vec<String>,
    uncounted_failed: Vec<String>,
    pub(super) completed: Indexes,
    /// With a limit for each index: those beyond it.
    pub(super) failed_indexes: Option<Indexes>,
    /// With such a limit: the last failed pod of each index that is to be tried again. Its successor takes over its count.
    pub(super) last_failed: BTreeMap<i32, &'a Arc<Pod>>,
    pub(super) released: Vec<&'a Arc<Pod>>,
}

/// Whether a pod is replaced only when it has ended.
pub(super) fn waits_for_end(spec: &JobSpec) -> bool {
    spec.pod_replacement_policy.as_deref() == Some("Failed") || spec.pod_failure_policy.is_some()
}

/// Whether a pod counts as failed. One that is being deleted may never get to say so.
pub(super) fn has_failed(spec: &JobSpec, pod: &Pod) -> bool {
    phase(pod) == "Failed" || (is_deleting(&pod.metadata) && phase(pod) != "Succeeded" && !waits_for_end(spec))
}

/// A number that an annotation has; 0 if it has none.
pub(super) fn noted(pod: &Pod, annotation: &str) -> i32 {
    let annotations = pod.metadata.annotations.as_ref();
    annotations.and_then(|all| all.get(annotation)).and_then(|text| text.parse().ok()).unwrap_or(0)
}

impl<'a> Tally<'a> {
    pub(super) fn new(job: &Job, spec: &JobSpec, pods: &[&'a Arc<Pod>]) -> Self {
        let (empty, completions) = (JobStatus::default(), spec.completions.unwrap_or(0));
        let status = job.status.as_ref().unwrap_or(&empty);
        let read = |text: &Option<String>| Indexes::read(text.as_deref().unwrap_or(""), completions);
        let uncounted = status.uncounted_terminated_pods.clone().unwrap_or_default();
        let mut tally = Self {
            succeeded: status.succeeded.unwrap_or(0),
            failed: status.failed.unwrap_or(0),
            completed: read(&status.completed_indexes),
            failed_indexes: spec.backoff_limit_per_index.map(|_| read(&status.failed_indexes)),
            ..Self::default()
        };
        let is_held = |uid: &String| pods.iter().any(|pod| is_tracked(pod) && pod.metadata.uid.as_ref() == Some(uid));
        for uid in uncounted.succeeded.into_iter().flatten() {
            if is_held(&uid) { tally.uncounted_succeeded.push(uid) } else { tally.succeeded += 1 }
        }
        for uid in uncounted.failed.into_iter().flatten() {
            if is_held(&uid) { tally.uncounted_failed.push(uid) } else { tally.failed += 1 }
        }
        let tracked: Vec<&Arc<Pod>> = pods.iter().filter(|pod| is_tracked(pod)).copied().collect();
        if is_indexed(spec) {
            tally.sort_out(spec, pods, &tracked);
        }
        if is_deleting(&job.metadata) {
            // No successor comes to take over their count, and the Job may be waiting for them to go.
            tally.last_failed.clear();
        }
        for pod in tracked {
            tally.count(spec, pod);
        }
        tally
    }

    /// Which indexes have succeeded, failed, or are to be tried again.
    fn sort_out(&mut self, spec: &JobSpec, pods: &[&'a Arc<Pod>], tracked: &[&'a Arc<Pod>]) {
        let of = |pod: &Pod| index_of(pod).filter(|index| *index < spec.completions.unwrap_or(0));
        for pod in tracked.iter().filter(|pod| phase(pod) == "Succeeded") {
            // One that was being deleted may have failed its index before it succeeded.
            let is_open = |index: &i32| self.failed_indexes.as_ref().is_none_or(|failed| !failed.contains(*index));
            of(pod).filter(is_open).into_iter().for_each(|index| self.completed.insert(index));
        }
        let (Some(limit), Some(failed)) = (spec.backoff_limit_per_index, &mut self.failed_indexes) else { return };
        let failures = tracked.iter().filter(|pod| has_failed(spec, pod)).filter_map(|pod| Some((of(pod)?, *pod)));
        for (index, pod) in failures.clone().filter(|(index, _)| !self.completed.contains(*index)) {
            let is_over = match meaning(spec, pod) {
                Meaning::FailsIndex => true,
                Meaning::Ignored => false,
                Meaning::Counts | Meaning::FailsJob(_) => noted(pod, FAILURES) >= limit,
            };
            if is_over {
                failed.insert(index);
            }
        }
        let tried: Vec<i32> = pods.iter().filter(|pod| is_active(pod)).filter_map(|pod| of(pod)).collect();
        for (index, pod) in failures {
            if self.completed.contains(index) || failed.contains(index) || tried.contains(&index) {
                continue;
            }
            let age =
                |pod: &Pod| (noted(pod, FAILURES).saturating_add(noted(pod, IGNORED)), crate::pods::ended_at(pod));
            let last = self.last_failed.entry(index).or_insert(pod);
            if age(last) <= age(pod) {
                *last = pod;
            }
        }
    }

    /// Whether so much is noted that the rest has to wait until that is written.
    fn is_full(&self) -> bool {
        self.uncounted_succeeded.len() + self.uncounted_failed.len() >= UNCOUNTED_MAX
            || self.released.len() >= UNCOUNTED_MAX
    }

    /// Notes a pod that ended.
    fn count(&mut self, spec: &JobSpec, pod: &'a Arc<Pod>) {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let is_last = self.last_failed.values().any(|last| last.metadata.uid == pod.metadata.uid);
        if self.is_full() || is_last {
            return;
        }
        if phase(pod) == "Succeeded" && !self.uncounted_failed.contains(&uid) {
            if !is_indexed(spec) && !self.uncounted_succeeded.contains(&uid) {
                self.uncounted_succeeded.push(uid);
            }
            self.released.push(pod);
        } else if has_failed(spec, pod) {
            self.count_failed(spec, pod);
        }
    }

    fn count_failed(&mut self, spec: &JobSpec, pod: &'a Arc<Pod>) {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let is_wanted = !is_indexed(spec) || index_of(pod).is_some_and(|index| index < spec.completions.unwrap_or(0));
        if is_wanted && !self.uncounted_failed.contains(&uid) && meaning(spec, pod) != Meaning::Ignored {
            self.uncounted_failed.push(uid);
        }
        self.released.push(pod);
    }

    /// The Job is over: pods that still run won't be waited for. If it has failed, so have they.
    pub(super) fn give_up(&mut self, spec: &JobSpec, pods: &[&'a Arc<Pod>], has_succeeded: bool) {
        self.last_failed.clear();
        for pod in pods.iter().filter(|pod| is_tracked(pod)) {
            let is_released = self.released.iter().any(|other| other.metadata.uid == pod.metadata.uid);
            if is_released || self.is_full() {
                continue;
            }
            if phase(pod) == "Succeeded" {
                self.count(spec, pod);
            } else if has_succeeded && !has_failed(spec, pod) {
                self.released.push(pod);
            } else {
                self.count_failed(spec, pod);
            }
        }
    }

    pub(super) fn has_succeeded(&self, spec: &JobSpec) -> i32 {
        let noted = i32::try_from(self.uncounted_succeeded.len()).unwrap_or(i32::MAX);
        if is_indexed(spec) { self.completed.len() } else { self.succeeded.saturating_add(noted) }
    }

    pub(super) fn has_failed(&self, spec: &JobSpec) -> i32 {
        let waiting = self.last_failed.values().filter(|pod| meaning(spec, pod) != Meaning::Ignored).count();
        let noted = i32::try_from(self.uncounted_failed.len() + waiting).unwrap_or(i32::MAX);
        self.failed.saturating_add(noted)
    }

    /// Whether every pod that ended is in the counters.
    pub(super) fn is_settled(&self) -> bool {
        self.uncounted_succeeded.is_empty() && self.uncounted_failed.is_empty() && self.released.is_empty()
    }

    /// Puts the counts into a status.
    pub(super) fn write(&self, spec: &JobSpec, status: &mut JobStatus) {
        let some = |count: i32| (count > 0).then_some(count);
        let list = |uids: &Vec<String>| (!uids.is_empty()).then(|| uids.clone());
        status.failed = some(self.failed);
        status.succeeded = some(if is_indexed(spec) { self.completed.len() } else { self.succeeded });
        let text = self.completed.to_string();
        status.completed_indexes = (!text.is_empty()).then_some(text);
        status.failed_indexes = self.failed_indexes.as_ref().map(ToString::to_string);
        status.uncounted_terminated_pods = Some(UncountedTerminatedPods {
            succeeded: list(&self.uncounted_succeeded),
            failed: list(&self.uncounted_failed),
        });
    }
}
