//! Pods of this node that were deleted by force: their objects are gone, and their containers still have seconds to end.
//!
//! Invariant
//!   L1  Such a pod counts as it was until the second sweep, or until another has its address. Else whoever may delete his pods could
//!       be rid of their policies.

use k8s_openapi::api::core::v1::Pod;

use super::objects::address;
use crate::node::Family;

/// No two have the same address, so there are no more than the node has of those.
#[derive(Debug, Default)]
pub struct Lingering {
    new: Vec<Pod>,
    /// They have seen a sweep.
    old: Vec<Pod>,
}

impl Lingering {
    /// A pod's object is gone. One that had ended, or ran elsewhere than on `node`, is nothing to keep.
    pub fn add(&mut self, pod: &Pod, node: &str) {
        let is_here = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) == Some(node);
        if is_here && Family::ALL.into_iter().any(|family| address(pod, family).is_some()) {
            self.make_way(pod);
            self.new.push(pod.clone());
        }
    }

    /// Forgets those whose address this pod has.
    pub fn make_way(&mut self, pod: &Pod) {
        let is_shared = |gone: &Pod, family| address(gone, family).is_some_and(|had| address(pod, family) == Some(had));
        for pods in [&mut self.new, &mut self.old] {
            pods.retain(|gone| !Family::ALL.into_iter().any(|family| is_shared(gone, family)));
        }
    }

    /// Forgets those that were there at the last sweep; whether there were any.
    pub fn sweep(&mut self) -> bool {
        !std::mem::replace(&mut self.old, std::mem::take(&mut self.new)).is_empty()
    }

    /// All that count.
    pub fn pods(&self) -> impl Iterator<Item = &Pod> {
        self.old.iter().chain(&self.new)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn pod(node: &str, phase: &str, ip: &str) -> Pod {
        let (spec, status) = (json!({"containers": [], "nodeName": node}), json!({"phase": phase, "podIP": ip}));
        from_value(json!({"metadata": {}, "spec": spec, "status": status})).expect("a pod")
    }

    /// L1.
    #[test]
    fn a_pod_that_ran_here_counts_until_the_second_sweep_or_its_successor() {
        let mut lingering = Lingering::default();
        let [first, second] = ["10.0.0.1", "10.0.0.2"].map(|ip| pod("n", "Running", ip));
        for gone in [&first, &second, &pod("n", "Failed", "10.0.0.3"), &pod("far", "Running", "10.0.1.1")] {
            lingering.add(gone, "n");
        }
        assert!(!lingering.sweep() && lingering.pods().eq([&first, &second]));
        lingering.make_way(&pod("n", "Pending", "10.0.0.1"));
        assert!(lingering.pods().eq([&second]));
        assert!(lingering.sweep() && lingering.pods().next().is_none());
    }
}
