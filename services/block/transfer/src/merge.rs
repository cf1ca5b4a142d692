//! Merges two consecutive diffs into one, in a single pass and without a cluster.

use client::{Error, Result};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::{
    change::{Change, chunk_length},
    format::{DiffHeader, StreamReader, StreamWriter, Version},
};

/// Writes a diff that has the effect of `first` followed by `second`.
///
/// # Errors
/// `Invalid` if `second` does not start where `first` ends, or if a diff lacks its size or is not in ascending order.
pub async fn merge_diffs(
    first: impl AsyncRead + Unpin,
    second: impl AsyncRead + Unpin,
    output: impl AsyncWrite + Unpin,
) -> Result<()> {
    let ((mut older, start), (mut newer, end)) = (Cursor::open(first).await?, Cursor::open(second).await?);
    if start.to_snapshot.is_none() || start.to_snapshot != end.from_snapshot {
        return Err(Error::invalid("the second diff does not start at the snapshot at which the first one ends"));
    }
    // The first diff may have cut off data of its base that the merged diff's larger size would keep.
    older.last = (older.size < newer.size).then_some(Change::Zero(older.size..newer.size));
    let mut writer = StreamWriter::new(output, Version::V1);
    writer.diff_header(&DiffHeader { from_snapshot: start.from_snapshot, ..end }).await?;
    loop {
        let change = newer.next_below(u64::MAX).await?;
        let replaced = change.as_ref().map_or(newer.size..u64::MAX, Change::range);
        while let Some(kept) = older.next_below(replaced.start).await? {
            writer.change(&kept).await?;
        }
        while older.next_below(replaced.end).await?.is_some() {}
        match change {
            Some(change) => writer.change(&change).await?,
            None => return writer.diff_end().await,
        }
    }
}

/// Reads a diff's changes up to an offset at a time.
struct Cursor<R> {
    /// `None` after the diff's end.
    reader: Option<StreamReader<R>>,
    size: u64,
    /// The end of the last change that was read.
    position: u64,
    /// The part of that change that was not returned yet.
    rest: Option<Change>,
    /// Follows the diff's own changes.
    last: Option<Change>,
}

impl<R: AsyncRead + Unpin> Cursor<R> {
    async fn open(input: R) -> Result<(Self, DiffHeader)> {
        let mut reader = StreamReader::new(input);
        let header = reader.diff_header().await?;
        let size = header.size.ok_or_else(|| Error::invalid("cannot merge a diff without a size record"))?;
        Ok((Self { reader: Some(reader), size, position: 0, rest: None, last: None }, header))
    }

    async fn next_below(&mut self, end: u64) -> Result<Option<Change>> {
        if self.rest.is_none() {
            self.rest = self.read().await?;
        }
        let Some(mut change) = self.rest.take_if(|change| change.range().start < end) else { return Ok(None) };
        if change.range().end > end {
            self.rest = Some(match &mut change {
                Change::Write { offset, data } => {
                    Change::Write { offset: end, data: data.split_off(chunk_length(end - *offset)) }
                }
                Change::Zero(range) => Change::Zero(end..std::mem::replace(&mut range.end, end)),
            });
        }
        Ok(Some(change))
    }

    async fn read(&mut self) -> Result<Option<Change>> {
        let Some(reader) = &mut self.reader else { return Ok(None) };
        let Some(change) = reader.change().await? else {
            reader.expect_end().await?;
            self.reader = None;
            return Ok(self.last.take());
        };
        let range = change.range();
        if range.start < self.position || range.end > self.size {
            return Err(Error::invalid(format!(
                "invalid change of bytes {range:?}: expected it within {}..{}",
                self.position, self.size
            )));
        }
        self.position = range.end;
        Ok(Some(change))
    }
}
