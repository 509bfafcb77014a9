//! What was compiled, by its text, within a bound on memory.

use std::collections::HashMap;

use parking_lot::Mutex;

/// When it is too much, what wasn't asked for longest goes: who sends new texts all day doesn't drive out those that are in use.
pub(crate) struct Cache<T> {
    all: Mutex<All<T>>,
    bytes_max: usize,
}

struct All<T> {
    entries: HashMap<String, Entry<T>>,
    /// The sum of the entries'.
    bytes: usize,
    /// How often anything was asked for or kept.
    uses: u64,
}

struct Entry<T> {
    compiled: T,
    bytes: usize,
    last_use: u64,
}

impl<T: Clone> Cache<T> {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { all: Mutex::new(All { entries: HashMap::new(), bytes: 0, uses: 0 }), bytes_max }
    }

    pub(crate) fn get(&self, text: &str) -> Option<T> {
        let all = &mut *self.all.lock();
        let entry = all.entries.get_mut(text)?;
        all.uses += 1;
        entry.last_use = all.uses;
        Some(entry.compiled.clone())
    }

    /// Keeps what takes so many bytes.
    pub(crate) fn keep(&self, text: &str, compiled: T, bytes: usize) -> T {
        let mut all = self.all.lock();
        if all.bytes + bytes > self.bytes_max {
            // More than is needed, or all would be sorted for each new one.
            all.shrink((self.bytes_max - self.bytes_max / 4).saturating_sub(bytes));
        }
        all.uses += 1;
        let entry = Entry { compiled: compiled.clone(), bytes, last_use: all.uses };
        let replaced = all.entries.insert(text.to_owned(), entry).map_or(0, |old| old.bytes);
        all.bytes = all.bytes + bytes - replaced;
        compiled
    }
}

impl<T> All<T> {
    /// Leaves the latest that fit into so many bytes.
    fn shrink(&mut self, bytes: usize) {
        let mut by_age = Vec::from_iter(self.entries.drain());
        by_age.sort_unstable_by_key(|(_, entry)| entry.last_use);
        for (text, entry) in by_age {
            if self.bytes > bytes {
                self.bytes -= entry.bytes;
            } else {
                self.entries.insert(text, entry);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_in_use_stays_while_others_come_and_go() {
        let cache = Cache::new(100);
        cache.keep("used", (), 10);
        for other in 0..100 {
            cache.keep(&other.to_string(), (), 10);
            assert!(cache.get("used").is_some(), "after {other}");
        }
        let kept = Vec::from_iter((0..100).filter(|other| cache.get(&other.to_string()).is_some()));
        assert!((6..10).contains(&kept.len()) && kept[0] > 90, "{kept:?}");
    }
}
