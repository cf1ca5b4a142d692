//! What metadata servers (MDS) and file system clients need from the monitors: the file system map, beacons and tickets.
//!
//! Applications use the crate `ika-fs` instead of this module.

use std::time::Duration;

pub use auth::{MdsCapabilities, ServiceKeys, VolumeAccess};
use bytes::Bytes;
pub use map::fs::{FileSystemEntry, FsMap, MdsEntry, SUBVOLUMES_DIRECTORY, Volume, VolumeId, subvolume_name};
use net::{
    Credential, Identity, PeerAddress,
    data::{SessionReceiver, SessionSender},
};
use telemetry::clock::boot_clock_now;
use types::{BootNonce, EntityKind, EntityName, Error, Result};
use wire::{ControlReply, ControlRequest, Message};
pub use wire::{MdsBeacon, VolumeReport, VolumeState};

use crate::{Cluster, EntityKey};

/// The time between two beacons of an MDS.
pub const BEACON_INTERVAL: Duration = Duration::from_millis(500);
/// The time after which a beacon is abandoned in favour of the next one.
const BEACON_TIMEOUT: Duration = Duration::from_secs(2);

/// What a client presents to an MDS.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct MdsTicket {
    /// Sealed by the monitors; holds the entity, its MDS capabilities, its client id and the secret.
    pub ticket: Bytes,
    /// The client proves that it knows this secret.
    pub secret: EntityKey,
}

/// The sending half of a connection to an MDS.
#[derive(Debug)]
#[doc(hidden)]
pub struct MdsSender(SessionSender);

impl MdsSender {
    /// Queues a message. A full queue closes the connection, so no message is ever skipped.
    pub fn send(&self, message: Bytes) {
        if self.0.try_send(&Message::Mds(message)).is_err() {
            self.0.close("the MDS does not read");
        }
    }
}

/// The receiving half of a connection to an MDS. Dropping it closes the connection.
#[derive(Debug)]
#[doc(hidden)]
pub struct MdsReceiver(SessionReceiver);

impl MdsReceiver {
    /// Returns the next message, or `None` when the connection has ended.
    pub async fn next(&mut self) -> Option<Bytes> {
        match self.0.next().await? {
            Ok(Message::Mds(message)) => Some(message),
            other => {
                tracing::debug!(?other, "the connection to an MDS has ended");
                None
            }
        }
    }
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

    /// Does what [`Self::connect_again`] does, but the new connection's operations never time out.
    pub async fn connect_without_timeout(&self) -> Result<Self> {
        self.reconnect(None).await
    }

    /// Opens an authenticated connection to an MDS.
    pub async fn connect_mds(&self, mds: &MdsEntry, ticket: MdsTicket) -> Result<(MdsSender, MdsReceiver)> {
        let config = self.settings().0;
        let identity = Identity {
            cluster: config.cluster,
            entity: config.name.clone(),
            nonce: BootNonce(self.client_id().0.max(1)),
            credential: Credential::Ticket { ticket: ticket.ticket, secret: ticket.secret },
        };
        let entity = Some(EntityName::new(EntityKind::Mds, mds.name.clone()));
        let session = net::data::connect(&identity, &PeerAddress { entity, address: mds.address, nonce: None }).await?;
        Ok((MdsSender(session.sender), MdsReceiver(session.receiver)))
    }

    /// Requests the keys that open clients' tickets, and the time after which to request them again. Only for daemons.
    pub async fn ticket_keys(&self) -> Result<(ServiceKeys, Duration)> {
        match self.ask_monitors(ControlRequest::GetTicketKeys).await? {
            ControlReply::TicketKeys { keys, renew_after } => Ok((ServiceKeys::decode(&keys.bytes)?, renew_after)),
            _ => Err(unexpected()),
        }
    }
}
