//! Fencing of monitors that `ika mon rebuild` has replaced.
//!
//! A rebuild starts a new generation of monitors, with its own Raft group and with epochs far above the old ones. If a
//! majority of the old generation returned, it could elect a leader and accept commands that the cluster never sees. Two
//! checks prevent that:
//!
//! 1. A monitor asks the others for their generation before it serves, and periodically while it has no leader, or leads
//!    and a member is silent. If another generation has a newer map, the monitor retires permanently.
//! 2. A leader that sees an OSD with a map far ahead of its own refuses all requests for as long as that OSD calls. This
//!    covers the case in which the new monitors are unreachable.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use mon_state::EPOCHS_AHEAD;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use types::{EntityKind, EntityName, Epoch, Error, MonGroup, Result};
use wire::{ControlCall, ControlRequest};

use crate::{
    calls::{Calls, ask_each},
    consensus::{Consensus, SharedState},
};

/// The method by which one monitor requests another's [`Generation`].
pub(crate) const GENERATION: &str = "generation";
/// A host that is down delays a monitor's start by this long.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long one call from an OSD of a newer generation blocks the leader. Longer than the interval between beacons.
const BLOCKED_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Generation {
    group: MonGroup,
    epoch: Epoch,
}

impl Generation {
    /// `None` while the monitor has no map.
    pub fn of(shared: &SharedState) -> Option<Self> {
        let state = shared.read();
        Some(Self { group: state.monitor_group()?, epoch: state.epoch() })
    }
}

/// Asks the monitors in the map and at `also`, once. Returns the reason to retire if one of them has replaced this one.
pub(crate) async fn find_successor(
    calls: &Arc<dyn Calls>,
    shared: &SharedState,
    own_address: SocketAddr,
    also: &[SocketAddr],
) -> Option<String> {
    let own = Generation::of(shared)?;
    let known = shared.monitor_addresses().into_values().chain(also.iter().copied());
    let others = known.filter(|address| *address != own_address).map(|address| (address, address)).collect();
    let replies = ask_each::<_, Option<Generation>>(calls, others, GENERATION, REPLY_TIMEOUT).await;
    replies.into_iter().find_map(|(address, reply)| {
        let other = reply.ok()?.filter(|other| other.group != own.group && other.epoch > own.epoch)?;
        Some(format!(
            "the monitors were rebuilt without it (the monitor at {address} has epoch {}, this one has {})",
            other.epoch, own.epoch
        ))
    })
}

/// Resolves, with the reason, once another generation has replaced this monitor.
pub(crate) async fn superseded(
    calls: &Arc<dyn Calls>,
    consensus: &dyn Consensus,
    shared: &SharedState,
    own_address: SocketAddr,
) -> String {
    loop {
        platform::pause(POLL_INTERVAL).await;
        // A member that replies to the leader is of its generation. A follower asks once its leader has retired.
        let leader = consensus.standing().borrow().leader;
        // This reads the standing too. Within the borrow above, it would deadlock with a writer that waits.
        let members = consensus.members();
        let all_reply = members.voters.iter().chain(members.learners.keys()).all(|id| members.answering.contains(id));
        if leader.is_some() && all_reply {
            continue;
        }
        if let Some(reason) = find_successor(calls, shared, own_address, &[]).await {
            return reason;
        }
    }
}

/// Whether a peer's epoch can only come from a later generation than the one at epoch `own`.
pub(crate) fn is_of_later_generation(peer: Epoch, own: Epoch) -> bool {
    own > Epoch::ZERO && peer.0.saturating_sub(own.0) >= EPOCHS_AHEAD / 2
}

/// Blocks a leader while OSDs of a later generation call it.
#[derive(Debug, Default)]
pub(crate) struct GenerationFence(Mutex<Option<(Instant, Error)>>);

impl GenerationFence {
    /// Fails with `Closed`, which sends the caller to another monitor.
    pub fn check(&self, asker: &EntityName, request: &ControlCall, own: Epoch) -> Result<()> {
        let seen = match request {
            ControlCall::Request(ControlRequest::Boot(boot)) => boot.newest_map,
            ControlCall::Request(ControlRequest::Beacon { epoch, .. }) => *epoch,
            _ => Epoch::ZERO,
        };
        let mut blocked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        blocked.take_if(|(until, _)| *until <= Instant::now());
        if asker.kind == EntityKind::Osd && is_of_later_generation(seen, own) {
            let error = Error::closed(format!(
                "this monitor is out of date and refuses all requests: it has epoch {own}, but {asker} has epoch {seen}; \
                 if the monitors were rebuilt, stop this one; if it is an older copy, stop it and the OSDs, and run \
                 `ika mon rebuild` with --from-monitor and --from-osds"
            ));
            if blocked.is_none() {
                tracing::error!("{}", error.message);
            }
            *blocked = Some((Instant::now() + BLOCKED_FOR, error));
        }
        blocked.as_ref().map_or(Ok(()), |(_, error)| Err(error.clone()))
    }
}

#[cfg(test)]
mod tests {
    use types::{BootNonce, ErrorKind, OsdId, StoreUsage};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_osd_of_a_later_generation_blocks_the_leader_while_it_calls() {
        let beacon = |epoch| {
            ControlCall::from(ControlRequest::Beacon {
                osd: OsdId(0),
                nonce: BootNonce(1),
                epoch: Epoch(epoch),
                lowest_needed: Epoch(1),
                usage: StoreUsage::default(),
            })
        };
        let (osd, client) = (EntityName::osd(OsdId(0)), EntityName::new(EntityKind::Client, "admin"));
        let (fence, own) = (GenerationFence::default(), Epoch(40));
        fence.check(&osd, &beacon(41), own).unwrap();
        fence.check(&client, &beacon(41 + EPOCHS_AHEAD), own).expect("a client cannot block the monitors");
        fence.check(&osd, &beacon(41 + EPOCHS_AHEAD), own).unwrap_err();
        assert_eq!(
            fence.check(&client, &ControlRequest::GetTicket(None).into(), own).unwrap_err().kind,
            ErrorKind::Closed
        );
        tokio::time::advance(BLOCKED_FOR).await;
        fence.check(&client, &ControlRequest::GetTicket(None).into(), own).unwrap();
    }
}
