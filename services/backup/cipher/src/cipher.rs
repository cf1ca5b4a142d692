//! Authenticated encryption with AES-256 in counter mode and Poly1305-AES.
//!
//! ```text
//! 0    16  nonce: the first counter, and the input of the MAC's AES
//! 16   n   ciphertext
//! 16+n 16  MAC of the ciphertext
//! ```

use aes::{
    Aes128, Aes256,
    cipher::{Array, BlockCipherEncrypt, KeyInit, KeyIvInit, StreamCipher},
};
use platform::random_bytes;
use poly1305::Poly1305;
use types::{Error, Result};

/// The bytes that encryption adds.
pub const OVERHEAD: usize = 32;

/// The keys of a repository, or of one of its key files.
#[derive(Clone)]
pub struct Cipher {
    /// For AES-256.
    pub encrypt: [u8; 32],
    /// For the AES-128 of the MAC.
    pub mac_k: [u8; 16],
    /// For Poly1305.
    pub mac_r: [u8; 16],
}

impl Cipher {
    /// `key` has the three keys in the order of the fields.
    pub fn new(key: &[u8; 64]) -> Self {
        Self {
            encrypt: std::array::from_fn(|at| key[at]),
            mac_k: std::array::from_fn(|at| key[32 + at]),
            mac_r: std::array::from_fn(|at| key[48 + at]),
        }
    }

    /// Encrypts with a random nonce.
    pub fn seal(&self, plaintext: &[u8]) -> Result<Vec<u8>> {
        let nonce = random_bytes()?;
        let mut sealed = Vec::with_capacity(plaintext.len() + OVERHEAD);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(plaintext);
        self.apply_keystream(nonce, &mut sealed[nonce.len()..]);
        let mac = self.mac(nonce, &sealed[nonce.len()..]);
        sealed.extend_from_slice(&mac);
        Ok(sealed)
    }

    /// Decrypts. Fails with `Damaged` if the MAC is wrong.
    pub fn open(&self, sealed: &[u8]) -> Result<Vec<u8>> {
        let parts = sealed.split_first_chunk().and_then(|(nonce, rest)| Some((*nonce, rest.split_last_chunk()?)));
        let (nonce, (ciphertext, mac)) = parts.ok_or_else(|| Error::damaged("the encrypted data is too short"))?;
        // One comparison of two numbers takes the same time wherever they differ.
        if u128::from_ne_bytes(self.mac(nonce, ciphertext)) != u128::from_ne_bytes(*mac) {
            return Err(Error::damaged("the data does not match its authentication code"));
        }
        let mut plaintext = ciphertext.to_vec();
        self.apply_keystream(nonce, &mut plaintext);
        Ok(plaintext)
    }

    fn apply_keystream(&self, nonce: [u8; 16], data: &mut [u8]) {
        ctr::Ctr128BE::<Aes256>::new(&self.encrypt.into(), &nonce.into()).apply_keystream(data);
    }

    fn mac(&self, nonce: [u8; 16], ciphertext: &[u8]) -> [u8; 16] {
        let mut pad = Array::from(nonce);
        Aes128::new(&self.mac_k.into()).encrypt_block(&mut pad);
        let mut key = [0; 32];
        key[..16].copy_from_slice(&self.mac_r);
        key[16..].copy_from_slice(&pad);
        Poly1305::new(&key.into()).compute_unpadded(ciphertext).into()
    }
}
