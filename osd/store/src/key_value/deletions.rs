//! The decisions of the deletion policy: which ranges a batch deletes, and when the database is flushed or compacted
//! because of deletions (decision 0611). `rocks/upkeep.rs` carries them out.

use std::{collections::BTreeMap, time::Duration};

use super::{KeyChange, KeyValueUsage};

/// Fewer deleted bytes than this are left to RocksDB, unless space is short.
const DELETED_BYTES_MIN: u64 = 4 << 20;
/// A pass may rewrite the whole database, so the deleted bytes must be one part in this many of its size.
const DATABASE_SHARE: u64 = 4;
/// The pause after a compaction, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 4;
/// The least time between two passes, and the longest wait of a range tombstone for its flush.
const INTERVAL: Duration = Duration::from_secs(30);
/// The least time between two passes while space is short.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);
/// Skipping this many dead entries takes about as long as the smallest flush.
const SKIPPED_MIN: u64 = 100_000;
/// A scan is slow if it passes more tombstones than this, plus two for each entry that it returns.
const SCAN_TOMBSTONES_MAX: u64 = 32;
/// Passing this many tombstones takes about as long as the smallest compaction.
const PASSED_TOMBSTONES_MIN: u64 = 50_000;
/// The bytes of tables that a compaction rewrites in about the time in which a scan passes a tombstone and its value.
const BYTES_PER_TOMBSTONE: u64 = 16;

type Range<'a> = (&'a [u8], &'a [u8]);

/// Divides a batch into disjoint ranges to delete first, and the changes of single keys that remain after them.
pub(super) fn separate_ranges<'a>(changes: &[KeyChange<&'a [u8]>]) -> (Vec<Range<'a>>, Vec<KeyChange<&'a [u8]>>) {
    let (mut ranges, mut keys) = (BTreeMap::<&[u8], &[u8]>::new(), Vec::new());
    for change in changes.iter().rev() {
        match *change {
            KeyChange::Put { key, .. } | KeyChange::Delete { key } => {
                if ranges.range::<&[u8], _>(..=key).next_back().is_none_or(|(_, end)| *end <= key) {
                    keys.push(*change);
                }
            }
            KeyChange::DeleteRange { mut begin, mut end } if begin < end => {
                while let Some((&first, &last)) = ranges.range::<&[u8], _>(..=end).next_back()
                    && last >= begin
                {
                    ranges.remove(first);
                    (begin, end) = (begin.min(first), end.max(last));
                }
                ranges.insert(begin, end);
            }
            KeyChange::DeleteRange { .. } => {}
        }
    }
    keys.reverse();
    (ranges.into_iter().collect(), keys)
}

/// The scans that tombstones have slowed since the last compaction for such scans.
#[derive(Debug, Clone, Default)]
pub(super) struct SlowScans {
    pub tombstones: u64,
    /// The first and the last key of one scan. Each scan is chosen in proportion to its tombstones.
    pub sample: Option<(Vec<u8>, Vec<u8>)>,
}

impl SlowScans {
    pub fn is_slow(tombstones: u64, entries: u64) -> bool {
        tombstones > SCAN_TOMBSTONES_MAX + 2 * entries
    }

    pub fn add(&mut self, (first, last): Range<'_>, tombstones: u64) {
        if self.tombstones % PASSED_TOMBSTONES_MIN + tombstones >= PASSED_TOMBSTONES_MIN {
            self.sample = Some((first.to_vec(), last.to_vec()));
        }
        self.tombstones += tombstones;
    }
}

/// What the database reports at one moment. The totals count from its opening.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Statistics {
    pub used_bytes: u64,
    pub free_bytes: u64,
    /// The mean size of an entry in the tables.
    pub entry_bytes: u64,
    /// Tombstones in the tables.
    pub stored_deletions: u64,
    pub buffered_deletions: u64,
    pub buffered_entries: u64,
    /// The total of the dead entries that scans have passed.
    pub skipped: u64,
    /// The total of the range tombstones.
    pub range_tombstones: u64,
    /// The total of the bytes in deleted ranges.
    pub range_bytes: u64,
    /// See [`SlowScans`].
    pub passed_tombstones: u64,
    /// The bytes of tables that a compaction of the sampled slow scan's range may rewrite.
    pub sample_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Flush,
    /// Compact the part that starts at this key, and then call [`Policy::note_compacted`].
    Compact(Vec<u8>),
    /// Compact the range of the sampled slow scan, forget the slow scans, and then call [`Policy::pause`].
    CompactSample,
    /// A compaction is due, but needs this much free space.
    LacksSpace(u64),
}

#[derive(Debug, Default)]
pub(super) struct Policy {
    /// The statistics at the last flush, and at the start of the last pass.
    flushed: Statistics,
    compacted: Statistics,
    flushed_at: Duration,
    compacted_at: Duration,
    paused_until: Duration,
    /// Where the running pass continues, and the live bytes that it expects.
    pass: Option<(Vec<u8>, u64)>,
}

impl Policy {
    /// `sharers` is the number of databases on the file system. They tend to compact together.
    pub fn plan(&mut self, now: Duration, found: &Statistics, sharers: u32) -> Option<Step> {
        let compaction = self.plan_compaction(now, found, sharers);
        if matches!(compaction, Some(Step::Compact(_))) {
            return compaction;
        }
        if self.wants_sample_compacted(now, found, sharers) {
            return Some(Step::CompactSample);
        }
        if !self.wants_flush(now, found) {
            return compaction;
        }
        (self.flushed, self.flushed_at) = (*found, now);
        Some(Step::Flush)
    }

    /// Waits until slow scans have cost as much as the compaction will, so that neither costs much more than the other.
    fn wants_sample_compacted(&self, now: Duration, found: &Statistics, sharers: u32) -> bool {
        let cost = PASSED_TOMBSTONES_MIN + found.buffered_entries + found.sample_bytes / BYTES_PER_TOMBSTONE;
        found.passed_tombstones >= cost
            && now >= self.paused_until
            && found.free_bytes >= KeyValueUsage::needed_to_compact(found.sample_bytes, sharers)
    }

    /// A flush drops the buffered entries under range tombstones. Scans pass those one by one, but do not count them.
    fn wants_flush(&self, now: Duration, found: &Statistics) -> bool {
        let are_scans_slow =
            found.skipped.saturating_sub(self.flushed.skipped) >= SKIPPED_MIN + 2 * found.buffered_entries;
        found.range_tombstones > self.flushed.range_tombstones
            && (are_scans_slow || now >= self.flushed_at + INTERVAL)
            && found.free_bytes >= KeyValueUsage::FLUSH_BYTES
    }

    fn plan_compaction(&mut self, now: Duration, found: &Statistics, sharers: u32) -> Option<Step> {
        let usage = KeyValueUsage { used_bytes: found.used_bytes, free_bytes: found.free_bytes };
        let by_key = (found.stored_deletions + found.buffered_deletions).saturating_mul(found.entry_bytes);
        let deleted = by_key.max(found.range_bytes - self.compacted.range_bytes);
        let is_worthwhile = deleted >= DELETED_BYTES_MIN.max(usage.used_bytes / DATABASE_SHARE);
        let is_due = match usage.is_short() {
            true => deleted > 0 && now >= self.compacted_at + SHORT_INTERVAL,
            false => is_worthwhile && now >= self.compacted_at + INTERVAL,
        };
        if now < self.paused_until || !is_due && self.pass.is_none() {
            return None;
        }
        let (from, expected) = self.pass.clone().unwrap_or((Vec::new(), u64::MAX));
        let live = usage.used_bytes.saturating_sub(deleted).min(expected);
        let needed = KeyValueUsage::needed_to_compact(live, sharers);
        if usage.free_bytes < needed {
            return Some(Step::LacksSpace(needed));
        }
        if self.pass.replace((from.clone(), live)).is_none() {
            self.compacted = *found;
        }
        Some(Step::Compact(from))
    }

    /// Records a step of the pass, and the start of the next part, if any.
    pub fn note_compacted(&mut self, begun: Duration, now: Duration, next: Option<Vec<u8>>) {
        self.pass = next.zip(self.pass.take().map(|(_, live)| live));
        self.compacted_at = now;
        self.pause(begun, now);
    }

    /// Delays the next compaction after one that ran from `begun` until `now`.
    pub fn pause(&mut self, begun: Duration, now: Duration) {
        self.paused_until = now + (now - begun) * PAUSE_FACTOR;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn database(used_mib: u64, free_mib: u64, deleted_mib: u64) -> Statistics {
        let (used_bytes, free_bytes, range_bytes) = (used_mib * MIB, free_mib * MIB, deleted_mib * MIB);
        Statistics { used_bytes, free_bytes, range_bytes, ..Statistics::default() }
    }

    #[test]
    fn a_pass_starts_once_a_quarter_is_deleted_and_pauses_between_its_steps() {
        let (mut policy, at) = (Policy::default(), Duration::from_secs);
        assert_eq!(policy.plan(at(100), &database(100, 9000, 24), 1), None);
        assert_eq!(policy.plan(at(100), &database(100, 9000, 25), 1), Some(Step::Compact(Vec::new())));
        policy.note_compacted(at(100), at(101), Some(b"m".into()));
        assert_eq!(policy.plan(at(104), &database(90, 9000, 25), 1), None);
        assert_eq!(policy.plan(at(105), &database(90, 100, 25), 1), Some(Step::LacksSpace(203 * MIB)));
        assert_eq!(policy.plan(at(105), &database(90, 9000, 25), 1), Some(Step::Compact(b"m".into())));
        policy.note_compacted(at(105), at(106), None);
        assert_eq!(policy.plan(at(200), &database(75, 9000, 25), 1), None);
        assert_eq!(policy.plan(at(200), &database(75, 9000, 50), 1), Some(Step::Compact(Vec::new())));
    }

    #[test]
    fn slow_scans_start_a_compaction_once_they_have_cost_as_much() {
        let (mut policy, at) = (Policy::default(), Duration::from_secs);
        let cost = PASSED_TOMBSTONES_MIN + 100 * MIB / BYTES_PER_TOMBSTONE;
        let due = Statistics { passed_tombstones: cost, sample_bytes: 100 * MIB, ..database(100, 9000, 0) };
        assert_eq!(policy.plan(at(1), &Statistics { passed_tombstones: cost - 1, ..due }, 1), None);
        assert_eq!(policy.plan(at(1), &Statistics { free_bytes: 200 * MIB, ..due }, 1), None);
        assert_eq!(policy.plan(at(1), &due, 1), Some(Step::CompactSample));
        policy.pause(at(1), at(2));
        assert_eq!([5, 6].map(|now| policy.plan(at(now), &due, 1)), [None, Some(Step::CompactSample)]);
    }

    #[test]
    fn a_full_database_compacts_in_its_reserve_after_any_deletion() {
        let plan = |found: Statistics| Policy::default().plan(INTERVAL, &found, 1);
        assert_eq!(plan(database(140, 505, 0)), None);
        for found in [database(140, 505, 1), database(20_000, 1200, 1), database(600, 300, 450)] {
            assert_eq!(plan(found), Some(Step::Compact(Vec::new())));
        }
        let restarted = Statistics { stored_deletions: 1, entry_bytes: 100, ..database(140, 505, 0) };
        assert_eq!(plan(restarted), Some(Step::Compact(Vec::new())));
        assert_eq!(plan(database(600, 300, 100)), Some(Step::LacksSpace(628 * MIB)));
    }
}
