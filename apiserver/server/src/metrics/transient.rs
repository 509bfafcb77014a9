//! Series of what comes and goes: definitions, webhooks, flow schemas. Who makes each under a new name, as test suites do, would
//! lengthen every scrape until the server ends.

use std::collections::HashSet;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::{MappedRwLockReadGuard, Mutex};
use prometheus_client::metrics::family::Family;

/// A family that knows its labels, which the library's doesn't tell. Clones share it.
#[derive(Clone)]
pub(crate) struct Transient<L, M> {
    family: Family<L, M>,
    /// Locked while a series is made or removed, so that none is without its entry.
    labels: Arc<Mutex<HashSet<L>>>,
}

impl<L: Clone + Hash + Eq, M: Clone> Transient<L, M> {
    /// `new` makes a series.
    pub(crate) fn new(new: fn() -> M) -> Self {
        Self { family: Family::new_with_constructor(new), labels: Arc::default() }
    }

    /// What is to be registered.
    pub(super) fn family(&self) -> Family<L, M> {
        self.family.clone()
    }

    /// The series that has these labels, made if need be. Ask for no other while it is held.
    pub(crate) fn of(&self, labels: &L) -> MappedRwLockReadGuard<'_, M> {
        self.family.get(labels).unwrap_or_else(|| {
            let mut known = self.labels.lock();
            known.insert(labels.clone());
            self.family.get_or_create(labels)
        })
    }

    /// Removes all others.
    pub(super) fn retain(&self, stays: impl Fn(&L) -> bool) {
        for gone in self.labels.lock().extract_if(|labels| !stays(labels)) {
            self.family.remove(&gone);
        }
    }
}
