//! The machine: its state, its ways in, and what every event ends with.
//!
//! Owns: everything of one member of one placement group. The parts are cut by what happens: `peering` agrees on
//! history, `write` and `read` serve clients, `recovery` makes copies, `stray` lets copies go.
//!
//! Invariants, asserted by name in `invariants.rs`
//! 1. A write is acknowledged only when every member that serves has it durable.
//! 2. Only the acting primary serves, and only after somebody of every past interval that may have written was heard, or a
//!    whole copy that was activated after it.
//! 3. Reads leave only under a lease of the whole acting set.
//! 4. A request takes effect at most once.
//! 5. Writes of one object take effect, and are answered, in order.
//! 6. Log, missing set and account agree with each other.
//! 7. An object that is being copied is not written.
//!
//! After a crash: `Pg::open` rebuilds everything from [`StoredPg`]; nothing in flight survives, and clients ask again.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use map::PublishedMap;
use types::{
    Cursor, Epoch, Error, LogVersion, ObjectId, OsdId, PgId, PgRange, Result, ShardId, ShardedPgId, StoreOp, StoreRead,
    Time, Transaction,
    simulation::{Bug, planted, visit},
};
use wire::{PgInfo, ShardRead};

use crate::{
    Action, AfterCommit, CallOutcomes, Checks, ClassCalls, Event, Fullness, PeerId, PgConfig, SessionId, StoredPg,
    Ticket,
    backend::Backend,
    boundary,
    damage::Damage,
    erasure::{Erasure, UndoLog},
    interval::{Interval, PastIntervals, UpThru},
    lease::Leases,
    log::PgLog,
    missing::Missing,
    peer::Peers,
    peering::{Peering, Stage},
    pieces::Pieces,
    recovery::{Forced, Recovery},
    requests::RememberedRequests,
    scrub::Scrub,
    snapshots::trim::Trim,
    statistics::Counters,
    stored::Changes,
    stray::Removal,
    survey::Survey,
    turn::Turn,
    watch::Watches,
    write::Writes,
};

/// Map epochs that may pass before the newest one seen is stored although nothing else is: bounds how many old maps an
/// OSD must keep for its placement groups, at one small write per PG and that many maps.
const EPOCHS_UNSTORED_MAX: u32 = 16;

/// What the answer to a ticket is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Pending {
    /// The present interval's beginning, and with it everything before, is durable.
    IntervalStored,
    /// The primary's own activation is durable.
    Activation,
    /// The log up to this version is durable.
    Logged(LogVersion),
    /// What a write must look at.
    WriteLoad(ObjectId),
    /// What a read asked for, by the operation's arrival.
    ReadLoad(u64),
    /// A page of a listing, by the operation's arrival.
    ListLoad(u64),
    /// A part of an object to push.
    PushLoad(ObjectId, PeerId),
    /// A part of an object that somebody pulls.
    PullLoad(Box<crate::recovery::PullRequest>),
    /// A pulled part is durable.
    PulledPart(ObjectId),
    /// The last one is, and the log up to this version.
    Pulled(ObjectId, LogVersion),
    /// The local part of a read from shards, by the load's number.
    Load(u64),
    /// The version of an object that the primary wants to read from this shard.
    ShardVersion(PeerId, Box<ShardRead>),
    /// The range that it wants.
    ShardRange(PeerId, Box<ShardRead>),
    /// Objects of a scan's page.
    ScanList(crate::recovery::ScanOwner),
    /// Their versions.
    ScanMeta(crate::recovery::ScanOwner),
    /// The older version of an object that cannot be found, by the arrival of the order to go back to it.
    RevertLoad(u64),
    /// Which object holds a snapshot that is read, or all of its name, by the operation's arrival.
    SnapshotFind(u64),
    /// What each clone of a listing is, by the operation's arrival.
    SnapshotList(u64),
    /// Which object a rollback goes back to.
    CandidateLoad(ObjectId),
    /// The object that the write in front copies.
    Copy(ObjectId),
    /// Which clones are trimmed next.
    TrimLook,
    /// Objects of a survey's page.
    SurveyList(u64),
    /// Their sizes, and what clones preserve.
    SurveyMeta(u64),
    /// Objects of a scrub's next chunk.
    ScrubList(u64),
    /// What a digest of that chunk is made of.
    ScrubDigest(u64),
    /// Objects to remove with the copy.
    RemovalList,
    /// They are gone.
    RemovalBatch,
    /// The copy is gone.
    RemovalLast,
}

/// One member of one placement group.
#[derive(Debug)]
pub struct Pg {
    pub(crate) config: PgConfig,
    pub(crate) pg: PgId,
    /// This OSD, with the shard that this member holds.
    pub(crate) me: PeerId,
    pub(crate) backend: Backend,
    pub(crate) map: Arc<PublishedMap>,
    pub(crate) interval: Interval,
    pub(crate) interval_began: Time,
    /// The oldest map by which a client may have chosen its target, so that it would choose the same today.
    pub(crate) clients_since: Epoch,

    // Durable, as of the last commit asked for.
    pub(crate) info: PgInfo,
    pub(crate) past: PastIntervals,
    pub(crate) log: PgLog,
    pub(crate) missing: Missing,
    pub(crate) remembered: RememberedRequests,
    pub(crate) changes: Changes,
    pub(crate) info_changed: bool,
    pub(crate) epoch_stored: Epoch,

    // Of this interval.
    pub(crate) peering: Peering,
    pub(crate) peers: Peers,
    pub(crate) leases: Leases,
    pub(crate) writes: Writes,
    pub(crate) recovery: Recovery,
    pub(crate) damage: Damage,
    pub(crate) removal: Option<Removal>,
    pub(crate) watches: Watches,
    /// See `routine.rs`.
    pub(crate) routine_until: Option<Time>,

    pub(crate) trim: Trim,
    pub(crate) pieces: Pieces,
    /// What the monitors were told last of a group that is about to be merged.
    pub(crate) merge_ready: Option<(Epoch, LogVersion)>,

    // Partly durable, partly of this interval.
    pub(crate) scrub: Scrub,
    pub(crate) survey: Survey,
    pub(crate) erasure: Erasure,

    // Of this life of the process.
    pub(crate) fullness: Fullness,
    /// Whether this device was not `Room` at any time since the PG was opened, so that primaries are told.
    pub(crate) is_space_told: bool,
    /// Set by the first write that finds the pool over its quota.
    pub(crate) quota_ceiling: Option<crate::space::QuotaCeiling>,
    pub(crate) counters: Counters,
    /// What an operator lets go before others, while this member leads.
    pub(crate) forced: Forced,
    pub(crate) retry_at: Time,
    pub(crate) tickets: BTreeMap<Ticket, Pending>,
    pub(crate) ticket_next: u64,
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
        // copy can testify (see `interval::testimony`).
        info.history.epoch_created = map.epoch();
        let grants_end = now;
        let mut this = Self::bare(config, id, map.clone(), info, now, grants_end);
        let mut turn = Turn { now, actions };
        match Interval::of(&map, pg) {
            Some(interval) => this.begin_interval(interval, Transaction::new(), &mut turn),
            None => this.begin_removal(Transaction::new(), &mut turn),
        }
        this.clients_since = before.next().min(map.epoch());
        this.finish_event(&mut turn);
        this
    }

    /// A member after a restart, as its store left it. `map` is the map of the epoch in `stored`; every later map
    /// follows in order as [`Event::NewMap`].
    pub fn open(
        config: PgConfig,
        id: ShardedPgId,
        stored: StoredPg,
        map: Arc<PublishedMap>,
        now: Time,
        actions: &mut Vec<Action>,
    ) -> Result<Self> {
        let pg = id.pg;
        if stored.gone {
            return Ok(Self::open_gone(config, id, map, now, actions));
        }
        let info = stored.info.ok_or_else(|| Error::damaged("the placement group has no PG info"))?;
        // What was granted before the restart is forgotten; a whole grant may be outstanding
        // (docs/internals/invariants.md#read-lease).
        let outstanding = if planted(Bug::LeaseForgottenAtStart) { Duration::ZERO } else { config.prior_lease };
        let grants_end = now + outstanding;
        let mut this = Self::bare(config, id, map.clone(), info, now, grants_end);
        this.past = PastIntervals::new(if planted(Bug::PastForgottenAtStart) { Vec::new() } else { stored.past });
        this.log = PgLog::open(this.info.log_tail, stored.log)?;
        if !planted(Bug::MissingForgottenAtStart) {
            this.missing = Missing::new(stored.missing);
        }
        if !planted(Bug::AnswersForgottenAtStart) {
            this.remembered = RememberedRequests::new(stored.requests);
        }
        this.recovery.forgotten_parts = stored.temporary;
        this.scrub = Scrub::new(stored.scrub, stored.inconsistent);
        this.survey = Survey::new(stored.survey);
        this.erasure.undo = UndoLog::new(stored.undo);
        if this.log.head() != this.info.last_update {
            return Err(Error::damaged(format!(
                "the log ends at {} and the PG info says {}",
                this.log.head(),
                this.info.last_update
            )));
        }
        let mut turn = Turn { now, actions };
        match Interval::of(&map, pg).filter(|_| !this.is_void()) {
            Some(mut interval) => {
                // The interval may have begun before the map that is given, never after what was stored of it.
                let since = this.info.history.same_interval_since;
                if since > Epoch::ZERO && since <= interval.since {
                    interval.since = since;
                }
                this.begin_interval(interval, Transaction::new(), &mut turn);
            }
            None => this.begin_removal(Transaction::new(), &mut turn),
        }
        this.finish_event(&mut turn);
        Ok(this)
    }

    /// The removal of a copy goes on.
    pub(crate) fn open_gone(
        config: PgConfig,
        id: ShardedPgId,
        map: Arc<PublishedMap>,
        now: Time,
        actions: &mut Vec<Action>,
    ) -> Self {
        let pg = id.pg;
        let mut this = Self::bare(config, id, map.clone(), PgInfo::empty(pg), now, now);
        if let Some(interval) = Interval::of(&map, pg) {
            this.interval = interval;
        }
        let mut turn = Turn { now, actions };
        this.begin_removal(Transaction::new(), &mut turn);
        this.finish_event(&mut turn);
        this
    }

    pub(crate) fn bare(
        config: PgConfig,
        id: ShardedPgId,
        map: Arc<PublishedMap>,
        info: PgInfo,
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
        Self {
            pg,
            me: PeerId { osd: config.whoami, shard: id.shard },
            backend: Backend::of(&map, pg.pool),
            erasure: Erasure::default(),
            map,
            interval,
            interval_began: now,
            clients_since: Epoch::ZERO,
            info,
            past: PastIntervals::default(),
            log: PgLog::default(),
            missing: Missing::default(),
            remembered: RememberedRequests::default(),
            changes: Changes::default(),
            info_changed: true,
            epoch_stored: Epoch::ZERO,
            peering: Peering::default(),
            peers: Peers::new(),
            leases: Leases::new(grants_end),
            writes: Writes::default(),
            recovery: Recovery::default(),
            damage: Damage::default(),
            scrub: Scrub::default(),
            survey: Survey::default(),
            trim: Trim::default(),
            pieces: Pieces::default(),
            merge_ready: None,
            removal: None,
            watches: Watches::default(),
            routine_until: None,
            fullness: Fullness::default(),
            is_space_told: false,
            quota_ceiling: None,
            counters: Counters::default(),
            forced: Forced::default(),
            retry_at: now + config.retry,
            tickets: BTreeMap::new(),
            // A group that was merged and splits off again meets answers to the one before it.
            ticket_next: (u64::from(first_epoch.0) << 32) + 1,
            config,
        }
    }

    /// Hears one event and says what shall be done. Never waits, never fails: trouble is an action too.
    pub fn handle(&mut self, now: Time, event: Event, actions: &mut Vec<Action>) {
        visit(|| self.visit_of(&event));
        let is_routine = self.routine_until.is_some() && event.is_routine();
        self.pieces.begin_event(if let Event::MayBegin(class) = event { Some(class) } else { None });
        let mut turn = Turn { now, actions };
        match event {
            Event::NewMap(map) => self.handle_new_map(map, &mut turn),
            Event::ClientOp { session, op } => self.handle_client_op(session, op, &mut turn),
            Event::Peer { from, message } => self.handle_peer(from, *message, &mut turn),
            Event::PeerReset(osd) => self.handle_peer_reset(osd, &mut turn),
            Event::SessionClosed(session) => self.handle_session_closed(session),
            Event::Committed(ticket) => self.handle_committed(ticket, &mut turn),
            Event::ReadDone { ticket, results } => {
                self.handle_read_done(ticket, results, CallOutcomes::new(), &mut turn);
            }
            Event::Called { ticket, results, outcomes } => {
                self.handle_read_done(ticket, results, outcomes, &mut turn);
            }
            Event::Copied { ticket, copied } => {
                if let Some(Pending::Copy(object)) = self.tickets.remove(&ticket) {
                    self.continue_copy(&object, copied, &mut turn);
                }
            }
            Event::RecoveryPlace(side) => self.handle_recovery_place(side, &mut turn),
            Event::ScrubPlace(answer) => self.handle_scrub_place(answer, &mut turn),
            Event::Fullness(fullness) => self.handle_fullness(fullness, &mut turn),
            Event::Settings(settings) => self.config.follow(&settings),
            // What begins follows from it at the end of the event.
            Event::MayBegin(_) => {}
            Event::Tick => self.handle_tick(&mut turn),
        }
        if is_routine {
            self.commit_changes(&mut turn);
            self.check();
        } else {
            self.finish_event(&mut turn);
        }
    }

    /// When the machine wants [`Event::Tick`], if at all.
    pub fn deadline(&self) -> Option<Time> {
        if self.removal.is_some() {
            return None;
        }
        let own = self.routine_until.unwrap_or_else(|| self.own_deadline());
        let watches = if self.peering.stage == Stage::Active { self.watches.deadline() } else { None };
        Some(watches.map_or(own, |watches| watches.min(own)))
    }

    /// The same for all but what clients watch.
    pub(crate) fn own_deadline(&self) -> Time {
        let mut deadline = self.retry_at.min(self.scrub_deadline());
        if self.is_primary() {
            deadline = deadline.min(self.trim_deadline()).min(self.survey_deadline());
            deadline = deadline.min(self.leases.renew_at.unwrap_or(Time::FAR_FUTURE));
            // Without the proof there is nothing to wake for: it comes with a map.
            if self.peering.stage == Stage::WaitProof && self.is_proven() {
                deadline = deadline.min(self.peering.readable_after.unwrap_or(Time::FAR_FUTURE));
            }
        }
        deadline
    }

    /// Whether this member leads by the newest map.
    pub fn is_primary(&self) -> bool {
        self.removal.is_none() && self.interval.primary == Some(self.me) && self.is_booted()
    }

    /// Whether the map shows this life of the process as up; before that others count on the life before.
    pub(crate) fn is_booted(&self) -> bool {
        let state = self.map.osds.get(&self.me.osd);
        let is_this_life = |nonce| self.config.nonce.is_none_or(|own| own == nonce) || planted(Bug::UnbootedTakesPart);
        state.is_some_and(|state| state.up && is_this_life(state.nonce))
    }

    /// The newest map that the group has heard of.
    pub fn epoch(&self) -> Epoch {
        self.map.epoch()
    }

    /// First epoch of the present interval, as far as this member knows.
    pub fn interval(&self) -> Epoch {
        self.interval.since
    }

    /// The member's account.
    pub fn info(&self) -> &PgInfo {
        &self.info
    }

    /// Who serves, as far as this member knows.
    pub fn acting(&self) -> impl Iterator<Item = OsdId> + '_ {
        self.interval.acting_peers().map(|peer| peer.osd)
    }

    /// The acting set with the shard that each OSD holds.
    pub fn acting_shards(&self) -> impl Iterator<Item = (OsdId, ShardId)> + '_ {
        self.interval.acting_peers().map(|peer| (peer.osd, peer.shard))
    }

    /// The shard that this member holds; [`ShardId::WHOLE`] in replicated pools.
    pub fn shard(&self) -> ShardId {
        self.me.shard
    }

    /// The PG together with this member's shard.
    pub fn sharded_id(&self) -> ShardedPgId {
        ShardedPgId { pg: self.pg, shard: self.me.shard }
    }

    /// The OSDs of the other members that commit this PG's writes.
    pub fn other_osds(&self) -> impl Iterator<Item = OsdId> + '_ {
        self.members().map(|peer| peer.osd)
    }

    /// As primary: up to which version everybody who must has everything on disk.
    pub fn committed_to(&self) -> LogVersion {
        self.writes.committed_to
    }

    /// Which PG this is.
    pub fn id(&self) -> PgId {
        self.pg
    }

    /// The oldest map that this member may need after a restart, or that somebody may need for its history.
    pub fn lowest_needed_epoch(&self) -> Epoch {
        let history = &self.info.history;
        self.epoch_stored.min(history.last_epoch_clean.max(history.epoch_created))
    }

    // Maps and intervals.

    /// When the PG began: with its pool, or later when an operator let it begin anew.
    pub(crate) fn made_in(&self) -> Epoch {
        let made = self.map.pools.get(&self.pg.pool).map_or(Epoch::ZERO, |pool| pool.created);
        made.max(self.map.renewed_pgs.get(&self.pg).copied().unwrap_or(Epoch::ZERO))
    }

    /// Whether an operator let the PG begin anew after this copy was made. Nothing of it counts: whoever has one lets it go,
    /// and makes another if the map names him.
    pub(crate) fn is_void(&self) -> bool {
        self.map.renewed_pgs.get(&self.pg).is_some_and(|renewed| self.info.history.epoch_created < *renewed)
    }

    fn handle_new_map(&mut self, map: Arc<PublishedMap>, turn: &mut Turn<'_>) {
        let last = std::mem::replace(&mut self.map, map);
        if self.removal.is_some() {
            return;
        }
        let next = Interval::of(&self.map, self.pg).filter(|_| !self.is_void());
        let Some(next) = next else {
            self.begin_removal(Transaction::new(), turn);
            return;
        };
        self.note_quota();
        self.expire_fenced_watches(turn.now);
        let has_jumped = self.map.epoch() > last.epoch().next();
        if !has_jumped && next.same_as(&self.interval) {
            self.interval.pg_num = next.pg_num;
            self.note_map_of_same_interval(turn);
        } else {
            let is_same_for_clients = next.same_for_clients(&self.interval);
            self.note_interval_end(&last);
            self.begin_interval(next, Transaction::new(), turn);
            // What clients sent by skipped maps has waited for this one, in their order; nothing of it was turned away.
            if !is_same_for_clients {
                self.clients_since = last.epoch().next();
            }
        }
        if self.map.epoch().0 - self.epoch_stored.0 >= EPOCHS_UNSTORED_MAX {
            self.note_epoch();
        }
    }

    /// The present interval becomes a past one, of which `last` was the last map.
    ///
    /// Maps may have been skipped, since the monitors do not have them any more. Whatever may have happened in their epochs,
    /// this member knows nothing of it: its past begins now, and as primary it waits for somebody whose past reaches back
    /// far enough.
    pub(crate) fn note_interval_end(&mut self, last: &PublishedMap) {
        if self.map.epoch() > last.epoch().next() {
            self.past.clear();
            return;
        }
        let proof = if planted(Bug::UpThruForgotten) { UpThru::Ignored } else { UpThru::Believed };
        let past = self.interval.clone().into_past(last, proof);
        if !planted(Bug::PastIntervalDropped) {
            self.past.push(past, self.info.history.last_epoch_started);
        }
    }

    fn note_epoch(&mut self) {
        self.epoch_stored = self.map.epoch();
        self.changes.put_epoch(self.epoch_stored);
    }

    /// Everything that belonged to the interval before ends here. `transaction` becomes durable together with that.
    pub(crate) fn begin_interval(&mut self, interval: Interval, mut transaction: Transaction, turn: &mut Turn<'_>) {
        let history = &mut self.info.history;
        if interval.up != self.interval.up || history.same_up_since == Epoch::ZERO {
            history.same_up_since = interval.since;
        }
        if interval.primary != self.interval.primary || history.same_primary_since == Epoch::ZERO {
            history.same_primary_since = interval.since;
        }
        history.same_interval_since = interval.since;
        if !interval.same_for_clients(&self.interval) {
            self.clients_since = interval.since;
        }
        self.interval = interval;
        self.interval_began = turn.now;
        self.tickets.clear();
        self.peers.clear();
        self.peering = Peering::default();
        self.leases.end_interval();
        if self.writes.is_copying() {
            turn.act(Action::ForgetCopies);
        }
        let mut open_ops = self.writes.take_open_ops();
        open_ops.extend(self.watches.take_open_ops());
        open_ops.sort_by_key(|open| open.arrival);
        // What the group wanted of itself it wants again when there is still a reason.
        open_ops.retain(|open| open.session != SessionId::OWN);
        self.trim = Trim::default();
        self.merge_ready = None;
        self.survey.end_interval();
        self.watches.begin_interval(turn.now, self.is_primary());
        if !self.is_primary() {
            self.forced = Forced::default();
        }
        self.abandon_recovery(&mut transaction, turn);
        self.damage = Damage::default();
        self.erasure.end_interval();
        self.end_scrub_interval(turn);
        self.place_open_ops(open_ops, turn);
        self.changes.put_past(self.past.list());
        self.info_changed = true;
        self.note_epoch();
        // An account is given only of what is durable: nobody may build on what a crash here could take away.
        let then = match self.interval.primary {
            Some(primary) if primary != self.me && self.is_booted() => {
                let body = self.own_account(turn.now);
                if planted(Bug::AccountBeforeCommit) {
                    self.send(primary, body.clone(), turn);
                }
                vec![self.after_commit(primary, body)]
            }
            _ => Vec::new(),
        };
        self.commit(transaction, Pending::IntervalStored, then, turn);
        self.retry_at = turn.now + self.config.retry;
    }

    // The store.

    pub(crate) fn ticket(&mut self, pending: Pending) -> Ticket {
        let ticket = Ticket(self.ticket_next);
        self.ticket_next += 1;
        self.tickets.insert(ticket, pending);
        ticket
    }

    /// Asks for a commit of these changes together with all changes of what the PG keeps of itself.
    pub(crate) fn commit(
        &mut self,
        mut transaction: Transaction,
        pending: Pending,
        then: Vec<AfterCommit>,
        turn: &mut Turn<'_>,
    ) {
        self.write_changes(&mut transaction);
        self.commit_alone(transaction, pending, then, turn);
    }

    /// Commits a transaction without this member's pending metadata changes.
    pub(crate) fn commit_alone(
        &mut self,
        mut transaction: Transaction,
        pending: Pending,
        then: Vec<AfterCommit>,
        turn: &mut Turn<'_>,
    ) {
        boundary::store_transaction(self.me.shard, &mut transaction);
        let ticket = self.ticket(pending);
        turn.act(Action::Commit { ticket, transaction, then });
    }

    fn write_changes(&mut self, transaction: &mut Transaction) {
        if self.info_changed {
            self.info_changed = false;
            self.info.last_update = self.log.head();
            self.info.log_tail = self.log.tail();
            self.info.last_complete = self.missing.complete_to(&self.log);
            self.changes.put_info(&self.info);
        }
        self.changes.write_into(self.pg, transaction);
    }

    pub(crate) fn read(&mut self, reads: Vec<StoreRead>, pending: Pending, turn: &mut Turn<'_>) {
        self.read_and_call(reads, None, pending, turn);
    }

    /// Asks for what an operation must look at: the store's answers, and its class methods run beside the object.
    pub(crate) fn read_and_call(
        &mut self,
        mut reads: Vec<StoreRead>,
        calls: Option<Box<ClassCalls>>,
        pending: Pending,
        turn: &mut Turn<'_>,
    ) {
        boundary::store_reads(self.me.shard, &mut reads);
        let ticket = self.ticket(pending);
        turn.act(match calls {
            Some(calls) => Action::Call { ticket, reads, calls },
            None => Action::Read { ticket, reads },
        });
    }

    fn handle_committed(&mut self, ticket: Ticket, turn: &mut Turn<'_>) {
        let Some(pending) = self.tickets.remove(&ticket) else { return };
        match pending {
            Pending::IntervalStored => self.peering.interval_stored = true,
            Pending::Activation => self.note_own_activation(),
            Pending::Logged(version) => self.note_own_commit(version, turn),
            Pending::PulledPart(object) => self.continue_pull(&object, turn),
            Pending::Pulled(object, version) => {
                self.recovery.settling.remove(&object);
                self.note_own_commit(version, turn);
                self.pump(&object, turn);
            }
            Pending::RemovalBatch => self.continue_removal(turn),
            Pending::RemovalLast => turn.act(Action::Removed),
            Pending::WriteLoad(_)
            | Pending::ReadLoad(_)
            | Pending::ListLoad(_)
            | Pending::PushLoad(..)
            | Pending::PullLoad(_)
            | Pending::Load(_)
            | Pending::ShardVersion(..)
            | Pending::ShardRange(..)
            | Pending::ScanList(_)
            | Pending::ScanMeta(_)
            | Pending::RevertLoad(_)
            | Pending::SnapshotFind(_)
            | Pending::SnapshotList(_)
            | Pending::CandidateLoad(_)
            | Pending::Copy(_)
            | Pending::TrimLook
            | Pending::SurveyList(_)
            | Pending::SurveyMeta(_)
            | Pending::ScrubList(_)
            | Pending::ScrubDigest(_)
            | Pending::RemovalList => unreachable!("a ticket of a question is answered by `ReadDone`"),
        }
    }

    fn handle_read_done(
        &mut self,
        ticket: Ticket,
        mut results: Vec<Result<types::StoreReadResult>>,
        outcomes: CallOutcomes,
        turn: &mut Turn<'_>,
    ) {
        let Some(pending) = self.tickets.remove(&ticket) else { return };
        boundary::plain_results(self.me.shard, &mut results);
        self.continue_pending(pending, results, outcomes, turn);
    }

    /// Gives the results of reads to the work that waits for them.
    pub(crate) fn continue_pending(
        &mut self,
        pending: Pending,
        results: Vec<Result<types::StoreReadResult>>,
        outcomes: CallOutcomes,
        turn: &mut Turn<'_>,
    ) {
        match pending {
            Pending::WriteLoad(object) => self.continue_write(&object, results, outcomes, turn),
            Pending::ReadLoad(arrival) => self.continue_read(arrival, results, outcomes, turn),
            Pending::ListLoad(arrival) => self.continue_list(arrival, results, turn),
            Pending::PushLoad(object, target) => self.continue_push(&object, target, results, turn),
            Pending::PullLoad(request) => self.answer_pull(*request, results, turn),
            Pending::Load(number) => self.continue_load(number, results, outcomes, turn),
            Pending::ShardVersion(to, read) => self.check_shard_version(to, *read, results, turn),
            Pending::ShardRange(to, read) => self.finish_shard_read(to, &read, results, turn),
            Pending::ScanList(owner) => self.continue_scan(owner, results, turn),
            Pending::ScanMeta(owner) => self.finish_scan(owner, results, turn),
            Pending::RemovalList => self.remove_listed(results, turn),
            Pending::SnapshotFind(arrival) => self.continue_find(arrival, results, turn),
            Pending::SnapshotList(arrival) => self.continue_snapshot_list(arrival, results, turn),
            Pending::CandidateLoad(object) => self.continue_candidates(&object, results, turn),
            Pending::TrimLook => self.continue_trim(results, turn),
            Pending::SurveyList(number) => self.continue_survey(number, results, turn),
            Pending::SurveyMeta(number) => self.finish_survey_page(number, results, turn),
            Pending::RevertLoad(arrival) => self.continue_revert(arrival, results, turn),
            Pending::ScrubList(number) => self.continue_chunk_listing(number, results, turn.now),
            Pending::ScrubDigest(number) => self.continue_digests(number, results, turn),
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

    // Time.

    fn handle_tick(&mut self, turn: &mut Turn<'_>) {
        if self.removal.is_some() {
            return;
        }
        self.renew_leases(turn);
        self.tick_watches(turn);
        self.expire_scrub_place(turn);
        if turn.now < self.retry_at {
            return;
        }
        if self.is_primary() {
            self.retry_at = turn.now.next_beat(self.config.retry);
            self.retry(turn);
        } else {
            self.retry_at = turn.now.next_beat(self.config.stray_announcement);
            if self.peering.is_replica() {
                self.repeat_grant(turn);
            } else {
                self.announce(turn);
            }
        }
    }

    /// Everything that may have become possible, and the commit of what has changed.
    pub(crate) fn finish_event(&mut self, turn: &mut Turn<'_>) {
        if self.removal.is_none() {
            self.progress(turn);
            self.commit_changes(turn);
        }
        self.routine_until = self.has_only_routine().then(|| self.own_deadline());
        self.check();
    }

    fn commit_changes(&mut self, turn: &mut Turn<'_>) {
        if self.info_changed || !self.changes.is_empty() {
            let version = self.log.head();
            self.commit(Transaction::new(), Pending::Logged(version), Vec::new(), turn);
        }
    }

    fn check(&self) {
        if self.config.checks == Checks::EveryEvent {
            self.assert_invariants();
        }
    }

    fn progress(&mut self, turn: &mut Turn<'_>) {
        if !self.is_primary() {
            return;
        }
        self.progress_peering(turn);
        if self.peering.stage.is_serving() {
            self.progress_recovery(turn);
            self.progress_clean(turn);
            self.progress_scrub(turn);
            self.progress_survey(turn);
            self.progress_trim(turn);
            self.progress_merge(turn);
        }
    }

    // Shared small questions.

    /// The range of objects that belong to the PG.
    pub fn range(&self) -> PgRange {
        self.interval.range
    }

    /// Whether the copy here is, or can become by its log, whole.
    pub(crate) fn is_past_cursor(&self, object: &ObjectId) -> bool {
        self.info.backfill == Cursor::End || self.info.backfill.is_past(object)
    }

    pub(crate) fn others_acting(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.interval.acting_peers().filter(|osd| *osd != self.me)
    }

    /// Those of the up set that do not act: they are filled by scanning.
    pub(crate) fn backfill_targets(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.interval.up_peers().filter(|osd| *osd != self.me && !self.interval.is_acting(*osd))
    }

    /// Everyone who must commit a write besides the primary.
    pub(crate) fn members(&self) -> impl Iterator<Item = PeerId> + '_ {
        self.interval.members.iter().copied().filter(|osd| *osd != self.me)
    }

    /// The same as a list of its own.
    pub(crate) fn write_members(&self) -> Vec<PeerId> {
        self.members().collect()
    }
}

/// Removes objects, in object order.
pub(crate) fn remove_ops(objects: impl IntoIterator<Item = ObjectId>) -> Transaction {
    Transaction::of(objects.into_iter().map(|object| StoreOp::Remove { object }).collect())
}
