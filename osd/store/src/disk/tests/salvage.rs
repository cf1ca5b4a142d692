//! Damage to a database that has no parity.

use std::{collections::BTreeSet, fs, sync::mpsc::sync_channel};

use bytes::Bytes;
use types::{Cursor, ErrorKind, Extent, Seed, SeededRandom, StoreOp, StoreRead, StoreReadResult, Transaction};

use super::{
    super::{DiskStore, Salvage, StoreOptions},
    identity, runs,
    workload::object,
};
use crate::{device::FileDevice, memory::MemoryStore, object_store::ObjectStore};

const OBJECTS: u64 = 400;

/// Replaces an object, or removes it. Its data avoids the first segment, of which the header has a copy.
fn change(number: u64, random: &mut SeededRandom) -> Vec<StoreOp> {
    if random.chance(1, 6) {
        return vec![StoreOp::Remove { object: object(number) }];
    }
    let mut bytes = |words| -> Bytes { (0..words).flat_map(|_| random.draw().to_le_bytes()).collect() };
    let mut ops = vec![
        StoreOp::OmapSet { object: object(number), entries: [(b"k".to_vec(), bytes(12))].into() },
        StoreOp::SetXattrs { object: object(number), xattrs: [(b"x".to_vec(), bytes(6))].into() },
    ];
    ops.extend((1..6).map(|index| StoreOp::Write { object: object(number), offset: index << 18, data: bytes(1) }));
    ops
}

#[test]
fn a_salvaged_store_returns_the_newest_data_or_an_error_for_all_that_it_has_not_named() {
    let options = StoreOptions { memory_bytes: 64 << 20, journal_bytes: Some(16 << 20) };
    let mut outcomes = BTreeSet::new();
    tests_kit::for_each_seed(0..runs(10, 200), |Seed(seed)| {
        let (mut random, model) = (SeededRandom::new(Seed(seed)), MemoryStore::new());
        let directory = tempfile::tempdir().unwrap();
        let (device, db) = (directory.path().join("block"), directory.path().join("db"));
        FileDevice::create_file(&device, 64 << 20).unwrap();
        let format = if seed % 2 == 0 { DiskStore::format } else { DiskStore::format_with_external_journal };
        format(&device, &db, identity(), &options).unwrap();
        let mut commit = |store: &DiskStore, numbers: Vec<u64>| {
            for some in numbers.chunks(20) {
                let transaction =
                    Transaction::of(some.iter().flat_map(|number| change(*number, &mut random)).collect());
                let (sender, receiver) = sync_channel(1);
                model.apply(&transaction).unwrap();
                store.submit(transaction, Box::new(move |result| sender.send(result).unwrap()));
                receiver.recv().unwrap().unwrap();
            }
        };
        let (store, _) = DiskStore::open(&device, &db, &options).unwrap();
        for step in [2, 1] {
            commit(&store, (0..OBJECTS).step_by(step).collect());
            store.settle().unwrap();
        }
        commit(&store, (0..OBJECTS).step_by(20).collect());
        drop(store);

        let files = fs::read_dir(&db).unwrap().map(|entry| entry.unwrap().path());
        let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
        let mut tables: Vec<_> = tables.collect();
        tables.sort_by_key(|path| std::cmp::Reverse(path.metadata().unwrap().len()));
        // The largest table has replaced all entries of the second.
        let (table, is_cut, lost_max) = match seed % 10 {
            8 => (&tables[1], true, 0),
            9 => (&tables[0], true, OBJECTS),
            _ => (&tables[0], false, OBJECTS / 3),
        };
        let mut bytes = fs::read(table).unwrap();
        let at = bytes.len() * (12 + seed as usize % 8 * 11) / 100;
        if is_cut {
            bytes.truncate(at);
        } else {
            bytes[at] ^= 1;
        }
        fs::write(table, &bytes).unwrap();

        let begin = || Salvage::begin(&device, &db, &options, &mut Vec::new()).unwrap();
        drop(begin());
        let salvage = begin().unwrap_or_else(|| panic!("seed {seed}: no damage was found"));
        let named: Vec<u64> = (0..OBJECTS).filter(|number| salvage.may_lack(&object(*number)).unwrap()).collect();
        outcomes.extend(salvage.may_lack_objects(&Cursor::Start, &Cursor::End).then_some("names"));
        outcomes.extend(salvage.incomplete_omaps().first().map(|_| "omaps"));
        let without_data = salvage.incomplete_data().clone();
        salvage.finish().unwrap();
        assert!(fs::read(directory.path().join("db.salvage-1").join(table.file_name().unwrap())).unwrap() == bytes);
        assert!(begin().is_none());

        let (store, _) = DiskStore::open(&device, &db, &options).unwrap();
        commit(&store, (OBJECTS..OBJECTS + 40).collect());
        let mut lost = BTreeSet::new();
        for number in 0..OBJECTS + 40 {
            let extents = (1..6).map(|index| Extent { offset: index << 18, length: 8 });
            let omap = StoreRead::OmapKeys { object: object(number), keys: vec![b"k".to_vec()] };
            let data = extents.map(|extent| StoreRead::Data { object: object(number), extent });
            for read in data.chain([omap, StoreRead::Meta { object: object(number) }]) {
                match store.read(&read) {
                    found if found == model.read(&read) => continue,
                    Err(error) if error.kind == ErrorKind::Damaged => {
                        assert!(without_data.contains(&object(number)), "seed {seed}: {read:?} was not named");
                        outcomes.insert("data");
                    }
                    found => {
                        let absent: StoreReadResult = MemoryStore::new().read(&read).unwrap();
                        assert!(named.contains(&number) && found == Ok(absent), "seed {seed}: {read:?}: {found:?}");
                    }
                }
                lost.insert(number);
            }
        }
        assert!(lost.len() as u64 <= lost_max, "seed {seed}: {} objects are lost", lost.len());
        store.close().unwrap();
    });
    assert_eq!(outcomes, ["data", "names", "omaps"].into());
}
