//! Routes events, peer messages, store completions, follow-ups and timers to the parts of a PG.

use std::{sync::Arc, time::Duration};

use types::{
    LogVersion, ObjectId, OsdId, Result, StoreRead, StoreReadResult, Time, Transaction,
    simulation::{Bug, planted},
};
use wire::{ClientOp, OpFailure, OpSuccess, OpTarget, PgBody, PgMessage, ShardReply, SubOp, SubOpResult};

use crate::{
    Action, CallOutcomes, Event, Fullness, OpenOp, PeerId, Pg, SessionId, Ticket,
    backend::Backend,
    boundary,
    erasure::{DirectServer, Waiter},
    lease::Leases,
    outbox::{FollowUp, Pending},
    peering::{Stage, absent_info},
    ranges::RangeServer,
    recovery::Arrival,
    scrub::Digests,
    write::neighbours,
};

impl Pg {
    pub(super) fn dispatch(&mut self, event: Event) {
        match event {
            Event::NewMap(map) => self.handle_new_map(map),
            Event::ClientOp { session, op } => self.handle_client_op(session, op),
            Event::Peer { from, message } => self.handle_peer(from, *message),
            Event::PeerReset(osd) => self.handle_peer_reset(osd),
            Event::PeerSilent(osd) => self.write_handler().report_broken_link(osd),
            Event::SessionClosed(session) => self.write_handler().handle_session_closed(session),
            Event::Committed(ticket) => self.handle_committed(ticket),
            Event::ReadDone { ticket, results } => {
                self.handle_read_done(ticket, results, CallOutcomes::new());
            }
            Event::Called { ticket, results, outcomes } => {
                self.handle_read_done(ticket, results, outcomes);
            }
            Event::Copied { ticket, copied } => {
                if let Some(Pending::Copy(object)) = self.out.complete(ticket) {
                    self.write_handler().continue_copy(&object, copied);
                }
            }
            Event::RecoveryPlace(side) => self.recovery_handler().handle_recovery_place(side),
            Event::ScrubPlace(answer) => self.scrub_handler().handle_scrub_place(answer),
            Event::Fullness(fullness) => self.handle_fullness(fullness),
            Event::Settings(settings) => {
                self.view.config.follow(&settings);
                self.scrub_handler().note_settings();
            }
            // What begins follows from it at the end of the event.
            Event::MayBegin(_, throttle) => self.scrub.set_throttle(throttle),
            Event::Tick => self.handle_tick(),
        }
    }

    /// Runs the work that parts have handed to each other. Must follow every call that can queue some.
    pub(super) fn run_follow_ups(&mut self) {
        while let Some(work) = self.out.next_follow_up() {
            match work {
                FollowUp::Resume(object) => self.write_handler().pump(&object),
                FollowUp::ResumeAll => self.write_handler().pump_all(),
                FollowUp::Submit(object, op) => self.write_handler().begin_own(&object, op),
                FollowUp::Trim(progress) => self.trim.note(progress),
                FollowUp::Resized { object, before, after } => self.rescan.note_write(&object, before, after),
                FollowUp::PeerChanged(peer) => self.recovery_handler().forget_source(peer),
                FollowUp::PeerActivated(peer) => self.request_lease(peer),
                FollowUp::Activated => {
                    self.writes.note_activation(self.meta.log().head());
                    self.recovery_handler().begin_recovery();
                    self.request_leases();
                    self.write_handler().admit_waiting();
                }
                FollowUp::Clean => self.recovery.clear_forced(),
                FollowUp::Decode(from, chunk) => self.with_erasure(|erasure| erasure.decode_pulled(from, *chunk)),
                FollowUp::Decoded(from, chunk) => self.recovery_handler().receive(from, Arrival::changes(*chunk)),
                FollowUp::ShardsRead(pending, results, outcomes) => self.continue_pending(pending, results, outcomes),
                FollowUp::OldContentRead(object, loaded) => {
                    self.write_handler().resume_write(&object, loaded.map(|loaded| *loaded))
                }
                FollowUp::OwnRange(number, reply) => self.handle_shard_reply(self.view.me, number, reply),
                FollowUp::Probe(number, object, extent) => {
                    let reads = vec![StoreRead::Data { object: object.clone(), extent }];
                    self.backend.load(&object, reads, None, Pending::ScrubProbe(number), &mut self.out);
                }
                FollowUp::ShardDamaged(object) => self.scrub.note_damage(&object, self.meta.inconsistent()),
                FollowUp::Undecodable(object, version, waiter) => self.handle_undecodable(&object, version, waiter),
                FollowUp::Unreadable(object, version) => self.recovery_handler().give_damaged_up(object, version),
            }
        }
    }

    fn handle_undecodable(&mut self, object: &ObjectId, version: LogVersion, waiter: Waiter) {
        let is_wanted = match waiter {
            Waiter::Push(target) => self.recovery.hold_push(object, target),
            Waiter::Pull => self.recovery.cancel_pull(object),
            Waiter::Read(_) | Waiter::Write(_) => true,
            Waiter::Probe(number) => return self.scrub_handler().continue_probe(number, false),
        };
        if !is_wanted {
            return;
        }
        tracing::warn!(pg = %self.view.pg, %object, %version, "too few shards are reachable to decode an object");
        self.recovery.mark_unreadable(object.clone(), version, waiter.is_client());
        if waiter.is_client() {
            self.recovery_handler().postpone(object);
        }
        match waiter {
            Waiter::Read(arrival) => self.write_handler().read_later(arrival),
            Waiter::Write(head) => self.write_handler().restart_write(&head),
            Waiter::Pull => self.recovery_handler().note_source_failed(object),
            Waiter::Push(_) | Waiter::Probe(_) => {}
        }
    }

    fn handle_client_op(&mut self, session: SessionId, op: Box<ClientOp>) {
        if op.flags.shard().is_some() {
            return self.direct_server().begin(session, op);
        }
        let Some(open) = self.write_handler().accept(session, op) else { return };
        self.leases.note_use(&self.view, &mut self.out);
        let unanswered = if open.op.target == OpTarget::Pg { self.answer_order(open) } else { Some(open) };
        if let Some(open) = unanswered {
            self.write_handler().enqueue(open);
        }
    }

    /// Answers what needs neither a lease nor a PG that serves. Gives the operation back when it is none of these.
    fn answer_order(&mut self, open: OpenOp) -> Option<OpenOp> {
        let [step] = open.op.ops.as_slice() else { return Some(open) };
        let result = match step {
            SubOp::ScrubPg(order) => {
                self.scrub.request_scrub(*order, self.out.now);
                Ok(SubOpResult::Done)
            }
            SubOp::OrderRecovery(order) => {
                self.recovery_handler().order_recovery(*order);
                Ok(SubOpResult::Done)
            }
            SubOp::ListInconsistent { skip, objects_max } => Ok(self.meta.inconsistent_page(*skip, *objects_max)),
            SubOp::QueryPg => self.query().map(SubOpResult::Data),
            _ => return Some(open),
        };
        let outcome = match result {
            Ok(result) => {
                let (version, user_version) = (self.meta.log().head(), self.meta.info().last_user_version);
                Ok(OpSuccess { version, user_version, results: vec![result] })
            }
            Err(error) => Err(OpFailure { error, step: None }),
        };
        self.out.reply(&self.view, open, outcome);
        None
    }

    fn report_fullness(&mut self) {
        if let Some(primary) =
            self.view.interval.primary.filter(|_| self.peering.is_replica() && self.view.is_space_told)
        {
            self.out.send(&self.view, primary, self.view.fullness.report());
        }
    }

    fn handle_fullness(&mut self, fullness: Fullness) {
        self.view.fullness = fullness;
        self.view.is_space_told |= fullness != Fullness::Room;
        // Writes that are already in flight use the space above the limit.
        self.report_fullness();
        self.write_handler().pump_all();
        self.recovery_handler().grant_reservation();
    }

    fn handle_peer(&mut self, from: OsdId, message: PgMessage) {
        let from = PeerId { osd: from, shard: message.from_shard };
        // The sets did not change since the sender's map, or the message is of an interval that has ended.
        let is_old = message.epoch < self.view.interval.since && !planted(Bug::OldMessagesHeard);
        let is_current = !is_old && message.epoch <= self.view.map.epoch();
        if self.removal.is_some() {
            if is_current && matches!(message.body, PgBody::QueryInfo) {
                self.out.send(&self.view, from, absent_info(self.view.pg));
            }
            return;
        }
        if !is_current || !self.view.map.is_up(from.osd) || !self.view.is_booted() {
            return;
        }
        if from.shard == PgMessage::RELAY {
            self.write_handler().handle_relay_message(from.osd.into(), message.body);
        } else if self.view.is_primary() {
            self.handle_from_member(from, message.body);
        } else if self.view.interval.primary == Some(from) {
            self.handle_from_primary(from, message.body);
        }
    }

    /// To the primary.
    fn handle_from_member(&mut self, from: PeerId, body: PgBody) {
        match body {
            PgBody::Info { info, past_intervals, lease_remaining } => {
                self.peering_handler().handle_info(from, info, &past_intervals, lease_remaining);
            }
            PgBody::Log { info, log, missing } => self.peering_handler().handle_log(from, info, &log, missing),
            PgBody::Activated { info, missing } => self.peering_handler().handle_activated(from, info, missing),
            PgBody::Replicated { version } => self.write_handler().handle_replicated(from, version),
            PgBody::Space { fullness, has_reserve } => {
                self.write_handler().handle_space(from, Fullness::reported(fullness, has_reserve))
            }
            PgBody::ReplicateGap { have } => self.write_handler().handle_gap(from, have),
            PgBody::LeaseGrant { sent_nanoseconds, duration } => {
                self.handle_grant(from, Time::from_nanoseconds(sent_nanoseconds), duration);
            }
            PgBody::Push(chunk) => self.recovery_handler().handle_push(from, Arrival::whole(*chunk)),
            PgBody::PushChanges(changed) => self.recovery_handler().handle_push(from, Arrival::changes(*changed)),
            PgBody::ChangesUnusable { object, version } => {
                self.recovery_handler().handle_changes_unusable(from, &object, version)
            }
            PgBody::Pushed { object, version, data_offset, omap_after, complete } => {
                self.recovery_handler().handle_pushed(from, &object, version, data_offset, omap_after, complete);
            }
            PgBody::PullFailed { object, version } => {
                self.recovery_handler().handle_pull_failed(from, &object, version)
            }
            PgBody::BackfillScanned(page) => self.recovery_handler().handle_scanned(from, page),
            PgBody::BackfillProgressed { cursor } => self.recovery_handler().handle_progressed(from, &cursor),
            PgBody::ReservationGrant => self.recovery_handler().handle_reservation_grant(from),
            PgBody::ScrubReserved { granted } => self.scrub_handler().handle_scrub_reserved(from, granted),
            PgBody::ShardReply { number, reply } => self.handle_shard_reply(from, number, reply),
            PgBody::ScrubDigests { number, end, objects, parity_digests } => {
                self.scrub_handler().handle_scrub_digests(from, number, Digests::new(end, objects, parity_digests));
            }
            PgBody::ScrubMarked { object, version, taken } => {
                self.scrub_handler().handle_scrub_marked(from, &object, version, taken);
                if taken {
                    self.recovery_handler().handle_marked_unfound(from, &object, version);
                }
            }
            PgBody::ScrubNote(record) => self.scrub_handler().handle_scrub_record(record),
            // Only a primary sends these. A newer map will correct the sender's view.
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
    fn handle_from_primary(&mut self, from: PeerId, body: PgBody) {
        match body {
            PgBody::QueryInfo => self.peering_handler().answer_info(from),
            PgBody::QueryLog { since } => self.peering_handler().answer_log(from, since),
            PgBody::Activate(order) => self.peering_handler().handle_activate(from, *order),
            PgBody::Replicate(write) => self.write_handler().handle_replicate(from, Arc::unwrap_or_clone(write)),
            PgBody::LeaseRequest { sent_nanoseconds, duration, committed_to } => {
                if self.peering.is_replica() {
                    self.backend.raise_commit_floor(&self.view, &mut self.meta, committed_to);
                    self.leases.grant(&self.view, from, sent_nanoseconds, duration, &mut self.out);
                }
            }
            PgBody::Pull { object, version, data_offset, omap_after, have } => {
                self.recovery_handler().handle_pull(from, object, version, data_offset, omap_after, have);
            }
            PgBody::Push(chunk) => self.recovery_handler().handle_push(from, Arrival::whole(*chunk)),
            PgBody::PushChanges(changed) => self.recovery_handler().handle_push(from, Arrival::changes(*changed)),
            PgBody::BackfillScan { begin, objects_max } => {
                self.recovery_handler().handle_scan(from, begin, objects_max)
            }
            // The counts in the message are informational: this replica gets its counts with the writes.
            PgBody::BackfillProgress { cursor, .. } => self.recovery_handler().handle_backfill_progress(from, cursor),
            PgBody::ReservationRequest { source, urgency } => {
                self.recovery_handler().handle_reservation_request(from, (source, urgency));
            }
            PgBody::ReservationRelease => self.recovery_handler().handle_reservation_release(),
            PgBody::Clean { info } => self.peering_handler().handle_clean(&info),
            PgBody::RemoveStray => self.handle_remove_stray(),
            PgBody::ShardRead(read) => self.range_server().handle_shard_read(from, read),
            PgBody::Rewind(log) => self.peering_handler().handle_rewind(from, log),
            PgBody::ScrubReserve => self.scrub_handler().handle_scrub_reserve(from),
            PgBody::ScrubRelease => self.scrub_handler().release_scrub_place(),
            PgBody::ScrubChunk { number, begin, end, depth } => {
                self.scrub_handler().handle_scrub_chunk(from, number, &begin, &end, depth);
            }
            PgBody::ScrubMark { object, version, deleted } => {
                self.scrub_handler().handle_scrub_mark(from, object, version, deleted);
            }
            PgBody::ScrubNote(record) => self.scrub_handler().handle_scrub_record(record),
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

    /// The primary says that the PG is clean without this copy.
    fn handle_remove_stray(&mut self) {
        if !self.view.interval.is_member(self.view.me) && self.peering.is_interval_stored() {
            self.begin_removal(Transaction::new());
        }
    }

    fn handle_committed(&mut self, ticket: Ticket) {
        let Some(pending) = self.out.complete(ticket) else { return };
        match pending {
            Pending::IntervalStored => self.peering.note_interval_stored(),
            Pending::Activation => {
                self.peering.note_activation_stored();
                self.writes.note_own_activation(self.meta.log().head());
            }
            Pending::Logged(version) => self.write_handler().note_own_commit(version),
            Pending::PulledPart(object) => self.recovery_handler().continue_pull(&object),
            Pending::Pulled(object, version) => {
                self.recovery.settle(&object);
                self.write_handler().note_own_commit(version);
                self.write_handler().pump(&object);
            }
            Pending::RemovalBatch => {
                if let Some(removal) = &self.removal {
                    removal.list_batch(&self.view, &mut self.out);
                }
            }
            Pending::RemovalLast => self.out.act(Action::Removed),
            Pending::WriteLoad(_)
            | Pending::ReadLoad(_)
            | Pending::ListLoad(_)
            | Pending::PushLoad(..)
            | Pending::PulledBase(..)
            | Pending::PullLoad(_)
            | Pending::Load(_)
            | Pending::ShardVersion(..)
            | Pending::ShardRange(..)
            | Pending::DirectFind(_)
            | Pending::DirectRange(_)
            | Pending::ScanList(_)
            | Pending::ScanMeta(_)
            | Pending::RevertLoad(_)
            | Pending::SnapshotFind(_)
            | Pending::SnapshotList(_)
            | Pending::CandidateLoad(_)
            | Pending::Copy(_)
            | Pending::TrimLook
            | Pending::Neighbours(..)
            | Pending::NeighbourData(..)
            | Pending::DistantSamples(..)
            | Pending::Salvage(_)
            | Pending::ScrubProbe(_)
            | Pending::RescanList(_)
            | Pending::RescanMeta(_)
            | Pending::ScrubList(_)
            | Pending::ScrubDigest(_)
            | Pending::RemovalList => unreachable!("a ticket of a question is answered by `ReadDone`"),
        }
    }

    fn handle_read_done(&mut self, ticket: Ticket, mut results: Vec<Result<StoreReadResult>>, outcomes: CallOutcomes) {
        let Some(pending) = self.out.complete(ticket) else { return };
        self.out.reject_changed(ticket, &mut results);
        boundary::plain_results(self.view.me.shard, &mut results);
        self.continue_pending(pending, results, outcomes);
    }

    /// Gives the results of reads to the work that waits for them.
    fn continue_pending(&mut self, pending: Pending, results: Vec<Result<StoreReadResult>>, outcomes: CallOutcomes) {
        match pending {
            Pending::WriteLoad(object) => self.write_handler().continue_write(&object, results, outcomes),
            Pending::ReadLoad(arrival) => self.write_handler().continue_read(arrival, results, outcomes),
            Pending::ListLoad(arrival) => self.write_handler().continue_list(arrival, results),
            Pending::PushLoad(object, target, number) => {
                self.recovery_handler().continue_push(&object, target, number, results)
            }
            Pending::PulledBase(from, part) => self.recovery_handler().request_decode(from, *part, &results),
            Pending::PullLoad(request) => self.recovery_handler().answer_pull(*request, results),
            Pending::Load(number) => self.with_erasure(|erasure| erasure.continue_load(number, results, outcomes)),
            Pending::ShardVersion(to, read) => self.range_server().check_shard_version(to, *read, results),
            Pending::ShardRange(to, read) => self.range_server().finish_shard_read(to, &read, results),
            Pending::DirectFind(request) => self.direct_server().continue_find(request, results),
            Pending::DirectRange(request) => self.direct_server().finish(*request, results),
            Pending::ScanList(owner) => self.recovery_handler().continue_scan(owner, results),
            Pending::ScanMeta(owner) => self.recovery_handler().finish_scan(owner, results),
            Pending::RemovalList => {
                if let Some(removal) = &mut self.removal {
                    removal.remove_listed(&self.view, &mut self.meta, &mut self.out, results);
                }
            }
            Pending::SnapshotFind(arrival) => self.write_handler().continue_find(arrival, results),
            Pending::SnapshotList(arrival) => self.write_handler().continue_snapshot_list(arrival, results),
            Pending::CandidateLoad(object) => self.write_handler().continue_candidates(&object, results),
            Pending::Neighbours(from, arrival) => self.recovery_handler().read_neighbours(from, arrival, results),
            Pending::NeighbourData(from, arrival, relatives) => {
                self.recovery_handler().compare_neighbours(from, arrival, relatives, &results)
            }
            Pending::DistantSamples(from, arrival, relatives) => {
                self.recovery_handler().compare_samples(from, arrival, relatives, &results)
            }
            Pending::Salvage(number) => self.recovery_handler().continue_salvage(number, results),
            Pending::ScrubProbe(number) => {
                self.scrub_handler().continue_probe(number, results.iter().all(Result::is_ok))
            }
            Pending::TrimLook => self.trim_handler().continue_trim(results),
            Pending::RescanList(number) => self.rescan_handler().continue_rescan(number, results),
            Pending::RescanMeta(number) => self.rescan_handler().finish_rescan_page(number, results),
            Pending::RevertLoad(arrival) => self.write_handler().continue_revert(arrival, results),
            Pending::ScrubList(number) => self.scrub_handler().continue_chunk_listing(number, results),
            Pending::ScrubDigest(number) => self.scrub_handler().continue_digests(number, results),
            Pending::Copy(_) => unreachable!("a ticket of a copy is answered by `Copied`"),
            Pending::IntervalStored
            | Pending::Activation
            | Pending::Logged(_)
            | Pending::PulledPart(_)
            | Pending::Pulled(..)
            | Pending::RemovalBatch
            | Pending::RemovalLast => unreachable!("a ticket of a commit is answered by `Committed`"),
        }
    }

    fn handle_tick(&mut self) {
        if self.removal.is_some() {
            return;
        }
        if self.out.now >= self.leases.renew_at() && self.view.is_primary() {
            self.request_leases();
        }
        self.watch_handler().note_availability();
        if self.peering.stage() == Stage::Active {
            self.watches.extend_excused(&self.view, &self.writes, self.out.now);
            while self.watch_handler().expire_next() {
                self.run_follow_ups();
            }
            self.watch_handler().finish_notifies();
        }
        self.scrub_handler().expire_scrub_place();
        if self.out.now < self.retry_at {
            return;
        }
        if self.view.is_primary() {
            self.retry_at = self.out.now.next_beat(self.view.config.retry);
            self.retry();
        } else {
            self.retry_at = self.out.now.next_beat(self.view.config.stray_announcement);
            if self.peering.is_replica() {
                self.recovery_handler().resend_grant();
                self.report_fullness();
            } else {
                self.peering_handler().announce();
            }
        }
    }

    /// The replica, or the shards, with which this primary may be talking on one OSD.
    fn peers_on(&self, osd: OsdId) -> Vec<PeerId> {
        if self.view.interval.shards.is_none() {
            return vec![osd.into()];
        }
        let known = self.peers.keys().chain(self.peering.queried());
        known.copied().filter(|peer| peer.osd == osd).collect()
    }

    fn handle_peer_reset(&mut self, osd: OsdId) {
        if self.view.is_primary() {
            for peer in self.peers_on(osd) {
                self.resend_to(peer);
            }
        } else if self.removal.is_none()
            && self.view.interval.primary.is_some_and(|primary| primary.osd == osd)
            && !self.peering.is_replica()
        {
            self.peering_handler().announce();
        } else {
            self.write_handler().report_broken_link(osd);
        }
    }

    /// Whether writes may be relayed between this replica and the one on another OSD.
    pub fn relays_with(&self, osd: OsdId) -> bool {
        neighbours(&self.view.map, &self.view.interval, self.view.me).any(|neighbour| neighbour.osd == osd)
    }

    /// Resends everything that a peer has not replied to, after its connection was reset.
    fn resend_to(&mut self, osd: PeerId) {
        let now = self.out.now;
        self.peering_handler().resend_peering_to(osd);
        if !self.peering.stage().is_serving() {
            return;
        }
        let is_member = self.view.interval.is_member(osd);
        if is_member {
            let have = self.peers.get(&osd).map(|peer| peer.committed).unwrap_or_default();
            self.write_handler().resend_writes(osd, have);
            self.write_handler().bypass_relay(osd);
            if self.view.interval.is_acting(osd) {
                self.request_lease(osd);
            }
            if self.peering.was_clean() {
                self.peering_handler().say_clean(osd);
            }
            self.recovery_handler().resend_backfill(osd, now);
            self.scrub_handler().resend_scrub(Some(osd), now);
        }
        self.recovery_handler().resend_copies(Some(osd), now);
        self.resend_loads(Some(osd), (now, now));
        self.recovery_handler().resend_reservation();
    }

    /// Bytes to or from this OSD last moved over a slow link at `moved`, so its replies may be late.
    #[doc(hidden)]
    pub fn note_slow_link(&mut self, osd: OsdId, moved: Time) {
        if self.peers.keys().chain(self.peering.queried()).any(|peer| peer.osd == osd) {
            self.patience.note_slow_link(moved);
        }
    }

    /// Resends the messages whose replies are overdue.
    pub(super) fn retry(&mut self) {
        if !self.peering.stage().is_serving() {
            if self.patience.take_peering_resend(self.out.now) {
                self.peering_handler().resend_peering();
            }
            return;
        }
        let late = self.patience.control_overdue(self.out.now, &self.view.config);
        let very_late = self.patience.data_overdue(self.out.now, &self.view.config);
        self.write_handler().resend_oldest_write(very_late);
        // Recovery data may be queued at a busy disk. Resending it early would add to the load.
        self.recovery_handler().resend_copies(None, very_late);
        self.resend_loads(None, (late, very_late));
        self.recovery_handler().resend_backfills(late);
        self.recovery_handler().resend_reservation();
        self.peering_handler().resend_acting_wish();
        self.peering_handler().query_awaited_peers();
        self.recovery_handler().resume_postponed();
        self.scrub_handler().resend_scrub(None, late);
    }

    fn resend_loads(&mut self, peer: Option<PeerId>, times: (Time, Time)) {
        for number in self.backend.erasure().map(|erasure| erasure.open_loads()).unwrap_or_default() {
            self.with_erasure(|erasure| erasure.resend_load(number, peer, times));
            self.run_follow_ups();
        }
    }

    fn request_leases(&mut self) {
        let committed_to = self.writes.committed_to();
        self.backend.raise_commit_floor(&self.view, &mut self.meta, committed_to);
        let (held_until, is_needed) = (self.leased_until(), self.writes.has_open() || !self.watches.is_empty());
        self.leases.renew(&self.view, committed_to, held_until, is_needed, &mut self.out);
    }

    fn request_lease(&mut self, peer: PeerId) {
        Leases::request(&self.view, peer, self.writes.committed_to(), &mut self.out);
    }

    fn handle_shard_reply(&mut self, from: PeerId, number: u64, reply: ShardReply) {
        match self.backend {
            Backend::Replicated => self.recovery_handler().handle_block(from, number, reply),
            Backend::Erasure(_) => self.with_erasure(|erasure| erasure.handle_shard_reply(from, number, reply)),
        }
    }

    fn range_server(&mut self) -> RangeServer<'_> {
        RangeServer { view: &self.view, out: &mut self.out }
    }

    fn direct_server(&mut self) -> DirectServer<'_> {
        DirectServer { view: &self.view, meta: &self.meta, backend: &self.backend, out: &mut self.out }
    }

    fn handle_grant(&mut self, from: PeerId, sent: Time, duration: Duration) {
        // This primary cannot have sent a request in the future.
        if sent > self.out.now {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&from) {
            Leases::receive(peer, sent, duration.min(self.view.config.lease), self.out.now);
        }
        self.write_handler().release_reads();
    }
}
