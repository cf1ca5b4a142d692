//! Stores the parts of an object: those pushed to a replica, and those pulled by the primary.
//!
//! A single part goes straight to its place. More gather beside it, under [`super::TEMPORARY_GENERATION`], and take the place
//! together with the last; a key in the PG's own omap says so, that a restarted member may throw them away.

use types::{
    Extent, LogVersion, ObjectId, StoreOp, Transaction, XattrMap,
    simulation::{Bug, SituationBug, planted},
};
use wire::{ChangedPart, PgBody, PushChunk, PushSource, encode_object_info};

use super::{
    Position, Receiving, RecoveryHandler,
    sharing::{Shared, plan_store},
    temporary_of,
};
use crate::{
    Fullness, PeerId,
    outbox::{FollowUp, Pending},
    snapshots::index,
    write::OBJECT_INFO_XATTR,
};

/// A part that arrived: of a whole object, or of what changed of one.
#[derive(Debug, Clone)]
pub struct Arrival {
    pub(super) chunk: PushChunk,
    pub(super) shared: Shared,
    /// The overlapping clone, once the receiver has verified that it is the base.
    pub(super) base_clone: Option<ObjectId>,
    changes: Option<(LogVersion, Vec<Extent>)>,
}

impl Arrival {
    /// Of a whole object.
    pub fn whole(chunk: PushChunk) -> Self {
        Self { chunk, changes: None, shared: Shared::new(), base_clone: None }
    }

    /// Of what changed.
    pub fn changes(changed: ChangedPart) -> Self {
        Self {
            chunk: changed.part,
            changes: Some((changed.base, changed.extents)),
            shared: Shared::new(),
            base_clone: None,
        }
    }

    /// The version of the outdated object that it builds upon.
    pub(super) fn base(&self) -> Option<LogVersion> {
        self.changes
            .as_ref()
            .map(|(base, _)| *base)
            .filter(|base| *base != LogVersion::ZERO && self.base_clone.is_none())
    }

    fn position(&self) -> Position {
        position_of(&self.chunk)
    }

    /// Where the next part begins.
    pub(super) fn position_after(&self) -> Position {
        let chunk = &self.chunk;
        let data_end = match &self.changes {
            Some((_, extents)) => extents.last().map_or(chunk.data_offset, Extent::end),
            None => chunk.data_offset + chunk.data.len() as u64,
        };
        let last_key = chunk.omap.last_key_value().map(|(key, _)| key.clone());
        Position { data_offset: data_end, omap_after: last_key.unwrap_or_else(|| chunk.omap_after.clone()) }
    }

    /// The bytes and where they belong.
    pub(super) fn writes(&self) -> Vec<(u64, bytes::Bytes)> {
        let data = &self.chunk.data;
        let Some((_, extents)) = &self.changes else {
            return if data.is_empty() { Vec::new() } else { vec![(self.chunk.data_offset, data.clone())] };
        };
        split_by(extents, data.clone())
    }
}

/// Cuts the concatenated bytes of these extents apart, and gives the offset of each.
pub(super) fn split_by(extents: &[Extent], mut data: bytes::Bytes) -> Vec<(u64, bytes::Bytes)> {
    let take = |extent: &Extent| {
        let length = usize::try_from(extent.length).unwrap_or(usize::MAX).min(data.len());
        (extent.offset, data.split_to(length))
    };
    extents.iter().map(take).collect()
}

/// What a member thinks of a part before it looks at its position.
enum Welcome {
    /// It lacks the object.
    Needed,
    /// It has it already.
    Had,
    /// The part is of the past.
    Stale,
}

impl RecoveryHandler<'_> {
    pub(crate) fn handle_push(&mut self, from: PeerId, arrival: Arrival) {
        if self.view.is_primary() {
            self.complete_pulled(from, arrival);
        } else if self.peering.is_activated_replica() {
            self.receive(from, arrival);
        }
    }

    /// An OSD without space drops the part. The primary stops the transfer when it learns of that.
    pub(super) fn store_part(&mut self, from: PeerId, arrival: &Arrival) {
        if self.view.fullness == Fullness::Exhausted
            && arrival.chunk.info.is_some()
            && !SituationBug::RecoveryIgnoresSpace.is_planted()
        {
            return;
        }
        if self.view.is_primary() { self.receive_pulled(from, arrival) } else { self.receive_pushed(from, arrival) }
    }

    /// Whether the primary has asked this peer for exactly this part.
    pub(super) fn awaits_part(&self, from: PeerId, chunk: &PushChunk) -> bool {
        let is_asked = |pull: &super::Pull| {
            pull.from == from && pull.version == chunk.version && pull.position == position_of(chunk)
        };
        self.recovery.pulls.get(&chunk.object).is_some_and(is_asked)
            && self.meta.missing().get(&chunk.object).is_some_and(|missing| missing.need == chunk.version)
            && chunk.info.is_some()
    }

    /// The local object that has the version on which these changes build. For a clone, that can be its outdated head.
    pub(super) fn base_object(&self, arrival: &Arrival) -> Option<ObjectId> {
        let (base, chunk, missing) = (arrival.base()?, &arrival.chunk, self.meta.missing());
        if missing.get(&chunk.object).filter(|here| here.need == chunk.version)?.have == Some(base) {
            return Some(chunk.object.clone());
        }
        let (head, is_only_part) =
            (chunk.object.head_of_name(), chunk.last && arrival.position() == Position::default());
        (is_only_part && missing.get(&head)?.have == Some(base)).then_some(head)
    }

    fn receive_pulled(&mut self, from: PeerId, arrival: &Arrival) {
        let chunk = &arrival.chunk;
        let object = chunk.object.clone();
        if !self.awaits_part(from, chunk) {
            return;
        }
        let has_base = self.base_object(arrival).is_some();
        let Some(pull) = self.recovery.pulls.get_mut(&object) else { return };
        match arrival.base() {
            Some(base) if pull.have != Some(base) => return,
            Some(_) if !has_base => return self.handle_pull_failed(from, &object, chunk.version),
            Some(_) => {}
            // The source sends the whole object.
            None => pull.have = None,
        }
        self.recovery.recovered_bytes += chunk.data.len() as u64;
        let mut transaction = Transaction::new();
        self.take_part(arrival, &mut transaction);
        if !chunk.last {
            if self.resumable_position(&object, chunk.version).is_some() {
                // A source that has failed at an earlier block may have the later ones.
                self.recovery.failed_sources.remove(&object);
            }
            self.meta.commit(self.out, transaction, Pending::PulledPart(object), Vec::new());
            return;
        }
        self.finish_part(chunk, &mut transaction);
        self.recovery.pulls.remove(&object);
        self.recovery.failed_sources.remove(&object);
        self.note_fetched(&object);
        self.recovery.note_scanned_find(&object, chunk.version);
        self.recovery.recovered_objects += 1;
        self.recovery.settling.insert(object.clone());
        self.meta.commit(self.out, transaction, Pending::Pulled(object.clone(), self.meta.log().head()), Vec::new());
        self.out.follow_up(FollowUp::Resume(object));
    }

    fn receive_pushed(&mut self, from: PeerId, arrival: &Arrival) {
        let chunk = &arrival.chunk;
        match self.welcome(chunk) {
            Welcome::Stale => return,
            // Behind the commit that put it there, which may still be under way.
            Welcome::Had => {
                let body = pushed(chunk, Position::default(), Completeness::Whole);
                let then = vec![self.view.after_commit(from, body)];
                self.meta.commit(self.out, Transaction::new(), Pending::Logged(self.meta.log().head()), then);
                return;
            }
            Welcome::Needed => {}
        }
        if arrival.base().is_some() && self.base_object(arrival).is_none() {
            let (object, version) = (chunk.object.clone(), chunk.version);
            self.out.send(self.view, from, PgBody::ChangesUnusable { object, version });
            return;
        }
        let here = self.recovery.receiving.get(&chunk.object).filter(|here| here.version == chunk.version);
        let here = here.map(|here| here.position.clone()).unwrap_or_default();
        let position = arrival.position();
        if position != Position::default() && position != here {
            // Not the part that comes next: the primary goes on where we are.
            self.out.send(self.view, from, pushed(chunk, here, Completeness::Part));
            return;
        }
        let mut transaction = Transaction::new();
        self.take_part(arrival, &mut transaction);
        let completeness = if chunk.last { Completeness::Whole } else { Completeness::Part };
        if chunk.last || planted(Bug::FirstPartSuffices) {
            self.finish_part(chunk, &mut transaction);
        }
        let body = pushed(chunk, arrival.position_after(), completeness);
        if planted(Bug::PushAnsweredBeforeCommit) {
            self.out.send(self.view, from, body.clone());
        }
        let then = vec![self.view.after_commit(from, body)];
        self.meta.commit(self.out, transaction, Pending::Logged(self.meta.log().head()), then);
    }

    /// Receivers decide by versions: a part may arrive twice, or after the object has been written again.
    fn welcome(&self, chunk: &PushChunk) -> Welcome {
        let object = &chunk.object;
        match chunk.source {
            PushSource::Recovery => match self.meta.missing().get(object) {
                None => Welcome::Had,
                Some(missing) if chunk.version < missing.need => Welcome::Stale,
                Some(_) => Welcome::Needed,
            },
            PushSource::Backfill => {
                let newest = self.meta.log().newest_of(object).map(|entry| entry.version);
                if self.meta.is_past_cursor(object) {
                    Welcome::Had
                } else if newest.is_some_and(|newest| newest > chunk.version) {
                    Welcome::Stale
                } else {
                    Welcome::Needed
                }
            }
        }
    }

    /// Puts a part where the parts gather; the only part goes straight to the object's place. Changes gather on a clone
    /// of what they build upon, so that a crash between two parts leaves the earlier version whole.
    fn take_part(&mut self, arrival: &Arrival, transaction: &mut Transaction) {
        let chunk = &arrival.chunk;
        let object = &chunk.object;
        let is_first = arrival.position() == Position::default();
        let gathers = !((is_first || planted(Bug::LastPartMisplaced)) && chunk.last);
        let builds_on = arrival.base().is_some();
        let place = if gathers { temporary_of(object) } else { object.clone() };
        if is_first && let Some(old) = self.recovery.receiving.remove(object) {
            transaction.push(StoreOp::Remove { object: temporary_of(object) });
            self.meta.changes().remove_temporary(object, old.version);
        }
        if is_first {
            match self.base_object(arrival) {
                Some(source) if source != place => transaction.push(StoreOp::Clone { source, target: place.clone() }),
                Some(_) => {}
                None => transaction.push(StoreOp::Remove { object: place.clone() }),
            }
        }
        let Some(info) = &chunk.info else { return };
        transaction.compression = self.view.compression_of(info);
        if is_first {
            transaction.push(StoreOp::Touch { object: place.clone() });
            let mut xattrs: XattrMap = chunk.xattrs.clone();
            xattrs.insert(OBJECT_INFO_XATTR.to_vec(), encode_object_info(info));
            transaction.push(StoreOp::SetXattrs { object: place.clone(), xattrs });
            transaction.push(StoreOp::Truncate { object: place.clone(), size: info.size });
            if !chunk.omap_header.is_empty() {
                let header = chunk.omap_header.clone();
                transaction.push(StoreOp::OmapSetHeader { object: place.clone(), header });
            }
        }
        transaction.ops.extend(self.plan_overlap(arrival, &place));
        for (offset, data) in arrival.writes() {
            let changes = plan_store(&place, offset, &data, &arrival.shared).into_iter();
            // A new object is all holes already.
            transaction.ops.extend(changes.filter(|op| builds_on || !matches!(op, StoreOp::Zero { .. })));
        }
        if !chunk.omap.is_empty() && !planted(Bug::PushWithoutOmap) {
            transaction.push(StoreOp::OmapSet { object: place, entries: chunk.omap.clone() });
        }
        if gathers {
            self.meta.changes().put_temporary(object, chunk.version);
            let receiving =
                Receiving { version: chunk.version, position: arrival.position_after(), has_base: builds_on };
            self.recovery.receiving.insert(object.clone(), receiving);
        }
    }

    /// The last part is here: the object takes its place, and is missing no longer.
    fn finish_part(&mut self, chunk: &PushChunk, transaction: &mut Transaction) {
        let object = &chunk.object;
        if let Some(receiving) = self.recovery.receiving.remove(object) {
            transaction.rename(temporary_of(object), object.clone());
            self.meta.changes().remove_temporary(object, receiving.version);
        }
        if let Some(info) = &chunk.info {
            transaction.ops.extend(index::enter(self.view.pg, object, info));
        }
        self.meta.remove_missing(object);
    }

    /// Handles a part that the primary pulled. Another shard sends no data, so the primary decodes its own first.
    fn complete_pulled(&mut self, from: PeerId, arrival: Arrival) {
        if self.backend.shard(self.view.me.shard).is_none() {
            self.receive(from, arrival);
        } else {
            self.begin_decode(from, arrival.chunk);
        }
    }
}

/// Whether a part was the last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Completeness {
    Whole,
    Part,
}

fn position_of(chunk: &PushChunk) -> Position {
    Position { data_offset: chunk.data_offset, omap_after: chunk.omap_after.clone() }
}

fn pushed(chunk: &PushChunk, position: Position, completeness: Completeness) -> PgBody {
    PgBody::Pushed {
        object: ObjectId::clone(&chunk.object),
        version: chunk.version,
        data_offset: position.data_offset,
        omap_after: position.omap_after,
        complete: completeness == Completeness::Whole,
    }
}
