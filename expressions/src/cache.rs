//! What was compiled, by its text, within a bound on memory.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// All goes when it is too much: then somebody sends new texts all day.
pub(crate) struct Cache<T> {
    /// With the sum of their bytes.
    all: Mutex<(HashMap<String, Arc<T>>, usize)>,
    bytes_max: usize,
}

impl<T> Cache<T> {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { all: Mutex::default(), bytes_max }
    }

    pub(crate) fn get(&self, text: &str) -> Option<Arc<T>> {
        self.all.lock().0.get(text).cloned()
    }

    /// Keeps what takes so many bytes.
    pub(crate) fn keep(&self, text: &str, compiled: T, bytes: usize) -> Arc<T> {
        let (compiled, mut all) = (Arc::new(compiled), self.all.lock());
        if all.1 + bytes > self.bytes_max {
            *all = Default::default();
        }
        all.0.insert(text.to_owned(), compiled.clone());
        all.1 += bytes;
        compiled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_goes_when_one_more_would_be_too_much() {
        let cache = Cache::new(10);
        let kept = |text| cache.get(text).is_some();
        cache.keep("a", (), 6);
        cache.keep("b", (), 4);
        assert!(kept("a") && kept("b"));
        cache.keep("c", (), 1);
        assert!(!kept("a") && kept("c"));
    }
}
