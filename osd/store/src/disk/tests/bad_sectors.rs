//! Blocks of the journal and superblocks that return I/O errors until they are written again.

use std::sync::Arc;

use types::{ErrorKind, Extent, StoreRead, StoreReadResult};

use super::{
    super::{Salvage, checkpoint::Scope, engine::Engine, replay, superblock::SUPERBLOCK_OFFSETS},
    RING_BYTES,
    device_full::{outcome, write},
    formatted, open, small_memory,
    workload::object,
};
use crate::{
    MemoryDevice,
    key_value::{KeyChange, KeyValue, MemoryKeyValue, RocksKeyValue},
};

/// The halves after four writes and a crash. Block 0 of the ring has an empty batch. The record of object `n` is in block
/// `2n - 1`, and its data in block `2n`.
fn crashed(bad_blocks: impl IntoIterator<Item = u64>) -> (Arc<MemoryDevice>, Arc<MemoryKeyValue>) {
    let (device, keys) = formatted(4 << 20);
    let (device, keys) = (Arc::new(device), Arc::new(keys));
    let engine = open(&device, &keys).unwrap();
    let flushed = keys.content();
    (1..=4).for_each(|number| outcome(&engine, write(number, 0, 4096)).unwrap());
    bad_blocks.into_iter().for_each(|block| device.make_unreadable(engine.layout.ring_start + block * 4096));
    (device, Arc::new(MemoryKeyValue::with_content(flushed)))
}

/// A letter for each object: intact, absent or damaged.
fn conditions(engine: &Engine) -> String {
    let extent = Extent { offset: 0, length: 4096 };
    let condition = |number: u8| match engine.read(&StoreRead::Data { object: object(number.into()), extent }) {
        Ok(StoreReadResult::Data(data)) if data[..] == [number; 4096] => 'i',
        Ok(StoreReadResult::Data(data)) if data.is_empty() => 'a',
        Err(error) if error.kind == ErrorKind::Damaged => 'd',
        other => panic!("{other:?}"),
    };
    (1..=4).map(condition).collect()
}

#[test]
fn an_unreadable_superblock_or_unused_block_of_the_ring_costs_nothing() {
    for offset in SUPERBLOCK_OFFSETS {
        let (device, keys) = crashed([10, 11, 255]);
        device.make_unreadable(offset);
        assert_eq!(conditions(&open(&device, &keys).unwrap()), "iiii");
    }
    let (device, keys) = crashed([]);
    SUPERBLOCK_OFFSETS.into_iter().for_each(|offset| device.make_unreadable(offset));
    assert_eq!(open(&device, &keys).map(drop).unwrap_err().kind, ErrorKind::Closed, "the device is not blank");
}

#[test]
fn only_a_salvage_gives_up_unreadable_blocks_that_the_journal_may_need() {
    let all = 0..RING_BYTES / 4096;
    let cases = [(4..5, "idii"), (5..6, "iiaa"), (8..9, "iiid"), (9..10, "iiii"), (20..60, "iiii"), (all, "aaaa")];
    for (bad_blocks, expected) in cases {
        let ((device, flushed), directory) = (crashed(bad_blocks.clone()), tempfile::tempdir().unwrap());
        let (db, content) = (directory.path().join("db"), flushed.content());
        let puts: Vec<_> = content.iter().map(|(key, value)| KeyChange::Put { key: &key[..], value }).collect();
        RocksKeyValue::create(&db, 1 << 20).and_then(|keys| keys.write(&puts).and(keys.flush())).unwrap();
        let start =
            || replay::open(Arc::clone(&device) as _, Arc::new(RocksKeyValue::open(&db, 1 << 20)?), small_memory());

        let error = start().map(drop).unwrap_err();
        assert!(error.message.contains("unreadable") && error.message.contains("--accept-loss"), "{error}");
        let salvage = Salvage::begin_on(Arc::clone(&device) as _, &db, 1 << 20, &mut Vec::new()).unwrap().unwrap();
        assert!(salvage.lacks_records());
        salvage.finish().unwrap();
        assert_eq!(conditions(&start().unwrap()), expected, "{bad_blocks:?}");
    }
}

#[test]
fn either_superblock_finds_a_wrapped_journal_whose_written_blocks_need_not_be_readable() {
    for offset in SUPERBLOCK_OFFSETS {
        let (device, keys) = crashed([]);
        let engine = open(&device, &keys).unwrap();
        for scope in [Scope::Trim, Scope::WriteBack] {
            (0..80).for_each(|turn| outcome(&engine, write(1 + turn % 4, 0, 4096)).unwrap());
            engine.step_checkpoint(scope);
        }
        let last_payload = engine.layout.ring_start + (engine.state().journal.head_position() - 4096) % RING_BYTES;
        engine.step_certain();
        [offset, last_payload].into_iter().for_each(|offset| device.make_unreadable(offset));
        assert_eq!(conditions(&open(&device, &keys).unwrap()), "iiii");
    }
}
