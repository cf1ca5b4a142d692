//! What the key-value half holds of an object: its header, and its segments (places and checksums of units).
//!
//! ```text
//! header   version:1 oldest_reader:1 flags:v number:8 size:v segments:counted [first_segment:counted] [links:counted]
//!          omap_header:counted xattr_count:v (name:counted value:counted)* unknown…
//! segment  version:1 oldest_reader:1 [pack_count:v pack*] ( gap:v length:v flags:v place:v crc:4*length )*
//! pack     first:v count:v members:v damaged:v algorithm:v bytes:v ( length:v place:v crc:4*length )*
//! ```
//! (`v` is a variable-length integer.) A header's tail that this version does not know survives a rewrite. Only a
//! segment with packs (compressed data, `pack.rs`) and a header with a copy of a short first segment have the parts in
//! brackets, and version 2. A header with links (`links.rs`) has version 3.
//!
//! Why segments: an overwrite of 4 KiB rewrites the metadata of 256 KiB (some 300 bytes), not of the whole object.
//! Why runs: 64 units in one place cost one place and 64 checksums.

use std::sync::Arc;

use bytes::Bytes;
use types::{CompressionAlgorithm, Error, Result};

use super::{
    codec::{Decoder, encode_counted, encode_counted_with, encode_varint},
    few::Few,
    links::{Links, SegmentKey},
    pack::{PACK_UNITS_MAX, Pack, StoredUnit},
    staging::UNIT_LENGTH,
    units::{PLACES_END, Unit, Units},
    xattrs::Xattrs,
};

/// Units in a segment: 256 KiB of data.
pub(crate) const SEGMENT_UNITS: usize = 64;

const VERSION: u8 = 1;
const OLDEST_READER: u8 = 1;
/// Version, and oldest reader, of a segment with packs.
const VERSION_PACKED: u8 = 2;
/// Version, and oldest reader, of a header with a copy: who does not know of it would change the segment alone.
const VERSION_WITH_COPY: u8 = 2;
/// Version, and oldest reader, of a header with links.
const VERSION_WITH_LINKS: u8 = 3;
/// Bytes of a first segment that its header has a copy of: 64 KiB of data in a row.
pub(crate) const COPY_BYTES_MAX: usize = 80;
const FLAG_OMAP: u64 = 1;
const FLAG_COPY: u64 = 2;
const FLAG_LINKS: u64 = 4;
const FLAG_DAMAGED: u64 = 1;
const PACKED_LZ4: u64 = 1;
const PACKED_ZSTD: u64 = 2;

/// An object, apart from its data and omap.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Header {
    /// Names this incarnation of the object in the keys of its segments and omap. Never used again.
    pub number: u64,
    /// Bytes from zero to its end.
    pub size: u64,
    /// One bit per segment: whether it is stored.
    pub segments: SegmentSet,
    /// The bytes of the first one where they are few, so that a small object takes one lookup
    /// (docs/internals/tuning.md#small-objects); else empty. Headers of older programs have none.
    pub first_segment: Few<u8, 16>,
    /// The stored segments that are shared.
    pub links: Links,
    /// Whether it ever had an omap entry.
    pub has_omap: bool,
    /// The omap's header.
    pub omap_header: Bytes,
    /// Its attributes.
    pub xattrs: Xattrs,
    /// What a newer version wrote behind.
    pub unknown: Bytes,
}

/// The beginning of a header, which tells where the object's data is.
pub(crate) struct Outline<'a> {
    flags: u64,
    pub number: u64,
    size: u64,
    segments: &'a [u8],
    first_segment: &'a [u8],
    links: Option<&'a [u8]>,
}

impl<'a> Outline<'a> {
    /// Of an encoded header, with a decoder for the rest of that.
    pub fn decode(bytes: &'a [u8]) -> Result<(Self, Decoder<&'a [u8]>)> {
        let mut decoder = Decoder::new(bytes, "header of an object");
        check_version(&mut decoder, VERSION_WITH_LINKS)?;
        let (flags, number, size) = (decoder.take_varint()?, decoder.take_u64()?, decoder.take_varint()?);
        let segments = decoder.take_counted()?;
        let first_segment = if flags & FLAG_COPY == 0 { &[] } else { decoder.take_counted()? };
        let links = if flags & FLAG_LINKS == 0 { None } else { Some(decoder.take_counted()?) };
        Ok((Self { flags, number, size, segments, first_segment, links }, decoder))
    }

    /// As [`Header::copy_of`].
    pub fn copy_of(&self, index: u32) -> Option<&'a [u8]> {
        copy_of(self.first_segment, index)
    }

    /// A header that has no more than this.
    #[inline]
    fn into_header(self) -> Result<Header> {
        let links = match self.links {
            Some(links) => Links::decode(self.number, links)?,
            None => Links::default(),
        };
        Ok(Header {
            links,
            number: self.number,
            size: self.size,
            segments: SegmentSet { bits: Few::from(self.segments) },
            first_segment: Few::from(self.first_segment),
            has_omap: self.flags & FLAG_OMAP != 0,
            omap_header: Bytes::new(),
            xattrs: Xattrs::default(),
            unknown: Bytes::new(),
        })
    }
}

fn copy_of(first_segment: &[u8], index: u32) -> Option<&[u8]> {
    (index == 0 && !first_segment.is_empty()).then_some(first_segment)
}

impl Header {
    /// Appends its form in the database.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let has_copy = !self.first_segment.is_empty();
        let has_links = !self.links.is_unused();
        out.extend_from_slice(&match (has_links, has_copy) {
            (true, _) => [VERSION_WITH_LINKS; 2],
            (false, true) => [VERSION_WITH_COPY; 2],
            (false, false) => [VERSION, OLDEST_READER],
        });
        let flag = |is_set, flag| if is_set { flag } else { 0 };
        encode_varint(out, flag(self.has_omap, FLAG_OMAP) | flag(has_copy, FLAG_COPY) | flag(has_links, FLAG_LINKS));
        out.extend_from_slice(&self.number.to_le_bytes());
        encode_varint(out, self.size);
        encode_counted(out, &self.segments.bits);
        if has_copy {
            encode_counted(out, &self.first_segment);
        }
        if has_links {
            encode_counted_with(out, |out| self.links.encode(self.number, out));
        }
        encode_counted(out, &self.omap_header);
        encode_varint(out, self.xattrs.iter().len() as u64);
        for (name, value) in self.xattrs.iter() {
            encode_counted(out, name);
            encode_counted(out, value);
        }
        out.extend_from_slice(&self.unknown);
    }

    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let (outline, mut decoder) = Outline::decode(bytes)?;
        let mut header = outline.into_header()?;
        header.omap_header = Bytes::copy_from_slice(decoder.take_counted()?);
        for _ in 0..decoder.take_count()? {
            header.xattrs.set(decoder.take_counted()?, decoder.take_counted()?);
        }
        header.unknown = Bytes::copy_from_slice(decoder.rest());
        Ok(header)
    }

    /// Without attributes and the omap's header, which may be large: enough to find data and omap entries, but never to be stored.
    pub fn decode_outline(bytes: &[u8]) -> Result<Self> {
        Outline::decode(bytes)?.0.into_header()
    }

    /// The encoded segment of this index, if the header has a copy of it.
    pub fn copy_of(&self, index: u32) -> Option<&[u8]> {
        copy_of(&self.first_segment, index)
    }

    /// Where the segment of this index is stored, if it is.
    pub fn key_of(&self, index: u32) -> SegmentKey {
        self.links.get(index).unwrap_or((self.number, index))
    }

    /// A segment is stored as these bytes from now on, or not at all if they are none. Says whether that changes the header.
    pub fn note_segment(&mut self, index: u32, encoded: &[u8]) -> bool {
        let mut is_changed = self.segments.contains(index) == encoded.is_empty();
        if encoded.is_empty() {
            self.segments.remove(index);
        } else {
            self.segments.insert(index);
        }
        let copy = if encoded.len() <= COPY_BYTES_MAX { encoded } else { &[] };
        if index == 0 && self.first_segment[..] != *copy {
            self.first_segment = Few::from(copy);
            is_changed = true;
        }
        is_changed
    }
}

/// The version, when a program that knows versions up to `known` can read it.
fn check_version(decoder: &mut Decoder<&[u8]>, known: u8) -> Result<u8> {
    let version = decoder.take_u8()?;
    let oldest_reader = decoder.take_u8()?;
    if oldest_reader > known {
        return Err(Error::invalid(format!(
            "the store has metadata of version {version}, which needs a reader of version {oldest_reader}; this \
             program reads up to {known}"
        )));
    }
    Ok(version)
}

/// Which segments of an object are stored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct SegmentSet {
    bits: Few<u8, 8>,
}

impl SegmentSet {
    pub fn contains(&self, index: u32) -> bool {
        let byte = usize::try_from(index / 8).ok().and_then(|byte| self.bits.get(byte));
        byte.is_some_and(|byte| byte >> (index % 8) & 1 != 0)
    }

    /// Adds a segment.
    pub fn insert(&mut self, index: u32) {
        let byte = (index / 8) as usize;
        if self.bits.len() <= byte {
            self.bits.resize(byte + 1, 0);
        }
        self.bits[byte] |= 1 << (index % 8);
    }

    /// Takes a segment out; `true` when it was in.
    pub fn remove(&mut self, index: u32) -> bool {
        let removed = self.contains(index);
        if removed {
            self.bits[(index / 8) as usize] &= !(1 << (index % 8));
            while self.bits.last() == Some(&0) {
                self.bits.pop();
            }
        }
        removed
    }

    /// All of them, ascending.
    pub fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        (0..)
            .zip(&self.bits)
            .flat_map(|(byte, bits)| (0..8u32).filter(move |bit| bits >> bit & 1 != 0).map(move |bit| byte * 8 + bit))
    }
}

/// The units of 256 KiB of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Segment {
    units: Units,
    /// The packs that units refer to; no others.
    packs: Vec<Arc<Pack>>,
}

/// What a segment refers to no longer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Left {
    Nothing,
    Place(u64),
    Pack(Arc<Pack>),
}

impl Segment {
    pub const EMPTY: Self = Self { units: Units::EMPTY, packs: Vec::new() };

    /// One of its 64 units.
    pub fn unit(&self, index: usize) -> Unit {
        self.units.get(index)
    }

    /// All of them up to the last that is no hole.
    pub fn units(&self) -> impl Iterator<Item = Unit> + '_ {
        self.units.iter()
    }

    /// Brings its memory into the processor's cache.
    pub fn warm(&self) {
        std::hint::black_box(self.packs.len());
        self.units.warm();
    }

    fn put(&mut self, index: usize, to: Unit) -> Unit {
        assert!(index < SEGMENT_UNITS, "a segment has {SEGMENT_UNITS} units, and none of number {index}");
        self.units.replace(index, to)
    }

    /// Notes that a part of a unit was overwritten while the rest could not be read.
    pub fn set_damaged(&mut self, index: usize) {
        self.put(index, Unit { damaged: true, ..self.unit(index) });
    }

    /// Gives the units from this one on, one for each checksum, the places from this one on; calls `leave` with what that leaves.
    pub fn set_row(&mut self, index: usize, place: u64, crcs: &[u32], mut leave: impl FnMut(Left)) {
        assert!(index + crcs.len() <= SEGMENT_UNITS, "a segment has {SEGMENT_UNITS} units");
        if !self.units.lengthen_row(index, place, crcs) {
            for ((index, place), crc) in (index..).zip(place..).zip(crcs) {
                leave(self.set(index, Unit::plain(place, *crc)));
            }
        }
    }

    /// Gives a unit another place, not one in a pack.
    pub fn set(&mut self, index: usize, to: Unit) -> Left {
        let old = self.put(index, to);
        if old.packed {
            return self.leave_pack(old.place);
        }
        if old.is_hole() || old.place == to.place { Left::Nothing } else { Left::Place(old.place) }
    }

    fn leave_pack(&mut self, place: u64) -> Left {
        if self.units().any(|unit| unit.packed && unit.place == place) {
            return Left::Nothing;
        }
        let found = self.packs.iter().position(|pack| pack.place() == place);
        Left::Pack(self.packs.swap_remove(found.expect("units refer only to packs that the segment has")))
    }

    /// Takes all units of a new pack from it; calls `leave` with what that leaves.
    pub fn set_pack(&mut self, pack: Arc<Pack>, mut leave: impl FnMut(Left)) {
        let place = pack.place();
        for index in pack.first..pack.first + pack.count {
            let left = self.set(index, Unit::HOLE);
            self.put(index, Unit { place, packed: true, ..Unit::HOLE });
            leave(left);
        }
        self.packs.push(pack);
    }

    /// Lets a hole refer to the data of the same unit of another segment. Calls `refer` with each place that is new to this one.
    pub fn share(&mut self, index: usize, source: &Self, mut refer: impl FnMut(u64)) {
        let unit = source.unit(index);
        assert!(self.put(index, unit).is_hole(), "what unit {index} referred to was left before");
        match source.pack_of(index) {
            None => refer(unit.place),
            Some(_) if self.pack_of(index).is_some() => {}
            Some(pack) => {
                pack.stored.iter().for_each(|stored| refer(stored.place));
                self.packs.push(Arc::clone(pack));
            }
        }
    }

    /// The packs that its units refer to.
    pub fn packs(&self) -> &[Arc<Pack>] {
        &self.packs
    }

    /// The pack that holds a unit, if one does.
    pub fn pack_of(&self, index: usize) -> Option<&Arc<Pack>> {
        let unit = self.unit(index);
        self.packs.iter().find(|pack| unit.packed && pack.place() == unit.place)
    }

    /// Every unit of the device that it refers to: once, whatever is in it.
    pub fn stored(&self) -> impl Iterator<Item = StoredUnit> {
        let plain = self.units().filter(|unit| !unit.is_hole() && !unit.packed);
        let plain = plain.map(|unit| StoredUnit { place: unit.place, crc: unit.crc });
        plain.chain(self.packs.iter().flat_map(|pack| pack.stored.iter().copied()))
    }

    /// Bytes of memory, about.
    pub fn weight(&self) -> usize {
        let packs = self.packs.iter().map(|pack| 96 + pack.stored.len() * size_of::<StoredUnit>());
        size_of::<Self>() + 64 + self.units.weight() + packs.sum::<usize>()
    }

    pub fn is_empty(&self) -> bool {
        self.units.len() == 0
    }

    /// Appends its form in the database.
    pub fn encode(&self, out: &mut Vec<u8>) {
        if self.packs.is_empty() {
            out.extend_from_slice(&[VERSION, OLDEST_READER]);
        } else {
            out.extend_from_slice(&[VERSION_PACKED, VERSION_PACKED]);
            encode_varint(out, self.packs.len() as u64);
            self.packs.iter().for_each(|pack| self.encode_pack(pack, out));
        }
        let mut index = 0;
        let mut described = 0;
        while index < self.units.len() {
            let first = self.units.get(index);
            if first.is_hole() || first.packed {
                index += 1;
                continue;
            }
            let crcs = self.units.crcs_in_row(index);
            encode_varint(out, (index - described) as u64);
            encode_varint(out, crcs.len() as u64);
            encode_varint(out, if first.damaged { FLAG_DAMAGED } else { 0 });
            encode_varint(out, first.place);
            let start = out.len();
            out.resize(start + 4 * crcs.len(), 0);
            for (space, crc) in out[start..].chunks_exact_mut(4).zip(crcs) {
                space.copy_from_slice(&crc.to_le_bytes());
            }
            index += crcs.len();
            described = index;
        }
    }

    fn encode_pack(&self, pack: &Pack, out: &mut Vec<u8>) {
        let (mut members, mut damaged) = (0u64, 0u64);
        for (bit, unit) in (0..pack.count).map(|bit| (bit, self.unit(pack.first + bit))) {
            let is_member = unit.packed && unit.place == pack.place();
            members |= u64::from(is_member) << bit;
            damaged |= u64::from(is_member && unit.damaged) << bit;
        }
        let algorithm = match pack.algorithm {
            CompressionAlgorithm::Lz4 => PACKED_LZ4,
            CompressionAlgorithm::Zstd => PACKED_ZSTD,
        };
        for number in [pack.first as u64, pack.count as u64, members, damaged, algorithm, pack.length as u64] {
            encode_varint(out, number);
        }
        for run in pack.stored.chunk_by(|one, next| one.place + 1 == next.place) {
            encode_varint(out, run.len() as u64);
            encode_varint(out, run[0].place);
            run.iter().for_each(|unit| out.extend_from_slice(&unit.crc.to_le_bytes()));
        }
    }

    fn decode_pack(&mut self, decoder: &mut Decoder<&[u8]>) -> Result<()> {
        let (first, count) = (take_small(decoder)?, take_small(decoder)?);
        let (members, damaged) = (decoder.take_varint()?, decoder.take_varint()?);
        let algorithm = match decoder.take_varint()? {
            PACKED_LZ4 => CompressionAlgorithm::Lz4,
            PACKED_ZSTD => CompressionAlgorithm::Zstd,
            _ => return Err(decoder.refuse("unknown compression algorithm")),
        };
        let length = take_small(decoder)?;
        let stored_count = length.div_ceil(UNIT_LENGTH);
        let sensible = (2..=PACK_UNITS_MAX).contains(&count)
            && first + count <= SEGMENT_UNITS
            && (1..count).contains(&stored_count)
            && members != 0
            && members >> count == 0
            && damaged & !members == 0;
        if !sensible {
            return Err(decoder.refuse("compressed data has an invalid length or offset"));
        }
        let mut stored = Vec::with_capacity(stored_count);
        while stored.len() < stored_count {
            let (run, place) = (take_small(decoder)?, decoder.take_varint()?);
            if run == 0 || run > stored_count - stored.len() || !is_sensible(place, run) {
                return Err(decoder.refuse("compressed data has an invalid location"));
            }
            for place in (place..).take(run) {
                stored.push(StoredUnit { place, crc: decoder.take_u32()? });
            }
        }
        let pack = Pack { first, count, algorithm, length, stored };
        if self.packs.iter().any(|other| other.place() == pack.place()) {
            return Err(decoder.refuse("two compressed extents have the same location"));
        }
        for bit in (0..count).filter(|bit| members >> bit & 1 != 0) {
            let unit = Unit { place: pack.place(), crc: 0, damaged: damaged >> bit & 1 != 0, packed: true };
            if !self.put(first + bit, unit).is_hole() {
                return Err(decoder.refuse("a block is in two compressed extents"));
            }
        }
        self.packs.push(Arc::new(pack));
        Ok(())
    }

    pub fn decode(bytes: &[u8]) -> Result<Self> {
        let mut decoder = Decoder::new(bytes, "segment of an object");
        let mut segment = Self::EMPTY;
        if check_version(&mut decoder, VERSION_PACKED)? >= VERSION_PACKED {
            for _ in 0..decoder.take_count()? {
                segment.decode_pack(&mut decoder)?;
            }
        }
        let mut index = 0;
        while !decoder.is_empty() {
            let (gap, length) = (take_small(&mut decoder)?, take_small(&mut decoder)?);
            let damaged = decoder.take_varint()? & FLAG_DAMAGED != 0;
            let place = decoder.take_varint()?;
            index += gap;
            let is_row = (1..=SEGMENT_UNITS).contains(&length) && index + length <= SEGMENT_UNITS;
            if !is_row || !is_sensible(place, length) {
                return Err(decoder.refuse("a run of blocks has an invalid location or length"));
            }
            for (place, index) in (place..).zip(index..index + length) {
                let unit = Unit { place, crc: decoder.take_u32()?, damaged, packed: false };
                if segment.put(index, unit).packed {
                    return Err(decoder.refuse("a block is stored both compressed and uncompressed"));
                }
            }
            index += length;
        }
        Ok(segment)
    }
}

/// Whether units in a row can begin here.
fn is_sensible(place: u64, length: usize) -> bool {
    place > 0 && place < PLACES_END - length as u64
}

/// A number that is small where it makes sense, and in no case so large that sums of it overflow.
fn take_small(decoder: &mut Decoder<&[u8]>) -> Result<usize> {
    decoder.take_varint().map(|count| usize::try_from(count).unwrap_or(usize::MAX).min(1 << 20))
}

#[cfg(test)]
#[expect(clippy::cast_possible_truncation, reason = "random draws are bounded far below every type's limit")]
mod tests {
    use super::*;
    use crate::disk::codec::encoded;

    #[test]
    fn headers_survive_encoding_with_what_a_newer_version_added() {
        let mut header = Header { number: 7, size: 1 << 33, has_omap: true, ..Header::default() };
        header.segments.insert(0);
        header.segments.insert(511);
        header.xattrs.set(b"_", b"info");
        header.omap_header = Bytes::from_static(b"header");
        header.unknown = Bytes::from_static(b"from the future");
        assert_eq!(Header::decode(&encoded(|out| header.encode(out))), Ok(header.clone()));
        assert_eq!(header.segments.iter().collect::<Vec<_>>(), [0, 511]);
        assert!(header.segments.remove(511) && !header.segments.remove(511));
        assert_eq!(header.segments.bits.len(), 1);
    }

    #[test]
    fn a_header_has_a_copy_of_its_first_segment_while_that_is_short() {
        let mut header = Header::default();
        let (short, long) = ([1; COPY_BYTES_MAX], [2; COPY_BYTES_MAX + 1]);
        assert!(header.note_segment(1, &short) && header.copy_of(0).is_none() && header.copy_of(1).is_none());
        let steps: [(&[u8], bool); 7] = [
            (&short, true),
            (&short, false),
            (&short[1..], true),
            (&long, true),
            (&long, false),
            (&short, true),
            (&[], true),
        ];
        for (segment, changes) in steps {
            assert_eq!(header.note_segment(0, segment), changes);
            assert_eq!(header.copy_of(0), segment.starts_with(&[1]).then_some(segment));
            assert_eq!(header.segments.contains(0), !segment.is_empty());
            assert_eq!(Header::decode(&encoded(|out| header.encode(out))), Ok(header.clone()));
        }
    }

    #[test]
    fn a_header_for_newer_readers_is_refused_with_the_reason() {
        let mut bytes = encoded(|out| Header::default().encode(out)).to_vec();
        bytes[0] = 9;
        bytes[1] = 8;
        let error = Header::decode(&bytes).expect_err("too new");
        assert!(error.message.contains("needs a reader of version 8"), "{error}");
    }

    #[test]
    fn segments_survive_encoding() {
        let mut segment = Segment::EMPTY;
        assert_eq!(Segment::decode(&encoded(|out| segment.encode(out))), Ok(segment.clone()));
        for (index, place) in [(0, 100), (1, 101), (2, 103), (10, 5), (62, 900), (63, 901)] {
            segment.set(index, Unit { damaged: index == 1, ..Unit::plain(place, index as u32 * 77) });
        }
        assert_eq!(Segment::decode(&encoded(|out| segment.encode(out))), Ok(segment.clone()));
        let mut whole = Segment::EMPTY;
        for index in 0..SEGMENT_UNITS {
            whole.set(index, Unit::plain(50 + index as u64, 1));
        }
        assert!(encoded(|out| whole.encode(out)).len() <= 2 + 4 + 4 * SEGMENT_UNITS);
        assert_eq!(Segment::decode(&encoded(|out| whole.encode(out))), Ok(whole));
    }

    fn pack(first: usize, count: usize, places: &[u64]) -> Arc<Pack> {
        let stored = places.iter().map(|place| StoredUnit { place: *place, crc: *place as u32 * 3 }).collect();
        let length = places.len() * UNIT_LENGTH - 100;
        Arc::new(Pack { first, count, algorithm: CompressionAlgorithm::Zstd, length, stored })
    }

    #[test]
    fn a_pack_is_left_with_the_last_unit_that_refers_to_it() {
        let mut segment = Segment::EMPTY;
        segment.set(4, Unit::plain(77, 1));
        let mut left = Vec::new();
        segment.set_pack(pack(0, 16, &[20, 21, 40]), |one| left.push(one));
        assert_eq!(left.into_iter().filter(|one| *one != Left::Nothing).collect::<Vec<_>>(), [Left::Place(77)]);
        assert_eq!(segment.set(5, Unit::plain(90, 2)), Left::Nothing);
        segment.set_damaged(6);
        assert_eq!(segment.stored().map(|unit| unit.place).collect::<Vec<_>>(), [90, 20, 21, 40]);
        assert_eq!(Segment::decode(&encoded(|out| segment.encode(out))), Ok(segment.clone()));
        let mut left = Vec::new();
        segment.set_pack(pack(0, 16, &[50]), |one| left.push(one));
        left.retain(|one| *one != Left::Nothing);
        assert_eq!(left, [Left::Place(90), Left::Pack(pack(0, 16, &[20, 21, 40]))]);
        assert_eq!(Segment::decode(&encoded(|out| segment.encode(out))), Ok(segment.clone()));
        for index in 0..15 {
            assert_eq!(segment.set(index, Unit::HOLE), Left::Nothing);
        }
        assert_eq!(segment.set(15, Unit::HOLE), Left::Pack(pack(0, 16, &[50])));
        assert_eq!(segment, Segment::EMPTY);
    }

    #[test]
    fn no_cut_or_changed_segment_with_packs_leads_to_a_panic() {
        let mut segment = Segment::EMPTY;
        segment.set_pack(pack(16, 9, &[20, 21, 40]), |_| {});
        segment.set(17, Unit::plain(90, 2));
        let bytes = encoded(|out| segment.encode(out));
        for length in 2..bytes.len() {
            drop(Segment::decode(&bytes[..length]));
        }
        for bit in 0..bytes.len() * 8 {
            let mut changed = bytes.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            if let Ok(decoded) = Segment::decode(&changed) {
                assert_eq!(
                    Segment::decode(&encoded(|out| decoded.encode(out))),
                    Ok(decoded),
                    "what is taken makes sense"
                );
            }
        }
    }

    #[test]
    fn nonsense_is_refused_not_believed() {
        let mut segment = Segment::EMPTY;
        segment.set(63, Unit::plain(9, 1));
        let bytes = encoded(|out| segment.encode(out));
        for length in 2..bytes.len() {
            let cut = Segment::decode(&bytes[..length]);
            assert!(cut.is_err() || length == 2);
        }
        let mut long = bytes.to_vec();
        long[3] = 2;
        assert!(Segment::decode(&long).is_err());
    }
}
