//! Where a resource's history breaks off: who knew its objects before has to list them anew.

use std::collections::HashMap;

use api::resources::Resource;
use parking_lot::RwLock;
use serde::Deserialize;

use super::{Change, DEFINITIONS};

/// Resources of which a failure is remembered; definitions come and go.
const UNSHOWN_MAX: usize = 1024;

#[derive(Deserialize)]
struct Definition {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    generation: i64,
    deletion_timestamp: Option<String>,
}

/// What is known of breaks.
#[derive(Default)]
pub(crate) struct Breaks {
    /// Of definitions that have changed, by name.
    generations: RwLock<HashMap<String, i64>>,
    /// By group and plural: the revision before which something couldn't be shown.
    unshown: RwLock<HashMap<(&'static str, &'static str), i64>>,
}

impl Breaks {
    /// Notes a change before any watcher hears of what followed it, which the task that follows definitions can't promise.
    pub(super) fn note(&self, change: &Change) {
        let Some(name) = change.key.strip_prefix(DEFINITIONS) else { return };
        let [_, now] = change.states();
        match now.and_then(|json| serde_json::from_slice::<Definition>(json).ok()).map(|found| found.metadata) {
            // Its watchers are to see its objects go.
            Some(Metadata { deletion_timestamp: Some(_), .. }) => {}
            Some(Metadata { generation, .. }) => _ = self.generations.write().insert(name.to_owned(), generation),
            None => _ = self.generations.write().remove(name),
        }
    }

    /// A change of a key can't be read: its definition may be a new one, of the first generation.
    pub(super) fn forget(&self, key: &str) {
        key.strip_prefix(DEFINITIONS).into_iter().for_each(|name| _ = self.generations.write().remove(name));
    }

    /// Changes were missed.
    pub(super) fn forget_definitions(&self) {
        self.generations.write().clear();
    }

    /// Whether a definition has come beyond a generation.
    pub(crate) fn is_beyond(&self, definition: &str, generation: i64) -> bool {
        self.generations.read().get(definition).is_some_and(|newest| *newest > generation)
    }

    /// A state before a revision can't be shown: its key of encryption is gone, or a webhook won't convert it.
    pub(crate) fn note_unshown(&self, resource: &'static Resource, before: i64) {
        let mut unshown = self.unshown.write();
        if unshown.len() >= UNSHOWN_MAX {
            unshown.clear();
        }
        unshown.insert((resource.group, resource.name), before);
    }

    /// The revision from which on no such state is known; 0 if none is.
    pub(crate) fn shown_since(&self, resource: &'static Resource) -> i64 {
        self.unshown.read().get(&(resource.group, resource.name)).copied().unwrap_or(0)
    }
}
