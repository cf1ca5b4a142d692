//! Metadata that only the disk has: who waits for it, and what may happen meanwhile.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Barrier, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::sync_channel,
    },
    time::Duration,
};

use bytes::Bytes;
use types::{Cursor, Extent, KeyValueCounts, ObjectId, Result, StoreOp, StoreRead, StoreReadResult, Transaction};

use super::{
    super::{DiskStore, StoreOptions, engine::Engine, state::Change},
    formatted, open,
    workload::{self, settle},
};
use crate::{
    device::MemoryDevice,
    key_value::{KeyChange, KeyValue, KeyValueUsage, KeyValueView, Lookup, MemoryKeyValue, ReadTier},
    object_store::{ObjectStore, TryRead},
};

/// Gets the lookup, to do something before or after it.
type Around = Box<dyn FnOnce(&dyn Fn() -> Result<Lookup>) -> Result<Lookup> + Send>;

/// A key-value half that may have no single key in memory.
pub(super) struct ColdKeys {
    keys: Arc<MemoryKeyValue>,
    /// Counts the lookups on the disk.
    pub lookups: AtomicU64,
    pub is_cold: AtomicBool,
    /// For the next lookups on the disk.
    around: Mutex<VecDeque<Around>>,
}

impl ColdKeys {
    pub fn new(keys: MemoryKeyValue) -> Self {
        Self::on(Arc::new(keys))
    }

    pub fn on(keys: Arc<MemoryKeyValue>) -> Self {
        Self { keys, lookups: AtomicU64::new(0), is_cold: AtomicBool::new(true), around: Mutex::default() }
    }

    fn around_next(&self, around: Around) {
        self.around.lock().expect("no panic").push_back(around);
    }
}

impl KeyValue for ColdKeys {
    fn get(&self, key: &[u8], tier: ReadTier) -> Result<Lookup> {
        let get = || self.keys.get(key, tier);
        if tier == ReadTier::Memory {
            return if self.is_cold.load(Ordering::Relaxed) { Ok(Lookup::NotInMemory) } else { get() };
        }
        self.lookups.fetch_add(1, Ordering::Relaxed);
        let around = self.around.lock().expect("no panic").pop_front();
        around.map_or_else(get, |around| around(&get))
    }

    fn view(&self) -> Box<dyn KeyValueView + '_> {
        self.keys.view()
    }

    fn write(&self, changes: &[KeyChange<&[u8]>]) -> Result<()> {
        self.keys.write(changes)
    }

    fn flush(&self) -> Result<()> {
        self.keys.flush()
    }

    fn usage(&self) -> Result<KeyValueUsage> {
        self.keys.usage()
    }

    fn counts(&self) -> KeyValueCounts {
        self.keys.counts()
    }
}

const OBJECTS: u32 = 4;

/// Each with a counter of its own.
fn object(number: u32) -> ObjectId {
    ObjectId { hash: number << 16, ..workload::object(0) }
}

fn write(number: u32) -> StoreOp {
    StoreOp::Write { object: object(number), offset: 0, data: Bytes::from_static(&[7; 4096]) }
}

fn meta(number: u32) -> StoreRead {
    StoreRead::Meta { object: object(number) }
}

fn submit(engine: &Engine, op: StoreOp) {
    engine.submit(Change::Objects(Transaction::of(vec![op])), Box::new(|result| assert_eq!(result, Ok(()))));
}

fn remove(engine: &Engine, number: u32) {
    submit(engine, StoreOp::Remove { object: object(number) });
    settle(engine);
}

fn filled() -> (Arc<MemoryDevice>, Arc<ColdKeys>) {
    let (device, keys) = formatted(8 << 20);
    let (device, keys) = (Arc::new(device), Arc::new(ColdKeys::new(keys)));
    let engine = open(&device, &keys).expect("open");
    // So large that their headers have no copies of their segments.
    let large =
        |number| StoreOp::Write { object: object(number), offset: 0, data: Bytes::from_static(&[7; 128 << 10]) };
    (0..OBJECTS).for_each(|number| submit(&engine, large(number)));
    settle(&engine);
    (device, keys)
}

fn opened() -> (Arc<Engine>, Arc<ColdKeys>) {
    let (device, keys) = filled();
    (Arc::new(open(&device, &keys).expect("open")), keys)
}

#[test]
fn a_transaction_that_waits_holds_up_only_reads_that_it_concerns() {
    let (engine, _) = opened();
    for number in [1, 2] {
        engine.read(&meta(number)).expect("read");
    }
    submit(&engine, write(0));
    submit(&engine, StoreOp::Remove { object: object(1) });
    let list = StoreRead::List { begin: Cursor::Start, end: Cursor::End, objects_max: 10 };
    assert!(matches!(engine.try_read(&list), TryRead::Waits));
    assert!(matches!(engine.try_read(&meta(1)), TryRead::Waits));
    assert!(matches!(engine.try_read(&meta(2)), TryRead::Answer(Ok(StoreReadResult::Meta(Some(_))))));
    engine.read(&meta(3)).expect("read");
    assert_eq!(engine.state().intake.queued_count(), 2);
    assert_eq!(engine.read(&meta(1)), Ok(StoreReadResult::Meta(None)));
}

#[test]
fn new_objects_soon_need_no_disk_and_old_ones_are_not_taken_for_new() {
    let (engine, _) = opened();
    submit(&engine, write(OBJECTS));
    assert!(!engine.state().intake.is_prepared(), "nothing is known of the names yet");
    // The first filters of this little memory are too small, and each batch tries one.
    for number in OBJECTS + 1..OBJECTS + 5 {
        submit(&engine, write(number));
        engine.settle().expect("settle");
    }
    submit(&engine, write(100));
    assert!(engine.state().intake.is_prepared());
    for number in 0..OBJECTS {
        assert!(matches!(engine.read(&meta(number)), Ok(StoreReadResult::Meta(Some(_)))));
    }
}

#[test]
fn a_small_object_takes_one_lookup() {
    let (device, keys) = filled();
    let engine = open(&device, &keys).expect("open");
    submit(&engine, write(OBJECTS));
    engine.settle().expect("settle");
    let engine = open(&device, &keys).expect("open");
    keys.around_next(Box::new(|get| get()));
    keys.around_next(Box::new(|_| panic!("the disk is asked again")));
    let read = StoreRead::Data { object: object(OBJECTS), extent: Extent { offset: 0, length: 4096 } };
    assert_eq!(engine.read(&read), Ok(StoreReadResult::Data(Bytes::from_static(&[7; 4096]))));
}

#[test]
fn a_prefetch_leaves_its_transaction_nothing_to_fetch() {
    let (engine, keys) = opened();
    (0..OBJECTS).for_each(|number| submit(&engine, write(number)));
    while engine.step_prefetch() {}
    assert!(engine.step_prepare(), "the first fetches for itself");
    keys.around_next(Box::new(|_| panic!("the disk is asked")));
    settle(&engine);
}

#[test]
fn a_prefetch_reads_the_units_of_which_a_part_changes() {
    let (engine, _) = opened();
    let part = |offset| StoreOp::Write { object: object(1), offset, data: Bytes::from_static(&[1; 2]) };
    let zero = StoreOp::Zero { object: object(2), extent: Extent { offset: 0, length: 2 } };
    for op in [write(0), part(1), part(4), zero, StoreOp::Truncate { object: object(3), size: 3 }] {
        submit(&engine, op);
    }
    let before = engine.counts().device.reads;
    while engine.step_prefetch() {}
    assert_eq!(engine.counts().device.reads - before, 3);
    settle(&engine);
    assert_eq!(engine.counts().device.reads - before, 3);
    for (number, bytes) in [(1, &[7, 1, 1, 7, 1, 1][..]), (2, &[0, 0, 7, 7, 7, 7]), (3, &[7; 3])] {
        let read = StoreRead::Data { object: object(number), extent: Extent { offset: 0, length: 6 } };
        assert_eq!(engine.read(&read), Ok(StoreReadResult::Data(Bytes::from_static(bytes))));
    }
}

#[test]
fn a_prefetch_does_not_read_what_is_replaced_as_a_whole() {
    let (engine, _) = opened();
    submit(&engine, write(0));
    for cut in [StoreOp::Truncate { object: object(1), size: 0 }, StoreOp::Remove { object: object(2) }] {
        let write = StoreOp::Write { object: cut.object().clone(), offset: 0, data: Bytes::from_static(b"new") };
        engine
            .submit(Change::Objects(Transaction::of(vec![cut, write])), Box::new(|result| assert_eq!(result, Ok(()))));
    }
    let before = engine.counts().device.reads;
    while engine.step_prefetch() {}
    settle(&engine);
    assert_eq!(engine.counts().device.reads, before);
}

#[test]
fn the_disk_gets_the_lookups_of_several_transactions_at_once() {
    let (device, keys) = filled();
    let (store, _) = DiskStore::open_parts(device, Arc::clone(&keys) as _, &StoreOptions::default()).expect("open");
    let all = Arc::new(Barrier::new(OBJECTS as usize));
    let (sender, committed) = sync_channel(OBJECTS as usize);
    for number in 0..OBJECTS {
        let (all, sender) = (Arc::clone(&all), sender.clone());
        keys.around_next(Box::new(move |get| {
            all.wait();
            get()
        }));
        store.submit(Transaction::of(vec![write(number)]), Box::new(move |result| sender.send(result).expect("room")));
    }
    // A failure shall not wait for the threads at the barrier.
    let store = std::mem::ManuallyDrop::new(store);
    (0..OBJECTS).for_each(|_| assert_eq!(committed.recv_timeout(Duration::from_secs(60)), Ok(Ok(()))));
    store.close().expect("close");
}

#[test]
fn a_prefetch_that_is_overtaken_does_not_bring_an_object_back() {
    let (engine, keys) = opened();
    (0..2).for_each(|number| submit(&engine, write(number)));
    let other = Arc::clone(&engine);
    keys.around_next(Box::new(move |get| get().inspect(|_| remove(&other, 1))));
    assert!(engine.step_prefetch());
    assert_eq!(engine.read(&meta(1)), Ok(StoreReadResult::Meta(None)));
}

/// The read had its header and found no segment, which was told as damage.
#[test]
fn an_object_that_is_removed_under_a_read_is_not_damaged() {
    let (engine, keys) = opened();
    engine.read(&meta(0)).expect("read");
    let other = Arc::clone(&engine);
    keys.around_next(Box::new(move |get| {
        remove(&other, 0);
        get()
    }));
    let read = StoreRead::Data { object: object(0), extent: Extent { offset: 0, length: 4096 } };
    assert_eq!(engine.read(&read), Ok(StoreReadResult::Data(Bytes::new())));
}

/// The thread that prepares was woken for the second while a reader prepared the first, and slept on until more was submitted.
#[test]
fn what_a_reader_leaves_unprepared_wakes_the_thread_for_it() {
    let (engine, _) = opened();
    (0..2).for_each(|number| submit(&engine, write(number)));
    let state = engine.state();
    std::thread::scope(|scope| {
        scope.spawn(|| assert!(engine.step_prepare()));
        let waited = engine.signals.prepare.wait_timeout(state, Duration::from_secs(10)).expect("no panic").1;
        assert!(!waited.timed_out());
    });
}

/// Between the end of its turn and its refusal, another thread could get one into the journal that builds on it.
#[test]
fn nothing_is_prepared_until_the_one_before_has_been_refused() {
    let (engine, keys) = opened();
    let (other, (sender, refused)) = (Arc::clone(&engine), sync_channel(1));
    let done = move |result: Result<()>| sender.send((result.is_err(), other.step_prepare())).expect("room");
    engine.submit(Change::Objects(Transaction::of(vec![write(0)])), Box::new(done));
    submit(&engine, write(1));
    keys.around_next(Box::new(|_| Err(types::Error::damaged("a rotten block"))));
    assert!(engine.step_prepare());
    assert_eq!(refused.try_recv(), Ok((true, false)));
}
