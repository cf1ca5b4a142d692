//! The secret that one entity shares with the monitors.

use std::{fmt, str::FromStr};

use base64::{Engine, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use types::{Error, Result};
use zeroize::{Zeroize, Zeroizing};

/// Pads a key in Ceph's format to [`EntityKey::BYTES`].
///
/// ```text
/// 0         2               10            12       28        32
/// | type: 1 | creation time | length: 16  | secret | padding |
/// ```
const CEPH_PADDING: &[u8] = b"ceph";

fn has_ceph_format(bytes: &[u8]) -> bool {
    bytes.len() + CEPH_PADDING.len() == EntityKey::BYTES && bytes[..2] == [1, 0] && bytes[10..12] == [16, 0]
}

/// A key of 32 secret bytes. Its text form is base64, as in a keyring.
///
/// Wiped when it is dropped, shown by nothing but [`EntityKey::to_base64`].
#[derive(Clone, PartialEq, Eq)]
pub struct EntityKey([u8; Self::BYTES]);

impl EntityKey {
    /// Bytes of a key: what the cipher and the hash behind the proofs take.
    pub const BYTES: usize = 32;

    /// The key of these bytes.
    pub fn new(bytes: [u8; Self::BYTES]) -> Self {
        Self(bytes)
    }

    /// A key that follows from another secret of the same size: whoever has that one can make it, nobody else.
    pub fn derived(secret: &[u8; Self::BYTES], label: &str) -> Self {
        let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes keys of every length");
        mac.update(b"ika key of ");
        mac.update(label.as_bytes());
        Self(mac.finalize().into_bytes().into())
    }

    /// The secret itself, for those who compute with it or keep it.
    pub fn expose(&self) -> &[u8; Self::BYTES] {
        &self.0
    }

    /// Identifies the key without revealing it.
    pub fn fingerprint(&self) -> String {
        STANDARD.encode(Self::derived(&self.0, "fingerprint").0)
    }

    /// The text form. A key that was read in Ceph's format keeps that format.
    pub fn to_base64(&self) -> Zeroizing<String> {
        let unpadded = self.0.strip_suffix(CEPH_PADDING).filter(|bytes| has_ceph_format(bytes));
        Zeroizing::new(STANDARD.encode(unpadded.unwrap_or(&self.0)))
    }
}

impl Drop for EntityKey {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl fmt::Debug for EntityKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EntityKey(hidden)")
    }
}

impl FromStr for EntityKey {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let refuse = || {
            Error::invalid(format!(
                "invalid key: expected {} bytes in base64 (44 letters, digits, + and /), or a Ceph key (40, starting with AQ)",
                Self::BYTES
            ))
        };
        let bytes = Zeroizing::new(STANDARD.decode(text).map_err(|_| refuse())?);
        let bytes = if has_ceph_format(&bytes) { Zeroizing::new([&bytes[..], CEPH_PADDING].concat()) } else { bytes };
        Ok(Self(bytes.as_slice().try_into().map_err(|_| refuse())?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_derived_key_never_changes() {
        let key = EntityKey::derived(&[1; 32], "client.admin");
        assert_eq!(*key.to_base64(), "uTkTjKXrrE7TuJ68qlu9NZheoKQPAYhBBt5R6sbUvEc=");
        assert!(
            key != EntityKey::derived(&[1; 32], "client.other") && key != EntityKey::derived(&[2; 32], "client.admin")
        );
    }

    #[test]
    fn a_key_reads_what_it_writes_and_is_not_shown() {
        let key = EntityKey::new([0xa5; 32]);
        assert_eq!(*key.to_base64(), "paWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaU=");
        assert_eq!(key.to_base64().parse(), Ok(key.clone()));
        assert_eq!(format!("{key:?}"), "EntityKey(hidden)");
        for wrong in ["", "paWl", "paWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWl", "secret!"] {
            let error = wrong.parse::<EntityKey>().expect_err("not a key");
            assert!(error.message.contains("44 letters") && !error.message.contains("secret"), "{error}");
        }
    }

    #[test]
    fn a_key_in_cephs_format_keeps_its_text() {
        let bytes = b"\x01\0created!\x10\0sixteen bytes...";
        let key: EntityKey = STANDARD.encode(bytes).parse().expect("a key");
        assert_eq!(key.expose(), b"\x01\0created!\x10\0sixteen bytes...ceph");
        assert_eq!(*EntityKey::new(*key.expose()).to_base64(), STANDARD.encode(bytes));
        assert!(STANDARD.encode([7; 28]).parse::<EntityKey>().is_err());
    }
}
