//! Who watches what.
//!
//! Problem. Of many watchers most don't care for a change, and to ask each of them costs as much as to tell one.
//! Idea.    Of ranges that don't overlap, only the last that begins at or before a key can hold it. So ranges lie in layers, each
//!          in the first where it overlaps none, and a change costs one search a layer. Keys and prefixes take about as many layers
//!          as they are nested deep; ranges that all overlap take one each.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;

use crate::mvcc::in_range;

/// Ranges that don't overlap, by their first keys.
#[derive(Debug, Default)]
struct Layer(BTreeMap<Bytes, Watched>);

#[derive(Debug)]
struct Watched {
    range_end: Bytes,
    watchers: Vec<i64>,
}

impl Layer {
    fn holding(&self, key: &[u8]) -> Option<&Watched> {
        let (first, watched) = self.0.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        in_range(key, first, &watched.range_end).then_some(watched)
    }

    fn has_room(&self, key: &Bytes, range_end: &Bytes) -> bool {
        let next = self.0.range::<Bytes, _>(key..).next();
        self.holding(key).is_none() && next.is_none_or(|(first, _)| !in_range(first, key, range_end))
    }

    fn watchers(&mut self, key: &Bytes, range_end: &Bytes) -> Option<&mut Vec<i64>> {
        self.0.get_mut(key).filter(|watched| watched.range_end == range_end).map(|watched| &mut watched.watchers)
    }
}

/// Watchers by their ranges.
#[derive(Debug, Default)]
pub struct Audience {
    layers: Vec<Layer>,
}

impl Audience {
    /// A watcher comes, which watches etcd's range of `key` and `range_end`; not an empty one.
    pub fn add(&mut self, key: &Bytes, range_end: &Bytes, watcher: i64) {
        if let Some(same) = self.layers.iter_mut().find_map(|layer| layer.watchers(key, range_end)) {
            return same.push(watcher);
        }
        let watched = Watched { range_end: range_end.clone(), watchers: vec![watcher] };
        match self.layers.iter_mut().find(|layer| layer.has_room(key, range_end)) {
            Some(layer) => drop(layer.0.insert(key.clone(), watched)),
            None => self.layers.push(Layer([(key.clone(), watched)].into())),
        }
    }

    /// The same watcher goes.
    pub fn remove(&mut self, key: &Bytes, range_end: &Bytes, watcher: i64) {
        self.layers.retain_mut(|layer| {
            let Some(same) = layer.watchers(key, range_end) else { return true };
            same.retain(|other| *other != watcher);
            if same.is_empty() {
                layer.0.remove(key);
            }
            !layer.0.is_empty()
        });
    }

    /// Who watches a key: those of one range together, in no order.
    pub fn of<'a>(&'a self, key: &[u8], mut each: impl FnMut(&'a [i64])) {
        self.layers.iter().filter_map(|layer| layer.holding(key)).for_each(|watched| each(&watched.watchers));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Bytes> {
        proptest::collection::vec(0u8..3, 1..4).prop_map(Bytes::from)
    }

    fn range() -> impl Strategy<Value = (Bytes, Bytes)> {
        let end = prop_oneof![Just(Bytes::new()), Just(Bytes::from_static(b"\0")), key()];
        (key(), end).prop_filter("not empty", |(key, end)| end.is_empty() || end == "\0" || key < end)
    }

    #[test]
    fn ten_thousand_keys_below_their_prefixes_take_two_searches() {
        let mut audience = Audience::default();
        for watcher in 0..10_000 {
            let kind = watcher % 100;
            audience.add(&format!("/{kind}/{watcher}").into(), &Bytes::new(), watcher);
            audience.add(&format!("/{kind}/").into(), &format!("/{kind}0").into(), -watcher - 1);
        }
        assert_eq!(audience.layers.len(), 2);
    }

    proptest! {
        /// Against a list of all watchers, each of which is asked.
        #[test]
        fn whoever_watches_a_key_is_found_and_nobody_else(
            steps in proptest::collection::vec((range(), any::<bool>(), 0i64..12), 0..60),
            keys in proptest::collection::vec(key(), 1..20),
        ) {
            let (mut audience, mut all) = (Audience::default(), BTreeMap::new());
            for ((key, end), comes, watcher) in steps {
                if let Some((key, end)) = all.remove(&watcher) {
                    audience.remove(&key, &end, watcher);
                }
                if comes {
                    audience.add(&key, &end, watcher);
                    all.insert(watcher, (key, end));
                }
            }
            for key in keys {
                let mut found: Vec<i64> = Vec::new();
                audience.of(&key, |watchers| found.extend(watchers));
                found.sort_unstable();
                let watches = |(_, (from, end)): &(&i64, &(Bytes, Bytes))| in_range(&key, from, end);
                let wanted: Vec<i64> = all.iter().filter(watches).map(|(watcher, _)| *watcher).collect();
                prop_assert_eq!(found, wanted);
            }
        }
    }
}
