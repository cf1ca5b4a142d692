//! The salvage of a store without its journal or its MANIFEST.

use std::{fs, os::unix::fs::FileExt, path::PathBuf, sync::mpsc::sync_channel};

use tempfile::TempDir;
use types::{ErrorKind, Extent, Release, Result, StoreOp, StoreRead, StoreReadResult, Transaction};

use super::{
    super::{DiskStore, Salvage, StoreOptions, lost_journal::SalvagedJournal},
    identity,
    workload::object,
};
use crate::{
    device::{FileDevice, open_device},
    key_value::{KeyValue, RocksKeyValue},
    object_store::ObjectStore,
};

const OPTIONS: StoreOptions = StoreOptions { memory_bytes: 64 << 20, journal_bytes: Some(1 << 20) };

struct Files {
    device: PathBuf,
    db: PathBuf,
    _directory: TempDir,
}

impl Files {
    fn new(has_journal_file: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (device, db) = (directory.path().join("block"), directory.path().join("db"));
        FileDevice::create_file(&device, 8 << 20).unwrap();
        let format = if has_journal_file { DiskStore::format_with_external_journal } else { DiskStore::format };
        format(&device, &db, identity(), &OPTIONS).unwrap();
        Self { device, db, _directory: directory }
    }

    fn open(&self) -> DiskStore {
        DiskStore::open(&self.device, &self.db, &OPTIONS).unwrap().0
    }

    fn begin(&self) -> Result<Option<Salvage>> {
        Salvage::begin(&self.device, &self.db, &OPTIONS, &mut Vec::new())
    }

    fn in_database(&self, part: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.db).unwrap().map(|entry| entry.unwrap());
        entries.filter(|entry| entry.file_name().to_string_lossy().contains(part)).map(|entry| entry.path()).collect()
    }

    /// Checks that an unfinished salvage changes nothing, and that a finished one leaves a working store.
    fn salvage(&self, names_loss: fn(&Salvage) -> bool) -> DiskStore {
        drop(self.begin());
        let error = DiskStore::open(&self.device, &self.db, &OPTIONS).map(drop).unwrap_err();
        assert!(error.message.contains("--accept-loss"), "{error}");
        let salvage = self.begin().unwrap().unwrap();
        assert!(names_loss(&salvage));
        salvage.finish().unwrap();
        assert!(self.begin().unwrap().is_none());
        write(&self.open(), 99, 99);
        let store = self.open();
        assert_eq!(read(&store, 99), Ok(Some(99)));
        store
    }
}

fn commit(store: &DiskStore, op: StoreOp) {
    let (sender, receiver) = sync_channel(1);
    store.submit(Transaction::of(vec![op]), Box::new(move |result| sender.send(result).unwrap()));
    receiver.recv().unwrap().unwrap();
}

fn write(store: &DiskStore, number: u64, byte: u8) {
    commit(store, StoreOp::Write { object: object(number), offset: 0, data: vec![byte; 4096].into() });
}

fn read(store: &DiskStore, number: u64) -> Result<Option<u8>, ErrorKind> {
    match store.read(&StoreRead::Data { object: object(number), extent: Extent { offset: 0, length: 1 } }) {
        Ok(StoreReadResult::Data(data)) => Ok(data.first().copied()),
        other => Err(other.unwrap_err().kind),
    }
}

#[test]
fn a_damaged_journal_costs_only_the_writes_from_the_damaged_record_on() {
    for (has_journal_file, is_applied) in [(false, false), (false, true), (true, false), (true, true)] {
        let files = Files::new(has_journal_file);
        let store = files.open();
        (0..4).for_each(|number| write(&store, number, 1));
        store.close().unwrap();
        drop(store);
        // RocksDB flushes when it is dropped, unlike in a crash. It compacts while it is open, so the copy is made now.
        let database = || files.in_database("").into_iter().filter(|path| !path.ends_with("journal"));
        let flushed: Vec<_> = database().map(|path| (fs::read(&path).unwrap(), path)).collect();
        let store = files.open();
        (1..4).for_each(|number| write(&store, number, 10 + number as u8));
        drop(store);
        database().for_each(|path| fs::remove_file(path).unwrap());
        flushed.into_iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
        if is_applied {
            apply_journal(&files);
        }

        let path = if has_journal_file { files.db.join("journal") } else { files.device.clone() };
        let payload = fs::read(&path).unwrap().chunks(4096).position(|block| block == [12; 4096]).unwrap() as u64;
        fs::File::options().write(true).open(path).unwrap().write_all_at(&[0; 64], (payload - 1) * 4096).unwrap();
        let store = files.salvage(Salvage::lacks_records);
        let lost = if is_applied { Err(ErrorKind::Damaged) } else { Ok(Some(1)) };
        assert_eq!([0, 1, 2, 3].map(|number| read(&store, number)), [Ok(Some(1)), Ok(Some(11)), lost, lost]);
    }
}

fn apply_journal(files: &Files) {
    let keys = RocksKeyValue::open(&files.db, 1 << 20).unwrap();
    let journal = SalvagedJournal::open(open_device(&files.device).unwrap().0, &files.db).unwrap();
    assert!(journal.replay(&keys).unwrap());
    keys.flush().unwrap();
}

#[test]
fn a_missing_or_cut_journal_file_is_replaced() {
    for length in [None, Some(0), Some(200_000)] {
        let files = Files::new(true);
        let (store, path) = (files.open(), files.db.join("journal"));
        write(&store, 0, 1);
        store.close().unwrap();
        drop(store);
        match length {
            Some(length) => fs::File::options().write(true).open(path).unwrap().set_len(length).unwrap(),
            None => fs::remove_file(path).unwrap(),
        }
        assert_eq!(read(&files.salvage(Salvage::lacks_records), 0), Ok(Some(1)));
    }
}

#[test]
fn a_manifest_is_rebuilt_only_from_tables_that_are_known_to_be_live() {
    for is_removed in [true, false] {
        let files = Files::new(false);
        let store = files.open();
        // More flushes than level 0 holds.
        for round in 1..=12 {
            (0..4).for_each(|number| write(&store, number, round));
            store.settle().unwrap();
        }
        commit(&store, StoreOp::Remove { object: object(1) });
        store.close().unwrap();
        drop(store);
        let keys = RocksKeyValue::open(&files.db, 1 << 20).unwrap();
        keys.enable_parity();
        keys.shut_down();
        drop(keys);
        for path in files.in_database("MANIFEST") {
            if is_removed { fs::remove_file(path) } else { fs::write(path, [1; 5000]) }.unwrap();
        }

        let obsolete = files.db.join("000001.sst");
        fs::copy(files.in_database(".sst.parity")[0].with_extension(""), &obsolete).unwrap();
        assert!(files.begin().is_err_and(|error| error.message.contains("000001.sst")));
        fs::remove_file(obsolete).unwrap();
        let store = files.salvage(Salvage::lacks_manifest);
        assert_eq!([0, 1].map(|number| read(&store, number)), [Ok(Some(12)), Ok(None)]);
    }
}

/// The remaining part describes a state that is only outdated, or one whose tables a compaction has replaced.
#[test]
fn a_cut_manifest_without_its_parity_costs_no_table() {
    for is_compacted in [false, true] {
        let files = Files::new(false);
        let store = files.open();
        (0..2).for_each(|number| write(&store, number, 1));
        store.settle().unwrap();
        let manifest = files.db.join(fs::read_to_string(files.db.join("CURRENT")).unwrap().trim_end());
        let length = manifest.metadata().unwrap().len();
        write(&store, 0, 2);
        commit(&store, StoreOp::Remove { object: object(1) });
        store.settle().unwrap();
        if is_compacted {
            let listed = files.in_database(".sst");
            assert_eq!(store.compact(&[]), Ok(None));
            assert_ne!(files.in_database(".sst"), listed);
        }
        store.maintain(Release::SIXTH).unwrap();
        store.close().unwrap();
        drop(store);
        fs::remove_file(manifest.with_added_extension("parity")).unwrap();
        fs::File::options().write(true).open(manifest).unwrap().set_len(length + 10).unwrap();

        let tables = files.in_database(".sst");
        assert!(DiskStore::open(&files.device, &files.db, &OPTIONS).is_err());
        assert!(tables.iter().all(|path| path.exists()));
        let store = files.salvage(Salvage::lacks_manifest);
        assert_eq!([0, 1].map(|number| read(&store, number)), [Ok(Some(2)), Ok(None)]);
    }
}
