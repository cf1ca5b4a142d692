//! Read-only access to a PG for the OSD and for the simulator's checkers (decision 0059), and the invariant checks.

use std::{
    fmt::{self, Debug, Write},
    time::Duration,
};

use types::{
    Epoch, LogVersion, ObjectId, OsdId, PgId, PgRange, RequestId, ShardId, ShardedPgId, Time, simulation::Visit,
};
use wire::PgInfo;

use super::Pg;
use crate::{
    Background, Digester, Event, OperationView, ShardCounters, WorkClass, erasure::Erasure, lease::ReadLease,
    outbox::Pending, peering::Stage,
};

/// The most maps that a clean PG keeps. The import of an exported replica needs all maps since the export.
const CLEAN_EPOCHS_KEPT: u32 = 500;

impl Pg {
    /// Whether this member is the primary in the newest map.
    pub fn is_primary(&self) -> bool {
        self.view.is_primary()
    }

    /// Whether this member is the primary and has not finished peering.
    pub fn is_peering(&self) -> bool {
        !self.peering.stage().is_serving() && self.is_primary() && !self.peering.is_deferred()
    }

    /// The OSDs without which this primary cannot peer.
    pub fn blocked_by(&self) -> impl Iterator<Item = OsdId> + '_ {
        self.peering.blocked_by().iter().copied().filter(|_| self.is_primary())
    }

    /// The PG together with this member's shard.
    pub fn sharded_id(&self) -> ShardedPgId {
        self.view.sharded_id()
    }

    /// The range of objects that belong to the PG.
    pub fn range(&self) -> PgRange {
        self.view.range()
    }

    /// For digests of what this member stores.
    pub fn digester(&self) -> Digester {
        self.backend.digester(self.view.me.shard)
    }

    /// The counters of an erasure-coded PG; `None` in a replicated pool.
    pub fn shard_counters(&self) -> Option<ShardCounters> {
        self.backend.erasure().map(Erasure::counters)
    }

    /// An estimate of the bytes that remain to be recovered or backfilled.
    pub fn left_bytes(&self) -> u64 {
        self.availability().left_bytes()
    }

    /// The client operations without a reply, each with what it waits for.
    pub fn operations(&self) -> Vec<OperationView> {
        let notifies = self.watches.open_notifies().map(|open| open.view("waiting for watchers".to_owned()));
        self.writes.operations(self.availability()).into_iter().chain(notifies).collect()
    }

    /// How many client operations have waited for this long. Notifies do not count.
    pub fn count_waiting(&self, now: Time, for_at_least: Duration) -> usize {
        self.writes.count_waiting(now, for_at_least)
    }

    /// When the primary's read lease expires.
    pub fn leased_until(&self) -> Time {
        self.read_lease().until()
    }

    fn read_lease(&self) -> ReadLease<'_> {
        ReadLease::new(&self.view, &self.peers, &self.peering)
    }

    /// Which PG this is.
    pub fn id(&self) -> PgId {
        self.view.pg
    }

    /// The newest map that the group has heard of.
    pub fn epoch(&self) -> Epoch {
        self.view.map.epoch()
    }

    /// First epoch of the present interval, as far as this member knows.
    pub fn interval(&self) -> Epoch {
        self.view.interval.since
    }

    /// The member's PG info.
    pub fn info(&self) -> &PgInfo {
        self.meta.info()
    }

    /// The acting set, by this member's map.
    pub fn acting(&self) -> impl Iterator<Item = OsdId> + '_ {
        self.view.interval.acting_peers().map(|peer| peer.osd)
    }

    /// The acting set with the shard that each OSD holds.
    pub fn acting_shards(&self) -> impl Iterator<Item = (OsdId, ShardId)> + '_ {
        self.view.interval.acting_peers().map(|peer| (peer.osd, peer.shard))
    }

    /// The shard that this member holds; [`ShardId::WHOLE`] in replicated pools.
    pub fn shard(&self) -> ShardId {
        self.view.me.shard
    }

    /// The OSDs of the other members that commit this PG's writes.
    pub fn other_osds(&self) -> impl Iterator<Item = OsdId> + '_ {
        self.view.members().map(|peer| peer.osd)
    }

    /// As primary: the version up to which every member has committed.
    pub fn committed_to(&self) -> LogVersion {
        self.writes.committed_to()
    }

    /// The oldest map that this member may need after a restart, or that a peer may need for its history.
    pub fn lowest_needed_epoch(&self) -> Epoch {
        let history = &self.meta.info().history;
        let mut clean = history.last_epoch_clean.max(history.epoch_created);
        // The history records only the epoch in which the interval became clean.
        if history.last_epoch_clean >= self.view.interval.since {
            clean = clean.max(Epoch(self.view.map.epoch().0.saturating_sub(CLEAN_EPOCHS_KEPT)));
        }
        self.meta.epoch_stored().min(clean)
    }

    /// Whether this primary has finished peering without knowing the past intervals.
    pub fn has_peered_across_map_gap(&self) -> bool {
        self.peering.has_map_gap() && self.peering.stage().is_serving()
    }

    /// Whether the copy is being removed.
    pub fn is_being_removed(&self) -> bool {
        self.removal.is_some()
    }

    /// The background work of the primary. Other members report none.
    pub fn background(&self) -> Background {
        if self.routine_until.is_some() || !self.view.is_primary() {
            Background::default()
        } else {
            self.background_work()
        }
    }

    pub(super) fn background_work(&self) -> Background {
        let mut running = [0; WorkClass::ALL.len()];
        let copies = self.recovery.in_flight();
        // While objects are missing here nothing is scanned; afterwards nothing else is copied in a scan.
        let copying = if self.recovery.backfill_count() == 0 { WorkClass::Recovery } else { WorkClass::Backfill };
        running[copying as usize] = u32::try_from(copies).unwrap_or(u32::MAX);
        running[WorkClass::Scrub as usize] = u32::from(self.scrub.is_chunk_open());
        let trims = self.trim.is_busy(self.writes.committed_to()) || self.rescan.is_reading();
        running[WorkClass::Trim as usize] = u32::from(trims);
        Background { running, wanted: self.out.permits.wanted() }
    }

    /// Whether this member considers itself the primary with a valid read lease at this local time.
    pub fn serves_reads(&self, now: Time) -> bool {
        self.view.is_primary() && self.read_lease().is_valid(now)
    }

    /// Whether a retry of this request would get its original reply.
    pub fn remembers(&self, request: RequestId) -> bool {
        self.meta.known_outcome(request).is_some()
    }

    /// Whether a retry of this request is refused, because the PG has dropped results of its client around it.
    pub fn has_forgotten(&self, request: RequestId) -> bool {
        self.meta.remembered().is_in_gap(request)
    }

    /// Whether the object is in this member's missing set.
    pub fn is_missing(&self, object: &ObjectId) -> bool {
        self.meta.missing().contains(object)
    }

    /// The state that peer messages can change, as text. The simulator checks that stale messages leave it alone.
    pub fn hearsay(&self) -> String {
        let told = |(osd, peer): (_, &crate::peer::Peer)| {
            let granted_until = peer.granted_until.as_nanoseconds();
            format!("{osd}: {:?} {} {} {granted_until}", peer.info, peer.activated, peer.committed)
        };
        let told: Vec<String> = self.peers.iter().map(told).collect();
        // A replica's log changes only through messages.
        let log = (!self.view.is_primary()).then(|| (self.meta.log().head(), self.meta.info().last_epoch_started));
        format!("{told:?} {log:?} {}", self.removal.is_some())
    }

    /// Where the machine stands, in a word.
    pub fn state_name(&self) -> &'static str {
        if self.removal.is_some() {
            return "Removing";
        }
        match self.peering.stage() {
            Stage::Waiting => "Waiting",
            Stage::Replica => "Replica",
            Stage::GetInfo => "GetInfo",
            Stage::Down => "Down",
            Stage::Incomplete => "Incomplete",
            Stage::Diverged => "Diverged",
            Stage::WaitActing => "WaitActing",
            Stage::GetLog => "GetLog",
            Stage::WaitProof => "WaitProof",
            Stage::Activating => "Activating",
            Stage::Active if self.peering.was_clean() => "Clean",
            Stage::Active => "Active",
            Stage::Peered => "Peered",
        }
    }

    /// All that [`Pg::state_name`] may say.
    pub const STATE_NAMES: [&'static str; 14] = [
        "Waiting",
        "Replica",
        "GetInfo",
        "Down",
        "Incomplete",
        "Diverged",
        "WaitActing",
        "GetLog",
        "WaitProof",
        "Activating",
        "Active",
        "Clean",
        "Peered",
        "Removing",
    ];

    pub(super) fn visit_of(&self, event: &Event) -> Visit {
        let event = match event {
            Event::Committed(ticket) | Event::ReadDone { ticket, .. } | Event::Called { ticket, .. } => {
                self.out.tickets().get(*ticket).map_or_else(|| "AnswerOfThePast".to_owned(), first_word)
            }
            Event::Peer { message, .. } => first_word(&message.body),
            Event::ClientOp { op, .. } if op.is_write() => "ClientWrite".to_owned(),
            Event::ClientOp { .. } => "ClientRead".to_owned(),
            other => first_word(other),
        };
        Visit { whose: format!("osd.{} {}", self.view.me, self.view.pg), state: self.state_name(), event }
    }

    /// Panics when something does not hold that must. Called after every event under [`crate::Checks::EveryEvent`].
    pub fn assert_invariants(&self) {
        if self.removal.is_some() {
            let is_writing = self.writes.objects_in_flight().next().is_some()
                || matches!(self.out.tickets().first(), Some((_, Pending::Logged(_))));
            assert!(
                self.peers.is_empty() && !is_writing,
                "removal.final: a replica that is being removed still serves"
            );
            return;
        }
        self.meta.log().assert_invariants();
        self.meta.remembered().assert_invariants(self.view.config.requests_remembered_max);
        self.meta.assert_info();
        if let Some(erasure) = self.backend.erasure() {
            erasure.assert_undo(&self.meta);
        }
        self.peering.assert_roles(&self.view, &self.meta, &self.peers);
        self.writes.assert_writes(&self.view, self.peering.stage(), &self.meta, &self.peers);
        self.availability().assert_recovery();
        self.watches.assert_invariants();
        self.scrub.assert_scrub(&self.view, self.peering.stage(), &self.writes);
        self.assert_routine();
    }

    fn assert_routine(&self) {
        if let Some(until) = self.routine_until {
            assert!(self.has_only_routine(), "routine.only: an event that counts as routine has made other work");
            assert_eq!(
                until,
                self.own_deadline(),
                "routine.only: an event that counts as routine has moved a deadline"
            );
        }
    }
}

/// The name of a variant, so that no list of them must be kept.
fn first_word(value: &impl Debug) -> String {
    let mut word = Word(String::new());
    // The writer says that it is full once the word has ended.
    let _full = write!(word, "{value:?}");
    word.0
}

struct Word(String);

impl Write for Word {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = text.find(|letter: char| !letter.is_ascii_alphanumeric());
        self.0.push_str(&text[..end.unwrap_or(text.len())]);
        if end.is_some() { Err(fmt::Error) } else { Ok(()) }
    }
}
