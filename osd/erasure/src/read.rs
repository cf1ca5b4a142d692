//! Reads and recovery: which ranges to fetch from which shards, and how to get the wanted bytes from the replies.
//!
//! A range that an available shard holds is fetched from that shard alone. Any other range is decoded from the same
//! columns of k shards. A data shard that ends before those columns is known to be zero there and is not fetched.

use bytes::Bytes;
use types::{Error, Extent, Result};

use crate::{
    Layout, ShardData, ShardExtent, ShardSet,
    shards::{clip, concatenate, index, merge, span},
};

impl Layout {
    /// The ranges to fetch for logical ranges of an object of `size` bytes, sorted and without overlap.
    ///
    /// # Errors
    /// `Damaged` if the available shards do not suffice.
    pub fn plan_read(self, size: u64, logical: &[Extent], available: ShardSet) -> Result<Vec<ShardExtent>> {
        let wanted = logical.iter().flat_map(|extent| self.data_extents(clip(*extent, size)));
        self.plan(size, wanted, available)
    }

    /// The ranges to fetch for a range of any shard, data or parity.
    ///
    /// # Errors
    /// `Damaged` if the available shards do not suffice.
    pub fn plan_rebuild(self, size: u64, wanted: ShardExtent, available: ShardSet) -> Result<Vec<ShardExtent>> {
        self.plan(size, [wanted].into_iter(), available)
    }

    /// The bytes of a logical range, up to the end of the object.
    ///
    /// # Errors
    /// `Damaged` if `data` lacks a range that the plan asked for.
    pub fn assemble(self, size: u64, logical: Extent, data: &ShardData) -> Result<Bytes> {
        Ok(concatenate(&self.assemble_chunks(size, logical, data)?))
    }

    /// The result of [`Self::assemble`], cut at the multiples of the stripe unit. Fetched bytes are not copied.
    ///
    /// # Errors
    /// `Damaged` if `data` lacks a range that the plan asked for.
    pub fn assemble_chunks(self, size: u64, logical: Extent, data: &ShardData) -> Result<Vec<Bytes>> {
        let logical = clip(logical, size);
        let mut shards = vec![Bytes::new(); self.data_shards()];
        for part in self.data_extents(logical) {
            shards[part.shard] = self.rebuild(size, part, data)?;
        }
        let take = |chunk: Extent| shards[self.shard_of(chunk.offset)].split_to(index(chunk.length));
        Ok(self.chunks(logical).map(take).collect())
    }

    /// The bytes of a range of any shard, up to the end of that shard.
    ///
    /// # Errors
    /// `Damaged` if `data` lacks a range that the plan asked for.
    pub fn rebuild(self, size: u64, wanted: ShardExtent, data: &ShardData) -> Result<Bytes> {
        let extent = clip(wanted.extent, self.shard_size(size, wanted.shard));
        if let Some(bytes) = data.get(wanted.shard, extent) {
            return Ok(bytes);
        }
        let part = |columns| {
            data.get(wanted.shard, columns).map_or_else(|| self.decode(size, wanted.shard, columns, data), Ok)
        };
        Ok(concatenate(&self.cut_at_shard_ends(size, extent).map(part).collect::<Result<Vec<_>>>()?))
    }

    pub(crate) fn data_extents(self, logical: Extent) -> impl Iterator<Item = ShardExtent> {
        (0..self.data_shards())
            .filter_map(move |shard| Some(ShardExtent { shard, extent: self.shard_extent(logical, shard)? }))
    }

    fn plan(
        self,
        size: u64,
        wanted: impl Iterator<Item = ShardExtent>,
        available: ShardSet,
    ) -> Result<Vec<ShardExtent>> {
        let mut fetched = vec![Vec::new(); self.shards()];
        for ShardExtent { shard, extent } in wanted {
            for columns in self.cut_at_shard_ends(size, clip(extent, self.shard_size(size, shard))) {
                let sources = match available.contains(shard) {
                    true => ShardSet::EMPTY.with(shard),
                    false => self.sources(size, shard, columns, available)?,
                };
                sources.iter().for_each(|source| fetched[source].push(columns));
            }
        }
        let ranges = |(shard, extents)| merge(extents).into_iter().map(move |extent| ShardExtent { shard, extent });
        Ok(fetched.into_iter().enumerate().flat_map(ranges).collect())
    }

    /// Cuts a range so that each shard either covers a part or ends before it.
    fn cut_at_shard_ends(self, size: u64, extent: Extent) -> impl Iterator<Item = Extent> {
        let ends = (0..self.data_shards()).rev().map(move |shard| self.shard_size(size, shard));
        let mut at = extent.offset;
        ends.filter_map(move |end| {
            let part = span(at, end.min(extent.end()));
            at = part.end();
            (part.length > 0).then_some(part)
        })
    }

    /// The shards to decode from, besides those that end before the columns. Data shards come first, since a read
    /// often needs them anyway.
    fn sources(self, size: u64, wanted: usize, columns: Extent, available: ShardSet) -> Result<ShardSet> {
        let reaches = |shard: &usize| self.shard_size(size, *shard) > columns.offset;
        let needed = (0..self.data_shards()).filter(reaches).count();
        let usable = (0..self.shards()).filter(|shard| available.contains(*shard)).filter(reaches);
        let sources: ShardSet = usable.take(needed).collect();
        if sources.len() < needed {
            return Err(Error::damaged(format!(
                "cannot decode shard {wanted} at offset {}: {needed} shards are needed, but only {sources:?} can be read",
                columns.offset
            )));
        }
        Ok(sources)
    }

    fn decode(self, size: u64, wanted: usize, columns: Extent, data: &ShardData) -> Result<Bytes> {
        let known: Vec<Option<Bytes>> = (0..self.shards()).map(|shard| data.get(shard, columns)).collect();
        let present = (0..self.shards()).filter(|shard| known[*shard].is_some()).collect();
        let sources = self.sources(size, wanted, columns, present)?;
        let zeroes = vec![0; if sources.len() < self.data_shards() { index(columns.length) } else { 0 }];
        let source = |shard: usize| match self.shard_size(size, shard) > columns.offset {
            true => known[shard].as_deref().filter(|_| sources.contains(shard)),
            false => Some(&zeroes[..]),
        };
        Ok(self.codec().decode(&(0..self.shards()).map(source).collect::<Vec<_>>(), wanted).into())
    }
}
