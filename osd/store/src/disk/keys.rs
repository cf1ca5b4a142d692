//! Keys of the key-value half. Each begins with a byte for what it is, so that one family holds them all.
//!
//! ```text
//! A                                              the journal sequence carried out so far
//! B part:4                                       which units were used at an orderly end (`allocation.rs`)
//! B region:8 entry:8                             from release 6 on, instead: reference counts (`allocation_log.rs`)
//! C key                                          one of the OSD's own values
//! H number:8 slot:4                              the links to a shared segment (`shared_segments.rs`)
//! I                                              whose half this is
//! M number:8 key                                 an omap entry of the object with this number
//! O pool:8 hash':4 namespace key name snapshot:8 generation:8 shard:1      an object's header
//! R group:8                                      references to shared units, likewise
//! S number:8 index:4                             the places and checksums of 64 units of an object
//! ```
//!
//! Integers are big-endian, the hash is bit-reversed, and strings end with two zero bytes, a zero inside them being
//! written as `00 ff`: so keys sort as `ObjectId` does, and a placement group is one range. There is no PG in a key:
//! splits rewrite nothing (docs/internals/invariants.md#partitions). Units and omap hang on the object's number, not on
//! its name: short keys, and a removed object's keys never meet those of its successor.

use bytes::Bytes;
use types::{Cursor, Error, ObjectId, ObjectName, PoolId, Result, ShardId, SnapshotId};

use super::{
    codec::encoded,
    links::{GENERATION_SLOTS, SegmentKey},
};

/// The key of `applied_through`.
pub(crate) const APPLIED_THROUGH: &[u8] = b"A";
/// The key of the identity.
pub(crate) const IDENTITY: &[u8] = b"I";
/// The key of what an orderly end says of the bitmap that follows, and the first byte of that.
pub(crate) const BITMAP: &[u8] = b"B";
/// The first byte of references to shared units at an orderly end.
pub(crate) const SHARED: u8 = b'R';
/// The first byte of the OSD's own values.
const CONFIG: u8 = b'C';
/// The first byte of omap entries.
const OMAP: u8 = b'M';
/// The first byte of object headers.
pub(crate) const HEADER: u8 = b'O';
/// The first byte of segments.
const SEGMENT: u8 = b'S';
/// The first byte of the link counts of shared segments.
const LINK_COUNT: u8 = b'H';

/// The key of one of the OSD's own values.
pub(crate) fn config_key(key: &[u8]) -> Bytes {
    let mut bytes = Vec::with_capacity(1 + key.len());
    bytes.push(CONFIG);
    bytes.extend_from_slice(key);
    bytes.into()
}

/// The key of a part of the bitmap.
pub(crate) fn bitmap_key(part: u32) -> Bytes {
    [BITMAP, &part.to_be_bytes()].concat().into()
}

/// The key of the references to 64 units.
pub(crate) fn shared_key(group: u64) -> Bytes {
    [&[SHARED][..], &group.to_be_bytes()].concat().into()
}

/// The range of keys that begin with `prefix`: itself, and the first key after all of them.
pub(crate) fn prefix_range(prefix: &[u8]) -> (Bytes, Bytes) {
    let mut end = prefix.to_vec();
    while let Some(last) = end.last_mut() {
        if *last < u8::MAX {
            *last += 1;
            break;
        }
        end.pop();
    }
    (Bytes::copy_from_slice(prefix), end.into())
}

/// The key of an object's header.
pub(crate) fn header_key(object: &ObjectId) -> Bytes {
    encoded(|out| encode_header_key(object, out))
}

/// Appends the same.
pub(crate) fn encode_header_key(object: &ObjectId, bytes: &mut Vec<u8>) {
    let name = &object.name;
    bytes.reserve(48 + name.namespace.len() + name.key.len() + name.name.len());
    bytes.push(HEADER);
    bytes.extend_from_slice(&object.pool.0.to_be_bytes());
    bytes.extend_from_slice(&object.hash.reverse_bits().to_be_bytes());
    for text in [&name.namespace, &name.key, &name.name] {
        for piece in text.split_inclusive(|byte| *byte == 0) {
            bytes.extend_from_slice(piece);
            if piece.last() == Some(&0) {
                bytes.push(u8::MAX);
            }
        }
        bytes.extend_from_slice(&[0, 0]);
    }
    bytes.extend_from_slice(&object.snapshot.0.to_be_bytes());
    bytes.extend_from_slice(&object.generation.to_be_bytes());
    bytes.push(object.shard.0.cast_unsigned() ^ 0x80);
}

/// Whether a key is a header's.
pub(crate) fn is_header_key(key: &[u8]) -> bool {
    key.first() == Some(&HEADER)
}

/// Whether a range of keys may have those of headers or segments.
pub(crate) fn meets_headers_or_segments(begin: &[u8], end: &[u8]) -> bool {
    begin.first() <= Some(&SEGMENT) && end.first() >= Some(&HEADER)
}

/// The object whose header has this key.
pub(crate) fn decode_header_key(key: &[u8]) -> Result<ObjectId> {
    let refuse =
        || Error::damaged(format!("the database has an object key with an unknown format: {}", key.escape_ascii()));
    let mut rest = key.strip_prefix(&[HEADER]).ok_or_else(refuse)?;
    let pool = u64::from_be_bytes(take_array(&mut rest).ok_or_else(refuse)?);
    let reversed = u32::from_be_bytes(take_array(&mut rest).ok_or_else(refuse)?);
    let namespace = take_text(&mut rest).ok_or_else(refuse)?;
    let locator = take_text(&mut rest).ok_or_else(refuse)?;
    let name = take_text(&mut rest).ok_or_else(refuse)?;
    let snapshot = u64::from_be_bytes(take_array(&mut rest).ok_or_else(refuse)?);
    let generation = u64::from_be_bytes(take_array(&mut rest).ok_or_else(refuse)?);
    let [shard] = take_array(&mut rest).ok_or_else(refuse)?;
    if !rest.is_empty() {
        return Err(refuse());
    }
    Ok(ObjectId {
        pool: PoolId(pool),
        hash: reversed.reverse_bits(),
        name: ObjectName { namespace, key: locator, name }.into(),
        snapshot: SnapshotId(snapshot),
        generation,
        shard: ShardId((shard ^ 0x80).cast_signed()),
    })
}

fn take_array<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (array, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*array)
}

fn take_text(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    loop {
        let (byte, after) = rest.split_first()?;
        *rest = after;
        if *byte == 0 {
            let (mark, after) = rest.split_first()?;
            *rest = after;
            match *mark {
                0 => return Some(text),
                u8::MAX => text.push(0),
                _ => return None,
            }
        } else {
            text.push(*byte);
        }
    }
}

/// Where a listing that begins (or ends) at this cursor begins (or ends) among the keys.
pub(crate) fn cursor_key(cursor: &Cursor) -> Bytes {
    match cursor {
        Cursor::Start => Bytes::from_static(&[HEADER]),
        Cursor::Before(object) => header_key(object),
        Cursor::End => Bytes::from_static(&[HEADER + 1]),
    }
}

/// The range of all headers.
pub(crate) fn all_headers() -> (Bytes, Bytes) {
    prefix_range(&[HEADER])
}

/// The range of all segments.
pub(crate) fn all_segments() -> (Bytes, Bytes) {
    prefix_range(&[SEGMENT])
}

/// The range of all omap entries.
pub(crate) fn all_omap() -> (Bytes, Bytes) {
    prefix_range(&[OMAP])
}

/// The range of all the OSD's own values.
pub(crate) fn all_config() -> (Bytes, Bytes) {
    prefix_range(&[CONFIG])
}

/// The range of the private segments of one object.
pub(crate) fn segment_range(number: u64) -> (Bytes, Bytes) {
    (segment_key(number, 0), segment_key(number, GENERATION_SLOTS))
}

pub(crate) fn all_link_counts() -> (Bytes, Bytes) {
    prefix_range(&[LINK_COUNT])
}

pub(crate) fn link_count_key((number, slot): SegmentKey) -> Bytes {
    [&[LINK_COUNT][..], &number.to_be_bytes(), &slot.to_be_bytes()].concat().into()
}

/// The segment whose link count has this key.
pub(crate) fn decode_link_count_key(key: &[u8]) -> Result<SegmentKey> {
    decode_segment_key(&[&[SEGMENT], key.strip_prefix(&[LINK_COUNT]).unwrap_or_default()].concat())
}

/// The key of a segment.
pub(crate) fn segment_key(number: u64, index: u32) -> Bytes {
    encoded(|out| encode_segment_key(number, index, out))
}

/// Appends the same.
pub(crate) fn encode_segment_key(number: u64, index: u32, out: &mut Vec<u8>) {
    out.push(SEGMENT);
    out.extend_from_slice(&number.to_be_bytes());
    out.extend_from_slice(&index.to_be_bytes());
}

/// The object number and index of the segment with this key.
pub(crate) fn decode_segment_key(key: &[u8]) -> Result<(u64, u32)> {
    let refuse =
        || Error::damaged(format!("the database has a segment key with an unknown format: {}", key.escape_ascii()));
    segment_of_key(key).ok_or_else(refuse)
}

/// The same for a key that may be of something else.
pub(crate) fn segment_of_key(key: &[u8]) -> Option<(u64, u32)> {
    let mut rest = key.strip_prefix(&[SEGMENT])?;
    let (number, index) = (u64::from_be_bytes(take_array(&mut rest)?), u32::from_be_bytes(take_array(&mut rest)?));
    rest.is_empty().then_some((number, index))
}

/// The key of an omap entry.
pub(crate) fn omap_key(number: u64, key: &[u8]) -> Bytes {
    encoded(|out| encode_omap_key(number, key, out))
}

/// Appends the same.
pub(crate) fn encode_omap_key(number: u64, key: &[u8], out: &mut Vec<u8>) {
    out.reserve(OMAP_PREFIX_BYTES + key.len());
    out.push(OMAP);
    out.extend_from_slice(&number.to_be_bytes());
    out.extend_from_slice(key);
}

/// Bytes in front of the user's key in an omap entry's key.
pub(crate) const OMAP_PREFIX_BYTES: usize = 9;

/// What the keys of all entries of one omap begin with.
pub(crate) type OmapPrefix = [u8; OMAP_PREFIX_BYTES];

/// Of which omap a key is, if of any.
pub(crate) fn omap_of_key(key: &[u8]) -> Option<&OmapPrefix> {
    key.first_chunk().filter(|prefix: &&OmapPrefix| prefix[0] == OMAP)
}

/// The object number of the omap entry with this key.
pub(crate) fn decode_omap_number(key: &[u8]) -> Result<u64> {
    let mut rest = key.strip_prefix(&[OMAP]).unwrap_or_default();
    let number = take_array(&mut rest).map(u64::from_be_bytes);
    number.ok_or_else(|| {
        Error::damaged(format!("the database has an omap key with an unknown format: {}", key.escape_ascii()))
    })
}

/// The range of all omap entries of one object.
pub(crate) fn omap_range(number: u64) -> (Bytes, Bytes) {
    prefix_range(&omap_key(number, &[]))
}

#[cfg(test)]
#[expect(clippy::cast_possible_truncation, reason = "random draws are bounded far below every type's limit")]
mod tests {
    use types::SeededRandom;

    use super::*;

    fn random_text(random: &mut SeededRandom) -> Vec<u8> {
        (0..random.below(4)).map(|_| [0, 1, 0x61, 0xfe, 0xff][random.below(5) as usize]).collect()
    }

    #[test]
    fn keys_sort_as_objects_do_and_decode_to_them() {
        tests_kit::for_each_seed(1..2, |seed| {
            let mut random = SeededRandom::new(seed);
            let mut objects: Vec<ObjectId> = (0..2000)
                .map(|_| ObjectId {
                    pool: PoolId(random.below(3)),
                    hash: (random.below(4) as u32).reverse_bits() ^ random.below(2) as u32,
                    name: ObjectName {
                        namespace: random_text(&mut random),
                        key: random_text(&mut random),
                        name: random_text(&mut random),
                    }
                    .into(),
                    snapshot: if random.chance(1, 2) { SnapshotId::HEAD } else { SnapshotId(random.below(3)) },
                    generation: if random.chance(1, 2) { types::GENERATION_NONE } else { random.below(3) },
                    shard: ShardId(random.below(4) as i8 - 1),
                })
                .collect();
            for object in &objects {
                assert_eq!(decode_header_key(&header_key(object)).as_ref(), Ok(object));
            }
            objects.sort();
            assert!(objects.iter().map(header_key).is_sorted());
        });
    }

    #[test]
    fn a_prefix_range_ends_after_the_last_key_with_the_prefix() {
        assert_eq!(prefix_range(&[1, 0xff]), (Bytes::from_static(&[1, 0xff]), Bytes::from_static(&[2])));
        let (_, end) = omap_range(0xff);
        assert!(omap_key(0xff, &[0xff; 100]) < end && end <= omap_key(0x100, &[]));
    }
}
