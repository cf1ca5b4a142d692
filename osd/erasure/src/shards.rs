//! Sets of shards, ranges of shards, and the bytes that were fetched from them.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use types::Extent;

/// The granularity at which the store keeps holes.
pub(crate) const BLOCK_BYTES: u32 = 4096;

/// A set of shard positions below 32.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct ShardSet(u32);

impl ShardSet {
    /// No shard.
    pub const EMPTY: Self = Self(0);

    /// The positions `0..count`.
    pub fn all(count: usize) -> Self {
        (0..count).collect()
    }

    /// This set and one more shard.
    #[must_use]
    pub fn with(self, shard: usize) -> Self {
        Self(self.0 | 1 << shard)
    }

    /// This set except for one shard.
    #[must_use]
    pub fn without(self, shard: usize) -> Self {
        Self(self.0 & !(1 << shard))
    }

    /// Whether the shard is in the set.
    pub fn contains(self, shard: usize) -> bool {
        shard < u32::BITS as usize && self.0 >> shard & 1 == 1
    }

    /// The number of shards.
    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Whether the set has no shard.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The positions in ascending order.
    pub fn iter(self) -> impl Iterator<Item = usize> {
        (0..(u32::BITS - self.0.leading_zeros()) as usize).filter(move |shard| self.contains(*shard))
    }
}

impl FromIterator<usize> for ShardSet {
    fn from_iter<I: IntoIterator<Item = usize>>(shards: I) -> Self {
        shards.into_iter().fold(Self::EMPTY, Self::with)
    }
}

impl fmt::Debug for ShardSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// A range of one shard, in offsets of the shard's stored object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShardExtent {
    /// The shard's position.
    pub shard: usize,
    /// The range.
    pub extent: Extent,
}

/// Bytes fetched from the shards of one version of one object. A range that was not inserted is unknown, never zero.
#[derive(Debug, Clone, Default)]
pub struct ShardData {
    ranges: BTreeMap<(usize, u64), Bytes>,
}

impl ShardData {
    /// Records the bytes of a shard at an offset. Ranges may overlap.
    pub fn insert(&mut self, shard: usize, offset: u64, data: Bytes) {
        let known = self.ranges.entry((shard, offset)).or_default();
        if data.len() > known.len() {
            *known = data;
        }
    }

    /// The bytes of a range, if all of them are known. Copies only if the range spans several insertions.
    pub fn get(&self, shard: usize, extent: Extent) -> Option<Bytes> {
        let (mut parts, mut at) = (Vec::new(), extent.offset);
        while at < extent.end() {
            let mut earlier = self.ranges.range((shard, 0)..=(shard, at)).rev();
            let ((_, start), data) = earlier.find(|((_, start), data)| start + data.len() as u64 > at)?;
            let end = extent.end().min(start + data.len() as u64);
            parts.push(data.slice(index(at - start)..index(end - start)));
            at = end;
        }
        Some(concatenate(&parts))
    }
}

/// `stored` with a parity delta applied. The result is as long as `delta`; missing stored bytes count as zero.
pub fn xor(stored: &[u8], delta: &[u8]) -> Bytes {
    let mut result = delta.to_vec();
    result.iter_mut().zip(stored).for_each(|(byte, old)| *byte ^= old);
    result.into()
}

/// The parts of `data`, which belongs at `offset`, that remain without its all-zero 4 KiB blocks. Writing only these
/// parts keeps a rebuilt shard sparse.
pub fn data_runs(offset: u64, data: &Bytes) -> Vec<(u64, Bytes)> {
    let end = offset + data.len() as u64;
    let (mut runs, mut at) = (Vec::new(), offset);
    while at < end {
        let next = end.min((at + 1).next_multiple_of(BLOCK_BYTES.into()));
        if !is_zero(&data[index(at - offset)..index(next - offset)]) {
            runs.push(span(at, next));
        }
        at = next;
    }
    let slice = |run: Extent| (run.offset, data.slice(index(run.offset - offset)..index(run.end() - offset)));
    merge(runs).into_iter().map(slice).collect()
}

pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(64).all(|chunk| chunk.iter().fold(0, |any, byte| any | byte) == 0)
}

/// An offset into a buffer that is in memory.
pub(crate) fn index(offset: u64) -> usize {
    usize::try_from(offset).expect("a buffer's offsets fit in usize")
}

/// The range from `begin` to `end`; empty if `end` is not above `begin`.
pub(crate) fn span(begin: u64, end: u64) -> Extent {
    Extent { offset: begin, length: end.saturating_sub(begin) }
}

/// The part of `extent` below `size`.
pub(crate) fn clip(extent: Extent, size: u64) -> Extent {
    span(extent.offset.min(size), extent.end().min(size))
}

/// Sorts ranges and joins those that touch.
pub(crate) fn merge(mut extents: Vec<Extent>) -> Vec<Extent> {
    extents.sort_unstable();
    extents.dedup_by(|next, last| {
        let touches = next.offset <= last.end();
        if touches {
            *last = span(last.offset, last.end().max(next.end()));
        }
        touches
    });
    extents
}

/// Joins buffers; a single buffer is not copied.
pub fn concatenate(parts: &[Bytes]) -> Bytes {
    if let [part] = parts { part.clone() } else { parts.concat().into() }
}
