//! Which writes a placement group (PG) admits when an OSD is full or the pool is over its quota.
//!
//! A write is a removal, a reserve write or an ordinary write ([`Demand`]). Removals always run. Reserve writes are the
//! small updates that deletions need. They run until the reserve is used up (docs/operating/full-cluster.md).
//!
//! While an OSD is full, a PG starts a reserve write only when it has less than 256 KiB of data in flight. A full ratio
//! of 1.0 leaves no reserve. The growth over a quota counts from the start of the primary. A file system refuses new
//! files until two seconds after its metadata pool has space again.
//!
//! Invariants
//! 1. No write except a removal starts while an OSD that must commit it is known to be [`Fullness::Exhausted`].
//! 2. A write that waits for space delays only the later operations of its own client.

use types::{Error, ErrorCode, ObjectId, limits};
use wire::{ClientOp, OpFailure, OpFlags, SubOp};

use super::{CopyStage, WriteHandler, may_change, writes};
use crate::{Fullness, OpenOp, PeerId, SessionId};

/// Bytes by which reserve writes may grow one PG of a pool that is over its quota.
const QUOTA_RESERVE_BYTES: u64 = 4 << 20;
/// Objects that reserve writes may add to one PG of a pool that is over its quota.
const QUOTA_RESERVE_OBJECTS: u64 = 256;

/// What a write needs in order to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Demand {
    Removal,
    Reserve,
    Ordinary,
}

impl Demand {
    fn of(op: &ClientOp) -> Self {
        let mut growing = op.ops.iter().filter(|step| may_change(step) && !step.frees_space()).peekable();
        if growing.peek().is_none() {
            return Self::Removal;
        }
        let is_requested = op.flags.contains(OpFlags::USE_RESERVE) || growing.clone().all(is_coordination);
        let bytes = growing.map(added_bytes).fold(0, usize::saturating_add);
        if is_requested && bytes <= limits::RESERVE_OPERATION_BYTES_MAX { Self::Reserve } else { Self::Ordinary }
    }
}

/// Watches and locks use the reserve without the flag: a service needs them before it can read or delete.
fn is_coordination(step: &SubOp) -> bool {
    match step {
        SubOp::Watch { .. } => true,
        SubOp::Call { class, .. } => class == "lock",
        _ => false,
    }
}

/// Bytes that a sub-operation carries; `usize::MAX` if the request does not bound what it writes.
fn added_bytes(step: &SubOp) -> usize {
    match step {
        SubOp::Create { .. } | SubOp::SetAllocationHint(_) | SubOp::Zero(_) | SubOp::Watch { .. } => 0,
        SubOp::Write { data, .. } | SubOp::WriteFull(data) | SubOp::Append(data) | SubOp::OmapSetHeader(data) => {
            data.len()
        }
        SubOp::Call { input, .. } => input.len(),
        SubOp::WriteSame { extent, .. } => usize::try_from(extent.length).unwrap_or(usize::MAX),
        SubOp::SetXattr { name, value } => name.len() + value.len(),
        SubOp::OmapSet(entries) => entries.iter().map(|(key, value)| key.len() + value.len()).sum(),
        _ => usize::MAX,
    }
}

/// The size up to which reserve writes may grow a PG whose pool is over its quota.
#[derive(Debug, Clone, Copy)]
pub(crate) struct QuotaCeiling {
    bytes: u64,
    objects: u64,
}

/// Why a write cannot run now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shortage {
    Device,
    Quota,
}

impl WriteHandler<'_> {
    /// Whether an OSD that commits this PG's writes is full, or the pool is over its quota.
    pub(super) fn is_full(&self) -> bool {
        self.worst_fullness() >= Fullness::Full || self.view.is_over_quota()
    }

    fn worst_fullness(&self) -> Fullness {
        let replicas = self.view.members().filter_map(|osd| self.peers.get(&osd));
        replicas.map(|peer| peer.fullness).fold(self.view.fullness, Fullness::max)
    }

    fn shortage(&self, op: &ClientOp) -> Option<Shortage> {
        let (device_limit, is_quota_binding) = match Demand::of(op) {
            Demand::Removal => return None,
            Demand::Reserve => {
                let is_reached =
                    |max: QuotaCeiling| self.meta.info().bytes >= max.bytes || self.meta.info().objects >= max.objects;
                (Fullness::Exhausted, self.writes.quota_ceiling.is_some_and(is_reached))
            }
            Demand::Ordinary => (Fullness::Full, true),
        };
        if self.worst_fullness() >= device_limit {
            return Some(Shortage::Device);
        }
        (is_quota_binding && self.view.is_over_quota()).then_some(Shortage::Quota)
    }

    /// Applies the space rules to the first write in the object's queue. `None`: the write may start. Otherwise the
    /// result says whether the queue changed, so that another operation may start.
    #[cold]
    pub(super) fn hold_for_space(&mut self, object: &ObjectId) -> Option<bool> {
        if self.view.is_over_quota() {
            let (bytes, objects) =
                (self.meta.info().bytes + QUOTA_RESERVE_BYTES, self.meta.info().objects + QUOTA_RESERVE_OBJECTS);
            self.writes.quota_ceiling.get_or_insert(QuotaCeiling { bytes, objects });
        }
        let op = &self.writes.objects.get(object)?.waiting.front()?.op;
        let Some(shortage) = self.shortage(op) else {
            let is_throttled = Demand::of(op) == Demand::Reserve && self.is_reserve_busy();
            self.writes.waits_for_commit |= is_throttled;
            return is_throttled.then_some(false);
        };
        if !op.flags.contains(OpFlags::FULL_TRY) {
            return Some(self.promote_unblocked(object));
        }
        let pool = self.view.pg.pool;
        let error = match shortage {
            Shortage::Device => Error::full(format!("an OSD of pool {pool} is full")),
            Shortage::Quota => Error::coded(ErrorCode::QuotaExceeded, format!("pool {pool} has reached its quota")),
        };
        let open = self.pop_waiting(object)?;
        self.out.reply(self.view, open, Err(OpFailure { error, step: None }));
        Some(true)
    }

    /// A replica reports its fullness only after it has received a write. Limiting the data in flight limits how far
    /// reserve writes can overshoot the reserve.
    fn is_reserve_busy(&self) -> bool {
        let bytes: usize = self.writes.in_flight.iter().map(|write| write.replicate.transaction.data_bytes()).sum();
        bytes >= limits::RESERVE_OPERATION_BYTES_MAX && self.worst_fullness() >= Fullness::Full
    }

    /// Moves to the front of the queue the first operation that does not wait for space or shards, and whose client has no earlier
    /// operation in the queue. Otherwise one waiting write would block every read and deletion of its object.
    pub(super) fn promote_unblocked(&mut self, object: &ObjectId) -> bool {
        let Some(queue) = self.writes.objects.get(object) else { return false };
        let mut blocked = std::collections::BTreeSet::new();
        let is_read_only = self.view.interval.is_read_only();
        let may_pass = |open: &OpenOp| {
            let op = &open.op;
            let must_wait = if writes(op) {
                is_read_only || !op.flags.contains(OpFlags::FULL_TRY) && self.shortage(op).is_some()
            } else {
                op.flags.contains(OpFlags::ORDER_READS_WRITES)
            };
            if open.session == SessionId::OWN {
                return !is_read_only;
            }
            blocked.insert(op.request.client) && !must_wait
        };
        let Some(index) = queue.waiting.iter().position(may_pass).filter(|index| *index > 0) else { return false };
        let Some(queue) = self.writes.objects.get_mut(object) else { return false };
        let Some(open) = queue.waiting.remove(index) else { return false };
        queue.waiting.push_front(open);
        // Both describe the write that was first. That write loads them again when it is first again.
        queue.candidates = None;
        queue.copy = CopyStage::Unasked;
        true
    }

    /// Ends the quota reserve once the pool is below its quota again.
    pub(crate) fn note_quota(&mut self) {
        if self.writes.quota_ceiling.is_some() && !self.view.is_over_quota() {
            self.writes.quota_ceiling = None;
        }
    }

    /// Handles a replica's report of its fullness.
    pub(crate) fn handle_space(&mut self, from: PeerId, fullness: Fullness) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let before = std::mem::replace(&mut peer.fullness, fullness);
        if before >= Fullness::Full && fullness < before {
            self.pump_all();
        }
    }
}
