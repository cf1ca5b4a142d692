//! Clients' operations: from their arrival to their answer.
//!
//! Owns: the operations that wait, one queue per object in use, and the writes that are on their way to disks.
//! Does not know: how members agree, how copies are made; it only asks whether an object may be used.
//!
//! Invariants
//! 1. Operations on one object are carried out in the order of their arrival; different objects do not wait for each other.
//!    The one exception: other clients' operations pass a write that waits for space (`write/space.rs`).
//! 2. A write begins only when no read of the object is under way; a read only when no write of it is.
//! 3. Writes are acknowledged in version order, each when every member has it on disk.
//! 4. A request is in at most one of: waiting, in a queue, in flight. A repeat replaces where the answer goes.

mod admit;
mod calls;
mod find;
mod list;
mod load;
mod object;
mod operations;
mod pings;
mod plan;
mod queues;
mod read;
mod referral;
mod relay;
mod remove;
mod replicate;
mod space;
mod trim;
mod unfound;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use types::{LogVersion, ObjectId, RequestId, Result, Time};
use wire::{ClientOp, IoCounters, OpFailure, Replicate, SubOpResult};

use self::{
    load::Questions,
    queues::ObjectQueues,
    referral::Referral,
    relay::{Hop, Relay},
    space::QuotaCeiling,
};
use crate::{
    CopiedObject, PeerId, SessionId,
    backend::Backend,
    lease::ReadLease,
    metadata::Metadata,
    outbox::Outbox,
    peer::Peers,
    peering::{Peering, Stage},
    recovery::{Availability, RecoveryGate},
    scrub::ScrubGate,
    snapshots::Candidates,
    view::View,
    watch::{WatchHandler, Watches},
};
pub use calls::{CallOutcomes, ClassCalls};
pub(crate) use calls::{may_change, writes};
pub(crate) use find::candidates_read;
pub(crate) use list::is_users;
pub use load::{Loaded, reads_of};
pub use object::{Existing, ObjectState};
pub use operations::{DONE, OperationView, Stamps};
pub use plan::{Numbers, plan, version_mismatch};
pub(crate) use relay::neighbours;

/// The attribute that holds an object's [`wire::ObjectInfo`]. Users cannot name it: their names may not begin with a zero
/// byte.
pub const OBJECT_INFO_XATTR: &[u8] = b"\0info";

/// An operation that has no answer yet.
#[derive(Debug, Clone)]
pub struct OpenOp {
    /// The count of its arrival: the order in which operations take effect.
    pub arrival: u64,
    /// Since when the group could serve it.
    pub since: Time,
    /// Where the answer goes.
    pub session: SessionId,
    /// What is asked.
    pub op: Box<ClientOp>,
    /// When the operation reached each phase.
    pub stamps: Stamps,
    /// Whether the PG had its result when it entered its object's queue. The result may be dropped while it waits there.
    pub(crate) has_run: bool,
}

impl OpenOp {
    /// An operation that comes now.
    pub fn new(arrival: u64, now: Time, session: SessionId, op: Box<ClientOp>) -> Self {
        let stamps = Stamps { arrived: now, ..Stamps::default() };
        Self { arrival, since: now, session, op, stamps, has_run: false }
    }
}

/// How far the write in front is with the object that it copies.
#[derive(Debug, Clone, Default)]
pub enum CopyStage {
    /// It copies none, or has not asked.
    #[default]
    Unasked,
    /// The OSD reads it.
    Awaited,
    /// What there is to copy, or why that cannot be.
    Known(Result<Box<CopiedObject>>),
}

/// What is under way for one object.
#[derive(Debug, Default)]
pub struct ObjectQueue {
    /// The object as the newest write left it, known while anything is under way.
    state: Option<ObjectState>,
    /// Operations that have not begun.
    waiting: VecDeque<OpenOp>,
    /// Whether the write in front has asked the store for what it must look at.
    loading: bool,
    /// What it has asked for, with the step that asks.
    asked: Questions,
    /// What the write in front may go back to, once that is known.
    candidates: Option<Candidates>,
    /// What the write in front copies.
    copy: CopyStage,
    /// Watch pings, and reads for copies of the object. They go before what waits (`copy.rs`, invariant 1).
    ahead: VecDeque<OpenOp>,
    /// Reads that have begun.
    reads: u32,
    /// Writes that some member has not committed.
    in_flight: u32,
}

impl ObjectQueue {
    fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.ahead.is_empty() && !self.loading && self.reads == 0 && self.in_flight == 0
    }
}

/// A write on its way to disks.
#[derive(Debug)]
pub struct InFlight {
    /// Whose it is.
    open: OpenOp,
    /// The live object of the name that it changes, whose turn it has.
    object: ObjectId,
    /// What is sent to members.
    replicate: Arc<Replicate>,
    /// Erasure-coded pools: what is sent to each shard instead, by position.
    shards: Vec<Arc<Replicate>>,
    /// Backfill targets that got the log entry only; a repeat must not bring more than the first time did.
    log_only: Vec<PeerId>,
    /// The replicas that got it through a relay at first.
    hops: Vec<Hop>,
    /// The answer.
    outcome: Result<Vec<SubOpResult>, OpFailure>,
    /// The object's version as users see it.
    user_version: u64,
    /// When it was last sent.
    sent_at: Time,
}

/// A read that has begun.
#[derive(Debug)]
pub struct ActiveRead {
    /// Whose it is.
    open: OpenOp,
    /// The live object of its name, whose turn it has.
    object: ObjectId,
    /// The object that is read: the same, or a clone of it.
    source: ObjectId,
    /// The objects of a listing of clones.
    listed: Vec<ObjectId>,
    /// Set if the client is to read the data from the shards.
    referral: Option<Box<Referral>>,
    /// The answer, once the store gave it; it leaves under a lease.
    outcome: Option<Result<wire::OpSuccess, OpFailure>>,
}

/// A listing that has begun.
#[derive(Debug)]
pub struct ActiveList {
    /// Whose it is.
    open: OpenOp,
    /// At a snapshot: the objects of the page, when the store was asked last.
    listed: Option<Vec<ObjectId>>,
    /// What of the page was missing here when the store was asked last.
    missing: Vec<ObjectId>,
    /// The store's result, and the version that every member must commit before the reply is sent.
    outcome: Option<(LogVersion, Vec<SubOpResult>)>,
}

impl ActiveList {
    /// The store has not been asked yet.
    pub fn new(open: OpenOp) -> Self {
        Self { open, listed: None, missing: Vec::new(), outcome: None }
    }
}

/// All of it.
#[derive(Debug, Default)]
pub struct Writes {
    /// Operations that came while the PG could not serve.
    waiting: VecDeque<OpenOp>,
    /// Per object.
    objects: ObjectQueues,
    /// In version order.
    in_flight: VecDeque<InFlight>,
    /// Versions of requests in flight.
    in_flight_requests: BTreeMap<RequestId, LogVersion>,
    /// By arrival.
    reads: BTreeMap<u64, ActiveRead>,
    /// By arrival.
    lists: BTreeMap<u64, ActiveList>,
    /// Everything up to here is on this OSD's disk.
    own_committed: LogVersion,
    /// As primary: every member has committed up to this version.
    committed_to: LogVersion,
    /// Whether a reserve write waits for writes in flight to commit.
    waits_for_commit: bool,
    /// The next arrival's count.
    arrival_next: u64,
    /// Set by the first write that finds the pool over its quota.
    quota_ceiling: Option<QuotaCeiling>,
    /// Client I/O since the PG was opened.
    counters: IoCounters,
    relay: Relay,
}

impl Writes {
    /// On the primary: the version up to which every member has committed the log.
    pub fn committed_to(&self) -> LogVersion {
        self.committed_to
    }

    /// Whether an operation waits for the PG to become active.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether an operation has no reply yet.
    pub fn has_open(&self) -> bool {
        self.has_waiting() || !self.objects.is_empty() || !self.reads.is_empty() || !self.lists.is_empty()
    }

    pub fn counters(&self) -> IoCounters {
        self.counters
    }

    /// This member has committed the authoritative log, which ends at `head`.
    pub fn note_own_activation(&mut self, head: LogVersion) {
        self.own_committed = head;
    }

    /// All members have committed the authoritative log, which ends at `head`.
    pub fn note_activation(&mut self, head: LogVersion) {
        self.committed_to = head;
    }

    /// Whether an operation on this head object is queued or running.
    pub fn is_in_use(&self, head: &ObjectId) -> bool {
        self.objects.get(head).is_some()
    }

    /// Whether some member has not committed a write of this head object.
    pub fn is_in_flight(&self, head: &ObjectId) -> bool {
        self.objects.get(head).is_some_and(|queue| queue.in_flight > 0)
    }

    /// The head object of each write in flight.
    pub fn objects_in_flight(&self) -> impl Iterator<Item = &ObjectId> {
        self.in_flight.iter().map(|write| &write.object)
    }

    /// The head objects for which a write is reading or in flight.
    pub fn objects_being_written(&self) -> impl Iterator<Item = &ObjectId> {
        self.objects.iter().filter(|(_, queue)| queue.loading || queue.in_flight > 0).map(|(object, _)| object)
    }

    /// The objects of the writes after a version that a backfill target got as log entries only.
    pub fn sent_as_log_only(&self, target: PeerId, after: LogVersion) -> impl Iterator<Item = &ObjectId> {
        let newer = self.in_flight.iter().filter(move |write| write.replicate.version > after);
        newer.filter(move |write| write.log_only.contains(&target)).map(|write| &write.object)
    }

    /// The object as its last write left it, while the object is in use.
    pub fn cached(&self, object: &ObjectId) -> Option<&Existing> {
        self.objects.get(object)?.state.as_ref()?.existing.as_ref()
    }

    /// A summary for [`crate::Pg::dump`].
    pub fn describe(&self) -> String {
        let (waiting, in_flight, objects) = (self.waiting.len(), self.in_flight.len(), self.objects.len());
        let (own, all) = (self.own_committed, self.committed_to);
        format!("{waiting} waiting, {in_flight} in flight, {objects} objects, committed here {own}, by all {all}")
    }

    /// Whether a write waits for the object that it copies.
    pub fn is_copying(&self) -> bool {
        self.objects.unordered().any(|queue| matches!(queue.copy, CopyStage::Awaited))
    }

    /// The interval ended: what has no answer, in the order of arrival.
    pub fn take_open_ops(&mut self) -> Vec<OpenOp> {
        let old = std::mem::take(self);
        (self.arrival_next, self.quota_ceiling, self.counters) = (old.arrival_next, old.quota_ceiling, old.counters);
        let mut open: Vec<OpenOp> = old.waiting.into();
        open.extend(old.objects.into_unordered().flat_map(|queue| queue.waiting.into_iter().chain(queue.ahead)));
        open.extend(old.in_flight.into_iter().map(|write| write.open));
        open.extend(old.reads.into_values().map(|read| read.open));
        open.extend(old.lists.into_values().map(|list| list.open));
        open.sort_by_key(|open| open.arrival);
        open
    }

    /// Invariants 1, 4 and 5 of `pg.rs`.
    pub(crate) fn assert_writes(&self, view: &View, stage: Stage, meta: &Metadata, peers: &Peers) {
        if !view.is_primary() {
            assert!(self.in_flight.is_empty(), "role.member: only the primary writes");
            assert!(self.waiting.is_empty(), "role.member: only the primary keeps clients waiting");
        }
        let mut before = LogVersion::ZERO;
        for write in &self.in_flight {
            let version = write.replicate.version;
            assert!(version > before, "writes.order: {version} follows {before}");
            assert!(meta.log().knows(version), "writes.logged: {version} is in the log");
            let known = self.in_flight_requests.get(&write.open.op.request);
            let is_own = write.open.session == SessionId::OWN;
            assert!(is_own || known == Some(&version), "writes.once: a request in flight is known");
            before = version;
        }
        if stage.is_serving() {
            let committed = self.committed_by_all(view, meta, peers);
            assert!(self.committed_to <= committed, "writes.committed: {} was said too early", self.committed_to);
        }
        for (object, queue) in self.objects.iter() {
            let in_flight = self.in_flight.iter().filter(|write| write.object == *object).count();
            assert_eq!(queue.in_flight as usize, in_flight, "writes.counted: {object}");
            let reads = self.reads.values().filter(|read| read.object == *object).count();
            assert_eq!(queue.reads as usize, reads, "reads.counted: {object}");
            assert!(queue.in_flight == 0 || queue.reads == 0, "writes.exclusive: {object} is read while it is written");
        }
        for (version, request) in self.in_flight_requests.iter().map(|(request, version)| (version, request)) {
            assert!(
                meta.remembered().get(*request).is_none(),
                "writes.once: {request} at {version} was answered before"
            );
        }
    }
}

/// Client operations, with the context that they need. An operation can register a watch, preempt a scrub and start
/// the recovery of its object. The state of those parts stays private to them.
pub(crate) struct WriteHandler<'a> {
    pub writes: &'a mut Writes,
    pub view: &'a View,
    pub peering: &'a Peering,
    pub meta: &'a mut Metadata,
    pub peers: &'a mut Peers,
    pub backend: &'a mut Backend,
    pub recovery: RecoveryGate<'a>,
    pub watches: &'a mut Watches,
    pub scrub: ScrubGate<'a>,
    pub out: &'a mut Outbox,
}

impl WriteHandler<'_> {
    fn availability(&self) -> Availability<'_> {
        let Self { recovery, view, peering, meta, peers, backend, .. } = self;
        Availability { recovery, view, peering, meta, peers, backend }
    }

    fn read_lease(&self) -> ReadLease<'_> {
        ReadLease::new(self.view, self.peers, self.peering)
    }

    fn watch_handler(&mut self) -> WatchHandler<'_> {
        let Self { watches, view, peers, peering, out, .. } = self;
        WatchHandler { watches, view, lease: ReadLease::new(view, peers, peering), out }
    }
}
