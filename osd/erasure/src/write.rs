//! Writes: turns the data changes of one transaction into changes of each shard.
//!
//! The changed columns are cut into bands in which each data shard is either changed or unchanged throughout. The parity
//! of a band is encoded from the new bytes and the unchanged shards, or updated by a delta computed from the old bytes
//! of the changed shards. The plan takes the way that reads less. Bytes past the old end of a shard are zero and are
//! never read.
//!
//! Clearing an omap, or removing or replacing more than 256 KiB of its entries in one operation, takes time in
//! proportion to the object's whole omap.

use bytes::Bytes;
use types::{Error, Extent, Result};

use crate::{
    Layout, ShardData, ShardExtent, ShardMemory, ShardSet,
    shards::{clip, index, is_zero, merge, span, xor},
};

/// A change to the bytes of an object, with the meaning of the `StoreOp` of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DataOp {
    /// Replaces bytes and grows the object as needed.
    Write {
        /// The logical offset.
        offset: u64,
        /// The bytes.
        data: Bytes,
    },
    /// Makes a range read as zeroes. The size does not change.
    Zero(Extent),
    /// Sets the size.
    Truncate(u64),
}

/// A change to one shard, in offsets of the shard's stored object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardOp {
    /// Sets the size. A truncation that shrinks is the first op of its shard, and one that grows is the last.
    Truncate(u64),
    /// Replaces bytes.
    Write {
        /// The offset in the shard.
        offset: u64,
        /// The bytes.
        data: Bytes,
    },
    /// Makes a range read as zeroes.
    Zero(Extent),
    /// Adds a delta to stored parity. Not idempotent: it must be applied once, to the version that the plan was made
    /// for. It lies within the shard's old size and overlaps no other op.
    Xor {
        /// The offset in the shard.
        offset: u64,
        /// The delta.
        data: Bytes,
    },
}

/// How a partial stripe write may update parity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParityUpdate {
    /// By [`ShardOp::Xor`], where the replaced data and the old parity lie on no more shards than the unchanged data.
    Delta,
    /// Only by encoding it again, so that every op is idempotent.
    Reencode,
}

/// A range with its new content; `None` stands for zeroes.
#[derive(Debug, Clone)]
struct Segment {
    extent: Extent,
    data: Option<Bytes>,
}

impl Segment {
    /// The part of this segment from `begin` to `end`, if there is one.
    fn part(&self, begin: u64, end: u64) -> Option<Self> {
        let (start, extent) = (self.extent.offset, span(begin.max(self.extent.offset), end.min(self.extent.end())));
        let slice = |data: &Bytes| data.slice(index(extent.offset - start)..index(extent.end() - start));
        (extent.length > 0).then(|| Self { extent, data: self.data.as_ref().map(slice) })
    }

    fn into_op(self) -> ShardOp {
        self.data.map_or(ShardOp::Zero(self.extent), |data| ShardOp::Write { offset: self.extent.offset, data })
    }
}

/// The part of a logical segment that lies in one data shard. Its bytes are copied only when the plan is finished.
#[derive(Debug)]
struct Change {
    /// In offsets of the shard.
    extent: Extent,
    source: Segment,
}

/// The net effect of a list of ops: the object is cut to `kept`, the segments are applied, and it grows to `size`.
struct Effect {
    kept: u64,
    size: u64,
    /// Sorted and disjoint.
    segments: Vec<Segment>,
}

impl Effect {
    fn of(old_size: u64, ops: &[DataOp]) -> Self {
        let mut effect = Self { kept: old_size, size: old_size, segments: Vec::new() };
        for op in ops {
            match op {
                DataOp::Write { data, .. } if data.is_empty() => {}
                DataOp::Write { offset, data } => {
                    let extent = Extent { offset: *offset, length: data.len() as u64 };
                    effect.size = effect.size.max(extent.end());
                    effect.replace(extent, Some(Segment { extent, data: Some(data.clone()) }));
                }
                DataOp::Zero(extent) => {
                    let stored = clip(*extent, effect.kept);
                    effect.replace(*extent, (stored.length > 0).then_some(Segment { extent: stored, data: None }));
                }
                DataOp::Truncate(size) => {
                    (effect.kept, effect.size) = (effect.kept.min(*size), *size);
                    effect.replace(span(*size, u64::MAX), None);
                }
            }
        }
        effect
    }

    fn replace(&mut self, extent: Extent, segment: Option<Segment>) {
        let before = self.segments.iter().filter_map(|old| old.part(0, extent.offset));
        let after = self.segments.iter().filter_map(|old| old.part(extent.end(), u64::MAX));
        self.segments = before.chain(segment).chain(after).collect();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Method {
    /// Every data shard is zero afterwards.
    Zero,
    Encode,
    Delta,
}

/// Columns whose parity changes, all in the same way.
#[derive(Debug)]
struct Band {
    columns: Extent,
    method: Method,
    /// For each data shard, the index of the change that has its new bytes; `None` if it is unchanged or becomes zero.
    new: Vec<Option<usize>>,
    /// The data shards whose old bytes are needed.
    reads: ShardSet,
}

/// A write that waits for the old bytes that it needs.
#[derive(Debug)]
pub struct WritePlan {
    layout: Layout,
    old_size: u64,
    kept: u64,
    new_size: u64,
    /// For each data shard, its sorted and disjoint changes.
    changes: Vec<Vec<Change>>,
    bands: Vec<Band>,
    reads: Vec<Extent>,
}

impl Layout {
    /// Plans the ops of one transaction on an object of `old_size` bytes. To replace the object, begin with
    /// `Truncate(0)`.
    pub fn plan_write(self, old_size: u64, ops: &[DataOp], parity: ParityUpdate) -> WritePlan {
        let Effect { kept, size, segments } = Effect::of(old_size, ops);
        let changes_of = |shard| {
            let part = |segment: &Segment| {
                Some(Change { extent: self.shard_extent(segment.extent, shard)?, source: segment.clone() })
            };
            segments.iter().filter_map(part).collect()
        };
        let changes = (0..self.data_shards()).map(changes_of).collect();
        let mut plan =
            WritePlan { layout: self, old_size, kept, new_size: size, changes, bands: Vec::new(), reads: Vec::new() };
        plan.bands = plan.cuts().windows(2).filter_map(|cut| plan.band(span(cut[0], cut[1]), parity)).collect();
        let reads = plan
            .bands
            .iter()
            .flat_map(|band| band.reads.iter().flat_map(|shard| self.logical_extents(shard, band.columns)));
        plan.reads = merge(reads.collect());
        plan
    }
}

impl WritePlan {
    /// The logical ranges of the old object that [`WritePlan::finish`] needs, sorted and without overlap.
    pub fn reads(&self) -> &[Extent] {
        &self.reads
    }

    /// The ranges of the parity shards that get a [`ShardOp::Xor`], exactly.
    pub fn parity_reads(&self) -> Vec<ShardExtent> {
        let deltas = self.bands.iter().filter(|band| band.method == Method::Delta);
        let extents = merge(deltas.map(|band| band.columns).collect());
        let shards = self.layout.data_shards()..self.layout.shards();
        shards.flat_map(|shard| extents.iter().map(move |extent| ShardExtent { shard, extent: *extent })).collect()
    }

    /// The most bytes that [`WritePlan::finish`] puts into the ops of one parity shard.
    pub fn parity_bytes(&self) -> u64 {
        self.bands.iter().filter(|band| band.method != Method::Zero).map(|band| band.columns.length).sum()
    }

    /// The size of the object after the write.
    pub fn new_size(&self) -> u64 {
        self.new_size
    }

    /// The ops of each shard, by position. `old` holds the bytes of [`WritePlan::reads`], in the same order.
    ///
    /// # Errors
    /// `Invalid` if `old` does not match the planned reads.
    pub fn finish(self, old: &[Bytes], memory: ShardMemory) -> Result<Vec<Vec<ShardOp>>> {
        if !self.reads.iter().map(|read| read.length).eq(old.iter().map(|bytes| bytes.len() as u64)) {
            return Err(Error::invalid(format!("the old bytes of a write do not match its reads {:?}", self.reads)));
        }
        let layout = self.layout;
        let mut known = ShardData::default();
        for (read, bytes) in self.reads.iter().zip(old) {
            for part in layout.data_extents(*read) {
                let gathered = (memory.concatenate)(&layout.gather(read.offset, bytes, part.shard, part.extent));
                known.insert(part.shard, part.extent.offset, gathered);
            }
        }
        let new: Vec<Vec<Segment>> = (0..layout.data_shards()).map(|shard| self.new_segments(shard, memory)).collect();
        let parity = self.parity_ops(&known, &new, memory);
        let data = new.into_iter().map(|segments| segments.into_iter().map(Segment::into_op).collect());
        let shards = data.chain(parity).enumerate();
        Ok(shards.map(|(shard, ops)| self.with_truncations(shard, ops)).collect())
    }

    fn new_segments(&self, shard: usize, memory: ShardMemory) -> Vec<Segment> {
        let gather = |Change { extent, source }: &Change| {
            let chunks =
                source.data.as_ref().map(|data| self.layout.gather(source.extent.offset, data, shard, *extent));
            Segment { extent: *extent, data: chunks.as_deref().map(memory.concatenate) }
        };
        self.changes[shard].iter().map(gather).collect()
    }

    /// The length of a data shard that the parity still covers once the parity is cut for `kept`. What lies between
    /// the shard's own cut and this length must be taken out of the parity.
    fn covered(&self, shard: usize) -> u64 {
        self.layout.shard_size(self.old_size, shard).min(self.layout.shard_size(self.kept, 0))
    }

    /// The columns at which any data shard begins or ends a change or its content.
    fn cuts(&self) -> Vec<u64> {
        let of_changes = self.changes.iter().flatten().flat_map(|change| [change.extent.offset, change.extent.end()]);
        let ends = |shard| [self.layout.shard_size(self.kept, shard), self.covered(shard)];
        let mut cuts: Vec<u64> = of_changes.chain((0..self.changes.len()).flat_map(ends)).collect();
        cuts.sort_unstable();
        cuts.dedup();
        cuts
    }

    /// How the parity of the columns between two neighbouring cuts changes; `None` if it does not.
    fn band(&self, columns: Extent, parity: ParityUpdate) -> Option<Band> {
        let (mut replaced, mut unchanged) = (ShardSet::EMPTY, ShardSet::EMPTY);
        let mut new = Vec::with_capacity(self.changes.len());
        for (shard, changes) in self.changes.iter().enumerate() {
            let next = changes.partition_point(|change| change.extent.end() <= columns.offset);
            let change = changes.get(next).filter(|change| change.extent.offset < columns.end());
            if columns.offset < self.covered(shard) {
                match change.is_some() || columns.offset >= self.layout.shard_size(self.kept, shard) {
                    true => replaced = replaced.with(shard),
                    false => unchanged = unchanged.with(shard),
                }
            }
            new.push(change.is_some_and(|change| change.source.data.is_some()).then_some(next));
        }
        let has_data = new.iter().any(Option::is_some);
        let is_delta_cheaper = replaced.len() + self.layout.parity_shards() <= unchanged.len();
        let (method, reads) = match () {
            () if !has_data && replaced.is_empty() => return None,
            () if !has_data && unchanged.is_empty() => (Method::Zero, ShardSet::EMPTY),
            () if parity == ParityUpdate::Delta && is_delta_cheaper => (Method::Delta, replaced),
            () => (Method::Encode, unchanged),
        };
        Some(Band { columns, method, new, reads })
    }

    /// One op per parity shard for each run of adjacent bands with the same method.
    fn parity_ops(&self, old: &ShardData, new: &[Vec<Segment>], memory: ShardMemory) -> Vec<Vec<ShardOp>> {
        let mut ops = vec![Vec::new(); self.layout.parity_shards()];
        for run in self.bands.chunk_by(|a, b| a.method == b.method && a.columns.end() == b.columns.offset) {
            let (method, offset) = (run[0].method, run[0].columns.offset);
            let extent = span(offset, run[run.len() - 1].columns.end());
            if method == Method::Zero {
                ops.iter_mut().for_each(|ops| ops.push(ShardOp::Zero(extent)));
                continue;
            }
            let buffers = (memory.build)(ops.len(), index(extent.length), &mut |buffers| {
                for band in run {
                    let range = index(band.columns.offset - offset)..index(band.columns.end() - offset);
                    let mut parity: Vec<&mut [u8]> =
                        buffers.iter_mut().map(|buffer| &mut buffer[range.clone()]).collect();
                    let inputs = band.inputs(old, new);
                    self.layout.codec().encode(&inputs.iter().map(Option::as_deref).collect::<Vec<_>>(), &mut parity);
                }
            });
            for (ops, data) in ops.iter_mut().zip(buffers) {
                ops.push(match method {
                    Method::Delta => ShardOp::Xor { offset, data },
                    _ if is_zero(&data) => ShardOp::Zero(extent),
                    _ => ShardOp::Write { offset, data },
                });
            }
        }
        ops
    }

    fn with_truncations(&self, shard: usize, mut ops: Vec<ShardOp>) -> Vec<ShardOp> {
        let [old, kept, new] =
            [self.old_size, self.kept, self.new_size].map(|size| self.layout.shard_size(size, shard));
        let written = ops.iter().filter_map(|op| match op {
            ShardOp::Write { offset, data } => Some(offset + data.len() as u64),
            _ => None,
        });
        if written.fold(kept, u64::max) < new {
            ops.push(ShardOp::Truncate(new));
        }
        if kept < old {
            ops.insert(0, ShardOp::Truncate(kept));
        }
        ops
    }
}

impl Band {
    /// What to encode for each data shard: its bytes after the write or, for a delta, their change.
    fn inputs(&self, old: &ShardData, new: &[Vec<Segment>]) -> Vec<Option<Bytes>> {
        let input = |(shard, change): (usize, &Option<usize>)| {
            let new = change.and_then(|change| new[shard][change].part(self.columns.offset, self.columns.end())?.data);
            let read = || old.get(shard, self.columns).expect("the plan reads the old bytes of its bands");
            match (self.reads.contains(shard).then(read), new) {
                (Some(old), Some(new)) => Some(xor(&old, &new)),
                (old, new) => old.or(new),
            }
        };
        self.new.iter().enumerate().map(input).collect()
    }
}
