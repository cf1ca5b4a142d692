//! Reads the stream formats. Memory is bounded whatever lengths the stream claims.

use std::{fmt, io, ops::Range};

use client::{Error, Result};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

use super::records::{DIFFS_BANNER, DiffHeader, EXPORT_BANNER, ExportHeader, Version};
use crate::change::{CHUNK_BYTES, Change};

/// Bytes of a snapshot's name or a metadata key in a diff or an export file.
const NAME_BYTES_MAX: u64 = 4096;
/// Bytes of all metadata records of an export file.
const METADATA_BYTES_MAX: u64 = 16 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// Reads diffs and export files.
#[derive(Debug)]
pub struct StreamReader<R> {
    input: BufReader<R>,
    /// Bytes consumed, for error messages.
    position: u64,
    version: Version,
    /// The size that the current diff declares.
    size: Option<u64>,
    /// The part of the current write record that has not been read.
    unread: Range<u64>,
    /// The `RBD_FEATURE_*` flags that the export header declares.
    feature_flags: Option<u64>,
}

impl<R: AsyncRead + Unpin> StreamReader<R> {
    /// A reader at the start of a stream.
    pub fn new(input: R) -> Self {
        let input = BufReader::with_capacity(BUFFER_BYTES, input);
        Self { input, position: 0, version: Version::V2, size: None, unread: 0..0, feature_flags: None }
    }

    /// The features in the export header that has been read, without those that ika does not have. `None` if the header
    /// names no features.
    pub fn features(&self) -> Option<Vec<&'static str>> {
        let flags = self.feature_flags?;
        let is_set = |name: &&str| client::ceph::feature_flags([*name]).is_ok_and(|flag| flags & flag != 0);
        Some(block::FEATURES.iter().copied().filter(is_set).collect())
    }

    /// Reads an export file up to its first diff.
    ///
    /// # Errors
    /// `Invalid`, with the position, for a truncated or malformed stream; so do the other methods.
    pub async fn export_header(&mut self) -> Result<ExportHeader> {
        self.expect_banner(EXPORT_BANNER).await?;
        let mut header = ExportHeader::default();
        let mut metadata_bytes_left = METADATA_BYTES_MAX;
        loop {
            let [tag] = self.array().await?;
            if tag == b'E' {
                break;
            }
            let (length, start) = (self.u64().await?, self.position);
            match tag {
                b'O' => {
                    let order = self.u64().await?;
                    let size = u32::try_from(order).ok().and_then(|order| 1u64.checked_shl(order));
                    header.object_size = Some(size.ok_or_else(|| self.invalid(format!("the order is {order}")))?);
                }
                b'M' => {
                    metadata_bytes_left = (metadata_bytes_left.checked_sub(length))
                        .ok_or_else(|| self.invalid(format!("the metadata exceeds {METADATA_BYTES_MAX} bytes")))?;
                    header.metadata.insert(self.string(NAME_BYTES_MAX).await?, self.string(length).await?);
                }
                b'T' => self.feature_flags = Some(self.u64().await?),
                // Striping describes how Ceph stores the image, not its content.
                _ => self.skip(length).await?,
            }
            self.expect_length(tag, Some(length), self.position - start)?;
        }
        self.expect_banner(DIFFS_BANNER).await?;
        header.diffs = self.u64().await?;
        Ok(header)
    }

    /// Reads a diff up to its first change.
    pub async fn diff_header(&mut self) -> Result<DiffHeader> {
        let banner = self.array().await?;
        let version = [Version::V1, Version::V2].into_iter().find(|version| *version.banner() == banner);
        self.version = version.ok_or_else(|| wrong_banner(&banner, Version::V1.banner()))?;
        let mut header = DiffHeader::default();
        while !matches!(self.peek().await?, Some(b'w' | b'z' | b'e')) {
            let (tag, length) = self.tag().await?;
            let start = self.position;
            match tag {
                b'f' => header.from_snapshot = Some(self.string(NAME_BYTES_MAX).await?),
                b't' => header.to_snapshot = Some(self.string(NAME_BYTES_MAX).await?),
                b's' => header.size = Some(self.u64().await?),
                b'p' => {
                    // Some Ceph releases declare 8 bytes for this record and write one.
                    header.is_protected = self.array().await? != [0];
                    continue;
                }
                _ => self.skip_unknown(tag, length).await?,
            }
            self.expect_length(tag, length, self.position - start)?;
        }
        self.size = header.size;
        Ok(header)
    }

    /// The next change of the current diff, or `None` at its end. A long write record yields several changes.
    pub async fn change(&mut self) -> Result<Option<Change>> {
        while self.unread.is_empty() {
            let (tag, length) = self.tag().await?;
            match tag {
                b'e' => return Ok(None),
                b'w' => {
                    self.unread = self.range().await?;
                    self.expect_length(tag, length, (self.unread.end - self.unread.start).saturating_add(16))?;
                }
                b'z' => {
                    let range = self.range().await?;
                    self.expect_length(tag, length, 16)?;
                    return Ok(Some(Change::Zero(range)));
                }
                b'f' | b't' | b's' | b'p' => {
                    return Err(self.invalid(format!("record `{}` follows a data record", tag.escape_ascii())));
                }
                _ => self.skip_unknown(tag, length).await?,
            }
        }
        let offset = self.unread.start;
        let length = (self.unread.end - offset).min(CHUNK_BYTES - offset % CHUNK_BYTES);
        self.unread.start += length;
        Ok(Some(Change::Write { offset, data: self.bytes(length).await?.into() }))
    }

    /// Fails unless the stream has ended.
    pub async fn expect_end(&mut self) -> Result<()> {
        match self.peek().await? {
            Some(_) => Err(self.invalid("data follows the end record; import each diff separately")),
            None => Ok(()),
        }
    }

    /// A record's tag, and its length where the version has one.
    async fn tag(&mut self) -> Result<(u8, Option<u64>)> {
        let [tag] = self.array().await?;
        let has_length = self.version == Version::V2 && tag != b'e';
        Ok((tag, if has_length { Some(self.u64().await?) } else { None }))
    }

    async fn range(&mut self) -> Result<Range<u64>> {
        let (offset, length) = (self.u64().await?, self.u64().await?);
        let end = offset.checked_add(length).filter(|end| self.size.is_none_or(|size| *end <= size));
        let past_end = || self.invalid(format!("{length} bytes at offset {offset} are past the end of the image"));
        Ok(offset..end.ok_or_else(past_end)?)
    }

    async fn string(&mut self, bytes_max: u64) -> Result<String> {
        let length = u32::from_le_bytes(self.array().await?).into();
        if length > bytes_max {
            return Err(self.invalid(format!("a string has {length} bytes; the limit is {bytes_max}")));
        }
        String::from_utf8(self.bytes(length).await?).map_err(|_| self.invalid("a string is not UTF-8"))
    }

    async fn expect_banner(&mut self, expected: &[u8]) -> Result<()> {
        let found = self.bytes(expected.len() as u64).await?;
        if found == expected { Ok(()) } else { Err(wrong_banner(&found, expected)) }
    }

    fn expect_length(&self, tag: u8, declared: Option<u64>, actual: u64) -> Result<()> {
        match declared.filter(|declared| *declared != actual) {
            Some(declared) => {
                Err(self.invalid(format!("record `{}` declares {declared} bytes and has {actual}", tag.escape_ascii())))
            }
            None => Ok(()),
        }
    }

    async fn skip_unknown(&mut self, tag: u8, length: Option<u64>) -> Result<()> {
        self.skip(length.ok_or_else(|| self.invalid(format!("unknown record `{}`", tag.escape_ascii())))?).await
    }

    async fn skip(&mut self, length: u64) -> Result<()> {
        let skipped = tokio::io::copy_buf(&mut (&mut self.input).take(length), &mut tokio::io::sink()).await;
        self.advance(skipped.map_err(cannot_read)?, length)
    }

    async fn u64(&mut self) -> Result<u64> {
        self.array().await.map(u64::from_le_bytes)
    }

    async fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.bytes(N as u64).await?.try_into().expect("exactly N bytes were read"))
    }

    /// The buffer grows with the bytes that arrive, not with the length that the stream claims.
    async fn bytes(&mut self, length: u64) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        (&mut self.input).take(length).read_to_end(&mut bytes).await.map_err(cannot_read)?;
        self.advance(bytes.len() as u64, length).map(|()| bytes)
    }

    fn advance(&mut self, read: u64, expected: u64) -> Result<()> {
        self.position += read;
        if read == expected { Ok(()) } else { Err(self.invalid("the stream is truncated")) }
    }

    async fn peek(&mut self) -> Result<Option<u8>> {
        Ok(self.input.fill_buf().await.map_err(cannot_read)?.first().copied())
    }

    fn invalid(&self, cause: impl fmt::Display) -> Error {
        Error::invalid(format!("invalid stream at byte {}: {cause}", self.position))
    }
}

fn wrong_banner(found: &[u8], expected: &[u8]) -> Error {
    Error::invalid(format!("invalid stream banner `{}`: expected `{}`", found.escape_ascii(), expected.escape_ascii()))
}

fn cannot_read(error: io::Error) -> Error {
    Error::invalid(format!("read the stream: {error}"))
}
