//! Object data in the data pool, striped over RADOS objects ("pieces").
//!
//! ```text
//! <tag>        the first piece, with the attribute `owner`: where the index references this blob, or will
//! <tag>.<n>    the n-th piece, from 1 on
//! ```
//! The first write of a blob is durable before any other is sent. Writes are sent in order, with at most
//! [`PIECES_IN_FLIGHT_MAX`] outstanding. So a partly written blob has no piece after that many missing ones.
//!
//! [Inline data](crate::inline) passes through the same calls, which neither write nor remove anything for it.

mod cache;
mod download;
mod layout;

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use bytes::Bytes;
use client::{
    Error, ErrorKind, Object, OpBuilder, Pool, Result, SubOpResult,
    classes::s3_index::{Blob, Data, Tag},
};
use futures::{
    StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream, FuturesUnordered},
};
use serde::{Deserialize, Serialize};
use telemetry::MetricRegistry;
use types::Release;

use crate::{
    StoreError, StoreResult,
    admission::Ticket,
    body::Body,
    encryption::{self, ObjectKey},
    hashing::Lanes,
    indexes::unless_missing,
    inline::{self, is_inline},
    memory::{Budget, Extent},
    objects::Part,
    write_intents::{Lease, WriteIntents},
};
use cache::Cache;
use download::{Memory, Span, length_of};

/// Bytes in a piece: large enough that the cost of an operation is small beside that of its bytes, small enough that
/// a piece's way through memory is short.
pub(crate) const PIECE_BYTES: u32 = 4 << 20;
/// Pieces of one blob that are written at once: enough to keep three OSDs busy.
pub(crate) const PIECES_IN_FLIGHT: usize = 4;
/// The limit while the budget has room: two commit batches of a hard disk. Only a client that outruns the disks reaches it.
const PIECES_IN_FLIGHT_MAX: usize = 16;
/// Pieces removed at once.
const REMOVALS_AT_ONCE: usize = 8;
/// The attribute of a first piece that says who owns it.
pub(crate) const OWNER_ATTRIBUTE: &str = "owner";

/// Where the shard of a bucket in the released format references a blob, or will.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The object of the bucket's shard.
    pub shard: String,
    /// Where in it.
    pub place: Place,
}

/// Where in a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Place {
    /// The entry of this key.
    Entry(Vec<u8>),
    /// A part.
    Part(Tag, u16),
}

/// The data pools. A pool is given by its id, or as `None` for the default one.
#[derive(Debug)]
pub struct Blobs {
    pool: Pool,
    intents: Arc<WriteIntents>,
    write_memory: Budget,
    read_memory: Memory,
    cache: Cache,
    lanes: Arc<Lanes>,
}

/// Where a read may take its bytes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// The data pool, whose OSDs verify their checksums. For data that is stored again, or compared.
    Stored,
    /// The gateway's cache, or else the data pool.
    Cached,
}

/// What was written, with its tag until the index names it.
#[derive(Debug)]
#[must_use = "written data is either committed or undone"]
pub struct Written {
    pub data: Data,
    /// The stored bytes, if the data is inline. They are not durable until the index has them.
    pub inline: Option<Bytes>,
    pool: Option<u64>,
    /// With the blob's owner record. `None` if nothing was written to the pool.
    lease: Option<(Lease, Bytes)>,
}

impl Written {
    /// The index names it now.
    pub fn committed(self) {
        if let Some((lease, _)) = self.lease {
            lease.settle();
        }
    }

    pub(crate) fn pool(&self) -> Option<u64> {
        self.pool
    }

    pub(crate) fn owner(&self) -> Option<&Bytes> {
        self.lease.as_ref().map(|(_, owner)| owner)
    }
}

impl Blobs {
    pub fn new(pool: Pool, intents: Arc<WriteIntents>, buffers: &Budget, registry: &MetricRegistry) -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            pool,
            intents,
            write_memory: buffers.for_transfers(),
            read_memory: Memory {
                buffers: buffers.for_transfers(),
                referenced: buffers.for_references(),
                copied: registry.counter(
                    "download_copied",
                    "bytes",
                    "Bytes of downloads copied to free shared memory.",
                ),
            },
            cache: Cache::new(registry),
            lanes: Arc::new(Lanes::new(cpus, registry)),
        }
    }

    /// Sets the capacity of the cache for [`Freshness::Cached`], which is zero at first.
    pub fn set_cache_bytes(&self, bytes: usize) {
        self.cache.set_capacity(bytes);
    }

    /// Frees the cache's expired entries, and never returns.
    pub(crate) async fn expire_cache(&self) {
        self.cache.expire().await;
    }

    /// `None` if the pool has been deleted.
    pub(crate) async fn pool(&self, id: Option<u64>) -> Result<Option<Pool>> {
        let Some(id) = id else { return Ok(Some(self.pool.clone())) };
        let cluster = self.pool.cluster();
        let map = cluster.map_with(|map| id < map.pool_next.0).await?;
        let Some(name) = map.pools.values().find(|pool| pool.id.0 == id).map(|pool| &pool.name) else {
            return Ok(None);
        };
        let pool = cluster.pool(name).await?;
        if pool.id().0 == id { Ok(Some(pool)) } else { Err(Error::retry(format!("pool `{name}` is being renamed"))) }
    }

    async fn existing_pool(&self, id: Option<u64>) -> Result<Pool> {
        let missing = || Error::damaged(format!("pool {} of a storage class has been deleted", id.unwrap_or_default()));
        self.pool(id).await?.ok_or_else(missing)
    }

    /// Writes a body to its end. After an error, the data has been removed or will be found by an orphan scan.
    pub fn write<'a>(
        &'a self,
        pool: Option<u64>,
        owner: &'a Bytes,
        body: &'a mut Body,
    ) -> BoxFuture<'a, StoreResult<Written>> {
        self.write_above(0, pool, owner, body)
    }

    /// Writes a body as [`Self::write`] does, but returns one of at most `inline_bytes_max` as inline data.
    pub fn write_above<'a>(
        &'a self,
        inline_bytes_max: u64,
        pool: Option<u64>,
        owner: &'a Bytes,
        body: &'a mut Body,
    ) -> BoxFuture<'a, StoreResult<Written>> {
        Box::pin(async move {
            let ticket = Ticket::current();
            ticket.begin_transfer(body.length()).await?;
            ticket.leave_window();
            let written = self.receive(inline_bytes_max, pool, owner, body).await?;
            ticket.enter_window().await;
            Ok(written)
        })
    }

    async fn receive(
        &self,
        inline_bytes_max: u64,
        pool: Option<u64>,
        owner: &Bytes,
        body: &mut Body,
    ) -> StoreResult<Written> {
        body.use_lanes(&self.lanes);
        let Some(first) = body.extent(PIECE_BYTES as usize, &self.write_memory).await? else {
            body.assert_complete(0);
            return Ok(Written { data: Data::Nothing, inline: None, pool, lease: None });
        };
        if body.is_at_end() && body.received() <= inline_bytes_max {
            body.catch_up().await?;
            body.assert_complete(first.bytes.len() as u64);
            let data = inline::new_data(first.bytes.len() as u64)?;
            return Ok(Written { data, inline: Some(first.bytes), pool, lease: None });
        }
        let target = self.existing_pool(pool).await?;
        let lease = self.intents.take().await?;
        let tag = lease.tag();
        match self.write_extents(&target, tag, owner, first, body).await {
            Ok(size) => {
                body.assert_complete(size);
                let data = Data::Blob(Blob { tag, size, piece_bytes: PIECE_BYTES });
                Ok(Written { data, inline: None, pool, lease: Some((lease, owner.clone())) })
            }
            Err(error) => {
                self.remove_half(pool, tag).await?;
                lease.settle();
                Err(error)
            }
        }
    }

    /// The writes that one upload may have in flight now. Earlier releases search only for the orphans of the smaller window.
    fn window(&self) -> usize {
        let is_wide = self.write_memory.is_within(2) && self.pool.cluster().map().daemons_support(Release::SIXTH);
        if is_wide { PIECES_IN_FLIGHT_MAX } else { PIECES_IN_FLIGHT }
    }

    /// Returns the size of the blob. No write is outstanding on return, so a removal cannot overtake one.
    async fn write_extents(
        &self,
        pool: &Pool,
        tag: Tag,
        owner: &Bytes,
        first: Extent,
        body: &mut Body,
    ) -> StoreResult<u64> {
        let mut in_flight = FuturesUnordered::new();
        let (ticket, mut size) = (Ticket::current(), 0);
        let sending = async {
            let mut next = Some(first);
            while let Some(extent) = next {
                let is_first = size == 0;
                assert!(in_flight.len() < PIECES_IN_FLIGHT_MAX, "an orphan scan searches only so far beyond a gap");
                // An upload has one private buffer, which must be written before the next is filled.
                let limit = if extent.share.is_some() { self.window() - 1 } else { 0 };
                let offset = size;
                size += extent.bytes.len() as u64;
                let permit = beside_writes(&mut in_flight, ticket.permit_data(extent.bytes.len())).await?;
                let write = Self::write_extent(pool, tag, offset, extent, body.is_at_end(), is_first.then_some(owner));
                in_flight.push(async move {
                    let _permit = permit;
                    write.await
                });
                while in_flight.len() > limit {
                    in_flight.try_next().await?;
                }
                let room = u64::from(PIECE_BYTES) - size % u64::from(PIECE_BYTES);
                let receiving = body.extent(usize::try_from(room).expect("a piece fits usize"), &self.write_memory);
                next = beside_writes(&mut in_flight, receiving).await??;
                if is_first {
                    in_flight.try_next().await?;
                }
            }
            Ok::<(), StoreError>(())
        };
        let mut outcome = sending.await;
        while let Some(written) = in_flight.next().await {
            outcome = outcome.and(written.map_err(StoreError::from));
        }
        outcome?;
        body.catch_up().await?;
        Ok(size)
    }

    /// Writes an extent at `offset` of a blob. The first write records the `owner`.
    async fn write_extent(
        pool: &Pool,
        tag: Tag,
        offset: u64,
        extent: Extent,
        is_last: bool,
        owner: Option<&Bytes>,
    ) -> Result<()> {
        assert_eq!(owner.is_some(), offset == 0, "the first write of a blob records its owner");
        let (number, offset) = (offset / u64::from(PIECE_BYTES), offset % u64::from(PIECE_BYTES));
        let Extent { bytes, share: _share } = extent;
        assert!(offset + bytes.len() as u64 <= u64::from(PIECE_BYTES), "an extent lies within one stripe object");
        let is_whole_piece = offset == 0 && (is_last || bytes.len() == PIECE_BYTES as usize);
        // Only this upload writes under its tag.
        let operation = OpBuilder::new().full_try().repeat_if_forgotten();
        let mut operation =
            if is_whole_piece { operation.write_full(bytes) } else { operation.write_at(offset, bytes) };
        if let Some(owner) = owner {
            operation = operation.set_xattr(OWNER_ATTRIBUTE, owner.clone());
        }
        piece(pool, tag, number)
            .operate(operation)
            .await
            .map(drop)
            .map_err(|failure| failure.error.context("write data"))
    }

    /// Removes data that no update has tried to reference. After an update, use [`Storage::settle`](crate::Storage::settle).
    pub async fn undo(&self, written: Written) -> Result<()> {
        self.remove(written.pool, &written.data).await?;
        written.committed();
        Ok(())
    }

    /// Removes a blob, and returns whether it existed.
    pub fn remove<'a>(&'a self, pool: Option<u64>, data: &'a Data) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let Some(blob) = striped(*data) else { return Ok(false) };
            let Some(pool) = self.pool(pool).await? else { return Ok(false) };
            let pieces = blob.size.div_ceil(u64::from(blob.piece_bytes)).max(1);
            // The first stripe object goes last, because it has the owner record.
            let others = stream::iter((1..pieces).map(|number| remove_piece(piece(&pool, blob.tag, number))));
            others.buffer_unordered(REMOVALS_AT_ONCE).try_for_each(|_| async { Ok(()) }).await?;
            remove_piece(piece(&pool, blob.tag, 0)).await
        })
    }

    /// Removes a blob of unknown size. The last stripe object goes first, so that a repeated call finds the rest.
    pub async fn remove_half(&self, pool: Option<u64>, tag: Tag) -> Result<()> {
        let Some(pool) = self.pool(pool).await? else { return Ok(()) };
        for (number, _) in later_pieces(&pool, tag).await?.into_iter().rev() {
            remove_piece(piece(&pool, tag, number)).await?;
        }
        remove_piece(piece(&pool, tag, 0)).await.map(drop)
    }

    /// Describes a blob by its stripe objects, with the time of the first one in milliseconds. `None` if that is gone.
    pub(crate) async fn measure(&self, pool: Option<u64>, tag: Tag) -> Result<Option<(Blob, u64)>> {
        let Some(pool) = self.pool(pool).await? else { return Ok(None) };
        let Some(first) = unless_missing(piece(&pool, tag, 0).stat().await)? else { return Ok(None) };
        let (number, size) = later_pieces(&pool, tag).await?.pop().unwrap_or((0, first.size));
        let blob = Blob { tag, size: number * u64::from(PIECE_BYTES) + size, piece_bytes: PIECE_BYTES };
        Ok(Some((blob, first.modified_ms)))
    }

    /// Whether the inline data or every stripe object of a part exists with its full size.
    pub async fn is_complete(&self, part: &Part) -> Result<bool> {
        let Some(blob) = striped(part.data) else { return Ok(!is_inline(part.data) || inline_bytes(part).is_ok()) };
        let Some(pool) = self.pool(part.placement.pool).await? else { return Ok(false) };
        let stripe = u64::from(blob.piece_bytes);
        for number in 0..blob.size.div_ceil(stripe) {
            let found = unless_missing(piece(&pool, blob.tag, number).stat().await)?;
            if found.is_none_or(|found| found.size < stripe.min(blob.size - number * stripe)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The owner record of a blob, or `None` if the pool has nothing under this tag.
    pub async fn owner(&self, pool: Option<u64>, tag: Tag) -> Result<Option<Bytes>> {
        let Some(pool) = self.pool(pool).await? else { return Ok(None) };
        match piece(&pool, tag, 0).operate(OpBuilder::new().stat().get_xattr(OWNER_ATTRIBUTE)).await {
            Ok(mut success) => match success.results.pop() {
                Some(SubOpResult::Data(bytes)) => Ok(Some(bytes)),
                _ => Err(Error::internal("the OSD's reply does not match the request")),
            },
            Err(failure) if failure.error.kind == ErrorKind::NotFound => Ok(None),
            Err(failure) => Err(failure.error),
        }
    }

    /// A range of the concatenated `parts`, decrypted if `key` is given. The stream pins `data` until it is dropped,
    /// and fails with `NotFound` if the data had been removed before.
    pub fn read(
        self: &Arc<Self>,
        data: Data,
        parts: Vec<Part>,
        range: Range<u64>,
        key: Option<&ObjectKey>,
    ) -> Result<BoxStream<'static, Result<Bytes>>> {
        self.read_from(Freshness::Stored, data, parts, range, key)
    }

    /// Reads as [`Self::read`] does. With [`Freshness::Cached`], the removal of the data may go unnoticed.
    pub fn read_from(
        self: &Arc<Self>,
        freshness: Freshness,
        data: Data,
        parts: Vec<Part>,
        range: Range<u64>,
        key: Option<&ObjectKey>,
    ) -> Result<BoxStream<'static, Result<Bytes>>> {
        let pin = match data {
            Data::Nothing => return Ok(stream::empty().boxed()),
            _ if is_inline(data) => return read_inline(&parts, range, key),
            Data::Blob(Blob { tag, .. }) | Data::Parts { upload: tag, .. } => self.intents.pin(tag),
        };
        let (mut ranges, mut pools, mut sections) = (Vec::new(), BTreeMap::new(), Vec::new());
        for (part, blob, mut range) in part_ranges(&parts, range) {
            if let Some(key) = key {
                let section = key.section(part, range)?;
                range = section.stored_range();
                sections.push(section);
            }
            if blob.piece_bytes == 0 {
                return Err(Error::damaged(format!("part {} has no stripe size", part.number)));
            }
            pools.extend(part.placement.pool.map(|pool| (blob.tag, pool)));
            ranges.push((blob, range));
        }
        let (blobs, ticket) = (Arc::clone(self), Ticket::current());
        let held = (pin, ticket.clone());
        let bytes = download::stream(ranges, self.read_memory.clone(), move |span| {
            Arc::clone(&blobs).read_span(ticket.clone(), freshness, pools.get(&span.tag).copied(), span)
        });
        let bytes = if key.is_some() { encryption::decrypt(bytes, sections) } else { bytes };
        Ok(bytes
            .inspect(move |_| {
                let _held = &held;
            })
            .boxed())
    }

    async fn read_span(
        self: Arc<Self>,
        ticket: Ticket,
        freshness: Freshness,
        pool: Option<u64>,
        span: Span,
    ) -> Result<Vec<Bytes>> {
        if freshness == Freshness::Stored {
            return self.read_stored(&ticket, pool, span).await;
        }
        let key = (pool, span.clone());
        if let Some(bytes) = self.cache.get(&key) {
            return Ok(vec![bytes]);
        }
        let chunks = self.read_stored(&ticket, pool, span).await?;
        self.cache.offer(&key, &chunks);
        Ok(chunks)
    }

    async fn read_stored(&self, ticket: &Ticket, pool: Option<u64>, span: Span) -> Result<Vec<Bytes>> {
        let _permit = ticket.permit_data(span.len()).await;
        let Span { tag, piece: number, range } = span;
        let wanted = range.end - range.start;
        let object = piece(&self.existing_pool(pool).await?, tag, number);
        let chunks = object.read_chunks(range).await.map_err(|error| error.context("read data"))?;
        let length = length_of(&chunks);
        if length as u64 != wanted {
            return Err(Error::damaged(format!("piece {number} of {tag} returned {length} of {wanted} bytes")));
        }
        Ok(chunks)
    }
}

/// Waits for `next`. The writes complete meanwhile, and return their memory and their permits.
async fn beside_writes<T>(
    writes: &mut FuturesUnordered<impl Future<Output = Result<()>>>,
    next: impl Future<Output = T>,
) -> Result<T> {
    tokio::pin!(next);
    loop {
        tokio::select! {
            output = &mut next => return Ok(output),
            Some(written) = writes.next() => written?,
        }
    }
}

/// The blob, if the data is in stripe objects of its own.
fn striped(data: Data) -> Option<Blob> {
    match data {
        Data::Blob(blob) if !is_inline(data) => Some(blob),
        _ => None,
    }
}

fn inline_bytes(part: &Part) -> Result<&Bytes> {
    let is_whole = |bytes: &&Bytes| matches!(part.data, Data::Blob(blob) if blob.size == bytes.len() as u64);
    part.inline.as_ref().filter(is_whole).ok_or_else(|| Error::damaged("inline data is missing or has the wrong size"))
}

fn read_inline(
    parts: &[Part],
    range: Range<u64>,
    key: Option<&ObjectKey>,
) -> Result<BoxStream<'static, Result<Bytes>>> {
    let Some((part, _, range)) = part_ranges(parts, range).pop() else { return Ok(stream::empty().boxed()) };
    let section = key.map(|key| key.section(part, range.clone())).transpose()?;
    let (stored, range) = (inline_bytes(part)?, section.as_ref().map_or(range, |section| section.stored_range()));
    let index = |offset| usize::try_from(offset).unwrap_or(usize::MAX);
    let bytes = stored.get(index(range.start)..index(range.end));
    let bytes = bytes.ok_or_else(|| Error::damaged("inline data is shorter than its object"))?;
    let bytes = stream::iter([Ok(stored.slice_ref(bytes))]).boxed();
    Ok(if let Some(section) = section { encryption::decrypt(bytes, vec![section]) } else { bytes })
}

fn piece(pool: &Pool, tag: Tag, number: u64) -> Object {
    if number == 0 { pool.object(tag.to_string()) } else { pool.object(format!("{tag}.{number}")) }
}

/// The numbers and sizes of the stripe objects that follow the first, for a blob of unknown size.
async fn later_pieces(pool: &Pool, tag: Tag) -> Result<Vec<(u64, u64)>> {
    let (mut found, mut number, mut missing) = (Vec::new(), 1, 0);
    while missing <= PIECES_IN_FLIGHT_MAX {
        let stat = unless_missing(piece(pool, tag, number).stat().await)?;
        missing = if stat.is_some() { 0 } else { missing + 1 };
        found.extend(stat.map(|stat| (number, stat.size)));
        number += 1;
    }
    Ok(found)
}

/// Returns whether the stripe object existed.
async fn remove_piece(piece: Object) -> Result<bool> {
    match piece.operate(OpBuilder::new().remove().full_try().repeat_if_forgotten()).await {
        Ok(_) => Ok(true),
        Err(failure) if failure.error.kind == ErrorKind::NotFound => Ok(false),
        Err(failure) => Err(failure.error.context("remove data")),
    }
}

/// The parts that a range of their concatenation touches, with the range in each.
fn part_ranges(parts: &[Part], range: Range<u64>) -> Vec<(&Part, Blob, Range<u64>)> {
    let mut begin = 0;
    let mut found = Vec::new();
    for part in parts {
        let end = begin + part.size;
        let overlap = range.start.max(begin)..range.end.min(end);
        if let Data::Blob(blob) = part.data
            && !overlap.is_empty()
        {
            found.push((part, blob, overlap.start - begin..overlap.end - begin));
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
            Part { data, size, ..Part::default() }
        };
        let parts = [part(1, 10), part(2, 0), part(3, 5), part(4, 10)];
        let cut = |range| -> Vec<(u64, Range<u64>)> {
            part_ranges(&parts, range).into_iter().map(|(_, blob, range)| (blob.tag.sequence, range)).collect()
        };
        assert_eq!(cut(0..25), [(1, 0..10), (3, 0..5), (4, 0..10)]);
        assert_eq!(cut(9..11), [(1, 9..10), (3, 0..1)]);
        assert_eq!(cut(15..16), [(4, 0..1)]);
        assert!(cut(25..30).is_empty());
    }
}
