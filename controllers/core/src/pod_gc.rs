//! Pods that have ended are kept for whoever wants to know why, but not without number.
//!
//! Those that no agent will end are ended here; [`crate::node`] finds the ones of nodes that are gone or out of service.
//! Source: `pkg/controller/podgc/gc_controller.go`.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::node::node_of;
use crate::owner::is_deleting;
use crate::pods::{BURST_MAX, conditions_with, has_ended};
use crate::write::{Target, Write};

/// Source: `--terminated-pod-gc-threshold`.
pub const ENDED_MAX: usize = 12_500;

/// Seconds that a server is given to remove a pod which it has marked for that. Source: `gcCheckPeriod`.
const REMOVED_WITHIN: i64 = 20;

/// Of all pods that have ended, deletes those beyond `most`: evicted ones first, then the oldest.
pub fn reconcile(mut ended: Vec<Arc<Pod>>, most: usize) -> Vec<Write> {
    ended.sort_by_cached_key(|pod| {
        let is_evicted = pod.status.as_ref().is_some_and(|status| status.reason.as_deref() == Some("Evicted"));
        (!is_evicted, pod.metadata.creation_timestamp.as_ref().map(|time| time.0), pod.metadata.name.clone())
    });
    ended.iter().take(ended.len().saturating_sub(most).min(BURST_MAX)).map(|pod| crate::pods::delete(pod)).collect()
}

/// Whether a pod would outlast its deletion without saying that it has ended, which is what a Job may be holding it for.
fn would_linger(pod: &Pod) -> bool {
    !has_ended(pod) && pod.metadata.finalizers.as_ref().is_some_and(|all| !all.is_empty())
}

/// Whether a pod is between the two writes of its removal: it has no time left, and nothing holds it.
fn is_half_removed(pod: &Pod) -> bool {
    pod.metadata.deletion_grace_period_seconds == Some(0) && pod.metadata.finalizers.as_ref().is_none_or(Vec::is_empty)
}

/// Whether a pod that was deleted may stay for ever. It had no node and lingers, so that no agent will say that it has ended; or
/// it is half removed, and the server that was at it may be gone.
pub fn is_stranded(pod: &Pod) -> bool {
    is_deleting(&pod.metadata) && ((node_of(pod).is_none() && would_linger(pod)) || is_half_removed(pod))
}

/// Ends a pod that is [stranded](is_stranded) at `unix`, or says after how many seconds to look again.
pub fn free(pod: &Pod, unix: i64) -> (Vec<Write>, Option<i64>) {
    let marked = pod.metadata.deletion_timestamp.as_ref().filter(|_| is_half_removed(pod));
    match marked.map(|time| time.0.as_second() + REMOVED_WITHIN - unix) {
        Some(left) if left > 0 => (Vec::new(), Some(left)),
        _ => (end(pod, None), None),
    }
}

/// Ends a pod without waiting for an agent. One that would linger has failed first, with a condition that says why.
pub fn end(pod: &Pod, why: Option<&Value>) -> Vec<Write> {
    let (target, metadata) = (Target::of::<Pod>(&pod.metadata), &pod.metadata);
    let mut writes = Vec::new();
    if would_linger(pod) {
        // As it was seen: it may have succeeded since.
        let seen = json!({"uid": metadata.uid, "resourceVersion": metadata.resource_version});
        let mut patch = json!({"metadata": seen, "status": {"phase": "Failed"}});
        if let Some(why) = why {
            patch["status"]["conditions"] = conditions_with(pod, vec![why.clone()]).into();
        }
        writes.push(Write::PatchStatus(target.clone(), patch));
    }
    writes.push(Write::DeleteAtOnce(target, metadata.uid.clone().unwrap_or_default()));
    writes
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    #[test]
    fn the_evicted_go_first_and_then_the_oldest() {
        let pods = [("new", 2026, ""), ("old", 2024, ""), ("evicted", 2025, "Evicted")].map(|(name, year, reason)| {
            let metadata = json!({"name": name, "creationTimestamp": format!("{year}-01-01T00:00:00Z")});
            from_value::<Arc<Pod>>(json!({"metadata": metadata, "status": {"reason": reason}})).expect("a Pod")
        });
        assert_eq!(reconcile(pods.to_vec(), 3), []);
        assert_eq!(reconcile(pods.to_vec(), 1), [&pods[2], &pods[1]].map(|pod| crate::pods::delete(pod)));
    }

    #[test]
    fn who_is_deleted_before_it_has_a_node_fails_unless_it_has_ended() {
        let pod = |node: &str, phase: &str| -> Pod {
            let metadata = json!({"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [crate::job::TRACKED]});
            let spec = json!({"containers": [], "nodeName": node});
            from_value(json!({"metadata": metadata, "spec": spec, "status": {"phase": phase}})).expect("a Pod")
        };
        let pods = [pod("", "Pending"), pod("n", "Pending"), pod("", "Failed")];
        assert_eq!(pods.each_ref().map(is_stranded), [true, false, false]);
        assert!(
            matches!(&end(&pods[0], None)[..], [Write::PatchStatus(_, patch), _] if patch["status"]["phase"] == "Failed")
        );
        assert!(matches!(end(&pod("n", "Succeeded"), None)[..], [Write::DeleteAtOnce(..)]));
    }

    #[test]
    fn who_is_half_removed_is_left_to_its_server_for_a_while() {
        let metadata = json!({"deletionTimestamp": "1970-01-01T00:00:00Z", "deletionGracePeriodSeconds": 0});
        let pod: Pod = from_value(json!({"metadata": metadata})).expect("a Pod");
        assert!(is_stranded(&pod));
        assert_eq!(free(&pod, 5), (Vec::new(), Some(15)));
        assert!(matches!(free(&pod, 20).0[..], [Write::DeleteAtOnce(..)]));
    }
}
