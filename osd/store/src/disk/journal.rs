//! The journal's steps: making a group durable, and carrying out what is durable.
//!
//! One group is on its way at a time, with everything that waited when it began: under load groups grow by
//! themselves, and an idle store commits a single write at once. The next group is written only after the flush of
//! the one before, so at most the last group of a ring can be torn.

use std::{sync::MutexGuard, time::Duration};

use types::Result;

use super::{
    changes::keep_last_of_each_key,
    checkpoint::Scope,
    engine::{Engine, JournalScratch},
    few::Few,
    group::{EncodedGroup, GROUP_HEADER_BYTES, GroupHeader, Record, encode_group},
    keys::APPLIED_THROUGH,
    object::SEGMENT_UNITS,
    staging::UNIT_LENGTH,
    state::{Durable, Journal, State},
    straight::send_straight,
};
use crate::{
    clock::now,
    device::{AlignedBuffer, DEVICE_ALIGNMENT},
    key_value::KeyChange,
    object_store::{CommitCallback, UNIT_BYTES},
};

/// Most bytes of one group in the ring: a write of some milliseconds, beyond which the flush costs little.
const GROUP_BYTES_MAX: usize = 4 << 20;
/// Most bytes that go straight to their places with one group, so that small writes behind it wait only so long.
const GROUP_DIRECT_BYTES_MAX: usize = 16 << 20;
/// The limit on a slow device while no small write waits. Two flushes then cost a hard disk about a tenth of its time.
const SLOW_GROUP_DIRECT_BYTES_MAX: usize = 32 << 20;
/// Bytes copied together before direct runs that are not aligned are written: a whole object of the common size.
const COPY_BYTES: usize = 4 << 20;
const _: () = assert!(COPY_BYTES >= SEGMENT_UNITS * UNIT_LENGTH, "no piece of an object is longer than a segment");
/// Records looked at under one hold of the state's lock: some ten microseconds, so that nobody who submits waits long.
const RECORDS_PER_LOCK: usize = 32;
/// Bytes of records that are durable and not carried out at which the journal waits: the database lags.
const APPLY_BYTES_MAX: usize = 32 << 20;

/// Bytes in the ring of a group that a caller writes itself: what a fast device takes in 250 microseconds.
const COMMIT_HERE_BYTES_MAX: usize = 256 << 10;

/// Where the next group goes. Nobody but who holds the journal's gate changes it.
struct Head {
    position: u64,
    durable_through: u64,
    /// Bytes of the ring that are free at least.
    free_bytes: u64,
    is_device_slow: bool,
}

impl Head {
    fn of(State { journal, pacing, .. }: &State) -> Self {
        Self {
            position: journal.head_position(),
            durable_through: journal.durable_through(),
            free_bytes: journal.ring_bytes() - journal.ring_used(),
            is_device_slow: pacing.is_slow(),
        }
    }
}

fn group_bytes_max(journal: &Journal) -> usize {
    GROUP_BYTES_MAX.min(journal.record_bytes_max() * 2)
}

impl Engine {
    /// Makes the next group durable and answers those who wait for it. `false` when nothing waited.
    pub fn step_journal(&self) -> bool {
        let mut scratch = self.journal_gate.lock().expect("a panic in a step is a broken invariant");
        let Some((records, head)) = self.take_group() else { return false };
        self.commit_group(records, head, &mut scratch);
        true
    }

    /// Makes the turn that began with this sequence durable on the thread that submitted it, where that is quicker than giving it
    /// to the journal's.
    pub fn commit_or_wake(&self, mut state: MutexGuard<'_, State>, first: u64) {
        // Gates are taken before the state's lock, so here this one can only be tried.
        let gate = Self::is_for_its_caller(&state, first).then(|| self.journal_gate.try_lock());
        let Some(Ok(mut scratch)) = gate else { return self.wake_journal(state) };
        let count = state.journal.queued().len();
        let (records, head) = (state.journal.take(count), Head::of(&state));
        drop(state);
        self.commit_group(records, head, &mut scratch);
    }

    /// Whether the queue has this turn alone, nothing else is likely to come, and writing it means no wait but for the device.
    fn is_for_its_caller(state: &State, first: u64) -> bool {
        let queue = state.journal.queued();
        let is_all =
            state.pacing.commits_here(queue.len()) && queue.front().is_some_and(|record| record.sequence == first);
        if !is_all || queue.iter().any(|record| !record.runs.is_empty()) {
            return false;
        }
        let bytes = GROUP_HEADER_BYTES + queue.iter().map(Record::ring_bytes).sum::<usize>();
        bytes <= COMMIT_HERE_BYTES_MAX.min(group_bytes_max(&state.journal))
            && state.journal.has_room(bytes.next_multiple_of(DEVICE_ALIGNMENT) as u64)
            && state.journal.apply_bytes() <= APPLY_BYTES_MAX
            && !state.write_back.lags(&state.journal)
    }

    /// Writes and flushes an empty group when the last one is not yet known to be flushed, so that a torn tail and a
    /// damaged one differ (docs/internals/invariants.md#torn-tail). `false` when there was no need.
    pub fn step_certain(&self) -> bool {
        let mut scratch = self.journal_gate.lock().expect("a panic in a step is a broken invariant");
        let head = {
            let state = self.state();
            let needed = !state.journal.is_certain() && state.journal.queued().is_empty();
            if !needed || state.refusal.is_some() {
                return false;
            }
            Head::of(&state)
        };
        self.commit_group(Vec::new(), head, &mut scratch);
        true
    }

    /// Whoever wrote has stopped. Has what waits in memory brought to its place, on the checkpoint's thread; when nothing waits any
    /// more, gives back the memory of groups, and of payloads what is due, and says so.
    pub fn step_rest(&self) -> bool {
        let mut state = self.state();
        if state.write_back.waiting_count() > 0
            || state.write_back.is_sweeping()
            || state.space.wants_release(true)
            || state.awaits_apply()
            || state.has_long_replay()
        {
            state.write_back.note_idle();
            self.wake_checkpoint(&mut state);
            return false;
        }
        drop(state);
        self.journal_gate.lock().expect("a panic in a step is a broken invariant").groups.shrink();
        buffers::rest();
        true
    }

    /// What waits, as much as one group takes; `None` when that is nothing.
    fn take_group(&self) -> Option<(Vec<Record>, Head)> {
        let mut state = self.state();
        while state.journal.apply_bytes() > APPLY_BYTES_MAX && state.refusal.is_none() {
            drop(state);
            self.step_apply();
            state = self.state();
        }
        if state.refusal.is_some() || state.journal.queued().is_empty() {
            return None;
        }
        let group_bytes_max = group_bytes_max(&state.journal);
        let is_bulk = state.pacing.is_slow() && state.journal.queued().iter().all(|record| !record.runs.is_empty());
        let direct_bytes_max = if is_bulk { SLOW_GROUP_DIRECT_BYTES_MAX } else { GROUP_DIRECT_BYTES_MAX };
        let (mut ring_bytes, mut direct_bytes, mut count) = (GROUP_HEADER_BYTES, 0, 0);
        for record in state.journal.queued() {
            ring_bytes += record.ring_bytes();
            direct_bytes += record.runs.iter().map(|run| run.crcs.len() * UNIT_LENGTH).sum::<usize>();
            if count > 0 && (ring_bytes > group_bytes_max || direct_bytes > direct_bytes_max) {
                break;
            }
            count += 1;
        }
        let records = state.journal.take(count);
        Some((records, Head::of(&state)))
    }

    fn commit_group(&self, mut records: Vec<Record>, head: Head, scratch: &mut JournalScratch) {
        // With an external journal, a single direct run would make the whole group wait for the data device.
        if !self.layout.has_external_journal {
            send_straight(&mut records, head.is_device_slow);
        }
        let header = GroupHeader::of(
            &records,
            self.identity.store_uuid,
            self.generation,
            head.position,
            records.first().map_or(head.durable_through + 1, |record| record.sequence),
            head.durable_through,
        );
        let group = encode_group(header, &records, &mut scratch.groups);
        let length = group.buffer.len() as u64;
        // The ring's free part only grows until this group is in it.
        let fits = if length <= head.free_bytes { Ok(()) } else { self.wait_ring(length) };
        let written = fits.and_then(|()| {
            let begun = now();
            self.write_group(&records, head.position, &group.buffer, scratch)?;
            Ok(now().saturating_sub(begun))
        });
        match written {
            Ok(device_time) => self.group_committed(records, group, device_time),
            Err(error) => {
                self.fail(&error, records.into_iter().filter_map(|record| record.done).collect());
            }
        }
    }

    /// Waits until the ring has space, by bringing older records to their end. Never an error for lack of space:
    /// everything durable can be carried out and trimmed without the journal.
    fn wait_ring(&self, bytes: u64) -> Result<()> {
        loop {
            let fits = {
                let state = self.state();
                if let Some(refusal) = &state.refusal {
                    return Err(refusal.clone());
                }
                state.journal.has_room(bytes)
            };
            if fits {
                return Ok(());
            }
            self.step_checkpoint(Scope::Trim);
        }
    }

    /// Writes a group at a ring position (around the ring's end in two pieces), and its direct runs to their places, and makes
    /// that durable. All of it side by side: none of it counts before the flush, and opening asks for all of it.
    fn write_group(&self, records: &[Record], position: u64, group: &[u8], scratch: &mut JournalScratch) -> Result<()> {
        let offset = position % self.layout.ring_bytes;
        let until_end = usize::try_from(self.layout.ring_bytes - offset).unwrap_or(usize::MAX);
        let (first, second) = group.split_at(group.len().min(until_end));
        let mut writes: Vec<(u64, &[u8])> = Vec::with_capacity(2 + records.len());
        writes.push((self.layout.ring_start + offset, first));
        if !second.is_empty() {
            writes.push((self.layout.ring_start, second));
        }
        let runs = records.iter().flat_map(|record| &record.runs);
        let mut pieces = runs.flat_map(|run| run.data.iter()).map(|piece| (piece.first, &piece.bytes)).peekable();
        if pieces.peek().is_none() {
            return writes.iter().try_for_each(|(offset, part)| self.device.write_durably(*offset, part));
        }
        while pieces.peek().is_some() {
            // What a session received lies as the device wants it; the rest is copied, a part of it at a time.
            let copy = scratch.copy.get_or_insert_with(|| AlignedBuffer::zeroed(COPY_BYTES));
            let mut free = &mut copy[..];
            while let Some((place, piece)) = pieces.next_if(|(_, piece)| is_aligned(piece) || free.len() >= piece.len())
            {
                if is_aligned(piece) {
                    writes.push((place * UNIT_BYTES, piece));
                } else {
                    let (target, rest) = std::mem::take(&mut free).split_at_mut(piece.len());
                    target.copy_from_slice(piece);
                    writes.push((place * UNIT_BYTES, target));
                    free = rest;
                }
            }
            self.device.write_many(&writes)?;
            writes = Vec::new();
        }
        if !writes.is_empty() {
            self.device.write_many(&writes)?;
        }
        self.device.flush()
    }

    fn group_committed(&self, mut records: Vec<Record>, group: EncodedGroup, device_time: Duration) {
        let EncodedGroup { header, buffer } = group;
        let callbacks: Few<CommitCallback, 32> = records.iter_mut().filter_map(|record| record.done.take()).collect();
        let buffer = (header.payload_units > 0).then(|| buffer.freeze());
        let is_small =
            header.group_bytes() <= COMMIT_HERE_BYTES_MAX && records.iter().all(|record| record.runs.is_empty());
        let mut state = self.state();
        let (queued, lagging) = (state.journal.queued().len(), state.journal.apply_bytes());
        state.write_back.note_durable(&mut records, buffer.as_ref(), header.payload_offset());
        state.pacing.note_commit(&records, queued, device_time, is_small);
        state.journal.note_durable(&header, &mut records);
        // Woken when there is something at all, to look at the time, and when there is enough.
        let crosses = lagging < self.apply_batch_bytes && state.journal.apply_bytes() >= self.apply_batch_bytes;
        if lagging == 0 || crosses {
            self.signals.apply.notify_one();
        }
        if state.pacing.end_rest() {
            self.signals.journal.notify_one();
        }
        self.wake_checkpoint(&mut state);
        drop(state);
        for done in callbacks {
            done(Ok(()));
        }
    }

    /// Carries out in the key-value half what is durable. `false` when there is nothing.
    pub fn step_apply(&self) -> bool {
        let mut records = self.apply_gate.lock().expect("a panic in a step is a broken invariant");
        {
            let mut state = self.state();
            if state.refusal.is_some() {
                return false;
            }
            state.journal.take_durable(&mut records);
        }
        let Some(last) = records.last() else { return false };
        let applied_through = last.sequence;
        if let Err(error) = self.write_batch(&records, applied_through) {
            self.fail(&error, Vec::new());
            return false;
        }
        for some in records.chunks_mut(RECORDS_PER_LOCK) {
            let mut state = self.state();
            some.iter_mut().for_each(|record| self.applied(&mut state, record));
        }
        let mut retiring = Some(self.state().overlay.applied(applied_through));
        while let Some(rest) = retiring {
            retiring = self.state().overlay.retire(rest);
        }
        records.clear();
        let mut state = self.state();
        state.journal.note_applied(applied_through);
        state.fit_caches();
        self.wake_checkpoint(&mut state);
        true
    }

    /// Gives the key-value half what is left of these records when the last of them has had its effect.
    fn write_batch(&self, records: &[Durable], through: u64) -> Result<()> {
        let mut batch = Vec::with_capacity(records.iter().map(|record| record.changes.count()).sum::<usize>() + 1);
        for some in records.chunks(RECORDS_PER_LOCK) {
            let state = self.state();
            for record in some {
                let is_left = |change: &_| !state.overlay.is_removed_later(record.sequence, through, *change);
                batch.extend(record.changes.iter().filter(is_left));
            }
        }
        let applied = through.to_le_bytes();
        batch.push(KeyChange::Put { key: APPLIED_THROUGH, value: &applied });
        keep_last_of_each_key(&mut batch);
        self.write_with_allocation(batch, through)
    }

    fn applied(&self, state: &mut State, record: &mut Durable) {
        state.overlay.retire_tombstones(record.sequence, &record.changes);
        state.write_back.note_applied(record);
        state.space.note_applied(record);
    }
}

fn is_aligned(piece: &[u8]) -> bool {
    piece.as_ptr().addr().is_multiple_of(DEVICE_ALIGNMENT)
}
