//! Metadata that is submitted but not yet in the key-value half: what reads must see first.
//!
//! Invariants
//! 1. An entry holds the newest value of its key, and the sequence of the record that set it. It goes when that
//!    record is carried out; if a newer one has replaced it meanwhile, it stays.
//! 2. Tombstones do not overlap: each key is in none or in the newest that removed it.
//! 3. An entry inside the range of a tombstone is newer than the tombstone.
//! 4. The record of every entry is in `records`.
//!
//! Entries only say where in which record their change is: replacing or forgetting one touches no other memory (decision 0143).

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound::{Excluded, Included, Unbounded},
};

use bytes::Bytes;
use rustc_hash::FxHashMap;
use types::Result;

use super::{changes::Changes, few::Few, keys::segment_of_key};
use crate::key_value::{KeyChange, KeyValueView, ReadTier, ScanEnd};

/// Entries of a range that are copied for a scan at most; some ten microseconds under the state's lock. Where more wait, they
/// are carried out first.
const PART_ENTRIES_MAX: usize = 1024;
/// Entries looked at under one hold of that lock when records have been carried out.
const RETIRED_AT_ONCE: usize = 128;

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
struct NearKey {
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
        Self { near, near_length: first.len(), rest: Few::from_slice(rest) }
    }
}

/// Where the newest change of a key is.
#[derive(Debug, Clone, Copy)]
struct Entry {
    sequence: u64,
    offset: usize,
}

/// How far the entries of records that were carried out are forgotten.
pub(crate) struct Retiring {
    through: u64,
    from: NearKey,
}

impl Retiring {
    /// None yet of the records up to this one.
    pub fn through(sequence: u64) -> Self {
        Self { through: sequence, from: NearKey::default() }
    }
}

/// A range of keys that were removed together, or what newer ones have left of it.
#[derive(Debug, Clone)]
struct Tombstone {
    sequence: u64,
    end: Bytes,
}

/// The pending part of the metadata.
#[derive(Debug, Default)]
pub(crate) struct Overlay {
    /// With their sequences, ascending.
    records: VecDeque<(u64, Changes)>,
    entries: BTreeMap<NearKey, Entry>,
    /// The entries of segments, where they need no order. No range of them is ever removed.
    segments: Option<FxHashMap<(u64, u32), Entry>>,
    /// By the first key of their ranges.
    tombstones: BTreeMap<Bytes, Tombstone>,
}

impl Overlay {
    /// One whose parts have no segments; in return it takes theirs with less work.
    pub fn without_scans_of_segments() -> Self {
        Self { segments: Some(FxHashMap::default()), ..Self::default() }
    }

    pub fn get(&self, key: &[u8]) -> Pending {
        let entry = match self.segments.as_ref().zip(segment_of_key(key)) {
            Some((segments, segment)) => segments.get(&segment),
            None => self.entries.get(&NearKey::of(key)),
        };
        match entry {
            Some(entry) => self.key_and_value(*entry).1.map_or(Pending::Absent, Pending::Value),
            None if self.tombstone_over(key).is_some() => Pending::Absent,
            None => Pending::Unknown,
        }
    }

    /// Whether this segment is among those that need no order.
    pub fn has_segment(&self, segment: (u64, u32)) -> bool {
        self.segments.as_ref().is_some_and(|segments| segments.contains_key(&segment))
    }

    fn key_and_value(&self, entry: Entry) -> (Bytes, Option<Bytes>) {
        let found = self.records.binary_search_by_key(&entry.sequence, |(sequence, _)| *sequence);
        let (_, changes) = &self.records[found.expect("a record goes after its entries")];
        let shared = |part| changes.encoded().slice_ref(part);
        match changes.at(entry.offset) {
            KeyChange::Put { key, value } => (shared(key), Some(shared(value))),
            KeyChange::Delete { key } => (shared(key), None),
            KeyChange::DeleteRange { .. } => unreachable!("ranges are tombstones"),
        }
    }

    fn tombstone_over(&self, key: &[u8]) -> Option<&Tombstone> {
        let (_, tombstone) = self.tombstones.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        (key < &*tombstone.end).then_some(tombstone)
    }

    /// Takes the changes of the next record on top.
    pub fn add(&mut self, sequence: u64, changes: &Changes) {
        self.records.push_back((sequence, changes.clone()));
        for (offset, change) in changes.with_offsets() {
            match change {
                KeyChange::Put { key, .. } | KeyChange::Delete { key } => {
                    let entry = Entry { sequence, offset };
                    match self.segments.as_mut().zip(segment_of_key(key)) {
                        Some((segments, segment)) => segments.insert(segment, entry),
                        None => self.entries.insert(NearKey::of(key), entry),
                    };
                }
                KeyChange::DeleteRange { begin, end } if begin < end => {
                    let [begin, end] = [begin, end].map(|key| changes.encoded().slice_ref(key));
                    self.entries.extract_if(NearKey::of(&begin)..NearKey::of(&end), |_, _| true).for_each(drop);
                    self.cut_tombstone(&begin);
                    self.cut_tombstone(&end);
                    self.tombstones.extract_if(begin.clone()..end.clone(), |_, _| true).for_each(drop);
                    self.tombstones.insert(begin, Tombstone { sequence, end });
                }
                KeyChange::DeleteRange { .. } => {}
            }
        }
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

    /// Forgets some entries of records that were carried out, at last the records, and says what is left to do. That is nearly all
    /// entries, so none is searched for. The tombstones of these records go first, or they would hide what was put behind them.
    pub fn retire(&mut self, Retiring { through, from }: Retiring) -> Option<Retiring> {
        let next = self.entries.range(&from..).nth(RETIRED_AT_ONCE).map(|(next, _)| next.clone());
        let range = (Included(from), next.clone().map_or(Unbounded, Excluded));
        self.entries.extract_if(range, |_, entry| entry.sequence <= through).for_each(drop);
        if next.is_none() {
            self.segments.iter_mut().for_each(|segments| segments.retain(|_, entry| entry.sequence > through));
            self.records.drain(..self.records.partition_point(|(sequence, _)| *sequence <= through));
        }
        next.map(|from| Retiring { through, from })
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

    /// Whether a range has more entries than should be copied.
    pub fn is_crowded(&self, begin: &Bytes, end: &Bytes) -> bool {
        begin < end && self.entries.range(NearKey::of(begin)..NearKey::of(end)).nth(PART_ENTRIES_MAX).is_some()
    }

    /// A copy of what lies in a range, to be merged with a view taken at the same moment.
    pub fn part(&self, begin: &Bytes, end: &Bytes) -> OverlayPart {
        if begin >= end {
            return OverlayPart::default();
        }
        let entries = self.entries.range(NearKey::of(begin)..NearKey::of(end));
        let first = self.tombstone_over(begin).map(|tombstone| (begin.clone(), tombstone.end.clone()));
        let others = self.tombstones.range::<Bytes, _>((Excluded(begin), Excluded(end)));
        let others = others.map(|(begin, tombstone)| (begin.clone(), tombstone.end.clone()));
        OverlayPart {
            entries: entries.map(|(_, entry)| self.key_and_value(*entry)).collect(),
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
    use super::*;
    use crate::{
        disk::keys::segment_key,
        key_value::{KeyValue, MemoryKeyValue, batch_of},
    };

    /// Says in how many steps.
    fn retire(overlay: &mut Overlay, through: u64) -> usize {
        std::iter::successors(Some(NearKey::default()), |from| {
            overlay.retire(Retiring { through, from: from.clone() }).map(|rest| rest.from)
        })
        .count()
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
        assert!(overlay.entries.values().map(|entry| entry.sequence).eq([2; 3 * RETIRED_AT_ONCE / 2]));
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
    fn a_value_replaced_before_its_record_was_carried_out_stays() {
        for name in [key("a"), segment_key(7, 1)] {
            let mut overlay = Overlay::without_scans_of_segments();
            let put = |value| KeyChange::Put { key: name.clone(), value: key(value) };
            overlay.add(1, &Changes::of(&[put("1")]));
            overlay.add(2, &Changes::of(&[put("replaced"), put("2")]));
            retire(&mut overlay, 1);
            assert_eq!(overlay.get(&name), Pending::Value(key("2")));
            overlay.add(3, &Changes::of(&[KeyChange::Delete { key: name.clone() }]));
            retire(&mut overlay, 2);
            assert_eq!(overlay.get(&name), Pending::Absent);
            retire(&mut overlay, 3);
            assert_eq!((overlay.get(&name), overlay.records.len()), (Pending::Unknown, 0));
        }
    }
}
