//! Very many objects without data: what they cost in time and memory, and how long a store that holds them takes to open.

use std::{path::Path, sync::Arc, time::Duration};

use types::{Error, Result, Seed, SeededRandom, StoreRead, StoreReadResult, Transaction};

use super::{
    BenchMedium, BenchSettings,
    drive::{self, Driven},
    process::memory_bytes,
    target::{SPREAD, describe, hit_rates, identity, make_folder, object, remove_folder},
};
use crate::{clock::now, device::FileDevice, disk::DiskStore, object_store::ObjectStore};

/// Transactions in flight while the objects are made.
const MAKING_DEPTH: usize = 256;
/// Threads that read.
const READING_DEPTH: usize = 4;
/// Bytes of the device: there is only the journal on it.
const DEVICE_BYTES: u64 = 1 << 30;

/// What a store with many objects is like.
#[derive(Debug, Clone, PartialEq)]
pub struct ManyObjects {
    /// Objects, each with an attribute of 120 bytes.
    pub objects: u64,
    /// Objects made per second, each with a transaction of its own.
    pub made_per_second: f64,
    /// Bytes that the database takes on its disk.
    pub key_value_bytes: u64,
    /// Seconds of an orderly end.
    pub closing_seconds: f64,
    /// Seconds until the store answers again.
    pub opening_seconds: f64,
    /// Objects looked up per second, any of them, right after opening.
    pub read_per_second: f64,
    /// Microseconds that half, 99 % and 99.9 % of them took at most.
    pub read_percentiles: [f64; 3],
    /// Shares of lookups answered from memory meanwhile: headers, segments, the key-value half's blocks.
    pub hit_rates: [f64; 3],
    /// Bytes of memory of the process after making, and after reading.
    pub memory_bytes: [u64; 2],
    /// The most that it ever had.
    pub memory_bytes_most: u64,
}

/// Makes so many objects in a new store, opens it again, and looks some of them up.
pub fn bench_many_objects(settings: &BenchSettings, objects: u64) -> Result<ManyObjects> {
    let BenchMedium::Folder(parent) = &settings.medium else {
        return Err(Error::invalid("the many-objects benchmark needs a directory; it does not run in memory"));
    };
    let folder = make_folder(parent)?;
    let measured = measure(settings, objects, &folder);
    remove_folder(&folder)?;
    measured
}

fn measure(settings: &BenchSettings, objects: u64, folder: &Path) -> Result<ManyObjects> {
    let (device, keys) = (folder.join("device"), folder.join("db"));
    FileDevice::create_file(&device, DEVICE_BYTES)?;
    DiskStore::format(&device, &keys, identity(), &settings.store)?;
    let (store, _) = DiskStore::open(&device, &keys, &settings.store)?;
    let mut numbers = 0..objects;
    let made = drive::write(&store, MAKING_DEPTH, Duration::MAX, || {
        Some(Transaction::of(vec![describe(&object(numbers.next()?))]))
    })?;
    store.settle()?;
    let [after_making, _] = memory_bytes()?;
    let key_value_bytes = store.usage()?.metadata_bytes;
    let begun = now();
    store.close()?;
    drop(store);
    let closed = now();
    let (store, _) = DiskStore::open(&device, &keys, &settings.store)?;
    let any = StoreRead::Meta { object: object(objects / 2) };
    if store.read(&any)? == StoreReadResult::Meta(None) {
        return Err(Error::internal("an object that was created is missing"));
    }
    let opened = now();
    let time = Duration::from_millis(settings.milliseconds);
    let (store, seed) = (Arc::new(store), settings.seed);
    let read = drive::read(&store, READING_DEPTH, time, move |number| {
        let mut random = SeededRandom::new(Seed(seed ^ number.wrapping_mul(SPREAD)));
        StoreRead::Meta { object: object(random.below(objects)) }
    })?;
    let rate = |driven: &Driven| driven.latencies.len() as f64 / driven.time.as_secs_f64();
    let [after_reading, kernel_peak] = memory_bytes()?;
    // The kernel's peak is approximate, and can be less than an earlier sample.
    let memory_bytes_most = kernel_peak.max(after_making);
    let measured = ManyObjects {
        objects,
        made_per_second: rate(&made),
        key_value_bytes,
        closing_seconds: (closed - begun).as_secs_f64(),
        opening_seconds: (opened - closed).as_secs_f64(),
        read_per_second: rate(&read),
        read_percentiles: [500, 990, 999].map(|share| read.percentile(share)),
        hit_rates: hit_rates(&store.counts()),
        memory_bytes: [after_making, after_reading],
        memory_bytes_most,
    };
    store.close()?;
    Ok(measured)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::StoreOptions;

    #[test]
    fn every_object_is_made_and_found_again() {
        let folder = tempfile::tempdir().expect("a folder");
        let settings = BenchSettings {
            medium: BenchMedium::Folder(folder.path().to_owned()),
            loads: Vec::new(),
            rounds: 1,
            milliseconds: 20,
            data_bytes: 0,
            object_bytes: 0,
            store: StoreOptions { memory_bytes: 32 << 20, journal_bytes: Some(4 << 20) },
            with_limits: false,
            seed: 1,
        };
        let measured = bench_many_objects(&settings, 3000).expect("measured");
        assert_eq!(measured.objects, 3000);
        assert!(measured.made_per_second > 0.0 && measured.read_per_second > 0.0, "{measured:?}");
        assert!(measured.memory_bytes_most >= measured.memory_bytes[0], "{measured:?}");
        assert_eq!(std::fs::read_dir(folder.path()).expect("the folder").count(), 0, "nothing stays behind");
    }
}
