//! The object data that memory has and its location on the device may lack, and the schedule of its write-back.
//!
//! *Pressure* is the fill of the ring, or of the memory for waiting blocks if that is fuller. On a slow device a *sweep*
//! begins at half, with all waiting blocks in device order. They become due in slices as the pressure rises, and the
//! last at seven eighths, so that no flush waits for thousands of seeks.
//!
//! Invariants
//! 1. Each block of a published record is here until its location on the device has it, or until it is freed.
//! 2. One sweep runs at a time, and its blocks stay here until it has ended.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::Bytes;

use super::{Durable, Journal};
use crate::disk::{
    checkpoint::{NEW_UNITS_MAX, WAITING_UNIT_BYTES},
    group::{DirectRun, Record},
    pack::Pack,
    staging::UNIT_LENGTH,
    unwritten::Unwritten,
};

const PRESSURE_FULL: u64 = 1 << 16;
/// The rest of the ring takes the commits that arrive while the checkpoint flushes the database.
const PRESSURE_END: u64 = PRESSURE_FULL / 8 * 7;
/// The smallest slice. A hard disk needs about 30 ms for it.
const SLICE_UNITS: usize = 16;
/// With more overdue blocks than this, commits wait for the write-back.
const OVERDUE_UNITS_MAX: usize = 256;
/// The scattered writes that the journal of a slow device keeps after their write-back.
const UNTRIMMED_EXTENTS_MAX: usize = 512;

/// Blocks with their locations, in descending order.
pub(crate) type Blocks = Vec<(u64, Bytes)>;

/// The write-back of the records up to `target`.
#[derive(Debug)]
struct Sweep {
    target: u64,
    /// The blocks that are left.
    blocks: Blocks,
    total: u64,
    first_pressure: u64,
    /// The blocks from a replay. They are in no commit batch, so each takes only its own bytes.
    replayed: usize,
}

pub(crate) struct WriteBack {
    /// The memory of waiting blocks at which their write-back begins.
    bytes_max: usize,
    unwritten: Unwritten,
    /// Direct runs on their way to the device, by their first block.
    pending_runs: BTreeMap<u64, Arc<DirectRun>>,
    /// Journaled blocks with a new location since the last sweep began.
    new_units: usize,
    /// Whether no data has been written for so long that all waiting blocks should be written back.
    is_idle: bool,
    sweep: Option<Sweep>,
    /// The separate extents written back since the last trim. A replay would write them again.
    untrimmed_extents: usize,
    /// Whether the checkpoint's thread was woken since it last looked for work.
    is_thread_woken: bool,
}

impl WriteBack {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            unwritten: Unwritten::default(),
            pending_runs: BTreeMap::new(),
            new_units: 0,
            is_idle: false,
            sweep: None,
            untrimmed_extents: 0,
            is_thread_woken: false,
        }
    }

    /// Makes a record's data readable, and numbers its journaled blocks.
    pub fn publish(&mut self, record: &mut Record) {
        for unit in &mut record.units {
            unit.version = self.unwritten.add(unit.place, record.sequence, unit.data.clone());
        }
        for run in &record.runs {
            self.pending_runs.insert(run.place, Arc::clone(run));
        }
    }

    /// Takes the blocks that a replay has left in the journal.
    pub fn adopt(&mut self, sequence: u64, blocks: Vec<(u64, Bytes)>) {
        for (place, bytes) in blocks {
            self.unwritten.add(place, sequence, bytes);
        }
    }

    /// From now on, the journaled blocks are those in the buffer of their commit batch, which has them from `at` on.
    /// That releases the network's frames, and aligns what is written back.
    pub fn note_durable(&mut self, records: &mut [Record], buffer: Option<&Bytes>, mut at: usize) {
        for record in records {
            self.is_idle &= !record.has_data();
            for unit in &mut record.units {
                let buffer = buffer.expect("there are payload units");
                unit.data = Bytes::new();
                self.unwritten.move_to(unit.version, buffer.slice(at..at + UNIT_LENGTH));
                self.new_units += usize::from(unit.is_new);
                at += UNIT_LENGTH;
            }
            for run in &record.runs {
                if self.pending_runs.remove(&run.place).is_none() {
                    // These blocks were to be journaled until the batch was put together. Those that the same record
                    // wrote once more still are, with the bytes that count.
                    let is_journaled = |place: u64| record.units.iter().any(|unit| unit.place == place);
                    for place in (run.place..).take(run.crcs.len()).filter(|place| !is_journaled(*place)) {
                        self.unwritten.forget_through(place, record.sequence);
                    }
                }
            }
        }
    }

    /// Drops the versions that an applied record has replaced or freed.
    pub fn note_applied(&mut self, record: &Durable) {
        for version in &record.versions {
            self.unwritten.forget_before(*version);
        }
        for place in &record.freed {
            self.unwritten.forget_through(*place, record.sequence);
        }
    }

    /// The newest bytes of a block, if the device may lack them.
    pub fn unit_bytes(&self, place: u64) -> Option<Bytes> {
        self.journaled_bytes(place).cloned().or_else(|| self.run_up_to(place)?.data.get(place))
    }

    /// Like [`Self::unit_bytes`], for a block that is in no direct run.
    pub fn journaled_bytes(&self, place: u64) -> Option<&Bytes> {
        self.unwritten.newest(place)
    }

    /// The stored blocks of a pack that is on its way to the device, which then has none of them for certain.
    pub fn pack_bytes(&self, pack: &Pack) -> Option<Vec<Bytes>> {
        pack.stored.iter().map(|unit| self.unit_bytes(unit.place)).collect()
    }

    /// The last pending run that begins at this block or before it.
    fn run_up_to(&self, place: u64) -> Option<&DirectRun> {
        self.pending_runs.range(..=place).next_back().map(|(_, run)| &**run)
    }

    /// The blocks from this one on that are in no pending run, so that a large read need not look up each of them.
    pub fn without_runs_from(&self, place: u64) -> Range<u64> {
        if self.run_up_to(place).is_some_and(|run| run.data.contains(place)) {
            return place..place;
        }
        place..self.pending_runs.range(place..).next().map_or(u64::MAX, |(first, _)| *first)
    }

    pub fn pending_run_count(&self) -> usize {
        self.pending_runs.len()
    }

    /// The versions of journaled blocks that wait.
    pub fn waiting_count(&self) -> usize {
        self.unwritten.version_count()
    }

    pub fn note_idle(&mut self) {
        self.is_idle = true;
    }

    pub fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// Whether the waiting blocks take too much memory, or are unlikely to be written again soon.
    pub fn is_due(&self) -> bool {
        self.is_idle || self.new_units > NEW_UNITS_MAX || self.waiting_count() * WAITING_UNIT_BYTES > self.bytes_max
    }

    /// Whether a replay would repeat so many scattered writes that a hard disk needs seconds for them.
    pub fn has_many_untrimmed_extents(&self) -> bool {
        self.untrimmed_extents > UNTRIMMED_EXTENTS_MAX
    }

    pub fn note_trimmed(&mut self) {
        assert!(self.sweep.is_none(), "the ring has the only other copy of a sweep's blocks");
        self.untrimmed_extents = 0;
    }

    pub fn is_thread_woken(&self) -> bool {
        self.is_thread_woken
    }

    pub fn set_thread_woken(&mut self, is_woken: bool) {
        self.is_thread_woken = is_woken;
    }

    fn pressure(&self, replayed: usize, journal: &Journal) -> u64 {
        let count = self.waiting_count();
        let replayed = replayed.min(count);
        let waiting_bytes = ((count - replayed) * WAITING_UNIT_BYTES + replayed * UNIT_LENGTH) as u64;
        let memory = waiting_bytes * PRESSURE_FULL / self.bytes_max.max(1) as u64;
        memory.max(journal.ring_used() * PRESSURE_FULL / journal.ring_bytes())
    }

    fn due_units(&self, journal: &Journal) -> usize {
        let Some(sweep) = &self.sweep else { return 0 };
        // A crash can leave the ring near the usual end, with all blocks still to be written.
        let end = match sweep.replayed {
            0 => PRESSURE_END,
            _ => PRESSURE_END.max(sweep.first_pressure.midpoint(PRESSURE_FULL)),
        };
        let room = end.saturating_sub(self.pressure(sweep.replayed, journal));
        let later = (sweep.total * room).checked_div(end.saturating_sub(sweep.first_pressure)).unwrap_or(0);
        sweep.blocks.len().saturating_sub(usize::try_from(later).unwrap_or(usize::MAX))
    }

    /// Whether a sweep should begin, continue or end.
    pub fn wants_slice(&self, journal: &Journal) -> bool {
        match &self.sweep {
            Some(sweep) => sweep.blocks.len() <= SLICE_UNITS || self.due_units(journal) >= SLICE_UNITS,
            None => self.pressure(0, journal) > PRESSURE_FULL / 2,
        }
    }

    /// Whether commits should wait for the sweep.
    pub fn lags(&self, journal: &Journal) -> bool {
        self.due_units(journal) > OVERDUE_UNITS_MAX
    }

    pub fn is_sweeping(&self) -> bool {
        self.sweep.is_some()
    }

    /// Precedes the gathering for a sweep. Later writes count toward the next sweep.
    pub fn begin_gathering(&mut self) {
        (self.is_idle, self.new_units) = (false, 0);
    }

    /// Adds some waiting blocks of the records up to `target`. Returns where to continue.
    pub fn gather(&self, from: u64, target: u64, blocks: &mut Blocks) -> Option<u64> {
        self.unwritten.gather(from, target, blocks)
    }

    /// Begins a sweep over gathered blocks, which form so many `extents`.
    pub fn begin_sweep(&mut self, target: u64, blocks: Blocks, extents: usize, replayed: usize, journal: &Journal) {
        assert!(self.sweep.is_none(), "one sweep runs at a time");
        self.untrimmed_extents += extents;
        let first_pressure = self.pressure(replayed, journal);
        self.sweep = Some(Sweep { target, total: blocks.len() as u64, blocks, first_pressure, replayed });
    }

    /// The size of the sweep's next slice.
    pub fn slice_units(&self, journal: &Journal) -> usize {
        self.due_units(journal).max(SLICE_UNITS)
    }

    /// Takes up to `count` blocks of the sweep. If they are the last, the sweep ends, and its target is returned too.
    pub fn take_slice(&mut self, count: usize) -> Option<(Blocks, Option<u64>)> {
        let sweep = self.sweep.as_mut()?;
        let blocks = sweep.blocks.split_off(sweep.blocks.len().saturating_sub(count));
        Some((blocks, self.sweep.take_if(|sweep| sweep.blocks.is_empty()).map(|sweep| sweep.target)))
    }

    /// Drops some blocks of a sweep that has been written. Returns whether more are left.
    pub fn forget_written(&mut self, target: u64) -> bool {
        self.unwritten.forget_some(target)
    }
}
