//! Packs, and the blobs in them.
//!
//! ```text
//! pack     encrypted blobs | encrypted header | the header's length as u32
//! header   for each blob: type as u8 | stored length as u32 | plain length as u32, if compressed | id
//! type     bit 0: a tree; bit 1: compressed with zstd
//! ```
//! Numbers are little-endian.

use std::{
    io::{self, BufReader, Read, Write},
    ops::Range,
};

use backup_cipher::{Cipher, OVERHEAD};
use ring::digest;
use serde::{Deserialize, Serialize};
use types::{Error, Result};

use crate::Id;

/// Bytes of a decompressed blob or file of a repository. The largest is the listing of a directory or a prefix, which
/// thus has at most about 3 million entries.
pub(crate) const PLAIN_BYTES_MAX: usize = 1 << 30;
/// A pack is closed at this size or number of blobs. The number keeps its index entry far below 8 MiB.
const PACK_BYTES: usize = if cfg!(test) { 64 << 10 } else { 16 << 20 };
const PACK_BLOBS: usize = 20_000;
/// A blob with more plain bytes is read as a stream where that is possible.
const STREAMED_BYTES_MIN: u64 = if cfg!(test) { 64 << 10 } else { 8 << 20 };
const COMPRESSION_LEVEL: i32 = 3;

/// What a blob holds. A pack has blobs of one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BlobKind {
    /// A chunk of a file.
    Data,
    /// A [`Tree`](crate::Tree).
    Tree,
}

/// A blob's position in its pack, as an index file stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Blob {
    pub id: Id,
    #[serde(rename = "type")]
    pub kind: BlobKind,
    pub offset: u32,
    pub length: u32,
    /// Zero if the blob is not compressed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub uncompressed_length: u32,
}

fn is_zero(length: &u32) -> bool {
    *length == 0
}

fn length_of(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).expect("blobs and packs are far smaller than 4 GiB")
}

pub(crate) fn compress(plain: &[u8]) -> Result<Vec<u8>> {
    zstd::bulk::compress(plain, COMPRESSION_LEVEL).map_err(|error| Error::internal(format!("compress: {error}")))
}

pub(crate) fn decompress(compressed: &[u8], bytes_max: usize) -> Result<Vec<u8>> {
    let mut plain = Vec::new();
    zstd::Decoder::with_buffer(compressed)
        .and_then(|decoder| decoder.take(bytes_max as u64 + 1).read_to_end(&mut plain))
        .map_err(|error| Error::damaged(format!("decompress: {error}")))?;
    if plain.len() > bytes_max {
        return Err(Error::damaged(format!("the decompressed data exceeds {bytes_max} bytes")));
    }
    Ok(plain)
}

/// Hashes and counts what is read.
pub(crate) struct Plaintext {
    source: Box<dyn Read>,
    hash: digest::Context,
    length: u64,
}

impl Read for Plaintext {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        self.hash.update(&buffer[..count]);
        self.length += count as u64;
        Ok(count)
    }
}

impl Blob {
    /// Acts as [`Self::seal`] for the bytes that `produce` passes on, and keeps only their compressed form.
    pub fn seal_stream(
        cipher: &Cipher,
        kind: BlobKind,
        produce: impl FnOnce(&mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()>,
    ) -> Result<(Self, Vec<u8>)> {
        let failed = |error: io::Error| Error::internal(format!("compress: {error}"));
        let mut encoder = zstd::Encoder::new(Vec::new(), COMPRESSION_LEVEL).map_err(failed)?;
        let mut hash = digest::Context::new(&digest::SHA256);
        let mut length = 0;
        produce(&mut |bytes| {
            length += bytes.len();
            if length > PLAIN_BYTES_MAX {
                return Err(Error::invalid(format!("a blob exceeds the limit of {PLAIN_BYTES_MAX} bytes")));
            }
            hash.update(bytes);
            encoder.write_all(bytes).map_err(failed)
        })?;
        let sealed = cipher.seal(&encoder.finish().map_err(failed)?)?;
        let id = Id::of_digest(hash.finish());
        let uncompressed_length = u32::try_from(length).expect("the length is within its limit");
        Ok((Self { id, kind, offset: 0, length: length_of(&sealed), uncompressed_length }, sealed))
    }

    pub fn is_large(&self) -> bool {
        self.plain_length() > STREAMED_BYTES_MIN
    }

    fn decrypt(&self, cipher: &Cipher, bytes: &[u8], start: u32) -> Result<Vec<u8>> {
        let sealed = bytes.get((self.offset - start) as usize..).and_then(|rest| rest.get(..self.length as usize));
        cipher.open(sealed.ok_or_else(|| Error::damaged("the pack is too short"))?)
    }

    fn check_plaintext(&self, length: u64, id: Id) -> Result<()> {
        if length != self.plain_length() || id != self.id {
            return Err(Error::damaged(format!("the blob {} does not match its id", self.id.short())));
        }
        Ok(())
    }

    /// Acts as [`Self::open`], but lets `read` consume the plaintext. What it has read is valid only if this succeeds.
    pub fn open_stream(
        &self,
        cipher: &Cipher,
        (bytes, start): (impl AsRef<[u8]>, u32),
        read: impl FnOnce(&mut BufReader<Plaintext>) -> Result<()>,
    ) -> Result<()> {
        let invalid = |error: io::Error| Error::damaged(format!("decompress: {error}"));
        let stored = io::Cursor::new(self.decrypt(cipher, bytes.as_ref(), start)?);
        drop(bytes);
        let limit = self.plain_length().min(PLAIN_BYTES_MAX as u64) + 1;
        let source: Box<dyn Read> = match self.uncompressed_length {
            0 => Box::new(stored),
            _ => Box::new(zstd::Decoder::with_buffer(stored).map_err(invalid)?.take(limit)),
        };
        let mut reader = BufReader::new(Plaintext { source, hash: digest::Context::new(&digest::SHA256), length: 0 });
        read(&mut reader)?;
        io::copy(&mut reader, &mut io::sink()).map_err(invalid)?;
        let Plaintext { hash, length, .. } = reader.into_inner();
        self.check_plaintext(length, Id::of_digest(hash.finish()))
    }

    /// Verifies the blob in the bytes of its whole pack.
    pub fn check(&self, cipher: &Cipher, pack: &[u8]) -> Result<()> {
        self.open_stream(cipher, (pack, 0), |_| Ok(()))
    }

    /// Compresses and encrypts a blob. Its offset is set when it joins a pack.
    pub fn seal(cipher: &Cipher, kind: BlobKind, id: Id, plain: &[u8]) -> Result<(Self, Vec<u8>)> {
        if plain.len() > PLAIN_BYTES_MAX {
            return Err(Error::invalid(format!("a blob has {} bytes; the limit is {PLAIN_BYTES_MAX}", plain.len())));
        }
        let compressed = Some(compress(plain)?).filter(|compressed| compressed.len() < plain.len());
        let sealed = cipher.seal(compressed.as_deref().unwrap_or(plain))?;
        let uncompressed_length = if compressed.is_some() { length_of(plain) } else { 0 };
        Ok((Self { id, kind, offset: 0, length: length_of(&sealed), uncompressed_length }, sealed))
    }

    /// Decrypts and verifies the blob. `bytes` is the part of its pack that begins at the offset `start`.
    pub fn open(&self, cipher: &Cipher, bytes: &[u8], start: u32) -> Result<Vec<u8>> {
        let mut plain = self.decrypt(cipher, bytes, start)?;
        if self.uncompressed_length > 0 {
            plain = decompress(&plain, PLAIN_BYTES_MAX.min(self.uncompressed_length as usize))?;
        }
        self.check_plaintext(plain.len() as u64, Id::of(&plain)).map(|()| plain)
    }

    pub fn plain_length(&self) -> u64 {
        match self.uncompressed_length {
            0 => u64::from(self.length).saturating_sub(OVERHEAD as u64),
            length => length.into(),
        }
    }

    pub fn range(&self) -> Range<u64> {
        self.offset.into()..u64::from(self.offset) + u64::from(self.length)
    }
}

/// A pack with all its blobs, as an index file stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pack {
    pub id: Id,
    pub blobs: Vec<Blob>,
}

impl Pack {
    /// The size that the pack's file must have.
    pub fn size(&self) -> u64 {
        let stored = |blob: &Blob| u64::from(blob.length) + if blob.uncompressed_length > 0 { 41 } else { 37 };
        self.blobs.iter().map(stored).sum::<u64>() + OVERHEAD as u64 + 4
    }
}

/// A pack that is being filled.
#[derive(Default)]
pub(crate) struct OpenPack {
    bytes: Vec<u8>,
    blobs: Vec<Blob>,
}

impl OpenPack {
    pub fn add(&mut self, blob: Blob, sealed: &[u8]) {
        self.blobs.push(Blob { offset: length_of(&self.bytes), ..blob });
        self.bytes.extend_from_slice(sealed);
    }

    pub fn is_empty(&self) -> bool {
        self.blobs.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.bytes.len() >= PACK_BYTES || self.blobs.len() >= PACK_BLOBS
    }

    pub fn close(mut self, cipher: &Cipher) -> Result<(Pack, Vec<u8>)> {
        let header = cipher.seal(&encode_header(&self.blobs))?;
        self.bytes.extend_from_slice(&header);
        self.bytes.extend_from_slice(&length_of(&header).to_le_bytes());
        Ok((Pack { id: Id::of(&self.bytes), blobs: self.blobs }, self.bytes))
    }
}

pub(crate) fn encode_header(blobs: &[Blob]) -> Vec<u8> {
    let mut header = Vec::new();
    for blob in blobs {
        let is_compressed = blob.uncompressed_length > 0;
        header.push(u8::from(blob.kind == BlobKind::Tree) | (u8::from(is_compressed) << 1));
        header.extend(blob.length.to_le_bytes());
        header.extend(is_compressed.then(|| blob.uncompressed_length.to_le_bytes()).into_iter().flatten());
        header.extend(blob.id.0);
    }
    header
}

pub(crate) fn decode_header(mut header: &[u8]) -> Result<Vec<Blob>> {
    fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
        let (first, rest) = bytes.split_first_chunk()?;
        *bytes = rest;
        Some(*first)
    }
    let (mut blobs, mut end) = (Vec::new(), 0_u32);
    while let Some([flags]) = take(&mut header) {
        let mut next = || {
            let length = u32::from_le_bytes(take(&mut header)?);
            let uncompressed_length = match flags {
                0 | 1 => 0,
                2 | 3 => Some(u32::from_le_bytes(take(&mut header)?)).filter(|length| *length > 0)?,
                _ => return None,
            };
            let (kind, offset) = (if flags & 1 == 1 { BlobKind::Tree } else { BlobKind::Data }, end);
            end = end.checked_add(length)?;
            Some(Blob { id: Id(take(&mut header)?), kind, offset, length, uncompressed_length })
        };
        blobs.push(next().ok_or_else(|| Error::damaged("the pack's header is invalid"))?);
    }
    Ok(blobs)
}

/// Where the encrypted header is in a pack of `size` bytes that ends with `tail`.
pub(crate) fn header_range(size: u64, tail: &[u8]) -> Result<Range<u64>> {
    let range = tail.last_chunk().and_then(|length| {
        let end = size.checked_sub(4)?;
        Some(end.checked_sub(u32::from_le_bytes(*length).into())?..end).filter(|range| !range.is_empty())
    });
    range.ok_or_else(|| Error::damaged("the length of the pack's header is invalid"))
}
