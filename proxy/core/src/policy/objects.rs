//! What policies look at: pods with an address of their own, and who is meant by a selector.

use std::collections::BTreeMap;
use std::net::IpAddr;

use api::selector::labels::{Selector, from_label_selector};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use crate::node::Family;
use crate::observed::{Protocol, place};

type Labels = BTreeMap<String, String>;

/// A pod that can speak and be spoken to.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) namespace: String,
    pub(super) address: IpAddr,
    /// On this node.
    pub(super) is_here: bool,
    labels: Labels,
    namespace_labels: Labels,
    /// Ports by name and protocol.
    ports: Vec<(String, Protocol, u16)>,
}

/// All pods that have an address of their own in a family, by address.
pub(super) fn members<'a>(
    node: &str,
    family: Family,
    pods: impl IntoIterator<Item = &'a Pod>,
    namespaces: impl IntoIterator<Item = &'a Namespace>,
) -> Vec<Member> {
    let labels = |metadata: &ObjectMeta| metadata.labels.clone().unwrap_or_default();
    let namespaces: BTreeMap<&str, Labels> =
        namespaces.into_iter().map(|namespace| (place(&namespace.metadata).1, labels(&namespace.metadata))).collect();
    let member = |pod: &Pod| {
        let (namespace, _) = place(&pod.metadata);
        Some(Member {
            namespace: namespace.to_owned(),
            address: address(pod, family)?,
            is_here: pod.spec.as_ref()?.node_name.as_deref() == Some(node),
            labels: labels(&pod.metadata),
            namespace_labels: namespaces.get(namespace).cloned().unwrap_or_default(),
            ports: ports(pod),
        })
    };
    let mut members: Vec<Member> = pods.into_iter().filter_map(member).collect();
    members.sort_by(|a, b| (a.address, &a.namespace).cmp(&(b.address, &b.namespace)));
    members
}

/// The address of a pod that has one of its own, and still has it: one that is done may have left it to another.
fn address(pod: &Pod, family: Family) -> Option<IpAddr> {
    let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref()?);
    if is_done(pod) || spec.host_network == Some(true) {
        return None;
    }
    let all = status.pod_ips.iter().flatten().map(|ip| ip.ip.as_str()).chain(status.pod_ip.as_deref());
    all.filter_map(|text| text.parse().ok()).find(|address| Family::of(*address) == family)
}

/// Whether two states of a pod are the same to every policy; `None`: there is no such pod.
pub fn is_alike(before: Option<&Pod>, after: Option<&Pod>) -> bool {
    let seen = |pod: &Pod| {
        let addresses = Family::ALL.map(|family| address(pod, family));
        let node = pod.spec.as_ref()?.node_name.clone();
        addresses.iter().any(Option::is_some).then(|| (addresses, node, pod.metadata.labels.clone(), ports(pod)))
    };
    before.and_then(seen) == after.and_then(seen)
}

pub(super) fn is_done(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"))
}

fn ports(pod: &Pod) -> Vec<(String, Protocol, u16)> {
    let spec = pod.spec.as_ref();
    // Sidecars serve as well.
    let containers =
        spec.into_iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let named = containers.flat_map(|container| container.ports.iter().flatten()).filter_map(|port| {
        let number = u16::try_from(port.container_port).ok()?;
        Some((port.name.clone()?, Protocol::read(port.protocol.as_deref())?, number))
    });
    named.collect()
}

impl Member {
    /// The number of a named port.
    pub(super) fn port(&self, name: &str, protocol: Protocol) -> Option<u16> {
        self.ports.iter().find(|(n, p, _)| (n.as_str(), *p) == (name, protocol)).map(|(_, _, number)| *number)
    }
}

/// A selector as it is asked; one that can't be read, which the API doesn't let in, means nobody.
fn read(selector: &LabelSelector) -> Option<Selector> {
    from_label_selector(&serde_json::to_value(selector).ok()?).ok()
}

/// Those whose own labels fit; without a selector all.
pub(super) fn select<'a>(
    selector: Option<&LabelSelector>,
    members: impl Iterator<Item = &'a Member>,
) -> Vec<&'a Member> {
    let selector = selector.map_or(Some(Selector::default()), read);
    members.filter(|member| selector.as_ref().is_some_and(|selector| selector.matches(&member.labels))).collect()
}

/// Those whose namespaces' labels fit.
pub(super) fn select_namespaces<'a>(selector: &LabelSelector, members: &'a [Member]) -> Vec<&'a Member> {
    let Some(selector) = read(selector) else { return Vec::new() };
    members.iter().filter(|member| selector.matches(&member.namespace_labels)).collect()
}
