//! What a list was seen to hold already, for elements that must differ.
//!
//! Idea.  Lists are short, and a few texts are compared in less time than one is hashed. But nobody bounds them: a request of
//!        some megabytes with tiny elements would take minutes if each was compared with all before it.

use std::collections::HashSet;
use std::hash::Hash;

/// Compared one by one.
const FEW: usize = 16;

#[derive(Debug)]
pub(crate) struct Seen<K> {
    few: Vec<K>,
    others: HashSet<K>,
}

impl<K: Eq + Hash> Seen<K> {
    pub(crate) fn new() -> Self {
        Self { few: Vec::new(), others: HashSet::new() }
    }

    /// Whether it was seen before; from now on it was.
    pub(crate) fn again(&mut self, one: K) -> bool {
        if self.few.contains(&one) {
            return true;
        }
        if self.few.len() < FEW {
            self.few.push(one);
            return false;
        }
        !self.others.insert(one)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_is_new_once() {
        let mut seen = Seen::new();
        assert!((0..3 * FEW).all(|one| !seen.again(one)));
        assert!((0..3 * FEW).all(|one| seen.again(one)));
    }
}
