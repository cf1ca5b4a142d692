//! The part of a header that names the object's shared segments (`shared_segments.rs`).
//!
//! ```text
//! links   generation:v ( index_gap:v number_change:v generation:v )*
//! ```
//!
//! Each number is the zigzag-encoded difference from the previous one, and the first from the object's own.

use types::{Result, limits::OBJECT_BYTES_MAX};

use super::{
    codec::{Decoder, encode_varint},
    object::SEGMENT_UNITS,
};
use crate::object_store::UNIT_BYTES;

/// An object's number and a slot. The slot is `generation * GENERATION_SLOTS + index`. Generation 0 has the object's
/// private segments, so its shared segments follow those in the database.
pub(crate) type SegmentKey = (u64, u32);

pub(crate) const GENERATION_SLOTS: u32 = 1 << 12;
const _: () = assert!(OBJECT_BYTES_MAX < GENERATION_SLOTS as u64 * SEGMENT_UNITS as u64 * UNIT_BYTES);
/// An object that has used all generations creates no more shared segments. Hourly snapshots need 119 years for that.
const GENERATION_MAX: u32 = u32::MAX / GENERATION_SLOTS;

/// Which 256 KiB of an object the segment in this slot describes.
pub(crate) fn index_of_slot(slot: u32) -> u32 {
    slot % GENERATION_SLOTS
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Links {
    /// The newest generation under this object's number. It never decreases, so no key is used twice.
    generation: u32,
    /// In the order of their indexes.
    keys: Vec<SegmentKey>,
}

impl Links {
    /// Whether the header needs no such part.
    #[inline]
    pub fn is_unused(&self) -> bool {
        self.generation == 0 && self.keys.is_empty()
    }

    pub fn keys(&self) -> &[SegmentKey] {
        &self.keys
    }

    fn position(&self, index: u32) -> Result<usize, usize> {
        self.keys.binary_search_by_key(&index, |(_, slot)| index_of_slot(*slot))
    }

    #[inline]
    pub fn get(&self, index: u32) -> Option<SegmentKey> {
        if self.keys.is_empty() {
            return None;
        }
        self.position(index).ok().map(|at| self.keys[at])
    }

    /// Returns the previous link.
    pub fn replace(&mut self, index: u32, key: Option<SegmentKey>) -> Option<SegmentKey> {
        match (self.position(index), key) {
            (Ok(at), Some(key)) => Some(std::mem::replace(&mut self.keys[at], key)),
            (Ok(at), None) => Some(self.keys.remove(at)),
            (Err(at), Some(key)) => {
                self.keys.insert(at, key);
                None
            }
            (Err(_), None) => None,
        }
    }

    /// Returns the first slot of a new generation, if one is left.
    pub fn begin_generation(&mut self) -> Option<u32> {
        (self.generation < GENERATION_MAX).then(|| {
            self.generation += 1;
            self.generation * GENERATION_SLOTS
        })
    }

    pub fn encode(&self, own_number: u64, out: &mut Vec<u8>) {
        encode_varint(out, self.generation.into());
        let (mut previous, mut next_index) = (own_number, 0);
        for (number, slot) in self.keys.iter().copied() {
            let change = number.wrapping_sub(previous).cast_signed();
            encode_varint(out, (index_of_slot(slot) - next_index).into());
            encode_varint(out, ((change << 1) ^ (change >> 63)).cast_unsigned());
            encode_varint(out, (slot / GENERATION_SLOTS).into());
            (previous, next_index) = (number, index_of_slot(slot) + 1);
        }
    }

    pub fn decode(own_number: u64, bytes: &[u8]) -> Result<Self> {
        let mut decoder = Decoder::new(bytes, "links of an object");
        let generation = take_below(&mut decoder, GENERATION_MAX + 1)?;
        let (mut keys, mut number, mut next_index) = (Vec::with_capacity(bytes.len() / 3), own_number, 0);
        while !decoder.is_empty() {
            let index = next_index + take_below(&mut decoder, GENERATION_SLOTS - next_index)?;
            let zigzag = decoder.take_varint()?;
            number = number.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
            match take_below(&mut decoder, GENERATION_MAX + 1)? {
                0 => return Err(decoder.refuse("a link names a private segment")),
                generation => keys.push((number, generation * GENERATION_SLOTS + index)),
            }
            next_index = index + 1;
        }
        Ok(Self { generation, keys })
    }
}

fn take_below(decoder: &mut Decoder<&[u8]>, end: u32) -> Result<u32> {
    let number = u32::try_from(decoder.take_varint()?).ok().filter(|number| *number < end);
    number.ok_or_else(|| decoder.refuse("an index or a generation is too large"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::codec::encoded;

    #[test]
    fn the_last_generation_is_used_once_and_damaged_links_never_panic() {
        let mut links = Links { generation: GENERATION_MAX - 1, keys: vec![(3, GENERATION_SLOTS)] };
        let first = links.begin_generation().unwrap();
        assert_eq!(links.begin_generation(), None);
        links.replace(GENERATION_SLOTS - 1, Some((u64::MAX, first + (GENERATION_SLOTS - 1))));
        let bytes = encoded(|out| links.encode(7, out));
        assert_eq!(Links::decode(7, &bytes), Ok(links));
        for bit in 0..bytes.len() * 8 {
            let mut changed = bytes.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            if let Ok(decoded) = Links::decode(7, &changed) {
                assert_eq!(Links::decode(7, &encoded(|out| decoded.encode(7, out))), Ok(decoded));
            }
        }
    }
}
