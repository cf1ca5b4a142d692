//! Writes, their inverses and degraded reads, on one memory store per shard.

use std::sync::Arc;

use bytes::Bytes;
use osd_erasure::{Layout, ShardData, ShardMemory};
use store::{DiskStore, Identity, MemoryDevice, MemoryKeyValue, MemoryStore, ObjectStore, StoreOptions};
use types::{
    ClientId, Cursor, Epoch, Extent, LogVersion, ObjectId, ObjectName, OsdId, PgId, PoolId, RequestId, Seed,
    SeededRandom, ShardId, SnapshotId, StoreOp, StoreRead, StoreReadResult, Time, Transaction,
};
use wire::{ClientOp, LogEntry, LogEntryKind, OpTarget, ShardReply, SubOp};

use super::{
    Change, OldContent, ShardWrite,
    gather::{Gather, Progress, Source, Version},
    write::Needs,
};
use crate::{
    PeerId,
    write::{Loaded, Numbers, ObjectState, plan},
};

const PG: PgId = PgId { pool: PoolId(1), seed: 0 };
const ALL: Extent = Extent { offset: 0, length: 1 << 20 };

fn object() -> ObjectId {
    ObjectId::head(PG.pool, 7, ObjectName::new("object"))
}

fn peer(position: usize) -> PeerId {
    PeerId { osd: OsdId(u32::try_from(position).expect("few shards")), shard: ShardId::at(position) }
}

fn read(store: &MemoryStore, read: &StoreRead) -> StoreReadResult {
    store.read(read).expect("the store is intact")
}

fn data(store: &MemoryStore, extent: Extent) -> Bytes {
    let StoreReadResult::Data(data) = read(store, &StoreRead::Data { object: object(), extent }) else { panic!() };
    data
}

/// Everything that a store has: its objects, and the content of the one under test.
fn content(store: &MemoryStore) -> Vec<StoreReadResult> {
    let reads = [
        StoreRead::List { begin: Cursor::Start, end: Cursor::End, objects_max: 100 },
        StoreRead::Meta { object: object() },
        StoreRead::Omap { object: object(), after: Vec::new(), prefix: Vec::new(), keys_max: 100 },
        StoreRead::Data { object: object(), extent: ALL },
        StoreRead::Extents { object: object(), extent: ALL },
    ];
    reads.iter().map(|one| read(store, one)).collect()
}

/// The shards of one object, beside a replica that gets the planned transactions.
struct Shards {
    layout: Layout,
    stores: Vec<MemoryStore>,
    replica: MemoryStore,
    version: LogVersion,
}

impl Shards {
    fn new(k: u32, m: u32) -> Self {
        let layout = Layout::new(k, m, 4096).expect("a valid layout");
        let stores = (0..layout.shards()).map(|_| MemoryStore::new()).collect();
        Self { layout, stores, replica: MemoryStore::new(), version: LogVersion::ZERO }
    }

    fn state(&self) -> ObjectState {
        let StoreReadResult::Meta(meta) = read(&self.stores[0], &StoreRead::Meta { object: object() }) else {
            panic!()
        };
        ObjectState::new(meta).expect("a shard has the logical size")
    }

    /// The planned transaction and the shards' writes; `None` if the operation fails.
    fn encode(&mut self, ops: Vec<SubOp>) -> Option<(Transaction, Vec<ShardWrite>)> {
        let op = ClientOp {
            request: RequestId { client: ClientId(1), sequence: 1 },
            lowest_open: 0,
            epoch: Epoch(1),
            pg: PG,
            target: OpTarget::Object { name: object().name, hash: 7 },
            snapshot: SnapshotId::HEAD,
            snapshot_context: wire::SnapshotContext::default(),
            flags: wire::OpFlags::default(),
            may_fail: wire::StepSet::default(),
            modified_ms: 0,
            ops,
        };
        self.version = self.version.next_in(Epoch(1));
        let mut loaded = Loaded { state: self.state(), ..Loaded::default() };
        let numbers = Numbers { version: self.version, user_version: self.version.number };
        let transaction = plan(&object(), &op, &loaded, numbers).ok()?.effect?.transaction;
        let mut needs = Needs::of(self.layout, &object(), &transaction, &loaded);
        let mut next = Some(StoreRead::OmapKeys { object: object(), keys: needs.omap_keys.clone() });
        let mut old = OldContent::default();
        while let Some(page) = next {
            next = needs.read_omap(&object(), &read(&self.stores[0], &page), &mut old);
        }
        old.set_data(needs.base.map_or_else(ShardData::default, |base| {
            let mut gather = Gather::new(self.layout, base, 0);
            needs.data.iter().for_each(|extent| gather.want_bytes(*extent));
            needs.parity.iter().for_each(|range| gather.want_shard(*range));
            self.run(&mut gather, &[]).expect("all shards reply");
            gather.into_data()
        }));
        loaded.old = Some(Box::new(old));
        let entries = [Arc::new(LogEntry::new(LogEntryKind::Modify, object(), self.version))];
        let before = loaded.state.existing.as_ref();
        let change = Change {
            layout: self.layout,
            memory: ShardMemory::HEAP,
            pg: PG,
            entries: &entries,
            transaction: &transaction,
            before,
            loaded: &loaded,
        };
        let writes = change.encode();
        Some((transaction, writes))
    }

    fn commit(&self, transaction: &Transaction, writes: &[ShardWrite]) {
        self.replica.apply(transaction).expect("a valid transaction");
        for (store, write) in self.stores.iter().zip(writes) {
            store.apply(&write.transaction).expect("a valid transaction");
            discard_stashes(store, write);
        }
    }

    fn write(&mut self, op: SubOp) -> Vec<ShardWrite> {
        let (transaction, writes) = self.encode(vec![op]).expect("the operation succeeds");
        self.commit(&transaction, &writes);
        writes
    }

    fn gather(&self, logical: Extent) -> Option<Gather> {
        let mut gather = Gather::new(self.layout, Version::of(&object(), &self.state().existing?), 0);
        gather.want_bytes(logical);
        Some(gather)
    }

    fn sources(&self) -> Vec<Source> {
        (0..self.layout.shards()).map(|position| Source { peer: peer(position), is_likely: true }).collect()
    }

    /// Replies to a gather until it ends. Returns the shards that it asked; `None` if they do not suffice.
    fn run(&self, gather: &mut Gather, damaged: &[usize]) -> Option<Vec<usize>> {
        let mut asked = Vec::new();
        loop {
            let requests = match gather.advance(&self.sources(), Time::ZERO) {
                Progress::Waiting(requests) => requests,
                Progress::Done => return Some(asked),
                Progress::Exhausted => return None,
            };
            assert!(!requests.is_empty(), "the gather waits although every request has its reply");
            for (peer, request) in requests {
                let position = peer.shard.position().expect("a shard");
                let bytes = ShardReply::Data(data(&self.stores[position], request.extent));
                gather.take(
                    peer,
                    request.number,
                    if damaged.contains(&position) { ShardReply::Damaged } else { bytes },
                );
                asked.push(position);
            }
        }
    }
}

fn discard_stashes(store: &MemoryStore, write: &ShardWrite) {
    let removals = write.undo.iter().filter_map(|undo| undo.stash.clone()).map(|object| StoreOp::Remove { object });
    store.apply(&Transaction::of(removals.collect())).expect("a valid transaction");
}

fn draw(random: &mut SeededRandom, width: u64) -> SubOp {
    let mut number =
        |bound: u64| if random.chance(1, 3) { random.below(bound) / 4096 * 4096 } else { random.below(bound) };
    let (offset, length) = (number(3 * width), number(width + 5000));
    let start = random.below(251);
    let bytes = |length: u64| -> Bytes { (start..start + length).map(|at| (at % 251).to_le_bytes()[0]).collect() };
    let key = vec![b'a' + random.below(4).to_le_bytes()[0]];
    match random.below(16) {
        0..=3 => SubOp::Write { offset, data: bytes(length) },
        4 => SubOp::Write { offset, data: bytes(length % 100) },
        5 => SubOp::Append(bytes(length % 5000)),
        6 => SubOp::WriteFull(bytes(length)),
        7 => SubOp::Zero(Extent { offset, length }),
        8 => SubOp::Truncate(offset),
        9 => SubOp::SetXattr { name: key, value: bytes(3) },
        10 => SubOp::RemoveXattr(key),
        // A large old value does not fit an undo record.
        11 => SubOp::OmapSet([(key, bytes(if start < 20 { 300_000 } else { 5 }))].into()),
        12 => SubOp::OmapRemoveKeys(vec![key]),
        13 => SubOp::OmapSetHeader(bytes(4)),
        14 => SubOp::OmapRemoveRange(key, b"d".to_vec()),
        _ => SubOp::Remove,
    }
}

#[test]
fn every_write_can_be_reversed_and_reads_back_from_any_k_shards() {
    tests_kit::for_each_seed(0..5, |Seed(seed)| {
        let (k, m) = [(2, 1), (2, 2), (4, 2), (6, 1), (3, 3)][usize::try_from(seed % 5).expect("small")];
        let (mut shards, mut random) = (Shards::new(k, m), SeededRandom::new(Seed(seed)));
        for round in 0..tests_kit::count(80, 3000) {
            let ops = (0..=random.below(3)).map(|_| draw(&mut random, shards.layout.stripe_width())).collect();
            let Some((transaction, writes)) = shards.encode(ops) else { continue };
            for (store, write) in shards.stores.iter().zip(&writes) {
                let before = content(store);
                store.apply(&write.transaction).expect("a valid transaction");
                write.undo.iter().for_each(|undo| store.apply(&undo.restore).expect("a valid transaction"));
                discard_stashes(store, write);
                assert!(content(store) == before, "{k}+{m}, round {round}: the undo record does not restore a shard");
            }
            shards.commit(&transaction, &writes);
            for holder in &shards.stores[..=shards.layout.parity_shards()] {
                assert_eq!(content(holder)[..3], content(&shards.replica)[..3], "{k}+{m}, round {round}");
            }
            let Some(mut gather) = shards.gather(ALL) else { continue };
            let damaged: Vec<usize> = (0..m).map(|_| random.below((k + m).into()).to_le_bytes()[0].into()).collect();
            shards.run(&mut gather, &damaged).expect("k shards suffice");
            assert!(gather.bytes(ALL) == Ok(data(&shards.replica, ALL)), "{k}+{m}, round {round}, without {damaged:?}");
        }
    });
}

#[test]
fn a_small_read_asks_one_shard_and_a_small_overwrite_writes_one_and_the_parity() {
    let mut shards = Shards::new(4, 2);
    shards.write(SubOp::WriteFull(vec![1; 64 << 10].into()));
    let writes = shards.write(SubOp::Write { offset: 8192, data: vec![2; 4096].into() });
    let written: Vec<usize> = writes.iter().map(|write| write.transaction.data_bytes()).collect();
    assert_eq!(written, [0, 0, 4096, 0, 4096, 4096]);
    let block = || shards.gather(Extent { offset: 8192, length: 4096 }).expect("the object exists");
    assert_eq!(shards.run(&mut block(), &[]), Some(vec![2]));
    assert_eq!(shards.run(&mut block(), &[2]), Some(vec![2, 0, 1, 3, 4]));
    assert_eq!(shards.run(&mut block(), &[2, 0, 5]), None, "more than m shards are gone");
}

fn disk_store() -> DiskStore {
    let uuid = types::Uuid([1; 16]);
    let identity = Identity {
        cluster: types::ClusterId(uuid),
        osd: OsdId(0),
        osd_uuid: types::OsdUuid(uuid),
        store_uuid: types::StoreUuid(uuid),
    };
    let device = MemoryDevice::new(8 << 20);
    let keys = MemoryKeyValue::new();
    let options = StoreOptions::default();
    DiskStore::format_parts(&device, &keys, identity, &options).unwrap();
    DiskStore::open_parts(Arc::new(device), Arc::new(keys), &options).unwrap().0
}

#[test]
fn an_object_of_4_mebibytes_takes_four_device_reads_after_small_overwrites() {
    let mut shards = Shards::new(4, 2);
    let disks = [(); 4].map(|()| disk_store());
    let overwrites =
        (0..60).map(|number| SubOp::Write { offset: (9 + 17 * number) * 4096, data: vec![2; 4096].into() });
    for op in [SubOp::WriteFull(vec![1; 4 << 20].into())].into_iter().chain(overwrites) {
        for (disk, write) in disks.iter().zip(shards.write(op)) {
            disk.submit(write.transaction, Box::new(Result::unwrap));
        }
    }
    for (disk, model) in disks.iter().zip(&shards.stores) {
        disk.settle().unwrap();
        let before = disk.counts().device.reads;
        let shard = StoreRead::Data { object: object(), extent: ALL };
        assert!(disk.read(&shard) == model.read(&shard));
        assert_eq!(disk.counts().device.reads - before, 1);
    }
}

#[test]
fn an_undo_record_with_old_bytes_survives_encoding_and_a_hole_is_stashed_instead() {
    let mut shards = Shards::new(4, 2);
    shards.write(SubOp::WriteFull(vec![1; 64 << 10].into()));
    let block = Extent { offset: 4096, length: 4096 };
    let overwrite = || SubOp::Write { offset: block.offset, data: vec![2; 4096].into() };
    let undo = shards.write(overwrite()).remove(1).undo.remove(0);
    assert_eq!((&undo.stash, undo.restore.data_bytes()), (&None, 4096));
    assert!(wire::decode_undo(&wire::encode_undo(&undo)) == Ok(undo));
    shards.write(SubOp::Zero(block));
    assert!(shards.write(overwrite())[1].undo[0].stash.is_some());
}

#[test]
fn a_slow_shard_is_bypassed_and_its_late_reply_still_counts() {
    let mut shards = Shards::new(2, 1);
    shards.write(SubOp::WriteFull(vec![1; 8192].into()));
    let first = Extent { offset: 0, length: 4096 };
    let mut gather = shards.gather(first).expect("the object exists");
    let advance = |gather: &mut Gather| match gather.advance(&shards.sources(), Time::from_milliseconds(10)) {
        Progress::Waiting(requests) => requests,
        other => panic!("{other:?}"),
    };
    let [(slow, request)] = &advance(&mut gather)[..] else { panic!("one shard has the range") };
    assert_eq!(advance(&mut gather), [], "an open request is not repeated");
    gather.expire(None, Time::from_milliseconds(10), Time::ZERO);
    assert_eq!(advance(&mut gather).iter().map(|(asked, _)| *asked).collect::<Vec<_>>(), [peer(1), peer(2)]);
    gather.take(*slow, request.number, ShardReply::Data(data(&shards.stores[0], first)));
    assert_eq!(gather.advance(&shards.sources(), Time::ZERO), Progress::Done);
    assert!(!gather.decodes());
}

#[test]
fn an_omap_range_removal_keeps_only_the_removed_keys() {
    let mut shards = Shards::new(2, 1);
    let key = |number: u32| format!("{number:04}").into_bytes();
    shards.write(SubOp::OmapSet((0..3000).map(|number| (key(number), vec![1; 200].into())).collect()));
    let mut undo =
        |begin, end| shards.encode(vec![SubOp::OmapRemoveRange(key(begin), key(end))]).unwrap().1[0].undo.remove(0);
    for (begin, end) in [(7, 8), (7, 1100), (2990, 3000)] {
        let undo = undo(begin, end);
        let Some(StoreOp::OmapSet { entries, .. }) = undo.restore.ops.last() else { panic!("{undo:?}") };
        assert!(undo.stash.is_none() && entries.keys().cloned().eq((begin..end).map(key)));
    }
    assert!(undo(0, 2900).stash.is_some(), "too large for an undo record");
}
