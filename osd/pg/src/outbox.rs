//! The output of a PG's parts: actions for the OSD, and follow-up work for other parts.
//!
//! Invariants
//! 1. Every store request has a ticket, and a ticket completes at most once.
//! 2. No follow-up is left when an event ends.

use std::collections::{BTreeMap, VecDeque};

use types::{
    Epoch, Error, Extent, LogVersion, ObjectId, Result, ShardId, StoreRead, StoreReadResult, Time, Transaction,
};
use wire::{ChangedPart, ClientOp, ClientReply, OpFailure, OpSuccess, PgBody, PushChunk, ShardRead, ShardReply};

use crate::{
    Action, AfterCommit, CallOutcomes, ClassCalls, OpenOp, PeerId, SessionId, Ticket, TicketMap,
    background::Permits,
    boundary,
    erasure::{ShardRequest, Waiter},
    recovery::{Arrival, PullRequest, Relatives, ScanOwner},
    snapshots::trim::TrimProgress,
    view::View,
    write::Loaded,
};

/// The work that waits for a store request.
#[derive(Debug)]
pub(crate) enum Pending {
    /// The present interval's beginning, and with it everything before, is durable.
    IntervalStored,
    /// The primary's own activation is durable.
    Activation,
    /// The log up to this version is durable.
    Logged(LogVersion),
    /// What a write must look at.
    WriteLoad(ObjectId),
    /// What a read asked for, by the operation's arrival.
    ReadLoad(u64),
    /// A page of a listing, by the operation's arrival.
    ListLoad(u64),
    /// A part of an object to push, by the read's number.
    PushLoad(ObjectId, PeerId, u64),
    /// The clone that overlaps a part that the primary must decode.
    PulledBase(PeerId, Box<PushChunk>),
    /// A part of an object that the primary pulls.
    PullLoad(Box<PullRequest>),
    /// The objects with the same name as a part that a peer sent.
    Neighbours(PeerId, Box<Arrival>),
    /// The data of the neighbours in the ranges of that part.
    NeighbourData(PeerId, Box<Arrival>, Relatives),
    /// A few blocks of each distant clone.
    DistantSamples(PeerId, Box<Arrival>, Relatives),
    /// A local read of a salvage, by its request number.
    Salvage(u64),
    /// A range of an object that a scrub tries to decode, by the chunk's number.
    ScrubProbe(u64),
    /// A pulled part is durable.
    PulledPart(ObjectId),
    /// The last one is, and the log up to this version.
    Pulled(ObjectId, LogVersion),
    /// The local part of a read from shards, by the load's number.
    Load(u64),
    /// The version of an object that the primary wants to read from this shard.
    ShardVersion(PeerId, Box<ShardRead>),
    /// The range that it wants.
    ShardRange(PeerId, Box<ShardRead>),
    /// The object that holds the snapshot of a client's direct read.
    DirectFind(Box<ShardRequest>),
    /// The version and the data for a client's direct read.
    DirectRange(Box<ShardRequest>),
    /// Objects of a scan's page.
    ScanList(ScanOwner),
    /// Their versions.
    ScanMeta(ScanOwner),
    /// The older version of an object that cannot be found, by the arrival of the order to go back to it.
    RevertLoad(u64),
    /// Which object holds a snapshot that is read, or all of its name, by the operation's arrival.
    SnapshotFind(u64),
    /// What each clone of a listing is, by the operation's arrival.
    SnapshotList(u64),
    /// Which object a rollback goes back to.
    CandidateLoad(ObjectId),
    /// The object that the write in front copies.
    Copy(ObjectId),
    /// Which clones are trimmed next.
    TrimLook,
    /// Objects of a rescan's page.
    RescanList(u64),
    /// Their sizes, and what clones preserve.
    RescanMeta(u64),
    /// Objects of a scrub's next chunk.
    ScrubList(u64),
    /// What a digest of that chunk is made of.
    ScrubDigest(u64),
    /// Objects to remove with the copy.
    RemovalList,
    /// They are gone.
    RemovalBatch,
    /// The copy is gone.
    RemovalLast,
}

/// Work that one part hands to another. [`crate::Pg`] runs it, in order, as soon as the first part returns.
#[derive(Debug)]
pub(crate) enum FollowUp {
    /// The operations on this object may be able to continue.
    Resume(ObjectId),
    /// The operations on any object may be able to continue.
    ResumeAll,
    /// An internal operation: a snapshot trim or the removal of an expired watch.
    Submit(ObjectId, Box<ClientOp>),
    Trim(TrimProgress),
    /// A write changed the size of a head object while a rescan is due. `None` means that the object does not exist.
    Resized {
        object: ObjectId,
        before: Option<u64>,
        after: Option<u64>,
    },
    /// A peer sent its PG info or went down, so the sources for recovery have changed.
    PeerChanged(PeerId),
    /// An acting peer has committed the authoritative log.
    PeerActivated(PeerId),
    /// All members have committed the authoritative log.
    Activated,
    /// The PG has become clean.
    Clean,
    /// The primary pulled the metadata of a part, and must decode the data of its own shard.
    Decode(PeerId, Box<ChangedPart>),
    /// The result of [`Self::Decode`].
    Decoded(PeerId, Box<ChangedPart>),
    /// Reads from shards have completed.
    ShardsRead(Pending, Vec<Result<StoreReadResult>>, CallOutcomes),
    /// The old content that a write needs has been read from shards.
    OldContentRead(ObjectId, Result<Box<Loaded>>),
    /// The primary's own reply to one of its range reads.
    OwnRange(u64, ShardReply),
    /// A scrub, by its chunk's number, must know whether this range can be decoded.
    Probe(u64, ObjectId, Extent),
    /// A member's replica or shard of the object failed its checksum.
    ShardDamaged(ObjectId),
    /// The reachable shards do not suffice to decode this version.
    Undecodable(ObjectId, LogVersion, Waiter),
    /// A range of this version is damaged on too many shards, and no OSD can return with another.
    Unreadable(ObjectId, LogVersion),
}

#[derive(Debug)]
pub(crate) struct Outbox {
    /// The time of the current event.
    pub now: Time,
    pub permits: Permits,
    shard: ShardId,
    actions: Vec<Action>,
    follow_ups: VecDeque<FollowUp>,
    tickets: TicketMap<Pending>,
    ticket_next: u64,
    /// The object of each read of [`Self::read_unchanged`]; `None` once a transaction has changed it.
    guarded: BTreeMap<Ticket, Vec<Option<ObjectId>>>,
}

impl Outbox {
    /// Tickets start from `epoch`: a PG that merges and splits off again can receive completions of its predecessor.
    pub fn new(shard: ShardId, epoch: Epoch, now: Time) -> Self {
        Self {
            now,
            permits: Permits::default(),
            shard,
            actions: Vec::new(),
            follow_ups: VecDeque::new(),
            tickets: TicketMap::default(),
            guarded: BTreeMap::new(),
            ticket_next: (u64::from(epoch.0) << 32) + 1,
        }
    }

    /// Takes the caller's list of actions until [`Self::end_event`].
    pub fn begin_event(&mut self, now: Time, actions: &mut Vec<Action>) {
        self.now = now;
        std::mem::swap(&mut self.actions, actions);
    }

    pub fn end_event(&mut self, actions: &mut Vec<Action>) {
        assert!(self.follow_ups.is_empty(), "outbox.drained: {:?} was not run", self.follow_ups);
        std::mem::swap(&mut self.actions, actions);
    }

    pub fn act(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub fn follow_up(&mut self, work: FollowUp) {
        self.follow_ups.push_back(work);
    }

    pub fn next_follow_up(&mut self) -> Option<FollowUp> {
        self.follow_ups.pop_front()
    }

    pub fn send(&mut self, view: &View, to: PeerId, body: PgBody) {
        self.act(Action::Send { to: to.osd, message: view.message(to, body) });
    }

    /// Replies to a client. Internal operations get no reply.
    pub fn reply(&mut self, view: &View, open: OpenOp, outcome: Result<OpSuccess, OpFailure>) {
        if open.session == SessionId::OWN {
            return;
        }
        let reply = ClientReply { request: open.op.request, epoch: view.map.epoch(), outcome };
        self.act(Action::Reply { session: open.session, reply: Box::new(reply), open });
    }

    pub fn ticket(&mut self, pending: Pending) -> Ticket {
        let ticket = Ticket(self.ticket_next);
        self.ticket_next += 1;
        self.tickets.insert(ticket, pending);
        ticket
    }

    /// The work that waited for a ticket; `None` if its interval has ended.
    pub fn complete(&mut self, ticket: Ticket) -> Option<Pending> {
        self.tickets.remove(ticket)
    }

    pub fn tickets(&self) -> &TicketMap<Pending> {
        &self.tickets
    }

    /// Ignores the completions of all open requests.
    pub fn forget_tickets(&mut self) {
        self.tickets.clear();
        self.guarded.clear();
    }

    /// Commits a transaction without the pending metadata changes. Most callers need `Metadata::commit`.
    pub fn commit_alone(&mut self, mut transaction: Transaction, pending: Pending, then: Vec<AfterCommit>) {
        for guarded in self.guarded.values_mut().flatten() {
            guarded.take_if(|object| transaction.ops.iter().any(|op| op.object() == object));
        }
        boundary::store_transaction(self.shard, &mut transaction);
        let ticket = self.ticket(pending);
        self.act(Action::Commit { ticket, transaction, then });
    }

    pub fn read(&mut self, reads: Vec<StoreRead>, pending: Pending) {
        self.read_and_call(reads, None, pending);
    }

    /// Reads objects that are not locked. A read fails if its object changes before the result is handled.
    pub fn read_unchanged(&mut self, reads: Vec<StoreRead>, pending: Pending) {
        self.guarded.insert(Ticket(self.ticket_next), reads.iter().map(|read| read.object().cloned()).collect());
        self.read(reads, pending);
    }

    /// Fails the outdated results of [`Self::read_unchanged`].
    pub fn reject_changed(&mut self, ticket: Ticket, results: &mut [Result<StoreReadResult>]) {
        for (object, result) in self.guarded.remove(&ticket).into_iter().flatten().zip(results) {
            if object.is_none() {
                *result = Err(Error::retry("the object changed while it was read"));
            }
        }
    }

    /// Reads from the local store, and runs class methods on the same state.
    pub fn read_and_call(&mut self, mut reads: Vec<StoreRead>, calls: Option<Box<ClassCalls>>, pending: Pending) {
        boundary::store_reads(self.shard, &mut reads);
        let ticket = self.ticket(pending);
        self.act(match calls {
            Some(calls) => Action::Call { ticket, reads, calls },
            None => Action::Read { ticket, reads },
        });
    }
}
