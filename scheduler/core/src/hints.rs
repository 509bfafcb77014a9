//! Hints: whether what happened may give a node to pods that had none.
//!
//! Problem. Pods that fit nowhere could be tried again whenever anything happens, but little of it helps them.
//! Idea.    Each plugin knows what could change its mind. Only those that keep a pod from nodes are asked, and once for all
//!          pods that want the same.
//!
//! Invariants
//!   H1  A pod that would have a node now isn't left waiting.
//! Upstream's hints are these, but leave some pods waiting for up to five minutes that would have a node. What is said beyond
//! them for H1 is marked so.
//! Checked by: hints/tests.rs, state/tests/waking.rs.
//! Source: KEP-4247; each scheduler plugin's `EventsToRegister`, and the functions that it names.

#[cfg(test)]
mod tests;

use crate::fast::{Resident, Wishes};
use crate::filter::Plugin;
use crate::fit;
use crate::node::Node;
use crate::pod::Incoming;
use crate::pod_affinity::{Namespaces, Term};
use crate::spread::Constraint;
use crate::taints::{tolerated, tolerates_unschedulable};
use crate::volumes;

/// Something happened.
#[derive(Debug, Clone, Copy)]
pub enum Event<'a> {
    /// A node came.
    NodeAdded(&'a Node),
    /// A node is another now.
    NodeChanged {
        /// As it was.
        before: &'a Node,
        /// As it is.
        after: &'a Node,
        /// What pods anywhere must be far from.
        repelling: &'a [&'a Term],
    },
    /// A node went.
    NodeRemoved(&'a Node),
    /// A pod was on a node that went.
    PodLost(&'a Resident),
    /// A pod came to a node.
    PodPlaced(&'a Resident),
    /// A pod on a node is another now: as it was, and as it is.
    PodChanged(&'a Resident, &'a Resident),
    /// A pod left its node.
    PodRemoved(&'a Resident),
    /// A pod isn't to have room on a node any more, from which it kept those that aren't more important.
    RoomFreed(&'a Resident),
    /// A namespace has other labels.
    NamespaceChanged,
    /// Something about storage is new that doesn't concern one claim alone.
    Storage(volumes::News),
    /// There are other devices, or other classes of them.
    Devices,
}

impl Event<'_> {
    /// Whether a plugin listens to such things at all.
    #[must_use]
    pub fn concerns(&self, plugin: Plugin) -> bool {
        use Plugin::{InterPodAffinity, NodePorts, NodeResourcesFit, NodeVolumeLimits, PodTopologySpread};
        match self {
            // What those know who are asked over the network isn't known here.
            _ if plugin == Plugin::Extender => true,
            Self::NodeAdded(_) | Self::NodeChanged { .. } => true,
            Self::NodeRemoved(_) => plugin == PodTopologySpread,
            Self::PodLost(_) | Self::NamespaceChanged => plugin == InterPodAffinity,
            Self::PodPlaced(_) => matches!(plugin, PodTopologySpread | InterPodAffinity),
            Self::PodChanged(..) => matches!(plugin, NodeResourcesFit | PodTopologySpread | InterPodAffinity),
            Self::PodRemoved(_) | Self::RoomFreed(_) => {
                matches!(plugin, NodePorts | NodeResourcesFit | NodeVolumeLimits | PodTopologySpread | InterPodAffinity)
            }
            Self::Storage(news) => news.concerns(plugin),
            // Some resources are devices.
            Self::Devices => matches!(plugin, Plugin::DynamicResources | Plugin::NodeResourcesFit),
        }
    }

    /// Whether pods that want this may have a node now that a plugin kept from all. The plugin is one that listens.
    #[must_use]
    pub fn helps(&self, plugin: Plugin, wishes: &Wishes, namespaces: &Namespaces) -> bool {
        let pod = &wishes.pod;
        match self {
            _ if plugin == Plugin::Extender => true,
            Self::NodeAdded(node) => added(plugin, wishes, node),
            Self::NodeChanged { before, after, repelling } => match plugin {
                Plugin::InterPodAffinity => {
                    let repels = |term: &&Term| {
                        // Beyond upstream.
                        before.labels.get(&term.key) != after.labels.get(&term.key)
                            && term.matches(&pod.pod.namespace, namespaces, &pod.pod.labels)
                    };
                    moved(pod, before, after, namespaces) || repelling.iter().any(repels)
                }
                _ => changed(plugin, wishes, before, after),
            },
            Self::NodeRemoved(node) => has_keys(wishes, node),
            Self::Devices if plugin == Plugin::NodeResourcesFit => !pod.pod.requests.exact.scalars.is_empty(),
            Self::NamespaceChanged | Self::Storage(_) | Self::Devices => true,
            Self::PodPlaced(other) => match plugin {
                Plugin::PodTopologySpread => is_counted(wishes, other),
                _ => pod.pod.affinity.is_near_to(&other.group.namespace, &other.group.labels, namespaces),
            },
            Self::PodChanged(before, after) => replaced(plugin, wishes, (before, after), namespaces),
            Self::PodLost(other) | Self::PodRemoved(other) => removed(plugin, wishes, other, namespaces),
            Self::RoomFreed(other) => {
                pod.pod.priority <= other.shape.priority && removed(plugin, wishes, other, namespaces)
            }
        }
    }
}

/// Whether a plugin may think otherwise of a pod that wants something else now.
#[must_use]
pub fn changed_itself(plugin: Plugin, before: &Wishes, after: &Wishes) -> bool {
    let (was, is) = (&before.pod, &after.pod);
    let has_tolerations = was.tolerations != is.tolerations;
    match plugin {
        Plugin::Extender => true,
        Plugin::Other => was != is,
        Plugin::NodeUnschedulable => has_tolerations && tolerates_unschedulable(&is.tolerations),
        Plugin::TaintToleration => has_tolerations,
        Plugin::NodeAffinity => was.required != is.required,
        Plugin::NodeResourcesFit => fit::asks_for_less(&was.pod.requests, &is.pod.requests),
        Plugin::PodTopologySpread => {
            let is_other = |one: &Constraint| one.adds(&was.pod.labels) != one.adds(&is.pod.labels);
            before.hard != after.hard
                || after.hard.iter().any(is_other)
                || has_tolerations && after.hard.iter().any(Constraint::honors_taints)
        }
        Plugin::InterPodAffinity => was.pod.labels != is.pod.labels,
        Plugin::NodeDeclaredFeatures => was.features != is.features,
        // A pod's ports and volumes stay what they are; of its claims of devices the state knows more.
        Plugin::NodeName
        | Plugin::NodePorts
        | Plugin::VolumeRestrictions
        | Plugin::NodeVolumeLimits
        | Plugin::VolumeBinding
        | Plugin::VolumeZone
        | Plugin::DynamicResources => false,
    }
}

/// Whether a new node is what pods want.
fn added(plugin: Plugin, wishes: &Wishes, node: &Node) -> bool {
    let pod = &wishes.pod;
    match plugin {
        Plugin::NodeUnschedulable => !node.unschedulable,
        Plugin::TaintToleration => tolerated(&node.taints, &pod.tolerations),
        Plugin::NodeAffinity => is_wanted(pod, node),
        Plugin::NodeResourcesFit => fit::could_fit(&pod.pod.requests, &node.allocatable, &pod.profile.ignored),
        Plugin::PodTopologySpread => has_keys(wishes, node),
        Plugin::InterPodAffinity => {
            let affinity = &pod.pod.affinity;
            // Beyond upstream: others keep pods away that say nothing themselves.
            affinity.near.is_empty()
                || !affinity.far.is_empty()
                || affinity.near.iter().any(|term| node.labels.contains_key(&term.key))
        }
        // Beyond upstream, where NodeVolumeLimits waits for what the node says of its drivers.
        _ => true,
    }
}

/// Whether a change of a node may let those in that a plugin kept out. But for InterPodAffinity.
fn changed(plugin: Plugin, wishes: &Wishes, before: &Node, after: &Node) -> bool {
    let pod = &wishes.pod;
    let has_labels = before.labels != after.labels;
    match plugin {
        Plugin::NodeUnschedulable => before.unschedulable && !after.unschedulable,
        Plugin::TaintToleration => {
            tolerated(&after.taints, &pod.tolerations) && !tolerated(&before.taints, &pod.tolerations)
        }
        Plugin::NodeAffinity => is_wanted(pod, after) && !is_wanted(pod, before),
        Plugin::NodeResourcesFit => {
            fit::could_fit(&pod.pod.requests, &after.allocatable, &pod.profile.ignored)
                && fit::has_more(&pod.pod.requests, &before.allocatable, &after.allocatable)
        }
        Plugin::PodTopologySpread => {
            let value = |node: &Node, key: &str| node.labels.get(key).cloned();
            let is_elsewhere = || wishes.hard.iter().any(|one| value(before, &one.key) != value(after, &one.key));
            // Beyond upstream: it may count where it didn't.
            let is_counted = || wishes.hard.iter().any(|c| c.counts_node(pod, before) != c.counts_node(pod, after));
            has_keys(wishes, before) != has_keys(wishes, after)
                || has_keys(wishes, after) && (is_elsewhere() || before.taints != after.taints || is_counted())
        }
        Plugin::VolumeBinding | Plugin::VolumeZone => has_labels,
        Plugin::DynamicResources => has_labels || before.allocatable != after.allocatable,
        Plugin::NodeDeclaredFeatures => before.features != after.features,
        // They are told all of a node that is known here.
        Plugin::Other | Plugin::Extender => true,
        Plugin::InterPodAffinity
        | Plugin::NodeName
        | Plugin::NodePorts
        | Plugin::VolumeRestrictions
        | Plugin::NodeVolumeLimits => false,
    }
}

/// InterPodAffinity: whether a node is near others than it was, in a way that matters to those that want to be near or far.
fn moved(pod: &Incoming, before: &Node, after: &Node, namespaces: &Namespaces) -> bool {
    let affinity = &pod.pod.affinity;
    let values = |term: &Term| (before.labels.get(&term.key), after.labels.get(&term.key));
    let near = affinity.near.iter().map(values).any(|(was, is)| match (was, is) {
        (Some(was), Some(is)) => was != is,
        (None, Some(_)) => true,
        (Some(_), None) => is_first(pod, namespaces),
        (None, None) => false,
    });
    near || affinity.far.iter().map(values).any(|(was, is)| was.is_some() && was != is)
}

/// Whether a pod that is another now was in the way, or is company.
fn replaced(plugin: Plugin, wishes: &Wishes, (before, after): (&Resident, &Resident), namespaces: &Namespaces) -> bool {
    match plugin {
        Plugin::NodeResourcesFit => fit::frees(&wishes.pod.pod.requests, &before.shape.requests, &after.shape.requests),
        // Beyond upstream: one that is being deleted isn't counted any more.
        Plugin::PodTopologySpread => {
            let own = &wishes.pod.pod.namespace;
            let counts = |one: &Constraint, pod: &Resident| {
                one.counts(own, &pod.group.namespace, &pod.group.labels, pod.group.terminating)
            };
            wishes.hard.iter().any(|one| counts(one, before) != counts(one, after))
        }
        _ => {
            let affinity = &wishes.pod.pod.affinity;
            let is_near = |pod: &Resident| affinity.is_near_to(&pod.group.namespace, &pod.group.labels, namespaces);
            let is_far = |pod: &Resident| is_about(&affinity.far, pod, namespaces);
            !is_near(before) && is_near(after)
                || is_far(before) && !is_far(after)
                || is_near(before) && !is_near(after) && is_first(&wishes.pod, namespaces)
        }
    }
}

/// Whether a pod that went was in the way.
fn removed(plugin: Plugin, wishes: &Wishes, other: &Resident, namespaces: &Namespaces) -> bool {
    let pod = &wishes.pod.pod;
    match plugin {
        Plugin::NodePorts => crate::ports::any_conflict(&other.shape.ports, &pod.ports),
        Plugin::NodeVolumeLimits => other.mounts.as_ref().is_some_and(|mounts| mounts.attachable() > 0),
        Plugin::PodTopologySpread => is_counted(wishes, other),
        Plugin::InterPodAffinity => {
            let repels = |term: &Term| term.matches(&pod.namespace, namespaces, &pod.labels);
            is_about(&pod.affinity.far, other, namespaces)
                || other.group.affinity.far.iter().any(repels)
                || pod.affinity.is_near_to(&other.group.namespace, &other.group.labels, namespaces)
                    && is_first(&wishes.pod, namespaces)
        }
        _ => true,
    }
}

/// Beyond upstream: the first of pods that want to be near each other may go anywhere, and a pod may be the first now.
fn is_first(pod: &Incoming, namespaces: &Namespaces) -> bool {
    pod.pod.affinity.is_near_to(&pod.pod.namespace, &pod.pod.labels, namespaces)
}

fn is_about(terms: &[Term], pod: &Resident, namespaces: &Namespaces) -> bool {
    terms.iter().any(|term| term.matches(&pod.group.namespace, namespaces, &pod.group.labels))
}

/// Whether pods are spread by a count that a pod is part of.
fn is_counted(wishes: &Wishes, other: &Resident) -> bool {
    let group = &other.group;
    let own = &wishes.pod.pod.namespace;
    wishes.hard.iter().any(|one| one.counts(own, &group.namespace, &group.labels, group.terminating))
}

/// Whether a node has all labels by which pods are spread.
fn has_keys(wishes: &Wishes, node: &Node) -> bool {
    wishes.hard.iter().all(|constraint| node.labels.contains_key(&constraint.key))
}

/// NodeAffinity's filter.
fn is_wanted(pod: &Incoming, node: &Node) -> bool {
    let added = pod.profile.added.required.as_ref();
    added.is_none_or(|added| added.matches(&node.name, &node.labels)) && pod.required.matches(&node.name, &node.labels)
}
