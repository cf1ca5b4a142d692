//! The real thing: threads, a file with O_DIRECT, RocksDB.

use std::{
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    process::Command,
    sync::{Arc, mpsc},
};

use bytes::Bytes;
use types::{ErrorKind, Extent, Result, Seed, SeededRandom, StoreOp, StoreRead, StoreReadResult, Transaction};

use super::{
    super::{DiskStore, FsckDepth, RepairMode, StoreOptions, staging::length_of},
    identity, runs,
    workload::{compare, object, read, transaction},
};
use crate::{
    device::{DeviceProfile, FileDevice, WriteCache},
    memory::MemoryStore,
    object_store::{ObjectStore, TryRead},
};

struct Place {
    _folder: tempfile::TempDir,
    device: PathBuf,
    db: PathBuf,
}

fn options() -> StoreOptions {
    StoreOptions { memory_bytes: 32 << 20, journal_bytes: Some(4 << 20) }
}

fn place(device_bytes: u64) -> Place {
    let folder = tempfile::tempdir().expect("a folder");
    let (device, db) = (folder.path().join("device"), folder.path().join("db"));
    FileDevice::create_file(&device, device_bytes).expect("create");
    Place { _folder: folder, device, db }
}

fn formatted(device_bytes: u64) -> Place {
    let place = place(device_bytes);
    DiskStore::format(&place.device, &place.db, identity(), &options()).expect("format");
    place
}

fn open(place: &Place) -> DiskStore {
    let (store, found) = DiskStore::open(&place.device, &place.db, &options()).expect("open");
    assert_eq!(found, identity());
    store
}

#[test]
fn answers_as_the_model_does_with_threads_files_and_rocksdb() {
    tests_kit::for_each_seed(0..runs(3, 30), |Seed(seed)| {
        compare_with_the_model(&formatted(96 << 20), seed);
    });
}

#[test]
fn answers_alike_on_block_devices_with_blocks_up_to_64_kib() {
    for block_bytes in [512, 4096, 16 << 10, 64 << 10] {
        let file = place(96 << 20);
        let Some(device) = LoopDevice::over(&file.device, block_bytes) else {
            tests_kit::skip(format!(
                "a loop device with {block_bytes}-byte blocks needs root, and Linux 6.15 above 4096"
            ));
            continue;
        };
        let place = Place { device: device.0.clone(), ..file };
        DiskStore::format(&place.device, &place.db, identity(), &options()).expect("format");
        let profile = DeviceProfile { block_bytes: block_bytes.max(4096), write_cache: WriteCache::Volatile };
        assert_eq!(DiskStore::info(&place.device).expect("info").profile, profile);
        compare_with_the_model(&place, block_bytes as u64);
    }
}

#[test]
fn an_open_store_claims_its_block_device() {
    let file = place(96 << 20);
    let Some(device) = LoopDevice::over(&file.device, 512) else {
        return tests_kit::skip("creating a loop device needs root");
    };
    let place = Place { device: device.0.clone(), ..file };
    DiskStore::format(&place.device, &place.db, identity(), &options()).expect("format");
    // This is how mkfs, mount and wipefs ask for a device.
    let claim = || std::fs::File::options().write(true).custom_flags(nix::libc::O_EXCL).open(&place.device);

    let store = open(&place);
    assert_eq!(claim().expect_err("claimed by the store").kind(), std::io::ErrorKind::ResourceBusy);
    store.close().expect("close");
    drop(store);

    // The kernel releases the claim once io_uring has let go of the file.
    let foreign = (0..100_000).find_map(|_| claim().inspect_err(|_| std::thread::yield_now()).ok()).expect("released");
    let error = DiskStore::info(&place.device).expect_err("offline tools respect a claim");
    assert!(error.message.contains("the device is in use"), "{error}");
    drop(foreign);
    DiskStore::info(&place.device).expect("free again");
}

/// A file as a block device, for as long as this lives.
struct LoopDevice(PathBuf);

impl LoopDevice {
    fn over(file: &Path, block_bytes: usize) -> Option<Self> {
        let words = ["--find", "--show", "--sector-size", &block_bytes.to_string()];
        let made = Command::new("losetup").args(words).arg(file).output().ok()?;
        made.status.success().then(|| Self(String::from_utf8_lossy(&made.stdout).trim().into()))
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        if !Command::new("losetup").arg("--detach").arg(&self.0).status().is_ok_and(|status| status.success()) {
            eprintln!("{} stays behind", self.0.display());
        }
    }
}

fn compare_with_the_model(place: &Place, seed: u64) {
    let mut random = SeededRandom::new(Seed(seed));
    let mut store = open(place);
    let model = MemoryStore::new();
    let (sender, committed) = mpsc::sync_channel(10_000);
    let mut submitted = 0;
    for step in 0..600 {
        let context = format!("seed {seed} step {step}");
        match random.below(60) {
            0..=29 => {
                let transaction = transaction(&mut random);
                model.apply(&transaction).expect("the model is large enough");
                let sender = sender.clone();
                store.submit(transaction, Box::new(move |result| sender.send(result).expect("room")));
                submitted += 1;
            }
            30 if random.chance(1, 3) => {
                // Every other time without an orderly end.
                if random.chance(1, 2) {
                    store.close().expect("close");
                    assert_eq!(store.close().expect_err("closed").kind, ErrorKind::Closed);
                } else {
                    for _ in 0..std::mem::take(&mut submitted) {
                        assert_eq!(committed.recv().expect("a result"), Ok(()), "{context}");
                    }
                }
                drop(store);
                store = open(place);
                compare(&|read| store.read(read), &model, &context);
            }
            31..=50 => {
                let read = read(&mut random);
                let found = begun(&store, &read).unwrap_or_else(|| store.read(&read));
                assert!(found == model.read(&read), "{context}: {read:?}");
            }
            _ => {
                let changes = vec![(vec![random.below(9) as u8], Some(Bytes::from_static(b"value")))];
                model.apply_config(&changes);
                let sender = sender.clone();
                store.submit_config(changes, Box::new(move |result| sender.send(result).expect("room")));
                submitted += 1;
                assert_eq!(store.list_config(&[]), model.list_config(&[]), "{context}");
            }
        }
    }
    for _ in 0..submitted {
        assert_eq!(committed.recv().expect("a result"), Ok(()));
    }
    compare(&|read| store.read(read), &model, "at the end");
    assert_eq!(store.fsck(FsckDepth::Data).expect("fsck").problems, []);
    store.close().expect("close");
    drop(store);
    let what = (FsckDepth::Data, RepairMode::Never);
    let report = DiskStore::fsck_offline(&place.device, &place.db, &options(), what, &mut |_| {}).expect("fsck");
    assert_eq!(report.problem_count, 0);
}

/// The answer without a thread that waits in the store; `None` when that is no way to it.
/// It is asked for more often than a queue has room, so that both the queue and the store's thread give it.
fn begun(store: &DiskStore, read: &StoreRead) -> Option<Result<StoreReadResult>> {
    const READS: usize = 130;
    let mut queue = crate::ReadQueue::new().ok()?;
    let (sender, answers) = mpsc::sync_channel(READS);
    for way in [read; READS].map(|read| store.try_read(read)) {
        let (TryRead::OnDevice(begin), sender) = (way, sender.clone()) else { return None };
        begin(Some(&mut queue), Box::new(move |answer| sender.send(answer).expect("room")));
    }
    drop((queue, sender));
    let mut answers: Vec<_> = answers.iter().collect();
    assert!(answers.len() == READS && answers.iter().all(|answer| *answer == answers[0]), "each ends, and alike");
    answers.pop()
}

#[test]
fn bytes_on_the_device_are_read_without_waiting_and_rot_is_found() {
    let place = formatted(96 << 20);
    let store = open(&place);
    let data: Bytes = (0..1u32 << 18).flat_map(u32::to_le_bytes).collect();
    let write = StoreOp::Write { object: object(1), offset: 0, data: data.clone() };
    let (sender, committed) = mpsc::sync_channel(1);
    store.submit(Transaction::of(vec![write]), Box::new(move |result| sender.send(result).expect("room")));
    assert_eq!(committed.recv().expect("a result"), Ok(()));
    store.close().expect("close");
    drop(store);

    let store = open(&place);
    let asked = |offset, length| StoreRead::Stored { object: object(1), extent: Extent { offset, length } };
    let right = |offset: usize, length: usize| Some(Ok(StoreReadResult::Data(data.slice(offset..offset + length))));
    // Where objects' bytes are comes first; until it is in memory somebody must wait.
    store.read(&asked(0, 1 << 20)).expect("read");
    if begun(&store, &asked(0, 1)).is_none() {
        tests_kit::skip("this kernel has no io_uring, or forbids it");
        return;
    }
    for (offset, length) in [(0, 1 << 20), (4096, 4096), (5000, 10_000), ((1 << 20) - 1, 1)] {
        assert!(begun(&store, &asked(offset, length)) == right(length_of(offset), length_of(length)));
    }
    let unchecked =
        |offset, length| begun(&store, &StoreRead::Unchecked { object: object(1), extent: Extent { offset, length } });
    for (offset, length) in [(0, 1 << 20), (4096, 200_000), (5000, 300_000), (1, (1 << 20) - 1)] {
        let data = data.slice(length_of(offset)..length_of(offset + length));
        let checksum = crc32fast::hash(&data);
        assert!(unchecked(offset, length) == Some(Ok(StoreReadResult::Unchecked { data, checksum })));
    }
    let device = std::fs::read(&place.device).expect("read the device");
    let unit = &data[8192..12_288];
    let at = device.chunks_exact(4096).position(|found| found == unit).expect("it is there") * 4096;
    std::fs::File::options()
        .write(true)
        .open(&place.device)
        .and_then(|file| file.write_all_at(b"rot", at as u64 + 7))
        .expect("write");
    let error = begun(&store, &asked(8000, 1000)).expect("begun").expect_err("rotten");
    assert!(error.kind == ErrorKind::Damaged && error.message.contains("8192"), "{error}");
    assert!(begun(&store, &asked(0, 8192)) == right(0, 8192));
    let Some(Ok(StoreReadResult::Unchecked { data: rotten, checksum })) = unchecked(0, 1 << 20) else {
        panic!("looked at")
    };
    assert!(rotten != data && checksum == crc32fast::hash(&data), "the checksum is that of what was written");
    // Of a part of a unit nothing is stored that a reader could compare; and few bytes are not worth it.
    for (offset, length) in [(8193, 300_000), (0, 12_288)] {
        assert_eq!(unchecked(offset, length).expect("begun").err().map(|error| error.kind), Some(ErrorKind::Damaged));
    }

    let read = StoreRead::Data { object: object(1), extent: Extent { offset: 4096, length: 4096 } };
    assert!(begun(&store, &read) == right(4096, 4096));
    assert!(matches!(store.try_read(&read), TryRead::Answer(Ok(_))), "the second time from memory");
}

#[test]
fn many_threads_write_and_read_their_own_writes() {
    let place = formatted(96 << 20);
    let store = Arc::new(open(&place));
    std::thread::scope(|scope| {
        for writer in 0..8u64 {
            let store = Arc::clone(&store);
            scope.spawn(move || {
                for round in 0..100u64 {
                    let byte = (writer * 31 + round) as u8;
                    let length = if round % 10 == 0 { 200_000 } else { 4096 };
                    let data = Bytes::from(vec![byte; length]);
                    let write = StoreOp::Write { object: object(writer), offset: 8192, data };
                    let (sender, committed) = mpsc::sync_channel(1);
                    store.submit(
                        Transaction::of(vec![write]),
                        Box::new(move |result| sender.send(result).expect("room")),
                    );
                    let extent = Extent { offset: 8192, length: 4096 };
                    let read = store.read(&StoreRead::Data { object: object(writer), extent });
                    assert_eq!(read, Ok(StoreReadResult::Data(vec![byte; 4096].into())));
                    assert_eq!(committed.recv().expect("a result"), Ok(()));
                }
            });
        }
    });
    store.close().expect("close");
}

#[test]
fn discarded_space_goes_back_to_the_file_system() {
    let place = formatted(96 << 20);
    let blocks = || std::fs::metadata(&place.device).expect("metadata").blocks() * 512;
    let store = open(&place);
    store.discard_free_space();
    let commit = |ops: Vec<StoreOp>| {
        let (sender, committed) = mpsc::sync_channel(1);
        store.submit(Transaction::of(ops), Box::new(move |result| sender.send(result).expect("room")));
        assert_eq!(committed.recv().expect("a result"), Ok(()));
    };
    let full = blocks();
    let data = Bytes::from(vec![5; 20 << 20]);
    commit(vec![StoreOp::Write { object: object(1), offset: 0, data: data.clone() }]);
    commit(vec![StoreOp::Write { object: object(2), offset: 0, data: data.clone() }]);
    commit(vec![StoreOp::Remove { object: object(1) }]);
    store.close().expect("close");
    assert!(blocks() <= full - (20 << 20), "{} bytes of {full} are left", blocks());
    drop(store);
    let store = open(&place);
    let read = StoreRead::Data { object: object(2), extent: Extent { offset: 0, length: 20 << 20 } };
    assert_eq!(store.read(&read), Ok(StoreReadResult::Data(data)));
    assert_eq!(store.fsck(FsckDepth::Data).expect("fsck").problems, []);
}

#[test]
fn a_device_is_opened_once_and_formatted_once() {
    let place = formatted(48 << 20);
    let store = open(&place);
    let Err(error) = DiskStore::open(&place.device, &place.db, &options()) else { panic!("must not open") };
    assert!(error.message.contains("another process has it open"), "{error}");
    store.close().expect("close");
    drop(store);
    let error = DiskStore::format(&place.device, &place.db, identity(), &options()).expect_err("holds a store");
    assert_eq!(error.kind, ErrorKind::Exists);
    let info = DiskStore::info(&place.device).expect("info");
    assert_eq!((info.identity, info.generation, info.journal_bytes), (identity(), 2, 4 << 20));
    DiskStore::wipe(&place.device).expect("wipe");
    assert_eq!(DiskStore::info(&place.device).expect_err("wiped").kind, ErrorKind::NotFound);
}
