//! What a client shows to OSDs: a ticket from the monitors, asked for when it is needed and renewed before it ends.
//!
//! Owns: the newest ticket. Does not know: what it allows; sealed as it is, only OSDs can read it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use auth::EntityKey;
use net::{Credential, Identity};
use telemetry::clock::boot_clock_now;
use tokio::sync::Mutex;
use types::{Error, ErrorKind, Result, Time};
use wire::{ClientClaim, ControlReply, ControlRequest};

use crate::monitors::Monitors;

/// How long monitors may take to renew a ticket that is good for a while yet.
const RENEWAL_PATIENCE: Duration = Duration::from_secs(2);

struct Held {
    credential: Credential,
    renew_at: Time,
}

/// The tickets of one client.
pub(crate) struct Tickets {
    identity: Identity,
    /// Binds every ticket, also a renewed one, to this connection's client id.
    claim: Option<ClientClaim>,
    monitors: Arc<Monitors>,
    held: Mutex<Option<Held>>,
    /// Set once an OSD has refused the cluster key, because that OSD has its own key.
    needs_ticket: AtomicBool,
}

impl std::fmt::Debug for Tickets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Tickets({})", self.identity.entity)
    }
}

impl Tickets {
    pub fn new(identity: Identity, claim: Option<ClientClaim>, monitors: Arc<Monitors>) -> Self {
        Self { identity, claim, monitors, held: Mutex::default(), needs_ticket: AtomicBool::new(false) }
    }

    /// Oneself, towards OSDs. A daemon presents the cluster key for as long as it has one and the OSDs accept it.
    pub async fn identity(&self) -> Result<Identity> {
        let cluster_key = self.identity.credential.cluster_credential();
        if let Some(credential) = cluster_key.filter(|_| !self.needs_ticket.load(Ordering::Relaxed)) {
            return Ok(Identity { credential, ..self.identity.clone() });
        }
        let mut held = self.held.lock().await;
        let now = boot_clock_now();
        if held.as_ref().is_none_or(|held| held.renew_at <= now) {
            // Without one there is nothing to do but to wait for the monitors.
            let deadline = held.is_some().then(|| now + RENEWAL_PATIENCE);
            match self.renew(deadline).await {
                Ok(renewed) => *held = Some(renewed),
                Err(error) if error.kind == ErrorKind::Retry && held.is_some() => {
                    tracing::info!(%error, "the ticket for OSDs is not renewed yet");
                }
                Err(error) => return Err(error),
            }
        }
        let credential = held.as_ref().map(|held| held.credential.clone());
        let credential = credential.ok_or_else(|| Error::retry("there is no ticket for OSDs yet"))?;
        Ok(Identity { credential, ..self.identity.clone() })
    }

    /// An OSD refused this ticket: the next one is asked for at once.
    pub async fn forget(&self, refused: &Credential) {
        self.needs_ticket.fetch_or(refused.has_cluster_key(), Ordering::Relaxed);
        self.held.lock().await.take_if(|held| held.credential == *refused);
    }

    async fn renew(&self, deadline: Option<Time>) -> Result<Held> {
        let misfit = || Error::internal("the monitor's answer does not fit the question");
        match self.monitors.ask(ControlRequest::GetTicket(self.claim.clone()), deadline).await? {
            ControlReply::Ticket { ticket, secret, renew_after } => {
                let secret = EntityKey::new(secret.bytes[..].try_into().map_err(|_| misfit())?);
                let credential = Credential::Ticket { ticket, secret };
                Ok(Held { credential, renew_at: boot_clock_now() + renew_after })
            }
            _ => Err(misfit()),
        }
    }
}
