//! What metadata servers (MDS) and file system clients need from the monitors: the file system map, beacons and tickets.
//!
//! Applications use the crate `ika-fs` instead of this module.

use std::time::Duration;

pub use auth::{MdsCapabilities, ServiceKeys, VolumeAccess};
use bytes::Bytes;
pub use map::fs::{FileSystemEntry, FsMap, MdsEntry, SUBVOLUMES_DIRECTORY, Volume, VolumeId};
use telemetry::clock::boot_clock_now;
use types::{Error, Result};
use wire::{ControlReply, ControlRequest};
pub use wire::{MdsBeacon, VolumeReport, VolumeState};

use crate::{Cluster, EntityKey};

/// The time between two beacons of an MDS.
pub const BEACON_INTERVAL: Duration = Duration::from_millis(500);
/// The time after which a beacon is abandoned in favour of the next one.
const BEACON_TIMEOUT: Duration = Duration::from_secs(2);

/// What a client presents to an MDS.
#[derive(Debug, Clone)]
pub struct MdsTicket {
    /// Sealed by the monitors; holds the entity, its MDS capabilities, its client id and the secret.
    pub ticket: Bytes,
    /// The client proves that it knows this secret.
    pub secret: EntityKey,
}

fn unexpected() -> Error {
    Error::internal("unexpected reply type from the monitor")
}

#[doc(hidden)]
impl Cluster {
    /// Sends a beacon, and gives up after two seconds. Fails with the code `Blocklisted` once the MDS is fenced.
    pub async fn mds_beacon(&self, beacon: MdsBeacon) -> Result<()> {
        let deadline = Some(boot_clock_now() + BEACON_TIMEOUT);
        self.monitors().ask(ControlRequest::MdsBeacon(beacon), deadline).await.map(drop)
    }

    /// Requests a ticket for metadata servers that is bound to this connection's client id.
    pub async fn mds_ticket(&self) -> Result<MdsTicket> {
        let claim = self.claim().cloned().ok_or_else(|| Error::invalid("the monitors are too old for file systems"))?;
        let ControlReply::Ticket { ticket, secret, .. } =
            self.ask_monitors(ControlRequest::GetMdsTicket(claim)).await?
        else {
            return Err(unexpected());
        };
        Ok(MdsTicket { ticket, secret: EntityKey::new(secret.bytes[..].try_into().map_err(|_| unexpected())?) })
    }

    /// Requests the keys that open clients' tickets, and the time after which to request them again. Only for daemons.
    pub async fn ticket_keys(&self) -> Result<(ServiceKeys, Duration)> {
        match self.ask_monitors(ControlRequest::GetTicketKeys).await? {
            ControlReply::TicketKeys { keys, renew_after } => Ok((ServiceKeys::decode(&keys.bytes)?, renew_after)),
            _ => Err(unexpected()),
        }
    }
}
