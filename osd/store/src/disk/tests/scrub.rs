//! What the reads of a deep scrub cost, and what they defragment.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use types::{DeviceCounts, Extent, Result, SeededRandom, StoreOp, StoreRead, StoreReadResult, Transaction};

use super::{
    super::{checkpoint::Scope, engine::Engine, fsck::FsckDepth, replay, state::Change},
    formatted, small_memory,
    workload::{object, scrub_read},
};
use crate::{
    BlockDevice, MemoryDevice,
    device::{AlignedBuffer, ReadDone, ReadQueue},
    key_value::MemoryKeyValue,
    tape::{CrashStyle, Tape},
};

const IMAGE_BYTES: usize = 4 << 20;
/// A gap on the device that no read spans.
const FAR_BYTES: usize = 68 << 10;
const QUEUE_DEPTH: usize = 32;

type QueuedRead = (u64, AlignedBuffer, ReadDone);

/// A device that records the offset of each read.
struct HardDisk {
    inner: MemoryDevice,
    reads: Mutex<Vec<u64>>,
    /// Queued reads complete only once there are [`QUEUE_DEPTH`] of them, and then in reverse. `None` disables queuing.
    queue: Mutex<Option<Vec<QueuedRead>>>,
}

impl BlockDevice for HardDisk {
    fn name(&self) -> String {
        self.inner.name()
    }

    fn size_bytes(&self) -> u64 {
        self.inner.size_bytes()
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()> {
        self.reads.lock().unwrap().push(offset);
        self.inner.read(offset, buffer)
    }

    fn reads_alone(&self) -> bool {
        self.queue.lock().unwrap().is_some()
    }

    fn begin_read(&self, offset: u64, mut buffer: AlignedBuffer, _: Option<&mut ReadQueue>, done: ReadDone) {
        let mut queue = self.queue.lock().unwrap();
        let Some(queue) = queue.as_mut() else { return done(self.read(offset, &mut buffer).map(|()| buffer)) };
        queue.push((offset, buffer, done));
        if queue.len() == QUEUE_DEPTH {
            for (offset, mut buffer, done) in queue.drain(..).rev() {
                done(self.read(offset, &mut buffer).map(|()| buffer));
            }
        }
    }

    fn write(&self, offset: u64, buffer: &[u8]) -> Result<()> {
        self.inner.write(offset, buffer)
    }

    fn flush(&self) -> Result<()> {
        self.inner.flush()
    }

    fn discard(&self, offset: u64, length: u64) -> Result<()> {
        self.inner.discard(offset, length)
    }

    fn counts(&self) -> DeviceCounts {
        self.inner.counts()
    }
}

struct Store {
    engine: Engine,
    disk: Arc<HardDisk>,
}

impl Store {
    fn new(device_bytes: usize) -> Self {
        Self::over(formatted(device_bytes))
    }

    fn over((inner, keys): (MemoryDevice, MemoryKeyValue)) -> Self {
        let disk = Arc::new(HardDisk { inner, reads: Mutex::default(), queue: Mutex::default() });
        let engine = replay::open(Arc::clone(&disk) as _, Arc::new(keys), small_memory()).unwrap();
        engine.stop_at_refusal();
        engine.state().defragmentation.is_enabled = true;
        Self { engine, disk }
    }

    /// Object 0 is an image of which 6 % were overwritten after its snapshot, object 1.
    fn with_image(device_bytes: usize) -> Self {
        let store = Self::new(device_bytes);
        store.write_image(60, 0);
        store
    }

    /// Before each overwrite, object 2 grows by `distance` bytes.
    fn write_image(&self, overwrites: u64, distance: usize) {
        let image_bytes = IMAGE_BYTES * overwrites as usize / 60;
        self.write(0, 0, (0..image_bytes).map(|at| (at / 4093) as u8).collect());
        self.commit(StoreOp::Clone { source: object(0), target: object(1) });
        for number in 0..overwrites {
            if distance > 0 {
                self.write(2, number * distance as u64, vec![2; distance].into());
            }
            self.write(0, (9 + 17 * number) * 4096, vec![number as u8; 4096].into());
        }
    }

    fn commit(&self, op: StoreOp) {
        self.engine.submit(Change::Objects(Transaction::of(vec![op])), Box::new(Result::unwrap));
        self.engine.settle().unwrap();
    }

    fn write(&self, number: u64, offset: u64, data: Bytes) {
        self.commit(StoreOp::Write { object: object(number), offset, data });
    }

    fn take_reads(&self) -> Vec<u64> {
        std::mem::take(&mut self.disk.reads.lock().unwrap())
    }

    /// The image as a client reads it, and the device reads that this takes.
    fn image(&self) -> (Bytes, usize) {
        self.take_reads();
        let extent = Extent { offset: 0, length: IMAGE_BYTES as u64 };
        let Ok(StoreReadResult::Data(data)) = self.engine.read(&StoreRead::Data { object: object(0), extent }) else {
            panic!("the image is readable")
        };
        (data, self.take_reads().len())
    }

    /// Scrubs the image, and returns the number of rewrites.
    fn scrub(&self) -> u64 {
        let before = (self.engine.counts().records, self.engine.usage().unwrap().used_bytes);
        self.engine.read(&scrub_read(0)).unwrap();
        self.engine.settle().unwrap();
        assert_eq!(self.engine.usage().unwrap().used_bytes, before.1);
        assert_eq!(self.engine.fsck(FsckDepth::Data).unwrap().problems, []);
        self.engine.counts().records - before.0
    }
}

#[test]
fn the_objects_of_a_chunk_are_read_in_one_sweep_of_the_disk() {
    let store = Store::new(8 << 20);
    let content = |number: u64| Bytes::from(vec![number as u8; 5000]);
    (0..25).map(|turn| turn * 7 % 25).for_each(|number| store.write(number, 0, content(number)));
    store.take_reads();
    let results = store.engine.read_in_disk_order(&(0..25).map(scrub_read).collect::<Vec<_>>());
    assert!(results.into_iter().eq((0..25).map(|number| Ok(StoreReadResult::Data(content(number))))));
    let reads = store.take_reads();
    assert!(reads.len() == 25 && reads.is_sorted(), "{reads:?}");
}

#[test]
fn a_sweep_fills_the_queue_of_the_disk_and_still_finds_damage() {
    let store = Store::new(8 << 20);
    let content = |number: u64| Bytes::from(vec![number as u8; 5000]);
    (0..96).map(|turn| turn * 7 % 96).for_each(|number| store.write(number, 0, content(number)));
    store.take_reads();
    *store.disk.queue.lock().unwrap() = Some(Vec::new());
    let chunk: Vec<_> = (0..96).map(scrub_read).collect();
    let expected: Vec<_> = (0..96).map(|number| Ok(StoreReadResult::Data(content(number)))).collect();
    assert!(store.engine.read_in_disk_order(&chunk) == expected);
    let mut reads = store.take_reads();
    reads.chunks_mut(QUEUE_DEPTH).for_each(<[u64]>::reverse);
    assert!(reads.len() == 96 && reads.is_sorted(), "{reads:?}");

    store.disk.inner.flip_bit(reads[0] as usize, 0);
    let results = store.engine.read_in_disk_order(&chunk);
    assert_eq!(results[0].as_ref().unwrap_err().kind, types::ErrorKind::Damaged);
    assert!(results[1..] == expected[1..]);
    assert_eq!(store.engine.state().damaged, [object(0)]);
}

#[test]
fn moved_blocks_that_are_close_on_the_device_need_no_rewrite() {
    let store = Store::with_image(24 << 20);
    assert_eq!((store.image().1, store.scrub()), (1, 0));
}

#[test]
fn a_scrub_makes_an_image_one_device_read_once_its_snapshot_is_gone() {
    let store = Store::new(24 << 20);
    store.write_image(60, FAR_BYTES);
    let (data, reads) = store.image();
    assert_eq!(reads, 61);
    store.commit(StoreOp::Remove { object: object(1) });
    assert_eq!([store.scrub(), store.scrub()], [1, 0]);
    assert!(store.image() == (data, 1));
}

#[test]
fn a_scrub_makes_an_image_two_device_reads_while_a_snapshot_shares_its_blocks() {
    let store = Store::new(24 << 20);
    store.write_image(60, FAR_BYTES);
    let (data, reads) = store.image();
    assert_eq!(reads, 61);
    assert_eq!([store.scrub(), store.scrub()], [1, 0]);
    store.engine.step_checkpoint(Scope::WriteBack);
    assert!(store.image() == (data, 2));
    let records = store.engine.counts().records;
    store.engine.read(&scrub_read(1)).unwrap();
    assert_eq!(store.take_reads().len(), 1);
    store.engine.settle().unwrap();
    assert_eq!(store.engine.counts().records, records, "the snapshot is still in one piece");
}

#[test]
fn few_rewrites_wait_for_a_journal_that_is_held_up() {
    let store = Store::new(32 << 20);
    let images = (10..50).step_by(2);
    for image in images.clone() {
        store.write(image, 0, vec![1; 256 << 10].into());
        store.commit(StoreOp::Clone { source: object(image), target: object(image + 1) });
    }
    for block in [5, 15, 25, 35, 45] {
        images.clone().for_each(|image| store.write(image, block * 4096, vec![2; 4096].into()));
    }
    images.for_each(|image| _ = store.engine.read(&scrub_read(image)).unwrap());
    assert_eq!(store.engine.state().journal.queued().len(), 16);
}

#[test]
fn a_crash_while_blocks_are_gathered_loses_nothing() {
    let (device, keys) = formatted(12 << 20);
    let tape = Tape::new(device.content(), keys.content());
    let device = MemoryDevice::recorded(device.content(), Arc::clone(&tape));
    let store = Store::over((device, MemoryKeyValue::recorded(keys.content(), Arc::clone(&tape))));
    store.write_image(6, FAR_BYTES);
    let contents = |store: &Store| {
        let extent = Extent { offset: 0, length: IMAGE_BYTES as u64 };
        [0, 1, 2].map(|number| store.engine.read(&StoreRead::Data { object: object(number), extent }).unwrap())
    };
    let expected = contents(&store);
    let start = tape.length();
    assert_eq!(store.scrub(), 1);
    store.engine.step_checkpoint(Scope::Trim);
    tests_kit::for_each_seed(1..2, |seed| {
        let mut random = SeededRandom::new(seed);
        for end in start..=tape.length() {
            for style in [CrashStyle::Scramble, CrashStyle::LoseUnflushed, CrashStyle::KeepAll] {
                let crashed = Store::over(tape.crash_image(end, style, &mut random));
                assert!(contents(&crashed) == expected, "{end} {style:?}");
                assert_eq!(crashed.engine.fsck(FsckDepth::Data).unwrap().problems, [], "{end} {style:?}");
            }
        }
    });
}

#[test]
fn a_store_without_room_is_not_defragmented_and_keeps_running() {
    let store = Store::with_image(12 << 20);
    store.commit(StoreOp::Remove { object: object(1) });
    assert_eq!(store.scrub(), 0);
}

#[test]
fn a_write_between_the_read_and_the_rewrite_is_kept() {
    let store = Store::with_image(24 << 20);
    store.commit(StoreOp::Remove { object: object(1) });
    let changes = store.engine.state().caches.changes_of(&object(0));
    let (old, _) = store.image();
    store.write(0, 0, vec![0xee; 4096].into());
    store.engine.defragment(&object(0), changes, 0, &old);
    assert!(store.image().0.starts_with(&[0xee; 4096]));
}

#[test]
fn damaged_data_is_not_rewritten_with_a_new_checksum() {
    let store = Store::with_image(24 << 20);
    store.commit(StoreOp::Remove { object: object(1) });
    store.disk.inner.flip_bit(store.engine.layout.data_start as usize, 0);
    for _ in 0..2 {
        assert_eq!(store.engine.read(&scrub_read(0)).unwrap_err().kind, types::ErrorKind::Damaged);
        store.engine.settle().unwrap();
    }
}

#[test]
fn a_device_that_has_lost_data_is_not_defragmented() {
    let store = Store::with_image(24 << 20);
    store.commit(StoreOp::Remove { object: object(1) });
    store.write(2, 0, vec![1; 4096].into());
    store.take_reads();
    store.engine.read(&scrub_read(2)).unwrap();
    store.disk.inner.flip_bit(store.take_reads()[0] as usize, 0);
    assert!(store.engine.read(&scrub_read(2)).is_err());
    store.commit(StoreOp::Remove { object: object(2) });
    assert_eq!(store.scrub(), 0);
}

#[test]
fn few_reads_of_clients_attempt_a_rewrite_that_has_no_room() {
    let store = Store::new(12 << 20);
    store.write_image(60, FAR_BYTES);
    store.engine.state().defragmentation.is_for_clients = true;
    for pause in (1..=16).rev().chain([16]) {
        assert_eq!(store.image().1, 61);
        assert_eq!(store.engine.state().defragmentation.pause, pause);
    }
}
