//! What an administrator gives a new host so that it may join: one line of text.
//!
//! ```text
//!  0 16 the cluster's id: the greeting names it before anything is proved
//! 16  8 which token it is, little-endian; part of its entity's name
//! 24 32 that entity's key
//! 56  4 first bytes of SHA-256 over all before them
//! ```
//!
//! Written as base64 for addresses, behind a word that says what it is. The checksum tells a token that lost a letter on its
//! way from one that has ended: only the second needs a new one.

use std::{fmt, str::FromStr};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use sha2::{Digest, Sha256};
use types::{ClusterId, EntityKind, EntityName, Error, Result, Uuid};
use zeroize::Zeroizing;

use crate::EntityKey;

/// What the text begins with; a later layout gets another number.
const HEAD: &str = "ika-join-1-";
const CONTENT_BYTES: usize = 16 + 8 + EntityKey::BYTES;
const CHECK_BYTES: usize = 4;

/// The token of a host that joins: an entity of its own, which may do nothing but join, and its key.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// Which cluster it is for.
    pub cluster: ClusterId,
    /// Which token.
    pub number: u64,
    /// What its holder proves.
    pub key: EntityKey,
}

/// Never shows the key.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({})", self.entity())
    }
}

impl JoinToken {
    /// As whom its holder speaks.
    pub fn entity(&self) -> EntityName {
        EntityName::new(EntityKind::Client, format!("join-{:016x}", self.number))
    }

    /// The line of text.
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(CONTENT_BYTES + CHECK_BYTES));
        bytes.extend_from_slice(&self.cluster.0.0);
        bytes.extend_from_slice(&self.number.to_le_bytes());
        bytes.extend_from_slice(self.key.expose());
        let check = Sha256::digest(&bytes[..]);
        bytes.extend_from_slice(&check[..CHECK_BYTES]);
        let text = Zeroizing::new(URL_SAFE_NO_PAD.encode(&bytes[..]));
        Zeroizing::new(format!("{HEAD}{}", *text))
    }
}

impl FromStr for JoinToken {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let refuse = || {
            Error::invalid(format!(
                "invalid or truncated join token: expected one complete line that begins with `{HEAD}`"
            ))
        };
        let text = text.trim().strip_prefix(HEAD).ok_or_else(refuse)?;
        let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(text).map_err(|_| refuse())?);
        let (content, check) = bytes.split_at_checked(CONTENT_BYTES).ok_or_else(refuse)?;
        if check != &Sha256::digest(content)[..CHECK_BYTES] {
            return Err(refuse());
        }
        let (cluster, rest) = content.split_first_chunk().ok_or_else(refuse)?;
        let (number, key) = rest.split_first_chunk().ok_or_else(refuse)?;
        Ok(Self {
            cluster: ClusterId(Uuid(*cluster)),
            number: u64::from_le_bytes(*number),
            key: EntityKey::new(key.try_into().map_err(|_| refuse())?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> JoinToken {
        JoinToken { cluster: ClusterId(Uuid([1; 16])), number: 0xabc, key: EntityKey::new([7; 32]) }
    }

    #[test]
    fn a_tokens_text_never_changes_and_is_read_again() {
        let text = token().to_text();
        assert_eq!(*text, GOLDEN);
        assert_eq!(format!("  {}\n", *text).parse(), Ok(token()));
        assert_eq!(format!("{:?}", token()), "JoinToken(client.join-0000000000000abc)");
    }

    const GOLDEN: &str = "ika-join-1-AQEBAQEBAQEBAQEBAQEBAbwKAAAAAAAABwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwctK_x8";

    #[test]
    fn what_was_changed_or_cut_on_the_way_is_no_token() {
        let text = token().to_text();
        for index in 0..text.len() {
            assert!(text[..index].parse::<JoinToken>().is_err(), "cut at {index}");
            let other = if text.as_bytes()[index] == b'A' { "B" } else { "A" };
            let changed = format!("{}{other}{}", &text[..index], &text[index + 1..]);
            assert!(changed.parse::<JoinToken>().is_err(), "letter {index}");
        }
    }
}
