//! Headers and segments that were used of late (docs/internals/tuning.md#small-objects).
//!
//! Headers are kept as they are stored, each in one piece with its object's name: a third of the memory that they take decoded, and one
//! place to wait for. Segments are large and change a unit at a time, so they are kept decoded.
//!
//! Invariants
//! 1. Whatever is here is the newest that was published, but for segments that a transaction has borrowed.
//! 2. Both kinds together stay within the budget, and each may have half of it whatever the other wants.

use std::{hash::BuildHasher, sync::Arc};

use foldhash::fast::RandomState;
use types::{CacheCounts, ObjectId};

use super::{
    cache::Cache,
    codec::{encode_counted, encode_counted_with, encode_varint, split_counted},
    object::{Header, Segment},
};

/// Bytes of a header's place in the cache, with what the allocator rounds up.
const HEADER_ENTRY_BYTES: usize = 72;

/// An object's name with its length, then its header: nothing, if the object does not exist.
#[derive(Debug)]
pub(crate) struct CachedHeader(Box<[u8]>);

impl CachedHeader {
    /// Brings both of its ends into the processor's cache.
    pub fn warm(&self) {
        std::hint::black_box((self.0.first().copied(), self.0.last().copied()));
    }

    /// The name and the header.
    pub fn parts(&self) -> (&[u8], &[u8]) {
        let mut rest = &self.0[..];
        (split_counted(&mut rest).expect("it was put together with a name"), rest)
    }
}

#[derive(Debug)]
pub(crate) struct MetadataCache {
    /// By a hash of the name that users cannot foresee. Of two objects that share one, the later takes the place of the earlier.
    headers: Cache<u64, CachedHeader>,
    hasher: RandomState,
    segments: Cache<(u64, u32), Arc<Segment>>,
    /// Stands in the place of segments that are being changed.
    lent_segment: Arc<Segment>,
    bytes_max: usize,
    scratch: Vec<u8>,
}

impl MetadataCache {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            headers: Cache::new(bytes_max),
            hasher: RandomState::default(),
            segments: Cache::new(bytes_max),
            lent_segment: Arc::new(Segment::EMPTY),
            bytes_max,
            scratch: Vec::new(),
        }
    }

    fn key_of(&self, object: &ObjectId) -> u64 {
        let ObjectId { pool, hash, name, snapshot, generation, shard } = object;
        self.hasher.hash_one((pool, hash, snapshot, generation, shard, name))
    }

    /// The encoded header, if it is here; empty when the object is known not to exist.
    pub fn header(&mut self, object: &ObjectId) -> Option<&[u8]> {
        let (name, header) = self.headers.find(&self.key_of(object))?.parts();
        self.scratch.clear();
        encode_name(object, &mut self.scratch);
        (name == self.scratch).then_some(header)
    }

    /// As [`Cache::guess`].
    pub fn guess_header(&self, object: &ObjectId) -> Option<&CachedHeader> {
        self.headers.guess(&self.key_of(object))
    }

    /// Remembers the newest header of an object as [`Self::header`] gives it.
    pub fn keep_header(&mut self, object: &ObjectId, header: &[u8]) {
        self.scratch.clear();
        encode_counted_with(&mut self.scratch, |out| encode_name(object, out));
        self.scratch.extend_from_slice(header);
        let weight = HEADER_ENTRY_BYTES + self.scratch.len();
        self.headers.insert(self.key_of(object), CachedHeader(self.scratch[..].into()), weight);
        self.keep_within_budget();
    }

    pub fn forget_header(&mut self, object: &ObjectId) {
        self.headers.remove(&self.key_of(object));
    }

    pub fn segment(&mut self, number: u64, index: u32) -> Option<Arc<Segment>> {
        self.segments.find(&(number, index)).cloned()
    }

    /// As [`Cache::guess`].
    pub fn guess_segment(&self, number: u64, index: u32) -> Option<&Arc<Segment>> {
        self.segments.guess(&(number, index))
    }

    /// Takes a segment out to be changed, so that no copy must be made of it. It must be kept again, or forgotten.
    pub fn lend_segment(&mut self, number: u64, index: u32) -> Option<Arc<Segment>> {
        let segment = self.segments.find(&(number, index))?;
        Some(std::mem::replace(segment, Arc::clone(&self.lent_segment)))
    }

    /// Remembers the newest state of a segment, unless its header has it.
    pub fn keep_segment(&mut self, header: &Header, index: u32, segment: Arc<Segment>) {
        if header.copy_of(index).is_some() {
            return self.forget_segment(header.number, index);
        }
        let weight = segment.weight();
        let link = header.links.get(index);
        if link.is_some() {
            self.forget_segment(header.number, index);
        }
        self.segments.insert(link.unwrap_or((header.number, index)), segment, weight);
        self.keep_within_budget();
    }

    pub fn forget_segment(&mut self, number: u64, index: u32) {
        self.segments.remove(&(number, index));
    }

    /// At most the size that the cache was created with.
    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.keep_within_budget();
    }

    fn keep_within_budget(&mut self) {
        while self.headers.bytes() + self.segments.bytes() > self.bytes_max {
            if self.headers.bytes() > self.segments.bytes() {
                self.headers.move_hand();
            } else {
                self.segments.move_hand();
            }
        }
    }

    /// Of headers, and of segments.
    pub fn counts(&self) -> (CacheCounts, CacheCounts) {
        (self.headers.counts(), self.segments.counts())
    }
}

/// Shorter than the object's key, since it need not sort.
fn encode_name(object: &ObjectId, out: &mut Vec<u8>) {
    let ObjectId { pool, hash, name, snapshot, generation, shard } = object;
    out.extend_from_slice(&hash.to_le_bytes());
    out.push(shard.0.cast_unsigned());
    // Those of a live object are among the largest numbers.
    for number in [pool.0, snapshot.0.wrapping_add(2), generation.wrapping_add(1)] {
        encode_varint(out, number);
    }
    encode_counted(out, &name.namespace);
    encode_counted(out, &name.key);
    out.extend_from_slice(&name.name);
}

#[cfg(test)]
mod tests {
    use types::{ObjectName, PoolId, ShardId, SnapshotId};

    use super::*;

    fn object(number: u32) -> ObjectId {
        ObjectId::head(PoolId(1), 7, ObjectName::new(format!("{number:08}")))
    }

    #[test]
    fn objects_that_share_a_hash_are_not_taken_for_each_other() {
        let named = |namespace: &str, key: &str, name: &str| {
            let name = ObjectName { namespace: namespace.into(), key: key.into(), name: name.into() };
            ObjectId { name: name.into(), ..object(0) }
        };
        let one = named("", "", "a");
        let others = [
            named("a", "", ""),
            named("", "a", ""),
            named("", "", "ab"),
            ObjectId { pool: PoolId(2), ..one.clone() },
            ObjectId { hash: 8, ..one.clone() },
            ObjectId { generation: 0, ..one.clone() },
            ObjectId { shard: ShardId(0), ..one.clone() },
            one.at_snapshot(SnapshotId(0)),
        ];
        for other in others {
            let mut cache = MetadataCache::new(1000);
            cache.keep_header(&one, &[]);
            assert_eq!(cache.header(&one), Some(&[][..]));
            let same = CachedHeader(cache.guess_header(&one).expect("just kept").0.clone());
            cache.headers.insert(cache.key_of(&other), same, 1);
            assert_eq!(cache.header(&other), None, "{other}");
        }
    }

    #[test]
    fn each_kind_has_what_the_other_leaves_and_half_at_least() {
        let budget = 100_000;
        let mut cache = MetadataCache::new(budget);
        let header = Header::default();
        let per_cent = |cache: &MetadataCache| {
            assert!(cache.headers.bytes() + cache.segments.bytes() <= budget);
            [cache.headers.bytes(), cache.segments.bytes()].map(|bytes| (bytes + budget / 200) * 100 / budget)
        };
        (0..5000).for_each(|number| cache.keep_header(&object(number), &[1; 16]));
        assert_eq!(per_cent(&cache), [100, 0]);
        (0..5000).for_each(|index| cache.keep_segment(&header, index, Arc::new(Segment::EMPTY)));
        assert_eq!(per_cent(&cache), [50, 50]);
        (0..5000).for_each(|number| cache.forget_header(&object(number)));
        (0..5000).for_each(|index| cache.keep_segment(&header, index, Arc::new(Segment::EMPTY)));
        assert_eq!(per_cent(&cache), [0, 100]);
    }
}
