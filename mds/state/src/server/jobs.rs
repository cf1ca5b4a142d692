//! Work that may have to wait: client requests and background tasks.
//!
//! A job that needs a key, a lease or an I/O returns [`Stop`] before it changes anything, and later runs again from
//! the start. Running a job too often is harmless.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use serde::de::DeserializeOwned;
use types::Time;

use super::{Purpose, Server, check::Check};
use crate::{
    Errno, Ino, Io, IoResult,
    deferred::ALL_EXCLUSIVE,
    format::{self, Entries, Key},
    protocol::{Level, Operation, Request, SLOTS, TRY_LATER},
    store::CacheKey,
};

/// Requests of one session that may wait for other clients. The remaining slots stay free for other files.
const BLOCKED_MAX: usize = SLOTS as usize / 2;

/// Jobs with a lower id started earlier and have priority on an inode.
pub(super) type JobId = u64;

/// Why a job did not finish in this run.
#[derive(Debug)]
pub(super) enum Stop {
    Failed(Errno),
    /// The job is registered for the event that it needs.
    Wait,
    /// The job needs an inode on which this other client has an exclusive lease.
    Leased(u64),
}

impl From<Errno> for Stop {
    fn from(errno: Errno) -> Self {
        Self::Failed(errno)
    }
}

pub(super) type Step<T> = Result<T, Stop>;

#[derive(Debug)]
pub(super) enum Work {
    Request { client: u64, request: Box<Request> },
    EndGrant(Ino, u64),
    Trim(Ino),
    Purge(Ino),
    ScanOrphans,
    RemoveSnapshot(u64),
    Pause { client: u64, until: Time },
}

/// The state that a job keeps between its runs.
#[derive(Debug, Default)]
pub(super) struct Job {
    pub id: JobId,
    /// The requester; `None` for background work.
    pub client: Option<u64>,
    /// The snapshot id in the metadata pool that the job reads; zero for the live index.
    pub snapshot: u64,
    /// The result of the job's last I/O.
    pub result: Option<IoResult>,
    /// The batch that the index must have before a snapshot goes on.
    pub flush_through: Option<u64>,
    /// An eviction has found its session, or a listing or a log batch has requested its keys.
    pub has_begun: bool,
    /// The inodes that a listing still waits for.
    pub loading: Vec<Ino>,
    /// The bytes that a request for a write grant will get, once it has met another writer.
    pub range: Option<Range<u64>>,
    /// The job is a `Resize`: its requester returns no shared lease on the file until the reply.
    pub keeps_lease: bool,
    /// When a request for a pause fails, or a `Resize` goes ahead of write-backs.
    pub deadline: Option<Time>,
    /// The client from which the job has recalled the delegation of a file's locks.
    pub recalled: Option<u64>,
    /// How often the job has frozen the volume.
    pub freezes: u32,
    pub check: Option<Box<Check>>,
    /// The inodes in whose queues the job stands until it finishes.
    wanted: BTreeSet<Ino>,
    is_in_io: bool,
    /// When the job first ran.
    started: Option<Time>,
}

#[derive(Debug, Default)]
pub(super) struct Jobs {
    all: BTreeMap<JobId, (Job, Work)>,
    newest: JobId,
    ready: BTreeSet<JobId>,
    /// Jobs that wait for a condition of the whole volume.
    stalled: BTreeSet<JobId>,
    /// Jobs that wait for time to pass.
    timed: BTreeSet<JobId>,
    queues: BTreeSet<(Ino, JobId)>,
    loads: BTreeMap<CacheKey, Vec<JobId>>,
    pins: BTreeMap<JobId, BTreeSet<CacheKey>>,
}

impl Jobs {
    pub fn spawn(&mut self, work: Work) -> JobId {
        self.newest += 1;
        let client = if let Work::Request { client, .. } = work { Some(client) } else { None };
        self.all.insert(self.newest, (Job { id: self.newest, client, ..Job::default() }, work));
        self.ready.insert(self.newest);
        self.newest
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn contains(&self, job: JobId) -> bool {
        self.all.contains_key(&job)
    }

    /// When each unfinished request began, apart from those that take long by design.
    pub fn request_starts(&self) -> impl Iterator<Item = Time> {
        self.all.values().filter_map(|(job, work)| {
            let Work::Request { request, .. } = work else { return None };
            job.started.filter(|_| !matches!(request.operation, Operation::Check { .. } | Operation::Evict(_)))
        })
    }

    /// Registers the load of a key. Returns false if one is in flight.
    pub fn begin_load(&mut self, key: CacheKey) -> bool {
        !self.loads.contains_key(&key) && self.loads.insert(key, Vec::new()).is_none()
    }

    /// The jobs that wait for an inode, oldest first.
    pub fn queue(&self, ino: Ino) -> impl Iterator<Item = JobId> {
        self.queues.range((ino, 0)..=(ino, JobId::MAX)).map(|&(_, job)| job)
    }

    pub fn clients_waiting_for(&self, ino: Ino) -> impl Iterator<Item = u64> {
        self.queue(ino).filter_map(|job| self.all.get(&job)?.0.client)
    }

    /// Whether a `Resize` other than the running job waits for the inode.
    pub fn has_resize(&self, ino: Ino) -> bool {
        self.queue(ino).any(|job| self.all.get(&job).is_some_and(|(job, _)| job.keeps_lease))
    }

    /// Whether an earlier change of a lock by the job's client waits for the inode.
    pub fn has_earlier_lock(&self, job: &Job, ino: Ino) -> bool {
        self.queue(ino).filter(|&other| other < job.id).filter_map(|other| self.all.get(&other)).any(|(other, work)| {
            other.client == job.client
                && matches!(work, Work::Request { request, .. } if matches!(request.operation, Operation::SetLock { .. }))
        })
    }

    /// Whether the job is a check that has finished its scan.
    pub fn is_repairing(&self, job: JobId) -> bool {
        self.all.get(&job).is_some_and(|(job, _)| matches!(job.check.as_deref(), Some(Check::Repairing { .. })))
    }

    pub fn is_pause_of(&self, job: JobId, requester: u64) -> bool {
        matches!(self.all.get(&job), Some((_, Work::Pause { client, .. })) if *client == requester)
    }

    /// Puts the job into the inode's queue. No later job gets a lease on the inode until this job has finished.
    pub fn wait_for(&mut self, job: &mut Job, ino: Ino) -> Stop {
        job.wanted.insert(ino);
        self.queues.insert((ino, job.id));
        Stop::Wait
    }

    pub fn wake(&mut self, ino: Ino) {
        self.ready.extend(self.queues.range((ino, 0)..=(ino, JobId::MAX)).map(|&(_, job)| job));
    }

    /// Makes the job wait for the next [`Self::wake_stalled`].
    pub fn stall(&mut self, job: &Job) -> Stop {
        self.stalled.insert(job.id);
        Stop::Wait
    }

    pub fn wake_stalled(&mut self) {
        self.ready.append(&mut self.stalled);
    }

    /// Makes the job run again at the next tick, or earlier for another reason.
    pub fn wake_at_tick(&mut self, job: &Job) -> Stop {
        self.timed.insert(job.id);
        Stop::Wait
    }

    pub fn tick(&mut self) {
        self.ready.append(&mut self.timed);
    }

    pub fn assert_invariants(&self) {
        assert!(self.queues.iter().all(|&(_, job)| self.contains(job)), "a finished job blocks an inode");
        assert!(self.pins.keys().all(|&job| self.contains(job)), "a finished job pins cached keys");
    }
}

impl Server {
    pub(super) fn run_jobs(&mut self) {
        loop {
            self.start_purges();
            let Some(id) = self.jobs.ready.pop_first() else { return };
            self.run(id, None);
        }
    }

    /// Runs a job at once with the result of its I/O, so that a page of the index is still current.
    pub(super) fn resume(&mut self, id: JobId, result: IoResult) {
        let Some((job, _)) = self.jobs.all.get_mut(&id) else { return };
        job.is_in_io = false;
        match result {
            IoResult::Failed(errno) => self.run(id, Some(errno)),
            result => {
                job.result = Some(result);
                self.run(id, None);
            }
        }
    }

    /// Drops a pause, or a request whose connection has ended.
    pub(super) fn cancel(&mut self, id: JobId) {
        if let Some((job, _)) = self.jobs.all.remove(&id) {
            self.retire(&job);
        }
    }

    fn run(&mut self, id: JobId, failure: Option<Errno>) {
        let Some((mut job, work)) = self.jobs.all.remove(&id) else { return };
        job.started.get_or_insert(self.now.time);
        let step = match (&work, failure) {
            _ if job.is_in_io => Err(Stop::Wait),
            (_, Some(errno)) => Err(Stop::Failed(errno)),
            _ if self.sessions.is_reclaiming() => Err(self.jobs.stall(&job)),
            (Work::Request { client, request }, _) => self.serve(&mut job, *client, request),
            (&Work::EndGrant(ino, client), _) => self.defer(ino, |server| server.finish_grant(&mut job, ino, client)),
            (&Work::Trim(ino), _) => self.trim(&mut job, ino),
            (&Work::Purge(ino), _) => self.defer(ino, |server| server.purge(&mut job, ino)),
            (Work::ScanOrphans, _) => self.scan_orphans(&mut job),
            (&Work::RemoveSnapshot(number), _) => self.remove_pool_snapshots(&mut job, number),
            (&Work::Pause { until, .. }, _) => self.hold_pause(&job, until),
        };
        if let Err(Stop::Leased(holder)) = step {
            self.recall(holder, ALL_EXCLUSIVE, Level::None);
            self.jobs.wait_for(&mut job, ALL_EXCLUSIVE);
        }
        let step = match step {
            Err(Stop::Wait | Stop::Leased(_)) if self.must_free_slot(&job, &work) => Err(TRY_LATER.into()),
            step => step,
        };
        match step {
            Ok(()) => self.retire(&job),
            Err(Stop::Failed(errno)) => {
                match &work {
                    Work::Request { client, request } => self.reply(*client, request, Err(errno)),
                    _ => self.abandon(&work, errno),
                }
                self.retire(&job);
            }
            Err(Stop::Wait | Stop::Leased(_)) => {
                job.result.take_if(|result| matches!(result, IoResult::Page { .. }));
                self.jobs.all.insert(id, (job, work));
            }
        }
        self.store.end_record();
    }

    /// Whether a request waits for another client while too many requests of its session do so.
    fn must_free_slot(&self, job: &Job, work: &Work) -> bool {
        let Work::Request { client, request } = work else { return false };
        let is_blocked = |id: &&JobId| self.jobs.all.get(*id).is_some_and(|(other, _)| !other.wanted.is_empty());
        !job.wanted.is_empty()
            && !matches!(request.operation, Operation::Check { .. } | Operation::Resize { .. } | Operation::Apply(_))
            && self.sessions.is_identified(*client)
            && self
                .sessions
                .get(*client)
                .is_some_and(|session| session.requests.values().filter(is_blocked).count() >= BLOCKED_MAX)
    }

    fn retire(&mut self, job: &Job) {
        self.jobs.stalled.remove(&job.id);
        self.store.stop_following(job.id);
        self.unpin(job);
        for &ino in &job.wanted {
            self.jobs.queues.remove(&(ino, job.id));
            self.jobs.wake(ino);
        }
        if self.frozen_by.take_if(|by| *by == job.id).is_some() {
            self.jobs.wake_stalled();
        }
    }

    /// Lets the cache drop the keys that the job has loaded.
    pub(super) fn unpin(&mut self, job: &Job) {
        self.jobs.pins.remove(&job.id).iter().flatten().for_each(|key| self.store.unpin(key));
    }

    /// Returns the decoded value of a key. A value that cannot be decoded fails the job with `EIO`.
    pub(super) fn get<T: DeserializeOwned>(&mut self, job: &Job, key: &Key) -> Step<Option<T>> {
        if let &Key::Inode(ino) = key {
            self.check_not_leased(job, ino)?;
        }
        let cache_key = (job.snapshot, key.encode());
        if let Some(value) = self.store.get(&cache_key) {
            return value.map(format::decode).transpose().map_err(|error| {
                tracing::error!(?key, %error, "damaged metadata; run `ika fs check`");
                Stop::Failed(Errno::EIO)
            });
        }
        if self.jobs.pins.entry(job.id).or_default().insert(cache_key.clone()) {
            self.store.pin(cache_key.clone());
        }
        if self.jobs.begin_load(cache_key.clone()) {
            self.counts.cache_misses += 1;
            self.start_load(cache_key.clone());
        }
        self.jobs.loads.entry(cache_key).or_default().push(job.id);
        Err(Stop::Wait)
    }

    pub(super) fn start_load(&mut self, key: CacheKey) {
        let io = Io::Get { snapshot: key.0, key: key.1.clone() };
        self.start_now(Purpose::Load(key), io);
    }

    pub(super) fn finish_load(&mut self, key: CacheKey, result: IoResult) {
        let waiters = self.jobs.loads.remove(&key).unwrap_or_default();
        match result {
            IoResult::Value(value) => {
                self.store.loaded(key, value);
                self.jobs.ready.extend(waiters);
            }
            IoResult::Failed(errno) => waiters.into_iter().for_each(|job| self.run(job, Some(errno))),
            other => unreachable!("the shell finished a read with {other:?}"),
        }
    }

    /// Returns a page of the keys with a prefix, and where the next page starts.
    pub(super) fn scan(
        &mut self,
        job: &mut Job,
        prefix: &[u8],
        from: &[u8],
        limit: u32,
    ) -> Step<(Entries, Option<Vec<u8>>)> {
        if let Some(IoResult::Page { entries, next }) = job.result.take() {
            return Ok((entries, next));
        }
        job.is_in_io = true;
        let (prefix, from) = (prefix.to_vec(), from.to_vec());
        let io = Io::Scan { snapshot: job.snapshot, prefix: prefix.clone(), from: from.clone(), limit };
        self.start_now(Purpose::Scan { job: job.id, is_live: job.snapshot == 0, prefix, from }, io);
        Err(Stop::Wait)
    }

    /// Runs the job's only I/O, after the journal, and returns its result in this and every later run.
    pub(super) fn perform(&mut self, job: &mut Job, io: impl FnOnce(&Self) -> Io) -> Step<IoResult> {
        if let Some(result) = &job.result {
            return Ok(result.clone());
        }
        job.is_in_io = true;
        self.start(Purpose::Job(job.id), io(self));
        Err(Stop::Wait)
    }

    /// Waits until the journal has room.
    pub(super) fn await_journal(&mut self, job: &Job) -> Step<()> {
        if self.store.journal_bytes() < self.config.journal_bytes_max { Ok(()) } else { Err(self.jobs.stall(job)) }
    }

    /// Waits until the job may change the namespace.
    pub(super) fn await_thaw(&mut self, job: &Job) -> Step<()> {
        match self.frozen_by {
            Some(other) if other != job.id => Err(self.jobs.stall(job)),
            _ => self.await_journal(job),
        }
    }
}
