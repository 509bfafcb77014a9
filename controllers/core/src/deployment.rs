//! Deployment: moves pods from old templates to the new one, a step at a time.
//!
//! Invariants
//!   D1  Pods never exceed replicas + maxSurge.
//!   D2  A rolling update doesn't take available pods below replicas − maxUnavailable.
//!   D3  A ReplicaSet that another controller owns is never touched (`dependents` P1).
//!   D4  Recreate gives the new set its first pods only when no old set has any, or may make one.
//! Source: `pkg/controller/deployment` (rolling.go, recreate.go, sync.go, progress.go).

mod status;

use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Value, json};

use crate::dependents::claim;
use crate::event::{Said, happened};
use crate::owner::{controlled_by, is_deleting, scaled, selects};
use crate::write::{Propagation, Target, Write, json};

/// Where a ReplicaSet says which revision of its Deployment it is.
pub const REVISION: &str = "deployment.kubernetes.io/revision";
/// Which revisions it was before, the oldest first; and the bytes of that.
const HISTORY: &str = "deployment.kubernetes.io/revision-history";
const HISTORY_BYTES_MAX: usize = 2000;
const DESIRED: &str = "deployment.kubernetes.io/desired-replicas";
const MAX: &str = "deployment.kubernetes.io/max-replicas";
const HASH: &str = "pod-template-hash";
/// Annotations that describe the Deployment alone and aren't copied.
const NOT_COPIED: [&str; 5] = ["kubectl.kubernetes.io/last-applied-configuration", REVISION, HISTORY, DESIRED, MAX];

/// What the controller sees of a Deployment.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The Deployment itself.
    pub deployment: Arc<Deployment>,
    /// ReplicaSets of its namespace: its own, nobody's, and the one of [`set_name`], whoever's it is.
    pub sets: Vec<Arc<ReplicaSet>>,
    /// Names of ReplicaSets with pods that haven't ended; it is enough to look at those that it [`waits_for`].
    pub pods_remain: Vec<String>,
    /// Now, RFC 3339 in whole seconds, UTC.
    pub now: String,
    /// Now, in seconds since the epoch.
    pub unix: i64,
}

/// A ReplicaSet of the Deployment, as the rollout changes it.
#[derive(Debug, Clone)]
struct Step {
    set: Arc<ReplicaSet>,
    replicas: i64,
}

/// Counts are widened as they are read: each may be `i32::MAX`, and they are added up.
fn replicas(set: &ReplicaSet) -> i64 {
    set.spec.as_ref().and_then(|s| s.replicas).unwrap_or(1).into()
}

fn wanted(deployment: &Deployment) -> i64 {
    deployment.spec.as_ref().and_then(|s| s.replicas).unwrap_or(1).into()
}

fn available(set: &ReplicaSet) -> i64 {
    set.status.as_ref().and_then(|s| s.available_replicas).unwrap_or(0).into()
}

fn revision(annotations: Option<&std::collections::BTreeMap<String, String>>) -> i64 {
    annotations.and_then(|a| a.get(REVISION)).and_then(|r| r.parse().ok()).unwrap_or(0)
}

/// The bounds of a rollout: (maxSurge, maxUnavailable). Both zero would stand still.
fn bounds(deployment: &Deployment) -> (i64, i64) {
    let Some(spec) = &deployment.spec else { return (0, 0) };
    let total = spec.replicas.unwrap_or(1);
    let rolling = spec.strategy.as_ref().and_then(|s| s.rolling_update.as_ref());
    if is_recreate(deployment) {
        // It doesn't roll, and counts as available only with all its pods. Source: `MaxUnavailable` in deployment_util.go.
        return (0, 0);
    }
    let quarter = IntOrString::String("25%".to_owned());
    let surge = scaled(rolling.and_then(|r| r.max_surge.as_ref()).unwrap_or(&quarter), total, true);
    let unavailable = scaled(rolling.and_then(|r| r.max_unavailable.as_ref()).unwrap_or(&quarter), total, false);
    if surge == 0 && unavailable == 0 { (0, 1) } else { (surge.into(), unavailable.min(total).into()) }
}

/// The name of the Deployment's template.
fn template_hash(deployment: &Deployment) -> String {
    let template = deployment.spec.as_ref().map(|s| json(&s.template)).unwrap_or_default();
    let collisions = deployment.status.as_ref().and_then(|s| s.collision_count).unwrap_or(0);
    crate::hash::short(&template.to_string(), collisions)
}

/// What a set that is made for the Deployment's template is called.
pub fn set_name(deployment: &Deployment) -> String {
    const NAME_BYTES_MAX: usize = 253;
    let (name, end) = (deployment.metadata.name.as_deref().unwrap_or(""), format!("-{}", template_hash(deployment)));
    format!("{}{end}", name.get(..NAME_BYTES_MAX - end.len()).unwrap_or(name).trim_end_matches('.'))
}

/// Has the template called otherwise from the next look on, if a set that isn't the current one has its name.
fn avoid_collision(observed: &Observed) -> Option<Write> {
    let name = set_name(&observed.deployment);
    observed.sets.iter().find(|set| set.metadata.name.as_ref() == Some(&name))?;
    let mut changed = Deployment::clone(&observed.deployment);
    let collisions = changed.status.get_or_insert_default().collision_count.get_or_insert(0);
    *collisions = collisions.saturating_add(1);
    Some(Write::UpdateStatus(json(&changed)))
}

/// Decides what to write for a Deployment.
pub fn reconcile(observed: &Observed) -> Vec<Write> {
    let deployment = &observed.deployment;
    let Some(spec) = &deployment.spec else { return Vec::new() };
    let selects = |set: &ReplicaSet| selects(&spec.selector, set.metadata.labels.as_ref());
    let (own, mut writes) = claim::<Deployment, ReplicaSet>(&deployment.metadata, observed.sets.iter(), selects);
    let mut own: Vec<Arc<ReplicaSet>> = own.into_iter().cloned().collect();
    own.sort_by_key(|set| (set.metadata.creation_timestamp.as_ref().map(|t| t.0), set.metadata.name.clone()));
    let hash = template_hash(deployment);
    let new = own.iter().position(|set| is_current(deployment, set, &hash));
    if is_deleting(&deployment.metadata) {
        writes.extend(status::write(observed, &own, new.map(|index| &own[index])));
        return writes;
    }
    let newest = own.iter().map(|set| revision(set.metadata.annotations.as_ref())).max().unwrap_or(0);
    let paused = spec.paused == Some(true);
    // Of a new size and a new template the size comes first, or all pods that are added would be untried ones.
    let holds = paused
        || (new.is_none()
            && !is_recreate(deployment)
            && was_scaled(wanted(deployment), Vec::from_iter(own.iter().map(step)).iter()));
    let new_set = match new {
        None if holds => None,
        None => {
            let recreate_waits = is_recreate(deployment) && old_pods_remain(observed, &own);
            if !recreate_waits {
                if let Some(write) = avoid_collision(observed) {
                    writes.push(write);
                    return writes;
                }
                let next = newest.saturating_add(1);
                writes.push(Write::Create(new_replica_set(observed, &hash, next, &own)));
                writes.extend(annotate(deployment, next));
            }
            None
        }
        Some(index) => {
            let set = own.remove(index);
            writes.extend(restore_template(deployment, &set, &hash));
            writes.extend(keep_current(deployment, &set, newest));
            Some(set)
        }
    };
    if let Some(new_set) = &new_set {
        writes.extend(roll(observed, new_set, &own, paused));
        if !paused {
            writes.extend(clean_up(deployment, new_set, &own));
        }
    } else if holds {
        writes.extend(hold(observed, &own));
    } else if is_recreate(deployment) {
        writes.extend(shrink_for_recreate(observed, &own));
    }
    let mut all = own;
    all.extend(new_set.iter().cloned());
    writes.extend(status::write(observed, &all, new_set.as_ref()));
    writes
}

fn is_recreate(deployment: &Deployment) -> bool {
    let strategy = deployment.spec.as_ref().and_then(|s| s.strategy.as_ref());
    strategy.and_then(|s| s.type_.as_deref()) == Some("Recreate")
}

/// Whether the Deployment may be waiting for the last pods of this set to end.
pub fn waits_for(deployment: &Deployment, set: &ReplicaSet) -> bool {
    is_recreate(deployment) && replicas(set) == 0
}

/// D4.
fn old_pods_remain(observed: &Observed, old: &[Arc<ReplicaSet>]) -> bool {
    old.iter().any(|set| {
        // Until it has seen its size, it may make pods for the one before.
        let is_behind = set.status.as_ref().and_then(|s| s.observed_generation) < set.metadata.generation;
        let has_pods = set.metadata.name.as_ref().is_some_and(|name| observed.pods_remain.contains(name));
        replicas(set) > 0 || status::made(set) > 0 || is_behind || has_pods
    })
}

/// The set that was made for the Deployment's template, or has it.
fn is_current(deployment: &Deployment, set: &ReplicaSet, hash: &str) -> bool {
    let labelled = set.metadata.labels.as_ref().and_then(|l| l.get(HASH));
    labelled.map(String::as_str) == Some(hash) || has_template(deployment, set)
}

/// Undoes an edit of the current set's template. Kubernetes makes another set then, and for ever if a webhook edits each.
fn restore_template(deployment: &Deployment, set: &ReplicaSet, hash: &str) -> Option<Write> {
    let spec = deployment.spec.as_ref().filter(|_| !has_template(deployment, set))?;
    let mut restored = json(set);
    restored["spec"]["template"] = json(&spec.template);
    restored["spec"]["template"]["metadata"]["labels"][HASH] = hash.into();
    Some(Write::Apart(vec![Write::Update(restored)]))
}

/// Whether a set's template is the Deployment's, the label that names the hash and the spelling of amounts aside.
fn has_template(deployment: &Deployment, set: &ReplicaSet) -> bool {
    let template = |value: Option<&k8s_openapi::api::core::v1::PodTemplateSpec>| {
        let mut tree = json(&value);
        if let Some(labels) = tree.pointer_mut("/metadata/labels").and_then(Value::as_object_mut) {
            labels.remove(HASH);
        }
        tree
    };
    let wanted = template(deployment.spec.as_ref().map(|s| &s.template));
    api::equality::alike(
        "core.v1.PodTemplateSpec",
        &wanted,
        &template(set.spec.as_ref().and_then(|s| s.template.as_ref())),
    )
}

/// The annotations that a Deployment gives its current set.
fn copied(deployment: &Deployment) -> serde_json::Map<String, Value> {
    let all = deployment.metadata.annotations.iter().flatten();
    let copied = all.filter(|(key, _)| !NOT_COPIED.contains(&key.as_str()));
    copied.map(|(key, value)| (key.clone(), value.as_str().into())).collect()
}

fn new_replica_set(observed: &Observed, hash: &str, revision: i64, old: &[Arc<ReplicaSet>]) -> Value {
    let deployment = &observed.deployment;
    let spec = deployment.spec.clone().unwrap_or_default();
    let wanted = wanted(deployment);
    let (surge, _) = bounds(deployment);
    let existing: i64 = old.iter().map(|set| replicas(set)).sum();
    let first = if is_recreate(deployment) { wanted } else { (wanted + surge - existing).clamp(0, wanted) };
    let mut annotations = copied(deployment);
    annotations.insert(REVISION.into(), revision.to_string().into());
    annotations.insert(DESIRED.into(), wanted.to_string().into());
    annotations.insert(MAX.into(), (wanted + surge).to_string().into());
    let mut template = json(&spec.template);
    template["metadata"]["labels"][HASH] = hash.into();
    let mut selector = json(&spec.selector);
    selector["matchLabels"][HASH] = hash.into();
    json!({"apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {
            "name": set_name(deployment),
            "namespace": deployment.metadata.namespace,
            "labels": template["metadata"]["labels"],
            "annotations": annotations,
            "ownerReferences": [controlled_by::<Deployment>(&deployment.metadata)]},
        "spec": {"replicas": first, "minReadySeconds": spec.min_ready_seconds.unwrap_or(0),
            "selector": selector, "template": template}})
}

/// The revision on the Deployment itself, which `kubectl rollout` reads. By way of the status, or it would begin a generation.
fn annotate(deployment: &Deployment, revision_now: i64) -> Option<Write> {
    if revision(deployment.metadata.annotations.as_ref()) == revision_now {
        return None;
    }
    let patch = json!({"metadata": {"annotations": {REVISION: revision_now.to_string()}}});
    Some(Write::PatchStatus(Target::of::<Deployment>(&deployment.metadata), patch))
}

/// The current set follows what changes without a rollout. One that becomes current again, by an undo, gets the newest revision.
fn keep_current(deployment: &Deployment, set: &ReplicaSet, newest: i64) -> Vec<Write> {
    let has = set.metadata.annotations.as_ref();
    let own = revision(has);
    let now = if own < newest { newest.saturating_add(1) } else { own.max(1) };
    let mut annotations = copied(deployment);
    annotations.insert(REVISION.into(), now.to_string().into());
    if 0 < own && own < now {
        annotations.insert(HISTORY.into(), history(has.and_then(|has| has.get(HISTORY)), own).into());
    }
    annotations.retain(|key, value| has.and_then(|has| has.get(key)).map(String::as_str) != value.as_str());
    let min_ready = deployment.spec.as_ref().and_then(|s| s.min_ready_seconds).unwrap_or(0);
    let mut writes = Vec::new();
    if !annotations.is_empty() || set.spec.as_ref().and_then(|s| s.min_ready_seconds).unwrap_or(0) != min_ready {
        let patch = json!({"metadata": {"annotations": annotations}, "spec": {"minReadySeconds": min_ready}});
        writes.push(Write::Patch(Target::of::<ReplicaSet>(&set.metadata), patch));
    }
    writes.extend(annotate(deployment, now));
    writes
}

/// A set's earlier revisions and one more; the oldest make room.
fn history(earlier: Option<&String>, revision: i64) -> String {
    let all = earlier.map_or_else(|| revision.to_string(), |earlier| format!("{earlier},{revision}"));
    let mut kept = all.as_str();
    while kept.len() > HISTORY_BYTES_MAX {
        kept = kept.split_once(',').map_or("", |(_, later)| later);
    }
    kept.to_owned()
}

fn step(set: &Arc<ReplicaSet>) -> Step {
    Step { set: set.clone(), replicas: replicas(set) }
}

/// One step of a rollout: how many replicas each set is given now.
fn roll(observed: &Observed, new: &Arc<ReplicaSet>, old: &[Arc<ReplicaSet>], paused: bool) -> Vec<Write> {
    let deployment = &observed.deployment;
    let wanted = wanted(deployment);
    let (mut new_step, mut old_steps) = (step(new), old.iter().map(step).collect::<Vec<_>>());
    if old_steps.iter().all(|step| step.replicas == 0) {
        new_step.replicas = wanted;
    } else if paused || was_scaled(wanted, std::iter::once(&new_step).chain(&old_steps)) {
        // A paused rollout is scaled, never moved on.
        scale(deployment, std::iter::once(&mut new_step).chain(&mut old_steps));
    } else if is_recreate(deployment) {
        old_steps.iter_mut().for_each(|step| step.replicas = 0);
    } else {
        roll_step(deployment, wanted, &mut new_step, &mut old_steps);
    }
    if is_recreate(deployment) && old_pods_remain(observed, old) && replicas(new) == 0 {
        new_step.replicas = 0;
    }
    std::iter::once(&new_step).chain(&old_steps).flat_map(|step| resize(observed, step)).collect()
}

/// With a template that no set has: those that there are follow `replicas`; if all are empty, the one that was last in use.
fn hold(observed: &Observed, sets: &[Arc<ReplicaSet>]) -> Vec<Write> {
    let mut steps: Vec<Step> = sets.iter().map(step).collect();
    if steps.iter().any(|step| step.replicas > 0) {
        scale(&observed.deployment, steps.iter_mut());
    } else if let Some(last) = steps.iter_mut().max_by_key(|step| revision(step.set.metadata.annotations.as_ref())) {
        last.replicas = wanted(&observed.deployment);
    }
    steps.iter().flat_map(|step| resize(observed, step)).collect()
}

fn shrink_for_recreate(observed: &Observed, old: &[Arc<ReplicaSet>]) -> Vec<Write> {
    old.iter().flat_map(|set| resize(observed, &Step { set: set.clone(), replicas: 0 })).collect()
}

/// D1, D2: the new set grows into the surge, then old sets shrink as availability allows.
fn roll_step(deployment: &Deployment, wanted: i64, new: &mut Step, old: &mut [Step]) {
    let (surge, unavailable) = bounds(deployment);
    let total: i64 = new.replicas + old.iter().map(|s| s.replicas).sum::<i64>();
    if new.replicas > wanted {
        new.replicas = wanted;
        return;
    }
    if new.replicas < wanted && total < wanted + surge {
        new.replicas += (wanted + surge - total).min(wanted - new.replicas);
        return;
    }
    let new_unavailable = (new.replicas - available(&new.set)).max(0);
    let floor = wanted - unavailable;
    let mut room = total - floor - new_unavailable;
    if room <= 0 {
        return;
    }
    // Old pods that aren't available serve nobody: they go first.
    for step in old.iter_mut() {
        let idle = (step.replicas - available(&step.set)).clamp(0, room);
        step.replicas -= idle;
        room -= idle;
    }
    let all_available: i64 = available(&new.set) + old.iter().map(|s| available(&s.set)).sum::<i64>();
    let mut spare = (all_available - floor).max(0).min(room);
    for step in old.iter_mut() {
        let take = step.replicas.min(spare);
        step.replicas -= take;
        spare -= take;
    }
}

/// Whether `replicas` changed since the sets were last sized, in the middle of a rollout.
fn was_scaled<'a>(wanted: i64, steps: impl Iterator<Item = &'a Step>) -> bool {
    let active = steps.filter(|step| step.replicas > 0);
    active
        .filter_map(|step| step.set.metadata.annotations.as_ref()?.get(DESIRED)?.parse::<i64>().ok())
        .any(|desired| desired != wanted)
}

/// Has the sets that aren't empty follow `replicas`. One alone is no rollout, and gets no surge.
fn scale<'a>(deployment: &Deployment, steps: impl Iterator<Item = &'a mut Step>) {
    let wanted = wanted(deployment);
    let mut active: Vec<&mut Step> = steps.filter(|step| step.replicas > 0).collect();
    if let [only] = active.as_mut_slice() {
        only.replicas = wanted;
    } else if was_scaled(wanted, active.iter().map(|step| &**step)) {
        let (surge, _) = bounds(deployment);
        scale_proportionally(if wanted > 0 { wanted + surge } else { 0 }, active);
    }
}

/// Spreads so many replicas over sets that aren't empty, in proportion to their sizes.
fn scale_proportionally(allowed: i64, mut steps: Vec<&mut Step>) {
    let total: i64 = steps.iter().map(|s| s.replicas).sum();
    let mut rest = allowed - total;
    steps.sort_by_key(|s| -s.replicas);
    for step in &mut steps {
        // Of what all might have when it got its size: one of them may have been scaled already.
        let noted = step.set.metadata.annotations.as_ref().and_then(|all| all.get(MAX)?.parse::<i64>().ok());
        let exact = step.replicas as f64 * allowed as f64 / noted.filter(|max| *max > 0).unwrap_or(total) as f64;
        let share = (exact.round() as i64 - step.replicas).clamp(rest.min(0), rest.max(0));
        step.replicas += share;
        rest -= share;
    }
    if let Some(largest) = steps.first_mut() {
        largest.replicas = (largest.replicas + rest).max(0);
    }
}

/// Gives a set its new size, and tells of it.
fn resize(observed: &Observed, step: &Step) -> Vec<Write> {
    let desired = wanted(&observed.deployment);
    let max = desired + bounds(&observed.deployment).0;
    let annotation =
        |key: &str| step.set.metadata.annotations.as_ref().and_then(|a| a.get(key)).cloned().unwrap_or_default();
    let annotated = annotation(DESIRED) == desired.to_string() && annotation(MAX) == max.to_string();
    let idle = step.replicas == 0 && replicas(&step.set) == 0;
    if replicas(&step.set) == step.replicas && (annotated || idle) {
        return Vec::new();
    }
    let patch = json!({"metadata": {"annotations": {DESIRED: desired.to_string(), MAX: max.to_string()}}, "spec": {"replicas": step.replicas}});
    let mut writes = vec![Write::Patch(Target::of::<ReplicaSet>(&step.set.metadata), patch)];
    writes.extend((replicas(&step.set) != step.replicas).then(|| said(observed, step)));
    writes
}

fn said(observed: &Observed, step: &Step) -> Write {
    let (from, to) = (replicas(&step.set), step.replicas);
    let (way, set) = (if from < to { "up" } else { "down" }, step.set.metadata.name.as_deref().unwrap_or(""));
    let message = format!("Scaled {way} replica set {set} from {from} to {to}");
    let (reason, now) = ("ScalingReplicaSet", observed.now.as_str());
    let said = Said { by: "deployment-controller", is_warning: false, reason, message: &message, now };
    happened::<Deployment>(&observed.deployment.metadata, said)
}

/// Old sets beyond the history limit go, oldest revision first, once they are empty.
fn clean_up(deployment: &Deployment, new: &ReplicaSet, old: &[Arc<ReplicaSet>]) -> Vec<Write> {
    let limit = deployment.spec.as_ref().and_then(|s| s.revision_history_limit).unwrap_or(10);
    let limit = usize::try_from(limit).unwrap_or(0);
    // History is trimmed when a rollout is over, not in its middle.
    if available(new) < wanted(deployment) || old.iter().any(|set| replicas(set) > 0) {
        return Vec::new();
    }
    let empty = |set: &&Arc<ReplicaSet>| {
        !is_deleting(&set.metadata) && replicas(set) == 0 && set.status.as_ref().is_none_or(|s| s.replicas == 0)
    };
    let mut candidates: Vec<&Arc<ReplicaSet>> = old.iter().filter(empty).collect();
    candidates.sort_by_key(|set| revision(set.metadata.annotations.as_ref()));
    let surplus = candidates.len().saturating_sub(limit);
    let delete = |set: &Arc<ReplicaSet>| {
        Write::Delete(
            Target::of::<ReplicaSet>(&set.metadata),
            set.metadata.uid.clone().unwrap_or_default(),
            Propagation::Background,
        )
    };
    candidates.into_iter().take(surplus).map(delete).collect()
}

/// Seconds until progress must have been made; the shell looks again then.
pub fn next_look(observed: &Observed) -> Option<i64> {
    status::deadline_left(observed)
}

#[cfg(test)]
mod tests;
