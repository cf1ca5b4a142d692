//! The decisions of the deletion policy: which ranges a batch deletes, and when the database is flushed or compacted
//! because of deletions (decision 0611). `rocks/upkeep.rs` carries them out.

use std::{collections::BTreeMap, time::Duration};

use super::{KeyChange, KeyValueUsage};

/// Fewer deleted bytes than this are left to RocksDB, unless space is short.
const DELETED_BYTES_MIN: u64 = 4 << 20;
/// A pass may rewrite the whole database, so the deleted bytes must be one part in this many of its size.
const DATABASE_SHARE: u64 = 4;
/// The pause after a step of a pass, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 4;
/// The least time between two passes, and between two flushes for range tombstones.
const INTERVAL: Duration = Duration::from_secs(30);
/// The least time between two passes while space is short.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);
/// Skipping this many dead entries takes about as long as the smallest flush.
const SKIPPED_MIN: u64 = 100_000;
/// Fewer tombstones in the write buffer do not slow a scan noticeably.
const BUFFERED_DELETIONS_MIN: u64 = 500;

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
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Flush,
    /// Compact the part that starts at this key, and then call [`Policy::note_compacted`].
    Compact(Vec<u8>),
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
        if matches!(compaction, Some(Step::Compact(_))) || !self.wants_flush(now, found) {
            return compaction;
        }
        (self.flushed, self.flushed_at) = (*found, now);
        Some(Step::Flush)
    }

    /// RocksDB's own trigger for this takes effect only with the next write, which an idle queue never gets.
    fn wants_flush(&self, now: Duration, found: &Statistics) -> bool {
        let are_scans_slow = found.buffered_deletions >= BUFFERED_DELETIONS_MIN
            && found.skipped.saturating_sub(self.flushed.skipped) >= SKIPPED_MIN + 2 * found.buffered_entries;
        // A scan passes the buffered entries under a range tombstone one by one too, but does not count them.
        let hides_entries = found.range_tombstones > self.flushed.range_tombstones && now >= self.flushed_at + INTERVAL;
        (are_scans_slow || hides_entries) && found.free_bytes >= KeyValueUsage::FLUSH_BYTES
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
        (self.compacted_at, self.paused_until) = (now, now + (now - begun) * PAUSE_FACTOR);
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
