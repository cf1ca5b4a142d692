//! The state machine of one PG member: its parts, its life cycle, and the work at the end of every event.
//!
//! Each part owns private state. To run a part, `Pg` builds its handler, which borrows that state and the context that
//! the part needs. No part can reach `Pg`: it hands work to other parts as a `FollowUp` (decision 0300).
//!
//! Invariants, asserted by name in `pg/inspect.rs`
//! 1. A write is acknowledged only when every member that serves has it durable.
//! 2. Only the acting primary serves, and only after a member of every past interval that may have written has replied,
//!    or a whole copy that was activated after it.
//! 3. Reads leave only under a lease of the whole acting set.
//! 4. A request takes effect at most once.
//! 5. Writes of one object take effect, and are answered, in order.
//! 6. Log, missing set and PG info agree with each other.
//! 7. An object that is being copied is not written.
//!
//! After a crash: `Pg::open` rebuilds everything from [`StoredPg`]; nothing in flight survives, and clients ask again.

mod dispatch;
mod inspect;
mod report;
mod resize;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use map::PublishedMap;
use types::{
    Epoch, LogVersion, PgRange, Result, ShardedPgId, Time, Transaction,
    simulation::{Bug, planted, visit},
};
use wire::PgInfo;

use crate::{
    Action, Checks, Event, Fullness, PeerId, PgConfig, SessionId, StoredPg, WorkClass,
    backend::Backend,
    erasure::{Erasure, ErasureHandler, UndoLog},
    interval::{Interval, UpThru, is_placed_alike},
    lease::{Leases, ReadLease},
    metadata::Metadata,
    offline::CREATION_UNKNOWN,
    outbox::{Outbox, Pending},
    patience::Patience,
    peer::Peers,
    peering::{Peering, PeeringHandler, RollbackEvidence, Stage},
    recovery::{Availability, Recovery, RecoveryHandler},
    rescan::{Rescan, RescanHandler},
    scrub::{Scrub, ScrubHandler},
    snapshots::trim::{Trim, TrimHandler},
    stray::Removal,
    view::View,
    watch::{WatchHandler, Watches},
    write::{WriteHandler, Writes},
};

/// Map epochs that may pass before the newest one seen is stored although nothing else is: bounds how many old maps an
/// OSD must keep for its placement groups, at one small write per PG and that many maps.
const EPOCHS_UNSTORED_MAX: u32 = 16;

/// One member of one placement group.
#[derive(Debug)]
pub struct Pg {
    // The context from which the parts borrow.
    view: View,
    meta: Metadata,
    peers: Peers,
    backend: Backend,
    out: Outbox,
    // The parts.
    peering: Peering,
    rollback_evidence: RollbackEvidence,
    leases: Leases,
    writes: Writes,
    watches: Watches,
    recovery: Recovery,
    scrub: Scrub,
    trim: Trim,
    rescan: Rescan,
    removal: Option<Removal>,
    /// The cached deadline, while the PG only serves clients. See [`Self::has_only_routine`].
    routine_until: Option<Time>,
    /// The last report to the monitors that the PG is ready to merge.
    merge_ready: Option<(Epoch, LogVersion)>,
    /// When messages without a reply are sent again.
    retry_at: Time,
    patience: Patience,
}

impl Pg {
    /// A member that has nothing stored yet: the first map that names this OSD for the PG.
    /// `before` is the epoch of the map that the OSD had before this one, zero when it had none: by every later one a
    /// client may have chosen, and nothing that it sent then has been turned away here.
    pub fn create(
        config: PgConfig,
        id: ShardedPgId,
        map: Arc<PublishedMap>,
        before: Epoch,
        now: Time,
        actions: &mut Vec<Action>,
    ) -> Self {
        let pg = id.pg;
        let mut info = PgInfo::empty(pg);
        // The epoch this copy was made in, until the first activation puts the PG's own there: it tells since when the
        // copy is evidence for peering (see `interval::evidence`).
        info.history.epoch_created = map.epoch();
        let grants_end = now;
        let mut this = Self::bare(config, id, map.clone(), Metadata::new(pg, info), now, grants_end);
        this.out.begin_event(now, actions);
        match Interval::of(&map, pg) {
            Some(interval) => this.begin_interval(interval, Transaction::new()),
            None => this.begin_removal(Transaction::new()),
        }
        this.view.clients_since = before.next().min(map.epoch());
        this.finish_event(actions);
        this
    }

    /// A member after a restart, as its store left it. `map` is the map of the epoch in `stored`; every later map
    /// follows in order as [`Event::NewMap`]. With a newer `map`, the PG peers as across any gap in the maps.
    pub fn open(
        config: PgConfig,
        id: ShardedPgId,
        mut stored: StoredPg,
        map: Arc<PublishedMap>,
        now: Time,
        actions: &mut Vec<Action>,
    ) -> Result<Self> {
        let pg = id.pg;
        if stored.gone {
            return Ok(Self::open_gone(config, id, map, now, actions));
        }
        let meta = Metadata::open(pg, &mut stored)?;
        // What was granted before the restart is forgotten; a whole grant may be outstanding
        // (docs/internals/invariants.md#read-lease).
        let outstanding = if planted(Bug::LeaseForgottenAtStart) { Duration::ZERO } else { config.prior_lease };
        let grants_end = now + outstanding;
        let mut this = Self::bare(config, id, map.clone(), meta, now, grants_end);
        this.recovery = Recovery::new(stored.temporary);
        if let Some(erasure) = this.backend.erasure_mut() {
            *erasure.undo_mut() = UndoLog::new(stored.undo);
        }
        this.out.begin_event(now, actions);
        match Interval::of(&map, pg).filter(|_| !this.is_void()) {
            Some(mut interval) => {
                // The interval may have begun before the map that is given, never after what was stored of it.
                let since = this.meta.info().history.same_interval_since;
                if this.meta.epoch_stored() < map.epoch() {
                    this.meta.clear_past();
                } else if since > Epoch::ZERO && since <= interval.since {
                    interval.since = since;
                }
                this.begin_interval(interval, Transaction::new());
            }
            None => this.begin_removal(Transaction::new()),
        }
        this.finish_event(actions);
        Ok(this)
    }

    /// The removal of a copy goes on.
    fn open_gone(
        config: PgConfig,
        id: ShardedPgId,
        map: Arc<PublishedMap>,
        now: Time,
        actions: &mut Vec<Action>,
    ) -> Self {
        let pg = id.pg;
        let mut this = Self::bare(config, id, map.clone(), Metadata::new(pg, PgInfo::empty(pg)), now, now);
        if let Some(interval) = Interval::of(&map, pg) {
            this.view.interval = interval;
        }
        this.out.begin_event(now, actions);
        this.begin_removal(Transaction::new());
        this.finish_event(actions);
        this
    }

    fn bare(
        config: PgConfig,
        id: ShardedPgId,
        map: Arc<PublishedMap>,
        meta: Metadata,
        now: Time,
        grants_end: Time,
    ) -> Self {
        let (pg, first_epoch) = (id.pg, map.epoch());
        let interval = Interval {
            since: first_epoch,
            up: Vec::new(),
            acting: Vec::new(),
            members: Vec::new(),
            primary: None,
            up_primary: None,
            size: 0,
            min_size: 0,
            shards: None,
            range: PgRange::of(pg, pg.seed + 1),
            pg_num: pg.seed + 1,
            lives: BTreeMap::new(),
        };
        let me = PeerId { osd: config.whoami, shard: id.shard };
        Self {
            meta,
            peers: Peers::new(),
            backend: Backend::of(&map, pg.pool),
            out: Outbox::new(id.shard, first_epoch, now),
            peering: Peering::default(),
            rollback_evidence: RollbackEvidence::default(),
            leases: Leases::new(grants_end),
            writes: Writes::default(),
            watches: Watches::default(),
            recovery: Recovery::default(),
            scrub: Scrub::default(),
            trim: Trim::default(),
            rescan: Rescan::default(),
            removal: None,
            routine_until: None,
            merge_ready: None,
            retry_at: now + config.retry,
            patience: Patience::default(),
            view: View {
                config,
                pg,
                me,
                map,
                interval,
                interval_began: now,
                clients_since: Epoch::ZERO,
                is_removing: false,
                fullness: Fullness::default(),
                is_space_told: false,
            },
        }
    }

    /// Hears one event and says what shall be done. Never waits, never fails: trouble is an action too.
    pub fn handle(&mut self, now: Time, event: Event, actions: &mut Vec<Action>) {
        visit(|| self.visit_of(&event));
        let is_routine = self.routine_until.is_some() && event.is_routine();
        self.out.permits.begin_event(if let Event::MayBegin(class, _) = event { Some(class) } else { None });
        self.out.begin_event(now, actions);
        self.dispatch(event);
        self.run_follow_ups();
        if is_routine {
            self.commit_changes();
            self.check();
            self.out.end_event(actions);
        } else {
            self.finish_event(actions);
        }
    }

    /// When the machine wants [`Event::Tick`], if at all.
    pub fn deadline(&self) -> Option<Time> {
        if self.removal.is_some() {
            return None;
        }
        let own = self.routine_until.unwrap_or_else(|| self.own_deadline());
        let watches = if self.peering.stage() == Stage::Active { self.watches.deadline() } else { None };
        Some(watches.map_or(own, |watches| watches.min(own)))
    }

    /// The deadline of everything except watches.
    fn own_deadline(&self) -> Time {
        let (is_primary, permits) = (self.view.is_primary(), &self.out.permits);
        let is_clean = self.availability().is_clean();
        let deadline = self.retry_at.min(self.scrub.scrub_deadline(
            is_primary && self.peering.stage().is_serving(),
            is_clean,
            permits,
        ));
        if !is_primary {
            return deadline;
        }
        // Work that waits for a permit needs no timer.
        let trim = if permits.is_waiting(WorkClass::Trim) || !is_clean {
            Time::FAR_FUTURE
        } else if self.meta.is_rescan_due() {
            self.rescan.deadline()
        } else {
            self.trim.deadline(self.writes.committed_to())
        };
        deadline.min(trim).min(self.leases.renew_at()).min(self.peering.deadline(&self.view))
    }

    /// Whether an operator recreated the PG after this replica was made. The OSD then removes the replica,
    /// and creates another if the map assigns it one.
    fn is_void(&self) -> bool {
        let created = match self.meta.info().history.epoch_created {
            CREATION_UNKNOWN => self.meta.epoch_stored(),
            created => created,
        };
        self.view.map.renewed_pgs.get(&self.view.pg).is_some_and(|renewed| created < *renewed)
    }

    fn handle_new_map(&mut self, map: Arc<PublishedMap>) {
        let last = std::mem::replace(&mut self.view.map, map);
        if self.removal.is_some() {
            return;
        }
        let next = if is_placed_alike(&last, &self.view.map, self.view.pg) {
            Some(Interval { since: self.view.map.epoch(), ..self.view.interval.clone() })
        } else {
            Interval::of(&self.view.map, self.view.pg)
        };
        if self.view.config.checks == Checks::EveryEvent {
            assert!(next == Interval::of(&self.view.map, self.view.pg), "interval.placed: the map has moved the PG");
        }
        let Some(next) = next.filter(|_| !self.is_void()) else {
            self.begin_removal(Transaction::new());
            return;
        };
        self.write_handler().note_quota();
        self.watch_handler().expire_fenced_watches();
        let has_jumped = self.view.map.epoch() > last.epoch().next();
        if !has_jumped && next.same_as(&self.view.interval) {
            self.view.interval.pg_num = next.pg_num;
            self.peering_handler().note_map_of_same_interval();
            self.run_follow_ups();
        } else {
            let is_same_for_clients = next.same_for_clients(&self.view.interval);
            self.note_interval_end(&last);
            self.begin_interval(next, Transaction::new());
            // What clients sent by skipped maps has waited for this one, in their order; nothing of it was turned away.
            if !is_same_for_clients {
                self.view.clients_since = last.epoch().next();
            }
        }
        if self.view.map.epoch().0 - self.meta.epoch_stored().0 >= EPOCHS_UNSTORED_MAX {
            self.meta.set_epoch(self.view.map.epoch());
        }
    }

    /// The present interval becomes a past one, of which `last` was the last map.
    ///
    /// Maps may have been skipped, since the monitors do not have them any more. Whatever may have happened in their epochs,
    /// this member knows nothing of it: its past begins now, and as primary it waits for a peer whose past reaches back
    /// far enough.
    fn note_interval_end(&mut self, last: &PublishedMap) {
        if self.view.map.epoch() > last.epoch().next() {
            self.meta.clear_past();
            return;
        }
        let proof = if planted(Bug::UpThruForgotten) { UpThru::Ignored } else { UpThru::Believed };
        let past = self.view.interval.clone().into_past(last, proof);
        if !planted(Bug::PastIntervalDropped) {
            self.meta.push_past(past);
        }
    }

    /// Everything that belonged to the interval before ends here. `transaction` becomes durable together with that.
    fn begin_interval(&mut self, interval: Interval, mut transaction: Transaction) {
        let history = &mut self.meta.edit_info().history;
        if interval.up != self.view.interval.up || history.same_up_since == Epoch::ZERO {
            history.same_up_since = interval.since;
        }
        if interval.primary != self.view.interval.primary || history.same_primary_since == Epoch::ZERO {
            history.same_primary_since = interval.since;
        }
        history.same_interval_since = interval.since;
        if !interval.same_for_clients(&self.view.interval) {
            self.view.clients_since = interval.since;
        }
        self.view.interval = interval;
        self.view.interval_began = self.out.now;
        self.out.forget_tickets();
        self.meta.begin_interval(self.view.map.epoch());
        self.peers.clear();
        self.peering = Peering::default();
        self.leases.end_interval();
        if self.writes.is_copying() {
            self.out.act(Action::ForgetCopies);
        }
        let mut open_ops = self.writes.take_open_ops();
        open_ops.extend(self.watches.take_open_ops());
        open_ops.sort_by_key(|open| open.arrival);
        // What the group wanted of itself it wants again when there is still a reason.
        open_ops.retain(|open| open.session != SessionId::OWN);
        self.trim = Trim::default();
        self.merge_ready = None;
        self.rescan.end_interval();
        self.watches.begin_interval(self.out.now, self.view.is_primary());

        self.recovery_handler().abandon_recovery(&mut transaction);
        if let Some(erasure) = self.backend.erasure_mut() {
            erasure.end_interval();
        }
        self.scrub_handler().end_scrub_interval();
        self.write_handler().place_open_ops(open_ops);
        // PG info is sent only once it is durable, so that no peer relies on state that a crash could undo.
        let then = match self.view.interval.primary {
            Some(primary) if primary != self.view.me && self.view.is_booted() => {
                let body = self.peering_handler().own_info();
                if planted(Bug::AccountBeforeCommit) {
                    self.out.send(&self.view, primary, body.clone());
                }
                vec![self.view.after_commit(primary, body)]
            }
            _ => Vec::new(),
        };
        self.meta.commit(&mut self.out, transaction, Pending::IntervalStored, then);
        self.retry_at = self.out.now + self.view.config.retry;
    }

    /// Everything that may have become possible, and the commit of what has changed.
    fn finish_event(&mut self, actions: &mut Vec<Action>) {
        if self.removal.is_none() {
            self.progress();
            self.commit_changes();
        }
        self.routine_until = self.has_only_routine().then(|| self.own_deadline());
        self.check();
        self.out.end_event(actions);
    }

    fn commit_changes(&mut self) {
        if self.meta.has_changes() {
            let version = self.meta.log().head();
            self.meta.commit(&mut self.out, Transaction::new(), Pending::Logged(version), Vec::new());
        }
    }

    fn check(&self) {
        if self.view.config.checks == Checks::EveryEvent {
            self.assert_invariants();
        }
    }

    /// Lets each part of a primary start the work that has become possible.
    fn progress(&mut self) {
        if !self.view.is_primary() {
            return;
        }
        self.peering_handler().progress_peering();
        self.run_follow_ups();
        if !self.peering.stage().is_serving() {
            return;
        }
        self.recovery_handler().cancel_without_space();
        for object in self.recovery.take_wanted() {
            self.recovery_handler().recover_wanted(object);
            self.run_follow_ups();
        }
        self.recovery_handler().progress_recovery();
        if self.availability().is_all_there() {
            self.peering_handler().progress_clean();
        } else if !self.view.interval.accepts_writes() && self.recovery.backfill_count() == 0 {
            self.peering_handler().request_acting();
        } else if self.availability().cannot_pull() {
            let refused = self.availability().first_refused();
            self.peering_handler().hand_over(refused.as_ref());
        }
        self.run_follow_ups();
        self.progress_scrub();
        if !self.scrub.is_idle() {
            // A repair marks objects as missing.
            self.recovery_handler().progress_recovery();
        }
        let (is_clean, committed_to) = (self.availability().is_clean(), self.writes.committed_to());
        self.rescan_handler().progress_rescan(is_clean);
        if is_clean && !self.meta.is_rescan_due() || self.availability().trims_for_space() {
            self.trim_handler().progress_trim(committed_to, is_clean);
        }
        self.progress_merge();
    }

    /// Stops all work and starts to remove the local replica. `transaction` commits together with the removal marker.
    fn begin_removal(&mut self, mut transaction: Transaction) {
        self.view.is_removing = true;
        self.out.forget_tickets();
        self.peers.clear();
        self.peering = Peering::default();
        if let Some(erasure) = self.backend.erasure_mut() {
            *erasure = Erasure::new(erasure.layout());
        }
        let open_ops = self.writes.take_open_ops();
        self.write_handler().place_open_ops(open_ops);
        self.recovery_handler().abandon_recovery(&mut transaction);
        self.scrub_handler().end_scrub_interval();
        self.removal = Some(Removal::begin(&self.view, &mut self.meta, &mut self.out, transaction));
    }

    fn progress_scrub(&mut self) {
        let mut is_clean = self.availability().is_clean();
        self.scrub_handler().begin_run_if_due(is_clean);
        while self.scrub_handler().step_run(is_clean) {
            self.run_follow_ups();
            is_clean = self.availability().is_clean();
        }
        self.run_follow_ups();
    }

    /// Whether this member is the primary of a clean PG that has no background work and none due.
    /// Such a PG skips [`Self::progress`] after routine events (docs/internals/tuning.md#routine-events).
    fn has_only_routine(&self) -> bool {
        // A read from shards can find damage, which is other work.
        self.view.interval.shards.is_none()
            && self.availability().is_clean()
            && self.view.interval.up == self.view.interval.acting
            && !self.recovery.has_wanted()
            && self.recovery.settling().is_empty()
            && self.scrub.is_idle()
            && !self.meta.is_rescan_due()
            && !self.trim.has_more()
            && !self.view.is_merging()
            && self.background_work().is_none()
    }

    /// Runs work of the erasure backend. A replicated PG has none.
    fn with_erasure(&mut self, work: impl FnOnce(&mut ErasureHandler<'_>)) {
        let Self { backend: Backend::Erasure(erasure), view, meta, peers, writes, out, .. } = self else { return };
        work(&mut ErasureHandler { erasure, view, meta, peers, committed_to: writes.committed_to(), out });
    }

    fn availability(&self) -> Availability<'_> {
        let Self { recovery, view, peering, meta, peers, backend, .. } = self;
        Availability { recovery, view, peering, meta, peers, backend }
    }

    fn watch_handler(&mut self) -> WatchHandler<'_> {
        WatchHandler {
            watches: &mut self.watches,
            view: &self.view,
            lease: ReadLease::new(&self.view, &self.peers, &self.peering),
            out: &mut self.out,
        }
    }

    fn trim_handler(&mut self) -> TrimHandler<'_> {
        TrimHandler { trim: &mut self.trim, view: &self.view, meta: &mut self.meta, out: &mut self.out }
    }

    fn rescan_handler(&mut self) -> RescanHandler<'_> {
        RescanHandler { rescan: &mut self.rescan, view: &self.view, meta: &mut self.meta, out: &mut self.out }
    }

    fn scrub_handler(&mut self) -> ScrubHandler<'_> {
        ScrubHandler {
            scrub: &mut self.scrub,
            view: &self.view,
            peering: &self.peering,
            backend: &self.backend,
            writes: &self.writes,
            meta: &mut self.meta,
            peers: &mut self.peers,
            out: &mut self.out,
        }
    }

    fn recovery_handler(&mut self) -> RecoveryHandler<'_> {
        RecoveryHandler {
            recovery: &mut self.recovery,
            view: &self.view,
            peering: &self.peering,
            writes: &self.writes,
            meta: &mut self.meta,
            peers: &mut self.peers,
            backend: &mut self.backend,
            out: &mut self.out,
        }
    }

    fn write_handler(&mut self) -> WriteHandler<'_> {
        WriteHandler {
            writes: &mut self.writes,
            view: &self.view,
            peering: &self.peering,
            meta: &mut self.meta,
            peers: &mut self.peers,
            backend: &mut self.backend,
            recovery: self.recovery.gate(),
            watches: &mut self.watches,
            scrub: self.scrub.gate(),
            out: &mut self.out,
        }
    }

    fn peering_handler(&mut self) -> PeeringHandler<'_> {
        PeeringHandler {
            peering: &mut self.peering,
            evidence: &mut self.rollback_evidence,
            view: &self.view,
            leases: &self.leases,
            has_waiting_clients: self.writes.has_waiting(),
            meta: &mut self.meta,
            peers: &mut self.peers,
            backend: &mut self.backend,
            out: &mut self.out,
        }
    }
}
