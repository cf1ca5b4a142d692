//! Shared segments and the clone cache under damage. The random workloads cover their ordinary use.

use std::sync::Arc;

use bytes::Bytes;
use types::{
    ErrorKind, Extent, ObjectId, Result, Seed, SeededRandom, SnapshotId, StoreOp, StoreRead, StoreReadResult,
    Transaction,
};

use super::{
    super::{
        StoreOptions,
        engine::Engine,
        fsck::{FsckDepth, Problem, RepairMode, repair},
        keys::{header_key, link_count_key, segment_key},
        links::{GENERATION_SLOTS, SegmentKey},
        replay,
        shared_segments::plan_link_count,
        state::Change,
    },
    formatted,
    workload::{object, settle},
};
use crate::{
    MemoryDevice,
    key_value::{KeyChange, MemoryKeyValue},
};

pub(super) const OBJECT_BYTES: u64 = 4 << 20;
/// The second segment of the first object, once it is cloned.
const SHARED: SegmentKey = (1 << 16, GENERATION_SLOTS + 1);

pub(super) fn noise(seed: u64, length: u64) -> Bytes {
    let mut random = SeededRandom::new(Seed(seed));
    (0..length / 8).flat_map(|_| random.draw().to_le_bytes()).collect()
}

pub(super) fn clone_of(number: u64, snapshot: u64) -> ObjectId {
    object(number).at_snapshot(SnapshotId(snapshot))
}

/// A store as an OSD of release 6 with 128 MiB runs it.
pub(super) struct Store {
    pub engine: Engine,
    pub device: Arc<MemoryDevice>,
    pub keys: Arc<MemoryKeyValue>,
}

impl Store {
    pub fn new(device_bytes: usize) -> Self {
        let (device, keys) = formatted(device_bytes);
        Self::open(Arc::new(device), Arc::new(keys))
    }

    fn open(device: Arc<MemoryDevice>, keys: Arc<MemoryKeyValue>) -> Self {
        let memory = StoreOptions { memory_bytes: 128 << 20, journal_bytes: None }.engine_memory();
        let engine = replay::open(Arc::clone(&device) as _, Arc::clone(&keys) as _, memory).unwrap();
        engine.state().shares_segments = true;
        engine.state().defragmentation.is_enabled = true;
        Self { engine, device, keys }
    }

    /// Object 0 and its clones 1 and 2, all equal.
    fn with_clones() -> Self {
        let store = Self::new(16 << 20);
        store.commit(vec![StoreOp::Write { object: object(0), offset: 0, data: noise(0, OBJECT_BYTES) }]);
        (1..3).for_each(|id| store.commit(vec![StoreOp::Clone { source: object(0), target: clone_of(0, id) }]));
        store.engine.settle().unwrap();
        store
    }

    pub fn commit(&self, ops: Vec<StoreOp>) {
        self.engine.submit(Change::Objects(Transaction::of(ops)), Box::new(Result::unwrap));
        settle(&self.engine);
    }

    pub fn data(&self, read: &StoreRead) -> Result<Bytes> {
        let StoreReadResult::Data(data) = self.engine.read(read)? else { panic!("{read:?} returns data") };
        Ok(data)
    }

    pub fn scrub(&self, object: ObjectId) -> Result<Bytes> {
        self.data(&StoreRead::Stored { object, extent: Extent { offset: 0, length: OBJECT_BYTES } })
    }

    pub fn used_bytes(&self) -> u64 {
        self.engine.usage().unwrap().used_bytes
    }

    pub fn problems(&self) -> Vec<&'static str> {
        let mut names: Vec<_> =
            self.engine.fsck(FsckDepth::Metadata).unwrap().problems.iter().map(Problem::name).collect();
        names.dedup();
        names
    }

    fn repaired(self) -> Self {
        self.engine.settle().unwrap();
        repair(&*self.device, &*self.keys, FsckDepth::Data, RepairMode::Apply, &mut |_| {}).unwrap();
        Self::open(self.device, self.keys)
    }

    fn assert_removal_frees_everything(&self) {
        self.commit([object(0), clone_of(0, 1), clone_of(0, 2)].map(|object| StoreOp::Remove { object }).into());
        assert_eq!((self.used_bytes(), self.problems()), (0, Vec::new()));
        assert!(!self.keys.content().iter().any(|(key, _)| matches!(key[0], b'H' | b'S')));
    }
}

#[test]
fn a_store_below_the_gate_writes_no_links() {
    let store = Store::new(16 << 20);
    store.engine.state().shares_segments = false;
    let write = StoreOp::Write { object: object(0), offset: 0, data: noise(0, OBJECT_BYTES) };
    store.commit(vec![write, StoreOp::Clone { source: object(0), target: clone_of(0, 1) }]);
    assert!(store.keys.content().iter().all(|(key, value)| key[0] != b'H' && (key[0] != b'O' || value[1] < 3)));
}

#[test]
fn fsck_corrects_link_counts_also_after_the_loss_of_the_header_that_created_them() {
    let lost = KeyChange::Delete { key: header_key(&object(0)) };
    for damage in [plan_link_count(SHARED, 1), plan_link_count(SHARED, 9), plan_link_count((7, 5000), 1), lost] {
        let store = Store::with_clones();
        store.keys.apply(&[damage]);
        assert_eq!(store.problems(), ["link_count"]);
        let store = store.repaired();
        assert!(store.scrub(clone_of(0, 1)) == Ok(noise(0, OBJECT_BYTES)));
        store.assert_removal_frees_everything();
    }
}

#[test]
fn a_segment_whose_count_is_lost_is_neither_freed_nor_overwritten() {
    let store = Store::with_clones();
    store.keys.apply(&[KeyChange::Delete { key: link_count_key(SHARED) }]);
    store.commit(vec![StoreOp::Remove { object: clone_of(0, 1) }]);
    store.commit(vec![StoreOp::Write { object: object(0), offset: 256 << 10, data: noise(1, 4096) }]);
    assert_eq!(store.problems(), ["link_count"]);
    assert!(store.scrub(clone_of(0, 2)) == Ok(noise(0, OBJECT_BYTES)));
    store.repaired().assert_removal_frees_everything();
}

#[test]
fn a_lost_shared_segment_is_damage_in_each_clone_and_costs_only_its_range() {
    let store = Store::with_clones();
    store.keys.apply(&[KeyChange::Delete { key: segment_key(SHARED.0, SHARED.1) }]);
    let store = store.repaired();
    for object in [clone_of(0, 1), clone_of(0, 2), object(0)] {
        let read = |index: u64| {
            let extent = Extent { offset: index << 18, length: 1 << 18 };
            store.data(&StoreRead::Data { object: object.clone(), extent }).map(drop).map_err(|error| error.kind)
        };
        assert_eq!([0, 1, 2].map(read), [Ok(()), Err(ErrorKind::Damaged), Ok(())]);
    }
}

#[test]
fn the_next_scrub_finds_new_rot_in_every_holder_of_a_cached_block() {
    let store = Store::with_clones();
    let scrub = || [clone_of(0, 1), clone_of(0, 2), object(0)].map(|object| store.scrub(object).is_ok());
    assert_eq!(scrub(), [true; 3]);
    store.device.flip_bit(store.engine.layout.data_start as usize + 5000, 0);
    assert_eq!(scrub(), [false; 3]);
}

#[test]
fn an_overwrite_in_place_replaces_the_cached_block() {
    let store = Store::with_clones();
    store.scrub(clone_of(0, 1)).unwrap();
    store.commit([1, 2].map(|id| StoreOp::Remove { object: clone_of(0, id) }).into());
    store.commit(vec![StoreOp::Write { object: object(0), offset: 0, data: noise(1, 4096) }]);
    assert_eq!(store.engine.state().space.unreleased_units(), 0, "the last holder of a segment keeps its blocks");
    store.engine.settle().unwrap();
    assert!(store.scrub(object(0)).unwrap().starts_with(&noise(1, 4096)));
}
