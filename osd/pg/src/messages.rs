//! Messages between members: whether one counts, and which part of the machine hears it.

use std::sync::Arc;

use types::{
    OsdId, Time,
    simulation::{Bug, planted},
};
use wire::{PgBody, PgMessage};

use crate::{Action, AfterCommit, PeerId, pg::Pg, recovery::Arrival, scrub::Digests, turn::Turn};

impl Pg {
    fn message(&self, to: PeerId, body: PgBody) -> Box<PgMessage> {
        let (epoch, interval) = (self.map.epoch(), self.interval.since);
        Box::new(PgMessage { pg: self.pg, epoch, interval, body, from_shard: self.me.shard, to_shard: to.shard })
    }

    /// A message that leaves once the commit that carries it is durable.
    pub(crate) fn after_commit(&self, to: PeerId, body: PgBody) -> AfterCommit {
        AfterCommit::Send { to: to.osd, message: self.message(to, body) }
    }

    pub(crate) fn send(&self, to: PeerId, body: PgBody, turn: &mut Turn<'_>) {
        turn.act(Action::Send { to: to.osd, message: self.message(to, body) });
    }

    pub(crate) fn handle_peer(&mut self, from: OsdId, message: PgMessage, turn: &mut Turn<'_>) {
        let from = PeerId { osd: from, shard: message.from_shard };
        // The sets did not change since the sender's map, or the message is of an interval that has ended.
        let is_old = message.epoch < self.interval.since && !planted(Bug::OldMessagesHeard);
        let is_current = !is_old && message.epoch <= self.map.epoch();
        if self.removal.is_some() {
            if is_current && matches!(message.body, PgBody::QueryInfo) {
                self.send(from, Self::absent_account(self.pg), turn);
            }
            return;
        }
        if !is_current || !self.map.is_up(from.osd) || !self.is_booted() {
            return;
        }
        if self.is_primary() {
            self.handle_from_member(from, message.body, turn);
        } else if self.interval.primary == Some(from) {
            self.handle_from_primary(from, message.body, turn);
        }
    }

    /// To the primary.
    fn handle_from_member(&mut self, from: PeerId, body: PgBody, turn: &mut Turn<'_>) {
        match body {
            PgBody::Info { info, past_intervals, lease_remaining } => {
                self.hear_info(from, info, &past_intervals, lease_remaining, turn);
            }
            PgBody::Log { info, log, missing } => self.hear_log(from, info, &log, missing, turn),
            PgBody::Activated { info, missing } => self.hear_activated(from, info, missing, turn),
            PgBody::Replicated { version } => self.hear_replicated(from, version, turn),
            PgBody::Space { fullness, has_reserve } => {
                self.hear_space(from, crate::Fullness::reported(fullness, has_reserve), turn)
            }
            PgBody::ReplicateGap { have } => self.resend_writes(from, have, turn),
            PgBody::LeaseGrant { sent_nanoseconds, duration } => {
                self.hear_grant(from, Time::from_nanoseconds(sent_nanoseconds), duration, turn);
            }
            PgBody::Push(chunk) => self.hear_push(from, Arrival::whole(*chunk), turn),
            PgBody::PushChanges(changed) => self.hear_push(from, Arrival::changes(*changed), turn),
            PgBody::ChangesUnusable { object, version } => self.hear_changes_unusable(from, &object, version, turn),
            PgBody::Pushed { object, version, data_offset, omap_after, complete } => {
                self.hear_pushed(from, &object, version, data_offset, omap_after, complete, turn);
            }
            PgBody::PullFailed { object, version } => self.hear_pull_failed(from, &object, version, turn),
            PgBody::BackfillScanned(page) => self.hear_scanned(from, page),
            PgBody::BackfillProgressed { cursor } => self.hear_progressed(from, &cursor),
            PgBody::ReservationGrant => self.hear_reservation_grant(from, turn),
            PgBody::ScrubReserved { granted } => self.hear_scrub_reserved(from, granted, turn),
            PgBody::ShardReply { number, reply } => self.hear_shard_reply(from, number, reply, turn),
            PgBody::ScrubDigests { number, end, objects, parity_digests } => {
                self.hear_scrub_digests(from, number, Digests::new(end, objects, parity_digests));
            }
            PgBody::ScrubMarked { object, version, taken } => self.hear_scrub_marked(from, &object, version, taken),
            PgBody::ScrubNote(record) => self.hear_scrub_record(record),
            // Only a primary says these; the sender's view of who leads is not ours and will be corrected by its map.
            PgBody::QueryInfo
            | PgBody::QueryLog { .. }
            | PgBody::Activate(_)
            | PgBody::Replicate(_)
            | PgBody::LeaseRequest { .. }
            | PgBody::Pull { .. }
            | PgBody::BackfillScan { .. }
            | PgBody::BackfillProgress { .. }
            | PgBody::ReservationRequest { .. }
            | PgBody::ReservationRelease
            | PgBody::Clean { .. }
            | PgBody::ScrubReserve
            | PgBody::ScrubRelease
            | PgBody::ScrubChunk { .. }
            | PgBody::ScrubMark { .. }
            | PgBody::ShardRead(_)
            | PgBody::Rewind(_)
            | PgBody::RemoveStray => {}
        }
    }

    /// From the primary.
    fn handle_from_primary(&mut self, from: PeerId, body: PgBody, turn: &mut Turn<'_>) {
        match body {
            PgBody::QueryInfo => self.answer_info(from, turn),
            PgBody::QueryLog { since } => self.answer_log(from, since, turn),
            PgBody::Activate(order) => self.handle_activate(from, *order, turn),
            PgBody::Replicate(write) => self.handle_replicate(from, Arc::unwrap_or_clone(write), turn),
            PgBody::LeaseRequest { sent_nanoseconds, duration, committed_to } => {
                if self.peering.is_replica() {
                    self.raise_commit_floor(committed_to);
                }
                self.grant_lease(from, sent_nanoseconds, duration, turn);
            }
            PgBody::Pull { object, version, data_offset, omap_after, have } => {
                self.handle_pull(from, object, version, data_offset, omap_after, have, turn);
            }
            PgBody::Push(chunk) => self.hear_push(from, Arrival::whole(*chunk), turn),
            PgBody::PushChanges(changed) => self.hear_push(from, Arrival::changes(*changed), turn),
            PgBody::BackfillScan { begin, objects_max } => self.handle_scan(from, begin, objects_max, turn),
            // The counts in it are for whoever looks at the wire: this copy's come with the writes.
            PgBody::BackfillProgress { cursor, .. } => self.handle_backfill_progress(from, cursor, turn),
            PgBody::ReservationRequest { source, urgency } => {
                self.handle_reservation_request(from, (source, urgency), turn);
            }
            PgBody::ReservationRelease => self.handle_reservation_release(turn),
            PgBody::Clean { info } => self.handle_clean(&info),
            PgBody::RemoveStray => self.handle_remove_stray(turn),
            PgBody::ShardRead(read) => self.handle_shard_read(from, read, turn),
            PgBody::Rewind(log) => self.handle_rewind(from, log, turn),
            PgBody::ScrubReserve => self.handle_scrub_reserve(from, turn),
            PgBody::ScrubRelease => self.release_scrub_place(turn),
            PgBody::ScrubChunk { number, begin, end, depth } => {
                self.handle_scrub_chunk(from, number, &begin, &end, depth, turn);
            }
            PgBody::ScrubMark { object, version, deleted } => {
                self.handle_scrub_mark(from, object, version, deleted, turn);
            }
            PgBody::ScrubNote(record) => self.hear_scrub_record(record),
            // Only members say these to a primary.
            PgBody::Info { .. }
            | PgBody::Log { .. }
            | PgBody::Activated { .. }
            | PgBody::Replicated { .. }
            | PgBody::Space { .. }
            | PgBody::ReplicateGap { .. }
            | PgBody::LeaseGrant { .. }
            | PgBody::Pushed { .. }
            | PgBody::PullFailed { .. }
            | PgBody::ChangesUnusable { .. }
            | PgBody::BackfillScanned(_)
            | PgBody::BackfillProgressed { .. }
            | PgBody::ScrubReserved { .. }
            | PgBody::ScrubDigests { .. }
            | PgBody::ScrubMarked { .. }
            | PgBody::ShardReply { .. }
            | PgBody::ReservationGrant => {}
        }
    }

    /// The replica, or the shards, with which this primary may be talking on one OSD.
    fn peers_on(&self, osd: OsdId) -> Vec<PeerId> {
        if self.interval.shards.is_none() {
            return vec![osd.into()];
        }
        let known = self.peers.keys().chain(self.peering.queried.keys());
        known.copied().filter(|peer| peer.osd == osd).collect()
    }

    pub(crate) fn handle_peer_reset(&mut self, osd: OsdId, turn: &mut Turn<'_>) {
        if self.is_primary() {
            for peer in self.peers_on(osd) {
                self.repeat_to(peer, turn);
            }
        } else if self.removal.is_none()
            && self.interval.primary.is_some_and(|primary| primary.osd == osd)
            && !self.peering.is_replica()
        {
            self.announce(turn);
        }
    }
}
