//! A key-value half that knows in memory which keys of one kind it does not have
//! (docs/internals/tuning.md#bloom-filter).
//!
//! Whoever makes an object asks first whether it exists, and RocksDB needs a look into each of its levels to say no.
//!
//! Invariants
//! 1. `known` has every key of the kind that is stored: a key is added before it is written, and none is ever taken out.
//! 2. A census has every stored key before its `next`, and every key that was written since it began.
//!
//! Nothing of this is stored. The first filter is made by a census, a scan of the kind, and so is the next when one is full. A census
//! goes on only as keys are written, some for each: it costs about as much as writing them, and nothing where nobody writes.

use std::sync::{Arc, Mutex, RwLock};

use bytes::Bytes;
use types::{KeyValueCounts, Result};

use super::{
    KeyChange, KeyValue, KeyValueUsage, KeyValueView, Lookup, MetadataDamage, ReadTier, ScanEnd, bloom::Bloom,
    disk_not_asked,
};

/// Stored keys that a census looks at for each new one that is written.
const SCANNED_PER_KEY: usize = 16;
/// How much larger a filter is than the one before.
const GROWTH: usize = 4;
/// How much smaller the first is than the largest: 256 KiB for 200,000 keys, in a store with the usual memory.
const FIRST_SHARE: usize = GROWTH.pow(3);

/// A filter as its writer knows it.
struct Filling {
    bloom: Arc<Bloom>,
    bytes: usize,
    /// Keys in it, about: also those that were removed since.
    count: usize,
    /// The count from which on another one would be better.
    full_at: usize,
}

impl Filling {
    fn new(bytes: usize) -> Self {
        Self { bloom: Arc::new(Bloom::new(bytes)), bytes, count: 0, full_at: Bloom::capacity_of(bytes) }
    }

    fn add(&mut self, key: &[u8]) -> bool {
        let is_new = self.bloom.add(key);
        self.count += usize::from(is_new);
        is_new
    }

    fn is_full(&self) -> bool {
        self.count > self.full_at
    }
}

/// A filter in the making.
struct Census {
    filling: Filling,
    /// Where the scan goes on.
    next: Bytes,
}

/// What only writers need.
struct Upkeep {
    complete: Option<Filling>,
    census: Option<Census>,
}

/// Another key-value half, to which nobody else writes, behind a filter.
pub(crate) struct FilteredKeyValue {
    inner: Arc<dyn KeyValue>,
    /// The first byte of the keys that are filtered.
    kind: u8,
    bytes_max: usize,
    known: RwLock<Option<Arc<Bloom>>>,
    /// Held for all of a write, or a census could begin and pass a key between its being added and its being written.
    upkeep: Mutex<Upkeep>,
}

impl FilteredKeyValue {
    /// Filters lookups of keys that begin with this byte, with at most so much memory: half for the filter, half for the next.
    pub fn new(inner: Arc<dyn KeyValue>, kind: u8, memory_bytes: usize) -> Self {
        let bytes_max = memory_bytes / 2;
        let census = Census { filling: Filling::new(bytes_max.div_ceil(FIRST_SHARE)), next: vec![kind].into() };
        let upkeep = Mutex::new(Upkeep { complete: None, census: Some(census) });
        Self { inner, kind, bytes_max, known: RwLock::new(None), upkeep }
    }

    fn covers(&self, key: &[u8]) -> bool {
        key.first() == Some(&self.kind)
    }

    fn is_absent(&self, key: &[u8]) -> bool {
        let known = || self.known.read().expect("no holder of this lock panics");
        self.covers(key) && known().as_ref().is_some_and(|bloom| !bloom.may_have(key))
    }

    fn census_after(&self, full: &Filling) -> Census {
        Census { filling: Filling::new(self.bytes_max.min(full.bytes * GROWTH)), next: vec![self.kind].into() }
    }

    /// Takes the census so many keys further, if there is one.
    fn go_on(&self, upkeep: &mut Upkeep, mut keys: usize) -> Result<()> {
        let Some(Census { mut filling, next }) = upkeep.census.take() else { return Ok(()) };
        let mut rest = None;
        let end = self.inner.view().scan(&next, &[self.kind + 1], ReadTier::Disk, &mut |key, _| {
            if keys == 0 {
                rest = Some(Bytes::copy_from_slice(key));
                return false;
            }
            keys -= 1;
            filling.add(key);
            true
        })?;
        if end == ScanEnd::NotInMemory {
            return Err(disk_not_asked());
        }
        if filling.is_full() && filling.bytes < self.bytes_max {
            upkeep.census = Some(self.census_after(&filling));
        } else if let Some(next) = rest {
            upkeep.census = Some(Census { filling, next });
        } else {
            // The largest may be full from the beginning. Another is better only when many of its keys can have gone.
            if filling.bytes == self.bytes_max {
                filling.full_at = filling.full_at.max(filling.count + filling.count / 2);
            }
            *self.known.write().expect("no holder of this lock panics") = Some(Arc::clone(&filling.bloom));
            upkeep.complete = Some(filling);
        }
        Ok(())
    }
}

impl KeyValue for FilteredKeyValue {
    fn get(&self, key: &[u8], tier: ReadTier) -> Result<Lookup> {
        if self.is_absent(key) { Ok(Lookup::Absent) } else { self.inner.get(key, tier) }
    }

    fn view(&self) -> Box<dyn KeyValueView + '_> {
        self.inner.view()
    }

    fn write(&self, changes: &[KeyChange<&[u8]>]) -> Result<()> {
        let upkeep = &mut *self.upkeep.lock().expect("a panic in a write is a broken invariant");
        let mut count = 0;
        for change in changes {
            if let KeyChange::Put { key, .. } = change
                && self.covers(key)
            {
                if let Some(complete) = &mut upkeep.complete {
                    complete.add(key);
                }
                if let Some(census) = &mut upkeep.census {
                    count += usize::from(census.filling.add(key));
                }
            }
        }
        self.inner.write(changes)?;
        if count > 0
            && let Err(error) = self.go_on(upkeep, count * SCANNED_PER_KEY)
        {
            // What cannot be read concerns those who need it, not this batch.
            tracing::warn!(%error, "the store cannot list its objects; creating objects is slower until the store is reopened");
            upkeep.complete.iter_mut().for_each(|complete| complete.full_at = usize::MAX);
        }
        if upkeep.census.is_none() {
            upkeep.census = upkeep.complete.as_ref().filter(|old| old.is_full()).map(|old| self.census_after(old));
        }
        Ok(())
    }

    fn flush(&self) -> Result<()> {
        self.inner.flush()
    }

    fn compact(&self, from: &[u8]) -> Result<Option<Vec<u8>>> {
        self.inner.compact(from)
    }

    fn enable_parity(&self) {
        self.inner.enable_parity();
    }

    fn maintain(&self, sharers: u32) -> Result<()> {
        self.inner.maintain(sharers)
    }

    fn take_damage(&self) -> MetadataDamage {
        self.inner.take_damage()
    }

    fn shut_down(&self) {
        self.inner.shut_down();
    }

    fn usage(&self) -> Result<KeyValueUsage> {
        self.inner.usage()
    }

    fn counts(&self) -> KeyValueCounts {
        self.inner.counts()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

    use types::{Error, Seed, SeededRandom};

    use super::*;
    use crate::key_value::{MemoryKeyValue, batch_of};

    /// Counts the keys that scans visit, and fails them on demand.
    #[derive(Default)]
    struct Watched {
        keys: MemoryKeyValue,
        scanned: AtomicUsize,
        is_damaged: AtomicBool,
    }

    impl KeyValue for Watched {
        fn get(&self, key: &[u8], tier: ReadTier) -> Result<Lookup> {
            self.keys.get(key, tier)
        }

        fn view(&self) -> Box<dyn KeyValueView + '_> {
            Box::new(self)
        }

        fn write(&self, changes: &[KeyChange<&[u8]>]) -> Result<()> {
            self.keys.write(changes)
        }

        fn flush(&self) -> Result<()> {
            self.keys.flush()
        }

        fn usage(&self) -> Result<KeyValueUsage> {
            self.keys.usage()
        }

        fn counts(&self) -> KeyValueCounts {
            self.keys.counts()
        }
    }

    impl KeyValueView for &Watched {
        fn get(&self, key: &[u8], tier: ReadTier) -> Result<Lookup> {
            self.keys.get(key, tier)
        }

        fn scan(
            &self,
            begin: &[u8],
            end: &[u8],
            tier: ReadTier,
            visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
        ) -> Result<ScanEnd> {
            if self.is_damaged.load(Relaxed) {
                return Err(Error::damaged("as the test wants"));
            }
            self.keys.view().scan(begin, end, tier, &mut |key, value| {
                self.scanned.fetch_add(1, Relaxed);
                visit(key, value)
            })
        }
    }

    /// In no order.
    fn key(number: u64) -> Bytes {
        format!("b{:016x}", number.reverse_bits()).into()
    }

    fn put(key: Bytes) -> KeyChange {
        KeyChange::Put { key, value: Bytes::new() }
    }

    fn with_stored(count: u64, memory_bytes: usize) -> (Arc<Watched>, FilteredKeyValue) {
        let inner = Arc::new(Watched::default());
        inner.keys.apply(&(0..count).map(key).map(put).collect::<Vec<_>>());
        (Arc::clone(&inner), FilteredKeyValue::new(inner, b'b', memory_bytes))
    }

    /// Of a thousand keys that were never written, those for which the inner half is asked.
    fn strangers_passed(filtered: &FilteredKeyValue) -> usize {
        (0..1000).filter(|number| !filtered.is_absent(&key(u64::MAX - number))).count()
    }

    #[test]
    fn no_stored_key_is_ever_denied() {
        tests_kit::for_each_seed(0..60, |Seed(seed)| {
            let mut random = SeededRandom::new(Seed(seed));
            let (inner, filtered) = with_stored(random.below(300), 256 << (seed % 8));
            for step in 0..200 {
                let mut change = || match (random.below(20), random.below(2000)) {
                    (0, number) => {
                        KeyChange::DeleteRange { begin: key(number), end: [&key(number)[..], b"z"].concat().into() }
                    }
                    (1, number) => put(format!("{}{number}", ["", "a", "c", "d"][step % 4]).into()),
                    (2..9, number) => KeyChange::Delete { key: key(number) },
                    (_, number) => put(key(number)),
                };
                let changes: Vec<_> = (0..=step % 7).map(|_| change()).collect();
                inner.is_damaged.store(seed % 5 == 0 && random.chance(1, 50), Relaxed);
                filtered.write(&batch_of(&changes)).expect("write");
                for (key, value) in inner.keys.content() {
                    assert_eq!(filtered.get(&key, ReadTier::Disk), Ok(Lookup::Found(value)), "seed {seed}, {step}");
                }
            }
        });
    }

    #[test]
    fn a_census_is_paid_by_new_keys_and_finds_its_size() {
        let (inner, filtered) = with_stored(10_000, 128 << 10);
        let mut written = 0;
        while strangers_passed(&filtered) == 1000 {
            let changes: Vec<_> = (written..written + 10).map(|number| put(key(10_000 + number))).collect();
            filtered.write(&batch_of(&changes)).expect("write");
            written += 10;
            assert!(inner.scanned.load(Relaxed) as u64 <= written * (SCANNED_PER_KEY as u64 + 1));
        }
        assert!(written < 1500 && strangers_passed(&filtered) < 20, "after {written} keys");
    }

    #[test]
    fn keys_that_come_and_go_do_not_clog_it() {
        let (inner, filtered) = with_stored(500, 8 << 10);
        for number in 0..50_000 {
            let changes = [KeyChange::Delete { key: key(number) }, put(key(number + 500))];
            filtered.write(&batch_of(&changes)).expect("write");
            assert!(number % 1000 < 999 || strangers_passed(&filtered) < 40, "after {number}");
        }
        assert!(inner.scanned.load(Relaxed) < 20_000);
    }

    #[test]
    fn more_keys_than_its_memory_serves_are_not_scanned_again_and_again() {
        let (inner, filtered) = with_stored(0, 2 << 10);
        (0..20_000).for_each(|number| filtered.write(&batch_of(&[put(key(number))])).expect("write"));
        assert!(inner.scanned.load(Relaxed) < 3 * 20_000);
    }

    #[test]
    fn a_census_that_fails_fails_no_write_and_denies_nothing() {
        let (inner, filtered) = with_stored(10, 8 << 10);
        inner.is_damaged.store(true, Relaxed);
        filtered.write(&batch_of(&[put(key(10))])).expect("write");
        assert_eq!(strangers_passed(&filtered), 1000);
    }
}
