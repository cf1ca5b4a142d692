//! RocksDB's side of the deletion policy, and the schedule of the work on parity files.

use std::{collections::BTreeMap, time::Duration};

use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile, Range, WriteBatch, statistics::Ticker};
use types::{Error, Result};

use super::{RocksKeyValue, failed, read_options};
use crate::key_value::{
    KeyValue, KeyValueUsage, ReadTier,
    deletions::{Policy, SlowScans, Statistics, Step},
};

/// A range with more entries than this, live or dead, gets a range tombstone.
const RANGE_KEYS_MAX: usize = 1024;
/// Ranges of one batch whose keys are listed even if that needs the disk.
const RANGES_FROM_DISK_MAX: usize = 32;
/// Bytes of tables that get their parity in one step.
const PROTECTED_BYTES_MAX: usize = 128 << 20;
/// The first scrub of the files leaves the disk to peering and recovery for this long.
const FIRST_SCRUB_AFTER: Duration = Duration::from_secs(600);
const SCRUB_INTERVAL: Duration = Duration::from_secs(7 * 24 * 3600);
/// The pause after each scrubbed file, which limits the scrub to about 2 MiB/s.
const SCRUB_PAUSE: Duration = Duration::from_secs(30);

/// Totals since the opening.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DeletedRanges {
    tombstones: u64,
    bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Upkeep {
    policy: Policy,
    /// The last file that the running scrub has checked.
    scrubbed: String,
    scrub_at: Option<Duration>,
    /// RocksDB's number for the set of files when the parity was last updated.
    protected_version: Option<u64>,
}

pub(super) fn names_of(tables: &[LiveFile]) -> Vec<String> {
    tables.iter().map(|table| table.name.trim_start_matches('/').to_owned()).collect()
}

/// Estimates from above what a compaction of a range rewrites. In each level, those are the tables of the range, and the
/// neighbours that the tables from the level above overlap.
fn rewritten_bytes(tables: &[LiveFile], first: &[u8], last: &[u8]) -> u64 {
    let (mut inside, mut outside) = (0, BTreeMap::<i32, u64>::new());
    for table in tables {
        if table.start_key.as_deref() <= Some(last) && table.end_key.as_deref() >= Some(first) {
            inside += table.size as u64;
        } else {
            *outside.entry(table.level).or_default() += table.size as u64;
        }
    }
    inside + outside.into_values().map(|bytes| bytes.min(KeyValueUsage::COMPACTION_BYTES)).sum::<u64>()
}

impl RocksKeyValue {
    pub(super) fn tables(&self) -> Result<Vec<LiveFile>> {
        self.db.live_files().map_err(|error| failed("list the files", &error))
    }

    pub(super) fn property(&self, name: &str) -> Result<u64> {
        Ok(self.db.property_int_value(name).map_err(|error| failed("measure", &error))?.unwrap_or(0))
    }

    /// Deletes small ranges by key. Every read pays for each range tombstone in the write buffer, whatever its range.
    pub(super) fn delete_ranges(&self, ranges: &[(&[u8], &[u8])], batch: &mut WriteBatch, totals: &mut DeletedRanges) {
        for (index, (begin, end)) in ranges.iter().enumerate() {
            let tier = if index < RANGES_FROM_DISK_MAX { ReadTier::Disk } else { ReadTier::Memory };
            if let Some((keys, bytes)) = self.list_small_range(begin, end, tier) {
                keys.iter().for_each(|key| batch.delete(key));
                totals.bytes += bytes;
            } else {
                batch.delete_range(begin, end);
                totals.tombstones += 1;
                totals.bytes += self.db.get_approximate_sizes(&[Range::new(begin, end)]).iter().sum::<u64>();
            }
        }
    }

    /// The keys and the bytes of a range. `None` if it is large or cannot be read: a range tombstone always works.
    fn list_small_range(&self, begin: &[u8], end: &[u8], tier: ReadTier) -> Option<(Vec<Vec<u8>>, u64)> {
        /// Reading more only to delete it would delay the batch.
        const BYTES_MAX: u64 = 256 << 10;
        let mut options = read_options(tier);
        options.set_iterate_upper_bound(end);
        options.set_max_skippable_internal_keys(RANGE_KEYS_MAX as u64);
        let mut iterator = self.db.raw_iterator_opt(options);
        iterator.seek(begin);
        let (mut keys, mut bytes) = (Vec::new(), 0);
        while let Some((key, value)) = iterator.item() {
            if keys.len() == RANGE_KEYS_MAX || bytes > BYTES_MAX {
                return None;
            }
            bytes += (key.len() + value.len()) as u64;
            keys.push(key.to_vec());
            iterator.next();
        }
        iterator.status().is_ok().then_some((keys, bytes))
    }

    /// Compacts a range that has about `bytes` in the deepest level. Returns the start of the next range, if any.
    pub(super) fn compact_part(&self, from: &[u8], bytes: u64) -> Result<Option<Vec<u8>>> {
        let mut tables = self.tables()?;
        // The tables of level 0 overlap each other.
        let deepest = tables.iter().map(|table| table.level).max().filter(|level| *level > 0);
        tables.retain(|table| Some(table.level) == deepest && table.end_key.as_deref() >= Some(from));
        tables.sort_by(|one, other| one.end_key.cmp(&other.end_key));
        // The last range is open. New keys would otherwise add a further range each time.
        tables.pop();
        let mut sum = 0;
        let end = tables.into_iter().find_map(|table| {
            sum += table.size as u64;
            table.end_key.filter(|_| sum >= bytes)
        });
        self.compact_range(from, end.as_deref(), BottommostLevelCompaction::Skip);
        Ok(end.map(|end| [&end[..], &[0]].concat()))
    }

    /// RocksDB flushes first, and widens the range to whole tables.
    fn compact_range(&self, first: &[u8], last: Option<&[u8]>, deepest: BottommostLevelCompaction) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(deepest);
        // RocksDB's C API returns no status. An error that endangers the database fails the next write.
        self.db.compact_range_opt(Some(first), last, &options);
    }

    fn statistics(&self, tables: &[LiveFile], scans: &SlowScans) -> Result<Statistics> {
        let KeyValueUsage { used_bytes, free_bytes } = self.usage()?;
        // After an opening, RocksDB loads the counts of its tables gradually.
        let sum = |of: fn(&LiveFile) -> u64| tables.iter().filter(|table| table.num_entries > 0).map(of).sum::<u64>();
        let values = sum(|table| table.num_entries.saturating_sub(table.num_deletions));
        let ranges = *self.deleted_ranges();
        Ok(Statistics {
            used_bytes,
            free_bytes,
            entry_bytes: sum(|table| table.size as u64) / values.max(1),
            stored_deletions: sum(|table| table.num_deletions),
            buffered_deletions: self.property("rocksdb.num-deletes-active-mem-table")?,
            buffered_entries: self.property("rocksdb.num-entries-active-mem-table")?,
            skipped: self.options.get_ticker_count(Ticker::NumberIterSkip),
            range_tombstones: ranges.tombstones,
            range_bytes: ranges.bytes,
            passed_tombstones: scans.tombstones,
            sample_bytes: scans.sample.as_ref().map_or(0, |(first, last)| rewritten_bytes(tables, first, last)),
        })
    }

    pub(super) fn update_parity(&self) -> Result<()> {
        if !self.keeps_parity() || self.usage()?.free_bytes < KeyValueUsage::FLUSH_BYTES {
            return Ok(());
        }
        self.protection.update(&names_of(&self.tables()?), PROTECTED_BYTES_MAX)
    }

    pub(super) fn maintain_at(&self, now: Duration, sharers: u32) -> Result<()> {
        let upkeep = &mut *self.upkeep.lock().expect("no holder of this lock panics");
        // Neither task waits for the other's error to end.
        self.reclaim(&mut upkeep.policy, now, sharers).and(self.maintain_parity(upkeep, now))
    }

    fn reclaim(&self, policy: &mut Policy, now: Duration, sharers: u32) -> Result<()> {
        let scans = self.slow_scans().clone();
        match policy.plan(now, &self.statistics(&self.tables()?, &scans)?, sharers) {
            None => Ok(()),
            Some(Step::Flush) => self.flush(),
            Some(Step::Compact(from)) => {
                self.compact(&from).map(|next| policy.note_compacted(now, crate::clock::now().max(now), next))
            }
            Some(Step::CompactSample) => {
                if let Some((first, last)) = &scans.sample {
                    // A table that overlaps nothing moves to the deepest level with its tombstones.
                    self.compact_range(first, Some(last), BottommostLevelCompaction::ForceOptimized);
                }
                *self.slow_scans() = SlowScans::default();
                policy.pause(now, crate::clock::now().max(now));
                Ok(())
            }
            Some(Step::LacksSpace(needed)) => Err(Error::full(format!(
                "a compaction needs {} MiB of free space in {}; delete more data, or enlarge that file system",
                needed >> 20,
                self.folder.display()
            ))),
        }
    }

    fn maintain_parity(&self, upkeep: &mut Upkeep, now: Duration) -> Result<()> {
        if !self.keeps_parity() {
            return Ok(());
        }
        if now >= *upkeep.scrub_at.get_or_insert(now + FIRST_SCRUB_AFTER) {
            let checked = self.protection.scrub_next(&upkeep.scrubbed);
            upkeep.scrub_at = Some(now + if checked.is_some() { SCRUB_PAUSE } else { SCRUB_INTERVAL });
            upkeep.scrubbed = checked.unwrap_or_default();
        }
        let version = Some(self.property("rocksdb.current-super-version-number")?);
        if upkeep.protected_version != version || !self.protection.covers(&names_of(&self.tables()?)) {
            self.update_parity()?;
            upkeep.protected_version = version;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
