//! Stores data that is read in order, in content-defined chunks (decision 0642).

use std::{cell::RefCell, ops::Range};

use backup_repository::{BlobKind, Chunker, Id, Node};
use bytes::Bytes;
use client::{Error, Result};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, LocalBoxStream},
};
use types::Release;

use crate::saver::{FILE_CHUNK_BYTES, READ_BYTES, Saver, length};

/// The pieces of one range that are being read, and those that are being stored.
const READS_AT_ONCE: usize = 2;
const SAVES_AT_ONCE: usize = 4;

impl Saver<'_> {
    /// Whether a file or an object of this size may get content-defined chunks.
    pub fn may_cut_by_content(&self, size: u64) -> bool {
        size > FILE_CHUNK_BYTES && self.cluster.map().daemons_support(Release::SIXTH)
    }

    /// `old` is the file or object with the same name in the previous backup.
    pub fn chunker(&self, old: Option<&Node>, size: u64) -> Result<Chunker> {
        match self.may_cut_by_content(size) {
            true => Chunker::following(self.repository, old),
            false => Ok(Chunker::fixed(self.repository)),
        }
    }

    /// Stores the `size` bytes of `body`. The outer error is the repository's, and the inner one the source's.
    pub async fn save_stream(
        &self,
        chunker: Chunker,
        (body, size): (LocalBoxStream<'_, Result<Bytes>>, u64),
        saves_at_once: usize,
    ) -> Result<Result<Vec<Id>>> {
        // The saves in flight end after a failed read, because the writer cannot commit once a call has been dropped.
        let failure = &RefCell::new(None);
        let batches = stream::try_unfold((chunker, body, size), |(chunker, mut body, remaining)| async move {
            if remaining == 0 {
                return Ok(None);
            }
            let short = || Err(Error::damaged(format!("it has fewer than its {size} bytes")));
            let mut piece = match body.next().await.unwrap_or_else(short) {
                Ok(piece) => piece,
                Err(error) => {
                    failure.replace(Some(error));
                    return Ok(None);
                }
            };
            piece.truncate(length(remaining));
            let remaining = remaining - piece.len() as u64;
            self.meter.transfer(piece.len() as u64).await;
            let (chunker, chunks) = chunker.push(piece, remaining == 0).await?;
            Ok::<_, Error>(Some((chunks, (chunker, body, remaining))))
        });
        let save = |chunks: Vec<Bytes>| async move {
            if chunks.is_empty() {
                return Ok(Vec::new());
            }
            let bytes = chunks.iter().map(|chunk| chunk.len() as u64).sum();
            self.writer.save(BlobKind::Data, chunks).await.inspect(|_| self.meter.advance(bytes))
        };
        let ids = Box::pin(batches.map_ok(save).try_buffered(saves_at_once).try_concat()).await?;
        Ok(failure.take().map_or(Ok(ids), Err))
    }

    /// Reads and stores a range of a file.
    pub async fn save_range(
        &self,
        chunker: &Chunker,
        range: Range<u64>,
        read: &impl AsyncFn(u64, usize) -> Result<Bytes>,
    ) -> Result<Vec<Id>> {
        let Range { start, end } = range;
        let _buffer = self.reserve((end - start).min((READS_AT_ONCE + SAVES_AT_ONCE) as u64 * READ_BYTES)).await;
        let read_piece = |offset: u64| async move {
            let wanted = length(READ_BYTES.min(end - offset));
            check_length(read(offset, wanted).await?, offset, wanted)
        };
        let body = stream::iter(range.step_by(length(READ_BYTES))).map(read_piece).buffered(READS_AT_ONCE);
        self.save_stream(chunker.starting_at(start), (body.boxed_local(), end - start), SAVES_AT_ONCE).await?
    }
}

pub(crate) fn check_length(data: Bytes, offset: u64, wanted: usize) -> Result<Bytes> {
    if data.len() != wanted {
        return Err(Error::damaged(format!("the read at {offset} returned {} of {wanted} bytes", data.len())));
    }
    Ok(data)
}
