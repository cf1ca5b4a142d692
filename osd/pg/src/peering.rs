//! Peering: the members of a new interval agree on one log before the PG serves.
//!
//! ```text
//! primary:  GetInfo -> (Down | Incomplete | WaitActing) -> GetLog -> WaitProof -> Activating -> Active | Peered
//! others:   Waiting -> Replica
//! ```
//! Owns: the stage of the interval and the open queries. Does not know: how writes and recovery work.
//!
//! Invariants
//! 1. Only the primary leaves `GetInfo`, and only with its own beginning of the interval on disk.
//! 2. `Activating` is reached only when the map proves `up_thru >= since`, when reads by earlier primaries have ended, and
//!    when a member of every past interval that may have written has replied, or a complete replica that was activated
//!    after it. Where those intervals are unknown, every OSD that may have been in one has replied.
//! 3. `Active` is reached only when every member that commits writes has the authoritative log on disk.

mod activate;
mod authority;
mod clean;
mod get_info;
mod get_log;
mod map_gap;
mod proof;
mod replica;
mod resend;
mod rollback;
mod rollback_evidence;
mod shards;

use std::collections::{BTreeMap, BTreeSet};

use types::{Cursor, Epoch, OsdId, Time};

use crate::{
    PeerId,
    backend::Backend,
    lease::Leases,
    metadata::Metadata,
    outbox::{FollowUp, Outbox},
    peer::Peers,
    view::View,
};
pub use authority::{Choice, choose as choose_among_replicas};
pub(crate) use get_info::absent_info;
pub(crate) use rollback_evidence::RollbackEvidence;
pub use shards::choose as choose_among_shards;

/// Where a member stands in the present interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Stage {
    /// Not the primary, and not told to serve: a stray, a member before its activation, or not booted yet.
    #[default]
    Waiting,
    /// Serves under the primary.
    Replica,
    /// Primary: queries every OSD that may have a replica.
    GetInfo,
    /// Primary: all members of a past interval that may have written are down, or the past is unknown.
    Down,
    /// Primary: no peer that replied has a complete replica of the newest history.
    Incomplete,
    /// Primary: a member has acknowledged writes that the authoritative log lacks. The operator must choose.
    Diverged,
    /// Primary: waits for the map that lets another set serve.
    WaitActing,
    /// Primary: waits for the authoritative log.
    GetLog,
    /// Primary: waits for the map's proof that it may serve, and for the end of earlier leases.
    WaitProof,
    /// Primary: waits until every member has the authoritative log on disk.
    Activating,
    /// Primary: serves.
    Active,
    /// Primary: has fewer members than writes need; makes copies only.
    Peered,
}

impl Stage {
    /// Whether the members agree and copies can be made.
    pub fn is_serving(self) -> bool {
        matches!(self, Self::Active | Self::Peered)
    }
}

/// What is known and awaited in the present interval.
#[derive(Debug, Default)]
pub struct Peering {
    /// Where this member stands.
    stage: Stage,
    /// Whether the interval's beginning is on disk here.
    interval_stored: bool,
    /// Primary: the peers that were queried for their PG info, and when.
    queried: BTreeMap<PeerId, Time>,
    /// Primary: OSDs whose return would unblock.
    blocked_by: BTreeSet<OsdId>,
    /// Primary: whether all OSDs are queried, because no peer knows the past intervals.
    has_map_gap: bool,
    /// Primary: whether the activation waits only for the first client request (`rollback.rs`).
    is_deferred: bool,
    /// Primary: the acting set that is wished for.
    acting_wanted: Option<Vec<OsdId>>,
    /// Primary: whose log is asked for, and when.
    log_from: Option<(PeerId, Time)>,
    /// Primary: when reads by earlier primaries have ended.
    readable_after: Option<Time>,
    /// Primary: whether its own activation is on disk. Others: the same.
    activation_stored: bool,
    /// Others: the activation that was carried out, by its epoch.
    activated_in: Option<Epoch>,
    /// Primary: whether the monitors were told that the PG exists.
    created_said: bool,
    /// Whether the interval has been found clean.
    clean: bool,
}

impl Peering {
    /// Whether this member serves under a primary.
    pub fn is_replica(&self) -> bool {
        self.stage == Stage::Replica
    }

    /// Whether this member is a replica whose activation is durable.
    pub fn is_activated_replica(&self) -> bool {
        self.is_replica() && self.activation_stored
    }

    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// Whether the PG has been clean in this interval. A scrub or a read may have found damage since.
    pub fn was_clean(&self) -> bool {
        self.clean
    }

    /// Whether the start of the interval is durable.
    pub fn is_interval_stored(&self) -> bool {
        self.interval_stored
    }

    pub fn note_interval_stored(&mut self) {
        self.interval_stored = true;
    }

    pub fn note_activation_stored(&mut self) {
        self.activation_stored = true;
    }

    /// The peers whose PG info is awaited.
    pub fn queried(&self) -> impl Iterator<Item = &PeerId> {
        self.queried.keys()
    }

    /// The OSDs whose return would let peering continue.
    pub fn blocked_by(&self) -> &BTreeSet<OsdId> {
        &self.blocked_by
    }

    /// Whether the PG is ready, and activates with the first client request.
    pub fn is_deferred(&self) -> bool {
        self.is_deferred && self.stage == Stage::WaitProof
    }

    pub fn has_map_gap(&self) -> bool {
        self.has_map_gap
    }

    /// When the leases of earlier primaries expire, if peering waits only for that.
    pub fn deadline(&self, view: &View) -> Time {
        let waits = self.stage == Stage::WaitProof && view.is_proven() && !self.is_deferred;
        self.readable_after.filter(|_| waits).unwrap_or(Time::FAR_FUTURE)
    }

    /// What the PG waits for, in a sentence.
    pub(crate) fn stage_sentence(&self, view: &View) -> String {
        let osds = |osds: Vec<&OsdId>| {
            let names: Vec<String> = osds.iter().map(|osd| format!("osd.{osd}")).collect();
            names.join(", ")
        };
        match self.stage {
            Stage::Waiting | Stage::Replica => "this OSD is not the primary".to_owned(),
            Stage::GetInfo => {
                format!("waiting for PG info from {}", osds(self.queried.keys().map(|peer| &peer.osd).collect()))
            }
            Stage::Down if self.blocked_by.is_empty() => {
                "no running OSD knows the past intervals of this placement group".to_owned()
            }
            Stage::Down if self.has_map_gap => format!(
                "the maps since the last activation are gone, so newer writes may exist on {}: start all of them, or \
                 give up those writes with `ika osd lost ID`",
                osds(self.blocked_by.iter().collect())
            ),
            Stage::Down => format!(
                "writes may exist only on {}: start one of them, or mark them lost",
                osds(self.blocked_by.iter().collect())
            ),
            Stage::Incomplete if view.interval.shards.is_some() => {
                "the running OSDs have too few complete shards with the newest history".to_owned()
            }
            Stage::Incomplete => "no running OSD has a complete replica with the newest history".to_owned(),
            Stage::Diverged => format!(
                "the newest history lacks acknowledged writes of {}, as after another disk has returned from an older \
                 copy or was marked lost: stop the OSDs of one side, and give it up with `ika osd lost ID`",
                osds(self.blocked_by.iter().collect())
            ),
            Stage::WaitProof if self.is_deferred => {
                "ready; activates with the first client request, or when another replica returns".to_owned()
            }
            Stage::WaitActing => "waiting for a map with the new acting set".to_owned(),
            Stage::GetLog => "waiting for the authoritative log".to_owned(),
            Stage::WaitProof => "waiting for up_thru and for the previous primary's read lease to expire".to_owned(),
            Stage::Activating => "waiting for every acting OSD to commit the log".to_owned(),
            Stage::Active if view.interval.is_read_only() => {
                "serves reads; writes wait because the acting set is smaller than min_size".to_owned()
            }
            Stage::Active => "serves".to_owned(),
            Stage::Peered => "the acting set is smaller than min_size".to_owned(),
        }
    }

    /// Invariant 2 of `pg.rs`.
    pub(crate) fn assert_roles(&self, view: &View, meta: &Metadata, peers: &Peers) {
        let stage = self.stage;
        if view.is_primary() {
            assert!(stage != Stage::Replica, "role.primary: the primary is not a replica of itself");
        } else {
            assert!(stage <= Stage::Replica, "role.member: only the primary is in stage {stage:?}");
        }
        if stage >= Stage::Activating {
            assert!(self.interval_stored, "peering.stored: the interval's beginning is on disk");
            assert!(meta.info().backfill == Cursor::End, "peering.whole: a primary's copy is whole");
            let state = view.map.osds.get(&view.me.osd);
            let proven = state.is_some_and(|state| state.up_thru >= view.interval.since);
            assert!(proven, "peering.proven: the map proves that the primary may serve");
        }
        if stage == Stage::Active {
            assert!(view.interval.may_serve(), "peering.enough: {:?} act", view.interval.acting);
            assert!(!view.is_creating(), "peering.created: the map says that the PG exists");
        }
        if stage.is_serving() {
            for osd in view.write_members() {
                let activated = peers.get(&osd).is_some_and(|peer| peer.activated);
                assert!(activated, "peering.activated: osd.{osd} has the authoritative log on disk");
            }
        }
    }
}

/// Peering, with the context that it needs.
pub(crate) struct PeeringHandler<'a> {
    pub peering: &'a mut Peering,
    pub evidence: &'a mut RollbackEvidence,
    pub view: &'a View,
    pub leases: &'a Leases,
    pub has_waiting_clients: bool,
    pub meta: &'a mut Metadata,
    pub peers: &'a mut Peers,
    pub backend: &'a mut Backend,
    pub out: &'a mut Outbox,
}

impl PeeringHandler<'_> {
    /// Goes through the stages as far as what is known allows.
    pub(crate) fn progress_peering(&mut self) {
        if self.peering.stage == Stage::Waiting {
            self.peering.stage = Stage::GetInfo;
        }
        loop {
            let before = self.peering.stage;
            match before {
                // The log comes by message, the last two by nothing but a new interval.
                Stage::Waiting | Stage::Replica | Stage::Diverged | Stage::GetLog | Stage::Active | Stage::Peered => {}
                Stage::GetInfo | Stage::Down | Stage::Incomplete | Stage::WaitActing => self.progress_get_info(),
                Stage::WaitProof => self.progress_proof(),
                Stage::Activating => self.progress_activating(),
            }
            if self.peering.stage == before {
                return;
            }
            tracing::debug!(pg = %self.view.pg, ?before, now = ?self.peering.stage, "peering goes on");
        }
    }

    /// A map that keeps the sets may still mark a known peer down, or bring one back.
    pub(crate) fn note_map_of_same_interval(&mut self) {
        let map = self.view.map.clone();
        let is_member = |osd: PeerId| self.view.interval.is_member(osd);
        let gone: Vec<PeerId> =
            self.peers.keys().copied().filter(|osd| !is_member(*osd) && !map.is_up(osd.osd)).collect();
        for osd in gone {
            if self.peering.stage == Stage::Diverged {
                // This stray may have been one side of the conflict.
                self.peering.stage = Stage::GetInfo;
            }
            self.peers.remove(&osd);
            self.out.follow_up(FollowUp::PeerChanged(osd));
        }
        self.peering.queried.retain(|osd, _| map.is_up(osd.osd));
        if let Some((from, _)) = self.peering.log_from
            && !self.view.map.is_up(from.osd)
        {
            self.peering.log_from = None;
            self.peering.stage = Stage::GetInfo;
        }
        if self.peering.stage == Stage::WaitProof && self.has_past_member_returned() {
            self.peering.stage = Stage::GetInfo;
        }
        // The proof that an earlier primary is dead may follow the map that marked it down. It ends the wait for its
        // lease.
        if self.peering.stage == Stage::WaitProof {
            self.begin_proof();
        }
        // A flag or a quota may have let operations wait.
        self.out.follow_up(FollowUp::ResumeAll);
    }
}
