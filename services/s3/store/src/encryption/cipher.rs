//! AES-256-GCM over a blob, in chunks so that a range can be read alone.
//!
//! Each blob has its own key, derived with HKDF-SHA-256 from the object's key, a random salt and the part number. A
//! chunk is up to 64 KiB of ciphertext followed by its tag. Its nonce is its number and whether it is the last, so
//! chunks cannot be reordered, cut off, or moved to another part.

use std::{collections::VecDeque, fmt, ops::Range};

use bytes::{Bytes, BytesMut};
use client::{Error, Result};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use platform::random_bytes;
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey},
    hkdf, hmac,
};

use crate::objects::Part;

const CHUNK_BYTES: u64 = 64 << 10;
const TAG_BYTES: u64 = 16;

pub type Salt = [u8; 16];

/// A 256-bit key. It is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub [u8; 32]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Secret {
    pub fn generate() -> Result<Self> {
        random_bytes().map(Self)
    }

    fn cipher(&self, salt: &[u8], purpose: &[&[u8]]) -> LessSafeKey {
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(&self.0);
        LessSafeKey::new(UnboundKey::from(secret.expand(purpose, &AES_256_GCM).expect("HKDF can derive 32 bytes")))
    }
}

fn nonce(chunk: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&chunk.to_be_bytes());
    nonce[11] = is_last.into();
    Nonce::assume_unique_for_key(nonce)
}

fn sealing_failed(_: ring::error::Unspecified) -> Error {
    Error::internal("AES-GCM refused its input")
}

/// A salt, the encrypted key and its tag. The salt gives each wrapping a key of its own, so there is no limit on how
/// many keys one key wraps.
pub(crate) fn wrap_key(wrapping: &Secret, key: &Secret, context: &[u8]) -> Result<Vec<u8>> {
    let (salt, mut wrapped) = (random_bytes::<32>()?, key.0.to_vec());
    let cipher = wrapping.cipher(&salt, &[b"ika s3 key"]);
    cipher.seal_in_place_append_tag(nonce(0, true), Aad::from(context), &mut wrapped).map_err(sealing_failed)?;
    Ok([&salt[..], &wrapped].concat())
}

/// `None` if the wrapping key or the context is wrong, or the bytes are damaged.
pub(crate) fn unwrap_key(wrapping: &Secret, wrapped: &[u8], context: &[u8]) -> Option<Secret> {
    let (salt, wrapped) = wrapped.split_at_checked(32)?;
    let mut bytes = wrapped.to_vec();
    let key = wrapping.cipher(salt, &[b"ika s3 key"]).open_in_place(nonce(0, true), Aad::from(context), &mut bytes);
    (&*key.ok()?).try_into().ok().map(Secret)
}

/// The key of one object version or upload.
#[derive(Debug, Clone)]
pub struct ObjectKey(pub Secret);

impl ObjectKey {
    fn cipher(&self, salt: &Salt, part: u16) -> LessSafeKey {
        self.0.cipher(salt, &[b"ika s3 data", &part.to_be_bytes()])
    }

    /// Begins a blob, under a key that has never been used. `part` is 0 for a plain object.
    pub fn encryptor(&self, part: u16) -> Result<(Salt, Encryptor)> {
        let salt = random_bytes()?;
        Ok((salt, Encryptor { cipher: self.cipher(&salt, part), chunk: 0, pending: BytesMut::new() }))
    }

    /// Prepares to read a non-empty range of a part's plaintext.
    pub fn section(&self, part: &Part, range: Range<u64>) -> Result<Section> {
        let salt = part.placement.salt.ok_or_else(|| Error::damaged("a part of an encrypted object has no salt"))?;
        Ok(Section { key: self.clone(), salt, part: part.number, size: part.size, range })
    }

    /// An ETag that does not reveal the digest of the plaintext.
    pub fn etag(&self, md5: &[u8; 16]) -> [u8; 16] {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0.0), &[b"ika s3 etag", &md5[..]].concat());
        *tag.as_ref().first_chunk().expect("an HMAC-SHA-256 has 32 bytes")
    }
}

/// The bytes of ciphertext for so many bytes of plaintext.
pub fn stored_size(plain: u64) -> u64 {
    plain + plain.div_ceil(CHUNK_BYTES) * TAG_BYTES
}

/// Encrypts one blob as its plaintext arrives.
pub struct Encryptor {
    cipher: LessSafeKey,
    chunk: u64,
    /// At most one chunk, which may be the last.
    pending: BytesMut,
}

impl Encryptor {
    /// The bytes of ciphertext that are still to come if `rest` more bytes of plaintext follow.
    pub fn output_for(&self, rest: u64) -> u64 {
        stored_size(rest + self.pending.len() as u64)
    }

    /// Returns the chunks that are complete. Empty plaintext has no chunks.
    pub fn update(&mut self, mut plain: &[u8], is_end: bool) -> Result<Bytes> {
        let chunk_bytes = usize::try_from(CHUNK_BYTES).expect("a chunk fits usize");
        let mut output = BytesMut::new();
        loop {
            let taken;
            (taken, plain) = plain.split_at(plain.len().min(chunk_bytes - self.pending.len()));
            self.pending.extend_from_slice(taken);
            let is_last = plain.is_empty();
            if is_last && (!is_end || self.pending.is_empty()) {
                return Ok(output.freeze());
            }
            let tag =
                self.cipher.seal_in_place_separate_tag(nonce(self.chunk, is_last), Aad::empty(), &mut self.pending);
            output.reserve(self.pending.len() + 16);
            output.extend_from_slice(&self.pending);
            output.extend_from_slice(tag.map_err(sealing_failed)?.as_ref());
            self.pending.clear();
            self.chunk += 1;
        }
    }
}

/// A range of one blob's plaintext.
pub struct Section {
    key: ObjectKey,
    salt: Salt,
    part: u16,
    size: u64,
    range: Range<u64>,
}

impl Section {
    /// The whole chunks that cover the range.
    pub fn stored_range(&self) -> Range<u64> {
        let chunks = self.range.start / CHUNK_BYTES..self.range.end.div_ceil(CHUNK_BYTES);
        chunks.start * (CHUNK_BYTES + TAG_BYTES)..(chunks.end * CHUNK_BYTES).min(self.size) + chunks.end * TAG_BYTES
    }
}

struct Decryptor {
    stored: BoxStream<'static, Result<Bytes>>,
    /// Received and not yet part of a chunk.
    rest: Bytes,
    sections: VecDeque<Section>,
    /// The cipher of the first section.
    cipher: Option<LessSafeKey>,
}

impl Decryptor {
    async fn next_chunk(&mut self) -> Result<Option<Bytes>> {
        let Some(section) = self.sections.front_mut() else { return Ok(None) };
        let index = |offset: u64| usize::try_from(offset).expect("a chunk fits usize");
        let chunk = section.range.start / CHUNK_BYTES;
        let plain = chunk * CHUNK_BYTES..((chunk + 1) * CHUNK_BYTES).min(section.size);
        let length = index(plain.end - plain.start + TAG_BYTES);
        let mut buffer = BytesMut::with_capacity(length);
        while buffer.len() < length {
            if self.rest.is_empty() {
                self.rest = self.stored.next().await.ok_or_else(|| Error::damaged("encrypted data ends early"))??;
            }
            buffer.extend_from_slice(&self.rest.split_to(self.rest.len().min(length - buffer.len())));
        }
        let cipher = self.cipher.get_or_insert_with(|| section.key.cipher(&section.salt, section.part));
        if cipher.open_in_place(nonce(chunk, plain.end == section.size), Aad::empty(), &mut buffer).is_err() {
            return Err(Error::damaged(format!("chunk {chunk} of encrypted data fails its authentication")));
        }
        let wanted = section.range.start..section.range.end.min(plain.end);
        section.range.start = wanted.end;
        if section.range.is_empty() {
            self.sections.pop_front();
            self.cipher = None;
        }
        Ok(Some(buffer.freeze().slice(index(wanted.start - plain.start)..index(wanted.end - plain.start))))
    }
}

/// The plaintext of `sections`. `stored` has their stored ranges in order. No byte is returned before it is verified.
pub fn decrypt(stored: BoxStream<'static, Result<Bytes>>, sections: Vec<Section>) -> BoxStream<'static, Result<Bytes>> {
    let decryptor = Decryptor { stored, rest: Bytes::new(), sections: sections.into(), cipher: None };
    stream::try_unfold(decryptor, |mut decryptor| async move {
        Ok(decryptor.next_chunk().await?.map(|chunk| (chunk, decryptor)))
    })
    .boxed()
}

#[cfg(test)]
mod tests {
    use futures::{TryStreamExt, executor::block_on};

    use super::*;
    use crate::objects::Placement;

    const CHUNK: usize = 64 << 10;
    const WRAPPED: &str =
        "1decc9259e39b06512a7d44e7beb2542c205b79194e53893be62474fcf8456cb771267bdcbcdcfb43a84f8aec72124ed";

    fn key() -> ObjectKey {
        ObjectKey(Secret([7; 32]))
    }

    fn encrypt(plain: &[u8], step: usize) -> (Part, Vec<u8>) {
        let (salt, mut encryptor) = key().encryptor(3).unwrap();
        let expected = encryptor.output_for(plain.len() as u64);
        let mut stored: Vec<u8> =
            plain.chunks(step).flat_map(|bytes| encryptor.update(bytes, false).unwrap()).collect();
        stored.extend(encryptor.update(&[], true).unwrap());
        assert_eq!(stored.len() as u64, expected);
        let placement = Placement { pool: None, salt: Some(salt) };
        (Part { number: 3, size: plain.len() as u64, placement, ..Part::default() }, stored)
    }

    fn read(part: &Part, stored: &[u8], range: Range<usize>) -> Result<Vec<u8>> {
        let section = key().section(part, range.start as u64..range.end as u64)?;
        let [start, end] = [section.stored_range().start, section.stored_range().end].map(|at| at.try_into().unwrap());
        let slices: Vec<_> = stored[start..end].chunks(50_000).map(|bytes| Ok(Bytes::copy_from_slice(bytes))).collect();
        block_on(decrypt(stream::iter(slices).boxed(), vec![section]).try_collect::<Vec<_>>()).map(|all| all.concat())
    }

    #[test]
    fn every_range_around_a_chunk_boundary_is_read_back() {
        for (size, step) in [(1, 1), (CHUNK - 1, 999), (CHUNK, CHUNK), (CHUNK + 1, 3 * CHUNK), (2 * CHUNK, 70_000)] {
            let plain: Vec<u8> = (0..251).cycle().take(size).collect();
            let (part, stored) = encrypt(&plain, step);
            let points = [0, 1, CHUNK - 1, CHUNK, CHUNK + 1, size - 1, size];
            for (start, end) in points.iter().flat_map(|start| points.map(|end| (*start, end))) {
                if start < end && end <= size {
                    assert!(read(&part, &stored, start..end).unwrap() == plain[start..end], "{start}..{end} of {size}");
                }
            }
        }
        assert!(encrypt(&[], 1).1.is_empty());
    }

    #[test]
    fn changed_moved_and_truncated_chunks_are_refused() {
        let (part, stored) = encrypt(&vec![1; 3 * CHUNK], CHUNK);
        assert_ne!(encrypt(&vec![1; 3 * CHUNK], CHUNK).1[..16], stored[..16], "each attempt has its own key");
        let mut flipped = stored.clone();
        flipped[9] ^= 1;
        assert!(read(&part, &flipped, 0..1).is_err());
        assert!(read(&part, &stored[CHUNK + 16..], 0..1).is_err());
        assert!(read(&Part { number: 4, ..part.clone() }, &stored, 0..1).is_err());
        assert!(read(&Part { size: 2 * CHUNK as u64, ..part }, &stored, CHUNK..CHUNK + 1).is_err());
    }

    /// The sample was computed independently, with Python's `cryptography` package.
    #[test]
    fn a_stored_sample_is_readable() {
        let part =
            Part { number: 3, size: 5, placement: Placement { pool: None, salt: Some([9; 16]) }, ..Part::default() };
        assert_eq!(
            read(&part, &hex::decode("12de83432579b15a9c1a4436b43ef1f4312a7aaf05").unwrap(), 0..5).unwrap(),
            b"hello"
        );
        let wrapped = [vec![8; 32], hex::decode(WRAPPED).unwrap()].concat();
        assert_eq!(unwrap_key(&Secret([7; 32]), &wrapped, b"context"), Some(Secret([6; 32])));
        assert_eq!(unwrap_key(&Secret([7; 32]), &wrapped, b"other"), None);
        assert_eq!(unwrap_key(&Secret([5; 32]), &wrapped, b"context"), None);
    }
}
