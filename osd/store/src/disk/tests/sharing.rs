//! What cloned ranges and renames cost. That they answer rightly, also after a crash, is for the random workloads.

use std::sync::Arc;

use bytes::Bytes;
use types::{Extent, StoreOp, StoreRead, StoreReadResult, Transaction};

use super::{
    super::{engine::Engine, fsck::FsckDepth, state::Change},
    formatted, open,
    workload::object,
};
use crate::object_store::UNIT_BYTES;

const MIB: u64 = 1 << 20;

/// A store whose object 0 has 1 MiB of data and as much in its omap.
fn store() -> Engine {
    let (device, keys) = formatted(8 << 20);
    let engine = open(&Arc::new(device), &Arc::new(keys)).expect("open");
    let entries = (0..1024u32).map(|key| (key.to_be_bytes().to_vec(), Bytes::from(vec![7; 1024]))).collect();
    let write = StoreOp::Write { object: object(0), offset: 0, data: vec![1; MIB as usize].into() };
    written_units(&engine, Transaction::of(vec![write, StoreOp::OmapSet { object: object(0), entries }]));
    engine
}

/// Units that the device gets until the transaction has left the journal.
fn written_units(engine: &Engine, transaction: Transaction) -> u64 {
    let before = engine.counts().device.written_bytes;
    engine.submit(Change::Objects(transaction), Box::new(|result| assert_eq!(result, Ok(()))));
    engine.settle().expect("settle");
    let written = engine.counts().device.written_bytes - before;
    assert_eq!(engine.fsck(FsckDepth::Data).expect("fsck").problems, []);
    written / UNIT_BYTES
}

#[test]
fn a_cloned_range_takes_no_space_and_keeps_its_units_until_it_goes() {
    let engine = store();
    let used = || engine.usage().expect("usage").used_bytes;
    let extent = Extent { offset: MIB / 8, length: MIB / 2 };
    let clone = StoreOp::CloneRange { source: object(0), target: object(1), extent };
    assert_eq!(written_units(&engine, Transaction::of(vec![clone.clone(), clone])), 3, "a group and both superblocks");
    assert_eq!(used(), MIB);
    for (removed, left) in [(0, extent.length), (1, 0)] {
        written_units(&engine, Transaction::of(vec![StoreOp::Remove { object: object(removed) }]));
        assert_eq!(used(), left);
    }
}

/// Recovery put each large object in place by a clone, which read all of its omap into memory and wrote it again.
#[test]
fn a_rename_writes_neither_data_nor_omap() {
    let engine = store();
    let mut rename = Transaction::new();
    rename.rename(object(0), object(1));
    assert_eq!(written_units(&engine, rename), 3, "a group and both superblocks");
    let keys = |number| {
        let read = StoreRead::Omap { object: object(number), after: Vec::new(), prefix: Vec::new(), keys_max: 2000 };
        let Ok(StoreReadResult::Omap(page)) = engine.read(&read) else { panic!("a page") };
        page.entries.len()
    };
    assert_eq!((keys(0), keys(1)), (0, 1024));
}
