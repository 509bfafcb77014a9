//! Bursts: few keys make many pods at a time, and the others wait their turn.
//!
//! Problem. Pods are made faster than they are bound and started. Left alone, a hundred sets that grow at once take every worker, and
//!          make all their pods before the first run: nodes and Services wait, and each pod has left the caches when its turn comes.
//! Idea.    A key that wants many pods while [`AT_ONCE`] others make theirs gives up its worker, and is looked at anew later.
//!
//! Invariants
//!   B1  Who wants few pods never waits.
//!   B2  Who waits has its turn before all who come later, if [`Bursts::next_turn`] is asked before other work is taken.

use std::collections::{BTreeSet, VecDeque};

use crate::queue::Key;
use crate::write::{Write, flat};

/// Keys that make many pods at once. Upstream's ReplicaSet controller has five workers for all it does.
const AT_ONCE: usize = 4;
/// More pods than these are many.
const FEW: usize = 16;

/// Who makes many pods, and who waits to. To the queue, both are being worked on.
#[derive(Debug, Default)]
pub struct Bursts {
    making: BTreeSet<Key>,
    waiting: VecDeque<Key>,
}

impl Bursts {
    /// Whether a key's writes may be made now. If not, they are to be dropped: the key comes back by [`Bursts::next_turn`].
    pub fn admit(&mut self, key: &Key, writes: &[Write]) -> bool {
        let pods =
            flat(writes).into_iter().filter(|write| matches!(write, Write::Create(object) if object["kind"] == "Pod"));
        if pods.count() <= FEW {
            return true;
        }
        let has_room = self.making.len() < AT_ONCE;
        if has_room {
            self.making.insert(key.clone());
        } else {
            self.waiting.push_back(key.clone());
        }
        has_room
    }

    /// A key's writes are over, however they went.
    pub fn done(&mut self, key: &Key) {
        self.making.remove(key);
    }

    /// The key that has waited longest, if there is room for it.
    pub fn next_turn(&mut self) -> Option<Key> {
        if self.making.len() < AT_ONCE { self.waiting.pop_front() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn set(number: usize) -> Key {
        Key::ReplicaSet("a".to_owned(), number.to_string())
    }

    fn pods(count: usize) -> Vec<Write> {
        vec![Write::Create(json!({"kind": "Pod"})); count]
    }

    #[test]
    fn large_sets_take_turns_and_small_ones_pass() {
        let mut bursts = Bursts::default();
        assert!((0..AT_ONCE).all(|number| bursts.admit(&set(number), &pods(FEW + 1))));
        assert!([12, 11, 13].iter().all(|number| !bursts.admit(&set(*number), &pods(FEW + 1))));
        assert!(bursts.admit(&set(20), &pods(FEW)));
        bursts.done(&set(20));
        assert_eq!(bursts.next_turn(), None);
        bursts.done(&set(0));
        // The first wants no more by now, and leaves the room to the second.
        assert_eq!(bursts.next_turn(), Some(set(12)));
        assert!(bursts.admit(&set(12), &[]));
        assert_eq!(bursts.next_turn(), Some(set(11)));
        assert!(bursts.admit(&set(11), &pods(500)));
        assert_eq!(bursts.next_turn(), None);
    }

    #[test]
    fn pods_count_within_groups_too() {
        let (mut bursts, grouped) = (Bursts::default(), [Write::Apart(pods(FEW + 1))]);
        assert_eq!((0..=AT_ONCE).filter(|number| bursts.admit(&set(*number), &grouped)).count(), AT_ONCE);
    }
}
