//! Fetches the newest maps from running OSDs, for a rebuild from a monitor that may be out of date.
//!
//! An OSD sends its maps before it answers a request that names an older epoch. This module uses a verify request for a
//! PG that cannot exist, which OSDs of every release accept from a holder of the cluster key or of a ticket.

use std::{collections::BTreeMap, time::Duration};

use auth::EntityKey;
use map::{ClusterMap, MapHistory, PublishedMap};
use mon_state::State;
use net::{Credential, Identity, PeerAddress, data};
use platform::random_bytes;
use tokio::{task::JoinSet, time::timeout};
use types::{Cursor, EntityName, Epoch, Error, PgId, PoolId, Result, limits::MAP_INCREMENTS_PER_MESSAGE_MAX};
use wire::{MapShare, Message, VerifyRequest};

/// Maximum number of OSDs to ask. Every running OSD follows the newest map, so a sample is enough.
const OSDS_MAX: usize = 64;
const OSD_TIMEOUT: Duration = Duration::from_secs(10);

/// OSDs that have their own keys do not know the cluster key, so the survivor issues itself a ticket.
pub(crate) fn identity_for_osds(monitor: &Identity, survivor: &State) -> Result<Identity> {
    if !survivor.requires_daemon_keys() {
        return Ok(monitor.clone());
    }
    let secret = EntityKey::new(random_bytes()?);
    let ticket = survivor.osd_ticket(&monitor.entity, secret.clone(), &random_bytes()?)?;
    Ok(Identity { credential: Credential::Ticket { ticket, secret }, ..monitor.clone() })
}

/// The maps of those OSDs that still run at the address that `map` lists for them.
pub(crate) async fn fetch_histories(identity: &Identity, map: &ClusterMap) -> Vec<MapHistory> {
    let up: Vec<_> = map.up_osds().filter_map(|(id, osd)| Some((id, osd.address?))).collect();
    let mut fetches = JoinSet::new();
    // An even spread reaches many hosts.
    for (osd, address) in up.iter().step_by(up.len().div_ceil(OSDS_MAX).max(1)) {
        let peer = PeerAddress { entity: Some(EntityName::osd(*osd)), address: *address, nonce: None };
        let (identity, osd, known) = (identity.clone(), *osd, map.epoch);
        fetches.spawn(async move {
            let fetched = timeout(OSD_TIMEOUT, fetch_history(&identity, &peer, known)).await;
            let fetched = fetched.unwrap_or_else(|_| Err(Error::retry("timed out")));
            fetched.inspect_err(|error| tracing::warn!(%error, "cannot fetch the map of osd.{osd}")).ok()
        });
    }
    fetches.join_all().await.into_iter().flatten().collect()
}

async fn fetch_history(identity: &Identity, peer: &PeerAddress, known: Epoch) -> Result<MapHistory> {
    let full = fetch_since(identity, peer, Epoch::ZERO).await?.full;
    let (epoch, bytes) = full.ok_or_else(|| Error::not_found("the OSD has no map"))?;
    let newest = PublishedMap::new(map::decode_map(&bytes)?)?;
    // The monitor's last epoch may never have been committed, so the OSD's version of that epoch is fetched too.
    let reach = u32::try_from(MAP_INCREMENTS_PER_MESSAGE_MAX).unwrap_or(u32::MAX);
    let since = known.previous().max(Epoch(epoch.0.saturating_sub(reach)));
    let increments = if since < epoch {
        fetch_since(identity, peer, since).await?.increments.into_iter().collect()
    } else {
        BTreeMap::new()
    };
    Ok(MapHistory { newest, increments })
}

/// Uses a new session, because an OSD sends each epoch only once per session.
async fn fetch_since(identity: &Identity, peer: &PeerAddress, epoch: Epoch) -> Result<MapShare> {
    let mut session = data::connect(identity, peer).await?;
    let pg = PgId { pool: PoolId(0), seed: 0 };
    let request =
        VerifyRequest { sequence: 1, epoch, pg, begin: Cursor::Start, objects_max: 1, shard: types::ShardId::WHOLE };
    let sent = session.sender.send(&Message::VerifyRequest(Box::new(request))).await;
    sent.map_err(|error| Error::retry(format!("cannot send the request: {error:?}")))?;
    match session.receiver.next().await.transpose()? {
        Some(Message::MapShare(share)) => Ok(share),
        _ => Err(Error::retry("the OSD sent no map")),
    }
}
