//! A bounded map of things that can be read again. What goes is chosen by CLOCK (Corbató, "A Paging Experiment with the Multics
//! System", 1968): a hand goes round, and takes what nobody has used since it came by last.
//!
//! Each new entry drives out only as much as it weighs. Caches lie under the state's lock, where nobody has the time to free
//! thousands at once.

use std::hash::{BuildHasher, Hash};

use foldhash::fast::RandomState;
use indexmap::{IndexMap, map::RawEntryApiV1};
use types::CacheCounts;

#[derive(Debug)]
struct Entry<V> {
    value: V,
    weight: usize,
    is_used: bool,
}

/// A cache bounded in bytes. Keys that users choose need a hasher that they cannot foresee.
#[derive(Debug)]
pub(crate) struct Cache<K, V, S = RandomState> {
    entries: IndexMap<K, Entry<V>, S>,
    hand: usize,
    bytes: usize,
    bytes_max: usize,
    counts: CacheCounts,
}

impl<K: Eq + Hash, V: Clone, S: BuildHasher + Default> Cache<K, V, S> {
    /// A cache of at most so many bytes, as its users weigh their entries.
    pub fn new(bytes_max: usize) -> Self {
        Self { entries: IndexMap::default(), hand: 0, bytes: 0, bytes_max, counts: CacheCounts::default() }
    }

    fn find(&mut self, key: &K) -> Option<&mut V> {
        let Some(entry) = self.entries.get_mut(key) else {
            self.counts.misses += 1;
            return None;
        };
        self.counts.hits += 1;
        entry.is_used = true;
        Some(&mut entry.value)
    }

    pub fn get(&mut self, key: &K) -> Option<V> {
        self.find(key).cloned()
    }

    /// Where the entry of this key is, or rarely that of another: keys are not compared, so that the entry's memory is not waited
    /// for. It does not count as a use.
    pub fn guess(&self, key: &K) -> Option<(&K, &V)> {
        let (key, entry) = self.entries.raw_entry_v1().from_hash(self.entries.hasher().hash_one(key), |_| true)?;
        Some((key, &entry.value))
    }

    /// Takes a value out to be changed, so that no copy must be made of it. Until it is put back with `insert`, or given up with
    /// `remove`, another one stands in its place.
    pub fn lend(&mut self, key: &K, instead: V) -> Option<V> {
        self.find(key).map(|value| std::mem::replace(value, instead))
    }

    pub fn insert(&mut self, key: K, value: V, weight: usize) {
        if let (index, Some(replaced)) = self.entries.insert_full(key, Entry { value, weight, is_used: false }) {
            self.bytes -= replaced.weight;
            self.entries[index].is_used = true;
        }
        self.bytes += weight;
        while self.bytes > self.bytes_max {
            self.move_hand();
        }
    }

    fn move_hand(&mut self) {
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
        let mut cache = Cache::<_, _>::new(200);
        for number in 0..1000 {
            cache.insert(number, number, 10);
            assert_eq!(cache.get(&0), Some(0), "used every time, never dropped");
            assert!(cache.entries.contains_key(&number));
            assert_eq!(cache.entries.len(), (number + 1).min(20));
        }
        assert_eq!(cache.get(&500), None);
    }

    #[test]
    fn weights_follow_what_is_replaced_removed_or_too_heavy() {
        let mut cache = Cache::<_, _>::new(200);
        for (key, weight) in [(1, 10), (2, 20), (1, 50)] {
            cache.insert(key, (), weight);
        }
        cache.remove(&2);
        assert_eq!(cache.bytes, 50);
        cache.insert(1, (), 201);
        assert_eq!((cache.bytes, cache.get(&1)), (0, None));
    }

    #[test]
    fn a_lookup_that_may_borrow_is_counted_once() {
        let mut cache = Cache::<_, _>::new(200);
        cache.insert(1, 10, 10);
        assert_eq!((cache.lend(&1, 0), cache.get(&1)), (Some(10), Some(0)));
        assert_eq!(cache.lend(&2, 0), None);
        assert_eq!((cache.counts().hits, cache.counts().misses), (2, 1));
    }
}
