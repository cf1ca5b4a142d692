//! The placement groups of this OSD: making them as maps name it, waking them, carrying out what they want.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use map::PublishedMap;
use osd_pg::{Action as PgAction, AfterCommit, Background, Born, Event as PgEvent, Fullness, Pg};
use types::{
    OsdId, PgRange, ShardId, ShardedPgId, Time,
    simulation::{Bug, planted},
};
use wire::{Message, PgBody};

use crate::{Action, ConfigChange, Osd, Owner, device_work::CommitFor, monitor_requests::is_booted, stored::pg_key};

/// Pieces of background work that begin in one event; the rest waits for the next, behind whatever else has happened.
const PERMISSIONS_PER_EVENT: usize = 64;

impl Osd {
    /// Gives a placement group an event and carries out what it answers. Events for groups that are gone are dropped:
    /// whoever sent them sends again or hears of the map that removed the group.
    pub(super) fn deliver(&mut self, now: Time, pg: ShardedPgId, event: PgEvent, actions: &mut Vec<Action>) {
        let Some(group) = self.pgs.get_mut(pg) else { return };
        let mut wanted = std::mem::take(&mut self.pg_actions);
        group.handle(now, event, &mut wanted);
        self.carry_out(now, pg, &mut wanted, actions);
        self.pg_actions = wanted;
    }

    /// Gives every PG an event.
    pub(super) fn broadcast(&mut self, now: Time, event: impl Fn() -> PgEvent, actions: &mut Vec<Action>) {
        let ids: Vec<ShardedPgId> = self.pgs.ids().collect();
        for pg in ids {
            self.deliver(now, pg, event(), actions);
        }
    }

    /// Carries out what a placement group wants, and notes when it wants to be woken.
    pub(super) fn carry_out(
        &mut self,
        now: Time,
        pg: ShardedPgId,
        wanted: &mut Vec<PgAction>,
        actions: &mut Vec<Action>,
    ) {
        for action in wanted.drain(..) {
            match action {
                PgAction::Send { to, message } => self.send(to, Message::Pg(message), actions),
                PgAction::Reply { session, reply, open } => {
                    let is_leaving =
                        !self.draining.is_empty() && self.pgs.get(pg).is_some_and(|pg| self.is_leaving_slow_osd(pg));
                    if reply.outcome.is_ok() && !is_leaving {
                        self.device_time.note_client(now, self.latency_beyond_distance(now, pg, &open));
                    }
                    self.answered.note(now, &open);
                    self.answer(session, reply, actions);
                }
                PgAction::Notify { session, notification } => {
                    let message = Message::Notification(notification);
                    actions.push(Action::Reply { session, message });
                }
                PgAction::ShareMap { session, have } => self.share_map(session, have, actions),
                PgAction::Commit { ticket, transaction, then } => {
                    let whose = if then.iter().any(answers_write) { CommitFor::Client } else { CommitFor::Other };
                    self.pgs.defer(pg, ticket, then);
                    self.commit(now, pg, ticket, transaction, whose, actions);
                }
                PgAction::Read { ticket, reads } => {
                    self.device_work.begin_read(now, pg, ticket, &reads);
                    actions.push(Action::Read { owner: Owner::Pg(pg), ticket, reads });
                }
                PgAction::Call { ticket, reads, calls } => {
                    self.device_work.begin_call(now, pg, ticket);
                    actions.push(Action::Call { pg, ticket, reads, calls });
                }
                PgAction::Copy { ticket, source } => self.copies.begin(now, pg, ticket, *source),
                PgAction::ForgetCopies => self.copies.forget_pg(pg),
                PgAction::WantUpThru(epoch) => self.requests.want_up_thru(epoch),
                PgAction::WantPgTemp(osds) => self.requests.want_pg_temp(pg.pg, osds),
                PgAction::Created => self.requests.want_created(pg.pg),
                PgAction::MergeReady(epoch, version) => self.requests.want_merge(pg.pg, epoch, version),
                PgAction::RequestRecoveryPlace(side, urgency) => self.reservations.request(side, pg, urgency),
                PgAction::ReleaseRecoveryPlace(_) if planted(Bug::PlacesNotGivenBack) => {}
                PgAction::ReleaseRecoveryPlace(side) => self.reservations.release(side, pg),
                PgAction::RequestScrubPlace => self.scrub_places.request(pg),
                PgAction::ReleaseScrubPlace => self.scrub_places.release(pg),
                PgAction::Removed => self.removed.push(pg),
            }
        }
        self.note_group(now, pg);
    }

    /// Takes note of what a group does in the background, when it wants to be woken, and whether it is waited for.
    fn note_group(&mut self, now: Time, pg: ShardedPgId) {
        let Some((background, has_peering_ended)) = self.pgs.refresh(now, pg) else { return };
        self.device_time.note_group(now, pg, background);
        // When the last primary becomes active, the manager learns of it at once.
        if has_peering_ended {
            self.statistics_next = now;
        }
    }

    /// Wakes every placement group whose time has come.
    pub(super) fn wake_groups(&mut self, now: Time, actions: &mut Vec<Action>) {
        for pg in self.pgs.due(now) {
            self.deliver(now, pg, PgEvent::Tick, actions);
        }
    }

    /// Gives places that are free and forgets groups that removed themselves, until nothing more follows.
    pub(super) fn settle_groups(&mut self, now: Time, actions: &mut Vec<Action>) {
        self.settle_once(now, actions);
        while let Some(message) = self.local_messages.pop_front() {
            self.admit_pg_message(now, self.config.whoami, Box::new(message), actions);
            self.settle_once(now, actions);
        }
    }

    fn settle_once(&mut self, now: Time, actions: &mut Vec<Action>) {
        while let Some((side, pg)) = self.reservations.grant() {
            if self.pgs.contains(pg) {
                self.deliver(now, pg, PgEvent::RecoveryPlace(side), actions);
            } else {
                self.reservations.release(side, pg);
            }
        }
        while let Some((pg, answer)) = self.scrub_places.answer() {
            self.deliver(now, pg, PgEvent::ScrubPlace(answer), actions);
        }
        for _ in 0..PERMISSIONS_PER_EVENT {
            let Some((pg, class)) = self.device_time.permit(now) else { break };
            self.deliver(now, pg, PgEvent::MayBegin(class, self.device_time.throttle()), actions);
        }
        let removed = std::mem::take(&mut self.removed);
        if removed.is_empty() {
            return;
        }
        for pg in &removed {
            self.forget_group(now, *pg);
        }
        actions.push(Action::StoreConfig(removed.iter().map(|pg| (pg_key(*pg), None)).collect()));
        // The map may have named this OSD again while the old copy was being removed.
        if let Some(map) = self.gate.newest().cloned() {
            self.make_groups(now, &map, actions);
        }
    }

    fn forget_group(&mut self, now: Time, pg: ShardedPgId) {
        drop(self.take_group(now, pg));
        self.reservations.forget(pg);
        self.scrub_places.release(pg);
        self.device_time.note_group(now, pg, Background::default());
        if self.pgs.primary_shard(pg.pg).is_none() {
            self.requests.forget_pg(pg.pg);
        }
        self.requests.note_made(pg);
        self.copies.forget_pg(pg);
    }

    fn take_group(&mut self, now: Time, pg: ShardedPgId) -> Option<Pg> {
        let (group, has_peering_ended) = self.pgs.remove(pg)?;
        if has_peering_ended {
            self.statistics_next = now;
        }
        Some(group)
    }

    /// Divides and merges placement groups as a new map says, makes those that it gives to this OSD, and then tells those that were
    /// there before of it. First those that split, so that nobody makes a part empty whose objects are here.
    pub(super) fn advance_groups(&mut self, now: Time, map: &Arc<PublishedMap>, actions: &mut Vec<Action>) {
        self.split_groups(now, map, actions);
        self.merge_groups(now, map, actions);
        self.make_groups(now, map, actions);
        self.tell_groups(now, map, actions);
    }

    /// Tells every group of a map that has not heard of it.
    pub(super) fn tell_groups(&mut self, now: Time, map: &Arc<PublishedMap>, actions: &mut Vec<Action>) {
        for pg in self.pgs.behind(map.epoch()) {
            self.deliver(now, pg, PgEvent::NewMap(map.clone()), actions);
        }
    }

    /// Puts together the copies of groups that a map merges. A group whose partner is not here hears of it all the same: what
    /// it has is only a part of itself then.
    pub(super) fn merge_groups(&mut self, now: Time, map: &Arc<PublishedMap>, actions: &mut Vec<Action>) {
        for pg in self.pgs.behind(map.epoch()) {
            let Some(group) = self.pgs.get(pg) else { continue };
            let parts: Vec<_> = group.merges_with(map).into_iter().map(|part| pg.with_pg(part)).collect();
            if parts.is_empty() {
                continue;
            }
            let mut sources = Vec::new();
            for part in &parts {
                sources.extend(self.take_group(now, *part));
                self.forget_group(now, *part);
            }
            let Some(group) = self.pgs.get_mut(pg) else { continue };
            let mut wanted = std::mem::take(&mut self.pg_actions);
            group.merge(now, map.clone(), sources, &mut wanted);
            self.carry_out(now, pg, &mut wanted, actions);
            self.pg_actions = wanted;
            // Behind the commit that makes the parts one: a registered group without a copy does no harm, the other way round
            // a copy would be forgotten.
            actions.push(Action::StoreConfig(parts.iter().map(|part| (pg_key(*part), None)).collect()));
        }
    }

    /// Tells the groups that a map divides of it, and takes up their parts.
    pub(super) fn split_groups(&mut self, now: Time, map: &Arc<PublishedMap>, actions: &mut Vec<Action>) {
        for pg in self.pgs.behind(map.epoch()) {
            let Some(group) = self.pgs.get_mut(pg) else { continue };
            let parts: Vec<_> = group.splits_with(map).into_iter().map(|part| pg.with_pg(part)).collect();
            if parts.is_empty() {
                continue;
            }
            // The registry of groups is stored before the first commit of any of them.
            actions.push(Action::StoreConfig(parts.iter().map(|part| (pg_key(*part), Some(Bytes::new()))).collect()));
            let mut wanted = std::mem::take(&mut self.pg_actions);
            let born = group.split(now, map.clone(), &mut wanted);
            self.carry_out(now, pg, &mut wanted, actions);
            self.pg_actions = wanted;
            for Born { pg: part, actions: mut wanted } in born {
                let id = part.sharded_id();
                self.pgs.insert(part);
                self.carry_out(now, id, &mut wanted, actions);
            }
        }
    }

    pub(super) fn make_groups(&mut self, now: Time, map: &Arc<PublishedMap>, actions: &mut Vec<Action>) {
        let before = self.placements.queried();
        let groups = &self.pgs;
        let assigned = self.placements.assigned(map);
        // What the map says of an earlier life is not for this one: its device may be another, and a copy that was made on it while
        // the interval went on would count as a witness of what was written before.
        if !is_booted(&self.config, Some(map.map())) {
            return;
        }
        // Where an old copy of other groups is being removed that had some of its objects, a new group waits for the end.
        let removed = groups.iter().filter(|pg| pg.is_being_removed());
        let removals: Vec<(ShardId, PgRange)> = removed.map(|pg| (pg.shard(), pg.range())).collect();
        let is_free = |id: &ShardedPgId| {
            let range = PgRange::of(id.pg, map.pools[&id.pg.pool].pg_num);
            !groups.contains(*id)
                && !removals.iter().any(|(shard, removal)| *shard == id.shard && removal.overlaps(&range))
        };
        let made: Vec<ShardedPgId> = assigned.iter().copied().filter(is_free).collect();
        if made.is_empty() {
            return;
        }
        // The registry of groups is stored before the first commit of any of them.
        let named: Vec<ConfigChange> = made.iter().map(|pg| (pg_key(*pg), Some(Bytes::new()))).collect();
        if !planted(Bug::GroupNotRegistered) {
            actions.push(Action::StoreConfig(named));
        }
        for pg in made {
            self.requests.note_making(pg);
            let mut wanted = std::mem::take(&mut self.pg_actions);
            let group = Pg::create(self.config.pg.clone(), pg, map.clone(), before, now, &mut wanted);
            self.pgs.insert(group);
            self.carry_out(now, pg, &mut wanted, actions);
            self.pg_actions = wanted;
            if self.space.fullness() != Fullness::Room {
                self.deliver(now, pg, PgEvent::Fullness(self.space.fullness()), actions);
            }
        }
    }

    /// The others that take part in what groups here do in the background.
    pub(super) fn background_members(&self) -> BTreeSet<OsdId> {
        let groups = self.device_time.groups().filter_map(|pg| self.pgs.get(pg));
        let mut members = BTreeSet::new();
        for pg in groups {
            let is_leaving = self.is_leaving_slow_osd(pg);
            members.extend(pg.other_osds().filter(|osd| !is_leaving || !self.draining.contains(osd)));
        }
        members
    }

    /// Whether a replicated PG has a replica on a draining OSD. Its latency then comes from that device, which its
    /// backfill does not read, so throttling the backfill would only prolong it. A shard is copied from that device.
    fn is_leaving_slow_osd(&self, pg: &Pg) -> bool {
        pg.shard() == ShardId::WHOLE && pg.other_osds().any(|osd| self.draining.contains(&osd))
    }

    /// The OSDs that share a placement group with this one, by the newest map.
    pub(super) fn partners(&self, map: &PublishedMap) -> BTreeSet<OsdId> {
        let mut partners = BTreeSet::new();
        for pg in self.pgs.ids().map(|id| id.pg).filter(|pg| map.pools.contains_key(&pg.pool)) {
            let placement = self.placements.place(map, pg);
            partners.extend(placement.up.into_iter().chain(placement.acting).flatten());
        }
        partners
    }
}

/// Whether a primary waits for this to answer a client.
fn answers_write(after: &AfterCommit) -> bool {
    let AfterCommit::Send { message, .. } = after;
    matches!(message.body, PgBody::Replicated { .. })
}
