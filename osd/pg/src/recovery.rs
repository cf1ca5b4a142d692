//! Making copies: what a member's log says it lacks, and whole copies by scanning.
//!
//! Owns: which objects are on their way between members, and how far. Does not know: clients; it only knows which objects
//! a client waits for.
//!
//! ```text
//! missing on the primary:  Pull -> Push, one part each, from any member that has the version; then the object is there
//! missing on a member:     Push -> Pushed, part by part, from the primary
//! an earlier version there: PushChanges instead of Push, only the bytes that the log says have changed since
//! the previous clone there: PushChanges too, only the blocks outside the overlap with that clone
//! behind a target's cursor: both sides list a page of versions; what differs is pushed, what is too much is removed
//! ```
//! Invariants
//! 1. An object on its way to a member is not written until it has arrived.
//! 2. Parts gather beside the object; its place changes once, with the last part, together with the missing set.
//! 3. `passed` of a backfill never goes back: before it the target is equal, or the object is on its way or held.
//! 4. A target's stored cursor is never past an object that is on its way or held, or whose log entry it lacks.

mod availability;
mod backfill;
mod batch;
mod damage;
mod difference;
mod gate;
mod left;
mod overlap;
mod pull;
mod push;
mod receive;
mod resend;
mod reserve;
mod salvage;
mod scan;
mod schedule;
mod sharing;
mod space;
mod unreadable;

use std::collections::{BTreeMap, BTreeSet};

use types::{Cursor, LogVersion, ObjectId, StoreOp, Time, Transaction};
use wire::{IoCounters, PushSource};

use self::{damage::Damage, push::PushPlan, salvage::Salvages, unreadable::Unreadable};
use crate::{
    Action, PeerId, RecoverySide, backend::Backend, metadata::Metadata, outbox::Outbox, peer::Peers, peering::Peering,
    stored::Changes, view::View, write::Writes,
};
pub use backfill::Backfill;
pub(crate) use damage::is_damaged;
pub use difference::{Difference, PlannedPart, joined, union};
pub(crate) use gate::RecoveryGate;
pub use receive::Arrival;
pub use reserve::{Forced, Given, Reservation};
pub use scan::ScanOwner;
pub(crate) use sharing::Relatives;

/// The generation under which parts of an object gather. No erasure-coded shard ever has that many rollback copies.
pub const TEMPORARY_GENERATION: u64 = types::GENERATION_NONE - 1;

/// How far an object has come: bytes, then omap keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Position {
    /// Bytes before it.
    pub data_offset: u64,
    /// The last omap key before it; empty at the beginning.
    pub omap_after: Vec<u8>,
}

/// An object on its way to the primary.
#[derive(Debug, Clone)]
pub struct Pull {
    /// The source.
    from: PeerId,
    /// Which version.
    version: LogVersion,
    /// The version here that changes may build upon; `None` once the object is fetched whole.
    have: Option<LogVersion>,
    /// What has been asked for.
    position: Position,
    /// When.
    asked_at: Time,
}

/// An object on its way from the primary to a member.
#[derive(Debug, Clone)]
pub struct Push {
    /// Why.
    source: PushSource,
    /// Whether the member shall remove it.
    removes: Option<LogVersion>,
    plan: PushPlan,
    /// The number of the batch with which the object shares a permit.
    batch: Option<u64>,
    /// The part that was sent last, or is being read.
    position: Position,
    /// The number and the position of the read in progress.
    loading: Option<(u64, Position)>,
    /// When it was sent.
    sent_at: Time,
}

/// An object that is being received here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receiving {
    /// Which version.
    version: LogVersion,
    /// What is here.
    position: Position,
    /// Whether the parts are changes to an older version, which not every source can continue.
    has_base: bool,
}

/// A request for a part of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullRequest {
    /// The requesting primary.
    pub to: PeerId,
    /// Which object.
    pub object: ObjectId,
    /// Which version.
    pub version: LogVersion,
    /// From where on.
    pub position: Position,
    /// The most bytes of the part.
    pub length: u64,
    /// What is given instead of the whole object.
    pub changes: Option<PlannedPart>,
}

/// All of it, for one interval.
#[derive(Debug, Default)]
pub struct Recovery {
    /// Objects that a client waits for.
    wanted: BTreeSet<ObjectId>,
    /// To the primary.
    pulls: BTreeMap<ObjectId, Pull>,
    /// From the primary.
    pushes: BTreeMap<(ObjectId, PeerId), Push>,
    /// The number of the last read for a push. A read can outlast its push.
    push_reads: u64,
    /// Put in their place here by commits that are under way.
    settling: BTreeSet<ObjectId>,
    /// Gathering here.
    receiving: BTreeMap<ObjectId, Receiving>,
    /// The peers that could not supply an object.
    failed_sources: BTreeMap<ObjectId, BTreeSet<PeerId>>,
    /// Parts that a life of the process before this one gathered.
    forgotten_parts: Vec<(LogVersion, ObjectId)>,
    /// As primary: places for this work.
    reservation: Reservation,
    /// As a member: a place for the primary's work.
    given: Given,
    /// As primary: scans, by target.
    backfills: BTreeMap<PeerId, Backfill>,
    /// Objects listed in scans whose versions are being read.
    listed: BTreeMap<ScanOwner, (Vec<ObjectId>, Cursor)>,
    damage: Damage,
    unreadable: Unreadable,
    salvages: Salvages,
    /// The operator's priorities. They last for as long as this member is primary.
    forced: Forced,
    /// Objects recovered since the PG was opened.
    recovered_objects: u64,
    /// Bytes pulled or pushed since the PG was opened.
    recovered_bytes: u64,
}

/// Where the parts of an object gather.
pub fn temporary_of(object: &ObjectId) -> ObjectId {
    ObjectId { generation: TEMPORARY_GENERATION, ..object.clone() }
}

/// Recovery and backfill, with the context that they need.
pub(crate) struct RecoveryHandler<'a> {
    pub recovery: &'a mut Recovery,
    pub view: &'a View,
    pub peering: &'a Peering,
    pub writes: &'a Writes,
    pub meta: &'a mut Metadata,
    pub peers: &'a mut Peers,
    pub backend: &'a mut Backend,
    pub out: &'a mut Outbox,
}

/// Read-only queries: which members have which objects, and what remains to be recovered.
#[derive(Clone, Copy)]
pub(crate) struct Availability<'a> {
    pub recovery: &'a Recovery,
    pub view: &'a View,
    pub peering: &'a Peering,
    pub meta: &'a Metadata,
    pub peers: &'a Peers,
    pub backend: &'a Backend,
}

impl RecoveryHandler<'_> {
    fn availability(&self) -> Availability<'_> {
        let Self { recovery, view, peering, meta, peers, backend, .. } = self;
        Availability { recovery, view, peering, meta, peers, backend }
    }

    /// The interval ended: what was on its way is dropped, with what of it lies in the store.
    pub(crate) fn abandon_recovery(&mut self, transaction: &mut Transaction) {
        let old = std::mem::take(self.recovery);
        (self.recovery.recovered_objects, self.recovery.recovered_bytes) = (old.recovered_objects, old.recovered_bytes);
        if self.view.is_primary() {
            self.recovery.forced = old.forced;
        }
        self.meta.forget_missing_beyond_cursor();
        let receiving = old.receiving.into_iter().map(|(object, part)| (part.version, object));
        for (version, object) in old.forgotten_parts.into_iter().chain(receiving) {
            transaction.push(StoreOp::Remove { object: temporary_of(&object) });
            self.meta.changes().remove_temporary(&object, version);
        }
        if old.reservation.holds_place() {
            self.out.act(Action::ReleaseRecoveryPlace(RecoverySide::Leading));
        }
        if old.given.holds_place() {
            self.out.act(Action::ReleaseRecoveryPlace(RecoverySide::Receiving));
        }
    }
}

impl Recovery {
    /// `temporaries` are the partly received objects that a restart found in the store.
    pub fn new(temporaries: Vec<(LogVersion, ObjectId)>) -> Self {
        Self { forgotten_parts: temporaries, ..Self::default() }
    }

    /// Takes the prioritized objects, for [`RecoveryHandler::recover_wanted`].
    pub fn take_wanted(&mut self) -> BTreeSet<ObjectId> {
        std::mem::take(&mut self.wanted)
    }

    pub fn has_wanted(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// The pulled objects whose commits are in flight.
    pub fn settling(&self) -> &BTreeSet<ObjectId> {
        &self.settling
    }

    /// A pulled object is durable.
    pub fn settle(&mut self, object: &ObjectId) {
        self.settling.remove(object);
    }

    /// Whether the primary is pulling or salvaging the object.
    fn is_fetching(&self, object: &ObjectId) -> bool {
        self.pulls.contains_key(object) || self.salvages.contains(object)
    }

    /// Whether the object is being copied to or from the primary.
    pub fn is_copying(&self, object: &ObjectId) -> bool {
        self.is_fetching(object) || self.is_on_its_way(object)
    }

    /// The object needs no recovery any more. Drops its received parts and what is known about its damage.
    fn forget_object(&mut self, object: &ObjectId, changes: &mut Changes) {
        self.unreadable.remove(object);
        self.failed_sources.remove(object);
        self.damage.forget(object);
        self.drop_parts(object, changes);
    }

    fn drop_parts(&mut self, object: &ObjectId, changes: &mut Changes) {
        if let Some(receiving) = self.receiving.remove(object) {
            changes.remove_temporary(object, receiving.version);
            changes.remove_object(temporary_of(object));
        }
    }

    /// Returns whether the object was being pulled.
    pub fn cancel_pull(&mut self, object: &ObjectId) -> bool {
        self.pulls.remove(object).is_some()
    }

    /// Ends `force-recovery` and `force-backfill`.
    pub fn clear_forced(&mut self) {
        self.forced = Forced::default();
    }

    /// The number of backfills that have not completed.
    pub fn backfill_count(&self) -> usize {
        self.backfills.len()
    }

    /// Adds the recovery counters to those of client I/O.
    pub fn counters(&self, io: IoCounters) -> IoCounters {
        IoCounters { recovered_objects: self.recovered_objects, recovered_bytes: self.recovered_bytes, ..io }
    }

    /// A summary for [`crate::Pg::dump`].
    pub fn describe(&self) -> String {
        let backfills = self
            .backfills
            .iter()
            .map(|(peer, scan)| format!("osd.{peer}: passed {:?}, stored {:?}", scan.passed, scan.stored));
        let (pulls, pushes, backfills) =
            (self.pulls.len(), self.pushes.len(), backfills.collect::<Vec<_>>().join("; "));
        format!("{pulls} pulls, {pushes} pushes, {:?}, backfills [{backfills}]", self.reservation)
    }
}
