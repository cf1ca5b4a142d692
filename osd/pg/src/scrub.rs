//! Scrub: reads and compares all replicas, to find damage before the damaged replica is needed.
//!
//! ```text
//! primary:  places on all members -> Search, a chunk of the range at a time -> Confirm, one suspect at a time -> record
//! chunk:    list here -> no write in it is on its way -> digests of all members -> compare (-> mark what is bad)
//! ```
//! Owns: the run that is under way, the record of earlier ones, this member's place. Does not know: how copies are made;
//! it marks a bad copy as missing, and recovery brings a good one.
//!
//! Invariants
//! 1. While a chunk is compared nothing in it is written, so that all members are read in the same state.
//! 2. A copy is marked as bad only when another copy is proven good by its checksums and its version (`compare.rs`).
//! 3. An object counts as inconsistent only after it was looked at twice, and as repaired only after it was looked at
//!    again.
//! 4. A client's write that meets a chunk takes precedence, a bounded number of times.
//!
//! A restart loses the run; it goes on from the cursor in the record. The rest of the run's memory is found again.

mod chunk;
mod compare;
mod digest;
mod job;
mod member;
mod orders;
mod repair;
mod run;
mod salvage;
mod schedule;
mod shards;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use types::{Cursor, Extent, LogVersion, ObjectId, SnapshotId, Time, Transaction};
use wire::{InconsistentObject, ObjectDigest, ScrubDepth, ScrubOrder, ScrubRecord};

use self::job::DigestJob;
use crate::{
    Action, PeerId, Throttle,
    backend::Backend,
    metadata::Metadata,
    outbox::{Outbox, Pending},
    peer::Peers,
    peering::{Peering, Stage},
    view::View,
    write::Writes,
};
pub(crate) use compare::{Copy, Verdict, compare as compare_replicas};
pub use digest::{Digesting, Progress};
pub(crate) use shards::compare as compare_shards;

/// This OSD's place for a scrub of this PG.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Place {
    /// Not wanted.
    #[default]
    None,
    /// Asked for; the answer comes at once.
    Asked,
    /// Held.
    Held,
}

/// What a run is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// It waits for places.
    Places,
    /// It walks the range.
    Search,
    /// It looks again at what was suspicious, and repairs it where that is allowed.
    Confirm,
}

/// Everything about scrubs of one member.
#[derive(Debug, Default)]
pub(crate) struct Scrub {
    /// What an operator asked for and has not begun.
    ordered: Option<ScrubOrder>,
    /// As primary.
    run: Option<Run>,
    /// The page of digests that is being made here.
    job: Option<DigestJob>,
    /// This OSD's place.
    place: Place,
    /// As a replica: the primary that holds the reservation, and when it expires.
    place_for: Option<(PeerId, Time)>,
    /// When the schedule is looked at again.
    look_at: Time,
    /// No place was to be had; nothing begins before this.
    put_off_until: Time,
    /// The head of the log when the last completed run began.
    checked_through: LogVersion,
    /// Chunks so far: names questions and answers.
    chunks: u64,
    /// As of the latest permit.
    throttle: Throttle,
}

/// A scrub under way.
#[derive(Debug)]
pub(crate) struct Run {
    /// How deep it looks.
    depth: ScrubDepth,
    /// The operator's request; `None` for a scheduled scrub.
    order: Option<ScrubOrder>,
    /// The run reads only the inconsistent objects that clients have since changed, and does not count as a scrub.
    is_recheck: bool,
    phase: Phase,
    stamp_ms: u64,
    version: LogVersion,
    /// Members that were asked for a place, and whether they gave it.
    places: BTreeMap<PeerId, Place>,
    position: Cursor,
    targets: VecDeque<ObjectId>,
    suspects: BTreeSet<ObjectId>,
    /// Suspicious objects beyond those that are remembered.
    suspects_beyond: u64,
    /// The objects that were inconsistent when the search ended.
    known: BTreeSet<ObjectId>,
    found: Vec<InconsistentObject>,
    /// Objects of which copies were marked as bad and have not been seen whole since.
    attempted: BTreeSet<ObjectId>,
    /// Objects without an intact replica, or without k intact shards, whose repair was tried.
    salvaged: BTreeSet<ObjectId>,
    repaired: u64,
    chunk: Option<Chunk>,
    chunk_objects: usize,
    preemptions: u32,
    pause_until: Time,
    saved_at: Time,
}

/// A part of the range that is being compared.
#[derive(Debug)]
struct Chunk {
    number: u64,
    begin: Cursor,
    end: Cursor,
    depth: ScrubDepth,
    step: Step,
    own: Option<Digests>,
    theirs: BTreeMap<PeerId, Option<Digests>>,
    asked_at: Time,
}

#[derive(Debug)]
enum Step {
    /// Which objects come next?
    Listing,
    /// Writes that are on their way are waited for, new ones wait.
    Quieting,
    /// The members compute their digests.
    Comparing,
    /// The primary checks that this remaining range can be decoded, before it marks any shard.
    Probing(Marking, Extent),
    /// Bad copies are being marked.
    Marking(Marking),
}

#[derive(Debug)]
struct Marking {
    object: ObjectId,
    version: LogVersion,
    deleted: bool,
    own: bool,
    awaited: BTreeSet<PeerId>,
    taken: BTreeSet<PeerId>,
}

/// A member's answer.
#[derive(Debug)]
pub(crate) struct Digests {
    end: Cursor,
    objects: BTreeMap<ObjectId, ObjectDigest>,
    parity: BTreeMap<ObjectId, Vec<u8>>,
}

impl Digests {
    pub fn new(end: Cursor, objects: Vec<ObjectDigest>, parity: Vec<Vec<u8>>) -> Self {
        let parity = objects.iter().map(|digest| digest.object.clone()).zip(parity).collect();
        Self { end, parity, objects: objects.into_iter().map(|digest| (digest.object.clone(), digest)).collect() }
    }
}

impl Chunk {
    fn is_marking(&self) -> bool {
        matches!(self.step, Step::Marking(_))
    }

    fn contains(&self, object: &ObjectId) -> bool {
        !self.begin.is_past(object) && self.end.is_past(object)
    }
}

impl Run {
    /// Whether members digest a chunk, or mark copies of it, just now.
    pub fn is_comparing(&self) -> bool {
        let step = self.chunk.as_ref().map(|chunk| &chunk.step);
        matches!(step, Some(Step::Comparing | Step::Marking(_)))
    }
}

impl Scrub {
    pub fn gate(&mut self) -> ScrubGate<'_> {
        ScrubGate(self)
    }

    pub fn set_throttle(&mut self, throttle: Throttle) {
        self.throttle = throttle;
    }

    /// A read met a damaged shard. A deep scrub checks the other shards before it rebuilds that one.
    pub fn note_damage(&mut self, object: &ObjectId, inconsistent: &[InconsistentObject]) {
        let is_known = inconsistent.iter().any(|found| found.object == *object);
        if !is_known && self.run.is_none() && self.ordered.is_none() {
            self.ordered = Some(ScrubOrder::DeepScrub);
        }
    }

    /// Whether a chunk is under way.
    pub fn is_chunk_open(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.chunk.is_some())
    }

    /// Whether no scrub is running or requested.
    pub fn is_idle(&self) -> bool {
        self.run.is_none() && self.ordered.is_none()
    }

    /// The depth of the run that has its reservations, and the operator's request for it.
    pub fn active_run(&self) -> Option<(ScrubDepth, Option<ScrubOrder>)> {
        self.run.as_ref().filter(|run| run.phase > Phase::Places).map(|run| (run.depth, run.order))
    }

    /// Whether a chunk keeps the object from being written.
    fn is_held_by_scrub(&self, object: &ObjectId) -> bool {
        let chunk = self.run.as_ref().and_then(|run| run.chunk.as_ref());
        chunk.is_some_and(|chunk| !matches!(chunk.step, Step::Listing) && chunk.contains(object))
    }

    /// Asserts the invariants of this module.
    pub(crate) fn assert_scrub(&self, view: &View, stage: Stage, writes: &Writes) {
        let Some(run) = &self.run else { return };
        assert!(view.is_primary(), "scrub.primary: only the primary scrubs");
        assert!(stage == Stage::Active, "scrub.active: only a PG that serves is scrubbed");
        for object in writes.objects_in_flight().filter(|_| run.is_comparing()) {
            assert!(!self.is_held_by_scrub(object), "scrub.still: {object} is written while it is compared");
        }
    }
}

/// Scrubbing, with the context that it needs. A repair changes the missing sets in `meta` and `peers`.
pub(crate) struct ScrubHandler<'a> {
    pub scrub: &'a mut Scrub,
    pub view: &'a View,
    pub peering: &'a Peering,
    pub backend: &'a Backend,
    pub writes: &'a Writes,
    pub meta: &'a mut Metadata,
    pub peers: &'a mut Peers,
    pub out: &'a mut Outbox,
}

/// All that the write path may do with a scrub.
pub(crate) struct ScrubGate<'a>(&'a mut Scrub);

impl ScrubGate<'_> {
    /// Whether a write of the object may start. Preempts the chunk that holds the object, if that is allowed.
    pub fn admits(&mut self, object: &ObjectId, view: &View, now: Time) -> bool {
        !self.0.is_held_by_scrub(object) || self.0.preempt_scrub(view, now)
    }
}

impl ScrubHandler<'_> {
    /// Ends the scrub, because the interval has ended or the replica is being removed.
    pub(crate) fn end_scrub_interval(&mut self) {
        self.scrub.run = None;
        self.scrub.job = None;
        self.scrub.place_for = None;
        self.scrub.look_at = self.out.now;
        if std::mem::take(&mut self.scrub.place) != Place::None {
            self.out.act(Action::ReleaseScrubPlace);
        }
    }

    /// The record changed: on disk here, and told to all members.
    fn publish_scrub_record(&mut self) {
        self.meta.edit_scrub_record(|record| record.number += 1);
        let members: Vec<PeerId> = self.view.write_members();
        for osd in members {
            self.meta.tell_scrub_record(self.view, osd, self.out);
        }
    }

    /// Takes a peer's scrub record if it is newer.
    pub(crate) fn handle_scrub_record(&mut self, record: ScrubRecord) {
        if record.number > self.meta.scrub_record().number && self.scrub.run.is_none() {
            // What this member found itself is of an older scrub.
            self.meta.set_found(Vec::new());
            self.meta.adopt_scrub_record(record);
        }
    }

    /// Commits what changed of the record or the missing set with nothing else.
    fn commit_scrub_changes(&mut self, transaction: Transaction) {
        self.meta.commit(self.out, transaction, Pending::Logged(self.meta.log().head()), Vec::new());
    }
}

/// The range of one name: the object with all its snapshots.
fn name_range(object: &ObjectId) -> (Cursor, Cursor) {
    let first = ObjectId { snapshot: SnapshotId(0), generation: 0, shard: types::ShardId(i8::MIN), ..object.clone() };
    (Cursor::Before(first), past_name(object))
}

/// Just after everything of this name.
fn past_name(object: &ObjectId) -> Cursor {
    Cursor::after(&ObjectId {
        snapshot: SnapshotId(u64::MAX),
        generation: u64::MAX,
        shard: types::ShardId(i8::MAX - 1),
        ..object.clone()
    })
}
