//! How a monitor comes into a quorum, and how it notices that it was taken out.
//!
//! Owns: the words with which a new folder gets its number, and patience. Does not know: who may join; the leader's
//! machine decides.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use platform::random_number;
use replies::mon::Joined;
use tokio::time::{Instant, timeout_at};
use types::{Epoch, Error, ErrorKind, MonGroup, MonId, Result};
use wire::{CommandId, ControlReply, ControlRequest, MapShare};

use crate::{
    calls::Calls,
    consensus::Consensus,
    data_folder::{Owner, Seat},
};

/// For one try to join: elections included.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two tries.
const PAUSE: Duration = Duration::from_millis(300);
/// When somebody who waits says why for the first time: a cluster that starts is there by then. And how often he repeats it.
const SAY_AFTER: Duration = Duration::from_secs(10);
const SAY_EVERY: Duration = Duration::from_secs(60);
/// For another monitor to say whether there is a cluster already.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Without a leader for so long a monitor asks whether it still belongs: longer than two elections.
const ALONE_AFTER: Duration = Duration::from_secs(6);

/// Makes sure that no other monitor of the list belongs to a cluster: two lines of monitors for one cluster would each
/// take commands that the other does not know.
pub(crate) async fn check_unfounded(client: &dyn Calls, own: SocketAddr, others: &[SocketAddr]) -> Result<()> {
    for address in others.iter().filter(|address| **address != own) {
        let request = ControlRequest::GetMaps { have: Epoch::ZERO };
        // One whose disk is full serves no map, but says so.
        let belongs = match client.call_at(*address, request, PROBE_TIMEOUT).await {
            Ok(ControlReply::Maps(share)) => share.newest > Epoch::ZERO,
            Ok(_) => true,
            Err(_) => false,
        };
        if belongs {
            return Err(Error::exists(format!(
                "this cluster already has a monitor at {address}; recreate this one with `ika mon create --join`"
            )));
        }
    }
    Ok(())
}

/// The words with which a folder asks for its number. Repeated, they get the first answer again.
pub(crate) fn joining(owner: &Owner) -> Result<ControlRequest> {
    let arguments = [("name", &*owner.name), ("addr", &owner.address.to_string()), ("uuid", &owner.uuid.to_string())];
    Ok(CommandId { asker: random_number()?, sequence: 1 }.request("mon join", &arguments, ""))
}

pub(crate) async fn ask_for_seat(client: &dyn Calls, request: ControlRequest) -> Result<Seat> {
    let answer = client.call(request, JOIN_TIMEOUT).await?.into_answer()?;
    let Joined { id, group, .. } = serde_json::from_slice(&answer.output)
        .map_err(|error| Error::internal(format!("invalid reply to `mon join`: {error}")))?;
    Ok(Seat { id: MonId(id), group: MonGroup(group.parse()?) })
}

/// Asks the monitors for a number until they give one.
pub(crate) async fn join(client: &dyn Calls, owner: &Owner) -> Result<Seat> {
    let request = joining(owner)?;
    let mut say_at = Instant::now() + SAY_AFTER;
    loop {
        let error = match ask_for_seat(client, request.clone()).await {
            Ok(seat) => return Ok(seat),
            Err(error) => error,
        };
        // `NotFound`: an operator must add it first. `Exists`: its predecessor may have died a moment ago.
        if !matches!(error.kind, ErrorKind::Retry | ErrorKind::Closed | ErrorKind::NotFound | ErrorKind::Exists) {
            return Err(error.context("join the quorum"));
        }
        if Instant::now() >= say_at {
            tracing::warn!(%error, "mon.{} cannot join the quorum yet; retrying", owner.name);
            say_at = Instant::now() + SAY_EVERY;
        }
        platform::pause(PAUSE).await;
    }
}

/// How a monitor ceases to be who it was.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Departure {
    /// It is none of the monitors any more, or another folder took its place.
    TakenOut,
    /// It was taken out before it had heard of the others, and is wanted again, under this number.
    Renumbered(Seat),
    /// It left by its own log, and nobody leads who could confirm it: it takes part again until that is agreed on.
    Undecided,
}

/// Resolves when the other monitors say that this one is not who it was.
pub(crate) async fn departure(
    consensus: Arc<dyn Consensus>,
    client: Arc<dyn Calls>,
    owner: &Owner,
    seat: Seat,
) -> Departure {
    let mut standing = consensus.standing();
    loop {
        if standing.wait_for(|known| known.leader.is_none()).await.is_err() {
            return std::future::pending().await;
        }
        let until = Instant::now() + ALONE_AFTER;
        let is_alone = timeout_at(until, standing.wait_for(|known| known.leader.is_some())).await.is_err();
        if !is_alone {
            continue;
        }
        if consensus.is_dismissed(&BTreeMap::new()).await {
            return Departure::TakenOut;
        }
        // Of the members that it knows none may be left, or it never knew any. The leader knows whose number this is.
        let Ok(request) = joining(owner) else { continue };
        let now = match ask_for_seat(&*client, request).await {
            Ok(now) => Some(now),
            Err(error) if error.kind == ErrorKind::NotFound => None,
            Err(error) => {
                tracing::debug!(%error, "nobody says whether this monitor still belongs");
                // Its vote may be the one that the others lack, and it gives none until it begins anew.
                if consensus.has_left() {
                    return Departure::Undecided;
                }
                continue;
            }
        };
        if now == Some(seat) {
            continue;
        }
        if !consensus.knows_members() {
            // It never had a vote.
            return now.map_or(Departure::TakenOut, Departure::Renumbered);
        }
        // It is not wanted, but the others may need its vote until they have changed the quorum.
        if consensus.is_dismissed(&monitors(&*client).await).await {
            return Departure::TakenOut;
        }
    }
}

/// The monitors by the map of whoever answers; nobody when nobody does.
async fn monitors(client: &dyn Calls) -> BTreeMap<MonId, SocketAddr> {
    let reply = client.call(ControlRequest::GetMaps { have: Epoch::ZERO }, PROBE_TIMEOUT).await;
    let Ok(ControlReply::Maps(MapShare { full: Some((_, bytes)), .. })) = reply else { return BTreeMap::new() };
    match map::decode_map(&bytes) {
        Ok(map) => map.monitors.iter().map(|(id, monitor)| (*id, monitor.address)).collect(),
        Err(error) => {
            tracing::warn!(%error, "received an invalid map from a monitor");
            BTreeMap::new()
        }
    }
}
