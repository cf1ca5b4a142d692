//! Accepting peers: handshakes run beside each other, each with a deadline; bad peers are refused and counted.

use std::{future, io, net::SocketAddr, sync::Arc, time::Duration};

use platform::listener::next_connection;
use tokio::{
    net::{TcpListener, UnixListener},
    task::JoinSet,
    time::timeout,
};
use types::{Error, Result};

use super::{
    admission::{Admission, AdmissionLimits},
    encryption::{self, EncryptionRules},
    handshake::{self, HandshakeError, Reception},
    local,
    session::Session,
    stream::Connection,
};
use crate::{
    ClientAccess, ConnectionLimits, Identity, Visitors,
    slots::{Slot, Slots},
    socket::listen,
};

/// How long a peer may take for its handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// An address at which peers are accepted.
#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    /// Beside the address, for whoever is on the same host.
    local_socket: Option<UnixListener>,
    local_address: SocketAddr,
    reception: Arc<Reception>,
    admission: Arc<Admission>,
    visitors: Visitors,
    slots: Arc<Slots>,
    handshakes: JoinSet<Option<Session>>,
}

/// Creates listeners that share one identity, one admission budget, and the same encryption rules and counters.
#[derive(Debug)]
pub struct ListenerTemplate {
    reception: Arc<Reception>,
    admission: Arc<Admission>,
    visitors: Visitors,
}

impl ListenerTemplate {
    /// Listens on the address; port zero lets the kernel choose. Must be called within the runtime.
    pub fn bind(&self, address: SocketAddr) -> Result<Listener> {
        let (socket, local_address) = listen(address)?;
        Ok(Listener {
            socket,
            local_socket: None,
            local_address,
            reception: self.reception.clone(),
            admission: self.admission.clone(),
            visitors: self.visitors.clone(),
            slots: Slots::new(ConnectionLimits::of_process()),
            handshakes: JoinSet::new(),
        })
    }
}

impl Listener {
    /// Listens at the address; port zero lets the kernel choose. Must be called within the runtime.
    pub fn bind(address: SocketAddr, identity: Identity, access: ClientAccess) -> Result<Self> {
        Self::bind_with(address, identity, access, AdmissionLimits::default())
    }

    /// The same with other limits for clients' operations.
    pub fn bind_with(
        address: SocketAddr,
        identity: Identity,
        access: ClientAccess,
        limits: AdmissionLimits,
    ) -> Result<Self> {
        identity.check()?;
        let (encryption, tunnels) = (EncryptionRules::default(), encryption::acceptor()?);
        let reception = Reception { own: identity, access, encryption, tunnels };
        let (reception, admission) = (Arc::new(reception), Admission::new(limits));
        ListenerTemplate { reception, admission, visitors: Visitors::default() }.bind(address)
    }

    /// A template for listening on further addresses.
    pub fn template(&self) -> ListenerTemplate {
        ListenerTemplate {
            reception: self.reception.clone(),
            admission: self.admission.clone(),
            visitors: self.visitors.clone(),
        }
    }

    /// Lets whoever is on the same host come by a local socket, which costs both less. Must be called within the runtime.
    ///
    /// # Errors
    /// `Exists` when another process listens there.
    pub fn listen_beside(&mut self) -> Result<()> {
        self.local_socket = Some(local::listen_beside(self.local_address)?);
        Ok(())
    }

    /// Replaces the connection limits, which follow the open-file limit by default.
    pub fn set_connection_limits(&self, limits: ConnectionLimits) {
        self.slots.set_limits(limits);
    }

    /// Where it listens.
    pub fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    /// Where it counts what becomes of those who connect.
    pub fn visitors(&self) -> Visitors {
        self.visitors.clone()
    }

    /// Whose sessions it wants encrypted: nobody's, until that is changed here.
    pub fn encryption(&self) -> EncryptionRules {
        self.reception.encryption.clone()
    }

    /// The next peer that proved itself. Dropping the future loses nothing.
    pub async fn accept(&mut self) -> Result<Session> {
        loop {
            let next = next_connection(|| async {
                self.slots.room().await;
                accept_one(&self.socket, self.local_socket.as_ref()).await
            });
            tokio::select! {
                biased;
                Some(outcome) = self.handshakes.join_next() => match outcome {
                    Ok(Some(session)) => return Ok(session),
                    Ok(None) => {}
                    Err(error) => return Err(Error::internal(format!("a handshake stopped: {error}"))),
                },
                (connection, address) = next => {
                    let (admission, visitors) = (self.admission.clone(), self.visitors.clone());
                    let (slot, reception) = (self.slots.take(), self.reception.clone());
                    self.handshakes.spawn(shake_hands(connection, slot, address, reception, admission, visitors));
                }
            }
        }
    }
}

/// Whoever comes next, and the address that he has if it was over the network. Dropping the future loses nobody.
async fn accept_one(
    socket: &TcpListener,
    local_socket: Option<&UnixListener>,
) -> io::Result<(Box<dyn Connection>, Option<SocketAddr>)> {
    let accept_beside = async {
        match local_socket {
            Some(local_socket) => local_socket.accept().await,
            None => future::pending().await,
        }
    };
    tokio::select! {
        accepted = socket.accept() => {
            let (stream, address) = accepted?;
            if let Err(error) = stream.set_nodelay(true) {
                // The handshake will find the same.
                tracing::debug!(%address, %error, "a peer left before its handshake");
            }
            Ok((Box::new(stream), Some(address)))
        }
        accepted = accept_beside => Ok((Box::new(accepted?.0), None)),
    }
}

async fn shake_hands(
    connection: Box<dyn Connection>,
    slot: Slot,
    address: Option<SocketAddr>,
    reception: Arc<Reception>,
    admission: Arc<Admission>,
    visitors: Visitors,
) -> Option<Session> {
    let from = address.map_or_else(|| "this host".to_owned(), |address| address.to_string());
    let outcome = tokio::select! {
        biased;
        outcome = timeout(HANDSHAKE_TIMEOUT, handshake::accept(connection, address, &reception, &slot)) => outcome.ok(),
        () = future::poll_fn(|context| slot.poll_evicted(context)) => None,
    };
    match outcome {
        Some(Ok((proved, stream))) => {
            visitors.note_accepted(stream.is_encrypted);
            return Some(Session::over(stream, proved, admission, visitors, Some(slot)));
        }
        Some(Err(HandshakeError::Refused { refusal, by_peer: false })) if refusal == super::probe::refusal() => {}
        Some(Err(HandshakeError::Refused { refusal, by_peer })) => {
            visitors.note_refused(refusal.reason);
            let who = if by_peer { "a peer refused" } else { "refused" };
            if refusal.is_awaiting_ticket_keys() {
                tracing::debug!(address = from, reason = %refusal, "{who} a connection");
            } else {
                tracing::warn!(address = from, reason = %refusal, "{who} a connection");
            }
        }
        Some(Err(HandshakeError::Io(error))) => {
            visitors.note_broken();
            tracing::debug!(address = from, %error, "a peer broke off its handshake");
        }
        Some(Err(HandshakeError::Own(error))) => {
            visitors.note_broken();
            tracing::error!(address = from, %error, "a handshake failed on this side");
        }
        None => {
            visitors.note_timed_out();
            tracing::debug!(address = from, "a peer took too long for its handshake");
        }
    }
    None
}
