//! How long nodes may keep Secrets and ConfigMaps without asking again: the more nodes, the longer.
//!
//! Source: `pkg/controller/ttl/ttl_controller.go`.

use std::ops::RangeInclusive;

use k8s_openapi::api::core::v1::Node;
use serde_json::json;

use crate::write::{Target, Write};

const TTL: &str = "node.alpha.kubernetes.io/ttl";
/// Seconds by the number of nodes. They overlap, so that one node that comes and goes doesn't change all others.
const STEPS: [(RangeInclusive<usize>, &str); 5] =
    [(0..=100, "0"), (90..=500, "15"), (450..=1000, "30"), (900..=2000, "60"), (1800..=usize::MAX, "300")];

/// Tells one of so many nodes, unless it knows.
pub fn reconcile(node: &Node, nodes: usize) -> Option<Write> {
    let said = node.metadata.annotations.as_ref().and_then(|all| all.get(TTL));
    let mut fitting = STEPS.iter().filter(|(sizes, _)| sizes.contains(&nodes)).map(|(_, seconds)| *seconds);
    if fitting.clone().any(|seconds| said.is_some_and(|said| said == seconds)) {
        return None;
    }
    Some(Write::Patch(Target::of::<Node>(&node.metadata), json!({"metadata": {"annotations": {TTL: fitting.next()?}}})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_grows_with_the_cluster_and_does_not_flap() {
        let mut node = Node::default();
        let told = [1, 100, 101, 95, 89, 5000].map(|nodes| {
            let Some(Write::Patch(_, patch)) = reconcile(&node, nodes) else { return json!(null) };
            node = serde_json::from_value(patch.clone()).expect("a Node");
            patch["metadata"]["annotations"][TTL].clone()
        });
        assert_eq!(json!(told), json!(["0", null, "15", null, "0", "300"]));
    }
}
