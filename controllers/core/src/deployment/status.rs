//! A Deployment's status: counts, and the conditions Available and Progressing.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, DeploymentCondition, ReplicaSet};
use serde_json::{Value, json};

use super::{Observed, available, bounds, replicas};
use crate::replica_set::FAILURE;
use crate::write::{Write, json};

fn count(sets: &[Arc<ReplicaSet>], field: impl Fn(&ReplicaSet) -> i64) -> i64 {
    // A status holds no more.
    sets.iter().map(|set| field(set)).sum::<i64>().min(i32::MAX.into())
}

pub(super) fn made(set: &ReplicaSet) -> i64 {
    set.status.as_ref().map_or(0, |s| s.replicas.into())
}

fn ready(set: &ReplicaSet) -> i64 {
    set.status.as_ref().and_then(|s| s.ready_replicas).unwrap_or(0).into()
}

fn terminating(set: &ReplicaSet) -> i64 {
    set.status.as_ref().and_then(|s| s.terminating_replicas).unwrap_or(0).into()
}

/// The status write, if the status changed.
pub(super) fn write(observed: &Observed, sets: &[Arc<ReplicaSet>], new: Option<&Arc<ReplicaSet>>) -> Option<Write> {
    let deployment = &observed.deployment;
    let old = json(&deployment.status.clone().unwrap_or_default());
    let (total, up, avail) = (count(sets, made), count(sets, ready), count(sets, available));
    let wanted = super::wanted(deployment);
    let mut status =
        json!({"observedGeneration": deployment.metadata.generation, "terminatingReplicas": count(sets, terminating)});
    let updated = new.map_or(0, |set| made(set));
    let unavailable = (count(sets, replicas) - avail).max(0);
    for (field, value) in [
        ("replicas", total),
        ("updatedReplicas", updated),
        ("readyReplicas", up),
        ("availableReplicas", avail),
        ("unavailableReplicas", unavailable),
    ] {
        if value > 0 {
            status[field] = value.into();
        }
    }
    if let Some(collisions) = old.get("collisionCount") {
        status["collisionCount"] = collisions.clone();
    }
    let complete = updated == wanted && total == wanted && avail == wanted;
    let moved = ["replicas", "updatedReplicas", "readyReplicas", "availableReplicas"]
        .iter()
        .any(|f| old.get(f) != status.get(f));
    let conditions =
        [available_condition(observed, avail, wanted), progressing(observed, new, complete, moved), failure(sets, new)];
    let list: Vec<Value> = conditions.into_iter().flatten().map(|c| json(&c)).collect();
    if !list.is_empty() {
        status["conditions"] = list.into();
    }
    if status == old {
        return None;
    }
    let mut changed = json(&**deployment);
    changed["status"] = status;
    Some(Write::UpdateStatus(changed))
}

fn existing<'a>(deployment: &'a Deployment, ty: &str) -> Option<&'a DeploymentCondition> {
    deployment.status.as_ref()?.conditions.as_ref()?.iter().find(|c| c.type_ == ty)
}

/// A condition; its times move only when its content does.
fn condition(
    observed: &Observed,
    ty: &str,
    status: &str,
    reason: &str,
    message: String,
    touched: bool,
) -> DeploymentCondition {
    let now = observed.now.parse().ok().map(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time);
    let before = existing(&observed.deployment, ty);
    let same = before.is_some_and(|c| c.status == status && c.reason.as_deref() == Some(reason));
    let same_status = before.is_some_and(|c| c.status == status);
    DeploymentCondition {
        type_: ty.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message),
        last_update_time: if same && !touched { before.and_then(|c| c.last_update_time.clone()) } else { now.clone() },
        last_transition_time: if same_status { before.and_then(|c| c.last_transition_time.clone()) } else { now },
    }
}

/// Why pods are missing: those of the new set first.
fn failure(sets: &[Arc<ReplicaSet>], new: Option<&Arc<ReplicaSet>>) -> Option<DeploymentCondition> {
    let conditions = new.into_iter().chain(sets).filter_map(|set| set.status.as_ref()?.conditions.as_ref());
    let found = conditions.flatten().find(|condition| condition.type_ == FAILURE)?.clone();
    Some(DeploymentCondition {
        type_: found.type_,
        status: found.status,
        reason: found.reason,
        message: found.message,
        last_update_time: found.last_transition_time.clone(),
        last_transition_time: found.last_transition_time,
    })
}

fn available_condition(observed: &Observed, avail: i64, wanted: i64) -> Option<DeploymentCondition> {
    let (_, unavailable) = bounds(&observed.deployment);
    Some(if avail >= wanted - unavailable {
        condition(
            observed,
            "Available",
            "True",
            "MinimumReplicasAvailable",
            "Deployment has minimum availability.".to_owned(),
            false,
        )
    } else {
        condition(
            observed,
            "Available",
            "False",
            "MinimumReplicasUnavailable",
            "Deployment does not have minimum availability.".to_owned(),
            false,
        )
    })
}

fn deadline(deployment: &Deployment) -> i64 {
    i64::from(deployment.spec.as_ref().and_then(|s| s.progress_deadline_seconds).unwrap_or(600))
}

fn progressing(
    observed: &Observed,
    new: Option<&Arc<ReplicaSet>>,
    complete: bool,
    moved: bool,
) -> Option<DeploymentCondition> {
    let deployment = &observed.deployment;
    let name = deployment.metadata.name.as_deref().unwrap_or("");
    let paused = deployment.spec.as_ref().is_some_and(|s| s.paused == Some(true));
    let before = existing(deployment, "Progressing");
    if paused {
        return Some(condition(
            observed,
            "Progressing",
            "Unknown",
            "DeploymentPaused",
            "Deployment is paused".to_owned(),
            false,
        ));
    }
    let has_timed_out = before.is_some_and(|c| c.reason.as_deref() == Some("ProgressDeadlineExceeded"));
    let Some(set) = new else {
        // The old pods haven't ended, or the set is refused.
        let seen = deployment.status.as_ref().and_then(|status| status.observed_generation);
        let is_news = moved || seen != deployment.metadata.generation;
        if !is_news && (has_timed_out || deadline_left(observed).is_some_and(|left| left <= 0)) {
            let message = format!("Deployment {name:?} has timed out progressing.");
            return Some(condition(observed, "Progressing", "False", "ProgressDeadlineExceeded", message, false));
        }
        let message = format!("Created new replica set for deployment {name:?}");
        return Some(condition(observed, "Progressing", "True", "NewReplicaSetCreated", message, is_news));
    };
    let set_name = set.metadata.name.as_deref().unwrap_or("");
    if complete {
        let message = format!("ReplicaSet {set_name:?} has successfully progressed.");
        return Some(condition(observed, "Progressing", "True", "NewReplicaSetAvailable", message, false));
    }
    // A rollout that was complete and lost a pod isn't a new rollout.
    if before.is_some_and(|c| {
        c.reason.as_deref() == Some("NewReplicaSetAvailable")
            && c.message.as_deref().is_some_and(|m| m.contains(set_name))
    }) {
        return before.cloned();
    }
    if !moved && deadline_left(observed).is_some_and(|left| left <= 0) {
        let message = format!("ReplicaSet {set_name:?} has timed out progressing.");
        return Some(condition(observed, "Progressing", "False", "ProgressDeadlineExceeded", message, false));
    }
    if !moved && has_timed_out {
        return before.cloned();
    }
    let message = format!("ReplicaSet {set_name:?} is progressing.");
    Some(condition(observed, "Progressing", "True", "ReplicaSetUpdated", message, moved))
}

/// Seconds until the rollout counts as stuck; `None` if nothing is being rolled out.
pub(super) fn deadline_left(observed: &Observed) -> Option<i64> {
    let condition = existing(&observed.deployment, "Progressing")?;
    if condition.status != "True" || condition.reason.as_deref() == Some("NewReplicaSetAvailable") {
        return None;
    }
    let since = condition.last_update_time.as_ref()?.0.as_second();
    Some(since + deadline(&observed.deployment) - observed.unix)
}
