//! The SHA-256 that names a blob or a file of the repository.

use std::{fmt, str::FromStr};

use ring::digest;
use serde::{Deserialize, Serialize};
use types::{Error, Result};

/// The SHA-256 of a blob's plaintext, or of a stored file.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Id(pub(crate) [u8; 32]);

impl Id {
    /// The id of these bytes.
    pub fn of(bytes: &[u8]) -> Self {
        Self::of_digest(digest::digest(&digest::SHA256, bytes))
    }

    pub(crate) fn of_digest(sha256: digest::Digest) -> Self {
        Self(sha256.as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// The first eight digits, as restic shows them.
    pub fn short(&self) -> String {
        hex::encode(&self.0[..4])
    }
}

impl FromStr for Id {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut id = [0; 32];
        let invalid = |_| Error::invalid(format!("invalid id `{text:.80}`: expected 64 hexadecimal digits"));
        hex::decode_to_slice(text, &mut id).map_err(invalid).map(|()| Self(id))
    }
}

impl TryFrom<String> for Id {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<Id> for String {
    fn from(id: Id) -> Self {
        hex::encode(id.0)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.short())
    }
}
