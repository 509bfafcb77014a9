//! StatefulSet: pods with names, and claims, that outlive them.
//!
//! Invariants
//!   S1  There are never two pods of one identity: a pod's name is its identity, and it is made again only once it is gone.
//!   S2  In order, a pod is made when all before it are available, and ended when all after it are gone.
//!   S3  An update takes the highest first, and no more pods than may be unavailable.
//!   S4  No claim goes that the retention policy keeps; a pod waits for one that is going.
//! Source: `pkg/controller/statefulset` (stateful_set_control.go, stateful_set_utils.go).

mod claims;
mod status;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use serde_json::{Value, json};

use crate::dependents::claim;
use crate::history::{self, Newest, Subject};
use crate::owner::{is_controlled_by, is_deleting, scaled, selects};
use crate::pods::{self, BURST_MAX, has_ended, is_available, phase};
use crate::write::{Target, Write};

/// The label that names the revision a pod was made by.
pub const REVISION: &str = "controller-revision-hash";
const HASH: &str = "controller.kubernetes.io/hash";
const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX: &str = "apps.kubernetes.io/pod-index";

/// What the controller sees of a StatefulSet.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The set itself.
    pub set: Arc<StatefulSet>,
    /// Every pod of its namespace.
    pub pods: Vec<Arc<Pod>>,
    /// Every ControllerRevision of its namespace.
    pub revisions: Vec<Arc<ControllerRevision>>,
    /// Every claim of its namespace.
    pub claims: Vec<Arc<PersistentVolumeClaim>>,
    /// Now, in seconds since the epoch.
    pub now: i64,
}

/// Which of the set's pods has this name.
pub fn ordinal(set: &StatefulSet, pod: &str) -> Option<i64> {
    let digits = pod.strip_prefix(set.metadata.name.as_deref()?)?.strip_prefix('-')?;
    let is_plain = digits.bytes().all(|digit| digit.is_ascii_digit()) && (digits == "0" || !digits.starts_with('0'));
    digits.parse::<i32>().ok().filter(|_| is_plain).map(i64::from)
}

/// A set at work: its pods by their places, and the two revisions that they may be of.
struct Work<'a> {
    observed: &'a Observed,
    spec: &'a StatefulSetSpec,
    /// The ordinals that there are to be.
    wanted: Range<i64>,
    /// Pods by their ordinals.
    pods: BTreeMap<i64, &'a Arc<Pod>>,
    current: Arc<ControllerRevision>,
    update: Arc<ControllerRevision>,
}

/// What the names of a set's claims begin with; a hyphen and a pod's ordinal follow.
pub fn claim_stems(set: &StatefulSet) -> impl Iterator<Item = String> {
    claims::templates(set).iter().map(|template| claims::stem(set, template))
}

/// Decides what to write for a StatefulSet.
pub fn reconcile(observed: &Observed) -> Vec<Write> {
    let set = &observed.set;
    let Some(spec) = &set.spec else { return Vec::new() };
    let is_member = |pod: &Pod| {
        pod.metadata.name.as_deref().and_then(|name| ordinal(set, name)).is_some()
            && selects(&spec.selector, pod.metadata.labels.as_ref())
    };
    let (own, mut writes) = claim::<StatefulSet, Pod>(&set.metadata, observed.pods.iter(), is_member);
    let is_revision = |revision: &ControllerRevision| selects(&spec.selector, revision.metadata.labels.as_ref());
    let (revisions, adoptions) =
        claim::<StatefulSet, ControllerRevision>(&set.metadata, observed.revisions.iter(), is_revision);
    writes.extend(adoptions);
    let collisions = set.status.as_ref().and_then(|status| status.collision_count).unwrap_or(0);
    let subject = Subject { metadata: &set.metadata, template: &spec.template, label: HASH, collisions };
    let Newest { revision: update, write, collisions } =
        history::newest::<StatefulSet>(&subject, &revisions, &observed.revisions);
    let named = set.status.as_ref().and_then(|status| status.current_revision.as_deref()).unwrap_or("");
    let current = revisions.iter().find(|revision| history::name(revision) == named);
    let current = current.map_or_else(|| update.clone(), |current| Arc::clone(current));
    let work = Work::new(observed, spec, &own, current, update);
    if !is_deleting(&set.metadata) {
        writes.extend(write);
        writes.extend(work.step());
        let is_used = |revision: &ControllerRevision| {
            let name = history::name(revision);
            let live = [history::name(&work.current), history::name(&work.update)];
            live.contains(&name) || own.iter().any(|pod| pods::label(pod, REVISION) == name)
        };
        writes.extend(history::trim(&revisions, spec.revision_history_limit, is_used));
    }
    writes.extend(status::write(&work, &own, collisions));
    writes
}

impl<'a> Work<'a> {
    fn new(
        observed: &'a Observed,
        spec: &'a StatefulSetSpec,
        own: &[&'a Arc<Pod>],
        current: Arc<ControllerRevision>,
        update: Arc<ControllerRevision>,
    ) -> Self {
        let start = i64::from(spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0));
        let wanted = start..start + i64::from(spec.replicas.unwrap_or(1));
        let ordinal = |pod: &Pod| ordinal(&observed.set, pod.metadata.name.as_deref()?);
        let pods = own.iter().filter_map(|pod| Some((ordinal(pod)?, *pod))).collect();
        Self { observed, spec, wanted, pods, current, update }
    }

    /// Pods that are too many, the highest first.
    fn surplus(&self) -> impl DoubleEndedIterator<Item = (i64, &'a Arc<Pod>)> {
        let pods = self.pods.iter().rev().map(|(ordinal, pod)| (*ordinal, *pod));
        pods.filter(|(ordinal, _)| !self.wanted.contains(ordinal))
    }

    fn is_ordered(&self) -> bool {
        self.spec.pod_management_policy.as_deref() != Some("Parallel")
    }

    fn is_up(&self, pod: &Pod) -> bool {
        let min_ready = i64::from(self.spec.min_ready_seconds.unwrap_or(0));
        !is_deleting(&pod.metadata) && is_available(pod, min_ready, self.observed.now)
    }

    /// What is to be done now: first pods that are missing, then those that are too many, then those of old templates.
    fn step(&self) -> Vec<Write> {
        // Those below a partition are made of the older template.
        let burst = LazyCell::new(|| pods::burst(self.spec).min(pods::burst(&self.current.data)));
        let mut writes = Vec::new();
        for ordinal in self.wanted.clone() {
            let (needed, is_settled) = self.fill(ordinal);
            writes.extend(needed);
            // S2.
            if (self.is_ordered() && !is_settled) || (!writes.is_empty() && writes.len() >= *burst) {
                return writes;
            }
        }
        writes.extend(self.surplus().flat_map(|(ordinal, pod)| claims::keep(self.observed, ordinal, pod, false)));
        let (ends, is_settled) = self.shrink();
        writes.extend(ends);
        if !self.is_ordered() || is_settled {
            writes.extend(self.roll());
        }
        writes
    }

    /// What is missing under an ordinal, and whether its pod is there and available.
    fn fill(&self, ordinal: i64) -> (Vec<Write>, bool) {
        let Some(pod) = self.pods.get(&ordinal) else {
            // S4.
            if claims::is_one_going(self.observed, ordinal) {
                return (Vec::new(), false);
            }
            let mut writes = claims::missing(self.observed, ordinal);
            // Not before its last claim: a scheduler writes the whole pod anew whenever another is the first that it misses.
            if writes.len() < claims::at_once(&self.observed.set) {
                writes.push(Write::Create(self.pod(ordinal)));
            }
            return (writes, false);
        };
        if has_ended(pod) {
            // S1: its successor comes when it is gone.
            let end = (!is_deleting(&pod.metadata)).then(|| pods::delete(pod));
            return (end.into_iter().collect(), false);
        }
        let mut writes = Vec::new();
        if phase(pod) == "Pending" {
            writes.extend(claims::missing(self.observed, ordinal));
        }
        if pods::label(pod, POD_NAME) != pod.metadata.name.as_deref().unwrap_or("") {
            let patch = json!({"metadata": {"uid": pod.metadata.uid, "labels": {POD_NAME: pod.metadata.name}}});
            writes.push(Write::Patch(Target::of::<Pod>(&pod.metadata), patch));
        }
        writes.extend(claims::keep(self.observed, ordinal, pod, true));
        (writes, self.is_up(pod))
    }

    /// Ends pods that are too many; whether none is left.
    fn shrink(&self) -> (Vec<Write>, bool) {
        if !self.is_ordered() {
            let living = self.surplus().filter(|(_, pod)| !is_deleting(&pod.metadata));
            return (living.take(BURST_MAX).map(|(_, pod)| pods::delete(pod)).collect(), false);
        }
        let Some((highest, pod)) = self.surplus().next() else { return (Vec::new(), true) };
        // One that isn't available holds up the others, unless it is itself the first of those.
        let first_down = self.surplus().rev().find(|(_, pod)| !self.is_up(pod));
        let is_held = !self.is_up(pod) && first_down.is_some_and(|(ordinal, _)| ordinal != highest);
        let end = (!is_deleting(&pod.metadata) && !is_held).then(|| pods::delete(pod));
        (end.into_iter().collect(), false)
    }

    /// S3: ends pods of old templates, so that they are made anew.
    fn roll(&self) -> Vec<Write> {
        let strategy = self.spec.update_strategy.as_ref();
        if strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("OnDelete") {
            return Vec::new();
        }
        let most =
            strategy.and_then(|s| s.rolling_update.as_ref()).and_then(|rolling| rolling.max_unavailable.as_ref());
        let wanted = self.spec.replicas.unwrap_or(1);
        let most = most.map_or(1, |most| scaled(most, wanted, false)).max(1);
        let up = self.pods.range(self.wanted.clone()).filter(|(_, pod)| self.is_up(pod)).count();
        let mut room = i64::from(most) - (i64::from(wanted) - i64::try_from(up).unwrap_or(i64::MAX));
        let mut writes = Vec::new();
        let updated = self.pods.range(self.wanted.clone()).rev().filter(|(ordinal, _)| !self.is_kept(**ordinal));
        for (_, pod) in updated {
            if pods::label(pod, REVISION) == history::name(&self.update) || is_deleting(&pod.metadata) {
                continue;
            }
            // One that serves nobody is replaced at no cost.
            if self.is_up(pod) {
                if room <= 0 {
                    break;
                }
                room -= 1;
            }
            writes.push(pods::delete(pod));
        }
        writes
    }

    /// Whether the partition leaves this one as it was.
    fn is_kept(&self, ordinal: i64) -> bool {
        let rolling = self.spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
        ordinal < self.wanted.start + i64::from(rolling.and_then(|rolling| rolling.partition).unwrap_or(0))
    }

    /// The pod of this ordinal, by the template that it is to have.
    fn pod(&self, ordinal: i64) -> Value {
        let set = &self.observed.set;
        let revision = if self.is_kept(ordinal) { &self.current } else { &self.update };
        let template = history::template(revision).unwrap_or_else(|| self.spec.template.clone());
        let mut pod = pods::from_template::<StatefulSet>(&set.metadata, Some(&template));
        let name = format!("{}-{ordinal}", set.metadata.name.as_deref().unwrap_or(""));
        // Its `generateName` stays and makes no name: meshes and monitors find a pod's workload by it.
        pod["metadata"]["name"] = name.as_str().into();
        pod["metadata"]["labels"][POD_NAME] = name.as_str().into();
        pod["metadata"]["labels"][POD_INDEX] = ordinal.to_string().into();
        pod["metadata"]["labels"][REVISION] = history::name(revision).into();
        pod["spec"]["hostname"] = name.into();
        if let Some(service) = self.spec.service_name.as_deref().filter(|service| !service.is_empty()) {
            pod["spec"]["subdomain"] = service.into();
        }
        claims::mount(set, ordinal, &mut pod["spec"]);
        pod
    }
}

/// Seconds until a ready pod counts as available, or a claim that holds up its pod may have gone, or those of `writes` are
/// shown and the next can be made; the shell looks again then.
pub fn next_look(observed: &Observed, writes: &[Write]) -> Option<i64> {
    const CLAIMS_CHANGE_IN: i64 = 1;
    let spec = observed.set.spec.as_ref()?;
    let uid = observed.set.metadata.uid.as_deref()?;
    let min_ready = i64::from(spec.min_ready_seconds.unwrap_or(0));
    let own = observed.pods.iter().filter(|pod| is_controlled_by(&pod.metadata, uid));
    let available = pods::next_available(own, min_ready, observed.now);
    let is_going = observed.claims.iter().any(|claim| claims::is_going(&observed.set, claim));
    let claim = (is_going || claims::are_cut(&observed.set, writes)).then_some(CLAIMS_CHANGE_IN);
    available.into_iter().chain(claim).min()
}

#[cfg(test)]
mod tests;
