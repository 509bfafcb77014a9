//! The topics of the resources that are watched, and when the others last changed.
//!
//! Problem. A client without bookmarks, such as Python's, comes again with the version of the last object that it saw. Of a quiet
//!          resource that is long compacted, though nothing was missed.
//! Idea.    A topic begins behind its resource's last change, not where the hub stands. A revision is all that is kept for that.

use std::collections::HashMap;
use std::sync::Arc;

use super::topic::Topic;
use super::{Change, topic_of};

/// Definitions come and go, each with a name of its own.
pub(super) const UNWATCHED_MAX: usize = 4096;

/// By the prefixes of their keys.
pub(super) struct Topics {
    pub(super) open: HashMap<String, Topic>,
    unwatched: Unwatched,
}

/// The last change of each resource that has no topic, if that came behind `since`.
struct Unwatched {
    changed: HashMap<String, i64>,
    since: i64,
}

impl Unwatched {
    fn note(&mut self, name: &str, revision: i64) {
        if let Some(last) = self.changed.get_mut(name) {
            *last = revision.max(*last);
            return;
        }
        if self.changed.len() == UNWATCHED_MAX {
            self.since = self.changed.drain().map(|(_, last)| last).fold(self.since, i64::max);
        }
        // It may be one of those that were forgotten.
        self.changed.insert(name.to_owned(), revision.max(self.since));
    }
}

impl Topics {
    /// Of a hub that knows of nothing up to a revision.
    pub(super) fn new(since: i64) -> Self {
        Self { open: HashMap::new(), unwatched: Unwatched { changed: HashMap::new(), since } }
    }

    /// A resource's topic, which is begun if it has none.
    pub(super) fn open(&mut self, name: &str) -> &Topic {
        let Unwatched { changed, since } = &mut self.unwatched;
        self.open.entry(name.to_owned()).or_insert_with(|| Topic::new(changed.remove(name).unwrap_or(*since)))
    }

    /// Ends a topic, of which changes up to a revision are lost.
    pub(super) fn close(&mut self, name: &str, lost: i64) {
        self.open.remove(name);
        self.unwatched.note(name, lost);
    }

    /// Ends those without a subscriber.
    pub(super) fn close_unwatched(&mut self) {
        for (name, topic) in self.open.extract_if(|_, topic| !topic.is_watched()) {
            self.unwatched.note(&name, topic.last());
        }
    }

    /// Subscribers are told when all are there: a transaction's changes are seen together.
    pub(super) fn push(&mut self, changes: Vec<Change>) {
        let mut touched: Vec<&Topic> = Vec::new();
        for change in changes {
            let Some(name) = topic_of(&change.key) else { continue };
            match self.open.get_key_value(name) {
                Some((name, topic)) => {
                    topic.push(name, Arc::new(change));
                    touched.push(topic);
                }
                None => self.unwatched.note(name, change.revision),
            }
        }
        touched.dedup_by(|one, other| std::ptr::eq(*one, *other));
        touched.into_iter().for_each(Topic::tell);
    }
}
