//! The store's machinery without its threads: submit, and steps that each move the work on by one piece.
//!
//! Way of a change: `submit` prepares it (or queues it for `step_prepare`, when that needs the disk) -> `step_journal`
//! makes a group durable and answers -> `step_apply` carries it out in the key-value half -> `step_checkpoint` writes
//! units back, flushes, and trims the journal. Threads run the steps in `disk.rs`; tests run them in any order they
//! like; and a step that needs another one first (no space in the ring: checkpoint) runs it itself. A small turn that is all
//! there is to do goes from `submit_together` to the device on the caller's thread.
//!
//! Locks: the gates of the steps, taken in the order prepare, journal, apply, checkpoint; then the state's lock, held
//! for lookups in memory and bookkeeping only; callbacks run outside of all locks but gates.

use std::sync::{Arc, Condvar, Mutex, MutexGuard};

use bytes::Bytes;
use types::{Error, ObjectId, Result, StoreCounts, StoreUsage, Transaction};

use super::{
    allocation_log::AllocationLog,
    fullness::Fullness,
    group::Record,
    keys::{config_key, header_key, link_count_key, omap_range, prefix_range, segment_key},
    object::Segment,
    pack::Packer,
    sources::{Lending, Loaded, Need, Sources, Stop, header_or_none, missing_segment},
    staging::{Staging, UNIT_LENGTH},
    state::{Change, Durable, State, Submission, Urgency},
    superblock::{Identity, Layout},
    warm::warm_writes,
};
use crate::{
    device::{AlignedBuffer, BlockDevice, Slabs},
    key_value::{KeyValue, ReadTier, ScanEnd},
    object_store::{CommitCallback, ConfigChanges, UNIT_BYTES, check_transaction},
    turn::Then,
};

/// Units kept from data that others build on: such data was let in while there was room, so it may use what else is
/// kept back. These are for removals that must write a part of a unit; 16 are as many as one transaction has objects.
const LAST_UNITS: u64 = 16;

/// Transactions of a turn taken under one hold of the state's lock. A thread that waits for the lock is woken whenever it is let go, and
/// comes too late nearly always: after each transaction, that costs more than it is worth.
const TRANSACTIONS_PER_LOCK: usize = 32;

/// What the threads wait for.
#[derive(Default)]
pub(crate) struct Signals {
    pub prepare: Condvar,
    pub prefetch: Condvar,
    pub journal: Condvar,
    pub apply: Condvar,
    pub checkpoint: Condvar,
    /// A change was prepared or refused: readers that wait for it look again.
    pub prepared: Condvar,
}

/// Memory that the journal's steps use again and again.
#[derive(Default)]
pub(crate) struct JournalScratch {
    pub copy: Option<AlignedBuffer>,
    pub groups: Slabs,
}

/// One open store.
pub(crate) struct Engine {
    pub device: Arc<dyn BlockDevice>,
    pub keys: Arc<dyn KeyValue>,
    pub identity: Identity,
    pub generation: u64,
    /// As it was when the store was opened. The data area of a growing store ends at [`Self::current_layout`].
    pub layout: Layout,
    /// Bytes of durable records with which carrying them out begins at once.
    pub apply_batch_bytes: usize,
    pub state: Mutex<State>,
    pub signals: Signals,
    pub journal_gate: Mutex<JournalScratch>,
    /// With the records that are being carried out; the list and the state's queue take turns.
    pub apply_gate: Mutex<Vec<Durable>>,
    pub checkpoint_gate: Mutex<()>,
    /// Locked after the gates and before the state.
    pub allocation_log: Mutex<AllocationLog>,
}

impl Engine {
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic under the state's lock is a broken invariant; nothing may go on after it")
    }

    /// Why the store refuses work now, if it does.
    pub fn check_open(&self) -> Result<()> {
        match &self.state().refusal {
            Some(refusal) => Err(refusal.clone()),
            None => Ok(()),
        }
    }

    /// Takes a change. When memory has all it needs, reads see it as soon as this returns.
    pub fn submit(&self, change: Change, done: CommitCallback) {
        self.wake_journal(self.take(self.state(), change, done));
    }

    /// Takes several, and only then lets the journal have them. A caller that then waits may make them durable itself.
    pub fn submit_together(&self, transactions: Vec<(Transaction, CommitCallback)>, then: Then) {
        let mut state = self.state();
        let first = state.journal.begin_turn();
        if transactions.len() > 1 {
            warm_writes(&state, transactions.iter().map(|(transaction, _)| transaction));
        }
        for (number, (transaction, done)) in (1usize..).zip(transactions) {
            state = self.take(state, Change::Objects(transaction), done);
            if number.is_multiple_of(TRANSACTIONS_PER_LOCK) {
                drop(state);
                state = self.state();
            }
        }
        state.journal.end_turn();
        match then {
            Then::GoOn => self.wake_journal(state),
            Then::Wait => self.commit_or_wake(state, first),
        }
    }

    /// Lets go of the state only to tell of a refusal.
    fn take<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        change: Change,
        done: CommitCallback,
    ) -> MutexGuard<'a, State> {
        if let Change::Objects(transaction) = &change
            && let Err(error) = check_transaction(transaction)
        {
            drop(state);
            self.refuse(error, done);
            return self.state();
        }
        if let Some(refusal) = state.refusal_of_changes() {
            drop(state);
            done(Err(refusal));
            return self.state();
        }
        if state.intake.is_prepared() {
            match self.prepare(&mut state, &change, &Loaded::default()) {
                Ok(mut record) => {
                    record.done = Some(done);
                    state.intake.note_prepared_at_once();
                    state.journal.push(record);
                    return state;
                }
                Err(Stop::Refused(error)) => {
                    state.intake.note_prepared_at_once();
                    drop(state);
                    self.refuse(error, done);
                    return self.state();
                }
                Err(Stop::Missing(_) | Stop::Space) => {}
            }
        } else if let Change::Objects(transaction) = &change {
            self.queue_prefetches(&mut state, transaction);
        }
        state.intake.queue(Submission { change, done });
        self.signals.prepare.notify_one();
        state
    }

    /// Tells that a transaction cannot be carried out; the others go on, unless they build on it.
    fn refuse(&self, error: Error, done: CommitCallback) {
        if self.state().intake.stops_at_refusal() {
            self.fail(&error.context("apply a transaction that later ones depend on"), vec![done]);
        } else {
            done(Err(error));
        }
    }

    /// From now on the first transaction that is refused stops the store, and only [`LAST_UNITS`] are kept from data.
    pub fn stop_at_refusal(&self) {
        let mut state = self.state();
        state.intake.stop_at_refusal();
        state.space.limit_reserve(LAST_UNITS);
    }

    /// Wakes the journal's thread if it waits for no more than is queued.
    pub fn wake_journal(&self, mut state: MutexGuard<'_, State>) {
        let ready = state.journal.ready_count();
        if state.pacing.take_wake_up(ready) {
            drop(state);
            self.signals.journal.notify_one();
        }
    }

    /// Makes a record of a change and publishes it, or says what is in the way and changes nothing. The caller
    /// queues the record before it releases the lock.
    fn prepare(&self, state: &mut State, change: &Change, loaded: &Loaded) -> Result<Record, Stop> {
        let writes = change.data_bytes();
        if writes > 0 && state.space.is_database_full() && !state.intake.stops_at_refusal() {
            return Err(Error::full("the store's database has no space left for metadata of new data").into());
        }
        let compression = if let Change::Objects(transaction) = change { transaction.compression } else { None };
        let mut staging = Staging::new(state.journal.next_sequence(), writes == 0, compression);
        // Compression is done between two attempts.
        let lending = if compression.is_some() { Lending::Refused } else { Lending::Allowed };
        let mut sources = Sources { state: &mut *state, keys: Some(&*self.keys), loaded, lending };
        let applied = match change {
            Change::Objects(transaction) => staging.apply_all(&transaction.ops, &mut sources),
            Change::Config(changes) => {
                staging.set_config(changes);
                Ok(())
            }
        };
        staging.conclude(applied, &mut sources)
    }

    /// Prepares the oldest queued change, with the disk's help. `false` when there is none to take.
    pub fn step_prepare(&self) -> bool {
        let mut state = self.state();
        let Some(Submission { change, done }) = state.intake.begin_preparing() else { return false };
        let mut loaded = Loaded::default();
        let mut made_space = false;
        let outcome = loop {
            if let Some(refusal) = &state.refusal {
                break Err(refusal.clone());
            }
            match self.prepare(&mut state, &change, &loaded) {
                Ok(record) => break Ok(record),
                Err(Stop::Refused(error)) => break Err(error),
                Err(Stop::Missing(needs)) => {
                    drop(state);
                    let result = self.load(needs, &mut loaded);
                    state = self.state();
                    if let Err(error) = result {
                        break Err(error);
                    }
                }
                Err(Stop::Space) => {
                    let may_succeed = self.find_space(state, &change, &mut made_space);
                    state = self.state();
                    if !may_succeed {
                        break Err(state.refusal.clone().unwrap_or_else(|| state.space.full_error()));
                    }
                }
            }
        };
        match outcome {
            Ok(record) => state.journal.push(Record { done: Some(done), ..record }),
            Err(error) => {
                // Before anybody may prepare the next one, which may build on this.
                drop(state);
                self.refuse(error, done);
                state = self.state();
            }
        }
        state.intake.end_preparing();
        if state.intake.has_work() {
            // This may be a reader's thread, which goes no further than it needs.
            self.signals.prepare.notify_one();
        }
        self.wake_journal(state);
        self.signals.prepared.notify_all();
        true
    }

    /// Tries the next remedy for a change that found too few blocks. Returns `false` if none is left.
    fn find_space(&self, state: MutexGuard<'_, State>, change: &Change, made_space: &mut bool) -> bool {
        let (free, has_unreleased) = (state.space.free_units(), state.space.unreleased_units() > 0);
        let urgency = if state.intake.stops_at_refusal() || change.data_bytes() == 0 {
            Urgency::Required
        } else {
            Urgency::Write
        };
        drop(state);
        let units = change.data_bytes() as u64 / UNIT_BYTES + 1;
        if self.grow(units, Urgency::Spare, free) {
            return true;
        }
        if has_unreleased && !std::mem::replace(made_space, true) {
            self.make_space();
            return true;
        }
        self.grow(units, urgency, free)
    }

    /// Brings everything submitted so far to its end, so that what it freed is free.
    fn make_space(&self) {
        let last = self.state().journal.next_sequence() - 1;
        while self.state().journal.durable_through() < last && self.step_journal() {}
        self.step_checkpoint(super::checkpoint::Scope::Trim);
    }

    /// Waits until everything submitted before is prepared, helping where nobody else does it.
    pub fn wait_prepared(&self) -> MutexGuard<'_, State> {
        self.wait_prepared_for(None)
    }

    /// The same for what may change this object, if one is named.
    pub fn wait_prepared_for(&self, object: Option<&ObjectId>) -> MutexGuard<'_, State> {
        let mut state = self.state();
        let ticket = state.intake.ticket_for(object);
        while !state.intake.has_prepared(ticket) && state.refusal.is_none() {
            if state.intake.is_preparing() {
                state = self
                    .signals
                    .prepared
                    .wait(state)
                    .expect("a panic under the state's lock is a broken invariant; nothing may go on after it");
            } else {
                drop(state);
                self.step_prepare();
                state = self.state();
            }
        }
        state
    }

    /// Loads what was missing, most of it from the disk. Called without the state's lock.
    pub fn load(&self, needs: Vec<Need>, loaded: &mut Loaded) -> Result<()> {
        let mut packer = Packer::default();
        needs.into_iter().try_for_each(|need| self.load_one(need, &mut packer, loaded))
    }

    fn load_one(&self, need: Need, packer: &mut Packer, loaded: &mut Loaded) -> Result<()> {
        match need {
            Need::Header(object) => {
                let header = header_or_none(&object, self.stored(&header_key(&object))?)?;
                loaded.headers.insert(object, header);
            }
            Need::Segment { number, index } => {
                let encoded = self.stored(&segment_key(number, index))?;
                let encoded = encoded.ok_or_else(|| missing_segment(number, index))?;
                loaded.segments.insert((number, index), Arc::new(Segment::decode(&encoded)?));
            }
            Need::LinkCount(key, changes) => {
                loaded.link_counts.insert(key, (changes, self.stored(&link_count_key(key))?));
            }
            Need::Unit(unit) => {
                let mut buffer = AlignedBuffer::zeroed(UNIT_LENGTH);
                let read = self.device.read(unit.place * UNIT_BYTES, &mut buffer);
                let whole = read.is_ok() && crc32fast::hash(&buffer) == unit.crc;
                loaded.units.insert(unit.place, whole.then(|| buffer.freeze()));
            }
            Need::Unpacked(pack) => {
                let in_memory = self.state().write_back.pack_bytes(&pack);
                let stored = match in_memory {
                    Some(pieces) => Ok(Bytes::from(pieces.concat())),
                    None => pack.read(&*self.device).map(AlignedBuffer::freeze),
                };
                let whole = stored.ok().filter(|stored| pack.find_damage(stored).is_none());
                loaded.unpacked.insert(pack.place(), whole.and_then(|stored| pack.unpack(&stored).ok()));
            }
            Need::Applied => {
                self.step_apply();
                loaded.is_applied = true;
            }
            Need::Packed { index, data, how } => {
                let packed = packer.pack(&data, how);
                loaded.packed.insert(index, (data, packed));
            }
            Need::Omap { number } => {
                let (begin, end) = omap_range(number);
                let mut omap = std::collections::BTreeMap::new();
                let (part, view) = {
                    let mut state = self.state();
                    state.overlay.put_in_order(&begin, &end);
                    (state.overlay.part(&begin, &end), self.keys.view())
                };
                part.scan(&*view, &begin, &end, ReadTier::Disk, &mut |key, value| {
                    omap.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                    Ok(true)
                })?;
                loaded.omaps.insert(number, omap);
            }
        }
        Ok(())
    }

    fn stored(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.keys.get(key, ReadTier::Disk)?.on_disk()
    }

    /// From now on everything is refused, and all who wait are told so.
    pub fn fail(&self, error: &Error, mut waiting: Vec<CommitCallback>) {
        let mut state = self.state();
        let refusal = match &state.refusal {
            Some(refusal) => refusal.clone(),
            None => {
                tracing::error!(device = self.device.name(), %error, "the store has failed and rejects all requests");
                let message =
                    format!("the store rejects all requests until it is reopened, because it failed to {error}");
                state.refusal.insert(Error::closed(message)).clone()
            }
        };
        waiting.extend(state.take_waiting());
        self.notify_all();
        drop(state);
        for done in waiting {
            done(Err(refusal.clone()));
        }
    }

    pub fn notify_all(&self) {
        let Signals { prepare, prefetch, journal, apply, checkpoint, prepared } = &self.signals;
        for signal in [prepare, prefetch, journal, apply, checkpoint, prepared] {
            signal.notify_all();
        }
    }

    pub fn usage(&self) -> Result<StoreUsage> {
        let metadata = self.keys.usage()?;
        let available = if self.layout.is_growing { self.device.available_bytes()? } else { 0 };
        let mut state = self.state();
        let total = state.space.allocator().unit_count() * UNIT_BYTES;
        // Units that removals gave back count as free: a write that needs them makes them so first.
        let free = (state.space.free_units() + state.space.unreleased_units()) * UNIT_BYTES;
        let (used, total) =
            state.space.growing_capacity(available, metadata.used_bytes).unwrap_or((total.saturating_sub(free), total));
        if self.layout.is_growing {
            state.space.note_database_space(metadata.free_bytes);
            self.wake_checkpoint(&mut state);
        }
        let waiting = state.intake.queued_bytes();
        let data = Fullness { used: used.saturating_add(waiting as u64).min(total), total };
        let Fullness { used, total } = match self.layout.is_growing {
            true => {
                data.of_file(metadata, state.space.full_permille(), state.space.has_blocks_for_deletions(available))
            }
            false => data.of_device(metadata, state.space.full_permille()),
        };
        Ok(StoreUsage {
            total_bytes: total,
            used_bytes: used,
            metadata_bytes: metadata.used_bytes,
            compressed_bytes: state.space.packs().stored_units * UNIT_BYTES,
            compressed_from_bytes: state.space.packs().data_units * UNIT_BYTES,
        })
    }

    pub fn counts(&self) -> StoreCounts {
        let (device, key_value) = (self.device.counts(), self.keys.counts());
        let state = self.state();
        let (headers, segments) = state.caches.metadata().counts();
        StoreCounts {
            device,
            key_value,
            headers,
            segments,
            data: state.caches.data_counts(),
            groups: state.journal.group_count(),
            records: state.journal.record_count(),
        }
    }

    /// Brings everything submitted so far to its end: durable, carried out, at its place, and trimmed.
    pub fn settle(&self) -> Result<()> {
        drop(self.wait_prepared());
        self.make_space();
        self.check_open()
    }

    pub fn submit_config(&self, changes: ConfigChanges, done: CommitCallback) {
        self.submit(Change::Config(changes), done);
    }

    pub fn read_config(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let key = config_key(key);
        let (begin, mut end) = (key.clone(), key.to_vec());
        end.push(0);
        Ok(self.scan_config(&begin, &end.into())?.pop().map(|(_, value)| value))
    }

    pub fn list_config(&self, prefix: &[u8]) -> Result<Vec<(Vec<u8>, Bytes)>> {
        let (begin, end) = prefix_range(&config_key(prefix));
        self.scan_config(&begin, &end)
    }

    fn scan_config(&self, begin: &Bytes, end: &Bytes) -> Result<Vec<(Vec<u8>, Bytes)>> {
        let (part, view) = {
            let state = self.wait_prepared();
            if let Some(refusal) = &state.refusal {
                return Err(refusal.clone());
            }
            (state.overlay.part(begin, end), self.keys.view())
        };
        let mut found = Vec::new();
        let scanned = part.scan(&*view, begin, end, ReadTier::Disk, &mut |key, value| {
            found.push((key[1..].to_vec(), Bytes::copy_from_slice(value)));
            Ok(true)
        })?;
        assert_eq!(scanned, ScanEnd::Done, "a scan that may use the disk ends");
        Ok(found)
    }
}
