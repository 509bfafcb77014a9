//! What policies look at: pods with an address of their own, and who is meant by a selector.

use std::collections::BTreeMap;
use std::net::IpAddr;

use api::selector::labels::{Selector, from_label_selector};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use crate::node::Family;
use crate::observed::{Protocol, place};

type Labels = BTreeMap<String, String>;

static NO_LABELS: Labels = Labels::new();

/// Numbers by name and protocol.
type Ports<'a> = BTreeMap<(&'a str, Protocol), u16>;

/// A pod that can speak and be spoken to.
#[derive(Debug)]
pub(super) struct Member<'a> {
    pub(super) address: IpAddr,
    /// On this node.
    pub(super) is_here: bool,
    pub(super) labels: &'a Labels,
    ports: Ports<'a>,
}

/// All pods that have an address of their own in a family, by namespace.
pub(super) struct Members<'a> {
    pods: BTreeMap<&'a str, Vec<Member<'a>>>,
    namespaces: BTreeMap<&'a str, &'a Labels>,
}

impl<'a> Members<'a> {
    pub(super) fn new(
        node: &str,
        family: Family,
        pods: impl IntoIterator<Item = &'a Pod>,
        namespaces: impl IntoIterator<Item = &'a Namespace>,
    ) -> Self {
        let namespaces = namespaces.into_iter().map(|one| (place(&one.metadata).1, labels(&one.metadata))).collect();
        let mut members = Self { pods: BTreeMap::new(), namespaces };
        for pod in pods {
            let Some(address) = address(pod, family) else { continue };
            let is_here = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()) == Some(node);
            let member = Member { address, is_here, labels: labels(&pod.metadata), ports: ports(pod) };
            members.pods.entry(place(&pod.metadata).0).or_default().push(member);
        }
        members
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Member<'a>> {
        self.pods.values().flatten()
    }

    pub(super) fn of(&self, namespace: &str) -> &[Member<'a>] {
        self.pods.get(namespace).map_or(&[], Vec::as_slice)
    }

    /// The labels and pods of each namespace that has pods.
    pub(super) fn by_namespace(&self) -> impl ExactSizeIterator<Item = (&Labels, &[Member<'a>])> {
        self.pods.iter().map(|(name, pods)| (self.namespaces.get(name).copied().unwrap_or(&NO_LABELS), pods.as_slice()))
    }
}

fn labels(metadata: &ObjectMeta) -> &Labels {
    metadata.labels.as_ref().unwrap_or(&NO_LABELS)
}

/// The address of a pod that has one of its own, and still has it: one that is done may have left it to another.
pub(super) fn address(pod: &Pod, family: Family) -> Option<IpAddr> {
    let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref()?);
    if is_done(pod) || spec.host_network == Some(true) {
        return None;
    }
    let all = status.pod_ips.iter().flatten().map(|ip| ip.ip.as_str()).chain(status.pod_ip.as_deref());
    all.filter_map(|text| text.parse().ok()).find(|address| Family::of(*address) == family)
}

/// Whether two states of a pod are the same to every policy; `None`: there is no such pod.
pub fn is_alike(before: Option<&Pod>, after: Option<&Pod>) -> bool {
    let [before, after] = [before, after].map(|pod| {
        let pod = pod?;
        let addresses = Family::ALL.map(|family| address(pod, family));
        let node = &pod.spec.as_ref()?.node_name;
        addresses.iter().any(Option::is_some).then(|| (addresses, node, labels(&pod.metadata), ports(pod)))
    });
    before == after
}

pub(super) fn is_done(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"))
}

fn ports(pod: &Pod) -> Ports<'_> {
    let spec = pod.spec.as_ref();
    // Sidecars serve as well.
    let containers =
        spec.into_iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let named = containers.flat_map(|container| container.ports.iter().flatten()).filter_map(|port| {
        let number = u16::try_from(port.container_port).ok()?;
        Some(((port.name.as_deref()?, Protocol::read(port.protocol.as_deref())?), number))
    });
    // Of two with one name the first counts.
    named.rev().collect()
}

impl Member<'_> {
    /// The number of a named port.
    pub(super) fn port(&self, name: &str, protocol: Protocol) -> Option<u16> {
        self.ports.get(&(name, protocol)).copied()
    }
}

/// A selector as it is asked.
pub(super) struct Choice {
    /// One that can't be read, which the API doesn't let in, means nobody.
    selector: Option<Selector>,
    /// What it costs to ask it once.
    pub(super) looks: usize,
}

impl Choice {
    /// Without a selector all are meant.
    pub(super) fn of(selector: Option<&LabelSelector>) -> Self {
        let Some(selector) = selector else { return Self { selector: Some(Selector::default()), looks: 1 } };
        let expressions = selector.match_expressions.iter().flatten();
        let values: usize = expressions.map(|one| one.values.as_ref().map_or(1, Vec::len)).sum();
        Self {
            selector: serde_json::to_value(selector).ok().and_then(|value| from_label_selector(&value).ok()),
            looks: (selector.match_labels.as_ref().map_or(0, BTreeMap::len) + values).max(1),
        }
    }

    pub(super) fn means(&self, labels: &Labels) -> bool {
        self.selector.as_ref().is_some_and(|selector| selector.matches(labels))
    }
}
