//! TLS 1.3 record protection for one direction of a connection (RFC 8446, sections 5 and 7).
//!
//! Invariants
//! 1. A key seals each sequence number once, and at most [`RECORDS_PER_KEY`] records before its update.
//! 2. Opening accepts only application data and key updates. Sessions have no tickets and no client certificates.

use std::{io, ops::Range};

use ring::{
    aead::{self, Aad, LessSafeKey, NONCE_LEN, Nonce},
    hkdf::{self, KeyType, Okm, Prk},
};
use rustls::ConnectionTrafficSecrets;

const HEADER_BYTES: usize = 5;
/// The same for all three cipher suites.
const TAG_BYTES: usize = 16;
/// Bytes of content in one record.
pub(super) const CONTENT_BYTES_MAX: usize = 1 << 14;
/// Header, content, content type and tag.
pub(super) const RECORD_BYTES_MAX: usize = HEADER_BYTES + CONTENT_BYTES_MAX + 1 + TAG_BYTES;
/// Half of the confidentiality limit that rustls applies to AES-GCM: 128 GiB in full records.
const RECORDS_PER_KEY: u64 = 1 << 23;

const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
const APPLICATION_DATA: u8 = 23;
const KEY_UPDATE: [u8; 5] = [24, 0, 0, 1, 0];
const KEY_UPDATE_REQUEST: [u8; 5] = [24, 0, 0, 1, 1];

pub(super) fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

/// The length of the record that begins with `bytes`. While its header is incomplete, the length of a header.
pub(super) fn record_bytes(bytes: &[u8]) -> usize {
    let length = |&[.., high, low]: &[u8; HEADER_BYTES]| usize::from(u16::from_be_bytes([high, low]));
    HEADER_BYTES + bytes.first_chunk().map_or(0, length)
}

fn header(protected_bytes: usize) -> [u8; HEADER_BYTES] {
    let [.., high, low] = protected_bytes.to_be_bytes();
    [APPLICATION_DATA, 3, 3, high, low]
}

/// `HKDF-Expand-Label` with an empty context.
fn expand<L: KeyType, T>(secret: &Prk, label: &str, length: L, take: impl FnOnce(Okm<'_, L>) -> T) -> T {
    let label = format!("tls13 {label}");
    let lengths = [length.len(), label.len()].map(|length| u8::try_from(length).expect("keys and labels are short"));
    let info: [&[u8]; 4] = [&[0], &lengths, label.as_bytes(), &[0]];
    take(secret.expand(&info, length).expect("HKDF can derive 255 bytes"))
}

struct IvLength;

impl KeyType for IvLength {
    fn len(&self) -> usize {
        NONCE_LEN
    }
}

/// What [`TrafficKey::open`] found.
pub(super) enum Opened {
    /// This many bytes of application data.
    Data(usize),
    /// The peer has changed its key, and this key has followed.
    KeyUpdate { is_reply_requested: bool },
}

/// The key of one direction, with the sequence number of the next record.
pub(super) struct TrafficKey {
    hash: hkdf::Algorithm,
    secret: Prk,
    key: LessSafeKey,
    iv: [u8; NONCE_LEN],
    sequence: u64,
}

impl TrafficKey {
    /// Continues where rustls stopped. `secret` is the direction's first application traffic secret.
    pub fn take_over(secret: &[u8], (sequence, current): (u64, ConnectionTrafficSecrets)) -> io::Result<Self> {
        let (cipher, hash, iv) = match current {
            ConnectionTrafficSecrets::Aes128Gcm { iv, .. } => (&aead::AES_128_GCM, hkdf::HKDF_SHA256, iv),
            ConnectionTrafficSecrets::Aes256Gcm { iv, .. } => (&aead::AES_256_GCM, hkdf::HKDF_SHA384, iv),
            ConnectionTrafficSecrets::Chacha20Poly1305 { iv, .. } => (&aead::CHACHA20_POLY1305, hkdf::HKDF_SHA256, iv),
            _ => return Err(invalid("unsupported TLS cipher suite")),
        };
        let key = Self::derive(cipher, hash, Prk::new_less_safe(hash, secret));
        // The sequence number of a later key would repeat nonces of the first key.
        if key.iv != iv.as_ref() {
            return Err(invalid("the peer updated its TLS key during the handshake"));
        }
        Ok(Self { sequence, ..key })
    }

    /// A key that is no secret, for tests and the fuzz target.
    pub fn for_tests(sequence: u64) -> Self {
        let secret = Prk::new_less_safe(hkdf::HKDF_SHA256, &[7; 32]);
        Self { sequence, ..Self::derive(&aead::AES_128_GCM, hkdf::HKDF_SHA256, secret) }
    }

    fn derive(cipher: &'static aead::Algorithm, hash: hkdf::Algorithm, secret: Prk) -> Self {
        let key = expand(&secret, "key", cipher, |key| LessSafeKey::new(key.into()));
        let mut iv = [0; NONCE_LEN];
        expand(&secret, "iv", IvLength, |derived| derived.fill(&mut iv)).expect("the lengths are equal");
        Self { hash, secret, key, iv, sequence: 0 }
    }

    fn update(&mut self) {
        let secret = expand(&self.secret, "traffic upd", self.hash, |secret| secret.into());
        *self = Self::derive(self.key.algorithm(), self.hash, secret);
    }

    fn next_nonce(&mut self) -> Nonce {
        let mut nonce = self.iv;
        nonce[NONCE_LEN - 8..].iter_mut().zip(self.sequence.to_be_bytes()).for_each(|(byte, mask)| *byte ^= mask);
        self.sequence += 1;
        Nonce::assume_unique_for_key(nonce)
    }

    /// Appends a record of application data to `output`. `fill` appends at most [`CONTENT_BYTES_MAX`] bytes of content.
    pub fn seal(&mut self, output: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
        if self.sequence >= RECORDS_PER_KEY {
            self.seal_key_update(output);
        }
        self.seal_as(APPLICATION_DATA, output, fill);
    }

    /// Appends the last record of this key, and changes to the next key.
    pub fn seal_key_update(&mut self, output: &mut Vec<u8>) {
        self.seal_as(HANDSHAKE, output, |output| output.extend_from_slice(&KEY_UPDATE));
        self.update();
    }

    pub fn seal_as(&mut self, content_type: u8, output: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
        let start = output.len();
        output.extend_from_slice(&[0; HEADER_BYTES]);
        fill(output);
        output.push(content_type);
        let (head, inner) = output[start..].split_at_mut(HEADER_BYTES);
        assert!(inner.len() <= CONTENT_BYTES_MAX + 1, "the content exceeds a record");
        head.copy_from_slice(&header(inner.len() + TAG_BYTES));
        let nonce = self.next_nonce();
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::from(head), inner).expect("a record is short");
        output.extend_from_slice(tag.as_ref());
    }

    /// Decrypts the complete record `memory[record]` to the start of `memory`, in one pass.
    pub fn open(&mut self, memory: &mut [u8], record: Range<usize>) -> io::Result<Opened> {
        let header = header(record.len() - HEADER_BYTES);
        if !memory[record.start..].starts_with(&header) {
            return Err(invalid("invalid TLS record header"));
        }
        let nonce = self.next_nonce();
        let protected = record.start + HEADER_BYTES..;
        let inner = self.key.open_within(nonce, Aad::from(header), &mut memory[..record.end], protected);
        let inner = inner.map_err(|_| invalid("a TLS record fails authentication"))?;
        // Zeroes after the content type are padding.
        let length = inner.iter().rposition(|byte| *byte != 0).ok_or_else(|| invalid("a TLS record has no type"))?;
        match (inner[length], &inner[..length]) {
            (APPLICATION_DATA, _) => Ok(Opened::Data(length)),
            (HANDSHAKE, message) if message == KEY_UPDATE || message == KEY_UPDATE_REQUEST => {
                self.update();
                Ok(Opened::KeyUpdate { is_reply_requested: message == KEY_UPDATE_REQUEST })
            }
            (ALERT, [_, code]) => Err(io::Error::other(format!("the peer sent TLS alert {code}"))),
            (content_type, _) => Err(invalid(format!("unexpected TLS record of type {content_type}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_updated_at_its_limit() {
        let [mut sealing, mut opening] = [RECORDS_PER_KEY - 1; 2].map(TrafficKey::for_tests);
        let mut bytes = Vec::new();
        for _ in 0..2 {
            sealing.seal(&mut bytes, |output| output.extend_from_slice(b"data\0"));
        }
        let mut open_next = || {
            let mut record: Vec<u8> = bytes.drain(..record_bytes(&bytes)).collect();
            let whole = 0..record.len();
            opening.open(&mut record, whole).expect("authentic")
        };
        assert!(matches!(open_next(), Opened::Data(5)));
        assert!(matches!(open_next(), Opened::KeyUpdate { is_reply_requested: false }));
        assert!(matches!(open_next(), Opened::Data(5)));
        assert!(sealing.sequence == 1 && sealing.iv != TrafficKey::for_tests(0).iv);
    }

    #[test]
    fn a_record_with_any_changed_or_missing_byte_is_refused() {
        let mut record = Vec::new();
        TrafficKey::for_tests(0).seal(&mut record, |output| output.extend_from_slice(b"data"));
        for at in 0..record.len() {
            let mut changed = record.clone();
            changed[at] ^= 1;
            assert!(TrafficKey::for_tests(0).open(&mut changed, 0..record.len()).is_err(), "byte {at}");
        }
        for length in HEADER_BYTES..record.len() {
            let mut short = [&header(length - HEADER_BYTES), &record[HEADER_BYTES..length]].concat();
            assert!(TrafficKey::for_tests(0).open(&mut short, 0..length).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn only_data_and_key_updates_are_accepted() {
        for (content_type, content) in [(0, &[][..]), (ALERT, &[1, 0]), (HANDSHAKE, &[24, 0, 0, 1, 2]), (20, &[1])] {
            let mut record = Vec::new();
            TrafficKey::for_tests(0).seal_as(content_type, &mut record, |output| output.extend_from_slice(content));
            let whole = 0..record.len();
            assert!(TrafficKey::for_tests(0).open(&mut record, whole).is_err(), "type {content_type}");
        }
    }
}
