//! The file that a pool is exported to: its format, written and read.
//!
//! ```text
//! 0   8 bytes   "ika-pool"
//! 8   4 bytes   version of the format, little-endian: 1
//! then frames, to the end:
//! 0   4 bytes   length of the record, little-endian
//! 4   4 bytes   length of the bytes behind it
//! 8   4 bytes   CRC-32 of both lengths, record and bytes, going on from the frame before
//! 12            the record in postcard, then the bytes
//! ```
//!
//! The sums hang together, so that a frame that is missing, doubled or in another place is seen like a changed byte. The last
//! record says how many objects there were: without it the file is cut off, however whole its frames are.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes, BytesMut};
use client::{Error, ErrorKind, ObjectName, Result};
use serde::{Deserialize, Serialize};
use types::limits;

use crate::files::Source;

const MAGIC: &[u8; 8] = b"ika-pool";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = MAGIC.len() + 4;
const FRAME_HEADER_BYTES: usize = 12;
/// Bytes of a frame beyond which a length is damage: a page of omap, or all attributes, with room for their encoding.
const FRAME_BYTES_MAX: usize = 4 * limits::OMAP_BATCH_BYTES_MAX;

/// Pairs of names and values, in order.
pub(super) type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// One thing that a pool's file says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Record {
    /// The first: what was exported.
    Pool {
        /// The pool's name.
        name: String,
        /// When the export began, in milliseconds since 1970.
        begun_ms: u64,
        /// Of which snapshot it is.
        snapshot: Option<u64>,
    },
    /// An object begins. If it is the one before once more, that changed while it was read: what was said of it is void.
    Object {
        /// Its name with namespace and locator key.
        namespace: Vec<u8>,
        /// See `namespace`.
        key: Vec<u8>,
        /// See `namespace`.
        name: Vec<u8>,
        /// Bytes from zero to its end.
        size: u64,
        /// Its attributes.
        xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
        /// Its omap header.
        omap_header: Vec<u8>,
    },
    /// The bytes behind this record stand at this offset. What no record names reads as zeroes.
    Data {
        /// Where.
        offset: u64,
    },
    /// Entries of its omap.
    Omap(Pairs),
    /// The object is whole.
    ObjectEnd,
    /// The last: the pool is whole.
    End {
        /// How many objects there were.
        objects: u64,
    },
}

impl Record {
    pub fn object_name(&self) -> Option<ObjectName> {
        let Self::Object { namespace, key, name, .. } = self else { return None };
        Some(ObjectName { namespace: namespace.clone(), key: key.clone(), name: name.clone() })
    }
}

/// Turns records into the bytes of a file.
#[derive(Debug, Default)]
pub(super) struct Encoder {
    sum: u32,
}

impl Encoder {
    /// What the file begins with.
    pub fn header() -> Vec<u8> {
        [&MAGIC[..], &VERSION.to_le_bytes()].concat()
    }

    /// What stands before the bytes of the frame.
    pub fn frame(&mut self, record: &Record, data: &[u8]) -> Vec<u8> {
        let record = postcard::to_vec(record).expect("records are plain data");
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("frames are bounded").to_le_bytes();
        let lengths = [length(&record), length(data)].concat();
        self.sum = sum_of(self.sum, [&lengths, &record, data]);
        [&lengths[..], &self.sum.to_le_bytes(), &record].concat()
    }
}

fn sum_of(before: u32, parts: [&[u8]; 3]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(before);
    parts.into_iter().for_each(|part| hasher.update(part));
    hasher.finalize()
}

/// Reads a file's records, each checked before it is believed.
pub(super) struct Decoder {
    source: Source,
    held: BytesMut,
    sum: u32,
    /// Bytes read so far, and of how many.
    pub read: u64,
    pub size: Option<u64>,
}

impl Decoder {
    /// Reads what the file begins with.
    pub async fn open(source: Source) -> Result<Self> {
        let size = source.size;
        let mut decoder = Self { source, held: BytesMut::new(), sum: 0, read: 0, size };
        if !decoder.hold(HEADER_BYTES).await? || decoder.held[..MAGIC.len()] != MAGIC[..] {
            return Err(Error::invalid("invalid export file: expected the output of `ika object -p POOL export FILE`"));
        }
        decoder.held.advance(MAGIC.len());
        let version = decoder.held.get_u32_le();
        if version != VERSION {
            return Err(Error::invalid(format!("unsupported export format version {version}: expected {VERSION}")));
        }
        Ok(decoder)
    }

    /// Gathers so many bytes, unless the file ends before.
    async fn hold(&mut self, bytes: usize) -> Result<bool> {
        while self.held.len() < bytes {
            let chunk = self.source.chunk().await?;
            if chunk.is_empty() {
                return Ok(false);
            }
            self.read += chunk.len() as u64;
            self.held.extend_from_slice(&chunk);
        }
        Ok(true)
    }

    /// The next record with the bytes behind it.
    ///
    /// # Errors
    /// `Damaged` when the file was changed, or ends before its last record.
    pub async fn next(&mut self) -> Result<(Record, Bytes)> {
        let cut_off = || damaged("the export file is truncated: the export or a copy of the file was interrupted");
        if !self.hold(FRAME_HEADER_BYTES).await? {
            return Err(cut_off());
        }
        let lengths = self.held[..8].to_vec();
        let mut header = &self.held[..FRAME_HEADER_BYTES];
        let [record, data, sum] = [header.get_u32_le(), header.get_u32_le(), header.get_u32_le()];
        let length = |length: u32| usize::try_from(length).unwrap_or(usize::MAX);
        let (record, data) = (length(record), length(data));
        if record.saturating_add(data) > FRAME_BYTES_MAX {
            return Err(damaged("invalid record length in the export file"));
        }
        if !self.hold(FRAME_HEADER_BYTES + record + data).await? {
            return Err(cut_off());
        }
        self.held.advance(FRAME_HEADER_BYTES);
        let (record, data) = (self.held.split_to(record).freeze(), self.held.split_to(data).freeze());
        self.sum = sum_of(self.sum, [&lengths, &record, &data]);
        if self.sum != sum {
            return Err(damaged("checksum mismatch in the export file"));
        }
        let record = postcard::from_bytes(&record)
            .map_err(|error| damaged(&format!("invalid record in the export file: {error}")))?;
        Ok((record, data))
    }

    /// Refuses anything behind the last record.
    pub async fn finish(mut self) -> Result<()> {
        if self.hold(1).await? { Err(damaged("unexpected data after the end of the export file")) } else { Ok(()) }
    }
}

fn damaged(message: &str) -> Error {
    Error { kind: ErrorKind::Damaged, message: message.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records() -> Vec<(Record, &'static [u8])> {
        let object = Record::Object {
            namespace: b"n".to_vec(),
            key: Vec::new(),
            name: b"o".to_vec(),
            size: 5,
            xattrs: [(b"x".to_vec(), b"1".to_vec())].into(),
            omap_header: b"h".to_vec(),
        };
        vec![
            (Record::Pool { name: "demo".to_owned(), begun_ms: 1_700_000_000_000, snapshot: Some(3) }, b""),
            (object, b""),
            (Record::Data { offset: 2 }, b"abc"),
            (Record::Omap(vec![(b"k".to_vec(), b"v".to_vec())]), b""),
            (Record::ObjectEnd, b""),
            (Record::End { objects: 1 }, b""),
        ]
    }

    fn file() -> Vec<u8> {
        let mut encoder = Encoder::default();
        let frames = records().into_iter().map(|(record, data)| [&encoder.frame(&record, data), data].concat());
        let frames: Vec<u8> = frames.flatten().collect();
        [Encoder::header(), frames].concat()
    }

    async fn read(bytes: Vec<u8>) -> Result<usize> {
        let mut decoder = Decoder::open(Source::of(bytes)).await?;
        let mut count = 0;
        loop {
            let (record, data) = decoder.next().await?;
            assert_eq!((&record, &data[..]), (&records()[count].0, records()[count].1));
            count += 1;
            if matches!(record, Record::End { .. }) {
                decoder.finish().await?;
                return Ok(count);
            }
        }
    }

    /// These bytes are on people's disks: a change of them is a new version of the format.
    #[test]
    fn the_format_stays_what_it_is() {
        let hexadecimal = hex::encode(file());
        assert_eq!(hexadecimal, include_str!("archive/golden.txt").trim_end());
    }

    #[tokio::test]
    async fn what_was_written_is_read_and_any_other_byte_refused() {
        assert_eq!(read(file()).await.expect("is whole"), records().len());
        for at in 0..file().len() {
            let mut changed = file();
            changed[at] ^= 1;
            let refused = read(changed).await.expect_err("one bit is another");
            let expected = if at < HEADER_BYTES { ErrorKind::Invalid } else { ErrorKind::Damaged };
            assert_eq!(refused.kind, expected, "byte {at}: {refused}");
            assert!(read(file()[..at].to_vec()).await.is_err(), "cut off at {at}");
        }
        assert!(read([file(), vec![0]].concat()).await.is_err(), "something behind the end");
    }
}
