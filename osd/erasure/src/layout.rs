//! The stripe layout: where each byte of an object lies in its shards.
//!
//! An object is cut into chunks of one stripe unit, which go to the data shards in turn. Nothing is padded: a data shard
//! ends with its last byte, and each parity shard is as long as shard 0.

use bytes::Bytes;
use types::{Error, Extent, Result, limits};

use crate::{
    codec::Codec,
    shards::{BLOCK_BYTES, index, span},
};

/// The code and the stripe geometry of an erasure-coded pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layout {
    data_shards: u32,
    parity_shards: u32,
    stripe_unit: u32,
}

impl Layout {
    /// A layout of k data shards and m parity shards.
    ///
    /// # Errors
    /// `Invalid` unless k is 2 to 16, m is 1 to 4, and the stripe unit is a multiple of 4 KiB up to 1 MiB.
    pub fn new(data_shards: u32, parity_shards: u32, stripe_unit: u32) -> Result<Self> {
        let is_valid = limits::ERASURE_DATA_SHARDS.contains(&data_shards)
            && limits::ERASURE_PARITY_SHARDS.contains(&parity_shards)
            && limits::ERASURE_STRIPE_UNIT_BYTES.contains(&stripe_unit)
            && stripe_unit.is_multiple_of(BLOCK_BYTES);
        if !is_valid {
            return Err(Error::invalid(format!(
                "unsupported erasure code k={data_shards} m={parity_shards} stripe_unit={stripe_unit}"
            )));
        }
        Ok(Self { data_shards, parity_shards, stripe_unit })
    }

    /// k: the number of shards that hold data, and that suffice to decode.
    pub fn data_shards(self) -> usize {
        self.data_shards as usize
    }

    /// m: the number of shards that may be lost.
    pub fn parity_shards(self) -> usize {
        self.parity_shards as usize
    }

    /// k + m.
    pub fn shards(self) -> usize {
        self.data_shards() + self.parity_shards()
    }

    /// Consecutive bytes of an object that lie in one shard.
    pub fn stripe_unit(self) -> u64 {
        self.stripe_unit.into()
    }

    /// Bytes of an object in one stripe: one stripe unit on each data shard.
    pub fn stripe_width(self) -> u64 {
        self.stripe_unit() * u64::from(self.data_shards)
    }

    /// The size of a shard of an object of `object_size` bytes.
    pub fn shard_size(self, object_size: u64, shard: usize) -> u64 {
        let position = if shard < self.data_shards() { shard as u64 } else { 0 };
        let in_last_stripe = (object_size % self.stripe_width()).saturating_sub(position * self.stripe_unit());
        object_size / self.stripe_width() * self.stripe_unit() + in_last_stripe.min(self.stripe_unit())
    }

    /// The part of a data shard that holds bytes of a logical range; it is always contiguous. For a parity shard, the
    /// smallest range that covers those parts. `None` if the range does not touch the shard.
    pub fn shard_extent(self, logical: Extent, shard: usize) -> Option<Extent> {
        if shard >= self.data_shards() {
            let parts = (0..self.data_shards()).filter_map(|shard| self.shard_extent(logical, shard));
            return parts.reduce(|all, part| span(all.offset.min(part.offset), all.end().max(part.end())));
        }
        let part = span(self.shard_size(logical.offset, shard), self.shard_size(logical.end(), shard));
        (part.length > 0).then_some(part)
    }

    /// The logical ranges that a range of a data shard holds, in order. A parity shard holds none.
    pub fn logical_extents(self, shard: usize, extent: Extent) -> impl Iterator<Item = Extent> {
        let (unit, width) = (self.stripe_unit(), self.stripe_width());
        let extent = if shard < self.data_shards() { extent } else { span(0, 0) };
        self.chunks(extent).map(move |chunk| Extent {
            offset: chunk.offset / unit * width + shard as u64 * unit + chunk.offset % unit,
            length: chunk.length,
        })
    }

    /// The data shard that holds the byte at a logical offset.
    pub fn shard_of(self, offset: u64) -> usize {
        index(offset % self.stripe_width() / self.stripe_unit())
    }

    /// A range cut at the multiples of the stripe unit.
    pub(crate) fn chunks(self, extent: Extent) -> impl Iterator<Item = Extent> {
        let mut at = extent.offset;
        std::iter::from_fn(move || {
            let chunk = span(at, extent.end().min((at - at % self.stripe_unit()).saturating_add(self.stripe_unit())));
            at = chunk.end();
            (chunk.length > 0).then_some(chunk)
        })
    }

    /// The chunks of `data`, which lies at a logical offset, that belong to one range of a data shard.
    pub(crate) fn gather(self, offset: u64, data: &Bytes, shard: usize, extent: Extent) -> Vec<Bytes> {
        let slice = |part: Extent| data.slice(index(part.offset - offset)..index(part.end() - offset));
        self.logical_extents(shard, extent).map(slice).collect()
    }

    pub(crate) fn codec(self) -> &'static Codec {
        Codec::shared(self.data_shards(), self.parity_shards())
    }
}
