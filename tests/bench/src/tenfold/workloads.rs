//! The bucket, the directory and the image of `ika-bench tenfold`, and the operations on them.
//!
//! Stored keys and files have even numbers. A round creates odd ones between them and removes those again, so that every
//! round starts at the same size.

use std::{
    cell::RefCell,
    fs, io,
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use anyhow::{Context, Result, anyhow};
use hyper::Method;
use telemetry::clock::boot_clock_now;
use types::{Seed, SeededRandom};

use super::Sizes;
use crate::{
    comparison::Sample,
    figures::number_at,
    own_cluster::OwnCluster,
    program::output_of,
    s3::{
        Service,
        load::{self, End, Load, Order},
    },
};

/// The name of the bucket and of the volume.
const NAME: &str = "bench";
const IMAGE: &str = "rbd/bench";
/// A round reads at most this many keys and files, each once.
const READS_MAX: u32 = 20_000;
/// A round adds and removes one key or file for so many that it reads.
const READS_PER_CHANGE: u32 = 10;
/// A round accesses one in so many blocks of the smaller image.
const ONE_IN: u32 = 4;
const CONNECTIONS: usize = 16;
const FILLING_CONNECTIONS: usize = 128;

/// The names of the workloads at the larger size, in the order of [`DataSet::measure`].
pub(super) fn names(sizes: &Sizes) -> Vec<String> {
    let files = ["stat", "create", "unlink"].map(|work| format!("{} files: {work}", sizes.files * 10));
    let keys = ["GET", "PUT", "DELETE"].map(|work| format!("{} keys: 4 KiB {work}", sizes.keys * 10));
    let blocks = ["read", "write"].map(|work| format!("{} MiB image: 4 KiB {work}", sizes.image_mib * 10));
    [&files[..], &keys, &blocks].concat()
}

pub(super) struct DataSet<'a> {
    pub cluster: OwnCluster,
    pub sizes: &'a Sizes,
    /// Multiplies the sizes.
    pub factor: u32,
}

impl DataSet<'_> {
    pub fn fill(&self) -> Result<()> {
        load::block_on(load::make_bucket(&Service::of(&self.cluster)?, NAME))?;
        self.cluster.ika(&["fs", "volume", "create", NAME])?;
        let files = || {
            self.mounted("nowsync", |directory| {
                fs::create_dir(directory)?;
                for_each_file(directory, &self.stored(self.sizes.files), fs::File::create_new)
            })
        };
        thread::scope(|scope| {
            let files = scope.spawn(files);
            self.requests(Method::PUT, self.stored(self.sizes.keys), FILLING_CONNECTIONS)?;
            files.join().map_err(|_| anyhow!("creating the files panicked"))?
        })?;

        let size = format!("{}M", self.sizes.image_mib * self.factor);
        self.cluster.ika(&["osd", "pool", "create", "rbd", "32"])?;
        self.cluster.ika(&["image", "pool", "init", "rbd"])?;
        self.cluster.ika(&["image", "create", IMAGE, "--size", &size])?;
        self.image(&["--io-type=write", "--io-size=1M", "--io-total", &size]).map(drop)
    }

    pub fn measure(&self, round: u32) -> Result<Vec<Sample>> {
        let Sizes { keys, files, image_mib } = *self.sizes;
        // Files come first: mounting waits for the MDS, whose journal replay would disturb the other workloads.
        let (stored, new) = self.sample(files, round);
        let mut samples = self.mounted("wsync", |directory| {
            fs::metadata(directory)?;
            Ok(vec![
                for_each_file(directory, &stored, fs::metadata)?,
                for_each_file(directory, &new, fs::File::create_new)?,
                for_each_file(directory, &new, fs::remove_file)?,
            ])
        })?;
        let (stored, new) = self.sample(keys, round);
        for (method, numbers) in [(Method::GET, stored), (Method::PUT, new.clone()), (Method::DELETE, new)] {
            samples.push(self.requests(method, numbers, CONNECTIONS)?);
        }
        let total = format!("{}M", image_mib / ONE_IN);
        for way in ["read", "write"] {
            samples.push(self.image(&[
                "--io-type",
                way,
                "--io-pattern=rand",
                "--io-threads=32",
                "--io-total",
                &total,
            ])?);
        }
        Ok(samples)
    }

    fn stored(&self, base: u32) -> Vec<usize> {
        (0..).step_by(2).take((base * self.factor) as usize).collect()
    }

    /// Distinct stored numbers and unused numbers, both in random order.
    fn sample(&self, base: u32, round: u32) -> (Vec<usize>, Vec<usize>) {
        let mut random = SeededRandom::new(Seed(round.into()));
        let mut stored = self.stored(base);
        stored.sort_by_cached_key(|_| random.draw());
        let reads = base.min(READS_MAX);
        let new = stored.iter().rev().take((reads / READS_PER_CHANGE) as usize).map(|number| number + 1).collect();
        stored.truncate(reads as usize);
        (stored, new)
    }

    fn requests(&self, method: Method, numbers: Vec<usize>, in_flight: usize) -> Result<Sample> {
        let (keys, order) = (numbers.len(), Order::Listed(RefCell::new(numbers)));
        let (bucket, prefix) = (NAME.to_owned(), String::new());
        let load = Load { method, bucket, prefix, keys, bytes: 4 << 10, in_flight, order, end: End::AfterAll };
        let figures = load::block_on(load::run(&Service::of(&self.cluster)?, load))?;
        Ok(figures.sample())
    }

    fn image(&self, options: &[&str]) -> Result<Sample> {
        let report = self.cluster.ika_json(&[&["image", "bench", IMAGE], options].concat())?;
        let p99_ms = number_at(&report, "/latency_p99_seconds")? * 1e3;
        Ok(Sample::new(number_at(&report, "/ops_per_second")?, p99_ms))
    }

    /// Passes the path of the measured directory on a new mount.
    fn mounted<T>(&self, options: &str, work: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
        let mount_point = self.cluster.folder().join("mnt");
        fs::create_dir_all(&mount_point)?;
        self.cluster.ika(&["mount", "-o", options, NAME, &mount_point.to_string_lossy()])?;
        let result = work(&mount_point.join("files"));
        output_of(Command::new("umount").arg(&mount_point))?;
        result
    }
}

/// The time includes an fsync of the directory, which waits for buffered metadata.
fn for_each_file<T>(directory: &Path, numbers: &[usize], work: fn(PathBuf) -> io::Result<T>) -> Result<Sample> {
    let (begun, mut latencies) = (boot_clock_now(), Vec::new());
    for name in numbers {
        let called = boot_clock_now();
        work(directory.join(format!("{name:08}"))).with_context(|| format!("access file {name:08}"))?;
        latencies.push(boot_clock_now().since(called).as_secs_f64() * 1e3);
    }
    fs::File::open(directory)?.sync_all()?;
    Ok(Sample::of(numbers.len(), boot_clock_now().since(begun), latencies))
}
