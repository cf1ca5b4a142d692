//! A copy of the pages that the kernel has read from the files that this mount writes (decision 0631). It does no I/O.
//!
//! The kernel drops all pages of a file when it sees a new modification time, even after its own write.
//!
//! Invariants
//! 1. An extent equals the file's content with all buffered writes. The caller reports each change, and the lease's end.
//! 2. The extents of a file do not overlap.

use std::{
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use mds_state::Ino;
use types::{Seed, SeededRandom};

use crate::buffer::{length, overlap};

/// The memory of an extent besides its bytes.
const EXTENT_OVERHEAD: u64 = 160;

struct Extent {
    data: Vec<u8>,
    /// The key in [`DataCache::slots`].
    slot: u64,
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
}

impl DataCache {
    pub fn bytes(&self) -> u64 {
        self.bytes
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

    fn parts(&self, ino: Ino, range: &Range<u64>) -> impl Iterator<Item = (u64, &[u8])> {
        let extents = self.extents.range(self.keys_around(ino, range));
        extents.filter_map(|(&(_, offset), extent)| overlap(offset, &extent.data, range))
    }

    /// Returns the bytes of a range if all are cached.
    pub fn read(&self, ino: Ino, range: &Range<u64>) -> Option<Bytes> {
        let parts: Vec<&[u8]> = self.parts(ino, range).map(|(_, part)| part).collect();
        let found: usize = parts.iter().map(|part| part.len()).sum();
        (found == length(range.end - range.start)).then(|| parts.concat().into())
    }

    pub fn start_fill(&mut self, ino: Ino, range: Range<u64>) -> Arc<Fill> {
        let fill = Arc::new(Fill { ino, range });
        self.fills.retain(|other| other.strong_count() > 0);
        self.fills.push(Arc::downgrade(&fill));
        fill
    }

    /// Takes in the bytes of the fill's range.
    pub fn finish_fill(&mut self, fill: &Arc<Fill>, data: &[u8]) {
        if !self.fills.iter().any(|other| other.as_ptr() == Arc::as_ptr(fill)) {
            return;
        }
        let (mut gaps, mut from) = (Vec::new(), fill.range.start);
        for (offset, part) in self.parts(fill.ino, &fill.range) {
            gaps.push(from..offset);
            from = offset + part.len() as u64;
        }
        gaps.push(from..fill.range.end);
        for (offset, part) in gaps.iter().filter_map(|gap| overlap(fill.range.start, data, gap)) {
            let slot = self.draw();
            self.bytes += part.len() as u64 + EXTENT_OVERHEAD;
            self.slots.insert(slot, (fill.ino, offset));
            self.extents.insert((fill.ino, offset), Extent { data: part.to_vec(), slot });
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
                extent.data[length(at - start)..][..part.len()].copy_from_slice(part);
            }
        }
    }

    /// Drops the extents that overlap a range.
    pub fn discard(&mut self, ino: Ino, range: &Range<u64>) {
        self.cancel_fills(ino, range);
        let keys = self.keys_around(ino, range);
        for (_, extent) in self.extents.extract_if(keys, |key, extent| overlap(key.1, &extent.data, range).is_some()) {
            self.slots.remove(&extent.slot);
            self.bytes -= extent.data.len() as u64 + EXTENT_OVERHEAD;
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
