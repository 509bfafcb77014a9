//! The key, node and labels of each pod.
//!
//! Problem. Each node lists its own pods, and people those of an application; the store has them by name, so each such list reads them
//!          all. A [cache](crate::cache) of them takes as much memory as they are large.
//! Idea.    Keep what they are asked for by, some 200 bytes a pod, from when that is first of use. The few that are meant are read
//!          from the store, at the revision that the index is of.
//!
//! Invariant: once it is complete, it names every pod that is meant at the revision that was reached. It may name others too.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;

use api::selector::labels::Selector;

use crate::fieldset::node_of;
use crate::stored;

/// Longer labels aren't kept: their pod is read for every selector.
const LABELS_BYTES_MAX: usize = 2048;

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Unasked,
    /// With the keys that have changed since: what is read of them is outdated.
    Filling(HashSet<String>),
    Complete,
}

/// A pod as selectors of labels see it.
#[derive(Debug, Clone)]
pub struct Labelled {
    key: Arc<str>,
    /// As JSON, shared with a neighbour that has the same, as a ReplicaSet's pods do. `None` if they aren't known.
    labels: Option<Arc<str>>,
}

#[derive(Debug)]
struct Pod {
    node: Option<Box<str>>,
    labels: Option<Arc<str>>,
}

/// What pods are listed by.
#[derive(Debug, Default)]
pub struct PodIndex {
    pods: BTreeMap<Arc<str>, Pod>,
    by_node: HashMap<Box<str>, BTreeSet<Arc<str>>>,
    stage: Stage,
    /// Up to which revision changes were taken in.
    reached: i64,
}

impl PodIndex {
    /// One that knows nothing, and is told of all changes behind revision `reached`.
    pub fn new(reached: i64) -> Self {
        Self { reached, ..Self::default() }
    }

    /// Begins anew; returns the revision of whose pods it is to be [told](Self::fill), by one at a time.
    pub fn begin(&mut self) -> i64 {
        *self = Self { stage: Stage::Filling(HashSet::new()), ..Self::new(self.reached) };
        self.reached
    }

    /// They can't be read.
    pub fn give_up(&mut self) {
        *self = Self::new(self.reached);
    }

    /// Takes in some of those pods, as key and stored bytes; unless it has been made anew meanwhile.
    pub fn fill<'a>(&mut self, pods: impl Iterator<Item = (&'a str, &'a [u8])>, is_last: bool) {
        let Stage::Filling(changed) = &self.stage else { return };
        for (key, pod) in Vec::from_iter(pods.filter(|(key, _)| !changed.contains(*key))) {
            self.set(key, Some(pod));
        }
        if is_last {
            self.stage = Stage::Complete;
        }
    }

    /// Takes in changes of pods, all there are up to `reached`: each a key, and what is there now.
    pub fn take<'a>(&mut self, changes: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>, reached: i64) {
        self.reached = self.reached.max(reached);
        for (key, pod) in changes {
            match &mut self.stage {
                Stage::Unasked => return,
                Stage::Filling(changed) => _ = changed.insert(key.to_owned()),
                Stage::Complete => {}
            }
            self.set(key, pod);
        }
    }

    fn set(&mut self, key: &str, pod: Option<&[u8]>) {
        let now = pod.map(|pod| (node_of(pod), stored::labels(pod).filter(|labels| labels.len() <= LABELS_BYTES_MAX)));
        let known = self.pods.get(key).map(|known| (known.node.as_deref(), known.labels.as_deref()));
        if known == now.as_ref().map(|(node, labels)| (node.as_deref(), *labels)) {
            return;
        }
        if let Some(Pod { node: Some(node), .. }) = self.pods.remove(key)
            && self.by_node.get_mut(&node).is_some_and(|keys| keys.remove(key) && keys.is_empty())
        {
            self.by_node.remove(&node);
        }
        let Some((node, labels)) = now else { return };
        let (key, node) = (Arc::<str>::from(key), node.map(Box::<str>::from));
        if let Some(node) = node.clone() {
            self.by_node.entry(node).or_default().insert(key.clone());
        }
        let labels = labels.map(|labels| self.shared(&key, labels));
        self.pods.insert(key, Pod { node, labels });
    }

    fn shared(&self, key: &str, labels: &str) -> Arc<str> {
        let before = self.pods.range::<str, _>((Bound::Unbounded, Bound::Excluded(key))).next_back();
        let neighbours = before.into_iter().chain(self.from(key).next());
        let same = neighbours.filter_map(|(_, pod)| pod.labels.as_ref()).find(|theirs| ***theirs == *labels);
        same.cloned().unwrap_or_else(|| labels.into())
    }

    fn from(&self, key: &str) -> impl Iterator<Item = (&Arc<str>, &Pod)> + use<'_> {
        self.pods.range::<str, _>((Bound::Included(key), Bound::Unbounded))
    }

    /// Whether it knows all.
    pub fn is_complete(&self) -> bool {
        matches!(self.stage, Stage::Complete)
    }

    /// The pods below a prefix in their order, of one node or of all, and the revision that they are of; `None` unless it is complete.
    /// They are a copy, so that changes needn't wait while they are [selected].
    pub fn pods(&self, prefix: &str, node: Option<&str>) -> Option<(Vec<Labelled>, i64)> {
        let copy = |(key, pod): (&Arc<str>, &Pod)| Labelled { key: key.clone(), labels: pod.labels.clone() };
        let pods = || match node {
            Some(node) => {
                let keys = self.by_node.get(node).into_iter().flatten().filter(|key| key.starts_with(prefix));
                keys.filter_map(|key| self.pods.get_key_value(key)).map(copy).collect()
            }
            None => self.from(prefix).take_while(|(key, _)| key.starts_with(prefix)).map(copy).collect(),
        };
        self.is_complete().then(|| (pods(), self.reached))
    }
}

/// About the bytes that are read to select among some pods.
pub fn bytes(pods: &[Labelled]) -> usize {
    pods.iter().map(|pod| pod.labels.as_deref().map_or(0, str::len)).sum()
}

/// The keys of those that a selector may mean.
pub fn selected<'a>(pods: &'a [Labelled], selector: &'a Selector) -> impl Iterator<Item = &'a str> {
    let may_match = move |labels: &str| serde_json::from_str(labels).map_or(true, |labels| selector.matches(&labels));
    let alike = pods.chunk_by(|one, next| one.labels == next.labels);
    let meant = alike.filter(move |alike| selector.is_everything() || alike[0].labels.as_deref().is_none_or(may_match));
    meant.flatten().map(|pod| &*pod.key)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    const NODES: [&str; 3] = ["m", "n", "o"];

    fn pod(node: &str, app: &str) -> Vec<u8> {
        json!({"metadata": {"labels": {"app": app}}, "spec": {"nodeName": node}}).to_string().into_bytes()
    }

    fn keys(index: &PodIndex, prefix: &str, node: Option<&str>, selector: &str) -> Option<(Vec<String>, i64)> {
        let (selector, (pods, at)) = (api::selector::labels::parse(selector).ok()?, index.pods(prefix, node)?);
        Some((selected(&pods, &selector).map(str::to_owned).collect(), at))
    }

    #[test]
    fn a_pod_whose_labels_are_too_long_to_keep_may_be_meant_by_anybody() {
        let (mut index, pods) = (PodIndex::new(1), [pod("n", "x"), pod("n", &"x".repeat(LABELS_BYTES_MAX))]);
        index.begin();
        index.fill([("short", &*pods[0]), ("long", &*pods[1])].into_iter(), true);
        assert_eq!(keys(&index, "", None, "app=y"), Some((vec!["long".to_owned()], 1)));
    }

    proptest! {
        /// It is filled with a pod at each step from `begun` on, while pods come, change and go.
        #[test]
        fn it_knows_the_pods_whatever_happens_while_it_is_filled(
            steps in prop::collection::vec(("[ab]/[0-3]", 0..4usize, "[xy]"), 30..60),
            begun in 1..20i64,
        ) {
            let (mut index, mut store, mut unread) = (PodIndex::new(0), BTreeMap::new(), None);
            for (revision, (key, node, app)) in (1..).zip(steps) {
                let now = NODES.get(node).map(|node| (*node, app));
                index.take([(&*key, now.as_ref().map(|(node, app)| pod(node, app)).as_deref())].into_iter(), revision);
                store.remove(&key);
                store.extend(now.map(|now| (key, now)));
                if revision == begun {
                    prop_assert_eq!(index.begin(), revision);
                    unread = Some(store.clone());
                } else if let Some(unread) = &mut unread {
                    let page = unread.pop_first().map(|(key, (node, app))| (key, pod(node, &app)));
                    index.fill(page.iter().map(|(key, pod)| (&**key, &**pod)), page.is_none());
                }
                for (prefix, node, selector) in [("", Some("n"), ""), ("a/", Some("m"), "app=x"), ("b/", None, "app!=y")] {
                    let Some(found) = keys(&index, prefix, node, selector) else { continue };
                    let meant = store.iter().filter(|(key, (own, app))| {
                        key.starts_with(prefix) && node.is_none_or(|node| node == *own) && (selector.is_empty() || app == "x")
                    });
                    prop_assert_eq!(found, (meant.map(|(key, _)| key.clone()).collect(), revision));
                }
            }
            prop_assert!(index.is_complete());
        }
    }
}
