//! Metadata that is submitted but not yet in the key-value half: what reads must see first.
//!
//! Invariants
//! 1. An entry holds the newest value of its key, and the sequence of the record that set it. It counts until that
//!    record is carried out, and goes soon after; if a newer one has replaced it meanwhile, it stays.
//! 2. Tombstones do not overlap: each key is in none or in the newest that removed it.
//! 3. An entry inside the range of a tombstone is newer than the tombstone.
//! 4. The record of every entry that counts is in `records`.
//! 5. Segments that a short record gives to an object of its own making have no entries: the object's number tells the record.
//! 6. What waits in `unordered_omaps` is newer than all else that is known of its key.
//!
//! Entries only say where in which record their change is: replacing or forgetting one touches no other memory
//! (docs/internals/tuning.md#cache-misses). Headers and segments are many and rarely scanned, so they are found by
//! hash, and put in order only for a scan (docs/internals/tuning.md#bloom-filter). Most changes of omaps are logs of
//! placement groups, which nobody reads: they are only listed until somebody does
//! (docs/internals/tuning.md#deferred-work).

use std::{
    collections::{BTreeMap, VecDeque},
    hash::BuildHasher,
    ops::{
        Bound::{Excluded, Included, Unbounded},
        RangeInclusive,
    },
};

use bytes::Bytes;
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use rustc_hash::FxHashMap;
use types::Result;

use super::{
    changes::Changes,
    few::Few,
    keys::{OMAP_PREFIX_BYTES, OmapPrefix, is_header_key, meets_headers_or_segments, omap_of_key, segment_of_key},
    staging::maker_of,
};
use crate::key_value::{KeyChange, KeyValueView, ReadTier, ScanEnd};

/// Entries that are put in order or copied for a scan at most, which happens under the state's lock. Where more wait, they are carried
/// out first.
const PART_ENTRIES_MAX: usize = 1024;
/// Records, or entries in order, looked at under one hold of that lock when they have been carried out. A table is swept in one.
const RETIRED_AT_ONCE: usize = 128;
/// Headers for which room is kept however few come, 1.6 MiB: a batch of new objects. One of removals has several times as many.
const HEADERS_ROOM: usize = 1 << 15;
/// Changes of a record that is searched rather than given entries: those of a new object of 4 MiB, with its log.
const SHORT_RECORD_CHANGES_MAX: usize = 24;

/// What the overlay knows of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Pending {
    Value(Bytes),
    Absent,
    /// The key-value half has the truth.
    Unknown,
}

/// Bytes of a key that lie beside it: all of a header's up to the middle of most names, and all of an omap entry's that a
/// placement group writes.
const NEAR_BYTES: usize = 32;

/// A key that finds its place in the map without a look at other memory, which nearly always means waiting for it: there are
/// thousands of keys, and a dozen are compared to find one. Sorts as its bytes do.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct NearKey {
    /// The first bytes as numbers, with zeros behind a shorter key.
    near: [u64; NEAR_BYTES / 8],
    near_length: usize,
    /// In itself where it is a header's with a name of up to 28 bytes.
    rest: Few<u8, 32>,
}

impl NearKey {
    fn of(key: &[u8]) -> Self {
        let (first, rest) = key.split_at(key.len().min(NEAR_BYTES));
        let mut bytes = [0; NEAR_BYTES];
        bytes[..first.len()].copy_from_slice(first);
        let (words, _) = bytes.as_chunks();
        let near = std::array::from_fn(|index| u64::from_be_bytes(words[index]));
        Self { near, near_length: first.len(), rest: Few::from(rest) }
    }
}

/// Where the newest change of a key is.
#[derive(Debug, Clone, Copy)]
struct Entry {
    sequence: u64,
    offset: usize,
}

/// What is forgotten next of the records that were carried out.
pub(crate) enum Retiring {
    Records,
    Headers,
    Segments,
    Omaps,
    Ordered { from: NearKey },
}

/// A range of keys that were removed together, or what newer ones have left of it.
#[derive(Debug, Clone)]
struct Tombstone {
    sequence: u64,
    end: Bytes,
}

/// The changes of the records that were not carried out.
#[derive(Debug, Default)]
struct Records {
    /// One record after the other, from the oldest that is not forgotten.
    changes: VecDeque<Changes>,
    newest: u64,
    applied_through: u64,
}

impl Records {
    fn changes(&self, sequence: u64) -> &Changes {
        let behind = usize::try_from(self.newest - sequence).expect("memory holds them all");
        &self.changes[self.changes.len() - 1 - behind]
    }

    /// Key and value of an entry that still counts.
    fn change(&self, entry: Entry) -> Option<(&[u8], Option<&[u8]>)> {
        let changes = (entry.sequence > self.applied_through).then(|| self.changes(entry.sequence))?;
        Some(match changes.at(entry.offset) {
            KeyChange::Put { key, value } => (key, Some(value)),
            KeyChange::Delete { key } => (key, None),
            KeyChange::DeleteRange { .. } => unreachable!("ranges are tombstones"),
        })
    }

    /// The changes of the record that has made this object, if it is short and still counts.
    fn of_short_maker(&self, number: u64) -> Option<&Changes> {
        let sequence = maker_of(number);
        let counts = self.applied_through < sequence && sequence <= self.newest;
        counts.then(|| self.changes(sequence)).filter(|changes| changes.count() <= SHORT_RECORD_CHANGES_MAX)
    }

    /// What stands for the entry of such an object's segment.
    fn find_in_maker(&self, number: u64, key: &[u8]) -> Option<Entry> {
        let is_of_key =
            |change| matches!(change, KeyChange::Put { key: its, .. } | KeyChange::Delete { key: its } if its == key);
        let (offset, _) =
            self.of_short_maker(number)?.with_offsets().filter(|(_, change)| is_of_key(*change)).last()?;
        Some(Entry { sequence: maker_of(number), offset })
    }

    /// Tells the entry of a header's key, with this hash, from others. One that counts no longer is of no key.
    fn is_of(&self, hash: u64, key: &[u8]) -> impl Fn(&(u64, Entry)) -> bool {
        move |(its_hash, entry)| *its_hash == hash && self.change(*entry).is_some_and(|(its_key, _)| its_key == key)
    }

    /// Key and value of an entry that still counts, sharing the record's memory.
    fn key_and_value(&self, entry: Entry) -> Option<(Bytes, Option<Bytes>)> {
        let (key, value) = self.change(entry)?;
        let shared = |part| self.changes(entry.sequence).encoded().slice_ref(part);
        Some((shared(key), value.map(shared)))
    }
}

/// The pending part of the metadata.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    records: Records,
    /// With the hashes of their keys, which only the records have.
    headers: HashTable<(u64, Entry)>,
    hasher: RandomState,
    segments: FxHashMap<(u64, u32), Entry>,
    /// Entries of omaps that are not in `ordered` yet, oldest first; fewer than [`PART_ENTRIES_MAX`] for each.
    unordered_omaps: BTreeMap<OmapPrefix, Few<Entry, 2>>,
    /// The entries of all other keys, and those of headers and segments up to `ordered_through` once more.
    ordered: BTreeMap<NearKey, Entry>,
    ordered_through: u64,
    /// By the first key of their ranges.
    tombstones: BTreeMap<Bytes, Tombstone>,
}

impl Overlay {
    /// The key of an omap entry must have been put in order.
    pub fn get(&self, key: &[u8]) -> Pending {
        let entry = if is_header_key(key) {
            let hash = self.hasher.hash_one(key);
            self.headers.find(hash, self.records.is_of(hash, key)).map(|(_, entry)| *entry)
        } else if let Some(segment @ (number, _)) = segment_of_key(key) {
            self.segments.get(&segment).copied().or_else(|| self.records.find_in_maker(number, key))
        } else {
            let is_listed = omap_of_key(key).is_some_and(|omap| self.unordered_omaps.contains_key(omap));
            assert!(!is_listed, "omaps are put in order first");
            self.ordered.get(&NearKey::of(key)).copied()
        };
        match entry.and_then(|entry| self.records.key_and_value(entry)) {
            Some((_, value)) => value.map_or(Pending::Absent, Pending::Value),
            None if self.tombstone_over(key).is_some() => Pending::Absent,
            None => Pending::Unknown,
        }
    }

    /// Whether this segment has an entry.
    pub fn has_segment(&self, segment: (u64, u32)) -> bool {
        self.segments.contains_key(&segment)
    }

    fn tombstone_over(&self, key: &[u8]) -> Option<&Tombstone> {
        let (_, tombstone) = self.tombstones.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        (key < &*tombstone.end).then_some(tombstone)
    }

    /// Takes the changes of the next record on top.
    pub fn add(&mut self, sequence: u64, changes: &Changes) {
        if self.records.changes.is_empty() {
            self.records.applied_through = sequence - 1;
        } else {
            assert_eq!(sequence, self.records.newest + 1, "records come one after the other");
        }
        self.records.newest = sequence;
        self.records.changes.push_back(changes.clone());
        for (offset, change) in changes.with_offsets() {
            match change {
                KeyChange::Put { key, .. } | KeyChange::Delete { key } => self.set(key, Entry { sequence, offset }),
                KeyChange::DeleteRange { begin, end } if begin < end => {
                    assert!(!meets_headers_or_segments(begin, end), "only omap is removed by ranges");
                    self.put_omaps_in_order(begin, end);
                    let [begin, end] = [begin, end].map(|key| changes.encoded().slice_ref(key));
                    self.ordered.extract_if(NearKey::of(&begin)..NearKey::of(&end), |_, _| true).for_each(drop);
                    self.cut_tombstone(&begin);
                    self.cut_tombstone(&end);
                    self.tombstones.extract_if(begin.clone()..end.clone(), |_, _| true).for_each(drop);
                    self.tombstones.insert(begin, Tombstone { sequence, end });
                }
                KeyChange::DeleteRange { .. } => {}
            }
        }
    }

    fn set(&mut self, key: &[u8], entry: Entry) {
        if is_header_key(key) {
            let hash = self.hasher.hash_one(key);
            self.headers.entry(hash, self.records.is_of(hash, key), |(hash, _)| *hash).insert((hash, entry));
        } else if let Some(segment @ (number, _)) = segment_of_key(key) {
            if maker_of(number) != entry.sequence || self.records.of_short_maker(number).is_none() {
                self.segments.insert(segment, entry);
            }
        } else if let Some(omap) = omap_of_key(key) {
            let entries = self.unordered_omaps.entry(*omap).or_default();
            entries.push(entry);
            if entries.len() == PART_ENTRIES_MAX {
                self.put_omap_in_order(*omap);
            }
        } else {
            self.ordered.insert(NearKey::of(key), entry);
        }
    }

    /// The records whose headers and segments are not in order.
    fn unordered(&self) -> RangeInclusive<u64> {
        self.ordered_through.max(self.records.applied_through) + 1..=self.records.newest
    }

    /// Lets [`Self::part`] and [`Self::get`] be asked within this range, until the next record comes.
    pub fn put_in_order(&mut self, begin: &[u8], end: &[u8]) {
        self.put_omaps_in_order(begin, end);
        if meets_headers_or_segments(begin, end) {
            self.put_headers_and_segments_in_order();
        }
    }

    /// The first omap that may have entries in this range, and has some that are not in order.
    fn unordered_omap_in(&self, begin: &[u8], end: &[u8]) -> Option<OmapPrefix> {
        let from = Included(&begin[..begin.len().min(OMAP_PREFIX_BYTES)]);
        let (omap, _) = self.unordered_omaps.range::<[u8], _>((from, Unbounded)).next()?;
        (&omap[..] < end).then_some(*omap)
    }

    fn put_omaps_in_order(&mut self, begin: &[u8], end: &[u8]) {
        while let Some(omap) = self.unordered_omap_in(begin, end) {
            self.put_omap_in_order(omap);
        }
    }

    fn put_omap_in_order(&mut self, omap: OmapPrefix) {
        for entry in self.unordered_omaps.remove(&omap).unwrap_or_default() {
            if let Some((key, _)) = self.records.change(entry) {
                self.ordered.insert(NearKey::of(key), entry);
            }
        }
    }

    fn put_headers_and_segments_in_order(&mut self) {
        for sequence in self.unordered() {
            for (offset, change) in self.records.changes(sequence).with_offsets() {
                if let KeyChange::Put { key, .. } | KeyChange::Delete { key } = change
                    && (is_header_key(key) || segment_of_key(key).is_some())
                {
                    self.ordered.insert(NearKey::of(key), Entry { sequence, offset });
                }
            }
        }
        self.ordered_through = self.records.newest;
    }

    /// Makes two of the tombstone that goes on at this key, if one does.
    fn cut_tombstone(&mut self, key: &Bytes) {
        let before = self.tombstones.range_mut::<[u8], _>((Unbounded, Excluded(&**key))).next_back();
        if let Some((_, tombstone)) = before.filter(|(_, tombstone)| *key < tombstone.end) {
            let rest = tombstone.clone();
            tombstone.end = key.clone();
            self.tombstones.insert(key.clone(), rest);
        }
    }

    /// Forgets the ranges that a record has removed: the key-value half has its changes.
    pub fn retire_tombstones(&mut self, sequence: u64, changes: &Changes) {
        if self.tombstones.is_empty() {
            return;
        }
        for change in changes.iter() {
            if let KeyChange::DeleteRange { begin, end } = change
                && begin < end
            {
                let [begin, end] = [begin, end].map(|key| changes.encoded().slice_ref(key));
                self.tombstones.extract_if(begin..end, |_, tombstone| tombstone.sequence == sequence).for_each(drop);
            }
        }
    }

    /// The key-value half has the changes of the records up to this one, so their entries count no longer. Their tombstones must have
    /// gone, or they would hide what was put behind them.
    pub fn applied(&mut self, through: u64) -> Retiring {
        self.records.applied_through = through;
        Retiring::Records
    }

    /// Forgets a part of what counts no longer, and says what is left to do. That is nearly all entries, so none is searched for.
    pub fn retire(&mut self, what: Retiring) -> Option<Retiring> {
        let Records { changes, newest, applied_through } = &mut self.records;
        let counts = |entry: &Entry| entry.sequence > *applied_through;
        match what {
            Retiring::Records => {
                let due = changes.len() - usize::try_from(*newest - *applied_through).expect("memory holds them all");
                changes.drain(..due.min(RETIRED_AT_ONCE));
                Some(if due > RETIRED_AT_ONCE { Retiring::Records } else { Retiring::Headers })
            }
            Retiring::Headers => {
                let room = HEADERS_ROOM.max(2 * self.headers.len());
                self.headers.retain(|(_, entry)| counts(entry));
                self.headers.shrink_to(room, |(hash, _)| *hash);
                Some(Retiring::Segments)
            }
            Retiring::Segments => {
                self.segments.retain(|_, entry| counts(entry));
                Some(Retiring::Omaps)
            }
            Retiring::Omaps => {
                self.unordered_omaps.retain(|_, entries| {
                    entries.retain(|entry| counts(entry));
                    !entries.is_empty()
                });
                Some(Retiring::Ordered { from: NearKey::default() })
            }
            Retiring::Ordered { from } => {
                let next = self.ordered.range(&from..).nth(RETIRED_AT_ONCE).map(|(next, _)| next.clone());
                let range = (Included(from), next.clone().map_or(Unbounded, Excluded));
                self.ordered.extract_if(range, |_, entry| !counts(entry)).for_each(drop);
                next.map(|from| Retiring::Ordered { from })
            }
        }
    }

    /// Whether a change by this record need not be carried out, since a later one up to `through` removes a range with all of it.
    pub fn is_removed_later(&self, sequence: u64, through: u64, change: KeyChange<&[u8]>) -> bool {
        let tombstone = match change {
            KeyChange::Put { key, .. } | KeyChange::Delete { key } => self.tombstone_over(key),
            KeyChange::DeleteRange { begin, end } => {
                self.tombstone_over(begin).filter(|tombstone| end <= tombstone.end)
            }
        };
        tombstone.is_some_and(|tombstone| tombstone.sequence > sequence && tombstone.sequence <= through)
    }

    /// Whether a range has more entries than should be copied, or needs more to be put in order.
    pub fn is_crowded(&self, begin: &Bytes, end: &Bytes) -> bool {
        if begin >= end {
            return false;
        }
        let unordered =
            self.unordered().take(PART_ENTRIES_MAX + 1).map(|sequence| self.records.changes(sequence).count());
        (meets_headers_or_segments(begin, end) && unordered.sum::<usize>() > PART_ENTRIES_MAX)
            || self.ordered.range(NearKey::of(begin)..NearKey::of(end)).nth(PART_ENTRIES_MAX).is_some()
    }

    /// A copy of what lies in a range, to be merged with a view taken at the same moment.
    pub fn part(&self, begin: &Bytes, end: &Bytes) -> OverlayPart {
        if begin >= end {
            return OverlayPart::default();
        }
        let is_in_order = self.unordered().is_empty() || !meets_headers_or_segments(begin, end);
        assert!(is_in_order && self.unordered_omap_in(begin, end).is_none(), "they are put in order first");
        let entries = self.ordered.range(NearKey::of(begin)..NearKey::of(end));
        let first = self.tombstone_over(begin).map(|tombstone| (begin.clone(), tombstone.end.clone()));
        let others = self.tombstones.range::<Bytes, _>((Excluded(begin), Excluded(end)));
        let others = others.map(|(begin, tombstone)| (begin.clone(), tombstone.end.clone()));
        OverlayPart {
            entries: entries.filter_map(|(_, entry)| self.records.key_and_value(*entry)).collect(),
            tombstones: first.into_iter().chain(others).collect(),
        }
    }
}

/// What the overlay had in a range at one moment.
#[derive(Debug, Default)]
pub(crate) struct OverlayPart {
    entries: Vec<(Bytes, Option<Bytes>)>,
    /// First key removed and first key kept, in key order.
    tombstones: Vec<(Bytes, Bytes)>,
}

/// Takes a key and a value; `false` ends the scan.
type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> Result<bool> + 'a;

impl OverlayPart {
    /// Visits keys and values of overlay and view together, in key order, until `visit` says `false`.
    pub fn scan(
        self,
        view: &dyn KeyValueView,
        begin: &[u8],
        end: &[u8],
        tier: ReadTier,
        visit: &mut Visit<'_>,
    ) -> Result<ScanEnd> {
        let mut pending = self.entries.into_iter().peekable();
        let mut tombstones = self.tombstones.iter().peekable();
        let mut outcome = Ok(true);
        let scanned = view.scan(begin, end, tier, &mut |key, value| {
            while let Some((own, value)) = pending.next_if(|(own, _)| &**own < key) {
                if let Some(value) = value {
                    outcome = visit(&own, &value);
                    if outcome != Ok(true) {
                        return false;
                    }
                }
            }
            outcome = match pending.next_if(|(own, _)| &**own == key) {
                Some((own, Some(value))) => visit(&own, &value),
                Some((_, None)) => Ok(true),
                None => {
                    while tombstones.next_if(|(_, end)| &**end <= key).is_some() {}
                    let is_removed = tombstones.peek().is_some_and(|(begin, _)| &**begin <= key);
                    if is_removed { Ok(true) } else { visit(key, value) }
                }
            };
            outcome == Ok(true)
        })?;
        if scanned == ScanEnd::NotInMemory {
            return Ok(ScanEnd::NotInMemory);
        }
        while outcome == Ok(true)
            && let Some((own, value)) = pending.next()
        {
            if let Some(value) = value {
                outcome = visit(&own, &value);
            }
        }
        outcome.map(|_| ScanEnd::Done)
    }
}

#[cfg(test)]
mod tests {
    use types::{Seed, SeededRandom};

    use super::*;
    use crate::{
        disk::keys::{omap_key, omap_range, prefix_range, segment_key},
        key_value::{KeyValue, Lookup, MemoryKeyValue, batch_of},
    };

    /// Says in how many steps of the entries in order.
    fn retire(overlay: &mut Overlay, through: u64) -> usize {
        let (mut next, mut steps) = (Some(overlay.applied(through)), 0);
        while let Some(what) = next {
            steps += usize::from(matches!(what, Retiring::Ordered { .. }));
            next = overlay.retire(what);
        }
        steps
    }

    fn key(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    fn put(text: &'static str, value: &'static str) -> KeyChange {
        KeyChange::Put { key: key(text), value: key(value) }
    }

    fn scan(overlay: &Overlay, stored: &MemoryKeyValue, count_max: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut found = Vec::new();
        let (begin, end) = (key("a"), key("z"));
        let part = overlay.part(&begin, &end);
        let end = part.scan(&*stored.view(), &begin, &end, ReadTier::Disk, &mut |key, value| {
            found.push((key.to_vec(), value.to_vec()));
            Ok(found.len() < count_max)
        });
        assert_eq!(end, Ok(ScanEnd::Done));
        found
    }

    #[test]
    fn a_scan_sees_pending_changes_over_stored_ones() {
        let stored = MemoryKeyValue::new();
        stored.write(&batch_of(&[put("b", "old"), put("c", "old"), put("d", "old"), put("f", "old")])).expect("write");
        let mut overlay = Overlay::default();
        let changes = [put("b", "gone"), KeyChange::DeleteRange { begin: key("b"), end: key("e") }, put("c", "new")];
        overlay.add(1, &Changes::of(&changes));
        overlay.add(2, &Changes::of(&[put("a", "new"), KeyChange::Delete { key: key("f") }, put("g", "new")]));
        let text = |pairs: &[(&str, &str)]| -> Vec<_> {
            pairs.iter().map(|(key, value)| (key.as_bytes().to_vec(), value.as_bytes().to_vec())).collect()
        };
        assert_eq!(scan(&overlay, &stored, 9), text(&[("a", "new"), ("c", "new"), ("g", "new")]));
        assert_eq!(scan(&overlay, &stored, 2), text(&[("a", "new"), ("c", "new")]));
        assert_eq!(overlay.get(&key("b")), Pending::Absent);
        assert_eq!(overlay.get(&key("f")), Pending::Absent);
        assert_eq!(overlay.get(&key("h")), Pending::Unknown);
        stored.write(&batch_of(&changes)).expect("write");
        overlay.retire_tombstones(1, &Changes::of(&changes));
        assert_eq!(retire(&mut overlay, 1), 1);
        assert_eq!(overlay.get(&key("c")), Pending::Unknown);
        assert_eq!(scan(&overlay, &stored, 9), text(&[("a", "new"), ("c", "new"), ("g", "new")]));
    }

    #[test]
    fn entries_are_retired_some_at_a_time_and_none_is_passed_over() {
        let mut overlay = Overlay::default();
        for (sequence, first) in [(1, 0), (2, 1)] {
            let numbers = (first..3 * RETIRED_AT_ONCE).step_by(2);
            let changes = numbers.map(|number| KeyChange::Delete { key: number.to_be_bytes().to_vec().into() });
            overlay.add(sequence, &Changes::of(&changes.collect::<Vec<_>>()));
        }
        assert_eq!(retire(&mut overlay, 1), 3);
        assert!(overlay.ordered.values().map(|entry| entry.sequence).eq([2; 3 * RETIRED_AT_ONCE / 2]));
    }

    /// The store's own tests never look between two steps of retiring; its threads do.
    #[test]
    fn lookups_and_scans_see_the_newest_between_any_two_steps() {
        let names: Vec<Bytes> = (0..300)
            .map(|number| {
                [omap_key(number % 7, &number.to_le_bytes()), format!("O{number}").into(), segment_key(number, 0)]
            })
            .flat_map(<[Bytes; 3]>::into_iter)
            .collect();
        let (begin, end) = (key("A"), key("Z"));
        tests_kit::for_each_seed(0..20, |Seed(seed)| {
            let mut random = SeededRandom::new(Seed(seed));
            let (mut overlay, stored, model) = (Overlay::default(), MemoryKeyValue::new(), MemoryKeyValue::new());
            let (mut waiting, mut sequence, mut retiring) = (VecDeque::new(), 70, None);
            for step in 0..2000 {
                let name = names[usize::try_from(random.below(900)).expect("an index")].clone();
                match random.below(if retiring.is_some() { 8 } else { 400 }) {
                    0 if retiring.is_some() => retiring = retiring.and_then(|what| overlay.retire(what)),
                    0 => {
                        for (sequence, change) in waiting.drain(..waiting.len() / 4 * 3) {
                            let change = [change];
                            stored.apply(&change);
                            overlay.retire_tombstones(sequence, &Changes::of(&change));
                        }
                        retiring = (sequence > 70).then(|| overlay.applied(sequence - waiting.len() as u64));
                    }
                    1 => {
                        overlay.put_in_order(&begin, &end);
                        let mut found = Vec::new();
                        let visit = &mut |key: &[u8], value: &[u8]| {
                            found.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
                            Ok(true)
                        };
                        let part = overlay.part(&begin, &end);
                        part.scan(&*stored.view(), &begin, &end, ReadTier::Disk, visit).expect("scan");
                        assert!(found == model.content(), "seed {seed}, step {step}");
                    }
                    _ => {
                        // So rarely that changes of omaps are listed for long, and some are never put in order.
                        let looks = omap_of_key(&name).is_none() || random.chance(1, 20);
                        if looks && omap_of_key(&name).is_some() {
                            overlay.put_in_order(&name, &prefix_range(&name).1);
                        }
                        let found = || match overlay.get(&name) {
                            Pending::Value(value) => Ok(Lookup::Found(value)),
                            Pending::Absent => Ok(Lookup::Absent),
                            Pending::Unknown => stored.get(&name, ReadTier::Disk),
                        };
                        assert!(!looks || found() == model.get(&name, ReadTier::Disk), "seed {seed}, step {step}");
                        let change = [match (random.below(30), omap_of_key(&name)) {
                            (0, Some(omap)) => KeyChange::DeleteRange { end: prefix_range(omap).1, begin: name },
                            (..10, _) => KeyChange::Delete { key: name },
                            _ => KeyChange::Put { key: name, value: step.to_string().into() },
                        }];
                        sequence += 1;
                        overlay.add(sequence, &Changes::of(&change));
                        model.apply(&change);
                        waiting.extend(change.map(|change| (sequence, change)));
                    }
                }
            }
            retire(&mut overlay, sequence);
            assert_eq!([overlay.headers.len(), overlay.segments.len(), overlay.ordered.len()], [0; 3]);
            assert!(overlay.unordered_omaps.is_empty());
        });
    }

    #[test]
    fn whoever_reads_an_omap_puts_only_that_one_in_order_and_never_much() {
        let mut overlay = Overlay::default();
        for sequence in 1..=3000u64 {
            let delete = |omap| KeyChange::Delete { key: omap_key(omap, &sequence.to_be_bytes()) };
            overlay.add(sequence, &Changes::of(&[1, 2, 3].map(delete)));
        }
        let (begin, end) = omap_range(2);
        overlay.put_in_order(&begin, &end);
        assert_eq!(overlay.part(&begin, &end).entries.len(), 3000);
        assert!(overlay.unordered_omaps.values().map(Few::len).eq([3000 % PART_ENTRIES_MAX; 2]));
    }

    #[test]
    fn keys_sort_as_their_bytes_do() {
        let whole = [7; NEAR_BYTES];
        let keys = [&b""[..], b"\0", b"\0\0", b"a", b"a\0", b"a\0b", b"b", &whole, &[&whole[..], &[0]].concat(), &[8]];
        for (one, another) in keys.iter().flat_map(|one| keys.iter().map(move |another| (one, another))) {
            assert_eq!(NearKey::of(one).cmp(&NearKey::of(another)), one.cmp(another), "{one:?} and {another:?}");
        }
    }

    #[test]
    fn segments_of_a_new_object_are_found_with_or_without_entries() {
        for (count, entries) in
            [(SHORT_RECORD_CHANGES_MAX, 0), (SHORT_RECORD_CHANGES_MAX + 1, SHORT_RECORD_CHANGES_MAX)]
        {
            let number = 5 << 16 | 3;
            assert_eq!(maker_of(number), 5);
            let put = |index, value| KeyChange::Put { key: segment_key(number, index), value: key(value) };
            let found = |overlay: &Overlay| [0, 1, 2, 99].map(|index| overlay.get(&segment_key(number, index)));
            let (value, unknown) = (|text| Pending::Value(key(text)), || Pending::Unknown);
            let mut overlay = Overlay::default();
            overlay.add(4, &Changes::default());
            assert_eq!(found(&overlay), [(); 4].map(|()| unknown()));
            let made = (0..).map(|index| put(index, "made")).take(count - 1).chain([put(1, "twice")]);
            overlay.add(5, &Changes::of(&made.collect::<Vec<_>>()));
            assert_eq!(overlay.segments.len(), entries);
            overlay.add(6, &Changes::of(&[KeyChange::Delete { key: segment_key(number, 2) }]));
            retire(&mut overlay, 4);
            assert_eq!(found(&overlay), [value("made"), value("twice"), Pending::Absent, unknown()]);
            retire(&mut overlay, 5);
            assert_eq!(found(&overlay), [unknown(), unknown(), Pending::Absent, unknown()]);
        }
    }

    #[test]
    fn a_value_replaced_before_its_record_was_carried_out_stays() {
        for name in [key("a"), key("Object"), segment_key(7, 1)] {
            let mut overlay = Overlay::default();
            let put = |value| KeyChange::Put { key: name.clone(), value: key(value) };
            overlay.add(1, &Changes::of(&[put("1")]));
            overlay.add(2, &Changes::of(&[put("replaced"), put("2")]));
            retire(&mut overlay, 1);
            assert_eq!(overlay.get(&name), Pending::Value(key("2")));
            overlay.add(3, &Changes::of(&[KeyChange::Delete { key: name.clone() }]));
            retire(&mut overlay, 2);
            assert_eq!(overlay.get(&name), Pending::Absent);
            retire(&mut overlay, 3);
            assert_eq!((overlay.get(&name), overlay.records.changes.len()), (Pending::Unknown, 0));
        }
    }
}
