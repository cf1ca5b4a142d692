//! The primary pushes missing objects to its peers, and reads each part from the store when it is due.

use types::{Error, Extent, LogVersion, ObjectId, Release, Result, StoreRead, StoreReadResult, XattrMap, limits};
use wire::{ObjectInfo, PgBody, PushChunk, PushSource};

use super::{
    Difference, Position, Push, Recovery, RecoveryHandler, is_damaged,
    overlap::{info_reads, info_without_omap},
    sharing::{drop_zeroes, push_body},
};
use crate::{
    PeerId,
    outbox::{FollowUp, Pending},
    write::ObjectState,
};

/// Omap keys asked for one part; a part carries as many of them as fit `OMAP_BATCH_BYTES_MAX`.
const PART_KEYS: usize = 256;

/// What a push sends, or reads in order to decide that.
#[derive(Debug, Clone)]
pub(super) enum PushPlan {
    Whole,
    /// The bytes that have changed since the version that the peer has.
    Changes(Difference),
    /// The object's info is read for its overlap.
    ReadInfo,
    /// The version of this overlapping clone is read.
    ReadClone(ObjectId, Box<ObjectInfo>),
    /// The blocks outside the overlap.
    Overlap(Difference),
}

impl PushPlan {
    fn difference(&self) -> Option<&Difference> {
        match self {
            Self::Changes(difference) | Self::Overlap(difference) => Some(difference),
            Self::Whole | Self::ReadInfo | Self::ReadClone(..) => None,
        }
    }
}

impl Recovery {
    /// Ends a push that cannot continue; a backfill holds the object. Returns whether there was a push.
    pub(crate) fn hold_push(&mut self, object: &ObjectId, target: PeerId) -> bool {
        if let Some(backfill) = self.backfills.get_mut(&target)
            && backfill.in_flight.remove(object)
        {
            backfill.held.insert(object.clone());
        }
        self.pushes.remove(&(object.clone(), target)).is_some()
    }
}

impl RecoveryHandler<'_> {
    /// Begins to bring the object to a member; `removes` at a version when it should not have it.
    pub(super) fn begin_push(
        &mut self,
        object: &ObjectId,
        target: PeerId,
        source: PushSource,
        removes: Option<LogVersion>,
    ) {
        let may_send_changes = source == PushSource::Recovery && removes.is_none() && self.backend.recovers_changes();
        let peer = self.peers.get(&target).filter(|_| may_send_changes);
        let have = |object: &ObjectId| peer?.missing.get(object)?.have;
        let difference = match have(object) {
            Some(base) => self.meta.difference(object, base),
            None => have(&object.head_of_name()).and_then(|base| {
                Difference::of_clone(self.meta.log(), object, base, self.view.config.recovery_chunk_bytes)
            }),
        };
        let may_have_clones = source == PushSource::Recovery
            || self.recovery.backfills.get(&target).is_some_and(|backfill| backfill.has_met_clone_of(object));
        let plan = match difference {
            Some(difference) => PushPlan::Changes(difference),
            None if may_have_clones && self.view.map.daemons_support(Release::SIXTH) => PushPlan::ReadInfo,
            None => PushPlan::Whole,
        };
        let (position, sent_at) = (Position::default(), self.out.now);
        let push = Push { source, removes, plan, batch: None, position, loading: None, sent_at };
        self.recovery.pushes.insert((object.clone(), target), push);
        self.send_part(object, target);
    }

    /// Sends the part at the push's position.
    pub(super) fn send_part(&mut self, object: &ObjectId, target: PeerId) {
        let Some(push) = self.recovery.pushes.get_mut(&(object.clone(), target)) else { return };
        push.sent_at = self.out.now;
        if let Some(version) = push.removes {
            let chunk = removal(object, version, push.source);
            self.out.send(self.view, target, PgBody::Push(Box::new(chunk)));
        } else if push.loading.is_none() {
            let position = push.position.clone();
            self.recovery.push_reads += 1;
            push.loading = Some((self.recovery.push_reads, position.clone()));
            let pending = Pending::PushLoad(object.clone(), target, self.recovery.push_reads);
            let reads = match &push.plan {
                PushPlan::ReadInfo => return self.out.read(info_reads(object), pending),
                PushPlan::ReadClone(clone, _) => {
                    return self.out.read(vec![StoreRead::Meta { object: clone.clone() }], pending);
                }
                PushPlan::Changes(difference) | PushPlan::Overlap(difference) => {
                    difference.part(&position, self.view.config.recovery_chunk_bytes).reads(object)
                }
                PushPlan::Whole => self.part_reads(object, &position, self.view.config.recovery_chunk_bytes),
            };
            self.backend.load_part(object, target, reads, pending, self.out);
        }
    }

    /// The next plan of a push that has read metadata; `None` if it has read a part. After a failed read, the push of
    /// the whole object handles the error.
    fn next_plan(&self, object: &ObjectId, target: PeerId, results: &[Result<StoreReadResult>]) -> Option<PushPlan> {
        let next = match &self.recovery.pushes.get(&(object.clone(), target))?.plan {
            PushPlan::ReadInfo => info_without_omap(results).and_then(|info| {
                Some(PushPlan::ReadClone(self.overlapping_clone(object, &info, target.shard)?, Box::new(info)))
            }),
            PushPlan::ReadClone(_, info) => results
                .first()
                .and_then(|clone| self.difference_to_clone(info, clone, target.shard))
                .map(PushPlan::Overlap),
            PushPlan::Whole | PushPlan::Changes(_) | PushPlan::Overlap(_) => return None,
        };
        Some(next.unwrap_or(PushPlan::Whole))
    }

    /// The store has answered.
    pub(crate) fn continue_push(
        &mut self,
        object: &ObjectId,
        target: PeerId,
        number: u64,
        results: Vec<Result<StoreReadResult>>,
    ) {
        let key = (object.clone(), target);
        let Some(push) = self.recovery.pushes.get_mut(&key) else { return };
        let Some((_, loaded)) = push.loading.take_if(|(awaited, _)| *awaited == number) else { return };
        // A late or doubled answer may have moved the push while the store was asked for another part.
        if loaded != push.position {
            self.send_part(object, target);
            return;
        }
        push.sent_at = self.out.now;
        if let Some(plan) = self.next_plan(object, target, &results) {
            return self.restart_push(object, target, plan);
        }
        if is_damaged(&results) && (self.fetch_instead(object, &results) || self.hold_lost(object, target, &results)) {
            return;
        }
        let Some(push) = self.recovery.pushes.get_mut(&key) else { return };
        if let Some(difference) = push.plan.difference() {
            let part = difference.part(&push.position, self.view.config.recovery_chunk_bytes);
            match part.fill(object, &push.position, push.source, results) {
                Ok(mut changed) => {
                    if matches!(push.plan, PushPlan::Overlap(_)) {
                        drop_zeroes(&mut changed);
                    }
                    self.recovery.recovered_bytes += changed.part.data.len() as u64;
                    self.out.send(self.view, target, PgBody::PushChanges(Box::new(changed)));
                }
                Err(error) => {
                    tracing::info!(pg = %self.view.pg, %object, %error, "cannot push only the changes; pushing the whole object");
                    self.restart_push(object, target, PushPlan::Whole);
                }
            }
            return;
        }
        let (position, source) = (push.position.clone(), push.source);
        let chunk = self.part(object, target, (&position, self.view.config.recovery_chunk_bytes), source, results);
        match chunk {
            Ok(Some(chunk)) => {
                self.recovery.recovered_bytes += chunk.data.len() as u64;
                self.out.send(self.view, target, push_body(self.view, chunk));
            }
            Ok(None) => {
                // The object was removed since; the member shall not have it either.
                let version = self.meta.log().newest_of(object).map_or(self.meta.log().head(), |entry| entry.version);
                if let Some(push) = self.recovery.pushes.get_mut(&key) {
                    push.removes = Some(version);
                }
                self.send_part(object, target);
            }
            Err(error) => {
                // docs/internals/invariants.md#recovery-safety. The push stays, and is tried again by `retry`.
                tracing::warn!(pg = %self.view.pg, %object, %error, "cannot read an object that a replica is missing");
            }
        }
    }

    fn restart_push(&mut self, object: &ObjectId, target: PeerId, plan: PushPlan) {
        if let Some(push) = self.recovery.pushes.get_mut(&(object.clone(), target)) {
            push.plan = plan;
            push.position = Position::default();
            push.loading = None;
            self.send_part(object, target);
        }
    }

    /// The member has not what the changes build upon.
    pub(crate) fn handle_changes_unusable(&mut self, from: PeerId, object: &ObjectId, version: LogVersion) {
        let push = self.recovery.pushes.get(&(object.clone(), from));
        if push.and_then(|push| push.plan.difference()).is_some_and(|difference| difference.to == version) {
            self.restart_push(object, from, PushPlan::Whole);
        }
    }

    /// The member has a part.
    pub(crate) fn handle_pushed(
        &mut self,
        from: PeerId,
        object: &ObjectId,
        version: LogVersion,
        data_offset: u64,
        omap_after: Vec<u8>,
        complete: bool,
    ) {
        let key = (object.clone(), from);
        let Some(push) = self.recovery.pushes.get_mut(&key) else { return };
        if complete {
            let source = push.source;
            // A late answer to an earlier push of the same object says nothing about this one.
            let newest = self.meta.log().newest_of(object).map(|entry| entry.version);
            if push.removes.or(newest).is_some_and(|newest| version < newest) {
                return;
            }
            self.recovery.pushes.remove(&key);
            self.finish_push(object, from, source);
            return;
        }
        let position = Position { data_offset, omap_after };
        if position == push.position {
            // The answer to the part before; the one that was sent since is on its way.
            return;
        }
        push.position = position;
        // An object with a second part has a large omap.
        push.batch = None;
        self.send_part(object, from);
    }

    fn finish_push(&mut self, object: &ObjectId, target: PeerId, source: PushSource) {
        self.recovery.recovered_objects += 1;
        match source {
            PushSource::Recovery => {
                if let Some(peer) = self.peers.get_mut(&target) {
                    peer.missing.remove(object);
                }
            }
            PushSource::Backfill => {
                if let Some(backfill) = self.recovery.backfills.get_mut(&target) {
                    backfill.in_flight.remove(object);
                }
            }
        }
        self.out.follow_up(FollowUp::Resume(object.clone()));
    }

    /// The questions for one part with at most `length` bytes.
    pub(super) fn part_reads(&self, object: &ObjectId, position: &Position, length: u64) -> Vec<StoreRead> {
        vec![
            StoreRead::Meta { object: object.clone() },
            StoreRead::Data { object: object.clone(), extent: Extent { offset: position.data_offset, length } },
            StoreRead::Omap {
                object: object.clone(),
                after: position.omap_after.clone(),
                prefix: Vec::new(),
                keys_max: PART_KEYS,
            },
        ]
    }

    /// One part, from the store's answers; `None` when the object does not exist.
    pub(super) fn part(
        &self,
        object: &ObjectId,
        to: PeerId,
        (position, length): (&Position, u64),
        source: PushSource,
        results: Vec<Result<StoreReadResult>>,
    ) -> Result<Option<PushChunk>> {
        let mut results = results.into_iter();
        let mut next = || results.next().unwrap_or_else(|| Err(Error::internal("the store returned too few results")));
        let (meta, data, omap) = (next()?, next()?, next()?);
        let (StoreReadResult::Meta(meta), StoreReadResult::Data(data), StoreReadResult::Omap(mut page)) =
            (meta, data, omap)
        else {
            return Err(Error::internal("the store returned unexpected results"));
        };
        let Some(mut existing) = ObjectState::new(meta)?.existing else { return Ok(None) };
        if !self.backend.holds_omap(to.shard) {
            (page, existing.meta.omap_header) = Default::default();
        }
        let is_first = *position == Position::default();
        let bytes_end = position.data_offset + length >= self.backend.stored_bytes(existing.info.size, to.shard);
        let mut chunk = PushChunk {
            object: object.clone(),
            version: existing.info.version,
            source,
            data_offset: position.data_offset,
            data,
            xattrs: if is_first { existing.meta.xattrs } else { XattrMap::new() },
            omap_header: if is_first { existing.meta.omap_header } else { bytes::Bytes::new() },
            omap_after: position.omap_after.clone(),
            omap: std::collections::BTreeMap::new(),
            info: Some(existing.info),
            last: bytes_end && !page.more,
        };
        if !bytes_end {
            return Ok(Some(chunk));
        }
        let mut sum = 0;
        for (key, value) in page.entries {
            sum += key.len() + value.len();
            if sum > limits::OMAP_BATCH_BYTES_MAX && !chunk.omap.is_empty() {
                chunk.last = false;
                break;
            }
            chunk.omap.insert(key, value);
        }
        Ok(Some(chunk))
    }
}

fn removal(object: &ObjectId, version: LogVersion, source: PushSource) -> PushChunk {
    PushChunk {
        object: object.clone(),
        version,
        source,
        info: None,
        data_offset: 0,
        data: bytes::Bytes::new(),
        xattrs: XattrMap::new(),
        omap_header: bytes::Bytes::new(),
        omap_after: Vec::new(),
        omap: std::collections::BTreeMap::new(),
        last: true,
    }
}
