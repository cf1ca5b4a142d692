//! Agreement among the monitors, as the rest of the monitor sees it.
//!
//! Owns: the interface. The library behind it (openraft, docs/decisions) is known to the modules below only, so that
//! it can be replaced, and so that tests can stand in for it.

mod alone;
mod database;
mod elections;
mod encoding;
mod first_election;
mod handover;
mod key_values;
mod log_store;
mod messages;
mod network;
mod raft;
mod replicator;
mod snapshot_transfer;
mod stall;
mod state_machine;
mod sync_mark;
mod wal_check;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use bytes::Bytes;
use mon_state::{Applied, Members, MembershipStep, Vitals};
use tokio::sync::watch;
use types::{MonId, Result};

pub(crate) use alone::Alone;
pub(crate) use log_store::create_store;
pub(crate) use raft::{RaftConsensus, RaftSettings, open_store};
pub(crate) use state_machine::{Salvaged, SharedState, plant, salvage};
pub(crate) use sync_mark::SYNC_MARK_FILE;
// The simulation stands where the disk is, and looks at every entry as it takes effect.
#[cfg(test)]
pub(crate) use {
    key_values::{Change, Durability, Family, KeyValues, Look},
    log_store::LogStore,
    raft::{LogId, StoredMembership, Types},
    state_machine::{Observer, StateMachine},
};

/// Who leads, as far as this monitor knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    /// The leader; none during an election, or when this monitor leads but has lost its quorum.
    pub leader: Option<MonId>,
    /// The term; leaders of different terms are different leaders.
    pub term: u64,
    /// This monitor's consensus ended for good, because its disk failed or it differs from the others.
    pub has_stopped: bool,
}

/// The voting members as one monitor sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Voters {
    pub all: BTreeSet<MonId>,
    /// The voters that have not replied to this monitor recently. Meaningful for a leader or a candidate only.
    pub silent: BTreeSet<MonId>,
}

/// Agreement: entries become part of one order that every monitor follows.
#[async_trait::async_trait]
pub(crate) trait Consensus: Send + Sync + 'static {
    /// Has an entry agreed on and applied here. An error of kind `Retry` leaves open whether it will be.
    async fn propose(&self, entry: Bytes) -> Result<Applied>;

    /// Returns when a quorum has confirmed, after the call, that this monitor leads, and everything agreed on before
    /// the call is applied here.
    async fn read_index(&self) -> Result<()>;

    /// Returns when a quorum has confirmed, after the call, that this monitor leads in `term`. It waits for the replies
    /// to the next heartbeat, and so normally sends nothing of its own.
    async fn await_heartbeat(&self, term: u64) -> Result<()>;

    /// Who leads, now and later.
    fn standing(&self) -> watch::Receiver<Standing>;

    /// The members as this leader sees them; nobody when it does not lead.
    fn members(&self) -> Members;

    /// The voters, for explaining why there is no quorum.
    fn voters(&self) -> Voters;

    /// Resolves when the leader reports that this monitor no longer has entries that it acknowledged.
    async fn lost_entries(&self);

    /// Takes a step towards another membership. An error leaves open whether it was taken.
    async fn change_members(&self, step: MembershipStep) -> Result<()>;

    /// What the members that answer say of their hosts, this one included. Once a majority has replied, the others have
    /// `grace` to reply.
    async fn vitals(&self, grace: Duration) -> BTreeMap<MonId, Vitals>;

    /// Whether the leader says that this one was taken out. Who was does not hear of it by itself, and may not know who leads.
    /// Besides those that this one knows, these are asked.
    async fn is_dismissed(&self, also: &BTreeMap<MonId, SocketAddr>) -> bool;

    /// Whether anybody ever told this monitor who the members are.
    fn knows_members(&self) -> bool;

    /// Whether this monitor is no member by its own log, which may be the only one that says so.
    fn has_left(&self) -> bool;

    /// The address of a member: the one that it has reported recently, or else the one in the membership.
    fn address_of(&self, member: MonId) -> Option<SocketAddr>;

    /// Answers another monitor's words.
    async fn hear(&self, method: &str, body: Bytes) -> Result<Bytes>;

    /// Stops taking part.
    async fn stop(&self);
}

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod slow_link_tests;
#[cfg(test)]
mod tests;
