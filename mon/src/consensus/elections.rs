//! Keeps a working leader in office while disks or CPUs are slow (decision 0563).
//!
//! Owns: the pre-vote, which decides whether the library may start an election, and the leader's keepalives. Does not
//! know: terms and votes. The library still decides those, so a mistake here costs time and nothing else.
//!
//! Invariants
//! 1. A monitor starts an election only after a majority of the voters has replied that it has no leader either.
//! 2. Keepalives stand in for heartbeats for at most [`KEEPALIVES_MAX`], so a leader whose disk hangs is replaced.
//! 3. A leader that lacks acknowledgements stops serving only after it has called the voters and no majority follows it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, task::JoinSet, time::Instant};
use types::MonId;

use super::{
    Standing,
    first_election::{Claim, FirstElection, Prospect},
    network::{Connection, Network},
    raft::{QUORUM_LOST_AFTER, Raft, StoredMembership, Vote, wait_while_alone},
};

/// The method that carries a [`Keepalive`], and returns whether the receiver follows it. The number is the version of
/// the format.
pub(super) const KEEPALIVE: &str = "keepalive.1";

const PRE_VOTE_INTERVAL: Duration = Duration::from_millis(100);
/// A monitor replies to a pre-vote or a keepalive from memory.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// Keepalives begin when no majority has replied to an append for four heartbeat intervals.
const KEEPALIVES_AFTER: Duration = Duration::from_secs(1);
/// Followers wait 3 s longer, so the syncs between two acknowledgements may take about 8 s together.
const KEEPALIVES_MAX: Duration = Duration::from_secs(5);

/// A leader's call to a voter while acknowledgements are missing.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Keepalive {
    pub vote: Vote,
    /// Whether it stands in for a heartbeat. Otherwise it only asks whether the leader's appends still arrive.
    pub renews: bool,
}

/// Whether these monitors are a majority of the voters, of both sets during a change of membership.
pub(super) fn is_majority(membership: &StoredMembership, monitors: &BTreeSet<u64>) -> bool {
    let voter_sets = membership.membership().get_joint_config();
    voter_sets.iter().all(|voters| voters.intersection(monitors).count() * 2 > voters.len())
}

/// Whether a voter follows this leader. Sends a keepalive in each interval until the first reply or [`REPLY_TIMEOUT`],
/// so that one late message neither starves the voter nor counts as its refusal.
async fn follows(connection: Connection, vote: Vote, renews_until: Instant) -> bool {
    let connection = &connection;
    let delays = (0..).map(|number| KEEPALIVE_INTERVAL * number).take_while(|delay| *delay < REPLY_TIMEOUT);
    let call = |delay: Duration| async move {
        platform::pause(delay).await;
        let keepalive = Keepalive { vote, renews: Instant::now() <= renews_until };
        connection.call::<_, bool>(KEEPALIVE, &keepalive, REPLY_TIMEOUT - delay).await
    };
    let calls: Vec<_> = delays.map(call).map(Box::pin).collect();
    matches!(futures::future::select_all(calls).await.0, Ok(true))
}

/// The task that controls elections.
pub(super) struct Elections {
    pub id: MonId,
    pub raft: Raft,
    pub network: Network,
    pub first_election: Arc<FirstElection>,
    pub standing: watch::Receiver<Standing>,
    /// Whether this monitor's disk is too slow for it to stand for election.
    pub abstains: watch::Receiver<bool>,
}

impl Elections {
    /// Runs until it is aborted.
    pub async fn run(self) {
        tokio::join!(self.gate_elections(), self.send_keepalives());
    }

    async fn gate_elections(&self) {
        let mut standing = self.standing.clone();
        while standing.wait_for(|known| known.leader.is_none()).await.is_ok() {
            let abstains = *self.abstains.borrow();
            let may_stand = self.first_election.is_over() && !abstains && self.wins_pre_vote().await;
            self.raft.runtime_config().elect(may_stand);
            platform::pause(PRE_VOTE_INTERVAL).await;
            if standing.borrow().leader.is_some() {
                self.raft.runtime_config().elect(false);
            }
        }
    }

    async fn wins_pre_vote(&self) -> bool {
        // The smallest claim does not make a starting monitor wait for this one.
        let claim = Claim { last: None, member: self.id.0 };
        self.majority_agrees(|connection| async move {
            // Monitors of every release know this method.
            connection.prospect(claim, REPLY_TIMEOUT).await.is_ok_and(|prospect| prospect != Prospect::Led)
        })
        .await
    }

    /// The library sends no heartbeat while the leader syncs its log, and a follower replies to none while it does.
    async fn send_keepalives(&self) {
        let contacts = &self.network.contacts;
        let mut confirmed_at = Instant::now();
        loop {
            platform::pause(KEEPALIVE_INTERVAL).await;
            let vote = self.raft.metrics().borrow_watched().vote;
            let leads = self.raft.metrics().borrow_watched().state.is_leader();
            let is_followed = if !leads || self.is_acknowledged() {
                confirmed_at = Instant::now();
                true
            } else if contacts.is_silent_in(vote.leader_id.term) {
                false
            } else {
                let renews_until = confirmed_at + (KEEPALIVES_MAX - KEEPALIVES_AFTER);
                // The appends may have been acknowledged while the keepalives were late.
                self.majority_agrees(|connection| follows(connection, vote, renews_until)).await
                    || self.is_acknowledged()
            };
            let is_lost = !is_followed && confirmed_at.elapsed() + KEEPALIVES_AFTER >= QUORUM_LOST_AFTER;
            contacts.set_majority_lost(is_lost.then_some(vote.leader_id.term));
            if is_followed && wait_while_alone(&self.raft).await {
                confirmed_at = Instant::now();
            }
        }
    }

    /// Whether a majority has recently replied to an append.
    fn is_acknowledged(&self) -> bool {
        let mut acknowledging = self.network.contacts.acknowledged_within(KEEPALIVES_AFTER);
        acknowledging.insert(self.id.0);
        is_majority(&self.membership(), &acknowledging)
    }

    fn membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.raft.metrics().borrow_watched().membership_config)
    }

    /// Calls the other voters. Returns as soon as a majority agrees, counting this monitor; the other calls continue.
    async fn majority_agrees<F>(&self, call: impl Fn(Connection) -> F) -> bool
    where
        F: Future<Output = bool> + Send + 'static,
    {
        let membership = self.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        if !voters.contains(&self.id.0) {
            return false;
        }
        let mut calls = JoinSet::new();
        for (id, node) in membership.membership().nodes().filter(|(id, _)| **id != self.id.0 && voters.contains(*id)) {
            let id = *id;
            let reply = call(self.network.connect(id, node));
            calls.spawn(async move { reply.await.then_some(id) });
        }
        let mut agreeing = BTreeSet::from([self.id.0]);
        while !is_majority(&membership, &agreeing) {
            let Some(joined) = calls.join_next().await else { return false };
            agreeing.extend(joined.ok().flatten());
        }
        calls.detach_all();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::{super::encoding::encode, *};

    #[test]
    fn the_bytes_of_a_keepalive_are_fixed() {
        let keepalive = Keepalive { vote: Vote::new_committed(7, 2), renews: false };
        assert_eq!(encode(&keepalive).unwrap(), [1, 7, 2, 1, 0]);
        assert_eq!(encode(&true).unwrap(), [1, 1]);
    }
}
