//! A start that leaves the write-back to the running store. `crash.rs` crashes such stores again.

use std::sync::Arc;

use types::{Extent, StoreOp, StoreRead, StoreReadResult, Transaction};

use super::{
    super::fsck::FsckDepth,
    device_full::{outcome, write},
    formatted, open,
    workload::object,
};

/// All blocks that end with their own checksum have the same checksum.
fn colliding(byte: u8) -> Vec<u8> {
    let mut block = vec![byte; 4092];
    block.extend(crc32fast::hash(&block).to_le_bytes());
    block
}

#[test]
fn a_second_replay_does_not_write_a_freed_block_over_newer_data() {
    let (device, keys) = formatted(4 << 20);
    let (device, keys) = (Arc::new(device), Arc::new(keys));
    let put = |data: Vec<u8>| Transaction::of(vec![StoreOp::Write { object: object(0), offset: 0, data: data.into() }]);
    let engine = open(&device, &keys).unwrap();
    engine.begin_allocation_log().unwrap();
    (1..5).for_each(|number| outcome(&engine, write(number, 0, 4096)).unwrap());
    outcome(&engine, put(colliding(1))).unwrap();
    outcome(&engine, Transaction::of(vec![StoreOp::Remove { object: object(0) }])).unwrap();

    let (engine, newer) = (open(&device, &keys).unwrap(), colliding(2).repeat(8));
    assert_eq!(engine.state().journal.tail().sequence, 1);
    assert_eq!(engine.usage().unwrap().used_bytes, 4 * 4096);
    outcome(&engine, put(newer.clone())).unwrap();

    let engine = open(&device, &keys).unwrap();
    let read = StoreRead::Data { object: object(0), extent: Extent { offset: 0, length: 1 << 20 } };
    assert!(engine.read(&read) == Ok(StoreReadResult::Data(newer.into())));
    assert_eq!(engine.fsck(FsckDepth::Data).unwrap().problems, []);
    assert_eq!(engine.state().space.unreleased_units(), 0);
}
