//! The state machine of one volume: its startup, its events, and the order in which actions leave.
//!
//! The submodules hold the rest: `jobs` schedules work that may wait, `sessions` and `leases` keep clients coherent,
//! `requests` dispatches to `names`, `attributes`, `locking`, `snapshots` and `check`, and `data` manages write grants,
//! truncation and purging. `deferred` applies the changes that clients have made under exclusive leases. `control` has
//! the read-only state and pauses, and `history` notices a return to an earlier state.

mod attributes;
mod check;
mod control;
mod data;
mod deferred;
mod edit;
mod history;
mod inode_gap;
mod jobs;
mod leases;
mod locking;
mod names;
mod prefetch;
mod requests;
mod sessions;
mod snapshots;

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    ops::Range,
    time::Duration,
};

use serde::Serialize;
use types::{Error, Result, Time};

use self::{
    check::CheckedSnapshot,
    data::Orphans,
    history::Timelines,
    inode_gap::InodeGap,
    jobs::{JobId, Jobs, Work},
    requests::Updates,
};
use crate::{
    Action, Config, Event, FileKind, Ino, Inode, Io, IoId, IoResult, Lock, Now, PlantedBug, ROOT, Stored,
    exclusive::Exclusive,
    format::{self, HISTORY_KEY, Key, READ_ONLY_KEY, RESIDENT_PREFIX, ReadOnly, Snapshot, Volume},
    grants::{Ending, Grants},
    leases::Leases,
    sessions::{Locks, Phase, Sessions},
    store::{CacheKey, Store},
};

/// The first inode number after the reserved ones.
const FIRST_INO: Ino = 16;
/// The longest time between checkpoints while there are changes.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);
/// The time after which health reports an unfinished write or request. Ceph: `mds_op_complaint_time`.
const OVERDUE: Duration = Duration::from_secs(30);

/// Why an [`Io`] was started.
#[derive(Debug)]
enum Purpose {
    Load(CacheKey),
    Prefetch {
        snapshot: u64,
        inos: Vec<Ino>,
    },
    Scan {
        job: JobId,
        is_live: bool,
        prefix: Vec<u8>,
        from: Vec<u8>,
    },
    Job(JobId),
    Append,
    Checkpoint {
        through: u64,
        since: Time,
    },
    /// With its start.
    Confirm(Time),
    /// The confirmation of ownership before this client is fenced.
    BeforeFence(u64),
    Fence(u64),
}

/// The counters and gauges of one volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Statistics {
    /// The volume still waits for the clients of the previous MDS.
    pub is_reclaiming: bool,
    /// The number of sessions.
    pub sessions: u64,
    /// The number of leases, over all sessions.
    pub leases: u64,
    /// The inodes that have a name.
    pub files: u64,
    /// The sum of the file sizes.
    pub bytes: u64,
    /// The number of snapshots.
    pub snapshots: u64,
    /// The estimated memory of the cache and the leases.
    pub cache_bytes: u64,
    /// The changes that a failover would replay.
    pub journal_bytes: u64,
    /// Requests received since the volume was opened.
    pub requests: u64,
    /// Keys read from the index since the volume was opened.
    pub cache_misses: u64,
    /// Leases recalled since the volume was opened.
    pub recalls: u64,
    /// Sessions that were evicted since the volume was opened.
    pub evictions: u64,
}

/// The MDS of one volume.
#[derive(Debug)]
pub struct Server {
    /// The settings. The shell may change the quota, the cache size and `is_full` between events.
    pub config: Config,
    now: Now,
    store: Store,
    volume: Volume,
    sessions: Sessions,
    leases: Leases,
    exclusive: Exclusive,
    grants: Grants,
    /// The quota at the previous event.
    known_quota: u64,
    trims: BTreeMap<Ino, Vec<Range<u64>>>,
    orphans: Orphans,
    /// By inode, `flock` or not, and client.
    locks: BTreeMap<(Ino, bool, u64), Vec<Lock>>,
    snapshots: BTreeMap<u64, Snapshot>,
    checked_snapshot: Option<CheckedSnapshot>,
    read_only: Option<ReadOnly>,
    jobs: Jobs,
    /// What the reply of the running request carries.
    updates: Updates,
    /// The snapshot, pause or repair for which all other changes wait.
    frozen_by: Option<JobId>,
    is_draining: bool,
    may_pack_holes: bool,
    /// A salvage has given an inode to each file with data, and no repair has finished since.
    is_salvaged: bool,
    inode_gap: InodeGap,
    timelines: Timelines,
    ios: BTreeMap<IoId, Purpose>,
    next_io: IoId,
    /// Actions with the batch that must be durable before they leave.
    held_back: VecDeque<(u64, Action)>,
    immediate: Vec<Action>,
    /// A finished checkpoint, and the first I/O that started after it.
    written_back: Option<(u64, IoId)>,
    /// When the journal write in flight started.
    appending_since: Option<Time>,
    checkpoint_due: Time,
    counts: Statistics,
}

impl Server {
    /// Replays the journal, or formats the volume if it is new. Actions follow with the first event.
    ///
    /// # Errors
    /// `Damaged` if the journal has a gap or a record that the volume cannot start without is unreadable.
    pub fn open(config: Config, mut stored: Stored, now: Now) -> Result<Self> {
        if config.planted.is_some_and(|bug| !config.is_planted(bug)) {
            return Err(Error::invalid("this build of the MDS has no planted bugs"));
        }
        let mut store = Store::new(stored.checkpoint);
        if config.is_planted(PlantedBug::LastBatchNotReplayed) && stored.batches.len() > 1 {
            stored.batches.pop();
        }
        for batch in &stored.batches {
            let (sequence, changes) = format::decode_batch(batch)?;
            if sequence != store.newest + 1 {
                let expected = store.newest + 1;
                return Err(Error::damaged(format!("the journal has batch {sequence}: expected batch {expected}")));
            }
            store.replay(changes);
        }
        let resident = store.overlay(stored.resident, RESIDENT_PREFIX, &[], None);
        let is_new = store.newest == 0;
        if is_new != resident.iter().all(|(key, _)| *key != Key::Volume.encode()) {
            let missing = if is_new { "its journal" } else { "its volume record" };
            return Err(Error::damaged(format!("the volume has lost {missing}")));
        }
        let mut server = Self {
            volume: Volume { seed: config.seed, next_ino: FIRST_INO, ..Volume::default() },
            known_quota: config.quota_bytes,
            config,
            now,
            store,
            sessions: Sessions::new(now.time),
            leases: Leases::default(),
            exclusive: Exclusive::default(),
            grants: Grants::default(),
            trims: BTreeMap::new(),
            orphans: Orphans::new(),
            locks: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            checked_snapshot: None,
            read_only: None,
            jobs: Jobs::default(),
            updates: Updates::default(),
            frozen_by: None,
            is_draining: false,
            may_pack_holes: false,
            is_salvaged: false,
            inode_gap: InodeGap::new(!is_new),
            timelines: Timelines::new(),
            ios: BTreeMap::new(),
            next_io: 0,
            held_back: VecDeque::new(),
            immediate: Vec::new(),
            written_back: None,
            appending_since: None,
            checkpoint_due: now.time,
            counts: Statistics::default(),
        };
        for (key, value) in resident {
            server
                .restore(&key, &value)
                .map_err(|error| error.context(format_args!("key `{}`", key.escape_ascii())))?;
        }
        if is_new {
            let root = Inode::new(FileKind::Directory, server.config.root_mode, server.config.root_owner, now.wall);
            server.put_inode(ROOT, None, &Inode { parent: ROOT, ..root });
            server.store.note_new_directory(ROOT);
        }
        Ok(server)
    }

    /// Takes in one resident record. Sessions sort first, so the remains of an interrupted eviction are recognized.
    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        if key == READ_ONLY_KEY {
            self.read_only = Some(format::decode(value)?);
            return Ok(());
        }
        if key == HISTORY_KEY {
            self.timelines.history = format::decode(value)?;
            return Ok(());
        }
        let key = Key::decode(key).ok_or_else(|| Error::damaged("invalid key"))?;
        match key {
            Key::Volume => self.volume = format::decode(value)?,
            Key::Session(client) => {
                let has_reclaimed = self.is_planted(PlantedBug::ReclaimSkipped);
                self.sessions.insert(client, format::decode(value)?, self.now.time, has_reclaimed);
            }
            Key::Completed(client, _) | Key::Locks(_, client, _) | Key::Profile(client)
                if self.sessions.get(client).is_none() =>
            {
                self.delete(&key);
                self.store.end_record();
            }
            Key::Profile(client) => self.sessions.set_profile(client, format::decode(value)?, self.now.time),
            Key::Completed(..) if self.is_planted(PlantedBug::CompletedRequestsForgotten) => {}
            Key::Completed(client, slot) => drop(self.session(client).completed.insert(slot, format::decode(value)?)),
            Key::Locks(ino, client, is_flock) => {
                drop(self.locks.insert((ino, is_flock, client), format::decode(value)?))
            }
            Key::Snapshot(number) => {
                let snapshot: Snapshot = format::decode(value)?;
                if snapshot.is_removed {
                    self.jobs.spawn(Work::RemoveSnapshot(number));
                }
                self.snapshots.insert(number, snapshot);
            }
            Key::Trim(_) if self.is_planted(PlantedBug::TrimForgotten) => {}
            Key::Trim(ino) => {
                self.trims.insert(ino, format::decode(value)?);
                self.jobs.spawn(Work::Trim(ino));
            }
            Key::Writer(ino) => self.restore_grant(ino, format::decode(value)?, None),
            Key::RangeWriter(ino, client) => {
                let (stored, range): (format::Writer, _) = format::decode(value)?;
                if stored.client != client || !self.grants.conflicts(ino, client, &range).is_empty() {
                    return Err(Error::damaged("the write grant contradicts its key or another grant"));
                }
                self.restore_grant(ino, stored, Some(range));
            }
            Key::Entry(..) | Key::Inode(_) | Key::Orphan(_) | Key::Xattr(..) => {}
        }
        Ok(())
    }

    fn restore_grant(&mut self, ino: Ino, stored: format::Writer, range: Option<Range<u64>>) {
        let client = stored.client;
        self.grants.insert(ino, stored, range, 0);
        if self.sessions.get(client).is_none_or(|session| session.phase() != Phase::Open) {
            self.end_grant(ino, client, Ending::Probe);
        }
    }

    /// Lets files record more than 2,048 holes. Call this once the release gate is 6.
    pub fn allow_packed_holes(&mut self) {
        self.may_pack_holes = true;
    }

    /// Records that a salvage has just listed the data pool, so the next repair need not search it for each lost inode.
    pub fn note_salvaged(&mut self) {
        self.is_salvaged = true;
    }

    /// Handles one event and appends the resulting actions.
    pub fn handle(&mut self, now: Now, event: Event, actions: &mut Vec<Action>) {
        self.now = now;
        if mem::replace(&mut self.known_quota, self.config.quota_bytes) != self.config.quota_bytes {
            self.jobs.wake_stalled();
        }
        match event {
            Event::Hello { connection, peer, hello } => self.handle_hello(connection, peer, &hello),
            Event::Message { connection, message } => self.handle_message(connection, message),
            Event::Closed(connection) => self.disconnect(connection),
            Event::Done(id, result) => self.finish_io(id, result),
            Event::Tick => {
                self.store.require_all();
                self.orphans.is_due = true;
                self.checked_snapshot.take_if(|checked| checked.until <= now.time);
                self.jobs.tick();
                self.check_sessions();
                // A logged change cannot be refused, and would use up the space that is reserved for removals.
                if self.config.is_full {
                    self.recall_all_exclusive();
                }
            }
            Event::Drain => self.drain(),
        }
        self.store.end_record();
        self.retire_checkpoint();
        self.run_jobs();
        self.confirm_renewals();
        self.begin_timeline();
        self.start_checkpoint();
        if let Some((sequence, batch)) = self.store.start_append() {
            self.appending_since = Some(now.time);
            self.start_now(Purpose::Append, Io::Append { sequence, batch });
        }
        self.store.shrink_to(self.config.cache_bytes.saturating_sub(self.leases.bytes()));
        for action in mem::take(&mut self.immediate) {
            actions.extend(self.position_before(&action).into_iter().chain([action]));
        }
        let is_hasty = self.is_planted(PlantedBug::ReplyBeforeJournal);
        let durable = self.store.durable;
        while let Some((_, action)) = self
            .held_back
            .pop_front_if(|(needed, action)| *needed <= durable || (is_hasty && matches!(action, Action::Send(..))))
        {
            actions.extend(self.position_before(&action).into_iter().chain([action]));
        }
    }

    /// The current counters and gauges.
    pub fn statistics(&self) -> Statistics {
        Statistics {
            is_reclaiming: self.sessions.is_reclaiming(),
            sessions: self.sessions.count() as u64,
            leases: self.leases.count(),
            files: self.volume.files,
            bytes: self.volume.bytes,
            snapshots: self.snapshots.values().filter(|snapshot| !snapshot.is_removed).count() as u64,
            cache_bytes: self.store.cache_bytes + self.leases.bytes(),
            journal_bytes: self.store.journal_bytes(),
            ..self.counts
        }
    }

    /// Describes the access to the metadata pool, or else the requests, that have waited for more than 30 seconds.
    pub fn overdue(&self) -> Option<String> {
        let late = |since: Time| Some(self.now.time.since(since)).filter(|&waited| waited > OVERDUE);
        let mut accesses = self.ios.values().filter_map(|purpose| match *purpose {
            Purpose::Append => Some(("the journal could not be written", late(self.appending_since?)?)),
            Purpose::Checkpoint { since, .. } => Some(("the index could not be written", late(since)?)),
            // Clients send no request while their renewals are unconfirmed.
            Purpose::Confirm(since) => Some(("the journal could not be read", late(since)?)),
            _ => None,
        });
        if let Some((failure, waited)) = accesses.next() {
            return Some(format!("{failure} for {} s", waited.as_secs()));
        }
        let waits: Vec<Duration> = self.jobs.request_starts().filter_map(late).collect();
        Some(format!("{} request(s) have waited for up to {} s", waits.len(), waits.iter().max()?.as_secs()))
    }

    /// Whether everything is written back and no work is pending.
    pub fn is_idle(&self) -> bool {
        self.ios.is_empty() && self.jobs.is_empty() && self.store.journal_bytes() == 0 && self.held_back.is_empty()
    }

    /// Whether [`Event::Drain`] has finished, so that the volume's objects may be deleted.
    pub fn is_drained(&self) -> bool {
        self.is_vacated() && self.is_idle()
    }

    /// Whether [`Event::Drain`] has ended every session and removed every snapshot. A write-back may be unfinished.
    #[doc(hidden)]
    pub fn is_vacated(&self) -> bool {
        self.is_draining && self.sessions.count() == 0 && self.snapshots.is_empty()
    }

    /// Checks the invariants that hold between events.
    ///
    /// # Panics
    /// If one of them does not hold.
    pub fn assert_invariants(&self) {
        self.store.assert_invariants();
        self.jobs.assert_invariants();
        assert!(self.frozen_by.is_none_or(|job| self.jobs.contains(job)), "the volume is frozen by a finished job");
        assert!(self.trims.keys().all(|&ino| !self.grants.contains(ino)), "a file is written during its trim");
        self.grants.assert_invariants();
        assert!(self.locks.keys().all(|key| self.sessions.get(key.2).is_some()), "a lock has outlived its session");
        let has_session = |client| self.sessions.get(client).is_some();
        assert!(self.exclusive.clients().all(has_session), "an exclusive lease has outlived its session");
        let held: usize = self.sessions.iter().map(|(client, _)| self.leases.count_of(client)).sum();
        assert_eq!(held as u64, self.leases.count(), "the sessions and the lease table disagree");
    }

    fn is_planted(&self, bug: PlantedBug) -> bool {
        self.config.is_planted(bug)
    }

    fn put(&mut self, key: &Key, value: &impl Serialize) {
        self.store.change(key.encode(), Some(format::encode(value)));
    }

    fn delete(&mut self, key: &Key) {
        self.store.change(key.encode(), None);
    }

    fn put_volume(&mut self) {
        self.store.change(Key::Volume.encode(), Some(format::encode(&self.volume)));
    }

    /// Emits an action once every change made so far is durable.
    fn emit(&mut self, action: Action) {
        self.store.require_all();
        self.emit_about([], action);
    }

    /// Emits an action once every change made so far is durable, except for deferred changes of other inodes.
    fn emit_about(&mut self, inos: impl IntoIterator<Item = Ino>, action: Action) {
        inos.into_iter().for_each(|ino| self.store.require(ino));
        self.held_back.push_back((self.store.required, action));
    }

    /// Makes changes to an inode that need no journal write of their own, because a new MDS would make them again.
    fn defer<T>(&mut self, ino: Ino, change: impl FnOnce(&mut Self) -> T) -> T {
        self.store.deferring = Some(ino);
        let result = change(self);
        self.store.deferring = None;
        result
    }

    fn register(&mut self, purpose: Purpose, io: Io) -> Action {
        self.next_io += 1;
        self.ios.insert(self.next_io, purpose);
        Action::Start(self.next_io, io)
    }

    /// Starts an operation once the changes that it may depend on are durable.
    fn start(&mut self, purpose: Purpose, io: Io) {
        match self.register(purpose, io) {
            action @ Action::Start(_, Io::Trim { ino, .. }) => self.emit_about([ino], action),
            action => self.emit(action),
        }
    }

    /// Starts an operation that does not depend on the journal.
    fn start_now(&mut self, purpose: Purpose, io: Io) {
        let action = self.register(purpose, io);
        self.immediate.push(action);
    }

    fn finish_io(&mut self, id: IoId, result: IoResult) {
        match (self.ios.remove(&id), result) {
            (Some(Purpose::Load(key)), result) => self.finish_load(key, result),
            (Some(Purpose::Prefetch { snapshot, inos }), result) => self.finish_prefetch(snapshot, inos, result),
            (Some(Purpose::Scan { job, is_live: true, prefix, from }), IoResult::Page { entries, next }) => {
                let entries = self.store.overlay(entries, &prefix, &from, next.as_deref());
                self.resume(job, IoResult::Page { entries, next });
            }
            (Some(Purpose::Scan { job, .. } | Purpose::Job(job)), result) => self.resume(job, result),
            (Some(Purpose::Append), IoResult::Done) => {
                self.appending_since = None;
                self.store.finish_append();
            }
            (Some(Purpose::Checkpoint { through, .. }), IoResult::Done) => {
                self.written_back = Some((through, self.next_io))
            }
            (Some(Purpose::Confirm(_)), IoResult::Done) => self.finish_confirmation(),
            (Some(Purpose::BeforeFence(client)), IoResult::Done) => {
                self.start_now(Purpose::Fence(client), Io::Blocklist(client))
            }
            (Some(Purpose::Fence(client)), IoResult::Barrier(epoch)) => {
                self.volume.barrier = self.volume.barrier.max(epoch);
                self.put_volume();
                self.finish_session(client);
            }
            (purpose, result) => unreachable!("the shell finished {purpose:?} with {result:?}"),
        }
    }

    fn start_checkpoint(&mut self) {
        let is_due = self.now.time >= self.checkpoint_due
            || self.frozen_by.is_some()
            || self.store.dirty_bytes() >= self.config.journal_bytes_max / 4;
        if is_due && let Some(changes) = self.store.start_checkpoint() {
            self.checkpoint_due = self.now.time + CHECKPOINT_INTERVAL;
            let (through, context) = (self.store.newest, self.context(|ids| ids.metadata));
            self.start(
                Purpose::Checkpoint { through, since: self.now.time },
                Io::Checkpoint { through, changes, context },
            );
        }
    }

    /// Drops the changes that the index has, once no read can return what the index held before them.
    fn retire_checkpoint(&mut self) {
        let Some((through, last)) = self.written_back else { return };
        let is_read =
            |purpose: &_| matches!(purpose, Purpose::Load(_) | Purpose::Prefetch { .. } | Purpose::Scan { .. });
        if !self.ios.range(..=last).any(|(_, purpose)| is_read(purpose)) {
            self.written_back = None;
            self.store.finish_checkpoint(through);
            self.jobs.wake_stalled();
        }
    }

    fn drain(&mut self) {
        if mem::replace(&mut self.is_draining, true) {
            return;
        }
        for client in self.sessions.iter().map(|(client, _)| client).collect::<Vec<_>>() {
            self.end_session(client, Locks::Release);
        }
        for number in self.snapshots.keys().copied().collect::<Vec<_>>() {
            self.mark_snapshot_removed(number);
            self.store.end_record();
        }
    }
}
