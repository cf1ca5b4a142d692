//! What an open store knows in memory, behind one lock. Its holder does no device I/O, and asks the database only for what is
//! in memory ([`crate::ReadTier::Memory`]).
//!
//! Each part has private fields and asserts its own invariants (decision 0300). Between the parts, `overlay` holds the
//! metadata changes of exactly the records that the journal has not applied.

mod caches;
mod intake;
mod journal;
mod pacing;
mod space;
mod write_back;

use bytes::{Bytes, BytesMut};
use types::{Error, ObjectId, Transaction};

pub(crate) use self::{
    caches::Caches,
    intake::{Intake, Submission, Ticket},
    journal::{Durable, Journal, Tail},
    pacing::Pacing,
    space::{PackTotals, Reservation, Space, Urgency},
    write_back::WriteBack,
};
use super::{defragment::Defragmentation, overlay::Overlay, staging::UNIT_LENGTH};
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

/// Numbers that objects share to tell that one of them has changed: enough that readers rarely look again for nothing.
const CHANGE_COUNTERS: usize = 1024;

/// Buffers that each transaction uses again.
#[derive(Default)]
pub(crate) struct Scratch {
    /// For the changes of the next record.
    pub changes: BytesMut,
    /// For the key of a header that is looked up.
    pub key: Vec<u8>,
}

/// Everything behind the lock.
pub(crate) struct State {
    /// Set by the first failure and by closing; then everything is refused with it.
    pub refusal: Option<Error>,
    pub intake: Intake,
    pub journal: Journal,
    pub pacing: Pacing,
    pub overlay: Overlay,
    pub write_back: WriteBack,
    pub space: Space,
    pub caches: Caches,
    pub defragmentation: Defragmentation,
    /// Whether the upgrade gate allows new shared segments.
    pub shares_segments: bool,
    /// Objects in which reads have met a damaged block, until the OSD takes them.
    pub damaged: Vec<ObjectId>,
    pub scratch: Scratch,
}

impl State {
    pub fn new(journal: Journal, write_back: WriteBack, space: Space, mut caches: Caches) -> Self {
        caches.fit(space.memory_bytes());
        Self {
            refusal: None,
            intake: Intake::new(),
            journal,
            pacing: Pacing::new(),
            overlay: Overlay::default(),
            write_back,
            space,
            caches,
            defragmentation: Defragmentation::default(),
            shares_segments: false,
            damaged: Vec::new(),
            scratch: Scratch::default(),
        }
    }

    /// Why a new change is refused, if it is.
    pub fn refusal_of_changes(&self) -> Option<Error> {
        self.refusal.clone().or_else(|| self.intake.refusal())
    }

    /// Empties the queues before the journal, and returns the callbacks of their changes, oldest first.
    pub fn take_waiting(&mut self) -> Vec<CommitCallback> {
        self.journal.abandon().chain(self.intake.abandon()).collect()
    }

    /// The newest bytes of a block, if memory has them.
    pub fn remembered_bytes(&mut self, place: u64) -> Option<Bytes> {
        self.write_back.unit_bytes(place).or_else(|| self.caches.unit(place))
    }

    /// Resizes the caches after the allocation map or the clones' cache has changed.
    pub fn fit_caches(&mut self) {
        self.caches.fit(self.space.memory_bytes());
    }

    /// Whether a trim would save seconds of write-back after a crash.
    pub fn has_long_replay(&self) -> bool {
        self.pacing.is_slow() && self.write_back.has_many_untrimmed_extents()
    }

    /// Whether a growing store has removals that [`Space::wants_release`] does not see yet.
    pub fn awaits_apply(&self) -> bool {
        self.space.may_shrink_later() && self.journal.applied_through() < self.journal.durable_through()
    }

    pub fn wants_resize(&self) -> bool {
        self.space.wants_resize(self.pacing.is_slow())
    }

    pub fn advance_units(&self) -> u64 {
        self.space.advance_units(self.pacing.is_slow())
    }

    pub fn begin_shrinking(&mut self) -> Option<u64> {
        self.space.begin_shrinking(self.pacing.is_slow())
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
