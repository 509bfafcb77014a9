//! Collections in memory, as encoded bytes, from which lists are answered as the store would answer them (KEP-2340, KEP-4988).
//!
//! Problem. Each node's list of its pods reads all pods. But to keep every collection, as kube-apiserver does, takes as much
//!          memory as the cluster is large, and a start has to read it all.
//! Idea.    A collection is taken in when it is listed again and again, and if there is room. Its recent history is kept with
//!          it, so that the pages of a list are of one revision while it changes.
//!
//! Invariants
//!   C1  A page is what the store had at its revision, or there is no page.
//!   C2  All collections together take no more bytes than were granted.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use bytes::Bytes;

/// Lists between two sweeps that make a collection worth its memory: more than the informers of a control plane begin with.
const LISTS_MIN: usize = 10;
/// Changes of a collection that a page can be behind.
const HISTORY_MAX: usize = 1024;
/// What a version takes besides its key and value, about.
const VERSION_BYTES: usize = 256;

/// A key, a revision, and what is there since; `None` if nothing is.
pub type Change<'a> = (&'a str, i64, Option<&'a Bytes>);

/// The charge to fill a collection. It is void once that is dropped, even if another takes its place at the same revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket {
    /// The revision whose objects are wanted.
    pub revision: i64,
    number: u64,
}

#[derive(Debug, Default)]
struct Collection {
    /// Of each key, the oldest first.
    versions: BTreeMap<String, VecDeque<(i64, Option<Bytes>)>>,
    /// The changes behind `floor`.
    history: VecDeque<(i64, String)>,
    /// The oldest revision that it can be read at.
    floor: i64,
    /// `None` once it is filled.
    filler: Option<Ticket>,
    bytes: usize,
}

fn size(key: &str, value: Option<&Bytes>) -> usize {
    VERSION_BYTES + key.len() + value.map_or(0, Bytes::len)
}

impl Collection {
    fn insert(&mut self, (key, revision, value): Change<'_>) {
        let versions = self.versions.entry(key.to_owned()).or_default();
        if let Err(at) = versions.binary_search_by_key(&revision, |(since, _)| *since) {
            versions.insert(at, (revision, value.cloned()));
            self.bytes += size(key, value);
        }
    }

    /// Forgets what was before all but so many changes.
    fn compact(&mut self, kept: usize) {
        while self.filler.is_none()
            && self.history.len() > kept
            && let Some((revision, key)) = self.history.pop_front()
        {
            self.floor = revision;
            let Some(versions) = self.versions.get_mut(&key) else { continue };
            let gone =
                versions.partition_point(|(since, value)| *since < revision || (*since == revision && value.is_none()));
            self.bytes -= versions.drain(..gone).map(|(_, value)| size(&key, value.as_ref())).sum::<usize>();
            if versions.is_empty() {
                self.versions.remove(&key);
            } else if versions.capacity() > 4 * versions.len() {
                // A key that was busy once would keep room for all those versions, uncounted.
                versions.shrink_to(2 * versions.len());
            }
        }
    }
}

/// The collections, each by the prefix of its keys.
#[derive(Debug, Default)]
pub struct Cache {
    collections: BTreeMap<String, Collection>,
    /// How often each was listed since the last sweep.
    lists: BTreeMap<String, usize>,
    /// Up to which revision changes were taken in.
    reached: i64,
    bytes_max: usize,
    tickets: u64,
}

impl Cache {
    /// An empty one, which is told of all changes behind revision `reached`.
    pub fn new(bytes_max: usize, reached: i64) -> Self {
        Self { bytes_max, reached, ..Self::default() }
    }

    /// Forgets everything, because changes up to `reached` were missed.
    pub fn clear(&mut self, reached: i64) {
        self.collections.clear();
        self.lists.clear();
        self.reached = reached;
    }

    /// Bytes that it takes.
    pub fn bytes(&self) -> usize {
        self.collections.values().map(|collection| collection.bytes).sum()
    }

    /// Counts a list that reads about so many bytes. Who gets a ticket is to [fill](Self::fill) its collection.
    pub fn listed(&mut self, prefix: &str, bytes: usize) -> Option<Ticket> {
        let lists = self.lists.entry(prefix.to_owned()).or_default();
        *lists += 1;
        // Once between two sweeps, whatever comes of it.
        if *lists != LISTS_MIN || self.has(prefix) || self.bytes() + bytes >= self.bytes_max {
            return None;
        }
        self.tickets += 1;
        let filler = Some(Ticket { revision: self.reached, number: self.tickets });
        self.collections.insert(prefix.to_owned(), Collection { floor: self.reached, filler, ..Collection::default() });
        filler
    }

    /// Takes in some of the objects that a collection had at a ticket's revision; returns whether more are wanted.
    pub fn fill<'a>(
        &mut self,
        prefix: &str,
        ticket: Ticket,
        objects: impl Iterator<Item = Change<'a>>,
        is_last: bool,
    ) -> bool {
        let Some(collection) = self.collections.get_mut(prefix).filter(|known| known.filler == Some(ticket)) else {
            return false;
        };
        objects.for_each(|object| collection.insert(object));
        collection.filler.take_if(|_| is_last);
        self.make_room();
        !is_last && self.collections.contains_key(prefix)
    }

    /// A collection can't be filled: it would gather changes for nobody, at the cost of the others.
    pub fn give_up(&mut self, ticket: Ticket) {
        self.collections.retain(|_, collection| collection.filler != Some(ticket));
    }

    /// Takes in changes, all there are up to `reached`.
    pub fn take<'a>(&mut self, changes: impl Iterator<Item = Change<'a>>, reached: i64) {
        for change @ (key, revision, _) in changes {
            let before = self.collections.range_mut::<str, _>((Bound::Unbounded, Bound::Included(key))).next_back();
            if let Some((_, collection)) = before.filter(|(prefix, _)| key.starts_with(*prefix)) {
                collection.insert(change);
                collection.history.push_back((revision, key.to_owned()));
                collection.compact(HISTORY_MAX);
            }
        }
        self.reached = self.reached.max(reached);
        self.make_room();
    }

    /// C2: history goes first, then what is being filled, which may be far more than its lists suggested, then the largest collection.
    fn make_room(&mut self) {
        if self.bytes() > self.bytes_max {
            self.collections.values_mut().for_each(|collection| collection.compact(0));
        }
        if self.bytes() > self.bytes_max {
            self.collections.retain(|_, collection| collection.filler.is_none());
        }
        while self.bytes() > self.bytes_max {
            let most = self.collections.values().map(|collection| collection.bytes).max();
            self.collections.retain(|_, collection| Some(collection.bytes) != most);
        }
    }

    /// Drops what was seldom listed since the last time.
    pub fn sweep(&mut self) {
        let lists = std::mem::take(&mut self.lists);
        self.collections.retain(|prefix, _| lists.get(prefix) >= Some(&LISTS_MIN));
    }

    /// Whether a collection can be read.
    pub fn has(&self, prefix: &str) -> bool {
        self.collections.get(prefix).is_some_and(|collection| collection.filler.is_none())
    }

    /// The keys from `start` and before `end` at a revision, with their own revisions and values; `None` if that isn't known.
    pub fn range(
        &self,
        prefix: &str,
        start: &str,
        end: &str,
        revision: i64,
    ) -> Option<impl Iterator<Item = (&str, i64, &Bytes)>> {
        let knows = |known: &&Collection| known.filler.is_none() && (known.floor..=self.reached).contains(&revision);
        let bounds = (Bound::Included(start.min(end)), Bound::Excluded(end));
        let keys = self.collections.get(prefix).filter(knows)?.versions.range::<str, _>(bounds);
        Some(keys.filter_map(move |(key, versions)| {
            let (since, value) = versions.iter().rfind(|(since, _)| *since <= revision)?;
            Some((key.as_str(), *since, value.as_ref()?))
        }))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PREFIXES: [&str; 2] = ["a/", "b/"];

    #[derive(Debug, Clone)]
    enum Step {
        Write(usize, u8, Option<usize>),
        Want(usize),
        Fill(usize),
        Sweep,
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            8 => (0..2_usize, 0..4_u8, prop::option::weighted(0.7, 0..500_usize)).prop_map(|(of, name, bytes)| Step::Write(of, name, bytes)),
            2 => (0..2_usize).prop_map(Step::Want),
            8 => (0..4_usize).prop_map(Step::Fill),
            2 => Just(Step::Sweep),
        ]
    }

    fn want(cache: &mut Cache, prefix: &str) -> Option<Ticket> {
        (0..LISTS_MIN).find_map(|_| cache.listed(prefix, 0))
    }

    /// What a store has at one revision.
    type Objects = BTreeMap<String, (i64, Bytes)>;

    fn under<'a>(objects: &'a Objects, prefix: &str) -> impl Iterator<Item = (&'a str, i64, &'a Bytes)> {
        objects
            .iter()
            .filter(move |(key, _)| key.starts_with(prefix))
            .map(|(key, (since, value))| (key.as_str(), *since, value))
    }

    fn run(steps: Vec<Step>, bytes_max: usize) {
        let (mut cache, mut store, mut fillers) = (Cache::new(bytes_max, 0), vec![Objects::new()], Vec::new());
        for step in steps {
            match step {
                Step::Write(of, name, bytes) => {
                    let (key, value) =
                        (format!("{}{name}", PREFIXES[of]), bytes.map(|bytes| Bytes::from(vec![0; bytes])));
                    let (revision, mut objects) = (store.len() as i64, store[store.len() - 1].clone());
                    cache.take([(key.as_str(), revision, value.as_ref())].into_iter(), revision);
                    objects.remove(&key);
                    objects.extend(value.map(|value| (key, (revision, value))));
                    store.push(objects);
                }
                Step::Want(of) => {
                    fillers.extend(want(&mut cache, PREFIXES[of]).map(|ticket| (PREFIXES[of], ticket, 0)))
                }
                Step::Fill(_) if fillers.is_empty() => {}
                Step::Fill(which) => {
                    let (prefix, ticket, read) = fillers.remove(which % fillers.len());
                    let next = under(&store[ticket.revision as usize], prefix)
                        .nth(read)
                        .map(|(key, since, value)| (key, since, Some(value)));
                    if cache.fill(prefix, ticket, next.into_iter(), next.is_none()) {
                        fillers.push((prefix, ticket, read + 1));
                    }
                }
                Step::Sweep => cache.sweep(),
            }
            assert!(cache.bytes() <= bytes_max, "C2");
            for prefix in PREFIXES {
                let at = |revision: usize| cache.range(prefix, "", "z", revision as i64);
                assert!(
                    store
                        .iter()
                        .enumerate()
                        .all(|(revision, objects)| at(revision).is_none_or(|page| page.eq(under(objects, prefix)))),
                    "C1"
                );
                assert_eq!((at(store.len() - 1).is_some(), at(store.len()).is_some()), (cache.has(prefix), false));
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]
        #[test]
        fn a_page_is_what_the_store_had(steps in prop::collection::vec(step(), 0..100), bytes_max in 1000..8000_usize) {
            run(steps, bytes_max);
        }
    }

    #[test]
    fn a_collection_that_does_not_fit_drives_out_no_other() {
        let [large, small] = [6000, 5000].map(|bytes| Bytes::from(vec![0; bytes]));
        let mut cache = Cache::new(10_000, 2);
        let [first, second] = PREFIXES.map(|prefix| want(&mut cache, prefix).expect("there is room"));
        cache.fill("a/", first, [("a/x", 1, Some(&large))].into_iter(), true);
        assert!(!cache.fill("b/", second, [("b/x", 2, Some(&small))].into_iter(), false));
        assert!(cache.has("a/"));
    }

    #[test]
    fn a_collection_that_is_given_up_takes_no_room() {
        let mut cache = Cache::new(usize::MAX, 0);
        let [failed, _] = PREFIXES.map(|prefix| want(&mut cache, prefix).expect("there is room"));
        cache.give_up(failed);
        cache.take([("a/x", 1, None), ("b/x", 2, None)].into_iter(), 2);
        assert_eq!(cache.bytes(), size("b/x", None));
    }

    #[test]
    fn a_collection_stays_while_it_is_listed_and_its_history_is_bounded() {
        let mut cache = Cache::new(usize::MAX, 0);
        let ticket = want(&mut cache, "a/").expect("there is room");
        cache.fill("a/", ticket, std::iter::empty(), true);
        cache.take((1..=5000).map(|revision| ("a/x", revision, None)), 5000);
        assert_eq!(cache.bytes(), HISTORY_MAX * size("a/x", None));
        cache.sweep();
        assert!(cache.has("a/"));
        cache.sweep();
        assert_eq!(cache.bytes(), 0);
    }
}
