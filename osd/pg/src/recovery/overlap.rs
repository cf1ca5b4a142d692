//! Recovery omits the blocks that an object has in common with its previous clone (decision 0301).
//!
//! The object info lists those bytes. A part then names the clone's version as its base, and the receiver shares the
//! blocks with its own replica or shard of that clone.
//!
//! Invariants
//! 1. Each part determines its whole range: a byte is sent, in the overlap, or zero. So such parts and those of the
//!    whole object can follow each other in any mix.
//! 2. A receiver that already has the version refuses the overlap: it repairs a damaged block, which may be shared.

use osd_erasure::Layout;
use types::{Extent, LogVersion, ObjectId, Result, ShardId, StoreOp, StoreRead, StoreReadResult};
use wire::{ChangedPart, ObjectInfo, PushChunk};

use super::{Arrival, Difference, RecoveryHandler, union};
use crate::{
    PeerId,
    blocks::{BLOCK_BYTES, covering, span},
    outbox::{FollowUp, Pending},
    write::{Existing, ObjectState},
};

/// The parts of `window` outside the sorted `extents`.
fn gaps(extents: &[Extent], window: Extent) -> Vec<Extent> {
    let begins = std::iter::once(0).chain(extents.iter().map(Extent::end));
    let ends = extents.iter().map(|extent| extent.offset).chain([u64::MAX]);
    let gaps = begins.zip(ends).map(|(begin, end)| span(begin.max(window.offset), end.min(window.end())));
    gaps.filter(|gap| gap.length > 0).collect()
}

/// The whole blocks of a replica or shard that depend only on the bytes in the overlap.
fn common_blocks(info: &ObjectInfo, shard: Option<(Layout, usize)>) -> Vec<Extent> {
    let Some(overlap) = &info.overlap else { return Vec::new() };
    // The clone may continue behind the object's end, which changes its last block and its last stripe's parity.
    let (stored, beyond) = match shard {
        Some((layout, position)) => (layout.shard_size(info.size, position), layout.stripe_width()),
        None => (info.size, BLOCK_BYTES),
    };
    let on_shard = |logical| shard.map_or(Some(logical), |(layout, position)| layout.shard_extent(logical, position));
    let changed = gaps(&overlap.extents, span(0, info.size)).into_iter().chain([span(info.size, info.size + beyond)]);
    gaps(&union(changed.filter_map(on_shard).map(covering).collect()), span(0, stored))
}

fn existing_of(result: &Result<StoreReadResult>) -> Option<Existing> {
    let Ok(StoreReadResult::Meta(meta)) = result else { return None };
    ObjectState::new(meta.clone()).ok()?.existing
}

/// The reads for [`info_without_omap`].
pub(super) fn info_reads(object: &ObjectId) -> Vec<StoreRead> {
    let first_key = StoreRead::Omap { object: object.clone(), after: Vec::new(), prefix: Vec::new(), keys_max: 1 };
    vec![StoreRead::Meta { object: object.clone() }, first_key]
}

/// The info of an object that has no omap. A partial push cannot carry one.
pub(super) fn info_without_omap(results: &[Result<StoreReadResult>]) -> Option<ObjectInfo> {
    let [meta, Ok(StoreReadResult::Omap(page))] = results else { return None };
    let existing = existing_of(meta)?;
    (page.entries.is_empty() && !page.more && existing.meta.omap_header.is_empty()).then_some(existing.info)
}

/// The reads with which a receiver checks that `object` can share blocks with `clone`.
pub(super) fn base_reads(clone: ObjectId, object: &ObjectId) -> Vec<StoreRead> {
    vec![StoreRead::Meta { object: clone }, StoreRead::Meta { object: object.clone() }]
}

/// The version of the clone that was read, if the overlap in `info` describes it. After the revert of an unfound head,
/// a write can replace an existing clone.
fn base_version(info: &ObjectInfo, clone: &Result<StoreReadResult>) -> Option<LogVersion> {
    let created = |info: &ObjectInfo| info.cloned_at.unwrap_or(info.version);
    let clone = existing_of(clone)?.info;
    (created(&clone) < created(info)).then_some(clone.version)
}

impl RecoveryHandler<'_> {
    /// The clone with which this replica or shard of the object has blocks in common, unless it is missing here.
    pub(super) fn overlapping_clone(&self, object: &ObjectId, info: &ObjectInfo, shard: ShardId) -> Option<ObjectId> {
        let clone = object.at_snapshot(info.overlap.as_ref()?.clone);
        let is_usable = clone < *object && !self.meta.missing().contains(&clone);
        (is_usable && !common_blocks(info, self.backend.shard(shard)).is_empty()).then_some(clone)
    }

    /// What a peer needs in addition to the overlapping clone, whose metadata is in `clone`.
    pub(super) fn difference_to_clone(
        &self,
        info: &ObjectInfo,
        clone: &Result<StoreReadResult>,
        shard: ShardId,
    ) -> Option<Difference> {
        let stored = span(0, self.backend.stored_bytes(info.size, shard));
        let extents = gaps(&common_blocks(info, self.backend.shard(shard)), stored);
        Some(Difference { base: base_version(info, clone)?, to: info.version, extents })
    }

    fn local_clone(&self, part: &PushChunk) -> Option<ObjectId> {
        self.overlapping_clone(&part.object, part.info.as_ref()?, self.view.me.shard)
    }

    /// The clone that a part may have as its base, because no outdated object is.
    pub(super) fn candidate_clone(&self, arrival: &Arrival) -> Option<ObjectId> {
        arrival.base().filter(|_| self.base_object(arrival).is_none()).and_then(|_| self.local_clone(&arrival.chunk))
    }

    /// The version of the local clone on which a part can build, from the results of [`base_reads`].
    pub(super) fn local_base(&self, part: &PushChunk, results: &[Result<StoreReadResult>]) -> Option<LogVersion> {
        let [clone, own @ Ok(_)] = results else { return None };
        let is_repair = existing_of(own).is_some_and(|own| own.info.version == part.version);
        base_version(part.info.as_ref()?, clone).filter(|_| !is_repair && self.local_clone(part).is_some())
    }

    /// The changes that give `target` the common blocks in the range of a part.
    pub(super) fn plan_overlap(&self, arrival: &Arrival, target: &ObjectId) -> Vec<StoreOp> {
        let (Some(clone), Some(info)) = (&arrival.base_clone, &arrival.chunk.info) else { return Vec::new() };
        let end = if arrival.chunk.last { u64::MAX } else { arrival.position_after().data_offset };
        common_blocks(info, self.backend.shard(self.view.me.shard))
            .into_iter()
            .map(|blocks| span(blocks.offset.max(arrival.chunk.data_offset), blocks.end().min(end)))
            .filter(|extent| extent.length > 0)
            .map(|extent| StoreOp::CloneRange {
                source: clone.clone(),
                target: target.clone(),
                extent: covering(extent),
            })
            .collect()
    }

    /// Starts to decode the primary's shard of a pulled part.
    pub(super) fn begin_decode(&mut self, from: PeerId, part: PushChunk) {
        match self.local_clone(&part) {
            Some(clone) => self.out.read(base_reads(clone, &part.object), Pending::PulledBase(from, Box::new(part))),
            None => self.request_decode(from, part, &[]),
        }
    }

    /// Chooses the ranges to decode. `results` are those of [`base_reads`], if the object has an overlap.
    pub(crate) fn request_decode(&mut self, from: PeerId, part: PushChunk, results: &[Result<StoreReadResult>]) {
        let Some(info) = part.info.as_ref().filter(|_| self.awaits_part(from, &part)) else { return };
        let shard = self.view.me.shard;
        // The sender adds omap, or ends the object, once it counts the data as complete.
        let is_rest = part.last || !part.omap.is_empty();
        let end = if is_rest { u64::MAX } else { part.data_offset + self.view.config.recovery_chunk_bytes };
        let window = span(part.data_offset, end.min(self.backend.stored_bytes(info.size, shard)));
        let base = self.local_base(&part, results);
        let common = if base.is_some() { common_blocks(info, self.backend.shard(shard)) } else { Vec::new() };
        let mut extents = gaps(&common, window);
        // The last extent tells where the next part begins.
        extents.push(Extent { offset: window.end(), length: 0 });
        let changed = ChangedPart { base: base.unwrap_or(LogVersion::ZERO), extents, part };
        self.out.follow_up(FollowUp::Decode(from, Box::new(changed)));
    }
}
