//! The primary pulls its missing objects. A source sends exactly the requested version, or refuses.
//!
//! A source with a damaged block sends the bytes before it, and the next source continues there. A replicated object
//! therefore arrives as long as each block is intact somewhere.

use types::{
    Epoch, Extent, LogVersion, ObjectId, StoreReadResult,
    simulation::{Bug, planted},
};
use wire::{PgBody, PushSource};

use super::{Availability, Difference, Position, Pull, PullRequest, RecoveryHandler, is_damaged, sharing::push_body};
use crate::{Fullness, PeerId, blocks::middle, outbox::Pending};

impl Availability<'_> {
    /// A peer that may have the missing version: first members and strays whose PG info shows it,
    /// then any peer with a replica. No source sends another version, so a wrong guess costs only a
    /// message. A copy that is to be filled from the start may still hold the last good version of an object.
    pub(super) fn source_of(&self, object: &ObjectId) -> Option<PeerId> {
        let need = self.meta.missing().get(object).filter(|_| !self.recovery.unreadable.contains(object))?.need;
        let failed = self.recovery.failed_sources.get(object);
        let may_be_asked = |osd: &PeerId| {
            let has_copy = self.peers.get(osd).is_some_and(|peer| peer.info.history.epoch_created > Epoch::ZERO);
            has_copy
                && self.backend.holds_omap(osd.shard)
                && self.view.map.is_up(osd.osd)
                && !failed.is_some_and(|failed| failed.contains(osd))
        };
        let should_have = |osd: &PeerId| {
            self.peers.get(osd).is_some_and(|peer| {
                peer.info.last_update >= need
                    && !peer.missing.contains_key(object)
                    && (peer.info.is_whole() || peer.info.backfill.is_past(object))
            })
        };
        let members = self.view.others_acting().chain(self.view.backfill_targets());
        let candidates: Vec<PeerId> = members.chain(self.peers.keys().copied()).filter(may_be_asked).collect();
        candidates.iter().find(|osd| should_have(osd)).or(candidates.first()).copied()
    }
}

impl RecoveryHandler<'_> {
    pub(super) fn begin_pull(&mut self, object: &ObjectId) {
        if self.recovery.is_fetching(object) || self.view.fullness == Fullness::Exhausted {
            return;
        }
        let (Some(from), Some(missing)) = (self.availability().source_of(object), self.meta.missing().get(object))
        else {
            return;
        };
        let base = missing.have.or_else(|| self.meta.missing().get(&object.head_of_name())?.have);
        let (version, resumed) = (missing.need, self.resumable_position(object, missing.need));
        let have = base.filter(|_| self.backend.recovers_changes() && resumed.is_none());
        let pull = Pull { from, version, have, position: resumed.unwrap_or_default(), asked_at: self.out.now };
        self.recovery.pulls.insert(object.clone(), pull);
        self.ask_part(object);
    }

    /// Where any replica with this version can continue the parts that have arrived.
    pub(super) fn resumable_position(&self, object: &ObjectId, version: LogVersion) -> Option<Position> {
        let receiving = self.recovery.receiving.get(object).filter(|_| self.view.interval.shards.is_none())?;
        (receiving.version == version && !receiving.has_base).then(|| receiving.position.clone())
    }

    /// Asks for the part at the pull's position.
    pub(super) fn ask_part(&mut self, object: &ObjectId) {
        let Some(pull) = self.recovery.pulls.get_mut(object) else { return };
        pull.asked_at = self.out.now;
        let body = PgBody::Pull {
            object: object.clone(),
            version: pull.version,
            data_offset: pull.position.data_offset,
            omap_after: pull.position.omap_after.clone(),
            have: pull.have,
        };
        let from = pull.from;
        self.out.send(self.view, from, body);
    }

    /// The part before is on disk here.
    pub(crate) fn continue_pull(&mut self, object: &ObjectId) {
        let Some(receiving) = self.recovery.receiving.get(object) else { return };
        if let Some(pull) = self.recovery.pulls.get_mut(object) {
            pull.position = receiving.position.clone();
        }
        self.ask_part(object);
    }

    /// Asked by the primary.
    pub(crate) fn handle_pull(
        &mut self,
        from: PeerId,
        object: ObjectId,
        version: LogVersion,
        data_offset: u64,
        omap_after: Vec<u8>,
        have: Option<LogVersion>,
    ) {
        // An object that is marked as missing is served too. Its version and its checksums decide.
        let position = Position { data_offset, omap_after };
        let (log, bytes_max) = (self.meta.log(), self.view.config.recovery_chunk_bytes);
        let difference = have.and_then(|base| {
            Difference::of(log, &object, base, version)
                .or_else(|| Difference::of_clone(log, &object, base, bytes_max).filter(|found| found.to == version))
        });
        let changes = difference.map(|difference| difference.part(&position, bytes_max));
        if changes.is_none() && have.is_some() && position != Position::default() {
            // The log was trimmed between two parts: what was begun cannot be gone on with.
            self.out.send(self.view, from, PgBody::PullFailed { object, version });
            return;
        }
        self.load_pulled(PullRequest { to: from, object, version, position, length: bytes_max, changes });
    }

    fn load_pulled(&mut self, request: PullRequest) {
        let reads = match &request.changes {
            Some(part) => part.reads(&request.object),
            // Another shard's data is of no use to the primary, which decodes its own.
            None if self.view.interval.shards.is_some() => self.part_reads(&request.object, &request.position, 0),
            None => self.part_reads(&request.object, &request.position, request.length),
        };
        self.out.read(reads, Pending::PullLoad(Box::new(request)));
    }

    pub(crate) fn answer_pull(&mut self, request: PullRequest, results: Vec<types::Result<StoreReadResult>>) {
        if let Some(part) = request.changes {
            let body = match part.fill(&request.object, &request.position, PushSource::Recovery, results) {
                Ok(changed) => PgBody::PushChanges(Box::new(changed)),
                Err(_) => PgBody::PullFailed { object: request.object, version: request.version },
            };
            self.out.send(self.view, request.to, body);
            return;
        }
        let extent = Extent { offset: request.position.data_offset, length: request.length };
        if let [Ok(_), data, _] = results.as_slice()
            && is_damaged(std::slice::from_ref(data))
            && let Some(end) = middle(extent)
        {
            return self.load_pulled(PullRequest { length: end - extent.offset, ..request });
        }
        let range = (&request.position, request.length);
        let chunk = self.part(&request.object, request.to, range, PushSource::Recovery, results);
        let body = match chunk {
            Ok(Some(chunk)) if chunk.version == request.version => push_body(self.view, chunk),
            Ok(Some(mut chunk)) if planted(Bug::AnyVersionGiven) => {
                chunk.version = request.version;
                PgBody::Push(Box::new(chunk))
            }
            // docs/internals/invariants.md#recovery-safety: what cannot be proven to be the version asked for is not
            // given.
            Ok(_) | Err(_) => PgBody::PullFailed { object: request.object.clone(), version: request.version },
        };
        self.out.send(self.view, request.to, body);
    }

    pub(crate) fn handle_pull_failed(&mut self, from: PeerId, object: &ObjectId, version: LogVersion) {
        let pull = self.recovery.pulls.get_mut(object);
        if let Some(pull) = pull.filter(|pull| pull.from == from && pull.version == version) {
            // Changes alone it could not give; it may well have the whole.
            if pull.have.take().is_some() {
                pull.position = Position::default();
                self.ask_part(object);
                return;
            }
            self.recovery.pulls.remove(object);
            self.recovery.failed_sources.entry(object.clone()).or_default().insert(from);
            self.note_source_failed(object);
        }
    }

    /// Forgets the failed pulls from a peer that has reported again or has gone.
    pub(crate) fn forget_source(&mut self, osd: PeerId) {
        self.recovery.unreadable.clear();
        self.recovery.damage.retry();
        self.recovery.failed_sources.retain(|_, failed| {
            failed.remove(&osd);
            !failed.is_empty()
        });
        if !self.peers.contains_key(&osd) {
            self.recovery.pulls.retain(|_, pull| pull.from != osd);
        }
    }
}
