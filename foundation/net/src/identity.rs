//! Who one is, who the other is, and the key that all of one cluster share.

use std::{fmt, net::SocketAddr, str::FromStr};

use auth::EntityKey;
use platform::random_bytes;
use types::{BootNonce, ClusterId, EntityName, Error, Result};

use crate::{Credential, Rights, greeting::ENTITY_BYTES};

/// The secret that every party of a cluster knows. Text form: 64 hexadecimal digits.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterKey([u8; Self::BYTES]);

impl ClusterKey {
    /// Bytes of a key: as many as the hash behind the proofs has.
    pub const BYTES: usize = 32;

    /// A key of these bytes.
    pub fn new(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// A new key from the operating system's randomness.
    pub fn generate() -> Result<Self> {
        Ok(Self(random_bytes()?))
    }

    /// The text form, for the configuration file.
    pub fn to_hexadecimal(&self) -> String {
        hex::encode(self.0)
    }

    /// The first key of `client.admin`. Whoever founds a cluster has it before there is a monitor to ask.
    pub fn admin_key(&self) -> EntityKey {
        EntityKey::derived(&self.0, "client.admin")
    }

    /// What proofs are made with.
    pub fn as_secret(&self) -> EntityKey {
        EntityKey::new(self.0)
    }
}

/// Never shows the key.
impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(…)")
    }
}

impl FromStr for ClusterKey {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut bytes = [0; Self::BYTES];
        hex::decode_to_slice(text, &mut bytes)
            .map_err(|_| Error::invalid("invalid cluster key: expected 64 hexadecimal digits"))?;
        Ok(Self(bytes))
    }
}

/// Oneself, towards others.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The cluster one belongs to.
    pub cluster: ClusterId,
    /// One's name.
    pub entity: EntityName,
    /// One's process; not zero.
    pub nonce: BootNonce,
    /// What proves it.
    pub credential: Credential,
}

impl Identity {
    /// Refuses what does not fit the greeting.
    pub(crate) fn check(&self) -> Result<()> {
        if self.nonce == BootNonce(0) {
            return Err(Error::invalid("a boot nonce must not be zero; zero means any"));
        }
        check_entity(&self.entity)
    }
}

pub(crate) fn check_entity(entity: &EntityName) -> Result<()> {
    let text = entity.to_string();
    if text.len() > ENTITY_BYTES {
        return Err(Error::invalid(format!("the name `{text}` has more than {ENTITY_BYTES} bytes")));
    }
    match text.parse::<EntityName>() {
        Ok(_) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Where to connect, and whom to expect there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerAddress {
    /// Who must be there; `None` takes anyone of the cluster.
    pub entity: Option<EntityName>,
    /// Where.
    pub address: SocketAddr,
    /// Which process must be there; `None` takes any.
    pub nonce: Option<BootNonce>,
}

/// Who is at the other end, proved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its name.
    pub entity: EntityName,
    /// Its process.
    pub nonce: BootNonce,
    /// Where its end of the connection is; for an accepted one a port that the kernel chose. `None`: on this host, by a local socket.
    pub address: Option<SocketAddr>,
    /// What the peer may do, by the session's ticket; `None` for a session under the cluster key.
    pub rights: Option<Rights>,
    /// The release that it stated in its greeting.
    pub release: types::Release,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address {
            Some(address) => write!(f, "{} at {address}", self.entity),
            None => write!(f, "{} on this host", self.entity),
        }
    }
}
