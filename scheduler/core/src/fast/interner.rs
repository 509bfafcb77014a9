//! Equal values stored once, and known by number.
//!
//! Numbers are given anew only by [`Interner::recycle`], so that what was derived from a value may be kept by its number
//! until then.

use std::hash::Hash;
use std::sync::Arc;

use super::Map;
use super::weight::weight;

/// So many bytes of unused values are kept in any case: a thousand usual ones.
const IDLE_MIN: usize = 1 << 20;
/// What a value weighs at least, so that there aren't many more unused numbers than used ones.
const WEIGHT_MIN: usize = 1 << 10;

#[derive(Debug, Clone)]
struct Entry<T> {
    value: Arc<T>,
    uses: usize,
    weight: usize,
}

/// Values in use, each with its number.
#[derive(Debug, Clone)]
pub(super) struct Interner<T> {
    numbers: Map<Arc<T>, u32>,
    entries: Vec<Option<Entry<T>>>,
    free: Vec<u32>,
    /// What all values weigh, and those that nobody uses.
    weight: usize,
    idle: usize,
}

impl<T> Default for Interner<T> {
    fn default() -> Self {
        Self { numbers: Map::default(), entries: Vec::new(), free: Vec::new(), weight: 0, idle: 0 }
    }
}

impl<T: Eq + Hash> Interner<T> {
    /// The number of a value, which has one more user now.
    pub(super) fn take(&mut self, value: T) -> u32 {
        if let Some(number) = self.numbers.get(&value).copied() {
            self.again(number);
            return number;
        }
        let (weight, value) = (weight(&value).max(WEIGHT_MIN), Arc::new(value));
        self.weight += weight;
        let entry = Some(Entry { value: value.clone(), uses: 1, weight });
        let number = match self.free.pop() {
            Some(number) => {
                self.entries[number as usize] = entry;
                number
            }
            None => {
                self.entries.push(entry);
                u32::try_from(self.entries.len() - 1).unwrap_or(u32::MAX)
            }
        };
        self.numbers.insert(value, number);
        number
    }

    /// A value that has a number has one more user.
    pub(super) fn again(&mut self, number: u32) {
        if let Some(entry) = self.entries.get_mut(number as usize).and_then(Option::as_mut) {
            self.idle -= if entry.uses == 0 { entry.weight } else { 0 };
            entry.uses += 1;
        }
    }

    /// A value has one user less.
    pub(super) fn release(&mut self, number: u32) {
        if let Some(entry) = self.entries.get_mut(number as usize).and_then(Option::as_mut) {
            entry.uses -= 1;
            self.idle += if entry.uses == 0 { entry.weight } else { 0 };
        }
    }

    /// The value of a number that was given and not recycled since.
    pub(super) fn get(&self, number: u32) -> &Arc<T> {
        match &self.entries[number as usize] {
            Some(entry) => &entry.value,
            // Only unused ones are recycled, and whoever has a number uses it.
            None => unreachable!("number {number} was recycled"),
        }
    }

    /// All that have a number.
    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().flatten().map(|entry| &*entry.value)
    }

    /// All that somebody uses.
    pub(super) fn in_use(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().flatten().filter(|entry| entry.uses > 0).map(|entry| &*entry.value)
    }

    /// If unused values outweigh the others, forgets them. Whether it did: their numbers stand for others from now on.
    pub(super) fn recycle(&mut self) -> bool {
        if self.idle < IDLE_MIN.max(self.weight - self.idle) {
            return false;
        }
        for (number, entry) in self.entries.iter_mut().enumerate() {
            if let Some(unused) = entry.take_if(|entry| entry.uses == 0) {
                self.numbers.remove(&unused.value);
                self.free.push(u32::try_from(number).unwrap_or(u32::MAX));
            }
        }
        self.weight -= std::mem::take(&mut self.idle);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_stay_until_recycled() {
        let mut names = Interner::default();
        let (a, b) = (names.take("a"), names.take("b"));
        assert_eq!((names.take("a"), *names.get(b).as_ref()), (a, "b"));
        names.release(b);
        assert!(!names.recycle());
        assert_eq!(names.take("b"), b);
        let many: Vec<u32> =
            (0..2000).map(|n: u32| Box::leak(n.to_string().into_boxed_str()) as &str).map(|n| names.take(n)).collect();
        many.into_iter().for_each(|number| names.release(number));
        assert!(names.recycle());
        assert_eq!((names.take("a"), names.take("b")), (a, b));
        assert_eq!((names.entries.len(), names.free.len()), (2002, 2000));
    }
}
