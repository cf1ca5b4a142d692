//! Object data in the data pool, striped over RADOS objects ("pieces").
//!
//! ```text
//! <tag>        the first piece, with the attribute `owner`: where the index references this blob, or will
//! <tag>.<n>    the n-th piece, from 1 on
//! ```
//! The first write of a blob is durable before any other is sent. Writes are sent in order, with at most
//! [`PIECES_IN_FLIGHT`] outstanding. So a partly written blob has no piece after that many missing ones.

mod download;

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use client::{Error, ErrorKind, Object, OpBuilder, Pool, Result, SubOpResult};
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream, FuturesUnordered},
};
use serde::{Deserialize, Serialize};

use client::classes::s3_index::{Blob, Content, Data, Tag, decode, encode};

use crate::{
    body::{Body, BodyError},
    index::Index,
    ledger::{Lease, Ledger},
    memory::{Budget, Extent},
};
use download::Span;

/// Bytes in a piece: large enough that the cost of an operation is small beside that of its bytes, small enough that
/// a piece's way through memory is short.
pub(crate) const PIECE_BYTES: u32 = 4 << 20;
/// Pieces of one blob that are written at once: enough to keep three OSDs busy.
pub(crate) const PIECES_IN_FLIGHT: usize = 4;
/// Bytes of all shared buffers of uploads.
const WRITE_MEMORY_BYTES: usize = 192 << 20;
/// Bytes of all shared buffers of downloads.
const READ_MEMORY_BYTES: usize = 192 << 20;
/// Pieces removed at once.
const REMOVALS_AT_ONCE: usize = 8;
/// The attribute of a first piece that says who owns it.
pub(crate) const OWNER_ATTRIBUTE: &str = "owner";

/// Where the index names a blob, or was going to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    /// The object of the bucket's shard.
    pub shard: String,
    /// Where in it.
    pub place: Place,
}

/// Where in a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Place {
    /// The entry of this key.
    Entry(Vec<u8>),
    /// A part.
    Part(Tag, u16),
}

/// The data pool.
#[derive(Debug)]
pub(crate) struct Blobs {
    pool: Pool,
    ledger: Arc<Ledger>,
    write_memory: Budget,
    read_memory: Budget,
}

/// What was written, with its tag until the index names it.
#[derive(Debug)]
#[must_use = "written data is either committed or undone"]
pub(crate) struct Written {
    pub data: Data,
    lease: Option<Lease>,
}

impl Written {
    /// Data that the index names already.
    pub fn named(data: Data) -> Self {
        Self { data, lease: None }
    }

    /// The index names it now.
    pub fn committed(self) {
        if let Some(lease) = self.lease {
            lease.settle();
        }
    }
}

impl Blobs {
    pub fn new(pool: Pool, ledger: Arc<Ledger>) -> Self {
        Self {
            pool,
            ledger,
            write_memory: Budget::new(WRITE_MEMORY_BYTES),
            read_memory: Budget::new(READ_MEMORY_BYTES),
        }
    }

    fn piece(&self, tag: Tag, number: u64) -> Object {
        if number == 0 { self.pool.object(tag.to_string()) } else { self.pool.object(format!("{tag}.{number}")) }
    }

    /// Writes a body to its end. After an error, the data has been removed or will be found by an orphan scan.
    pub async fn write(&self, owner: &Owner, body: &mut Body) -> Result<Written, BodyError> {
        let Some(first) = body.extent(PIECE_BYTES as usize, &self.write_memory).await? else {
            return Ok(Written::named(Data::Nothing));
        };
        let lease = self.ledger.take().await?;
        let tag = lease.tag();
        match self.write_extents(tag, owner, first, body).await {
            Ok(size) => {
                let data = Data::Blob(Blob { tag, size, piece_bytes: PIECE_BYTES });
                Ok(Written { data, lease: Some(lease) })
            }
            Err(error) => {
                self.remove_half(tag).await?;
                lease.settle();
                Err(error)
            }
        }
    }

    /// Returns the size of the blob. No write is outstanding on return, so a removal cannot overtake one.
    async fn write_extents(&self, tag: Tag, owner: &Owner, first: Extent, body: &mut Body) -> Result<u64, BodyError> {
        let mut in_flight = FuturesUnordered::new();
        let mut size = 0;
        let sending = async {
            let mut next = Some(first);
            while let Some(extent) = next {
                let is_first = size == 0;
                // An upload has one private buffer, which must be written before the next is filled.
                let limit = if extent.share.is_some() { PIECES_IN_FLIGHT - 1 } else { 0 };
                let offset = size;
                size += extent.bytes.len() as u64;
                in_flight.push(self.write_extent(tag, offset, extent, body.is_at_end(), is_first.then_some(owner)));
                while in_flight.len() > limit {
                    in_flight.try_next().await?;
                }
                let room = u64::from(PIECE_BYTES) - size % u64::from(PIECE_BYTES);
                let receiving = body.extent(usize::try_from(room).expect("a piece fits usize"), &self.write_memory);
                tokio::pin!(receiving);
                // Writes must complete and return their memory while the client is silent.
                next = loop {
                    tokio::select! {
                        extent = &mut receiving => break extent?,
                        Some(written) = in_flight.next() => written?,
                    }
                };
                if is_first {
                    in_flight.try_next().await?;
                }
            }
            Ok::<(), BodyError>(())
        };
        let mut outcome = sending.await;
        while let Some(written) = in_flight.next().await {
            outcome = outcome.and(written.map_err(BodyError::from));
        }
        outcome.map(|()| size)
    }

    /// Writes an extent at `offset` of a blob. The first write records the `owner`.
    async fn write_extent(
        &self,
        tag: Tag,
        offset: u64,
        extent: Extent,
        is_last: bool,
        owner: Option<&Owner>,
    ) -> Result<()> {
        let (number, offset) = (offset / u64::from(PIECE_BYTES), offset % u64::from(PIECE_BYTES));
        let Extent { bytes, share: _share } = extent;
        let is_whole_piece = offset == 0 && (is_last || bytes.len() == PIECE_BYTES as usize);
        let operation = OpBuilder::new().full_try();
        let mut operation =
            if is_whole_piece { operation.write_full(bytes) } else { operation.write_at(offset, bytes) };
        if let Some(owner) = owner {
            operation = operation.set_xattr(OWNER_ATTRIBUTE, encode(owner));
        }
        self.piece(tag, number)
            .operate(operation)
            .await
            .map(drop)
            .map_err(|failure| failure.error.context("write data"))
    }

    /// Takes back what was written and not named.
    pub async fn undo(&self, written: Written) -> Result<()> {
        if let (Data::Blob(blob), Some(lease)) = (written.data, written.lease) {
            self.remove_blob(&blob).await?;
            lease.settle();
        }
        Ok(())
    }

    /// `NotFound` when the blob has been removed.
    async fn read_span(self: Arc<Self>, Span { tag, piece, range }: Span) -> Result<Bytes> {
        let wanted = range.end - range.start;
        let bytes = self.piece(tag, piece).read(range).await.map_err(|error| error.context("read data"))?;
        if bytes.len() as u64 != wanted {
            return Err(Error::damaged(format!("piece {piece} of {tag} returned {} of {wanted} bytes", bytes.len())));
        }
        Ok(bytes)
    }

    /// Removes what is named. What is gone already is no error.
    pub async fn remove(&self, data: &Data) -> Result<()> {
        match data {
            Data::Blob(blob) => self.remove_blob(blob).await,
            Data::Nothing | Data::Parts { .. } => Ok(()),
        }
    }

    async fn remove_blob(&self, blob: &Blob) -> Result<()> {
        let pieces = blob.size.div_ceil(u64::from(blob.piece_bytes)).max(1);
        // The first goes last: it says whose the others are.
        let others = stream::iter((1..pieces).map(|number| self.remove_piece(blob.tag, number)));
        others.buffer_unordered(REMOVALS_AT_ONCE).try_for_each(|_| async { Ok(()) }).await?;
        self.remove_piece(blob.tag, 0).await.map(drop)
    }

    /// Removes a blob of which nobody knows how much was written.
    pub async fn remove_half(&self, tag: Tag) -> Result<()> {
        let (mut number, mut missing) = (1, 0);
        while missing <= PIECES_IN_FLIGHT {
            let was_there = self.remove_piece(tag, number).await?;
            missing = if was_there { 0 } else { missing + 1 };
            number += 1;
        }
        self.remove_piece(tag, 0).await.map(drop)
    }

    /// Says whether it was there.
    async fn remove_piece(&self, tag: Tag, number: u64) -> Result<bool> {
        match self.piece(tag, number).operate(OpBuilder::new().remove().full_try()).await {
            Ok(_) => Ok(true),
            Err(failure) if failure.error.kind == ErrorKind::NotFound => Ok(false),
            Err(failure) => Err(failure.error.context("remove data")),
        }
    }

    /// Whose a blob is; `None` when nothing was written under this tag.
    pub async fn owner(&self, tag: Tag) -> Result<Option<Owner>> {
        let asked = OpBuilder::new().stat().get_xattr(OWNER_ATTRIBUTE);
        match self.piece(tag, 0).operate(asked).await {
            Ok(success) => match success.results.last() {
                Some(SubOpResult::Data(bytes)) => decode(bytes).map(Some),
                _ => Err(Error::internal("the OSD's reply does not match the request")),
            },
            Err(failure) if failure.error.kind == ErrorKind::NotFound => Ok(None),
            Err(failure) => Err(failure.error),
        }
    }

    /// A range of an object, whatever its data is.
    pub async fn read_object(
        self: &Arc<Self>,
        index: &Index,
        key: &[u8],
        data: Data,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes>>> {
        let parts = match data {
            Data::Nothing => Vec::new(),
            Data::Blob(blob) => vec![(blob, range)],
            Data::Parts { upload, count } => {
                let parts = index.all_parts(key, upload).await?;
                if parts.len() != usize::from(count) {
                    return Err(Error::not_found(format!("only {} of {count} parts exist", parts.len())));
                }
                part_ranges(&parts, range)
            }
        };
        let blobs = Arc::clone(self);
        Ok(download::stream(parts, self.read_memory.clone(), move |span| Arc::clone(&blobs).read_span(span)))
    }
}

/// The blobs that a range of an object of parts lies in, with the range in each.
pub(crate) fn part_ranges(parts: &[(u16, Content)], range: Range<u64>) -> Vec<(Blob, Range<u64>)> {
    let mut begin = 0;
    let mut found = Vec::new();
    for (_, part) in parts {
        let end = begin + part.size;
        if let Data::Blob(blob) = part.data
            && begin < range.end
            && range.start < end
        {
            found.push((blob, range.start.max(begin) - begin..range.end.min(end) - begin));
        }
        begin = end;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_cut_at_parts() {
        let part = |sequence, size| {
            let data = match size {
                0 => Data::Nothing,
                size => Data::Blob(Blob { tag: Tag { writer: 1, sequence }, size, piece_bytes: 10 }),
            };
            Content { data, size, etag: String::new(), modified_ms: 0, attributes: Vec::new() }
        };
        let parts = [(1, part(1, 10)), (5, part(2, 0)), (7, part(3, 5)), (9, part(4, 10))];
        let cut = |range| -> Vec<(u64, Range<u64>)> {
            part_ranges(&parts, range).into_iter().map(|(blob, range)| (blob.tag.sequence, range)).collect()
        };
        assert_eq!(cut(0..25), [(1, 0..10), (3, 0..5), (4, 0..10)]);
        assert_eq!(cut(9..11), [(1, 9..10), (3, 0..1)]);
        assert_eq!(cut(15..16), [(4, 0..1)]);
        assert!(cut(25..30).is_empty());
    }
}
