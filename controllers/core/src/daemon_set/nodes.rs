//! Which nodes a DaemonSet's pods belong on, and which node a pod is meant for.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Node, NodeSelectorTerm, Pod, PodSpec, Taint, Toleration};

use super::Fit;
use crate::owner::holds;

const NAME: &str = "metadata.name";

/// Taints that a daemon lives with: what a node suffers from is no reason to be without it.
const TOLERATED: [(&str, &str); 6] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
];
/// And those that bring the network themselves.
const WITHOUT_NETWORK: (&str, &str) = ("node.kubernetes.io/network-unavailable", "NoSchedule");

fn template(set: &DaemonSet) -> Option<&PodSpec> {
    set.spec.as_ref()?.template.spec.as_ref()
}

/// The tolerations of the set's pods: the template's, and what every daemon tolerates.
pub(super) fn tolerations(set: &DaemonSet) -> Vec<Toleration> {
    let template = template(set);
    let mut all = template.and_then(|spec| spec.tolerations.clone()).unwrap_or_default();
    let is_on_host = template.is_some_and(|spec| spec.host_network == Some(true));
    for (key, effect) in TOLERATED.into_iter().chain(is_on_host.then_some(WITHOUT_NETWORK)) {
        let toleration = Toleration {
            key: Some(key.to_owned()),
            operator: Some("Exists".to_owned()),
            effect: Some(effect.to_owned()),
            ..Toleration::default()
        };
        // One for a limited time would have it go after all.
        all.retain(|own| {
            own.key != toleration.key || Toleration { toleration_seconds: None, ..own.clone() } != toleration
        });
        all.push(toleration);
    }
    all
}

fn is_tolerated(taint: &Taint, tolerations: &[Toleration]) -> bool {
    tolerations.iter().any(|toleration| {
        let (key, effect) = (toleration.key.as_deref().unwrap_or(""), toleration.effect.as_deref().unwrap_or(""));
        let of_key = key == taint.key || key.is_empty();
        let of_value = match toleration.operator.as_deref() {
            Some("Exists") => true,
            _ => !key.is_empty() && toleration.value.as_deref().unwrap_or("") == taint.value.as_deref().unwrap_or(""),
        };
        of_key && of_value && (effect.is_empty() || effect == taint.effect)
    })
}

fn is_meant(term: &NodeSelectorTerm, node: &Node) -> bool {
    let (labels, name) = (node.metadata.labels.as_ref(), node.metadata.name.as_ref());
    let mut by_label = term.match_expressions.iter().flatten();
    let mut by_field = term.match_fields.iter().flatten();
    let is_empty = by_label.clone().next().is_none() && by_field.clone().next().is_none();
    let of = |values: &Option<Vec<String>>, value, operator: &str| holds(value, operator, values.as_deref());
    !is_empty
        && by_label.all(|one| of(&one.values, labels.and_then(|labels| labels.get(&one.key)), &one.operator))
        && by_field.all(|one| of(&one.values, name.filter(|_| one.key == NAME), &one.operator))
}

/// What a node is to the set, which has these [`tolerations`]. Source: NodeShouldRunDaemonPod.
pub(super) fn fit(set: &DaemonSet, tolerations: &[Toleration], node: &Node) -> Fit {
    let Some(spec) = template(set) else { return Fit::Unfit };
    let is_named =
        spec.node_name.as_ref().is_none_or(|name| name.is_empty() || Some(name) == node.metadata.name.as_ref());
    let labels = node.metadata.labels.as_ref();
    let is_selected = spec
        .node_selector
        .iter()
        .flatten()
        .all(|(key, value)| labels.and_then(|labels| labels.get(key)) == Some(value));
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref());
    let is_near = required.is_none_or(|required| required.node_selector_terms.iter().any(|term| is_meant(term, node)));
    if !(is_named && is_selected && is_near) {
        return Fit::Unfit;
    }
    let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let mut against = taints.filter(|taint| !is_tolerated(taint, tolerations)).map(|taint| taint.effect.as_str());
    match against.clone().any(|effect| effect == "NoExecute") {
        true => Fit::Unfit,
        false if against.any(|effect| effect == "NoSchedule") => Fit::Tolerated,
        false => Fit::Wanted,
    }
}

/// The node that a pod is on, or meant for; empty if it is for none.
pub(super) fn of(pod: &Arc<Pod>) -> &str {
    if let Some(node) = crate::node::node_of(pod) {
        return node;
    }
    let affinity = pod.spec.as_ref().and_then(|spec| spec.affinity.as_ref()?.node_affinity.as_ref());
    let required = affinity.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref());
    let mut fields = required.iter().flat_map(|r| &r.node_selector_terms).flat_map(|t| t.match_fields.iter().flatten());
    let named = fields.find(|field| field.key == NAME && field.operator == "In");
    named.and_then(|field| field.values.as_ref()?.first()).map_or("", String::as_str)
}
