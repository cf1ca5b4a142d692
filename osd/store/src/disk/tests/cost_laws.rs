//! How the store's costs grow with snapshots, age and load. Each test compares counters, and prints its figures.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use types::{
    Compression, CompressionAlgorithm, Cursor, Extent, ObjectId, Result, Seed, SeededRandom, StoreOp, StoreRead,
    Transaction,
};

use super::{
    super::{
        FsckDepth, StoreOptions,
        allocator::{Allocator, Run},
        engine::Engine,
        replay,
        shared_units::SharedUnits,
        space::measure,
        state::{Change, State},
    },
    growing, identity, open,
    snapshots::{OBJECT_BYTES, Store, clone_of, noise},
    workload::{object, settle},
};
use crate::{MemoryDevice, key_value::MemoryKeyValue};

const MIB: u64 = 1 << 20;

fn write(number: u64, offset: u64, data: Bytes) -> StoreOp {
    StoreOp::Write { object: object(number), offset, data }
}

fn submit(engine: &Engine, op: StoreOp) {
    engine.submit(Change::Objects(Transaction::of(vec![op])), Box::new(Result::unwrap));
}

fn whole(number: u64) -> StoreRead {
    StoreRead::Data { object: object(number), extent: Extent { offset: 0, length: OBJECT_BYTES } }
}

fn family(number: u64, snapshots: u64) -> impl Iterator<Item = ObjectId> {
    (1..=snapshots).map(move |id| clone_of(number, id)).chain([object(number)])
}

/// The block that changes after a snapshot.
fn changed_offset(snapshot: u64) -> u64 {
    snapshot * 389 % 1024 * 4096
}

/// Objects of 4 MiB, in each of which one block changes after each snapshot.
fn scheduled(objects: u64, snapshots: u64, compression: Option<Compression>) -> Store {
    let store = Store::new(40 << 20);
    for number in 0..objects {
        let data = noise(number, OBJECT_BYTES / 2).chunks(2048).flat_map(|half| half.repeat(2)).collect();
        let transaction = Transaction { ops: vec![write(number, 0, data)], compression };
        store.engine.submit(Change::Objects(transaction), Box::new(Result::unwrap));
    }
    for (id, number) in (1..=snapshots).flat_map(|id| (0..objects).map(move |number| (id, number))) {
        let clone = StoreOp::Clone { source: object(number), target: clone_of(number, id) };
        store.commit(vec![clone, write(number, changed_offset(id), noise(id, 4096))]);
    }
    store.engine.settle().unwrap();
    store
}

fn metadata_bytes(store: &Store) -> u64 {
    store.keys.content().iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
}

/// The data is twice as large as the clone cache.
#[test]
fn a_scrub_reads_the_allocated_bytes_at_any_number_of_snapshots() {
    let lz4 = Compression { algorithm: CompressionAlgorithm::Lz4, required_permille: 1000 };
    for (snapshots, compression) in [(3, None), (30, None), (30, Some(lz4))] {
        let store = scheduled(4, snapshots, compression);
        let before = store.engine.counts().device.read_bytes;
        (0..4).flat_map(|number| family(number, snapshots)).for_each(|object| _ = store.scrub(object).unwrap());
        let (read, used) = (store.engine.counts().device.read_bytes - before, store.used_bytes());
        println!("{snapshots} snapshots: {read} bytes read of {used}");
        assert!((used..used * 5 / 4).contains(&read));
    }
}

/// Copies as recovery does: in parts, each compared with the previous clone.
#[test]
fn a_backfill_reads_shared_blocks_once_on_each_side_and_keeps_the_metadata_small() {
    for snapshots in [3, 30] {
        let (source, target) = (scheduled(1, snapshots, None), Store::new(16 << 20));
        let before = [&source, &target].map(|store| store.engine.counts().device.read_bytes);
        for (older, object) in (0..).zip(family(0, snapshots)) {
            for extent in (0..4).map(|part| Extent { offset: part * MIB, length: MIB }) {
                let data = source.data(&StoreRead::Data { object: object.clone(), extent }).unwrap();
                let old = target.data(&StoreRead::Stored { object: clone_of(0, older), extent }).unwrap();
                let ops = (0..data.len()).step_by(4096).map(|at| {
                    let (offset, data) = (extent.offset + at as u64, data.slice(at..at + 4096));
                    if old.get(at..at + 4096) != Some(&data[..]) {
                        return StoreOp::Write { object: object.clone(), offset, data };
                    }
                    let extent = Extent { offset, length: 4096 };
                    StoreOp::CloneRange { source: clone_of(0, older), target: object.clone(), extent }
                });
                target.commit(ops.collect());
            }
        }
        for (store, before) in [&source, &target].into_iter().zip(before) {
            assert!(store.engine.counts().device.read_bytes - before <= source.used_bytes());
        }
        assert_eq!((target.used_bytes(), target.problems()), (source.used_bytes(), Vec::new()));
        assert!(metadata_bytes(&target) < metadata_bytes(&source) * 5 / 4);
    }
}

#[test]
fn a_snapshot_costs_the_metadata_of_its_changed_segments() {
    let plain = metadata_bytes(&scheduled(1, 0, None));
    for snapshots in [5, 48, 480] {
        let store = scheduled(1, snapshots, None);
        let (metadata, used) = (metadata_bytes(&store), store.used_bytes());
        println!("{snapshots} snapshots: {metadata} bytes of metadata, and {plain} without them");
        assert!(metadata - plain < snapshots * 640 && (snapshots > 48 || metadata < used / 100));
        assert_eq!(measure(&*store.engine.keys.view(), &Cursor::Start, &Cursor::End).unwrap().data_bytes, used);
    }
}

/// An object of 4 MiB with 20 overwrites after each hourly snapshot.
fn aged_image(hours: u64, kept: u64) -> Store {
    let (store, mut random) = (Store::new(128 << 20), SeededRandom::new(Seed(hours)));
    store.commit(vec![write(0, 0, noise(0, OBJECT_BYTES))]);
    for hour in 1..=hours {
        let expired = StoreOp::Remove { object: clone_of(0, hour.saturating_sub(kept)) };
        store.commit(vec![StoreOp::Clone { source: object(0), target: clone_of(0, hour) }, expired]);
        for _ in 0..20 {
            let overwrite = write(0, random.below(256) << 14, noise(random.draw(), 16 << 10));
            store.commit(vec![overwrite, write(1, 0, vec![1; 68 << 10].into())]);
        }
    }
    store
}

/// The device reads that a client causes, and the data.
fn read_image(store: &Store) -> (u64, Bytes) {
    store.engine.settle().unwrap();
    store.engine.state().caches.clear_clones();
    let before = store.engine.counts().device.reads;
    let data = store.data(&whole(0)).unwrap();
    (store.engine.counts().device.reads - before, data)
}

#[test]
fn a_fragmented_read_makes_the_next_one_sequential() {
    for (hours, is_slow, is_rewritten) in [(1, false, false), (1, true, true), (20, false, true), (20, true, true)] {
        let store = aged_image(hours, 2);
        store.engine.state().defragmentation.is_for_clients = true;
        store.engine.state().pacing.set_slow(is_slow);
        let (used, records) = (store.used_bytes(), store.engine.counts().records);
        let [(first, data), (second, same), _] = [(); 3].map(|()| read_image(&store));
        println!("{hours} hours: {first} reads, and then {second}");
        assert!(first > 8 && (second <= 8) == is_rewritten && data == same);
        assert_eq!((store.used_bytes(), store.problems()), (used, Vec::new()));
        assert_eq!(store.engine.counts().records - records, u64::from(is_rewritten));
    }
}

/// With 40 kept snapshots, a rewrite takes several transactions.
#[test]
fn a_scrub_makes_an_image_sequential_at_any_age_of_its_snapshot_schedule() {
    for (hours, kept) in [(2, 2), (20, 2), (40, 40)] {
        let store = aged_image(hours, kept);
        let reads = || read_image(&store).0;
        let scrub = || -> Vec<u32> {
            let digest = |object| {
                settle(&store.engine);
                crc32fast::hash(&store.scrub(object).unwrap())
            };
            family(0, hours).map(digest).collect()
        };
        let (fragmented, used, digests) = (reads(), store.used_bytes(), scrub());
        println!("{hours} hours: {fragmented} reads, and {} after a scrub", reads());
        assert!(fragmented > 16 && reads() <= 8);
        assert_eq!((store.used_bytes(), scrub(), store.problems()), (used, digests, Vec::new()));
    }
}

#[test]
fn reference_counts_take_memory_for_changes_and_not_for_shared_bytes() {
    let store = scheduled(1, 0, None);
    store.commit(vec![StoreOp::Clone { source: object(0), target: clone_of(0, 1) }]);
    assert_eq!(store.engine.state().space.shared().memory_bytes(), 0);
    // Clones of earlier releases count all blocks. In the others, the changed segments have up to four versions.
    for (further, changed_every, mebibytes_max) in [(1, 1024, 5), (48, 1024, 20), (3, 64, 90)] {
        for gibibytes in [2, 20] {
            let mut shared = SharedUnits::default();
            shared.share(Run { first: 0, count: gibibytes << 18 }, further);
            (0..gibibytes << 18).step_by(changed_every).for_each(|unit| shared.set_further(unit, 0));
            let per_tebibyte = shared.memory_bytes() as u64 * 1024 / gibibytes;
            println!("{further} further references, 1 of {changed_every} changed: {per_tebibyte} bytes per TiB");
            assert!(per_tebibyte < mebibytes_max * MIB);
        }
    }
}

/// The search for short runs covers 1 GiB, or 1,024 runs.
#[test]
fn large_writes_and_rewrites_find_long_runs_behind_any_number_of_gaps() {
    for gaps in [1_000, 10_000] {
        let mut allocator = Allocator::new(0, gaps * 64 + 2048);
        allocator.take(Run { first: 0, count: gaps * 64 });
        (0..gaps).for_each(|gap| allocator.free(Run { first: gap * 64, count: 32 }));
        assert!(allocator.clone().seek_run(1024));
        assert_eq!(allocator.allocate(1024).unwrap().len(), 1);
        assert_eq!(allocator.allocate(32).unwrap()[0].first, 0, "small writes fill the gaps");
        assert_eq!((allocator.allocate(1024).unwrap().len(), allocator.lacks_long_runs()), (1, true));
        assert_eq!((allocator.allocate(1024).unwrap().len(), allocator.lacks_long_runs()), (32, true));
    }
}

#[test]
fn a_file_grows_for_large_writes_instead_of_scattering_them() {
    let (device, keys) = growing::formatted(200 << 20);
    let engine = open(&Arc::new(device), &Arc::new(keys)).unwrap();
    // Returns the runs of the write.
    let commit = |op| {
        submit(&engine, op);
        while engine.step_prepare() {}
        let runs = engine.state().write_back.pending_run_count();
        settle(&engine);
        engine.step_resize();
        runs
    };
    (0..1000).for_each(|number| _ = commit(write(number, 0, vec![1; 128 << 10].into())));
    (0..1000).step_by(3).for_each(|number| _ = commit(StoreOp::Remove { object: object(number) }));
    engine.settle().unwrap();
    let runs: Vec<_> = (1000..1010).map(|number| commit(write(number, 0, vec![2; 4 << 20].into()))).collect();
    println!("runs of 4 MiB: {runs:?}");
    assert!(runs.iter().all(|runs| *runs <= 5));
}

/// An engine on a device whose small commits have taken this long.
fn engine_after(commit_time: Duration, ring_bytes: u64, memory_bytes: usize) -> Engine {
    let (device, keys) = (Arc::new(MemoryDevice::new(160 << 20)), Arc::new(MemoryKeyValue::new()));
    replay::format(&*device, &*keys, identity(), Some(ring_bytes)).unwrap();
    let engine =
        replay::open(device, keys, StoreOptions { memory_bytes, journal_bytes: None }.engine_memory()).unwrap();
    engine.state().pacing.set_small_commit_time(commit_time);
    engine.pace_commits();
    engine
}

/// The device writes of each commit of 16 random blocks, with the write-back behind it, over three turns of the ring.
fn random_writes(engine: &Engine, write_back: impl Fn()) -> Vec<u64> {
    (0..16).for_each(|number| submit(engine, write(number, 0, vec![1; 4 << 20].into())));
    engine.settle().unwrap();
    let (mut random, mut writes) = (SeededRandom::new(Seed(1)), Vec::new());
    while engine.state().journal.head_position() < 3 * engine.layout.ring_bytes {
        let before = engine.counts().device.writes;
        (0..16).for_each(|number| submit(engine, write(number, random.below(1024) * 4096, vec![2; 4096].into())));
        engine.step_journal();
        write_back();
        writes.push(engine.counts().device.writes - before);
    }
    writes
}

fn run_checkpoints(engine: &Engine) {
    let next = || engine.checkpoint_scope(&engine.state());
    std::iter::from_fn(next).for_each(|scope| engine.step_checkpoint(scope));
}

/// The memory of the last case is full before its ring.
#[test]
fn the_write_back_behind_one_commit_does_not_grow_with_the_journal_of_a_slow_device() {
    for (ring_bytes, memory_bytes) in [(2 * MIB, 1 << 30), (20 * MIB, 1 << 30), (20 * MIB, 64 << 20)] {
        let [burst, paced] = [0, 4].map(|milliseconds| {
            let engine = engine_after(Duration::from_millis(milliseconds), ring_bytes, memory_bytes);
            random_writes(&engine, || run_checkpoints(&engine))
        });
        let [burst_max, paced_max] = [&burst, &paced].map(|writes| *writes.iter().max().unwrap());
        println!("ring of {ring_bytes} bytes: {paced_max} writes behind a commit, and {burst_max} unpaced");
        assert!(paced_max <= 64 && burst_max > 128);
        // With a seek for each write, no 16 commits fall below half of the mean rate.
        let mean = 16 * paced.iter().sum::<u64>() / paced.len() as u64;
        assert!(paced.windows(16).all(|some| some.iter().sum::<u64>() < 2 * mean));
    }
}

#[test]
fn commits_wait_in_small_steps_for_a_write_back_that_lags() {
    let engine = engine_after(Duration::from_millis(4), 20 * MIB, 1 << 30);
    let writes = random_writes(&engine, || {
        engine.state().pacing.set_small_commit_time(Duration::from_millis(4));
        engine.pace_commits();
        // The checkpoint's thread only begins and ends each sweep.
        let is_between = |state: &State| state.write_back.is_sweeping() && state.journal.ring_used() < 18 * MIB;
        if !is_between(&engine.state()) {
            run_checkpoints(&engine);
        }
    });
    assert!(writes.iter().all(|writes| *writes < 320), "{writes:?}");
}

/// The crash comes when the ring is fullest. The memory of the last case is full before its ring.
#[test]
fn a_start_under_continuous_scattered_writes_leaves_the_write_back_to_later_commits() {
    for (ring_bytes, memory_bytes) in [(4 * MIB, 1 << 30), (40 * MIB, 1 << 30), (40 * MIB, 64 << 20)] {
        let mut random = SeededRandom::new(Seed(1));
        // Returns the device writes.
        let mut commit = |engine: &Engine| {
            let before = engine.counts().device.writes;
            for number in 0..16 {
                submit(engine, write(number, random.below(1024) * 4096, noise(random.draw(), 4096)));
            }
            settle(engine);
            run_checkpoints(engine);
            engine.counts().device.writes - before
        };
        let engine = engine_after(Duration::from_millis(4), ring_bytes, memory_bytes);
        engine.begin_allocation_log().unwrap();
        (0..16).for_each(|number| submit(&engine, write(number, 0, vec![1; 4 << 20].into())));
        engine.settle().unwrap();
        let mut fullest = 0;
        while engine.state().journal.head_position() < ring_bytes {
            commit(&engine);
            fullest = fullest.max(engine.state().journal.ring_used());
        }
        while engine.state().journal.ring_used() < fullest / 20 * 19 {
            commit(&engine);
        }

        let (before, memory) =
            (engine.counts().device, StoreOptions { memory_bytes, journal_bytes: None }.engine_memory());
        let engine = replay::open(engine.device, engine.keys, memory).unwrap();
        let (after, waiting) = (engine.counts().device, engine.state().write_back.waiting_count());
        let (reads, writes) = (after.reads - before.reads, after.writes - before.writes);
        let is_behind = || engine.state().write_back.is_sweeping();
        let later = std::iter::from_fn(|| is_behind().then(|| commit(&engine))).max().unwrap();
        println!("{waiting} blocks: {reads} reads, {writes} writes, and up to {later} behind a commit");
        assert!(waiting > 512 && writes == 3 && reads <= 2 * ring_bytes / MIB + 6 && later <= 16 * 16);
        assert_eq!(engine.fsck(FsckDepth::Data).unwrap().problems, []);
    }
}

#[test]
fn a_slow_device_commits_large_writes_in_larger_batches_unless_a_small_write_waits() {
    for (milliseconds, has_small_write, flushes) in [(0, false, 8), (4, false, 4), (4, true, 8)] {
        let engine = engine_after(Duration::from_millis(milliseconds), 16 * MIB, 1 << 30);
        let (before, stripe) = (engine.counts().device.flushes, Bytes::from(vec![1; 4 << 20]));
        for number in 0..32 {
            if has_small_write && number % 4 == 0 {
                submit(&engine, write(99, 0, stripe.slice(..4096)));
            }
            submit(&engine, write(number, 0, stripe.clone()));
        }
        settle(&engine);
        assert_eq!(engine.counts().device.flushes - before, flushes);
    }
}

#[test]
fn an_upload_needs_a_window_of_two_batches_to_fill_the_batches_of_a_slow_device() {
    for (window, flushes) in [(2, 32), (8, 9), (16, 6)] {
        let engine = engine_after(Duration::from_millis(4), 16 * MIB, 1 << 30);
        let (before, stripe) = (engine.counts(), Bytes::from(vec![1; 4 << 20]));
        let (mut sent, mut durable, mut arrived) = (0, 0, 0);
        while durable < 32 {
            // An idle journal begins with the first stripe object that arrives.
            while sent < arrived.max(durable + 1).min(32) {
                submit(&engine, write(sent, 0, stripe.clone()));
                sent += 1;
            }
            // The client fills its window during a commit, except during the first.
            arrived = if durable == 0 { 0 } else { durable + window };
            while engine.step_prepare() {}
            engine.step_journal();
            durable = engine.counts().records - before.records;
        }
        assert_eq!(engine.counts().device.flushes - before.device.flushes, flushes, "window {window}");
    }
}

#[test]
fn an_idle_slow_device_keeps_few_scattered_writes_for_a_replay() {
    for (milliseconds, overwrites, is_trimmed) in [(4, 512, false), (4, 513, true), (4, 5120, true), (0, 513, false)] {
        let engine = engine_after(Duration::from_millis(milliseconds), 64 * MIB, 1 << 30);
        (0..10).for_each(|number| submit(&engine, write(number, 0, vec![1; 4 << 20].into())));
        engine.settle().unwrap();
        (0..overwrites).for_each(|at| submit(&engine, write(at / 512, at % 512 * 8192, vec![2; 4096].into())));
        settle(&engine);
        while !engine.step_rest() {
            run_checkpoints(&engine);
        }
        assert_eq!(engine.state().journal.ring_used() == 0, is_trimmed, "{overwrites} overwrites");
    }
}
