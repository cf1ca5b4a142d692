//! How an acceptor knows what a client may do: by the client's own key, or by a ticket that the monitors gave it.
//!
//! An entity's own key is known only to the monitors besides. They issue tickets for the other daemons, which therefore never
//! see that key. The cluster key is for monitors, and for daemons that have no key of their own yet.

use std::{
    convert::Infallible,
    fmt,
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use auth::{EntityKey, Generation, Service, ServiceKeys, Ticket, TicketError};
use bytes::Bytes;
use platform::random_bytes;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};
use types::{ClientId, EntityKind, EntityName};
use wire::{ControlReply, ControlRequest};

use crate::{ChangingKeys, ClusterKey, Identity, Refusal, RefusalReason, control::ControlClient, greeting::Greeting};

/// The shortest time between two requests for service keys.
const KEYS_PAUSE: Duration = Duration::from_millis(200);
/// How long the monitors may take to send service keys.
const KEYS_DEADLINE: Duration = Duration::from_secs(5);
/// The capabilities in a ticket that one OSD presents to another.
pub(crate) const OSD_CAPABILITIES: &str = "allow *";

/// What proves who one is.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// Method 1: the cluster key, of daemons.
    Cluster(ClusterKey),
    /// Method 2: a client's own key, towards monitors.
    Entity(EntityKey),
    /// Method 3: a ticket, towards the service that it is for, and the secret that belongs to it.
    Ticket {
        /// As the monitors gave it; nobody but the service can read it.
        ticket: Bytes,
        /// What both ends know.
        secret: EntityKey,
    },
    /// Resolves to one of the other variants at each handshake.
    Changing(ChangingKeys),
}

/// Shows which kind it is, never the secret.
impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cluster(_) => "Cluster(…)",
            Self::Entity(_) => "Entity(…)",
            Self::Ticket { .. } => "Ticket(…)",
            Self::Changing(_) => "Changing(…)",
        })
    }
}

impl From<ClusterKey> for Credential {
    fn from(key: ClusterKey) -> Self {
        Self::Cluster(key)
    }
}

/// Its number in the greeting.
pub(crate) const METHOD_CLUSTER_KEY: u8 = 1;
const METHOD_ENTITY_KEY: u8 = 2;
const METHOD_TICKET: u8 = 3;

impl Credential {
    pub(crate) fn method(&self) -> u8 {
        match self {
            Self::Cluster(_) => METHOD_CLUSTER_KEY,
            Self::Entity(_) => METHOD_ENTITY_KEY,
            Self::Ticket { .. } => METHOD_TICKET,
            Self::Changing(_) => unreachable!("a handshake begins with `Identity::offer`"),
        }
    }

    /// What proofs are made with.
    pub(crate) fn secret(&self) -> EntityKey {
        match self {
            Self::Cluster(key) => key.as_secret(),
            Self::Entity(key) | Self::Ticket { secret: key, .. } => key.clone(),
            Self::Changing(_) => unreachable!("a handshake begins with `Identity::offer`"),
        }
    }

    /// What follows one's greeting.
    pub(crate) fn attachment(&self) -> Bytes {
        match self {
            Self::Ticket { ticket, .. } => ticket.clone(),
            Self::Cluster(_) | Self::Entity(_) | Self::Changing(_) => Bytes::new(),
        }
    }
}

/// Who knows the keys of clients: the monitors.
pub trait EntityKeys: Send + Sync + 'static {
    /// The key of this client; `None` when there is no such client.
    ///
    /// # Errors
    /// `Retry` while that is not known.
    fn key_of(&self, entity: &EntityName) -> types::Result<Option<EntityKey>>;

    /// The key that is about to replace the entity's key. Both are valid until then.
    fn pending_key_of(&self, _entity: &EntityName) -> types::Result<Option<EntityKey>> {
        Ok(None)
    }

    /// Whether only monitors may prove the cluster key.
    fn requires_daemon_keys(&self) -> bool {
        false
    }
}

/// How clients, and daemons with their own keys, are admitted.
#[derive(Clone)]
pub enum ClientAccess {
    /// They prove the cluster key like daemons: between parts of one process, and in tests of sessions.
    ClusterKey,
    /// They prove keys of their own.
    EntityKeys(Arc<dyn EntityKeys>),
    /// They show tickets.
    Tickets(ServiceTickets),
    /// Not at all: nothing here is for them.
    Nobody,
}

impl fmt::Debug for ClientAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ClusterKey => "ClusterKey",
            Self::EntityKeys(_) => "EntityKeys",
            Self::Tickets(_) => "Tickets",
            Self::Nobody => "Nobody",
        })
    }
}

/// What the monitors say of a client in its ticket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rights {
    /// What it may do here.
    pub capabilities: String,
    /// With which key its ticket ends.
    pub generation: Generation,
    /// The client id that its ticket is bound to, if any.
    pub client: Option<ClientId>,
}

/// A peer that the acceptor admits if it proves one of these secrets.
pub(crate) struct Candidate {
    pub(crate) secrets: Vec<EntityKey>,
    pub(crate) rights: Option<Rights>,
}

impl ClientAccess {
    /// What the sender of the greeting has to prove.
    pub(crate) fn candidate(
        &self,
        own: &Identity,
        greeting: &Greeting,
        attachment: &[u8],
    ) -> Result<Candidate, Refusal> {
        let entity = &greeting.entity;
        if let (METHOD_TICKET, Self::Tickets(tickets)) = (greeting.method, self) {
            let (ticket, generation) = tickets.open(attachment)?;
            if ticket.entity != *entity {
                let message = format!("{entity} presented the ticket of {}", ticket.entity);
                return Err(Refusal::new(RefusalReason::WrongKey, message));
            }
            let rights = Rights { capabilities: ticket.capabilities, generation, client: ticket.client };
            return Ok(Candidate { secrets: vec![ticket.secret], rights: Some(rights) });
        }
        self.valid_keys(own, entity, greeting.method).map(|secrets| Candidate { secrets, rights: None })
    }

    /// The keys that the entity may prove by a method other than a ticket. The list is empty for an unknown entity, whose
    /// proof then fails like one with a wrong key.
    pub(crate) fn valid_keys(
        &self,
        own: &Identity,
        entity: &EntityName,
        method: u8,
    ) -> Result<Vec<EntityKey>, Refusal> {
        let refuse = |what: &str| {
            Err(Refusal::new(RefusalReason::Method, format!("{} does not accept {what} from {entity}", own.entity)))
        };
        match (method, self) {
            (METHOD_CLUSTER_KEY, _) => {
                let is_admitted = match (entity.kind, self) {
                    (_, Self::ClusterKey) | (EntityKind::Mon, _) => true,
                    (EntityKind::Client, _) => false,
                    (_, Self::EntityKeys(keys)) => !keys.requires_daemon_keys(),
                    (_, Self::Tickets(_) | Self::Nobody) => true,
                };
                let keys = own.credential.cluster_keys();
                if is_admitted && !keys.is_empty() { Ok(keys) } else { refuse("the cluster key") }
            }
            (METHOD_ENTITY_KEY, Self::EntityKeys(keys)) if entity.kind != EntityKind::Mon => {
                let busy = |error: types::Error| Refusal::new(RefusalReason::Busy, error.message);
                // In this order, a commit between the two calls hides neither valid key.
                let pending = keys.pending_key_of(entity).map_err(busy)?;
                Ok(keys.key_of(entity).map_err(busy)?.into_iter().chain(pending).collect())
            }
            _ => refuse(&format!("authentication method {method}")),
        }
    }
}

/// The keys that open tickets for one service, as the monitors gave them last. Clones share them.
#[derive(Clone)]
pub struct ServiceTickets {
    shared: Arc<SharedKeys>,
}

struct SharedKeys {
    service: Service,
    keys: RwLock<Option<ServiceKeys>>,
    /// The oldest generation that is good; also in `keys`, but read for every message.
    oldest: AtomicU64,
    wanted: Notify,
}

impl fmt::Debug for ServiceTickets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServiceTickets({})", self.shared.service)
    }
}

impl ServiceTickets {
    /// Without keys yet: clients are told to try again.
    pub fn new(service: Service) -> Self {
        let (keys, oldest, wanted) = (RwLock::new(None), AtomicU64::new(0), Notify::new());
        Self { shared: Arc::new(SharedKeys { service, keys, oldest, wanted }) }
    }

    /// Opens tickets by these keys from now on.
    pub fn set_keys(&self, keys: ServiceKeys) {
        self.shared.oldest.store(keys.oldest().0, Ordering::Relaxed);
        *self.shared.keys.write().unwrap_or_else(PoisonError::into_inner) = Some(keys);
    }

    /// Whether tickets under this key have not ended.
    pub fn is_good(&self, generation: Generation) -> bool {
        generation.0 >= self.shared.oldest.load(Ordering::Relaxed)
    }

    /// Resolves when a ticket came whose key is not known here.
    pub async fn keys_wanted(&self) {
        self.shared.wanted.notified().await;
    }

    pub(crate) fn want_keys(&self) {
        self.shared.wanted.notify_one();
    }

    /// Fetches the keys when the first ticket arrives, and keeps them current from then on.
    pub async fn follow_on_demand(&self, monitors: &ControlClient) -> Infallible {
        let mut renew_after = None;
        loop {
            let asked = Instant::now();
            sleep_until(asked + KEYS_PAUSE).await;
            tokio::select! {
                () = sleep_until(asked + renew_after.unwrap_or_default()), if renew_after.is_some() => {}
                () = self.keys_wanted() => {}
            }
            match monitors.call(ControlRequest::GetTicketKeys, KEYS_DEADLINE).await {
                Ok(ControlReply::TicketKeys { keys, renew_after: after }) => match ServiceKeys::decode(&keys.bytes) {
                    Ok(keys) => {
                        self.set_keys(keys);
                        renew_after = Some(after);
                    }
                    Err(error) => tracing::warn!(%error, "cannot decode the service keys from the monitors"),
                },
                reply => {
                    tracing::debug!(?reply, "cannot get the service keys");
                    renew_after = renew_after.map(|_| KEYS_DEADLINE);
                }
            }
        }
    }

    /// Seals a ticket for a daemon of this service.
    pub(crate) fn issue(&self, entity: &EntityName) -> types::Result<Credential> {
        let keys = self.shared.keys.read().unwrap_or_else(PoisonError::into_inner);
        let keys =
            keys.as_ref().ok_or_else(|| types::Error::retry("the monitors have not sent the service keys yet"))?;
        let (capabilities, secret) = (OSD_CAPABILITIES.to_owned(), EntityKey::new(random_bytes()?));
        let ticket = Ticket { entity: entity.clone(), capabilities, secret: secret.clone(), client: None };
        Ok(Credential::Ticket { ticket: ticket.seal(self.shared.service, keys, &random_bytes()?).into(), secret })
    }

    fn open(&self, bytes: &[u8]) -> Result<(Ticket, Generation), Refusal> {
        let keys = self.shared.keys.read().unwrap_or_else(PoisonError::into_inner);
        let opened = match &*keys {
            Some(keys) => Ticket::open(self.shared.service, keys, bytes),
            None => Err(TicketError::KeyUnknown),
        };
        opened.map_err(|error| {
            let reason = match error {
                TicketError::Malformed => RefusalReason::Malformed,
                TicketError::Forged => RefusalReason::WrongKey,
                TicketError::Expired => RefusalReason::ExpiredTicket,
                TicketError::KeyUnknown => {
                    self.shared.wanted.notify_one();
                    RefusalReason::Busy
                }
            };
            Refusal::new(reason, error.to_string())
        })
    }
}

impl Refusal {
    /// Whether the server is still fetching the key of a ticket. This is routine after a start, and the caller retries.
    /// The reason `Busy` also covers the connection limit, which deserves a warning. Released servers distinguish the
    /// two only by the message, so use this only to choose a log level.
    pub(crate) fn is_awaiting_ticket_keys(&self) -> bool {
        self.reason == RefusalReason::Busy && self.message == TicketError::KeyUnknown.to_string()
    }
}

#[cfg(test)]
#[test]
fn a_released_server_that_awaits_ticket_keys_is_recognized() {
    let busy = |message| Refusal::new(RefusalReason::Busy, message);
    assert!(busy("the ticket's key is not known here yet").is_awaiting_ticket_keys());
    assert!(!busy("too many connections").is_awaiting_ticket_keys());
}
