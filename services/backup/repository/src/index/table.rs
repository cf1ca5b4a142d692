//! Finds the pages of the log that may have an id, in 4.25 bytes for each entry.
//!
//! The table has 34 bits of each id's hash. Among 150 million entries, one lookup in a hundred reads a needless page.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
};

use crate::Id;

/// A full segment becomes two arrays without slack.
const SEGMENT_PAGES: usize = if cfg!(test) { 8 } else { 1 << 16 };
const BUCKETS: u32 = if cfg!(test) { 4 } else { 1 << 18 };
/// Tests have many collisions.
const FINGERPRINT_MASK: u16 = if cfg!(test) { 63 } else { u16::MAX };

#[derive(Clone, Copy)]
struct Slot {
    fingerprint: u16,
    /// Within the segment.
    page: u16,
}

struct Segment {
    /// Where each bucket begins in `slots`, and where the last one ends.
    bounds: Vec<u32>,
    slots: Vec<Slot>,
}

#[derive(Default)]
pub(super) struct Table {
    full: Vec<Segment>,
    /// The buckets of the last segment.
    open: HashMap<u32, Vec<Slot>>,
    /// Keyed, so that no choice of files fills one bucket.
    hasher: RandomState,
}

impl Table {
    /// The bucket and the fingerprint.
    fn hash(&self, id: Id) -> (u32, u16) {
        let [low, high, _, _, bucket @ ..] = self.hasher.hash_one(id).to_le_bytes();
        (u32::from_le_bytes(bucket) % BUCKETS, u16::from_le_bytes([low, high]) & FINGERPRINT_MASK)
    }

    /// The pages of successive calls ascend without a gap.
    pub fn insert(&mut self, id: Id, page: usize) {
        if page / SEGMENT_PAGES > self.full.len() {
            self.close_segment();
        }
        let (bucket, fingerprint) = self.hash(id);
        let page = u16::try_from(page % SEGMENT_PAGES).expect("a segment has at most 2^16 pages");
        self.open.entry(bucket).or_default().push(Slot { fingerprint, page });
    }

    fn close_segment(&mut self) {
        let mut slots = Vec::with_capacity(self.open.values().map(Vec::len).sum());
        let mut bounds = vec![0; BUCKETS as usize + 1];
        for (bucket, end) in (0..).zip(&mut bounds[1..]) {
            slots.append(self.open.entry(bucket).or_default());
            *end = u32::try_from(slots.len()).expect("a segment has 2^22 entries");
        }
        self.full.push(Segment { bounds, slots });
    }

    /// In ascending order.
    pub fn pages(&self, id: Id) -> impl Iterator<Item = usize> {
        let (bucket, fingerprint) = self.hash(id);
        let at = bucket as usize;
        let full = self.full.iter().map(move |it| &it.slots[it.bounds[at] as usize..it.bounds[at + 1] as usize]);
        full.chain(self.open.get(&bucket).map(Vec::as_slice)).enumerate().flat_map(move |(segment, slots)| {
            let matching = slots.iter().filter(move |slot| slot.fingerprint == fingerprint);
            matching.map(move |slot| segment * SEGMENT_PAGES + usize::from(slot.page))
        })
    }
}
