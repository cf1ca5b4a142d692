//! The primary's side of a direct read (decisions 0490 and 0820).
//!
//! A referral is the result of the client's operation with a `Stat` in place of its `Read`. It runs as any read does, so
//! it waits for the same writes, resolves the same snapshot, and leaves under the same lease.

use map::ROOM_DETOUR_BYTES_MIN;
use types::{Extent, ObjectId, Release};
use wire::{ClientOp, OpFlags, OpSuccess, SubOp, SubOpResult, direct_read_of};

use super::{ActiveRead, WriteHandler};
use crate::{PeerId, erasure::is_stale_read_planted};

/// A read that the primary is about to refer to the shards.
#[derive(Debug)]
pub(super) struct Referral {
    /// The operation that runs instead of the client's.
    op: ClientOp,
    /// The index and the range of the client's `Read`.
    step: usize,
    extent: Extent,
}

impl Referral {
    /// How many bytes the client would read from the shards.
    fn bytes(&self, success: &OpSuccess) -> u64 {
        match success.results.get(self.step) {
            Some(SubOpResult::Stat { size, .. }) => self.extent.end().min(*size).saturating_sub(self.extent.offset),
            _ => 0,
        }
    }
}

impl ActiveRead {
    /// The operation that the primary runs for this read.
    pub(super) fn op(&self) -> &ClientOp {
        self.referral.as_ref().map_or(&self.open.op, |referral| &referral.op)
    }
}

impl WriteHandler<'_> {
    /// A referral, if the client allows one and every data shard or replica has the object.
    pub(super) fn plan_referral(&self, op: &ClientOp, source: &ObjectId) -> Option<Box<Referral>> {
        if !op.flags.contains(OpFlags::MAY_REFER) || !self.view.map.daemons_support(Release::FOURTH) {
            return None;
        }
        let (step, extent) = direct_read_of(&op.ops, op.may_fail)?;
        let has_object = |id| {
            id == self.view.me
                || self.peers.get(&id).is_some_and(|peer| !peer.missing.contains_key(source))
                || is_stale_read_planted()
        };
        let mut acting = self.view.interval.acting_peers();
        let is_readable = match self.backend.erasure().map(|erasure| erasure.layout().data_shards()) {
            Some(data_shards) => {
                acting.filter(|id| id.shard.position() < Some(data_shards) && has_object(*id)).count() >= data_shards
            }
            None => self.view.map.daemons_support(Release::SEVENTH) && acting.all(has_object),
        };
        if !is_readable {
            return None;
        }
        let mut op = op.clone();
        op.ops[step] = SubOp::Stat;
        Some(Box::new(Referral { op, step, extent }))
    }

    /// Starts the read again without a referral if the object turns out to be small. Returns whether it did.
    pub(super) fn withdraw_referral(&mut self, arrival: u64, success: &OpSuccess) -> bool {
        let Some(read) = self.writes.reads.get_mut(&arrival) else { return false };
        let Some(bytes) = read.referral.as_ref().map(|referral| referral.bytes(success)) else { return false };
        let view = self.view;
        let is_far = |peer: PeerId| view.map.far_room(view.me.osd, peer.osd).is_some();
        let may_stay_in_room =
            || bytes >= ROOM_DETOUR_BYTES_MIN && view.interval.shards.is_none() && view.others_acting().any(is_far);
        if bytes < view.config.direct_read_bytes_min && !may_stay_in_room() {
            read.referral = None;
            self.load_results(arrival);
            return true;
        }
        false
    }

    /// Counts a read that is about to be answered.
    pub(super) fn count_direct_read(&mut self, read: &ActiveRead) {
        let bytes = match (&read.referral, &read.outcome) {
            (Some(referral), Some(Ok(success))) => Some(referral.bytes(success)),
            _ => None,
        };
        self.writes.counters.read_bytes += bytes.unwrap_or(0);
        let Some(erasure) = self.backend.erasure_mut() else { return };
        let counters = erasure.counters_mut();
        counters.direct_read_fallbacks += u64::from(read.open.op.flags.contains(OpFlags::FALLBACK));
        counters.direct_reads += u64::from(bytes.is_some());
        counters.direct_read_bytes += bytes.unwrap_or(0);
    }
}
