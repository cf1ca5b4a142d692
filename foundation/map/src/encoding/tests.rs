//! That bytes stay what they were, and that no bytes do harm.

use std::{env, fs, path::Path};

use types::{Error, ErrorKind, Result, SeededRandom};

use super::envelope::{Kind, Reader, Writer};
use super::*;
use crate::{Change, ClusterMap, Increment, sample};

fn full_increment() -> (ClusterMap, Increment) {
    let base = sample::with_osds(8);
    let increment = Increment::new(&base, base.modified_ms + 1, sample::every_change()).unwrap();
    (base, increment)
}

/// Compares with a file of the repository; `UPDATE=1` writes it anew, which breaks every stored map: raise the version then.
fn compare_with_golden(name: &str, bytes: &[u8]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors").join(name);
    if env::var_os("UPDATE").is_some() {
        fs::write(&path, bytes).unwrap();
    }
    assert!(fs::read(&path).unwrap() == bytes, "{name}: the bytes of format 1 are what they were");
}

#[test]
fn bytes_of_format_1_stay_what_they_were() {
    let (base, increment) = full_increment();
    compare_with_golden("map-format-1.bin", &encode_map(&base.apply(&increment).unwrap()));
    compare_with_golden("increment-format-1.bin", &encode_increment(&increment));
}

/// Format 2 brought settings; a map without them still has the bytes of format 1.
#[test]
fn bytes_of_format_2_stay_what_they_were() {
    let (base, increment) = configured();
    compare_with_golden("map-format-2.bin", &encode_map(&base.apply(&increment).unwrap()));
    compare_with_golden("increment-format-2.bin", &encode_increment(&increment));
}

fn configured() -> (ClusterMap, Increment) {
    let base = sample::with_osds(2);
    let change = |target: &str, value: Option<&str>| Change::Configuration {
        option: "mon_osd_down_out_interval".to_owned(),
        target: target.parse().unwrap(),
        value: value.map(str::to_owned),
    };
    let changes = vec![
        change("global", Some("10min")),
        change("osd.1", Some("1h")),
        change("osd/rack:r1", Some("0")),
        change("osd.1", None),
    ];
    let increment = Increment::new(&base, base.modified_ms + 1, changes).unwrap();
    (base, increment)
}

/// Few are written one by one, as always; many as ranges, so that a pool that had a million snapshots stays small.
#[test]
fn removed_snapshots_come_back_however_many_there_are() {
    let (base, increment) = full_increment();
    let map = base.apply(&increment).unwrap();
    for count in [1, 64, 65, 100_000u64] {
        let mut pool = crate::Pool::clone(map.pools.values().next().unwrap());
        pool.snapshot_sequence = 2 * count;
        pool.snapshots.clear();
        pool.removed_snapshots = types::SnapshotRanges::default();
        (1..=count).map(types::SnapshotId).for_each(|id| assert!(pool.removed_snapshots.insert(id)));
        pool.removed_snapshots.insert(types::SnapshotId(count + 2));
        let changes = vec![Change::PoolSet(std::sync::Arc::new(pool))];
        let increment = Increment::new(&map, map.modified_ms + 1, changes).unwrap();
        let next = map.apply(&increment).unwrap();
        let bytes = encode_map(&next);
        assert!(bytes.len() < encode_map(&map).len() + 1000, "{count} take {} bytes", bytes.len());
        assert_eq!(decode_map(&bytes).unwrap(), next);
    }
}

#[test]
fn what_was_encoded_decodes_to_the_same() {
    let (base, increment) = full_increment();
    let map = base.apply(&increment).unwrap();
    for map in [&sample::empty(), &base, &map] {
        let bytes = encode_map(map);
        let decoded = decode_map(&bytes).unwrap();
        assert_eq!(&decoded, map);
        assert_eq!(decoded.checksum(), map.checksum());
        assert_eq!(map.checksum().to_le_bytes(), bytes[8..12]);
    }
    assert_eq!(decode_increment(&encode_increment(&increment)).unwrap(), increment);
    let (base, increment) = configured();
    let map = base.apply(&increment).unwrap();
    assert_eq!(map.configuration.len(), 2);
    assert_eq!(decode_map(&encode_map(&map)).unwrap(), map);
    assert_eq!(decode_increment(&encode_increment(&increment)).unwrap(), increment);
}

/// The same bytes with the CRC that goes with them, so that damage gets past the first gate.
fn with_matching_crc(mut bytes: Vec<u8>) -> Vec<u8> {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes[..8]);
    hasher.update(&bytes[12..]);
    bytes[8..12].copy_from_slice(&hasher.finalize().to_le_bytes());
    bytes
}

fn damage(bytes: &[u8], random: &mut SeededRandom) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let place = |random: &mut SeededRandom, length: usize| {
        12 + usize::try_from(random.below(u64::try_from(length - 12).unwrap())).unwrap()
    };
    for _ in 0..=random.below(4) {
        let (first, second) = (place(random, bytes.len()), place(random, bytes.len()));
        let value = u8::try_from(random.below(256)).unwrap();
        match random.below(6) {
            0 => bytes[first] ^= 1 << (value % 8),
            1 => bytes[first] = value,
            2 => bytes.truncate(first + 1),
            3 => bytes.insert(first, value),
            4 => bytes.copy_within(first.min(second)..first.max(second), 12),
            _ => {
                let part = bytes[first.min(second)..first.max(second)].to_vec();
                bytes.splice(first..first, part);
            }
        }
        if bytes.len() <= 14 {
            break;
        }
    }
    bytes
}

#[test]
fn damaged_bytes_are_refused_or_canonical() {
    let (base, increment) = full_increment();
    let map_bytes = encode_map(&base.apply(&increment).unwrap());
    let increment_bytes = encode_increment(&increment);
    let mut survived = 0;
    tests_kit::for_each_seed(0..20_000, |seed| {
        let mut random = SeededRandom::new(seed);
        let bytes = damage(&map_bytes, &mut random);
        if bytes != map_bytes {
            // A CRC of 32 bits finds every burst of up to 32 bits, and the rest but for one in four billion.
            assert!(decode_map(&bytes).is_err());
        }
        let bytes = with_matching_crc(bytes);
        if let Ok(map) = decode_map(&bytes) {
            assert!(encode_map(&map) == bytes);
            // Whatever decodes can be looked at.
            let _breaches = crate::breaches(&map);
            survived += 1;
        }
        let bytes = with_matching_crc(damage(&increment_bytes, &mut random));
        if let Ok(increment) = decode_increment(&bytes) {
            assert!(encode_increment(&increment) == bytes);
        }
        let noise: Vec<u8> = (0..random.below(200)).map(|_| u8::try_from(random.below(256)).unwrap()).collect();
        assert!(decode_map(&noise).is_err() && decode_increment(&noise).is_err());
    });
    println!("{survived} damaged maps were canonical");
}

fn kind_of<T: std::fmt::Debug>(result: Result<T>) -> (ErrorKind, String) {
    let Error { kind, message } = result.unwrap_err();
    (kind, message)
}

#[test]
fn bytes_for_later_readers_only_are_refused_with_the_reason() {
    let bytes = encode_map(&sample::empty());
    let mut later = bytes.to_vec();
    later[6] = 4;
    let (kind, message) = kind_of(decode_map(&with_matching_crc(later)));
    assert_eq!(kind, ErrorKind::Invalid);
    assert!(message.contains("format 4"), "{message}");
    let (kind, message) = kind_of(decode_increment(&bytes));
    assert_eq!(kind, ErrorKind::Damaged);
    assert!(message.contains("do not begin like a map increment"), "{message}");
}

#[test]
fn unknown_records_of_a_later_map_survive_a_rewrite() {
    let mut later = encode_map(&sample::full()).to_vec();
    later[4] = 4;
    let mut extra = Writer::new(Kind::Map, 4);
    extra.raw(17, b"what format 4 adds");
    later.extend_from_slice(&extra.finish()[12..]);
    let later = with_matching_crc(later);
    let map = decode_map(&later).unwrap();
    assert!(map.later_fields.is_some());
    assert!(encode_map(&map) == later);
    // They stay when the map changes.
    let next = sample::changed(&map, vec![]);
    assert_eq!(decode_map(&encode_map(&next)).unwrap().later_fields, map.later_fields);
    // The same record in a map that says it is of format 1 is damage.
    let mut wrong = later;
    wrong[4] = 1;
    assert_eq!(kind_of(decode_map(&with_matching_crc(wrong))).0, ErrorKind::Damaged);
}

/// A reader of the first release accepts a map that needs only reader version 1, keeps the records above number 15 when
/// the map's version is above 2, and writes them back after its own. These bytes must keep that shape.
#[test]
fn extensions_follow_all_records_of_the_first_release() {
    let base = sample::changed(&sample::full(), vec![Change::Gates { protocol_min: 1, require_osd_release: 2 }]);
    let change = Change::require_min_compat_client(types::Release::SECOND);
    let mut extended = base.clone();
    extended.apply_change(&change).unwrap();
    let (plain, bytes) = (encode_map(&base), encode_map(&extended));
    assert_eq!(bytes[4..8], [3, 0, 1, 0]);
    assert_eq!(bytes[12..plain.len()], plain[12..]);
    assert_eq!(bytes[plain.len()..], *b"\x82\x01\x21\x0a\x19require_min_compat_client\x12\x04\x02\0\0\0");
    let increment = encode_increment(&Increment::new(&base, 0, vec![change]).unwrap());
    assert_eq!(increment[4..8], [3, 0, 1, 0]);
    assert!(increment.ends_with(b"\xea\x02\x21\x0a\x19require_min_compat_client\x12\x04\x02\0\0\0"));
}

#[test]
fn an_unknown_change_refuses() {
    let mut writer = Writer::new(Kind::Increment, 1);
    let mut reader_bytes = encode_increment(&full_increment().1);
    let mut reader = Reader::new(Kind::Increment, &reader_bytes).unwrap();
    writer.records(reader.next_record().unwrap().unwrap().whole);
    writer.raw(99, b"");
    reader_bytes = writer.finish();
    let (kind, message) = kind_of(decode_increment(&reader_bytes));
    assert_eq!(kind, ErrorKind::Invalid);
    assert!(message.contains("record 99 at byte"), "{message}");
}

#[test]
fn records_out_of_order_or_twice_are_refused() {
    let bytes = encode_map(&sample::full());
    let mut reader = Reader::new(Kind::Map, &bytes).unwrap();
    let mut records = Vec::new();
    while let Some(record) = reader.next_record().unwrap() {
        records.push(record.whole);
    }
    let rebuilt = |records: &[&[u8]]| {
        let mut writer = Writer::new(Kind::Map, 1);
        records.iter().for_each(|record| writer.records(record));
        writer.finish()
    };
    assert!(rebuilt(&records) == bytes);
    for index in 1..records.len() {
        let mut twice = records.clone();
        twice.insert(index, records[index]);
        assert_eq!(kind_of(decode_map(&rebuilt(&twice))).0, ErrorKind::Damaged, "record {index} twice");
        let mut swapped = records.clone();
        swapped.swap(index, index - 1);
        assert_eq!(kind_of(decode_map(&rebuilt(&swapped))).0, ErrorKind::Damaged, "record {index} moved");
    }
}

#[test]
fn numbers_are_bounded_on_both_sides() {
    use super::values::{osd_id, pg_id};
    use types::limits;
    assert!(osd_id(limits::OSD_COUNT_MAX - 1).is_ok());
    assert!(osd_id(limits::OSD_COUNT_MAX).is_err());
    assert!(pg_id(1, limits::POOL_PG_NUM_MAX - 1).is_ok());
    assert!(pg_id(1, limits::POOL_PG_NUM_MAX).is_err());
}

/// From text, since each edit of a hierarchy copies all of it.
fn large_hierarchy() -> crush::CrushMap {
    let bucket = |title: String, items: &str, numbers: std::ops::Range<u32>| {
        let items: Vec<String> = numbers.map(|number| format!("item {items}{number}")).collect();
        format!("{title} {{ alg straw2 {} }}", items.join(" "))
    };
    let mut lines = vec!["type 0 osd type 1 host type 3 rack type 11 root".to_owned()];
    lines.extend((0..10_000).map(|osd| format!("device {osd} osd.{osd} class hdd")));
    lines.extend((0..500).map(|host| bucket(format!("host host{host}"), "osd.", 20 * host..20 * (host + 1))));
    lines.extend((0..25).map(|rack| bucket(format!("rack rack{rack}"), "host", 20 * rack..20 * (rack + 1))));
    lines.push(bucket("root default".to_owned(), "rack", 0..25));
    lines.push("rule hosts { id 0 type replicated".to_owned());
    lines.push("step take default step chooseleaf firstn 0 type host step emit }".to_owned());
    crush::text::compile(&lines.join("\n")).unwrap()
}

fn large_map() -> ClusterMap {
    let mut map = sample::empty();
    map.epoch = types::Epoch(2);
    for osd in 0..10_000u32 {
        let host = format!("host{}", osd / 20);
        let osd = types::OsdId(osd);
        let address = sample::address(6800);
        let (uuid, nonce) = (sample::uuid_of(osd, 0), types::BootNonce(u64::from(osd.0) << 32 | 77));
        map.apply_change(&Change::OsdCreate { osd, uuid }).unwrap();
        map.apply_change(&Change::OsdUp { osd, uuid, address, nonce, host }).unwrap();
        let weight = crate::Weight::ONE;
        map.apply_change(&Change::OsdWeight { osd, weight, weight_before_out: None }).unwrap();
    }
    map.apply_change(&Change::Crush(std::sync::Arc::new(large_hierarchy()))).unwrap();
    for pool in 1..=1000 {
        map.apply_change(&Change::PoolSet(std::sync::Arc::new(sample::replicated_pool(pool, 256)))).unwrap();
    }
    map.creating_pgs.clear();
    map
}

type HierarchyEdit = fn(&mut crush::CrushMap) -> std::result::Result<(), crush::Error>;

/// What operators and booting OSDs do to the placement hierarchy.
fn hierarchy_edits() -> [(&'static str, HierarchyEdit); 8] {
    const HOST: [(&str, &str); 3] = [("host", "host77"), ("rack", "rack3"), ("root", "default")];
    [
        ("an OSD is added", |hierarchy| hierarchy.add_osd(10_000, crush::WEIGHT_ONE, &HOST)),
        ("an OSD loses its class", |hierarchy| hierarchy.set_device_class(4711, None)),
        ("an OSD moves to another host", |hierarchy| {
            hierarchy.create_or_move(4711, crush::WEIGHT_ONE, &HOST).map(|_moved| ())
        }),
        ("an OSD is removed", |hierarchy| hierarchy.remove(4711)),
        ("an OSD gets another weight", |hierarchy| hierarchy.reweight(4711, crush::WEIGHT_ONE / 3)),
        ("a host moves to another rack", |hierarchy| {
            let host = hierarchy.item_by_name("host100").expect("there are 500 hosts");
            hierarchy.move_bucket(host, &HOST[1..])
        }),
        ("a rack gets another name", |hierarchy| hierarchy.rename_bucket("rack7", "row7")),
        ("there is a new rule", |hierarchy| {
            hierarchy.create_simple_rule("racks", "default", "rack", crush::Mode::FirstN, Some("hdd")).map(|_id| ())
        }),
    ]
}

/// What a large cluster costs its daemons at each change: 10,000 OSDs on 500 hosts in 25 racks, 1,000 pools.
#[test]
fn a_map_of_ten_thousand_osds_is_read_quickly_and_changes_in_few_bytes() {
    if let Some(file) = tests_kit::case_to_count() {
        let bytes = fs::read(file).unwrap();
        return tests_kit::counted(&mut || read_large_map(&bytes));
    }
    let map = large_map();
    let bytes = encode_map(&map);
    let host = (0..20).map(types::OsdId);
    let death = crate::Death::Possible;
    let mut compressed = sample::replicated_pool(7, 256);
    compressed.options.insert("compression_mode".to_owned(), "aggressive".to_owned());
    let changes = [
        ("an OSD goes down", vec![Change::OsdDown { osd: types::OsdId(4711), dead: death }]),
        ("a pool gets an option", vec![Change::PoolSet(std::sync::Arc::new(compressed))]),
        ("a host goes down", host.clone().map(|osd| Change::OsdDown { osd, dead: death }).collect::<Vec<_>>()),
        ("a host comes up", host.map(|osd| sample::boot(osd, 0)).collect()),
        ("a pool is changed", vec![Change::PoolSet(std::sync::Arc::new(sample::replicated_pool(7, 512)))]),
        (
            "100 groups get a temporary set",
            (0..100)
                .map(|seed| {
                    let pg = types::PgId { pool: types::PoolId(3), seed };
                    Change::PgTemp(pg, Some([seed, seed + 1, seed + 2].map(types::OsdId).to_vec()))
                })
                .collect(),
        ),
    ];
    let edits = hierarchy_edits().map(|(what, edit)| {
        let mut hierarchy = crush::CrushMap::clone(&map.crush);
        edit(&mut hierarchy).unwrap();
        assert_ne!(hierarchy, *map.crush, "{what}");
        (what, vec![Change::Crush(std::sync::Arc::new(hierarchy))])
    });
    for (what, changes) in changes.into_iter().chain(edits) {
        let increment = Increment::new(&map, map.modified_ms, changes).unwrap();
        let length = encode_increment(&increment).len();
        println!("{what}: {length} bytes");
        assert!(length < 10 << 10, "{what}: {length} bytes");
    }
    expect_to_be_read_quickly(&bytes);
}

fn read_large_map(bytes: &[u8]) {
    assert_eq!(decode_map(bytes).unwrap().osds.len(), 10_000);
}

/// The time is the machine's as much as the code's, so it is shown, and the instructions are held (decision 0141).
#[expect(clippy::disallowed_methods, reason = "it shows how long it takes")]
fn expect_to_be_read_quickly(bytes: &[u8]) {
    const RECORDED: u64 = 119_700_000;
    let times = (0..10).map(|_| {
        let begun = std::time::Instant::now();
        read_large_map(bytes);
        begun.elapsed()
    });
    println!("{} bytes are read in {:?}", bytes.len(), times.min().unwrap());
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, bytes).unwrap();
    if let Some(found) = tests_kit::count_instructions(file.path().to_str().unwrap()) {
        tests_kit::expect_instructions("reading them", found, RECORDED);
    }
}
