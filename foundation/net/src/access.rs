//! How an acceptor knows what a client may do: by the client's own key, or by a ticket that the monitors gave it.
//!
//! Daemons prove the cluster key to everybody and may do all that their part is. A client has a key of its own, which only
//! the monitors know besides; they give it tickets for other daemons, which therefore never see that key.

use std::{
    fmt,
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicU64, Ordering},
    },
};

use auth::{EntityKey, Generation, Service, ServiceKeys, Ticket, TicketError};
use bytes::Bytes;
use tokio::sync::Notify;
use types::{ClientId, EntityKind, EntityName};

use crate::{ClusterKey, Identity, Refusal, RefusalReason, greeting::Greeting};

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
}

/// Shows which kind it is, never the secret.
impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Cluster(_) => "Cluster(…)",
            Self::Entity(_) => "Entity(…)",
            Self::Ticket { .. } => "Ticket(…)",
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
        }
    }

    /// What proofs are made with.
    pub(crate) fn secret(&self) -> EntityKey {
        match self {
            Self::Cluster(key) => key.as_secret(),
            Self::Entity(key) | Self::Ticket { secret: key, .. } => key.clone(),
        }
    }

    /// What follows one's greeting.
    pub(crate) fn attachment(&self) -> Bytes {
        match self {
            Self::Ticket { ticket, .. } => ticket.clone(),
            Self::Cluster(_) | Self::Entity(_) => Bytes::new(),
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
}

/// How clients are let in. Daemons prove the cluster key everywhere.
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

/// Whom an acceptor is about to let in, if he proves this secret.
pub(crate) struct Candidate {
    pub(crate) secret: EntityKey,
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
        let refuse = |what: &str| {
            let message = format!("{} does not accept {what} from {}", own.entity, greeting.entity);
            Err(Refusal::new(RefusalReason::Method, message))
        };
        let is_client = greeting.entity.kind == EntityKind::Client;
        match (greeting.method, self) {
            (METHOD_CLUSTER_KEY, Self::ClusterKey) => {}
            (METHOD_CLUSTER_KEY, _) if !is_client => {}
            (METHOD_CLUSTER_KEY, _) => return refuse("the cluster key"),
            (METHOD_ENTITY_KEY, Self::EntityKeys(keys)) if is_client => {
                let key =
                    keys.key_of(&greeting.entity).map_err(|error| Refusal::new(RefusalReason::Busy, error.message))?;
                // A stranger does not learn who exists: his proof fails like one with a wrong key.
                let secret = match key {
                    Some(key) => key,
                    None => EntityKey::new(crate::identity::random_bytes().map_err(internal)?),
                };
                return Ok(Candidate { secret, rights: None });
            }
            (METHOD_TICKET, Self::Tickets(tickets)) if is_client => {
                let (ticket, generation) = tickets.open(attachment)?;
                if ticket.entity != greeting.entity {
                    let message = format!("{} presented the ticket of {}", greeting.entity, ticket.entity);
                    return Err(Refusal::new(RefusalReason::WrongKey, message));
                }
                let rights = Rights { capabilities: ticket.capabilities, generation, client: ticket.client };
                return Ok(Candidate { secret: ticket.secret, rights: Some(rights) });
            }
            _ => return refuse(&format!("authentication method {}", greeting.method)),
        }
        match &own.credential {
            Credential::Cluster(key) => Ok(Candidate { secret: key.as_secret(), rights: None }),
            _ => refuse("connections"),
        }
    }
}

fn internal(error: types::Error) -> Refusal {
    Refusal::new(RefusalReason::Other, error.message)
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
