//! The records on their way through the ring: queued, then durable, then applied to the database, then trimmed.
//!
//! Invariants
//! 1. Records pass each of these stages in the order of their sequences, and without a gap.
//! 2. `tail.sequence <= applied_through + 1`, and `applied_through <= durable_through < next_sequence`.
//! 3. The head is at most the size of the ring ahead of the tail.

use std::collections::VecDeque;

use crate::{
    disk::{
        changes::Changes,
        few::Few,
        group::{GroupHeader, Record},
        placement::direct_units_min,
        superblock::Superblock,
    },
    object_store::CommitCallback,
};

/// The oldest commit batch that a replay needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tail {
    pub position: u64,
    pub sequence: u64,
}

impl Tail {
    fn of(superblock: &Superblock) -> Self {
        Self { position: superblock.tail_position, sequence: superblock.tail_sequence }
    }

    /// The tail once this commit batch is trimmed.
    fn after(header: &GroupHeader) -> Self {
        Self { position: header.position + header.group_bytes() as u64, sequence: header.sequence_last() + 1 }
    }
}

/// What is left to do of a record that is durable. Thousands wait, so it has no more than that.
pub(crate) struct Durable {
    pub sequence: u64,
    pub changes: Changes,
    /// The versions of the blocks that it wrote to the journal, as `Unwritten` numbers them.
    pub versions: Few<u64, 2>,
    /// As in [`Record`].
    pub freed: Vec<u64>,
}

pub(crate) struct Journal {
    ring_bytes: u64,
    record_bytes_max: usize,
    direct_units_min: usize,

    next_sequence: u64,
    queue: VecDeque<Record>,
    /// The first sequence of the transactions that one caller is submitting together.
    turn_began_at: Option<u64>,

    durable_through: u64,
    /// The highest sequence that a commit batch or a superblock on the device says was flushed.
    certain_through: u64,
    apply_queue: Vec<Durable>,
    apply_bytes: usize,
    applied_through: u64,

    head_position: u64,
    tail: Tail,
    /// The end of each commit batch in the ring, oldest first. A trim moves the tail to one of them.
    group_ends: VecDeque<Tail>,
    superblock_writes: u64,
    /// Commit batches and records that were made durable since the store was opened.
    group_count: u64,
    record_count: u64,
}

impl Journal {
    /// The journal of a store that has just written both copies of `superblock`, and then the empty batch `first`. All
    /// earlier records are applied.
    pub fn new(superblock: &Superblock, first: &GroupHeader) -> Self {
        let (layout, end) = (&superblock.layout, Tail::after(first));
        Self {
            ring_bytes: layout.ring_bytes,
            record_bytes_max: usize::try_from(layout.record_bytes_max()).unwrap_or(usize::MAX),
            direct_units_min: direct_units_min(layout),
            next_sequence: end.sequence,
            queue: VecDeque::new(),
            turn_began_at: None,
            durable_through: first.sequence_last(),
            certain_through: first.sequence_last(),
            apply_queue: Vec::new(),
            apply_bytes: 0,
            applied_through: first.sequence_last(),
            head_position: end.position,
            tail: Tail::of(superblock),
            group_ends: VecDeque::from([end]),
            superblock_writes: superblock.writes + 2,
            group_count: 0,
            record_count: 0,
        }
    }

    pub fn record_bytes_max(&self) -> usize {
        self.record_bytes_max
    }

    /// The fewest consecutive blocks that bypass the journal without compression.
    pub fn direct_units_min(&self) -> usize {
        self.direct_units_min
    }

    pub fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// Queues a record under the same hold of the lock that has published it.
    pub fn push(&mut self, record: Record) {
        assert_eq!(record.sequence, self.next_sequence, "each published record is queued");
        self.next_sequence += 1;
        self.queue.push_back(record);
    }

    /// Holds back the records that follow until [`Self::end_turn`]. Returns the sequence of the first.
    pub fn begin_turn(&mut self) -> u64 {
        *self.turn_began_at.insert(self.next_sequence)
    }

    pub fn end_turn(&mut self) {
        self.turn_began_at = None;
    }

    pub fn queued(&self) -> &VecDeque<Record> {
        &self.queue
    }

    /// The records that are a reason to write a commit batch. The start of a turn is none, because its rest follows.
    pub fn ready_count(&self) -> usize {
        let oldest = self.queue.front().map(|record| record.sequence);
        if self.turn_began_at.is_some_and(|first| oldest >= Some(first)) { 0 } else { self.queue.len() }
    }

    /// Takes the oldest records for a commit batch. The caller holds the journal's gate.
    pub fn take(&mut self, count: usize) -> Vec<Record> {
        self.queue.drain(..count).collect()
    }

    /// Empties the queue of a store that has stopped. The caller refuses the records through their callbacks.
    pub fn abandon(&mut self) -> impl Iterator<Item = CommitCallback> + use<> {
        std::mem::take(&mut self.queue).into_iter().filter_map(|record| record.done)
    }

    /// Records a flushed commit batch, and moves what remains to do of its records to the apply queue.
    pub fn note_durable(&mut self, header: &GroupHeader, records: &mut [Record]) {
        let begin = (header.position, header.sequence_first);
        assert_eq!(begin, (self.head_position, self.durable_through + 1), "each commit batch follows the last");
        let end = Tail::after(header);
        self.head_position = end.position;
        assert!(self.ring_used() <= self.ring_bytes, "the head does not overwrite the tail");
        self.durable_through = header.sequence_last();
        self.certain_through = header.flushed_through;
        self.group_ends.push_back(end);
        self.group_count += 1;
        self.record_count += records.len() as u64;
        for record in records {
            self.apply_bytes += record.changes.encoded().len();
            self.apply_queue.push(Durable {
                sequence: record.sequence,
                changes: std::mem::take(&mut record.changes),
                versions: record.units.iter().map(|unit| unit.version).collect(),
                freed: std::mem::take(&mut record.freed),
            });
        }
    }

    pub fn durable_through(&self) -> u64 {
        self.durable_through
    }

    /// Whether the device says that the last durable record was flushed, so that its damage cannot pass for a torn tail.
    pub fn is_certain(&self) -> bool {
        self.certain_through >= self.durable_through
    }

    pub fn group_count(&self) -> u64 {
        self.group_count
    }

    pub fn record_count(&self) -> u64 {
        self.record_count
    }

    pub fn has_records_to_apply(&self) -> bool {
        !self.apply_queue.is_empty()
    }

    /// The metadata changes of the apply queue.
    pub fn apply_bytes(&self) -> usize {
        self.apply_bytes
    }

    /// Exchanges the apply queue with an empty list, whose memory the queue then uses again.
    pub fn take_durable(&mut self, records: &mut Vec<Durable>) {
        assert!(records.is_empty(), "the previous records were applied");
        self.apply_bytes = 0;
        std::mem::swap(&mut self.apply_queue, records);
    }

    pub fn note_applied(&mut self, through: u64) {
        assert!((self.applied_through..=self.durable_through).contains(&through), "only durable records are applied");
        self.applied_through = through;
    }

    pub fn applied_through(&self) -> u64 {
        self.applied_through
    }

    pub fn head_position(&self) -> u64 {
        self.head_position
    }

    pub fn tail(&self) -> Tail {
        self.tail
    }

    pub fn ring_bytes(&self) -> u64 {
        self.ring_bytes
    }

    /// The bytes between the ring's tail and its head.
    pub fn ring_used(&self) -> u64 {
        self.head_position - self.tail.position
    }

    pub fn has_room(&self, bytes: u64) -> bool {
        self.ring_used() + bytes <= self.ring_bytes
    }

    pub fn is_over_half_full(&self) -> bool {
        self.ring_used() > self.ring_bytes / 2
    }

    /// Whether the ring has a record that a replay would read.
    pub fn has_untrimmed_records(&self) -> bool {
        self.tail.sequence <= self.durable_through
    }

    /// The tail behind all commit batches that have no record above `sequence`.
    pub fn tail_after(&self, sequence: u64) -> Tail {
        self.group_ends.iter().take_while(|end| end.sequence <= sequence + 1).last().copied().unwrap_or(self.tail)
    }

    /// The count of writes with which the next pair of superblocks begins.
    pub fn superblock_writes(&self) -> u64 {
        self.superblock_writes
    }

    /// Records that both copies of a superblock are durable. The caller holds the checkpoint gate.
    pub fn note_superblocks(&mut self, superblock: &Superblock) {
        assert_eq!(superblock.writes, self.superblock_writes, "one thread at a time writes superblocks");
        self.superblock_writes += 2;
    }

    /// Like [`Self::note_superblocks`], and frees the ring up to the superblock's tail.
    pub fn trim(&mut self, superblock: &Superblock) {
        self.note_superblocks(superblock);
        let tail = Tail::of(superblock);
        assert!((self.tail.sequence..=self.applied_through + 1).contains(&tail.sequence), "a replay needs the rest");
        self.tail = tail;
        self.certain_through = self.certain_through.max(superblock.flushed_through);
        while self.group_ends.pop_front_if(|end| end.position <= tail.position).is_some() {}
    }
}
