//! Credentials that change while a process runs: keyring files and the tickets of daemons.
//!
//! A source offers credentials in order, and the connector takes the next one when a peer refuses. A daemon that still
//! uses the cluster key offers that key first and a ticket second, so it reaches peers before and after their migration.

use std::{fmt, sync::Arc, time::Duration};

use auth::EntityKey;
use types::{EntityKind, EntityName, Error, Result};
use wire::{ControlReply, ControlRequest};

use crate::{ClusterKey, Credential, Identity, ServiceTickets, control::ControlClient};

/// How long the monitors may take to issue a ticket for managers.
const TICKET_DEADLINE: Duration = Duration::from_secs(3);

#[async_trait::async_trait]
pub(crate) trait KeySource: Send + Sync + 'static {
    /// The credential for the handshake after `refused` refusals; `None` if there is no further one.
    async fn offer(&self, refused: usize) -> Result<Option<Credential>>;

    /// The cluster keys that this process accepts, newest first.
    fn cluster_keys(&self) -> Vec<EntityKey>;

    /// Whether `cluster_keys` has any. Called for every message.
    fn has_cluster_key(&self) -> bool;

    /// A peer refused the offered ticket as expired.
    fn note_expired(&self) {}
}

/// A source of credentials that is consulted for every handshake. Clones are equal.
#[derive(Clone)]
pub struct ChangingKeys(pub(crate) Arc<dyn KeySource>);

impl PartialEq for ChangingKeys {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for ChangingKeys {}

impl fmt::Debug for ChangingKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ChangingKeys(…)")
    }
}

impl Credential {
    /// Whether this process still proves and accepts the cluster key.
    pub fn has_cluster_key(&self) -> bool {
        match self {
            Self::Cluster(_) => true,
            Self::Changing(keys) => keys.0.has_cluster_key(),
            Self::Entity(_) | Self::Ticket { .. } => false,
        }
    }

    pub(crate) fn cluster_keys(&self) -> Vec<EntityKey> {
        match self {
            Self::Cluster(key) => vec![key.as_secret()],
            Self::Changing(keys) => keys.0.cluster_keys(),
            Self::Entity(_) | Self::Ticket { .. } => Vec::new(),
        }
    }

    /// The newest cluster key as a fixed credential, if this process still has one.
    pub fn cluster_credential(&self) -> Option<Self> {
        self.cluster_keys().first().map(|key| ClusterKey::new(*key.expose()).into())
    }
}

impl Identity {
    /// The identity with the fixed credential for the handshake after `refused` refusals.
    pub(crate) async fn offer(&self, refused: usize) -> Result<Option<Self>> {
        let credential = match &self.credential {
            Credential::Changing(keys) => keys.0.offer(refused).await?,
            fixed => (refused == 0).then(|| fixed.clone()),
        };
        Ok(credential.map(|credential| Self { credential, ..self.clone() }))
    }

    /// This OSD towards other OSDs. It holds their service keys, so it seals its own tickets and needs no monitor.
    #[must_use]
    pub fn towards_osds(&self, tickets: ServiceTickets) -> Self {
        self.with_tickets(Issuer::Own(tickets))
    }

    /// This daemon towards managers, with tickets from `monitors`.
    #[must_use]
    pub fn towards_managers(&self, monitors: ControlClient) -> Self {
        self.with_tickets(Issuer::Monitors(monitors))
    }

    fn with_tickets(&self, issuer: Issuer) -> Self {
        let source = DaemonTickets { entity: self.entity.clone(), own: self.credential.clone(), issuer };
        Self { credential: Credential::Changing(ChangingKeys(Arc::new(source))), ..self.clone() }
    }
}

enum Issuer {
    Own(ServiceTickets),
    Monitors(ControlClient),
}

struct DaemonTickets {
    entity: EntityName,
    own: Credential,
    issuer: Issuer,
}

impl DaemonTickets {
    async fn ticket(&self) -> Result<Credential> {
        let monitors = match &self.issuer {
            Issuer::Own(tickets) => return tickets.issue(&self.entity),
            Issuer::Monitors(monitors) => monitors,
        };
        let unexpected = || Error::internal("unexpected reply to a request for a manager ticket");
        match monitors.call(ControlRequest::GetManagerTicket, TICKET_DEADLINE).await? {
            ControlReply::Ticket { ticket, secret, .. } => {
                let secret = EntityKey::new(secret.bytes[..].try_into().map_err(|_| unexpected())?);
                Ok(Credential::Ticket { ticket, secret })
            }
            ControlReply::Failed(error) => Err(error),
            _ => Err(unexpected()),
        }
    }
}

#[async_trait::async_trait]
impl KeySource for DaemonTickets {
    async fn offer(&self, refused: usize) -> Result<Option<Credential>> {
        match (refused, self.own.cluster_credential()) {
            // A monitor never gives up the cluster key. Tickets exist as soon as any daemon has its own key.
            (0, Some(key)) if self.entity.kind == EntityKind::Mon => Ok(Some(self.ticket().await.unwrap_or(key))),
            (_, Some(_)) if self.entity.kind == EntityKind::Mon => Ok(None),
            (0, Some(key)) => Ok(Some(key)),
            (0, None) | (1, Some(_)) => self.ticket().await.map(Some),
            _ => Ok(None),
        }
    }

    fn cluster_keys(&self) -> Vec<EntityKey> {
        self.own.cluster_keys()
    }

    fn has_cluster_key(&self) -> bool {
        self.own.has_cluster_key()
    }

    fn note_expired(&self) {
        if let Issuer::Own(tickets) = &self.issuer {
            tickets.want_keys();
        }
    }
}
