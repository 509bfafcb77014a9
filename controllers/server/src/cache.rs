//! What was observed of one kind: objects by name, and by what is said of them: who has them, their labels, node and claims.
//!
//! Problem. A controller looks at its objects whenever one of them changes. To search all objects for them costs as much as
//!          there are others. And a decoded pod takes five times the memory of its JSON, though most are at rest for days.
//! Idea.    The informer puts each object into its places as it is shown, so a look costs what is found there. Those that
//!          nobody has looked at for a while are packed, and decoded again when somebody does. Most of
//!          one object's JSON is in any other's, so it is compressed with the first as a dictionary.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use controllers_core::queue::Key;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use lz4_flex::block::{compress_prepend_size_with_dict, decompress_size_prepended_with_dict};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::informers::{owners, place};

/// Looks that a pod gets because controllers begin: for its workload, node, Services and budgets.
const FIRST_LOOKS: u8 = 8;
/// Bytes of the dictionary, which is hashed for each object that is packed.
const DICTIONARY_MAX: usize = 4096;

/// Where objects are found. The first text is the namespace, where there is one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Place {
    /// Those that a workload has; `None`: nobody has.
    Owner(String, Option<Key>),
    /// Those with a label.
    Label(String, String, String),
    /// Those that look for others by no label in particular.
    Unlabelled(String),
    /// Pods that use a claim, and volumes that are meant for it.
    Claim(String, String),
    /// Pods, attachments and slices of a node.
    Node(String),
    /// Pods of a node that may need volumes attached to it.
    Mounting(String),
    /// Services that weigh all zones.
    Zoned,
    /// Services that want a load balancer.
    Balanced,
    /// Those of them that want a port.
    Port(i32),
    /// Pods that have ended.
    Ended,
    /// Attachments of a volume.
    Volume(String),
    /// Volumes that are meant for no claim.
    Unclaimed,
    /// Claims that are called so, but for a number at the end.
    Numbered(String, String),
    /// Claims and volumes that have a class of attributes.
    Attributes(String),
    /// Tokens of a service account.
    Account(String, String),
}

impl Place {
    /// Who has an object.
    pub(crate) fn of_owner(metadata: &ObjectMeta) -> Self {
        Self::Owner(place(metadata).0, owners(metadata).pop())
    }

    /// All labels of an object.
    pub(crate) fn of_labels(metadata: &ObjectMeta) -> impl Iterator<Item = Self> {
        let namespace = place(metadata).0;
        let labels = metadata.labels.iter().flatten();
        labels.map(move |(key, value)| Self::Label(namespace.clone(), key.clone(), value.clone()))
    }

    /// One of the labels by which an object selects others: who has all has this one.
    pub(crate) fn of_selector(metadata: &ObjectMeta, selector: Option<&BTreeMap<String, String>>) -> Self {
        let namespace = place(metadata).0;
        match selector.and_then(BTreeMap::first_key_value) {
            Some((key, value)) => Self::Label(namespace, key.clone(), value.clone()),
            None => Self::Unlabelled(namespace),
        }
    }
}

/// Namespace and name.
pub(crate) type Name = (String, String);

enum Form<K> {
    Decoded {
        object: Arc<K>,
        is_used: bool,
    },
    /// It stays so for `looks` more.
    Packed {
        compressed: Box<[u8]>,
        dictionary: Arc<[u8]>,
        looks: u8,
    },
}

struct Entry<K> {
    form: Form<K>,
    places: Box<[Arc<Place>]>,
}

impl<K: DeserializeOwned> Entry<K> {
    fn object(&mut self) -> Arc<K> {
        let object = match &self.form {
            Form::Decoded { object, .. } => object.clone(),
            // It came as JSON, and was written from this very type.
            Form::Packed { compressed, dictionary, .. } => {
                let json =
                    decompress_size_prepended_with_dict(compressed, dictionary).expect("what was compressed here");
                let json = str::from_utf8(&json).expect("JSON is text");
                Arc::new(serde_json::from_str(json).expect("what was packed can be read"))
            }
        };
        match &mut self.form {
            Form::Packed { looks, .. } if *looks > 0 => *looks -= 1,
            form => *form = Form::Decoded { object: object.clone(), is_used: true },
        }
        object
    }
}

impl<K: Serialize> Entry<K> {
    fn pack(&mut self, looks: u8, dictionary: &OnceLock<Arc<[u8]>>) {
        if let Form::Decoded { object, .. } = &self.form
            && let Ok(json) = serde_json::to_vec(object)
        {
            let dictionary = dictionary.get_or_init(|| json[..json.len().min(DICTIONARY_MAX)].into()).clone();
            // Copied, to take no more room than it needs.
            let compressed = compress_prepend_size_with_dict(&json, &dictionary).as_slice().into();
            self.form = Form::Packed { compressed, dictionary, looks };
        }
    }
}

/// Who is where. No place is empty.
#[derive(Default)]
struct Places(HashMap<Arc<Place>, BTreeSet<Arc<Name>>>);

impl Places {
    /// Moves an object from some places to others, and returns these as they are shared.
    fn shift(&mut self, name: &Arc<Name>, old: &[Arc<Place>], new: Vec<Place>) -> Box<[Arc<Place>]> {
        if old.iter().map(|old| &**old).eq(&new) {
            return old.into();
        }
        let mut left: HashSet<Arc<Place>> = old.iter().cloned().collect();
        let enter = |place: Place| {
            if let Some(kept) = left.take(&place) {
                return kept;
            }
            let entry = self.0.entry(Arc::new(place));
            let shared = entry.key().clone();
            entry.or_default().insert(name.clone());
            shared
        };
        let entered = new.into_iter().map(enter).collect();
        for place in left {
            if self.0.get_mut(&place).is_some_and(|names| names.remove(name) && names.is_empty()) {
                self.0.remove(&place);
            }
        }
        entered
    }
}

struct Kept<K> {
    entries: HashMap<Arc<Name>, Entry<K>>,
    places: Places,
    /// How many objects were handed out in lists.
    shown: usize,
}

/// All objects of a kind; clones share them.
#[derive(Clone)]
pub(crate) struct Cache<K> {
    places_of: fn(&K) -> Vec<Place>,
    kept: Arc<Mutex<Kept<K>>>,
    dictionary: Arc<OnceLock<Arc<[u8]>>>,
}

impl<K: DeserializeOwned> Cache<K> {
    /// `places_of`: where an object is found, each once.
    pub(crate) fn new(places_of: fn(&K) -> Vec<Place>) -> Self {
        Self {
            places_of,
            dictionary: Arc::default(),
            kept: Arc::new(Mutex::new(Kept { entries: HashMap::new(), places: Places::default(), shown: 0 })),
        }
    }

    /// An object is as it is now, or gone. Returns what it was, if that was found elsewhere.
    pub(crate) fn set(&self, name: Name, object: Option<Arc<K>>) -> Option<Arc<K>> {
        let places = object.as_deref().map(self.places_of).unwrap_or_default();
        let mut kept = self.kept.lock();
        let (name, old) =
            kept.entries.remove_entry(&name).map_or((Arc::new(name), None), |(name, old)| (name, Some(old)));
        let places = kept.places.shift(&name, old.as_ref().map_or(&[], |old| &old.places), places);
        let moved = old.filter(|old| object.is_none() || old.places != places);
        kept.entries
            .extend(object.map(|object| (name, Entry { form: Form::Decoded { object, is_used: true }, places })));
        moved.map(|mut old| old.object())
    }

    /// One object; the namespace is empty for kinds that have none.
    pub(crate) fn get(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.kept.lock().entries.get_mut(&(namespace.to_owned(), name.to_owned())).map(Entry::object)
    }

    /// All objects, in no order.
    pub(crate) fn all(&self) -> Vec<Arc<K>> {
        self.search(None)
    }

    /// Those of one namespace. It takes as long as there are any in others.
    pub(crate) fn of_namespace(&self, namespace: &str) -> Vec<Arc<K>> {
        self.search(Some(namespace))
    }

    fn search(&self, namespace: Option<&str>) -> Vec<Arc<K>> {
        let mut kept = self.kept.lock();
        kept.shown += kept.entries.len();
        let found = kept.entries.iter_mut().filter(|(name, _)| namespace.is_none_or(|namespace| name.0 == namespace));
        found.map(|(_, entry)| entry.object()).collect()
    }

    /// The objects at these places, which have none in common.
    pub(crate) fn at(&self, wanted: &[Place]) -> Vec<Arc<K>> {
        let Kept { entries, places, shown } = &mut *self.kept.lock();
        let names = wanted.iter().filter_map(|place| places.0.get(place)).flatten();
        let found: Vec<_> = names.filter_map(|name| entries.get_mut(name).map(Entry::object)).collect();
        *shown += found.len();
        found
    }

    /// Those of a namespace that one workload has, or another one that had its name, and those that nobody has.
    pub(crate) fn of(&self, namespace: &str, owner: &Key) -> Vec<Arc<K>> {
        self.at(&[Some(owner.clone()), None].map(|owner| Place::Owner(namespace.to_owned(), owner)))
    }

    /// The same, but of nobody's perhaps only those that have one of these labels, if they are fewer.
    pub(crate) fn of_and_selected(&self, namespace: &str, owner: &Key, labels: &BTreeMap<String, String>) -> Vec<Arc<K>>
    where
        K: kube::Resource,
    {
        let [own, nobodys] = [Some(owner.clone()), None].map(|owner| Place::Owner(namespace.to_owned(), owner));
        let labelled = labels.iter().map(|(key, value)| Place::Label(namespace.to_owned(), key.clone(), value.clone()));
        let fewest = [nobodys].into_iter().chain(labelled).min_by_key(|place| self.count(place));
        let mut found = self.at(&[own]);
        found.extend(self.at(fewest.as_slice()).into_iter().filter(|one| owners(one.meta()).is_empty()));
        found
    }

    /// Those of a namespace that may have all these labels: those that have the one which the fewest have.
    pub(crate) fn selected(&self, namespace: &str, labels: &BTreeMap<String, String>) -> Vec<Arc<K>> {
        let places = labels.iter().map(|(key, value)| Place::Label(namespace.to_owned(), key.clone(), value.clone()));
        self.at(places.min_by_key(|place| self.count(place)).as_slice())
    }
}

impl<K> Cache<K> {
    pub(crate) fn len(&self) -> usize {
        self.kept.lock().entries.len()
    }

    /// How many objects are at a place.
    pub(crate) fn count(&self, place: &Place) -> usize {
        self.kept.lock().places.0.get(place).map_or(0, BTreeSet::len)
    }

    pub(crate) fn names(&self) -> BTreeSet<Arc<Name>> {
        self.kept.lock().entries.keys().cloned().collect()
    }

    /// The nodes that objects are found at.
    pub(crate) fn nodes(&self) -> Vec<String> {
        let node = |place: &Arc<Place>| if let Place::Node(node) = &**place { Some(node.clone()) } else { None };
        self.kept.lock().places.0.keys().filter_map(node).collect()
    }

    /// How many objects were searched or listed so far: what looks have cost.
    pub(crate) fn shown(&self) -> usize {
        self.kept.lock().shown
    }
}

impl<K: Serialize> Cache<K> {
    /// Packs what was neither changed nor looked at since the last call.
    pub(crate) fn pack(&self) {
        for entry in self.kept.lock().entries.values_mut() {
            if let Form::Decoded { is_used, .. } = &mut entry.form
                && !std::mem::take(is_used)
            {
                entry.pack(0, &self.dictionary);
            }
        }
    }

    /// Packs an object that came with a listing. Each controller will look at all of those once, which says nothing of
    /// their being in use, and mustn't leave them all decoded at the same time.
    pub(crate) fn pack_listed(&self, name: &Name) {
        if let Some(entry) = self.kept.lock().entries.get_mut(name) {
            entry.pack(FIRST_LOOKS, &self.dictionary);
        }
    }
}
