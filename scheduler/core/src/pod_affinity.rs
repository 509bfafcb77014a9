//! InterPodAffinity: pods that are to be near others, or far from them.
//!
//! Source: scheduler framework `AffinityTerm`, plugin `interpodaffinity`: `filtering.go`, `scoring.go`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1 as wire;

use crate::cluster::{Cluster, NodeInfo};
use crate::labels::{Labels, Selector, SelectorError};
use crate::node::Node;
use crate::oracle::map_few;
use crate::pod::{Incoming, Placed};
use crate::profile::Company;

/// Pods, and what "near" means: on nodes that have the same value of a label.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term {
    pub(crate) key: String,
    namespaces: BTreeSet<String>,
    /// Namespaces by their labels, beside those named.
    namespace_selector: Selector,
    selector: Selector,
}

impl Term {
    fn read(wire: &wire::PodAffinityTerm, namespace: &str) -> Result<Self, SelectorError> {
        let mut namespaces: BTreeSet<String> = wire.namespaces.iter().flatten().cloned().collect();
        if namespaces.is_empty() && wire.namespace_selector.is_none() {
            namespaces.insert(namespace.to_owned());
        }
        Ok(Self {
            key: wire.topology_key.clone(),
            namespaces,
            namespace_selector: Selector::read(wire.namespace_selector.as_ref())?,
            // `matchLabelKeys` were made part of it when the pod was created.
            selector: Selector::read(wire.label_selector.as_ref())?,
        })
    }

    /// Whether it is about pods of a namespace, with these labels.
    pub(crate) fn matches(&self, namespace: &str, namespaces: &Namespaces, labels: &Labels) -> bool {
        (self.namespaces.contains(namespace) || self.namespace_selector.matches(namespaces.labels(namespace)))
            && self.selector.matches(labels)
    }

    fn is_about(&self, pod: &Placed, namespaces: &Namespaces) -> bool {
        self.matches(&pod.namespace, namespaces, &pod.labels)
    }
}

/// Which pods a pod is to be near, and far from.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PodAffinity {
    /// There must be a pod that all of these are about, near in each one's sense.
    pub(crate) near: Vec<Term>,
    /// No pod that one of these is about may be near.
    pub(crate) far: Vec<Term>,
    /// It would rather be near, or far if the weight is below 0.
    pub(crate) preferred: Vec<(Term, i64)>,
}

impl PodAffinity {
    /// Reads what a pod of a namespace wants.
    ///
    /// # Errors
    /// [`SelectorError`] if a selector can't be read.
    pub fn read(spec: &wire::PodSpec, namespace: &str) -> Result<Self, SelectorError> {
        let affinity = spec.affinity.as_ref();
        let near = affinity.and_then(|a| a.pod_affinity.as_ref());
        let far = affinity.and_then(|a| a.pod_anti_affinity.as_ref());
        let required = |terms: Option<&Vec<wire::PodAffinityTerm>>| -> Result<Vec<Term>, SelectorError> {
            terms.into_iter().flatten().map(|term| Term::read(term, namespace)).collect()
        };
        let weighted = |term: &wire::WeightedPodAffinityTerm, sign: i64| {
            Ok((Term::read(&term.pod_affinity_term, namespace)?, sign * i64::from(term.weight)))
        };
        let rather_near = near.and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref());
        let rather_far = far.and_then(|a| a.preferred_during_scheduling_ignored_during_execution.as_ref());
        let rather_near = rather_near.into_iter().flatten().map(|term| weighted(term, 1));
        let rather_far = rather_far.into_iter().flatten().map(|term| weighted(term, -1));
        Ok(Self {
            near: required(near.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref()))?,
            far: required(far.and_then(|a| a.required_during_scheduling_ignored_during_execution.as_ref()))?,
            preferred: rather_near.chain(rather_far).collect::<Result<_, _>>()?,
        })
    }

    /// Whether it wants nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.near.is_empty() && self.far.is_empty() && self.preferred.is_empty()
    }

    /// The keys of pods' labels that its terms look at.
    pub(crate) fn label_keys(&self) -> impl Iterator<Item = &str> {
        let terms = self.near.iter().chain(&self.far).chain(self.preferred.iter().map(|(term, _)| term));
        terms.flat_map(|term| term.selector.keys())
    }

    /// Whether a pod of a namespace, with these labels, is what this one must be near: all terms are about it, and there
    /// are some.
    pub(crate) fn is_near_to(&self, namespace: &str, labels: &Labels, namespaces: &Namespaces) -> bool {
        !self.near.is_empty() && self.near.iter().all(|term| term.matches(namespace, namespaces, labels))
    }
}

/// Labels of namespaces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Namespaces {
    labels: BTreeMap<String, Labels>,
    /// What one that isn't known has.
    none: Labels,
}

impl Namespaces {
    /// A namespace's labels are these now, or it is gone. Whether that is new.
    pub fn set(&mut self, name: &str, labels: Option<Labels>) -> bool {
        match labels {
            Some(labels) if self.labels.get(name) == Some(&labels) => false,
            Some(labels) => {
                self.labels.insert(name.to_owned(), labels);
                true
            }
            None => self.labels.remove(name).is_some(),
        }
    }

    fn labels(&self, name: &str) -> &Labels {
        self.labels.get(name).unwrap_or(&self.none)
    }
}

/// Why a node is out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unfit {
    /// Nobody is near that must be: evicting pods doesn't help.
    Alone,
    /// Somebody is near that must not be.
    TooNear,
    /// The pod is near somebody who wants it far.
    Unwanted,
}

/// Counts by label and value.
type Domains = BTreeMap<(String, String), i64>;

fn count(domains: &mut Domains, term: &Term, node: &Node, sign: i64) {
    if let Some(value) = node.labels.get(&term.key) {
        let count = domains.entry((term.key.clone(), value.clone())).or_default();
        *count += sign;
        if *count == 0 {
            domains.remove(&(term.key.clone(), value.clone()));
        }
    }
}

fn has_any(domains: &Domains, term: &Term, node: &Node) -> bool {
    node.labels.get(&term.key).is_some_and(|value| domains.contains_key(&(term.key.clone(), value.clone())))
}

/// Who is where, as far as it matters to one incoming pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Neighbours {
    /// Pods that it must be near.
    near: Domains,
    /// Pods that it must be far from, for each term.
    far: Domains,
    /// Terms of pods that must be far from it.
    repelled: Domains,
}

impl Neighbours {
    /// Counts over all nodes.
    #[must_use]
    pub fn count(cluster: &Cluster, pod: &Incoming) -> Self {
        let mut all = Self::default();
        for info in cluster.nodes() {
            for other in info.pods() {
                all.update(cluster.namespaces(), pod, other, info.node(), 1);
            }
        }
        all
    }

    /// Another pod comes to a node (1) or goes (-1).
    pub fn update(&mut self, namespaces: &Namespaces, pod: &Incoming, other: &Placed, node: &Node, sign: i64) {
        let wants = &pod.pod.affinity;
        if wants.is_near_to(&other.namespace, &other.labels, namespaces) {
            wants.near.iter().for_each(|term| count(&mut self.near, term, node, sign));
        }
        let far = wants.far.iter().filter(|term| term.is_about(other, namespaces));
        far.for_each(|term| count(&mut self.far, term, node, sign));
        let repels = other.affinity.far.iter().filter(|term| term.is_about(&pod.pod, namespaces));
        repels.for_each(|term| count(&mut self.repelled, term, node, sign));
    }

    /// InterPodAffinity's filter.
    ///
    /// # Errors
    /// [`Unfit`] says which way the node is out.
    pub fn fits(&self, namespaces: &Namespaces, pod: &Incoming, node: &Node) -> Result<(), Unfit> {
        let wants = &pod.pod.affinity;
        let has_keys = wants.near.iter().all(|term| node.labels.contains_key(&term.key));
        let has_company = wants.near.iter().all(|term| has_any(&self.near, term, node));
        // The first of pods that want to be near each other.
        let is_first = || self.near.is_empty() && wants.is_near_to(&pod.pod.namespace, &pod.pod.labels, namespaces);
        if !has_keys || !(has_company || is_first()) {
            return Err(Unfit::Alone);
        }
        if wants.far.iter().any(|term| has_any(&self.far, term, node)) {
            return Err(Unfit::TooNear);
        }
        let repelled = |(key, value): &(String, String)| node.labels.get(key) == Some(value);
        if self.repelled.keys().any(repelled) { Err(Unfit::Unwanted) } else { Ok(()) }
    }
}

/// InterPodAffinity's score of each feasible node, 0..=100.
#[must_use]
pub fn scores(cluster: &Cluster, pod: &Incoming, feasible: &[&NodeInfo]) -> Vec<i64> {
    let namespaces = cluster.namespaces();
    let mut domains = Domains::new();
    let Company { required_weight, .. } = pod.profile.company;
    let cares = cares(pod);
    for info in cluster.nodes().filter(|_| cares) {
        for other in info.pods() {
            let own = pod.pod.affinity.preferred.iter().filter(|(term, _)| term.is_about(other, namespaces));
            own.for_each(|(term, weight)| count(&mut domains, term, info.node(), *weight));
            let required = other.affinity.near.iter().map(|term| (term, required_weight));
            let theirs = other.affinity.preferred.iter().map(|(term, weight)| (term, *weight)).chain(required);
            let theirs = theirs.filter(|(term, _)| term.is_about(&pod.pod, namespaces));
            theirs
                .filter(|(_, weight)| *weight != 0)
                .for_each(|(term, weight)| count(&mut domains, term, info.node(), weight));
        }
    }
    let raw = |info: &&NodeInfo| {
        let labels = &info.node().labels;
        domains.iter().filter(|((key, value), _)| labels.get(key) == Some(value)).map(|(_, weight)| weight).sum()
    };
    let mut scores: Vec<i64> = feasible.iter().map(raw).collect();
    normalize(&mut scores);
    scores
}

/// Whether a pod's scores depend on the company at all.
pub(crate) fn cares(pod: &Incoming) -> bool {
    !pod.profile.company.ignores_others || !pod.pod.affinity.preferred.is_empty()
}

/// The least becomes 0 and the most 100.
pub(crate) fn normalize(raw: &mut [i64]) {
    let (least, most) = raw.iter().fold((i64::MAX, i64::MIN), |(least, most), raw| (least.min(*raw), most.max(*raw)));
    let normal = |raw: i64| (100.0 * ((raw - least) as f64 / (most - least) as f64)) as i64;
    if most > least { map_few(raw, normal) } else { raw.fill(0) }
}
