//! Keeps the verified blocks of a clone for the newer clones and the head, which share most of them (decision 0614).
//!
//! Scrub and recovery read the objects of a name from the oldest to the newest. A block serves only objects that are
//! newer than the one that read it, so each pass reads the block from the device once, with its oldest holder.
//!
//! Invariants
//! 1. No published record has written or freed a cached block since it was read.
//! 2. A block serves for [`KEPT_FOR`] after its device read, and only until a read meets damage.

use std::time::Duration;

use bytes::Bytes;
use types::SnapshotId;

use super::{cache::Cache, staging::UNIT_LENGTH};

/// A slower pass reads the shared blocks again at this interval.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// A block with its entry in the cache.
const BLOCK_WEIGHT: usize = UNIT_LENGTH + 128;

/// The object that reads, and the time at which its read began.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader {
    pub snapshot: SnapshotId,
    pub time: Duration,
}

#[derive(Debug)]
pub(crate) struct CloneCache {
    blocks: Cache<u64, (Reader, u32, Bytes)>,
    newest: Duration,
}

impl CloneCache {
    pub fn new() -> Self {
        Self { blocks: Cache::new(0), newest: Duration::ZERO }
    }

    pub fn bytes(&self) -> usize {
        self.blocks.bytes()
    }

    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// A hit does not protect the block from eviction: the blocks of finished names have had the most hits.
    pub fn get(&self, place: u64, crc: u32, reader: Reader) -> Option<Bytes> {
        let (first, _, bytes) = self.blocks.peek(&place).filter(|(_, kept, _)| *kept == crc)?;
        (first.snapshot < reader.snapshot && reader.time < first.time + KEPT_FOR).then(|| bytes.clone())
    }

    /// Takes locations, checksums and bytes. Each block must have memory of its own.
    pub fn keep(&mut self, reader: Reader, blocks: Vec<(u64, u32, Bytes)>) {
        self.newest = self.newest.max(reader.time);
        for (place, crc, bytes) in blocks {
            self.blocks.insert(place, (reader, crc, bytes), BLOCK_WEIGHT);
        }
    }

    pub fn forget(&mut self, place: u64) {
        self.blocks.remove(&place);
    }

    pub fn clear(&mut self) {
        self.blocks.clear();
    }

    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.blocks.set_bytes_max(bytes_max);
    }

    /// Frees the memory once no block can serve any more.
    pub fn expire(&mut self, now: Duration) {
        if now >= self.newest + KEPT_FOR {
            self.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_serves_only_newer_objects_and_only_for_a_minute() {
        let reader = |snapshot, seconds| Reader { snapshot: SnapshotId(snapshot), time: Duration::from_secs(seconds) };
        let mut cache = CloneCache::new();
        cache.set_bytes_max(BLOCK_WEIGHT);
        cache.keep(reader(5, 10), vec![(1, 7, Bytes::new())]);
        assert_eq!(cache.get(1, 8, reader(6, 10)), None, "the reader expects another checksum");
        let hits = [reader(4, 10), reader(5, 10), reader(6, 69), reader(6, 70)].map(|reader| cache.get(1, 7, reader));
        assert_eq!(hits.map(|hit| hit.is_some()), [false, false, true, false]);
        for (seconds, bytes) in [(69, BLOCK_WEIGHT), (70, 0)] {
            cache.expire(Duration::from_secs(seconds));
            assert_eq!(cache.bytes(), bytes);
        }
    }
}
