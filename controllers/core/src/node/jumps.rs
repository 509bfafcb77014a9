//! By how much the clock was set since a taint came: a toleration is a time that passes, not a date.
//!
//! Source: `tainteviction/timed_workers.go`, whose timers are of the clock that nobody sets.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

/// By node, and by key and date of a taint: how far the two clocks were apart when it was first seen, in seconds.
#[derive(Debug, Default)]
pub struct Jumps(BTreeMap<String, BTreeMap<(String, Timestamp), i64>>);

impl Jumps {
    /// Seconds by which the clock was set forward, by key of the node's taints. `now_ms` is of a clock that nobody sets.
    pub fn since_taints(&mut self, name: &str, node: &Node, unix: i64, now_ms: u64) -> BTreeMap<String, i64> {
        let apart = unix.saturating_sub_unsigned(now_ms / 1000);
        let before = self.0.remove(name).unwrap_or_default();
        let dated = super::evicting(node).filter_map(|taint| Some((taint.key.clone(), taint.time_added.as_ref()?.0)));
        let seen: BTreeMap<_, _> = dated.map(|one| (one.clone(), before.get(&one).copied().unwrap_or(apart))).collect();
        let jumps = seen.iter().map(|((key, _), then)| (key.clone(), apart - then));
        // Both count whole seconds, each its own.
        let jumps = jumps.filter(|(_, jump)| jump.abs() > 1).collect();
        self.0.extend((!seen.is_empty()).then(|| (name.to_owned(), seen)));
        jumps
    }

    /// Forgets a node that is gone.
    pub fn forget(&mut self, node: &str) {
        self.0.remove(node);
    }
}
