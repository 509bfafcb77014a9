//! Pods that have ended are kept for whoever wants to know why, but not without number.
//!
//! Those of nodes that are gone or out of service are [`crate::node`]'s.
//! Source: `pkg/controller/podgc/gc_controller.go` (`gcTerminated`).

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use crate::pods::BURST_MAX;
use crate::write::Write;

/// Source: `--terminated-pod-gc-threshold`.
pub const ENDED_MAX: usize = 12_500;

/// Of all pods that have ended, deletes those beyond `most`: evicted ones first, then the oldest.
pub fn reconcile(mut ended: Vec<Arc<Pod>>, most: usize) -> Vec<Write> {
    ended.sort_by_cached_key(|pod| {
        let is_evicted = pod.status.as_ref().is_some_and(|status| status.reason.as_deref() == Some("Evicted"));
        (!is_evicted, pod.metadata.creation_timestamp.as_ref().map(|time| time.0), pod.metadata.name.clone())
    });
    ended.iter().take(ended.len().saturating_sub(most).min(BURST_MAX)).map(|pod| crate::pods::delete(pod)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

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
}
