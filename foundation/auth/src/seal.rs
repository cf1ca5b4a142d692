//! The one place that encrypts: XChaCha20-Poly1305 by its library.
//!
//! Whoever seals gives a nonce that was never used with the key: drawn at random (24 bytes are enough for that), or
//! counted.

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};
use types::{Error, Result};

use crate::EntityKey;

/// Bytes of a nonce.
pub const NONCE_BYTES: usize = 24;
/// Bytes that sealing adds behind the text.
pub const SEAL_BYTES: usize = 16;

fn cipher(key: &EntityKey) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(key.expose().into())
}

/// Encrypts the text where it lies; the answer goes with it and proves it and `beside`, which stays readable.
pub fn seal_in_place(key: &EntityKey, nonce: &[u8; NONCE_BYTES], beside: &[u8], text: &mut [u8]) -> [u8; SEAL_BYTES] {
    let sealed = cipher(key).encrypt_inout_detached(nonce.into(), beside, text.into());
    sealed.expect("texts here are far below the cipher's limit of 256 GiB").into()
}

/// Decrypts what [`seal_in_place`] made.
///
/// # Errors
/// `Damaged` when key, nonce, `beside`, text or seal are not those that belong together; the text is then of no use.
pub fn open_in_place(
    key: &EntityKey,
    nonce: &[u8; NONCE_BYTES],
    beside: &[u8],
    text: &mut [u8],
    seal: &[u8; SEAL_BYTES],
) -> Result<()> {
    let opened = cipher(key).decrypt_inout_detached(nonce.into(), beside, text.into(), seal.into());
    opened.map_err(|_| Error::damaged("message authentication failed"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_is_changed_the_seal_does_not_hold() {
        let (key, nonce) = (EntityKey::new([1; 32]), [2; NONCE_BYTES]);
        let mut text = *b"some text that is nobody's business";
        let seal = seal_in_place(&key, &nonce, b"beside", &mut text);
        assert!(!text.starts_with(b"some"));
        let open = |key: &EntityKey, nonce, beside: &[u8], mut text: [u8; 35], seal| {
            open_in_place(key, &nonce, beside, &mut text, &seal).map(|()| text)
        };
        assert_eq!(open(&key, nonce, b"beside", text, seal), Ok(*b"some text that is nobody's business"));
        assert!(open(&EntityKey::new([3; 32]), nonce, b"beside", text, seal).is_err());
        assert!(open(&key, [3; NONCE_BYTES], b"beside", text, seal).is_err());
        assert!(open(&key, nonce, b"besides", text, seal).is_err());
        for index in 0..text.len() {
            let mut changed = text;
            changed[index] ^= 1;
            assert!(open(&key, nonce, b"beside", changed, seal).is_err(), "byte {index}");
        }
        for index in 0..SEAL_BYTES {
            let mut changed = seal;
            changed[index] ^= 0x80;
            assert!(open(&key, nonce, b"beside", text, changed).is_err(), "byte {index} of the seal");
        }
    }
}
