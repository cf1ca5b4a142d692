//! A bounded map of things that can be read again. What goes is chosen by CLOCK (Corbató, "A Paging Experiment with the Multics
//! System", 1968): a hand goes round, and takes what nobody has used since it came by last.
//!
//! Each new entry drives out only as much as it weighs. Caches lie under the state's lock, where nobody has the time to free
//! thousands at once.

use std::hash::{BuildHasher, Hash};

use indexmap::{IndexMap, map::RawEntryApiV1};
use rustc_hash::FxBuildHasher;
use types::CacheCounts;

#[derive(Debug)]
struct Entry<V> {
    value: V,
    weight: usize,
    is_used: bool,
}

/// A cache bounded in bytes. Its keys must not be of a user's choice: their hashes can be foreseen.
#[derive(Debug)]
pub(crate) struct Cache<K, V> {
    entries: IndexMap<K, Entry<V>, FxBuildHasher>,
    hand: usize,
    bytes: usize,
    bytes_max: usize,
    counts: CacheCounts,
}

impl<K: Eq + Hash, V> Cache<K, V> {
    /// A cache of at most so many bytes, as its users weigh their entries.
    pub fn new(bytes_max: usize) -> Self {
        Self { entries: IndexMap::default(), hand: 0, bytes: 0, bytes_max, counts: CacheCounts::default() }
    }

    /// Counts as a use.
    pub fn find(&mut self, key: &K) -> Option<&mut V> {
        let Some(entry) = self.entries.get_mut(key) else {
            self.counts.misses += 1;
            return None;
        };
        self.counts.hits += 1;
        entry.is_used = true;
        Some(&mut entry.value)
    }

    /// Does not count as a use.
    pub fn peek(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|entry| &entry.value)
    }

    pub fn clear(&mut self) {
        *self = Self { counts: self.counts, ..Self::new(self.bytes_max) };
    }

    /// Where the entry of this key is, or rarely that of another: keys are not compared, so that the entry's memory is not waited
    /// for. It does not count as a use.
    pub fn guess(&self, key: &K) -> Option<&V> {
        let (_, entry) = self.entries.raw_entry_v1().from_hash(self.entries.hasher().hash_one(key), |_| true)?;
        Some(&entry.value)
    }

    pub fn insert(&mut self, key: K, value: V, weight: usize) {
        if let (index, Some(replaced)) = self.entries.insert_full(key, Entry { value, weight, is_used: false }) {
            self.bytes -= replaced.weight;
            self.entries[index].is_used = true;
        }
        self.bytes += weight;
        self.evict();
    }

    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.evict();
    }

    fn evict(&mut self) {
        while self.bytes > self.bytes_max {
            self.move_hand();
        }
    }

    /// Drops the next entry, unless it was used since the hand came by. There must be one.
    pub fn move_hand(&mut self) {
        // The last one is the newest as a rule. It takes the place of what goes, just behind the hand.
        if self.hand + 1 >= self.entries.len() {
            self.hand = 0;
        }
        let entry = &mut self.entries[self.hand];
        if !std::mem::take(&mut entry.is_used) {
            self.bytes -= entry.weight;
            self.entries.swap_remove_index(self.hand);
        }
        self.hand += 1;
    }

    pub fn remove(&mut self, key: &K) {
        if let Some(entry) = self.entries.swap_remove(key) {
            self.bytes -= entry.weight;
        }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn counts(&self) -> CacheCounts {
        self.counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_what_is_used_and_drops_one_for_each_that_comes() {
        let mut cache = Cache::new(200);
        for number in 0..1000 {
            cache.insert(number, number, 10);
            assert_eq!(cache.find(&0), Some(&mut 0), "used every time, never dropped");
            assert!(cache.entries.contains_key(&number));
            assert_eq!(cache.entries.len(), (number + 1).min(20));
        }
        assert_eq!(cache.find(&500), None);
    }

    #[test]
    fn weights_follow_what_is_replaced_removed_or_too_heavy() {
        let mut cache = Cache::new(200);
        for (key, weight) in [(1, 10), (2, 20), (1, 50)] {
            cache.insert(key, (), weight);
        }
        cache.remove(&2);
        assert_eq!(cache.bytes, 50);
        cache.insert(1, (), 201);
        assert_eq!((cache.bytes, cache.find(&1)), (0, None));
    }

    #[test]
    fn lookups_are_counted_and_guesses_are_not() {
        let mut cache = Cache::new(200);
        cache.insert(1, 10, 10);
        assert_eq!(cache.guess(&1), Some(&10));
        assert_eq!([1, 1, 2].map(|key| cache.find(&key).copied()), [Some(10), Some(10), None]);
        assert_eq!((cache.counts().hits, cache.counts().misses), (2, 1));
    }
}
