//! What an open store knows in memory, behind one lock. Its holder does no device I/O, and asks the database only for what is
//! in memory ([`crate::ReadTier::Memory`]).
//!
//! Invariants
//! 1. `applied_through <= durable_through < next_sequence`. Records between `applied_through` and `durable_through`
//!    are in `apply_queue`, those above `durable_through` in `journal_queue` or on their way to the device.
//! 2. `overlay` holds the metadata changes of exactly the records above `applied_through`.
//! 3. `data` holds bytes only of units that no published record has written since they were read.
//! 4. A unit is free in `allocator` only if no record that a replay could begin with refers to it.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use types::{Error, ObjectId, Transaction};

use super::{
    allocation_log::Unlogged,
    allocator::{Allocator, Run},
    budget::CacheBudget,
    cache::Cache,
    cached::MetadataCache,
    changes::Changes,
    clone_cache::CloneCache,
    few::Few,
    group::{DirectRun, Record},
    growth::Growth,
    overlay::Overlay,
    pace::Pace,
    pack::Pack,
    prefetch::Prefetch,
    shared_units::SharedUnits,
    staging::UNIT_LENGTH,
    unwritten::Unwritten,
    write_back::Sweep,
};
use crate::{
    device::AlignedBuffer,
    object_store::{CommitCallback, ConfigChanges},
};

/// What somebody asked to be done.
pub(crate) enum Change {
    Objects(Transaction),
    Config(ConfigChanges),
}

impl Change {
    /// Bytes of object data it carries.
    pub fn data_bytes(&self) -> usize {
        match self {
            Self::Objects(transaction) => transaction.data_bytes(),
            Self::Config(_) => 0,
        }
    }
}

/// A change that waits to be prepared, because that needs the disk.
pub(crate) struct Submission {
    pub change: Change,
    pub done: CommitCallback,
}

/// Numbers that objects share to tell that one of them has changed: enough that readers rarely look again for nothing.
pub(crate) const CHANGE_COUNTERS: usize = 1024;

/// A unit with its place in the cache.
const REMEMBERED_UNIT_BYTES: usize = UNIT_LENGTH + 128;

/// A group in the ring.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GroupMark {
    pub sequence_last: u64,
    pub end_position: u64,
}

/// What is left to do of a record that is durable. Thousands wait, so it has no more than that.
pub(crate) struct Durable {
    pub sequence: u64,
    pub changes: Changes,
    /// Of the units that it wrote to the journal, as [`Unwritten`] numbers them.
    pub versions: Few<u64, 2>,
    /// As in [`Record`].
    pub freed: Vec<u64>,
}

/// Units to be free once the record that freed them needs no replay.
#[derive(Debug)]
pub(crate) struct PendingFree {
    pub sequence: u64,
    pub runs: Vec<Run>,
}

/// How much data is compressed, and into how much.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct PackTotals {
    /// Units of data that were put into packs.
    pub data_units: u64,
    /// Units of the device that the packs take.
    pub stored_units: u64,
}

impl PackTotals {
    pub fn add(&mut self, pack: &Pack) {
        self.data_units += pack.count as u64;
        self.stored_units += pack.stored.len() as u64;
    }

    pub fn remove(&mut self, pack: &Pack) {
        self.data_units -= pack.count as u64;
        self.stored_units -= pack.stored.len() as u64;
    }
}

/// Everything behind the lock.
pub(crate) struct State {
    /// Set by the first failure and by closing; then everything is refused with it.
    pub refusal: Option<Error>,
    /// Set when an orderly end has begun: nothing new is taken.
    pub closing: bool,
    /// Whether the device is told which units are free.
    pub discards: bool,
    /// Whether the first refused transaction stops the store, because those behind it build on it.
    pub stops_at_refusal: bool,
    /// Whether a read of stored bytes rewrites what it finds fragmented.
    pub defragments: bool,
    /// Whether other reads do so too.
    pub defragments_for_clients: bool,
    /// The fragmented reads of clients that are still to be skipped after a rewrite that could move nothing.
    pub defragment_pause: u32,
    /// Whether the upgrade gate allows new shared segments.
    pub shares_segments: bool,
    /// Counts the published records that may have changed a link count.
    pub link_changes: u64,

    pub unprepared: VecDeque<Submission>,
    /// Whether a thread prepares a change right now; changes are prepared one at a time, in order.
    pub preparing: bool,
    /// Changes submitted and prepared (or refused) so far.
    pub submitted_count: u64,
    pub prepared_count: u64,
    /// For the objects that share a number: `submitted_count` at the last change of one of them that had to wait.
    pub queued_at: Box<[u64; CHANGE_COUNTERS]>,
    pub prefetches: VecDeque<Prefetch>,

    pub next_sequence: u64,
    pub durable_through: u64,
    pub applied_through: u64,
    /// The highest sequence that a group or superblock on the device says was flushed.
    pub certain_through: u64,
    pub journal_queue: VecDeque<Record>,
    /// What the next group waits for.
    pub pace: Pace,
    /// With how many queued records the journal's thread wants to be woken; zero while it is not asleep.
    pub journal_wakes_at: usize,
    /// Whether the journal's thread sleeps because the end is certain: whoever writes a group then wakes it.
    pub journal_rests: bool,
    /// With how many records a turn has all that are likely to come, so that it is better written by whoever submits it. `None`
    /// when the last group kept the device busy for too long for that.
    pub commits_here_from: Option<usize>,
    /// The first sequence of a turn that is being submitted.
    pub turn_began_at: Option<u64>,
    /// When object data was made durable last.
    pub written_at: Duration,
    /// Whether that is long ago, so that what waits in memory goes to its places.
    pub is_idle: bool,
    /// Units that rode in the journal to new places since write-back began last.
    pub new_units: usize,
    pub sweep: Option<Sweep>,
    /// The separate extents written back since the last trim. A replay would write them again.
    pub untrimmed_extents: usize,
    /// The moving average of the device's time for a small commit batch.
    pub small_commit_time: Duration,
    /// Whether the data device behaves like a hard disk.
    pub is_slow: bool,
    /// Whether the checkpoint's thread was told of work since it last looked for some.
    pub checkpoint_woken: bool,
    pub apply_queue: Vec<Durable>,
    pub apply_bytes: usize,

    /// Where the changes of the next record go.
    pub changes_memory: BytesMut,
    /// Where the key of a header is put together to be looked up.
    pub key_scratch: Vec<u8>,
    pub overlay: Overlay,
    pub cache_budget: CacheBudget,
    /// Whether the log has reported that the allocation map exceeds the budget.
    pub has_reported_excess: bool,
    pub cached: MetadataCache,
    /// Units that were read, by place.
    pub data: Cache<u64, Bytes>,
    pub clone_cache: CloneCache,
    /// Published changes of the objects that share a number.
    pub changes: Box<[u64; CHANGE_COUNTERS]>,

    pub unwritten: Unwritten,
    /// Runs on their way to the device, by first place.
    pub pending_runs: BTreeMap<u64, Arc<DirectRun>>,
    pub allocator: Allocator,
    /// `None` for a device of a fixed size.
    pub growth: Option<Growth>,
    pub shared: SharedUnits,
    /// Packs that something refers to.
    pub packs: PackTotals,
    pub unlogged: Unlogged,
    pub pending_free: VecDeque<PendingFree>,
    /// Units freed by records prepared so far and not yet free in `allocator`.
    pub unreleased_units: u64,
    pub reserve_units: u64,
    pub record_bytes_max: usize,
    /// The fewest consecutive units that bypass the journal without compression.
    pub direct_units_min: usize,
    /// Whether the database's file system is nearly full, as last measured.
    pub database_full: bool,
    /// The usage, in thousandths, at which the store's user stops ordinary writes.
    pub full_permille: u32,

    pub head_position: u64,
    pub tail_position: u64,
    pub tail_sequence: u64,
    pub groups: VecDeque<GroupMark>,
    pub superblock_writes: u64,
    /// Groups and records made durable since the store was opened.
    pub group_count: u64,
    pub record_count: u64,
    /// Objects in which reads have met a damaged block, until the OSD takes them.
    pub damaged: Vec<ObjectId>,
}

impl State {
    /// Counts up, perhaps more often, when the object changes.
    pub fn changes_of(&self, object: &ObjectId) -> u64 {
        self.changes[counter_of(object)]
    }

    /// An object has changed.
    pub fn note_change(&mut self, object: &ObjectId) {
        self.changes[counter_of(object)] += 1;
    }

    /// The change that was submitted last has to wait until it is prepared.
    pub fn queue_unprepared(&mut self, submission: Submission) {
        if let Change::Objects(transaction) = &submission.change {
            for op in &transaction.ops {
                self.queued_at[counter_of(op.object())] = self.submitted_count;
            }
        }
        self.unprepared.push_back(submission);
    }

    /// The `prepared_count` from which on a read of this object, or of any, sees all that was submitted.
    pub fn prepared_count_for(&self, object: Option<&ObjectId>) -> u64 {
        object.map_or(self.submitted_count, |object| self.queued_at[counter_of(object)])
    }

    /// The newest bytes of a unit, where memory has them.
    pub fn unit_bytes(&self, place: u64) -> Option<Bytes> {
        self.unwritten.newest(place).cloned().or_else(|| self.run_bytes(place))
    }

    fn run_bytes(&self, place: u64) -> Option<Bytes> {
        self.run_up_to(place)?.data.get(place)
    }

    /// The last run on its way to the device that begins here or before.
    fn run_up_to(&self, place: u64) -> Option<&DirectRun> {
        self.pending_runs.range(..=place).next_back().map(|(_, run)| &**run)
    }

    /// The same, or what is remembered of the device.
    pub fn remembered_bytes(&mut self, place: u64) -> Option<Bytes> {
        self.unit_bytes(place).or_else(|| self.data.find(&place).cloned())
    }

    /// The places from this one on that no run on its way to the device has; none if one has this. So a large read asks once and
    /// not for each unit.
    pub fn without_runs_from(&self, place: u64) -> Range<u64> {
        if self.run_up_to(place).is_some_and(|run| run.data.contains(place)) {
            return place..place;
        }
        place..self.pending_runs.range(place..).next().map_or(u64::MAX, |(first, _)| *first)
    }

    /// Remembers what was read of an object, units in a row from this place, unless it has changed since its number was `changes`.
    /// Each must have memory of its own: a small part that is used must not keep all of a larger one.
    pub fn remember(&mut self, object: &ObjectId, changes: u64, first: u64, units: impl IntoIterator<Item = Bytes>) {
        if self.changes_of(object) == changes {
            for (place, unit) in (first..).zip(units) {
                self.data.insert(place, unit, REMEMBERED_UNIT_BYTES);
            }
        }
    }

    /// Units get new content.
    pub fn forget(&mut self, places: impl Iterator<Item = u64>) {
        if !self.data.is_empty() || !self.clone_cache.is_empty() {
            for place in places {
                self.data.remove(&place);
                self.clone_cache.forget(place);
            }
        }
    }

    /// What a pack has stored, while it is on its way to the device: then none of it is there for certain.
    pub fn pack_bytes(&self, pack: &Pack) -> Option<Vec<Bytes>> {
        pack.stored.iter().map(|unit| self.unit_bytes(unit.place)).collect()
    }

    /// Records that are a reason for the journal's thread to write a group: the beginning of a turn is none, its rest follows at once.
    pub fn records_for_journal(&self) -> usize {
        let oldest = self.journal_queue.front().map(|record| record.sequence);
        if self.turn_began_at.is_some_and(|first| oldest >= Some(first)) { 0 } else { self.journal_queue.len() }
    }

    /// Bytes between the ring's tail and its head.
    pub fn ring_used(&self) -> u64 {
        self.head_position - self.tail_position
    }

    /// Whether nothing waits to be prepared, so that reads see all that was submitted.
    pub fn is_prepared(&self) -> bool {
        self.unprepared.is_empty() && !self.preparing
    }
}

/// Copies of whole units, each in memory of its own that a later read can have again.
pub(crate) fn copies_of_units(bytes: &[u8]) -> impl Iterator<Item = Bytes> {
    bytes.chunks_exact(UNIT_LENGTH).map(|unit| {
        let mut copy = AlignedBuffer::recycled(UNIT_LENGTH);
        copy.copy_from_slice(unit);
        copy.freeze()
    })
}

/// By the upper bits: what a store holds of a pool may have the lower ones in common.
fn counter_of(object: &ObjectId) -> usize {
    (object.hash >> 16) as usize % CHANGE_COUNTERS
}
