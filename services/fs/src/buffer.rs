//! The written bytes of one file that the OSDs do not have yet.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use mds_state::{OBJECT_BYTES, format::object_extents};

/// The memory of an extent besides its bytes.
const EXTENT_OVERHEAD: usize = 64;
/// A write that starts at a multiple of this begins a new extent. Growing a larger one would copy it to new pages.
const EXTENT_ALIGNMENT: u64 = 1 << 20;
/// Extents in one operation on an object.
const PARTS_MAX: usize = 32;

/// Bytes at file offsets.
pub(crate) type Extents = Vec<(u64, Bytes)>;

/// Converts a length that is bounded by the size of one read or write.
pub(crate) fn length(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The part of `data`, which starts at `offset`, that lies within `range`, with its offset.
pub(crate) fn overlap<'d>(offset: u64, data: &'d [u8], range: &Range<u64>) -> Option<(u64, &'d [u8])> {
    let (start, end) = (offset.max(range.start), (offset + data.len() as u64).min(range.end));
    (start < end).then(|| (start, &data[length(start - offset)..length(end - offset)]))
}

#[derive(Debug, Default)]
pub(crate) struct Buffer {
    /// Extents that do not overlap.
    dirty: BTreeMap<u64, Vec<u8>>,
    dirty_bytes: usize,
    /// The extents that are on their way to the OSDs. `dirty` is newer.
    flushing: Extents,
    flushing_bytes: usize,
}

impl Buffer {
    pub fn dirty_bytes(&self) -> usize {
        self.dirty_bytes
    }

    pub fn bytes(&self) -> usize {
        self.dirty_bytes + self.flushing_bytes
    }

    pub fn is_flushing(&self) -> bool {
        self.flushing_bytes > 0
    }

    /// The extents of the flush in flight. Each spans its whole allocation.
    pub fn flushing(&self) -> &Extents {
        &self.flushing
    }

    pub fn write(&mut self, offset: u64, data: &[u8]) {
        let end = offset + data.len() as u64;
        if let Some((&start, old)) = self.dirty.range_mut(..=offset).next_back()
            && let Some(inside) = old.get_mut(length(offset - start)..length(end - start))
        {
            return inside.copy_from_slice(data);
        }
        while let Some(start) = self.dirty.range(offset..end).next().map(|(&start, _)| start) {
            let old = self.dirty.remove(&start).unwrap_or_default();
            self.dirty_bytes -= old.len() + EXTENT_OVERHEAD;
            if let Some((_, tail)) = overlap(start, &old, &(end..u64::MAX)) {
                self.insert(end, tail);
            }
        }
        let joins = |old_end| old_end > offset || (old_end == offset && !offset.is_multiple_of(EXTENT_ALIGNMENT));
        match self.dirty.range_mut(..offset).next_back() {
            Some((&start, old)) if joins(start + old.len() as u64) => {
                self.dirty_bytes -= old.len();
                old.truncate(length(offset - start));
                old.extend_from_slice(data);
                self.dirty_bytes += old.len();
            }
            _ => self.insert(offset, data),
        }
    }

    fn insert(&mut self, offset: u64, data: &[u8]) {
        self.dirty_bytes += data.len() + EXTENT_OVERHEAD;
        self.dirty.insert(offset, data.to_vec());
    }

    /// Copies the buffered bytes within a range. Later extents of the result override earlier ones.
    pub fn read(&self, range: &Range<u64>) -> Extents {
        let first = self.dirty.range(..=range.start).next_back().map_or(range.start, |(&start, _)| start);
        let flushing = self.flushing.iter().map(|(offset, data)| (*offset, &data[..]));
        let dirty = self.dirty.range(first..range.end.max(first)).map(|(&offset, data)| (offset, &data[..]));
        let parts = flushing.chain(dirty).filter_map(|(offset, data)| overlap(offset, data, range));
        parts.map(|(offset, data)| (offset, Bytes::copy_from_slice(data))).collect()
    }

    /// Starts a flush. Returns its operations: an object index with the bytes at offsets within that object.
    pub fn start_flush(&mut self) -> Vec<(u64, Extents)> {
        assert!(!self.is_flushing(), "a second flush could overtake the first");
        let dirty = std::mem::take(&mut self.dirty);
        self.flushing = dirty.into_iter().map(|(offset, data)| (offset, data.into_boxed_slice().into())).collect();
        self.flushing_bytes = std::mem::take(&mut self.dirty_bytes);
        let mut operations: Vec<(u64, Extents)> = Vec::new();
        for (offset, data) in &self.flushing {
            for (index, range) in object_extents(*offset..offset + data.len() as u64) {
                let start = length(index * OBJECT_BYTES + range.start - offset);
                let part = (range.start, data.slice(start..start + length(range.end - range.start)));
                match operations.last_mut() {
                    Some((last, parts)) if *last == index && parts.len() < PARTS_MAX => parts.push(part),
                    _ => operations.push((index, vec![part])),
                }
            }
        }
        operations
    }

    pub fn finish_flush(&mut self) {
        (self.flushing, self.flushing_bytes) = (Vec::new(), 0);
    }
}

#[cfg(test)]
mod tests {
    use types::SeededRandom;

    use super::*;

    #[test]
    fn reads_and_flushes_agree_with_a_plain_array_across_an_object_boundary() {
        tests_kit::for_each_seed(1..2, |seed| {
            let (mut random, base) = (SeededRandom::new(seed), OBJECT_BYTES - 40);
            let (mut buffer, mut expected, mut stored) = (Buffer::default(), [0u8; 100], [0u8; 100]);
            let paint = |bytes: &mut [u8], offset: u64, data: &[u8]| {
                bytes[length(offset - base)..][..data.len()].copy_from_slice(data);
            };
            let mut in_flight: Vec<(u64, Extents)> = Vec::new();
            for value in (1..=255).cycle().take(3000) {
                let (offset, data) = (base + random.below(80), vec![value; length(1 + random.below(20))]);
                buffer.write(offset, &data);
                paint(&mut expected, offset, &data);
                if random.chance(1, 8) {
                    for (index, parts) in in_flight {
                        parts.iter().for_each(|(offset, data)| paint(&mut stored, index * OBJECT_BYTES + offset, data));
                    }
                    buffer.finish_flush();
                    in_flight = buffer.start_flush();
                }
                let (mut seen, from) = (stored, random.below(100));
                buffer
                    .read(&(base + from..base + 100))
                    .iter()
                    .for_each(|(offset, data)| paint(&mut seen, *offset, data));
                assert_eq!(seen[length(from)..], expected[length(from)..]);
                assert_eq!(
                    buffer.dirty_bytes,
                    buffer.dirty.values().map(|data| data.len() + EXTENT_OVERHEAD).sum::<usize>()
                );
            }
        });
    }
}
