//! A store whose journal is on a second device: crashes that hit each device differently, and wrong journals.

use std::sync::{Arc, Mutex, mpsc::sync_channel};

use bytes::Bytes;
use types::{ErrorKind, Result, Seed, SeededRandom, StoreOp, StoreRead, StoreUuid, Transaction, Uuid};

use super::{
    super::{
        engine::Engine,
        external_journal::{attach, format},
        replay,
        state::Change,
        superblock::Layout,
    },
    RING_BYTES,
    crash::{counter, number_in, numbered},
    identity, runs, small_memory,
    workload::{compare, object, random_step, settle, transaction},
};
use crate::{
    BlockDevice, CrashStyle, DiskStore, FileDevice, FsckDepth, Identity, MemoryDevice, MemoryKeyValue, MemoryStore,
    ObjectStore, RepairMode, StoreOptions, Tape, TapeEvent,
};

const DEVICE_BYTES: usize = 8 << 20;
/// The smallest ring whose records take 64 KiB of data.
const WIDE_RING_BYTES: u64 = 2 * RING_BYTES;

/// The data device, the journal and the database.
fn formatted(identity: Identity) -> (MemoryDevice, MemoryDevice, MemoryKeyValue) {
    formatted_with_ring(identity, RING_BYTES)
}

fn formatted_with_ring(identity: Identity, ring_bytes: u64) -> (MemoryDevice, MemoryDevice, MemoryKeyValue) {
    let layout = Layout::plan(DEVICE_BYTES as u64, Some(ring_bytes)).unwrap();
    let (device, journal) = (MemoryDevice::new(DEVICE_BYTES), MemoryDevice::new(layout.data_start as usize));
    let keys = MemoryKeyValue::new();
    format(&device, &journal, &keys, identity, layout).unwrap();
    (device, journal, keys)
}

fn open(device: Arc<MemoryDevice>, journal: Arc<MemoryDevice>, keys: MemoryKeyValue) -> Result<Engine> {
    replay::open(attach(device, journal)?, Arc::new(keys), small_memory())
}

fn small_write() -> Transaction {
    let mut transaction = Transaction::default();
    transaction.push(StoreOp::Write { object: counter(), offset: 0, data: Bytes::from(vec![7; 4096]) });
    numbered(transaction, 1)
}

#[test]
fn a_crash_keeps_what_was_acknowledged_whichever_device_loses_its_cache() {
    use CrashStyle::{KeepAll, LoseUnflushed, Scramble};
    tests_kit::for_each_seed(0..runs(3, 40), |Seed(seed)| {
        let mut random = SeededRandom::new(Seed(seed));
        let ring_bytes = if seed % 2 == 0 { WIDE_RING_BYTES } else { RING_BYTES };
        let (device, journal, keys) = formatted_with_ring(identity(), ring_bytes);
        let tapes = [Tape::new(device.content(), keys.content()), Tape::new(journal.content(), Vec::new())];
        let device = Arc::new(MemoryDevice::recorded(device.content(), Arc::clone(&tapes[0])));
        let journal = Arc::new(MemoryDevice::recorded(journal.content(), Arc::clone(&tapes[1])));
        // The lengths of both tapes before each write and flush.
        let moments = Arc::new(Mutex::new(Vec::new()));
        for device in [&device, &journal] {
            let (moments, tapes) = (Arc::clone(&moments), tapes.clone());
            device.set_hook(move || moments.lock().unwrap().push([tapes[0].length(), tapes[1].length()]));
        }
        let engine = open(device, journal, MemoryKeyValue::recorded(keys.content(), Arc::clone(&tapes[0]))).unwrap();
        let mut models = vec![MemoryStore::new()];
        while engine.state().journal.head_position() < ring_bytes * 3 / 2 {
            let (number, tape) = (models.len() as u64, Arc::clone(&tapes[0]));
            let (transaction, model) = (numbered(transaction(&mut random), number), models.last().unwrap().clone());
            model.apply(&transaction).unwrap();
            models.push(model);
            let done = move |result: Result<()>| result.map(|()| tape.record(TapeEvent::Mark(number))).unwrap();
            engine.submit(Change::Objects(transaction), Box::new(done));
            random_step(&engine, &mut random);
        }
        settle(&engine);
        let moments = moments.lock().unwrap().clone();
        for styles in [[KeepAll, LoseUnflushed], [LoseUnflushed, KeepAll], [Scramble, Scramble]].repeat(10) {
            let ends = moments[random.below(moments.len() as u64) as usize];
            let context = format!("seed {seed}, {styles:?} at {ends:?}");
            let (device, keys) = tapes[0].crash_image(ends[0], styles[0], &mut random);
            let (journal, _) = tapes[1].crash_image(ends[1], styles[1], &mut random);
            let engine = open(device.into(), journal.into(), keys).unwrap_or_else(|error| panic!("{context}: {error}"));
            let number = number_in(engine.read(&StoreRead::Meta { object: counter() }));
            assert!(tapes[0].marks(ends[0]).iter().all(|acknowledged| *acknowledged <= number), "{context}");
            compare(&|read| engine.read(read), &models[number as usize], &context);
            assert_eq!(engine.fsck(FsckDepth::Data).unwrap().problems, [], "{context}");
        }
    });
}

#[test]
fn a_small_write_commits_without_the_data_device() {
    let (device, journal, keys) = formatted(identity());
    let device = Arc::new(device);
    let engine = open(Arc::clone(&device), journal.into(), keys).unwrap();
    let (before, (done, committed)) = (device.counts(), sync_channel(1));
    engine.submit(Change::Objects(small_write()), Box::new(move |result| done.send(result).unwrap()));
    engine.step_prepare();
    engine.step_journal();
    assert_eq!((committed.try_recv(), device.counts()), (Ok(Ok(())), before));
}

/// New objects and overwrites, alone and in batches of neighbours, and around the end of the ring.
#[test]
fn only_a_write_above_64_kibibytes_waits_for_the_data_device() {
    let (device, journal, keys) = formatted_with_ring(identity(), WIDE_RING_BYTES);
    let device = Arc::new(device);
    let engine = open(Arc::clone(&device), journal.into(), keys).unwrap();
    let uses_device = |objects: std::ops::Range<u64>, units: usize| {
        let before = device.counts();
        let last = engine.state().journal.durable_through() + objects.end - objects.start;
        for number in objects {
            let write = StoreOp::Write { object: object(number), offset: 0, data: vec![7; units * 4096].into() };
            engine.submit(Change::Objects(Transaction::of(vec![write])), Box::new(Result::unwrap));
        }
        settle(&engine);
        assert_eq!(engine.state().journal.durable_through(), last);
        let after = device.counts();
        engine.settle().unwrap();
        after != before
    };
    while engine.state().journal.head_position() < 3 * WIDE_RING_BYTES {
        for (objects, units) in [(0..32, 1), (32..33, 3), (33..37, 8), (37..40, 16)] {
            assert!(!uses_device(objects, units), "{units} blocks");
        }
    }
    assert!(uses_device(40..41, 17));
    assert_eq!(engine.fsck(FsckDepth::Data).unwrap().problems, []);
}

#[test]
fn a_store_opens_only_with_its_own_journal() {
    let (device, own, keys) = formatted(identity());
    let (device, own) = (Arc::new(device), own.content());
    let foreign = formatted(Identity { store_uuid: StoreUuid(Uuid([9; 16])), ..identity() }).1.content();
    for wrong in [foreign, vec![0; own.len()], own[..own.len() - 4096].to_vec()] {
        let attached = attach(Arc::clone(&device) as _, Arc::new(MemoryDevice::with_content(wrong)));
        assert_eq!(attached.err().unwrap().kind, ErrorKind::Damaged);
    }
    let error = DiskStore::open_parts(device, Arc::new(keys), &StoreOptions::default()).err().unwrap();
    assert!(error.message.contains("external journal"), "{error}");
}

#[test]
fn the_journal_file_keeps_its_bytes() {
    let (device, journal, _) = formatted(identity());
    assert_eq!(device.content()[16..24], 7u64.to_le_bytes(), "earlier programs know only the features 1 and 2");
    assert_eq!(crc32fast::hash(&journal.content()), 1_035_808_410);
}

#[test]
fn the_journal_file_is_checked_and_replayed() {
    let directory = tempfile::tempdir().unwrap();
    let (device, db) = (directory.path().join("block"), directory.path().join("db"));
    let options = StoreOptions { memory_bytes: 32 << 20, journal_bytes: None };
    FileDevice::create_file(&device, 32 << 20).unwrap();
    DiskStore::format_with_external_journal(&device, &db, identity(), &options).unwrap();
    let open = || DiskStore::open(&device, &db, &options).map(|(store, _)| store);
    let (store, (done, committed)) = (open().unwrap(), sync_channel(1));
    store.submit(small_write(), Box::new(move |result| done.send(result).unwrap()));
    committed.recv().unwrap().unwrap();
    drop(store);
    let report = DiskStore::fsck_offline(&device, &db, &options, (FsckDepth::Data, RepairMode::Never), &mut |_| {});
    assert_eq!(report.unwrap().problems, []);
    assert_eq!(number_in(open().unwrap().read(&StoreRead::Meta { object: counter() })), 1);
    std::fs::remove_file(db.join("journal")).unwrap();
    assert!(open().err().unwrap().message.contains("db/journal"));
}
