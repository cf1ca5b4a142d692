//! Connecting to a peer.

use std::{
    fmt,
    io::{self, ErrorKind},
    net::SocketAddr,
    time::Duration,
};

use tokio::{net::TcpStream, time::timeout};
use types::Error;

use super::{
    admission::{Admission, AdmissionLimits},
    handshake::{self, HandshakeError},
    local,
    session::Session,
    stream::Connection,
};
use crate::{Credential, Identity, PeerAddress, Refusal, RefusalReason, Visitors, identity::check_entity};

/// For the connection and the handshake together. A machine with too few cores answers late, not never.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why there is no session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectError {
    /// Nobody listens at the address. Seen from the peer's own host, it proves that the process is gone.
    Refused,
    /// No answer in time.
    Timeout,
    /// Somebody answers, but not whom we look for, or not as we must; which side refused, and why.
    Mismatch(Refusal),
    /// Anything else.
    Other(Error),
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused => f.write_str("connection refused"),
            Self::Timeout => write!(f, "no reply within {} seconds", CONNECT_TIMEOUT.as_secs()),
            Self::Mismatch(refusal) => refusal.fmt(f),
            Self::Other(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for ConnectError {}

impl From<ConnectError> for Error {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Mismatch(refusal) => Self::denied(refusal.message),
            ConnectError::Other(error) => error,
            other => Self::retry(other.to_string()),
        }
    }
}

impl From<io::Error> for ConnectError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::ConnectionRefused => Self::Refused,
            ErrorKind::TimedOut => Self::Timeout,
            _ => Self::Other(Error::retry(error.to_string())),
        }
    }
}

/// A connection to whoever listens at the address, by the shortest way.
async fn reach(address: SocketAddr) -> io::Result<Box<dyn Connection>> {
    // Whatever keeps us from the local socket, the network is there.
    if let Ok(stream) = local::connect_beside(address).await {
        return Ok(Box::new(stream));
    }
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

/// A session with the expected peer at the address.
pub async fn connect(identity: &Identity, peer: &PeerAddress) -> Result<Session, ConnectError> {
    identity.check().map_err(ConnectError::Other)?;
    if let Some(entity) = &peer.entity {
        check_entity(entity).map_err(ConnectError::Other)?;
    }
    let mut last = ConnectError::Other(Error::denied(format!("{} has no key", identity.entity)));
    let mut refused = 0;
    while let Some(offered) = identity.offer(refused).await.map_err(ConnectError::Other)? {
        let refusal = match connect_as(&offered, peer).await {
            Err(ConnectError::Mismatch(refusal)) => refusal,
            outcome => return outcome,
        };
        match (refusal.reason, &identity.credential) {
            (RefusalReason::Method, _) => refused += 1,
            (RefusalReason::ExpiredTicket, Credential::Changing(keys)) => {
                keys.0.note_expired();
                return Err(ConnectError::Mismatch(refusal));
            }
            _ => return Err(ConnectError::Mismatch(refusal)),
        }
        last = ConnectError::Mismatch(refusal);
    }
    Err(last)
}

async fn connect_as(identity: &Identity, peer: &PeerAddress) -> Result<Session, ConnectError> {
    let attempt = async {
        match handshake::connect(reach(peer.address).await?, identity, peer).await {
            Ok((proved, stream)) => {
                let admission = Admission::new(AdmissionLimits::default());
                // Whom this side called is nobody's visitor.
                Ok(Session::over(stream, proved, admission, Visitors::default(), None))
            }
            Err(HandshakeError::Refused { refusal, by_peer }) => {
                let who = if by_peer { "the peer refused" } else { "refused" };
                if refusal.is_awaiting_ticket_keys() {
                    tracing::debug!(address = %peer.address, reason = %refusal, "{who} a connection");
                } else {
                    tracing::warn!(address = %peer.address, reason = %refusal, "{who} a connection");
                }
                Err(ConnectError::Mismatch(refusal))
            }
            Err(HandshakeError::Io(error)) => Err(ConnectError::Other(Error::retry(format!(
                "the connection to {} ended in the handshake: {error}",
                peer.address
            )))),
            Err(HandshakeError::Own(error)) => Err(ConnectError::Other(error)),
        }
    };
    timeout(CONNECT_TIMEOUT, attempt).await.unwrap_or(Err(ConnectError::Timeout))
}
