//! The changes of a volume with snapshots that its index does not have yet (decision 0633). Since release 6.
//!
//! A snapshot clones each index leaf that changes after it. Checkpoints therefore append to the change log, and reach
//! the leaves only when it is full. The volume and each snapshot are their index with their log applied.
//!
//! ```text
//! log:    record...     (at least one; the first has no changes)
//! record: 0 length of the rest (u32, little-endian) | 4 a journal batch whose sequence number is the generation
//! ```
//!
//! Invariant: within one generation the log only grows, and the index changes only in keys that the log or the journal
//! overrides.

use std::{collections::BTreeMap, ops::Bound};

use types::{Error, Result};

use crate::format::{self, Change, Entries};

/// The objects in the metadata pool that each hold the whole log.
pub const NAMES: [&str; 2] = ["changes.0", "changes.1"];
/// The resident key that says that the log exists. An MDS before release 6 refuses a volume with this key.
pub const MARKER_KEY: &[u8] = b"md";
/// A scan of this prefix, which no stored key has, returns [`ChangeLog::describe`].
pub const SCAN_PREFIX: &[u8] = b"z";
/// Bytes in the log.
pub const BYTES_MAX: u64 = 4 << 20;
/// A record takes no further change at this size. With one more value it still fits the deletion reserve.
const RECORD_BYTES: usize = 128 << 10;
/// The bytes of changed values at which a page of a scan ends.
const PAGE_BYTES: usize = 1 << 20;

/// The newest change of each key in a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangeLog {
    /// Starts at a random number, and increases whenever the log is emptied; `None` if there is no log.
    generation: Option<u64>,
    changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    bytes: u64,
}

fn encode_record(generation: u64, changes: &[Change]) -> Vec<u8> {
    let batch = format::encode_batch(generation, changes);
    let length = u32::try_from(batch.len()).expect("a record has less than a megabyte");
    [&length.to_le_bytes(), batch.as_slice()].concat()
}

impl ChangeLog {
    /// The stored form of a log without changes.
    pub fn encode_empty(generation: u64) -> Vec<u8> {
        encode_record(generation, &[])
    }

    /// Decodes a stored log.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let mut log = Self::default();
        log.append(bytes).map(|()| log)
    }

    /// Takes in one or more stored records.
    pub fn append(&mut self, mut records: &[u8]) -> Result<()> {
        let cut = || Error::damaged("the change log ends within a record");
        self.bytes += records.len() as u64;
        loop {
            let (length, rest) = records.split_first_chunk().ok_or_else(cut)?;
            let (batch, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or_else(cut)?;
            let (generation, changes) = format::decode_batch(batch)?;
            if *self.generation.get_or_insert(generation) != generation {
                return Err(Error::damaged("the change log has records of two generations"));
            }
            self.changes.extend(changes);
            if rest.is_empty() {
                return Ok(());
            }
            records = rest;
        }
    }

    /// The records that add the changes, or `None` if the log does not exist or would exceed `bytes_max`.
    pub fn plan_append(&self, changes: &[Change], bytes_max: u64) -> Option<Vec<Vec<u8>>> {
        let (generation, mut size) = (self.generation?, 0);
        let ends_record = |(key, value): &Change| {
            size = if size >= RECORD_BYTES { 0 } else { size } + key.len() + value.as_ref().map_or(0, Vec::len) + 8;
            size >= RECORD_BYTES
        };
        let records: Vec<_> =
            changes.split_inclusive(ends_record).map(|part| encode_record(generation, part)).collect();
        let added: usize = records.iter().map(Vec::len).sum();
        (self.bytes + added as u64 <= bytes_max.min(BYTES_MAX)).then_some(records)
    }

    /// Whether the log was read from an object.
    pub fn exists(&self) -> bool {
        self.generation.is_some()
    }

    /// The number that orders the logs of one index.
    pub fn generation(&self) -> Option<u64> {
        self.generation
    }

    /// Whether the log has no changes.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// The size of the stored form.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The value of a key, or `None` if the index has it.
    pub fn get(&self, key: &[u8]) -> Option<&Option<Vec<u8>>> {
        self.changes.get(key)
    }

    /// All changes together with `newer` ones, in key order.
    pub fn merged_with(&self, newer: &[Change]) -> Vec<Change> {
        let mut all = self.changes.clone();
        all.extend(newer.iter().cloned());
        all.into_iter().collect()
    }

    /// Applies the log to the result of a scan of the index: its entries, and the first key that they do not cover.
    pub fn overlay(
        &self,
        prefix: &[u8],
        from: &[u8],
        limit: u32,
        (entries, mut next): (Entries, Option<Vec<u8>>),
    ) -> (Entries, Option<Vec<u8>>) {
        if self.is_empty() {
            return (entries, next);
        }
        let (mut page, mut added, mut bytes) = (BTreeMap::from_iter(entries), 0, 0);
        for (key, value) in self.changes.range::<[u8], _>((Bound::Included(from.max(prefix)), Bound::Unbounded)) {
            if !key.starts_with(prefix) || next.as_ref().is_some_and(|next| key >= next) {
                break;
            }
            if added == limit || bytes >= PAGE_BYTES {
                page.retain(|other, _| other < key);
                next = Some(key.clone());
                break;
            }
            match value {
                Some(value) => {
                    (added, bytes) = (added + 1, bytes + value.len());
                    page.insert(key.clone(), value.clone())
                }
                None => page.remove(key),
            };
        }
        let mut page = page.into_iter();
        let entries = page.by_ref().take(limit as usize).collect();
        (entries, page.next().map(|(key, _)| key).or(next))
    }

    /// One entry whose value is the encoded generation and changes, or none if there is no log.
    pub fn describe(&self) -> Entries {
        let entry = |generation| (SCAN_PREFIX.to_vec(), format::encode(&(generation, self.merged_with(&[]))));
        Vec::from_iter(self.generation.map(entry))
    }
}

#[cfg(test)]
mod tests {
    use types::SeededRandom;

    use super::*;

    #[test]
    fn the_stored_bytes_are_fixed_and_damage_is_detected() {
        let changes = [(b"a".to_vec(), Some(b"v".to_vec())), (b"b".to_vec(), None)];
        let mut bytes = ChangeLog::encode_empty(7);
        let log = ChangeLog::decode(&bytes).unwrap();
        assert_eq!(log.plan_append(&changes, 29), None);
        bytes.extend(log.plan_append(&changes, 30).unwrap().concat());
        assert_eq!(
            bytes,
            b"\x07\0\0\0\x01\x07\0\xe2\x25\xc2\xb1\x0f\0\0\0\x01\x07\x02\x01a\x01\x01v\x01b\0\x5b\x7c\x29\x69"
        );
        assert_eq!(ChangeLog::decode(&bytes).unwrap().merged_with(&[]), changes);
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(ChangeLog::decode(&damaged).is_err(), "byte {at}");
        }
        assert!(ChangeLog::decode(&[]).is_err() && ChangeLog::decode(&bytes[..29]).is_err());
    }

    #[test]
    fn the_pages_of_a_scan_show_the_index_with_the_changes() {
        tests_kit::for_each_seed(1..2, |seed| {
            let mut random = SeededRandom::new(seed);
            for limit in (1..6).cycle().take(300) {
                let (mut index, mut log, mut expected) = (Entries::new(), ChangeLog::default(), Entries::new());
                for key in (0..3).flat_map(|prefix| (0..20).map(move |number| vec![prefix, number])) {
                    let mut value = random.chance(1, 2).then(|| vec![1]);
                    index.extend(value.clone().filter(|_| key[0] == 1).map(|value| (key.clone(), value)));
                    if random.chance(1, 2) {
                        value = random.chance(1, 2).then(|| vec![2]);
                        log.changes.insert(key.clone(), value.clone());
                    }
                    expected.extend(value.filter(|_| key[0] == 1).map(|value| (key, value)));
                }
                let (mut found, mut next) = (Entries::new(), Some(Vec::new()));
                while let Some(from) = next {
                    let mut stored = index.iter().filter(|(key, _)| *key >= from).cloned();
                    let page = (stored.by_ref().take(limit as usize).collect(), stored.next().map(|(key, _)| key));
                    let (entries, after) = log.overlay(&[1], &from, limit, page);
                    assert!(entries.len() <= limit as usize);
                    found.extend(entries);
                    next = after;
                }
                assert_eq!(found, expected);
            }
        });
    }
}
