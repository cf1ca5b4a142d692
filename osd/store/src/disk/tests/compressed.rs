//! Compressed data: what it saves, who shares it, what damage does to it.

use std::sync::Arc;

use bytes::Bytes;
use types::{
    Compression, CompressionAlgorithm, ErrorKind, Extent, StoreOp, StoreRead, StoreReadResult, StoreUsage, Transaction,
};

use super::{
    super::{checkpoint::Scope, engine::Engine, fsck::FsckDepth, state::Change},
    formatted, open,
    workload::{object, settle},
};
use crate::{device::MemoryDevice, key_value::MemoryKeyValue};

const KIB: usize = 1024;

/// Text-like bytes: no two units alike, about a tenth of them when compressed.
fn text(from: usize, length: usize) -> Bytes {
    (from..from + length).map(|at| if at % 64 < 8 { (at / 64) as u8 } else { b' ' + (at % 64) as u8 }).collect()
}

fn store() -> (Arc<MemoryDevice>, Arc<MemoryKeyValue>, Engine) {
    let (device, keys) = formatted(8 << 20);
    let (device, keys) = (Arc::new(device), Arc::new(keys));
    let engine = open(&device, &keys).expect("open");
    (device, keys, engine)
}

fn submit(engine: &Engine, ops: Vec<StoreOp>) {
    let compression = Some(Compression { algorithm: CompressionAlgorithm::Zstd, required_permille: 875 });
    engine.submit(Change::Objects(Transaction { ops, compression }), Box::new(|result| assert_eq!(result, Ok(()))));
    settle(engine);
    engine.step_checkpoint(Scope::Trim);
}

fn write(number: u64, offset: usize, data: Bytes) -> StoreOp {
    StoreOp::Write { object: object(number), offset: offset as u64, data }
}

fn read(engine: &Engine, number: u64, length: usize) -> types::Result<Bytes> {
    let extent = Extent { offset: 0, length: length as u64 };
    match engine.read(&StoreRead::Data { object: object(number), extent })? {
        StoreReadResult::Data(data) => Ok(data),
        other => panic!("{other:?}"),
    }
}

/// Without the database's own bytes, which depend on its ways.
fn usage(engine: &Engine) -> StoreUsage {
    StoreUsage { metadata_bytes: 0, ..engine.usage().expect("usage") }
}

#[test]
fn compressed_data_takes_less_space_and_gives_all_of_it_back() {
    let (device, keys, engine) = store();
    let empty = usage(&engine);
    submit(&engine, vec![write(0, 0, text(0, 512 * KIB))]);
    let full = usage(&engine);
    assert_eq!(full.compressed_from_bytes, 512 << 10);
    assert_eq!(full.used_bytes - empty.used_bytes, full.compressed_bytes);
    assert!(full.compressed_bytes <= 128 << 10, "{full:?}");
    assert_eq!(read(&engine, 0, 512 * KIB), Ok(text(0, 512 * KIB)));

    let clone = StoreOp::Clone { source: object(0), target: object(1) };
    submit(&engine, vec![clone]);
    assert_eq!(usage(&engine), full, "a clone shares packs");
    submit(&engine, vec![write(0, 5000, text(7, 10)), StoreOp::Remove { object: object(0) }]);
    assert_eq!(usage(&engine).compressed_bytes, full.compressed_bytes, "the clone needs them");
    assert_eq!(read(&engine, 1, 512 * KIB), Ok(text(0, 512 * KIB)));

    drop(engine);
    let engine = open(&device, &keys).expect("open again");
    assert_eq!(usage(&engine), full, "counted anew from the metadata");
    submit(&engine, vec![StoreOp::Remove { object: object(1) }]);
    assert_eq!(usage(&engine), empty);
    assert_eq!(engine.fsck(FsckDepth::Data).expect("fsck").problems, []);
}

/// An object that is compressed and then overwritten in small pieces must not keep all of what it once was.
#[test]
fn packs_of_which_little_is_needed_are_given_up() {
    let (_, _, engine) = store();
    let empty = usage(&engine).used_bytes;
    submit(&engine, vec![write(0, 0, text(0, 64 * KIB))]);
    let stored = usage(&engine).compressed_bytes;
    assert!(stored > 0);
    let mut expected = text(0, 64 * KIB).to_vec();
    let mut most = 0;
    for unit in (0..16).rev() {
        let data = text(unit * 17, 4 * KIB);
        expected[unit * 4 * KIB..(unit + 1) * 4 * KIB].copy_from_slice(&data);
        submit(&engine, vec![write(0, unit * 4 * KIB, data)]);
        most = most.max(usage(&engine).used_bytes - empty);
        assert_eq!(read(&engine, 0, 64 * KIB).as_deref(), Ok(&expected[..]));
    }
    assert!(most <= 96 << 10, "{most}");
    assert_eq!((usage(&engine).compressed_bytes, usage(&engine).used_bytes - empty), (0, 64 << 10));
}

#[test]
fn damage_to_compressed_data_is_told_repaired_by_marks_and_healed_by_a_whole_write() {
    let (device, keys, engine) = store();
    submit(&engine, vec![write(0, 0, text(0, 128 * KIB))]);
    // The first unit of an empty store is what the first pack begins with.
    device.flip_bit(engine.layout.data_start as usize + 100, 3);
    let error = read(&engine, 0, 64 * KIB).expect_err("the first pack is damaged");
    assert_eq!(error.kind, ErrorKind::Damaged);
    assert!(error.message.contains("object-0") && error.message.contains("has checksum"), "{error}");
    // A part of a damaged unit cannot be completed, and the rest of the pack stays as lost as it was.
    submit(&engine, vec![write(0, 4096 + 17, text(0, 10))]);
    assert_eq!(read(&engine, 0, 8 * KIB).expect_err("still").kind, ErrorKind::Damaged);

    drop(engine);
    let mode = super::super::fsck::RepairMode::Apply;
    let report = super::super::fsck::repair(&*device, &*keys, FsckDepth::Data, mode, &mut |_| {}).expect("repair");
    assert_eq!(report.repairs.len(), 1, "one stored unit is wrong, whatever is in it: {report:?}");
    assert_eq!(report.problem_count, 16, "every unit of the pack is marked: {report:?}");

    let engine = open(&device, &keys).expect("open again");
    assert!(read(&engine, 0, 128 * KIB).is_err());
    submit(&engine, vec![write(0, 0, text(3, 64 * KIB))]);
    let expected = [text(3, 64 * KIB), text(64 * KIB, 64 * KIB)].concat();
    assert_eq!(read(&engine, 0, 128 * KIB).as_deref(), Ok(&expected[..]));
    assert_eq!(engine.fsck(FsckDepth::Data).expect("fsck").problems, []);
}

/// In one transaction: data is placed early because it is cloned, and then changed in part.
#[test]
fn what_a_transaction_compresses_it_can_change_again() {
    let (_, _, engine) = store();
    let ops = vec![
        write(0, 0, text(0, 100 * KIB)),
        StoreOp::Clone { source: object(0), target: object(1) },
        write(0, 70_000, text(0, 10)),
        StoreOp::Truncate { object: object(0), size: 90_000 },
        write(1, 0, text(5, 64 * KIB)),
    ];
    submit(&engine, ops);
    let mut first = text(0, 90_000).to_vec();
    first[70_000..70_010].copy_from_slice(&text(0, 10));
    assert_eq!(read(&engine, 0, 1 << 20).as_deref(), Ok(&first[..]));
    let second = [text(5, 64 * KIB), text(64 * KIB, 36 * KIB)].concat();
    assert_eq!(read(&engine, 1, 1 << 20).as_deref(), Ok(&second[..]));
    assert_eq!(engine.fsck(FsckDepth::Data).expect("fsck").problems, []);
}
