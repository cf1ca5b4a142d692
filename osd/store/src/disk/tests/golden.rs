//! The bytes of format 1. A change here is a new format: the version goes up and the old one stays readable.

use std::sync::Arc;

use bytes::Bytes;
use types::{CompressionAlgorithm, ObjectId, ObjectName, PoolId, ShardId, SnapshotId};

use super::{
    super::{
        changes::Changes,
        codec::encoded,
        group::{DirectRun, GroupHeader, JournaledUnit, Record, encode_group},
        keys::{header_key, omap_key, segment_key},
        object::{Header, Segment},
        pack::{Pack, StoredUnit},
        pieces::Pieces,
        replay::encode_identity,
        shared_segments::plan_link_count,
        superblock::{Layout, Superblock},
        units::Unit,
    },
    identity,
};
use crate::{device::Slabs, key_value::KeyChange};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn keys_and_values_of_the_database() {
    let object = ObjectId {
        pool: PoolId(5),
        hash: 0x8000_0001,
        name: ObjectName { namespace: b"n".to_vec(), key: Vec::new(), name: b"a\0b".to_vec() }.into(),
        snapshot: SnapshotId(9),
        generation: 7,
        shard: ShardId(2),
    };
    assert_eq!(
        hex(&header_key(&object)),
        "4f0000000000000005800000016e0000000061 00ff620000 0000000000000009000000000000000782".replace(' ', "")
    );
    assert_eq!(hex(&segment_key(0x1_0000, 3)), "53000000000001000000000003");
    assert_eq!(hex(&omap_key(0x1_0000, b"k")), "4d00000000000100006b");

    let mut header = Header { number: 0x1_0000, size: 5000, has_omap: true, ..Header::default() };
    header.segments.insert(0);
    header.omap_header = Bytes::from_static(b"h");
    header.xattrs.set(b"_", b"v");
    assert_eq!(
        hex(&encoded(|out| header.encode(out))),
        "01010100000100000000008827010101680101 5f0176".replace(' ', "")
    );

    header.note_segment(0, b"S");
    assert_eq!(
        hex(&encoded(|out| header.encode(out))),
        "0202 03 0000010000000000 8827 0101 0153 0168 01 015f0176".replace(' ', "")
    );

    let slots = header.links.begin_generation().unwrap();
    for (index, key) in [(1, (0x1_0000, slots + 1)), (3, (0xffff, 5 * slots + 3))] {
        header.segments.insert(index);
        header.links.replace(index, Some(key));
    }
    let linked = encoded(|out| header.encode(out));
    assert_eq!(
        hex(&linked),
        "0303 07 0000010000000000 8827 010b 0153 07 01 010001 010105 0168 01 015f0176".replace(' ', "")
    );
    assert_eq!(Header::decode(&linked), Ok(header));
    let KeyChange::Put { key, value } = plan_link_count((0x1_0000, slots + 1), 2) else { panic!("a count is stored") };
    assert_eq!([hex(&key), hex(&value)], ["48000000000001000000001001", "02000000"]);

    let mut segment = Segment::EMPTY;
    segment.set(2, Unit::plain(300, 0x0403_0201));
    segment.set(3, Unit::plain(301, 0x0807_0605));
    segment.set(5, Unit { damaged: true, ..Unit::plain(9, 1) });
    assert_eq!(
        hex(&encoded(|out| segment.encode(out))),
        "0101020200ac020102030405060708010101090100 0000".replace(' ', "")
    );

    let stored = vec![StoredUnit { place: 300, crc: 0x0403_0201 }, StoredUnit { place: 500, crc: 0x0807_0605 }];
    let algorithm = CompressionAlgorithm::Zstd;
    let mut packed = Segment::EMPTY;
    packed.set_pack(Arc::new(Pack { first: 16, count: 3, algorithm, length: 5000, stored }), |_| {});
    packed.set(18, Unit::plain(9, 1));
    packed.set_damaged(17);
    assert_eq!(
        hex(&encoded(|out| packed.encode(out))),
        "0202 01 1003 03020288 27 01ac0201020304 01f40305060708 120100 09 01000000".replace(' ', "")
    );

    assert_eq!(
        hex(&encode_identity(&identity(), 6)),
        format!("0101{}{}{}030000000600000000000000", "01".repeat(16), "02".repeat(16), "03".repeat(16))
    );
}

#[test]
fn superblock_and_journal_group() {
    let superblock = Superblock {
        identity: identity(),
        layout: Layout::plan(4 << 20, None).expect("large enough"),
        generation: 5,
        writes: 6,
        tail_position: 8192,
        tail_sequence: 9,
        flushed_through: 8,
    };
    assert_eq!(crc32fast::hash(&superblock.encode()), GOLDEN_SUPERBLOCK);

    let record = Record {
        sequence: 9,
        changes: Changes::of(&[
            KeyChange::Put { key: Bytes::from_static(b"a"), value: Bytes::from_static(b"1") },
            KeyChange::Delete { key: Bytes::from_static(b"b") },
            KeyChange::DeleteRange { begin: Bytes::from_static(b"c"), end: Bytes::from_static(b"d") },
        ]),
        units: [JournaledUnit { place: 77, crc: 3, data: Bytes::from(vec![5; 4096]), is_new: false, version: 0 }]
            .into(),
        runs: [Arc::new(DirectRun { place: 100, crcs: [1, 2].into(), data: Pieces::default() })].into(),
        ..Record::default()
    };
    let records = [record];
    let header = GroupHeader::of(&records, identity().store_uuid, 5, 8192, 9, 8);
    let group = encode_group(header, &records, &mut Slabs::default());
    assert_eq!(group.buffer.len(), 8192);
    assert_eq!(crc32fast::hash(&group.buffer), GOLDEN_GROUP);
}

/// CRC-32 of the whole block above.
const GOLDEN_SUPERBLOCK: u32 = 3_902_224_008;
/// CRC-32 of the whole group above.
const GOLDEN_GROUP: u32 = 1_871_386_289;
