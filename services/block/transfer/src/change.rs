//! Changes to an image's content, and how they are read from an image.

use std::ops::Range;

use block::{DiffExtent, DiffOptions, Image};
use bytes::Bytes;
use client::{Error, Result};
use futures::{Stream, TryStreamExt, stream};

/// Bytes of the largest [`Change::Write`].
pub(crate) const CHUNK_BYTES: u64 = 4 << 20;
/// Chunks that one transfer reads ahead.
const READS_IN_FLIGHT: usize = 8;
/// Objects whose extents are listed at once, which bounds the memory of a transfer.
const OBJECTS_PER_LISTING: u64 = 1024;
/// Aligned blocks of this size that hold only zeroes are transferred as holes.
const SPARSE_BYTES: usize = 4096;

/// Called with the bytes of the image that a transfer has passed, and the image's size.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Send + Sync);

/// New content of one range of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The range from `offset` holds `data`.
    Write {
        /// In bytes from the start of the image.
        offset: u64,
        /// At most 4 MiB.
        data: Bytes,
    },
    /// The range reads as zeroes.
    Zero(Range<u64>),
}

impl Change {
    /// The bytes of the image that it covers.
    pub fn range(&self) -> Range<u64> {
        match self {
            Self::Write { offset, data } => *offset..offset + data.len() as u64,
            Self::Zero(range) => range.clone(),
        }
    }

    /// Splits `data` into writes and runs of zeroes.
    pub fn sparse(offset: u64, data: &Bytes) -> Vec<Self> {
        let (mut changes, mut end) = (Vec::new(), offset);
        for run in block::nonzero_runs(data, SPARSE_BYTES) {
            let data = data.slice(chunk_length(run.start)..chunk_length(run.end));
            changes.extend([Self::Zero(end..offset + run.start), Self::Write { offset: offset + run.start, data }]);
            end = offset + run.end;
        }
        changes.push(Self::Zero(end..offset + data.len() as u64));
        changes.retain(|change| !change.range().is_empty());
        changes
    }
}

/// The changes in `image` from offset `start` on, in ascending order. Without a base snapshot in `options`, every
/// range that is not reported reads as zeroes.
pub fn changes<'a>(image: &'a Image, start: u64, options: &'a DiffOptions) -> impl Stream<Item = Result<Change>> + 'a {
    stream::once(image.diff_base(options)).map_ok(move |base| changes_since(image, start, base, options)).try_flatten()
}

/// [`changes`] since the snapshot with the id `base`, which replaces `options.from_snapshot`.
pub(crate) fn changes_since<'a>(
    image: &'a Image,
    start: u64,
    base: Option<u64>,
    options: &'a DiffOptions,
) -> impl Stream<Item = Result<Change>> + 'a {
    let size = image.size();
    let list = move |offset: u64| async move {
        if offset >= size {
            return Ok(None);
        }
        // In a task, because a listing that stood still with a slow consumer would block the image's header reads.
        let listing = tokio::spawn(list_next(image.clone(), offset..size, base, options.clone())).await;
        listing.map_err(|error| Error::internal(format!("a listing of extents did not finish: {error}")))?.map(Some)
    };
    stream::try_unfold(start, list)
        .map_ok(|extents| stream::iter(extents.into_iter().flat_map(chunks).map(Ok)))
        .try_flatten()
        .map_ok(move |extent| read(image, extent))
        .try_buffered(READS_IN_FLIGHT)
        .map_ok(|changes| stream::iter(changes.into_iter().map(Ok)))
        .try_flatten()
}

/// Lists the extents of the first part of `range` that may have any, and returns them with the end of that part.
async fn list_next(
    image: Image,
    range: Range<u64>,
    base: Option<u64>,
    options: DiffOptions,
) -> Result<(Vec<DiffExtent>, u64)> {
    let step = image.object_size() * OBJECTS_PER_LISTING;
    let start = image.skip_unwritten(range.start).await?.clamp(range.start, range.end);
    let end = (start - start % step + step).min(range.end);
    // Even for an empty range, this fails if one of the two snapshots has been removed.
    Ok((image.diff_since(start..end, base, &options).await?, end))
}

/// Splits an extent with data into chunks; a hole stays whole.
fn chunks(extent: DiffExtent) -> impl Iterator<Item = DiffExtent> {
    let parts = split(extent.offset..extent.offset + extent.length, if extent.exists { CHUNK_BYTES } else { u64::MAX });
    parts.map(move |part| DiffExtent { offset: part.start, length: part.end - part.start, exists: extent.exists })
}

async fn read(image: &Image, extent: DiffExtent) -> Result<Vec<Change>> {
    if !extent.exists {
        return Ok(vec![Change::Zero(extent.offset..extent.offset + extent.length)]);
    }
    Ok(Change::sparse(extent.offset, &image.read(extent.offset, chunk_length(extent.length)).await?))
}

/// The length of a chunk as an index.
pub(crate) fn chunk_length(length: u64) -> usize {
    usize::try_from(length).expect("a chunk has at most 4 MiB")
}

/// Splits a range at the multiples of `step`.
pub(crate) fn split(range: Range<u64>, step: u64) -> impl Iterator<Item = Range<u64>> {
    let mut start = range.start;
    std::iter::from_fn(move || {
        let part = start..(start - start % step).saturating_add(step).min(range.end);
        start = part.end.max(start);
        (!part.is_empty()).then_some(part)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_blocks_become_holes() {
        let mut data = vec![0; 4 * SPARSE_BYTES + 10];
        (data[2 * SPARSE_BYTES], data[4 * SPARSE_BYTES - 1]) = (1, 1);
        let data = Bytes::from(data);
        let write = Change::Write { offset: 100 + 8192, data: data.slice(8192..16384) };
        assert_eq!(Change::sparse(100, &data), [Change::Zero(100..8292), write, Change::Zero(16484..16494)]);
        assert_eq!(Change::sparse(0, &Bytes::new()), []);
    }

    #[test]
    fn ranges_are_split_at_multiples() {
        assert_eq!(split(5..21, 10).collect::<Vec<_>>(), [5..10, 10..20, 20..21]);
        assert_eq!(split(5..u64::MAX, u64::MAX).count(), 1);
        assert_eq!(split(7..7, 10).count(), 0);
    }
}
