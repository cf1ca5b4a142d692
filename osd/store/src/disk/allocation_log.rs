//! Keeps the reference counts of all blocks in the database, so that no start reads every segment (decision 0612).
//!
//! ```text
//! B                    version:1 oldest_reader:1 sequence:8 data_units:8 stored_units:8 checksum:8    little-endian
//! B region:8 entry:8   changes of reference counts within 4 GiB of the device (`references.rs`)       big-endian key
//! ```
//!
//! Each batch of the database adds an entry to the regions that it changes, and a checkpoint merges a region's entries.
//!
//! Invariants
//! 1. If the header has the database's applied sequence, the entries add up to the references of its segments.
//! 2. An offline repair deletes the header, and an earlier release replaces it or leaves its sequence behind.
//!
//! A crash keeps whole batches. Without a valid log, the start reads the segments, which remain authoritative.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::MutexGuard,
};

use bytes::Bytes;
use types::{Error, Result};

use super::{
    allocation::{Allocation, forget_allocation},
    allocator::Run,
    engine::Engine,
    group::Record,
    keys::{BITMAP, SHARED, all_segments, prefix_range, segment_key, segment_of_key},
    links::SegmentKey,
    metadata::Metadata,
    object::Segment,
    record_summary::{find_summary, read_summary},
    references::{References, RunChange, add_to_checksum, encode_runs},
    replay::FoundGroup,
    staging::{Effects, maker_of},
    state::PackTotals,
    superblock::Layout,
};
use crate::key_value::{KeyChange, KeyValue, ReadTier, batch_of};

const VERSION: u8 = 2;
/// The blocks of a region: 4 GiB.
const REGION_UNITS: u64 = 1 << 20;
/// What an entry costs beyond its value.
const ENTRY_BYTES: usize = 32;
/// A region is merged when its later entries are larger than both this and its first entry.
const MERGED_BYTES_MIN: usize = 1024;
/// Regions that one checkpoint merges. Each may cost a few seeks.
const MERGES_MAX: usize = 256;
/// Runs that the creation of the log collects before it writes them.
const COLLECTED_RUNS_MAX: usize = 1 << 18;

/// The changes of the records that are prepared but not yet in the database, by sequence.
#[derive(Debug, Default)]
pub(crate) struct Unlogged {
    references: VecDeque<(u64, RunChange)>,
    packs: VecDeque<(u64, PackTotals)>,
}

impl Unlogged {
    /// Records a published transaction. `packs` includes it.
    pub fn add(&mut self, record: &Record, effects: &Effects, packs: PackTotals) {
        let mut add = |run, change| self.references.push_back((record.sequence, (run, change)));
        effects.visit_references(&mut add);
        record.outside_runs().iter().for_each(|run| add(Run { first: run.place, count: run.crcs.len() as u64 }, -1));
        if !effects.packs_made.is_empty() || !effects.packs_left.is_empty() {
            self.packs.push_back((record.sequence, packs));
        }
    }

    pub fn take(&mut self, through: u64, packs: &mut PackTotals) -> References {
        let mut references = References::default();
        while let Some((_, (run, change))) = self.references.pop_front_if(|(sequence, _)| *sequence <= through) {
            references.add(run, change);
        }
        while let Some((_, totals)) = self.packs.pop_front_if(|(sequence, _)| *sequence <= through) {
            *packs = totals;
        }
        references
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Absent,
    /// Batches add their entries, while the older segments are still being counted.
    Partial,
    Complete,
    /// No log is kept until the next opening.
    Abandoned,
}

/// The sizes of a region's entries.
#[derive(Debug, Clone, Copy)]
struct Region {
    first_bytes: usize,
    later_bytes: usize,
}

/// What the writer of the log knows about the database.
#[derive(Debug, Default)]
pub(crate) struct AllocationLog {
    phase: Phase,
    sequence: u64,
    packs: PackTotals,
    checksum: u64,
    next_entry: u64,
    regions: BTreeMap<u64, Region>,
}

fn entry_key(region: u64, entry: u64) -> Bytes {
    [BITMAP, &region.to_be_bytes(), &entry.to_be_bytes()].concat().into()
}

fn mismatch() -> Error {
    Error::damaged("the allocation log does not match the store")
}

impl AllocationLog {
    /// For a database at `sequence` that has no valid log.
    pub fn absent(sequence: u64, packs: PackTotals) -> Self {
        Self { sequence, packs, ..Self::default() }
    }

    fn note_entry(&mut self, region: u64, value: &[u8]) {
        let (bytes, known) = (ENTRY_BYTES + value.len(), self.regions.entry(region));
        known.and_modify(|known| known.later_bytes += bytes).or_insert(Region { first_bytes: bytes, later_bytes: 0 });
    }

    fn plan_entries(&mut self, runs: &[RunChange]) -> Vec<KeyChange> {
        let mut by_region = BTreeMap::<u64, Vec<RunChange>>::new();
        for (run, change) in runs {
            for region in run.first / REGION_UNITS..run.end().div_ceil(REGION_UNITS) {
                let first = run.first.max(region * REGION_UNITS);
                let count = run.end().min((region + 1) * REGION_UNITS) - first;
                by_region.entry(region).or_default().push((Run { first, count }, *change));
            }
        }
        let entries = by_region.into_iter().map(|(region, runs)| {
            let value = Bytes::from(encode_runs(&runs));
            self.note_entry(region, &value);
            self.next_entry += 1;
            KeyChange::Put { key: entry_key(region, self.next_entry - 1), value }
        });
        entries.collect()
    }

    /// The changes of the database that add these references.
    fn plan(&mut self, references: References) -> Vec<KeyChange> {
        if matches!(self.phase, Phase::Absent | Phase::Abandoned) {
            return Vec::new();
        }
        let runs = references.sum();
        self.checksum = add_to_checksum(self.checksum, &runs);
        let mut changes = self.plan_entries(&runs);
        if self.phase == Phase::Complete {
            let numbers = [self.sequence, self.packs.data_units, self.packs.stored_units, self.checksum];
            let value = [VERSION; 2].into_iter().chain(numbers.into_iter().flat_map(u64::to_le_bytes)).collect();
            changes.push(KeyChange::Put { key: Bytes::from_static(BITMAP), value });
        }
        changes
    }

    fn plan_merge(&mut self, keys: &dyn KeyValue, region: u64) -> Result<Vec<KeyChange>> {
        let (mut references, mut changes) = (References::default(), Vec::new());
        Metadata::of(keys).scan(&(entry_key(region, 0), entry_key(region + 1, 0)), |key, value| {
            changes.push(KeyChange::Delete { key: Bytes::copy_from_slice(key) });
            references.add_encoded(value)
        })?;
        self.regions.remove(&region);
        changes.extend(self.plan_entries(&references.sum()));
        Ok(changes)
    }

    /// Returns `None` unless the database has a log at this sequence.
    fn load(keys: &dyn KeyValue, layout: &Layout, applied: u64) -> Result<Option<(Self, Allocation)>> {
        let header = keys.get(BITMAP, ReadTier::Disk)?.on_disk()?.unwrap_or_default();
        let [_, VERSION, numbers @ ..] = &header[..] else { return Ok(None) };
        let numbers: &[[u8; 8]; 4] = numbers.as_chunks().0.first_chunk().ok_or_else(mismatch)?;
        let [sequence, data_units, stored_units, checksum] = numbers.map(u64::from_le_bytes);
        if sequence != applied {
            return Ok(None);
        }
        let packs = PackTotals { data_units, stored_units };
        let mut log = Self { phase: Phase::Complete, checksum, ..Self::absent(sequence, packs) };
        let mut allocation = Allocation { packs, ..Allocation::empty(layout) };
        let (mut current, mut references, mut found) = (0, References::default(), 0);
        let mut finish = |region: u64, references: References| {
            let runs = references.sum();
            found = add_to_checksum(found, &runs);
            let is_inside = |run: Run| [run.first, run.end() - 1].map(|unit| unit / REGION_UNITS) == [region; 2];
            let fits = runs.into_iter().all(|(run, count)| is_inside(run) && allocation.set_references(run, count));
            if fits { Ok(()) } else { Err(mismatch()) }
        };
        Metadata::of(keys).scan(&(entry_key(0, 0), prefix_range(BITMAP).1), |key, value| {
            let ([region, entry], []) = key[1..].as_chunks() else { return Err(mismatch()) };
            let region = u64::from_be_bytes(*region);
            if region != current {
                finish(std::mem::replace(&mut current, region), std::mem::take(&mut references))?;
            }
            log.next_entry = log.next_entry.max(u64::from_be_bytes(*entry).saturating_add(1));
            log.note_entry(region, value);
            references.add_encoded(value)
        })?;
        finish(current, references)?;
        if found == checksum { Ok(Some((log, allocation))) } else { Err(mismatch()) }
    }
}

/// The allocation at the end of the journal.
pub(crate) struct Recovered {
    pub allocation: Allocation,
    pub log: AllocationLog,
    /// Brings the stored log to the end of the journal. It must be written after the journal's own changes.
    pub changes: Vec<KeyChange>,
}

/// Loads the log of a database at `applied`, and adds the journal's later records. Calls `visit` with the final state of
/// each segment that the journal has written. Returns `None` if all segments must be read instead.
pub(crate) fn recover(
    keys: &dyn KeyValue,
    layout: &Layout,
    groups: &[FoundGroup],
    applied: u64,
    mut visit: impl FnMut(&Segment),
) -> Result<Option<Recovered>> {
    let Some((mut log, mut allocation)) = AllocationLog::load(keys, layout, applied)? else { return Ok(None) };
    let records: Vec<&Record> = groups.iter().flat_map(|group| &group.records).collect();
    // The changes of such a record were not fetched, so its segments are unknown.
    if records.iter().any(|record| record.outside.is_some() && record.changes.count() == 0) {
        return Ok(None);
    }
    let (older, lacking) = records.split_at(records.partition_point(|record| record.sequence <= applied));
    let decode = |value: Option<&[u8]>| value.map_or(Ok(Segment::EMPTY), Segment::decode);
    let has_summary = |record: &Record| find_summary(&record.changes).is_some();
    let (mut references, mut replayed) = (References::default(), Segments::new());
    for some in lacking.chunk_by(|one, next| has_summary(one) == has_summary(next)) {
        let changed = final_segments(some);
        if has_summary(some[0]) {
            add_summaries(some, &mut allocation, &mut references)?;
            replayed.extend(changed);
            continue;
        }
        for ((number, index), value) in changed {
            let old = match replayed.insert((number, index), value) {
                Some(earlier) => decode(earlier)?,
                None if maker_of(number) > applied => Segment::EMPTY,
                None => decode(keys.get(&segment_key(number, index), ReadTier::Disk)?.on_disk()?.as_deref())?,
            };
            let new = decode(value)?;
            if !allocation.replace(&old, &new) {
                return Err(mismatch());
            }
            references.add_segment(&old, -1);
            references.add_segment(&new, 1);
        }
    }
    let mut newest = final_segments(older);
    newest.append(&mut replayed);
    for value in newest.into_values() {
        visit(&decode(value)?);
    }
    log.sequence = lacking.last().map_or(applied, |record| record.sequence);
    log.packs = allocation.packs;
    Ok(Some(Recovered { changes: log.plan(references), allocation, log }))
}

/// Encoded segments, or `None` for removed ones.
type Segments<'a> = BTreeMap<SegmentKey, Option<&'a [u8]>>;

fn final_segments<'a>(records: &[&'a Record]) -> Segments<'a> {
    let mut segments = Segments::new();
    for change in records.iter().flat_map(|record| record.changes.iter()) {
        let (key, value) = match change {
            KeyChange::Put { key, value } => (key, Some(value)),
            KeyChange::Delete { key } => (key, None),
            // No valid record removes segments by a range.
            KeyChange::DeleteRange { .. } => continue,
        };
        segments.extend(segment_of_key(key).map(|segment| (segment, value)));
    }
    segments
}

fn add_summaries(records: &[&Record], allocation: &mut Allocation, references: &mut References) -> Result<()> {
    let mut added = References::default();
    for summary in records.iter().filter_map(|record| find_summary(&record.changes)) {
        allocation.packs = read_summary(summary, &mut added)?;
    }
    for (run, change) in added.sum() {
        if !allocation.change_references(run, change) {
            return Err(mismatch());
        }
        references.add(run, change);
    }
    Ok(())
}

impl Engine {
    fn allocation_log(&self) -> MutexGuard<'_, AllocationLog> {
        self.allocation_log.lock().expect("a panic in a step is a broken invariant")
    }

    /// Writes the batch of the records up to `through`, together with their entries in the log.
    pub fn write_with_allocation(&self, batch: Vec<KeyChange<&[u8]>>, through: u64) -> Result<()> {
        let mut log = self.allocation_log();
        let references = self.state().space.take_unlogged(through, &mut log.packs);
        log.sequence = through;
        let entries = log.plan(references);
        let mut batch = batch;
        batch.extend(entries.iter().map(KeyChange::borrowed));
        self.keys.write(&batch)
    }

    /// Creates the log unless the store has one. It reads all segments once, while writes continue.
    pub fn begin_allocation_log(&self) -> Result<()> {
        let mut log = self.allocation_log();
        if log.phase != Phase::Absent {
            return Ok(());
        }
        let cleared = [BITMAP, &[SHARED]].map(prefix_range).map(|(begin, end)| KeyChange::DeleteRange { begin, end });
        self.keys.write(&batch_of(&cleared))?;
        log.phase = Phase::Partial;
        let older = Metadata::of(&*self.keys);
        drop(log);
        let mut references = References::default();
        let counted = older.scan(&all_segments(), |_, value| {
            references.add_segment(&Segment::decode(value)?, 1);
            if references.len() >= COLLECTED_RUNS_MAX {
                self.extend_allocation_log(std::mem::take(&mut references), Phase::Partial)?;
            }
            self.check_open()
        });
        counted
            .and_then(|()| self.extend_allocation_log(references, Phase::Complete))
            .inspect_err(|_| self.allocation_log().phase = Phase::Abandoned)?;
        // The journal cannot restore the log, so a crash before the next trim would cost another scan.
        self.keys.flush()
    }

    fn extend_allocation_log(&self, references: References, phase: Phase) -> Result<()> {
        let mut log = self.allocation_log();
        if log.phase != Phase::Partial {
            return Ok(());
        }
        log.phase = phase;
        self.keys.write(&batch_of(&log.plan(references)))?;
        drop(log);
        self.merge_allocation_log()
    }

    /// Merges the entries of the regions that have grown most.
    pub fn merge_allocation_log(&self) -> Result<()> {
        let is_due = |(_, region): &(&u64, &Region)| region.later_bytes > region.first_bytes.max(MERGED_BYTES_MIN);
        let mut due: Vec<(usize, u64)> =
            self.allocation_log().regions.iter().filter(is_due).map(|(id, region)| (region.later_bytes, *id)).collect();
        due.sort_unstable();
        for (_, region) in due.into_iter().rev().take(MERGES_MAX) {
            let mut log = self.allocation_log();
            if log.phase == Phase::Abandoned {
                break;
            }
            let changes = log.plan_merge(&*self.keys, region).unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot read the allocation log; the next start creates it again");
                log.phase = Phase::Abandoned;
                vec![forget_allocation().copied()]
            });
            self.keys.write(&batch_of(&changes))?;
        }
        Ok(())
    }

    /// Stops all work on the log, and returns whether it is complete.
    pub fn end_allocation_log(&self) -> bool {
        std::mem::replace(&mut self.allocation_log().phase, Phase::Abandoned) == Phase::Complete
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key_value::MemoryKeyValue;

    #[test]
    fn the_format_is_fixed_and_a_missing_entry_is_detected() {
        let packs = PackTotals { data_units: 8, stored_units: 3 };
        let mut log = AllocationLog { phase: Phase::Complete, ..AllocationLog::absent(7, packs) };
        let keys = MemoryKeyValue::new();
        for (first, count, change) in [(REGION_UNITS - 1, 3, 2), (REGION_UNITS + 1, 1, -1)] {
            let mut references = References::default();
            references.add(Run { first, count }, change);
            keys.apply(&log.plan(references));
        }
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let stored: Vec<_> = keys.content().iter().map(|(key, value)| format!("{} {}", hex(key), hex(value))).collect();
        let expected = [
            "42 02020700000000000000080000000000000003000000000000000b009000000f0000",
            "4200000000000000000000000000000000 ffff3f0104",
            "4200000000000000010000000000000001 8080400204",
            "4200000000000000010000000000000002 8180400101",
        ];
        assert_eq!(stored, expected);

        let layout = Layout::plan(8 << 30, None).unwrap();
        let (_, found) = AllocationLog::load(&keys, &layout, 7).unwrap().unwrap();
        let count = |unit| u32::from(found.allocator.is_used(unit)) + found.shared.further(unit);
        assert!((REGION_UNITS - 2..REGION_UNITS + 3).map(count).eq([0, 2, 2, 1, 0]));
        assert!(AllocationLog::load(&keys, &layout, 8).unwrap().is_none());
        keys.apply(&[KeyChange::Delete { key: entry_key(1, 2) }]);
        assert!(AllocationLog::load(&keys, &layout, 7).is_err());
    }
}
