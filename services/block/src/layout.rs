//! How byte ranges of an image map to data objects.

use std::ops::Range;

/// The division of an image into objects of `1 << order` bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Layout {
    pub order: u8,
}

impl Layout {
    pub fn object_size(self) -> u64 {
        1 << self.order
    }

    /// The image offset of an object's first byte.
    pub fn start(self, object: u64) -> u64 {
        object << self.order
    }

    /// The indexes of the objects that a byte range touches.
    pub fn objects(self, range: &Range<u64>) -> Range<u64> {
        if range.is_empty() { 0..0 } else { range.start >> self.order..range.end.div_ceil(self.object_size()) }
    }

    /// The part of `range` that lies in the object, in image offsets.
    pub fn clip(self, object: u64, range: &Range<u64>) -> Range<u64> {
        intersect(&(self.start(object)..self.start(object + 1)), range)
    }

    /// The part of `range` that lies in the object, in object offsets.
    pub fn within(self, object: u64, range: &Range<u64>) -> Range<u64> {
        let part = self.clip(object, range);
        part.start - self.start(object)..part.end - self.start(object)
    }
}

/// The common part of two ranges; never reversed.
pub(crate) fn intersect(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    let start = one.start.max(other.start);
    start..one.end.min(other.end).max(start)
}

/// The parts of `ranges` outside `holes`. Both lists and the result are sorted and disjoint.
pub(crate) fn subtract(ranges: &[Range<u64>], holes: &[Range<u64>]) -> Vec<Range<u64>> {
    let mut rest = Vec::new();
    for range in ranges {
        let mut start = range.start;
        let first = holes.partition_point(|hole| hole.end <= range.start);
        for hole in holes[first..].iter().take_while(|hole| hole.start < range.end) {
            rest.push(start..hole.start);
            start = hole.end;
        }
        rest.push(start..range.end);
    }
    rest.retain(|range| !range.is_empty());
    rest
}

/// The runs of `granule`-sized blocks that contain a non-zero byte.
///
/// # Panics
/// If `granule` is zero.
pub fn nonzero_runs(data: &[u8], granule: usize) -> Vec<Range<u64>> {
    static ZEROES: [u8; 4096] = [0; 4096];
    let mut runs: Vec<Range<u64>> = Vec::new();
    for (index, block) in data.chunks(granule).enumerate() {
        if block.chunks(ZEROES.len()).all(|part| part == &ZEROES[..part.len()]) {
            continue;
        }
        let start = (index * granule) as u64;
        let end = start + block.len() as u64;
        match runs.last_mut() {
            Some(last) if last.end == start => last.end = end,
            _ => runs.push(start..end),
        }
    }
    runs
}

/// Converts an offset within one request or object, which always fits in memory.
pub(crate) fn in_memory(offset: u64) -> usize {
    usize::try_from(offset).expect("requests and objects are smaller than the address space")
}
