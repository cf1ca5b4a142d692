//! What transactions need that wait to be prepared, fetched side by side (docs/internals/tuning.md#large-metadata).
//!
//! Transactions are prepared one at a time, so on their own they would give the disk one lookup at a time. A prefetch only fills the
//! caches, the way a read does; the transaction does not rely on it.

use std::ops::Range;

use types::{ObjectId, StoreOp, Transaction, limits::OBJECT_BYTES_MAX};

use super::{
    engine::Engine,
    few::Few,
    links::index_of_slot,
    sources::{Lending, Loaded, Sources, Stop},
    staging::locate,
    state::{State, Ticket},
};
use crate::{key_value::ReadTier, object_store::UNIT_BYTES};

/// The header of an object, its segments over these bytes, and the units of which a part is kept.
#[derive(Debug)]
pub(crate) struct Prefetch {
    object: ObjectId,
    bytes: Option<Range<u64>>,
    /// Offsets inside of units at which a change begins or ends.
    edges: Few<u64, 2>,
    /// Of its transaction.
    ticket: Ticket,
}

impl Prefetch {
    /// For operations on one object. A clone's source is changed by the same transaction as a rule, and gets a prefetch by that.
    fn of(ops: &[StoreOp], ticket: Ticket) -> Self {
        let ranges = ops.iter().filter_map(|op| match op {
            StoreOp::Write { offset, data, .. } => Some(*offset..offset + data.len() as u64),
            StoreOp::Zero { extent, .. } | StoreOp::CloneRange { extent, .. } => Some(extent.offset..extent.end()),
            StoreOp::Truncate { size, .. } => Some(*size..OBJECT_BYTES_MAX),
            StoreOp::Remove { .. } | StoreOp::Clone { .. } => Some(0..OBJECT_BYTES_MAX),
            _ => None,
        });
        let ranges = ranges.filter(|range| !range.is_empty());
        let (mut edges, mut kept) = (Few::new(), OBJECT_BYTES_MAX);
        for range in ranges.clone() {
            edges.extend(
                [range.start, range.end].into_iter().filter(|edge| *edge < kept && !edge.is_multiple_of(UNIT_BYTES)),
            );
            // What follows does not need the bytes that are cut off here.
            if range.end == OBJECT_BYTES_MAX {
                kept = kept.min(range.start);
            }
        }
        let bytes = ranges.reduce(|all, one| all.start.min(one.start)..all.end.max(one.end));
        Self { object: ops[0].object().clone(), bytes, edges, ticket }
    }

    fn find(&self, sources: &mut Sources<'_>) -> Result<(), Stop> {
        if sources.state.intake.has_prepared(self.ticket) {
            return Ok(());
        }
        let (Some(header), Some(bytes)) = (sources.outline(&self.object)?, &self.bytes) else { return Ok(()) };
        let wanted = locate(bytes.start).0..=locate(bytes.end - 1).0;
        let mut stored = header.segments.iter().filter(|index| wanted.contains(index));
        stored.try_for_each(|index| sources.segment(&header, index).map(drop))?;
        for key in header.links.keys().iter().filter(|(_, slot)| wanted.contains(&index_of_slot(*slot))) {
            // Only the database caches counts, so one load is enough.
            if !sources.loaded.link_counts.contains_key(key) {
                sources.link_count(*key)?;
            }
        }
        for (index, at, _) in
            self.edges.iter().copied().map(locate).filter(|(index, ..)| header.segments.contains(*index))
        {
            let segment = sources.segment(&header, index)?;
            let unit = segment.unit(at);
            // No cache holds what was compressed.
            if unit.is_hole() || unit.packed {
                continue;
            }
            if let Some(bytes) = sources.unit(&segment, at)?
                && sources.loaded.units.contains_key(&unit.place)
            {
                sources.state.caches.remember(
                    &self.object,
                    sources.state.caches.changes_of(&self.object),
                    unit.place,
                    [bytes],
                );
            }
        }
        Ok(())
    }
}

impl Engine {
    /// Asks for what memory lacks of a transaction that has to wait behind others.
    pub fn queue_prefetches(&self, state: &mut State, transaction: &Transaction) {
        let loaded = Loaded::default();
        for ops in transaction.ops.chunk_by(|one, next| one.object() == next.object()) {
            let prefetch = Prefetch::of(ops, state.intake.next_ticket());
            let mut sources = Sources { state, keys: Some(&*self.keys), loaded: &loaded, lending: Lending::Refused };
            if matches!(prefetch.find(&mut sources), Err(Stop::Missing(_))) && state.intake.queue_prefetch(prefetch) {
                self.signals.prefetch.notify_one();
            }
        }
    }

    /// Carries out the oldest prefetch; many threads may do so at once. `false` when none waits.
    pub fn step_prefetch(&self) -> bool {
        let mut state = self.state();
        let Some(prefetch) = state.intake.take_prefetch() else { return false };
        if let Err(error) = self.look_up_in(state, &prefetch.object, ReadTier::Disk, |sources| prefetch.find(sources)) {
            tracing::debug!(%error, object = %prefetch.object, "a prefetch failed; its transaction asks again");
        }
        true
    }
}
