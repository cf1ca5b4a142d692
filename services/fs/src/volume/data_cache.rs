//! A copy of the pages that the kernel reads and writes in the files that this mount writes (decision 0631). It does no
//! I/O.
//!
//! The kernel drops all pages of a file when it sees a new modification time, even after its own write.
//!
//! Invariants
//! 1. An extent equals the file's content with all buffered writes. The caller reports each change, and the lease's end.
//! 2. The extents of a file do not overlap.

use std::{
    collections::BTreeMap,
    mem,
    ops::Range,
    sync::{Arc, Weak},
};

use bytes::{Bytes, BytesMut};
use mds_state::Ino;
use types::{Seed, SeededRandom};

use crate::buffer::{length, overlap};

/// The memory of an extent besides its bytes.
const EXTENT_OVERHEAD: u64 = 160;

/// How an extent has entered the cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Read,
    Flush,
}

struct Extent {
    /// May share its memory with a flush or a reply.
    data: Bytes,
    origin: Origin,
    /// The key in [`DataCache::slots`].
    slot: u64,
}

impl Extent {
    fn bytes(&self) -> u64 {
        self.data.len() as u64 + EXTENT_OVERHEAD
    }
}

/// A read from the OSDs whose result may be cached, unless its range changes meanwhile.
pub(super) struct Fill {
    ino: Ino,
    range: Range<u64>,
}

#[derive(Default)]
pub(super) struct DataCache {
    /// By inode and offset.
    extents: BTreeMap<(Ino, u64), Extent>,
    /// The extents in a random order. With eviction by age, a repeated scan of a file that does not fit would never hit.
    slots: BTreeMap<u64, (Ino, u64)>,
    draws: u64,
    fills: Vec<Weak<Fill>>,
    bytes: u64,
    read_bytes: u64,
}

impl DataCache {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The part of [`Self::bytes`] that reads have fetched. The rest may never be read.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    pub fn has_file(&self, ino: Ino) -> bool {
        self.extents.range((ino, 0)..(ino, u64::MAX)).next().is_some()
    }

    /// A pseudo-random number that differs from all earlier ones.
    fn draw(&mut self) -> u64 {
        self.draws += 1;
        SeededRandom::new(Seed(self.draws)).draw()
    }

    /// The keys of the extents that may overlap a range.
    fn keys_around(&self, ino: Ino, range: &Range<u64>) -> Range<(Ino, u64)> {
        let before = self.extents.range((ino, 0)..=(ino, range.start)).next_back();
        before.map_or((ino, range.start), |(&key, _)| key)..(ino, range.end)
    }

    fn parts(&self, ino: Ino, range: &Range<u64>) -> impl Iterator<Item = (u64, Bytes)> {
        self.extents.range(self.keys_around(ino, range)).filter_map(|(&(_, offset), Extent { data, .. })| {
            overlap(offset, data, range).map(|(offset, part)| (offset, data.slice_ref(part)))
        })
    }

    /// Returns the bytes of a range if all are cached.
    pub fn read(&self, ino: Ino, range: &Range<u64>) -> Option<Bytes> {
        let parts: Vec<Bytes> = self.parts(ino, range).map(|(_, part)| part).collect();
        let found: usize = parts.iter().map(Bytes::len).sum();
        (found == length(range.end - range.start)).then(|| match &parts[..] {
            [whole] => whole.clone(),
            parts => parts.concat().into(),
        })
    }

    pub fn start_fill(&mut self, ino: Ino, range: Range<u64>) -> Arc<Fill> {
        let fill = Arc::new(Fill { ino, range });
        self.fills.retain(|other| other.strong_count() > 0);
        self.fills.push(Arc::downgrade(&fill));
        fill
    }

    /// Takes in the bytes of the fill's range.
    pub fn finish_fill(&mut self, fill: &Arc<Fill>, data: &[u8]) {
        if self.fills.iter().any(|other| other.as_ptr() == Arc::as_ptr(fill)) {
            // The reply may lie in a larger buffer of its connection.
            self.add(fill.ino, fill.range.start, &Bytes::copy_from_slice(data), Origin::Read);
        }
    }

    /// Takes in the parts of a file's current content that the cache lacks. `data` must span its whole allocation.
    pub fn add(&mut self, ino: Ino, start: u64, data: &Bytes, origin: Origin) {
        let range = start..start + data.len() as u64;
        let (mut gaps, mut from) = (Vec::new(), start);
        for (offset, part) in self.parts(ino, &range) {
            gaps.push(from..offset);
            from = offset + part.len() as u64;
        }
        gaps.push(from..range.end);
        for (offset, part) in gaps.iter().filter_map(|gap| overlap(start, data, gap)) {
            // A slice would keep more memory than it accounts for.
            let data = if part.len() == data.len() { data.clone() } else { Bytes::copy_from_slice(part) };
            let extent = Extent { data, origin, slot: self.draw() };
            self.bytes += extent.bytes();
            self.read_bytes += if origin == Origin::Read { extent.bytes() } else { 0 };
            self.slots.insert(extent.slot, (ino, offset));
            self.extents.insert((ino, offset), extent);
        }
    }

    fn cancel_fills(&mut self, ino: Ino, range: &Range<u64>) {
        let is_apart =
            |fill: Arc<Fill>| fill.ino != ino || fill.range.end <= range.start || range.end <= fill.range.start;
        self.fills.retain(|fill| fill.upgrade().is_some_and(is_apart));
    }

    /// Updates the cached bytes that a write replaces.
    pub fn write(&mut self, ino: Ino, offset: u64, data: &[u8]) {
        let range = offset..offset + data.len() as u64;
        self.cancel_fills(ino, &range);
        let keys = self.keys_around(ino, &range);
        for (&(_, start), extent) in self.extents.range_mut(keys) {
            if let Some((at, part)) = overlap(offset, data, &(start..start + extent.data.len() as u64)) {
                // This copies the extent only while it is shared.
                let mut changed = BytesMut::from(mem::take(&mut extent.data));
                changed[length(at - start)..][..part.len()].copy_from_slice(part);
                extent.data = changed.freeze();
            }
        }
    }

    /// Drops the extents that overlap a range.
    pub fn discard(&mut self, ino: Ino, range: &Range<u64>) {
        self.cancel_fills(ino, range);
        let keys = self.keys_around(ino, range);
        for (_, extent) in self.extents.extract_if(keys, |key, extent| overlap(key.1, &extent.data, range).is_some()) {
            self.slots.remove(&extent.slot);
            self.bytes -= extent.bytes();
            self.read_bytes -= if extent.origin == Origin::Read { extent.bytes() } else { 0 };
        }
    }

    pub fn discard_file(&mut self, ino: Ino) {
        self.discard(ino, &(0..u64::MAX));
    }

    pub fn shrink_to(&mut self, bytes: u64) {
        while self.bytes > bytes {
            let from = self.draw();
            let Some((_, &(ino, offset))) = self.slots.range(from..).chain(&self.slots).next() else { return };
            self.discard(ino, &(offset..offset + 1));
        }
    }
}
