//! The bucket, the directory and the image of `ika-bench tenfold`, and the operations on them.
//!
//! Stored keys and files have even numbers. A round creates odd ones between them and removes those again, so that every
//! round starts at the same size.

use std::{
    cell::RefCell,
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use hyper::Method;
use telemetry::clock::boot_clock_now;
use types::{Seed, SeededRandom};

use super::{Options, Values};
use crate::{
    figures::{number, number_at},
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
/// A round adds one entry for so many of the smaller size, and accesses one in so many blocks of the smaller image.
const ONE_IN: u32 = 4;
const CONNECTIONS: usize = 16;
const FILLING_CONNECTIONS: usize = 128;

pub(super) struct DataSet<'a> {
    pub cluster: OwnCluster,
    pub options: &'a Options,
    /// Multiplies the sizes of the options.
    pub factor: u32,
}

impl DataSet<'_> {
    pub fn fill(&self) -> Result<()> {
        load::block_on(load::make_bucket(&Service::of(&self.cluster)?, NAME))?;
        self.requests(Method::PUT, self.stored(self.options.keys), FILLING_CONNECTIONS)?;

        self.cluster.ika(&["fs", "volume", "create", NAME])?;
        self.mounted(|directory| {
            fs::create_dir(directory)?;
            for_each_file(directory, &self.stored(self.options.files), fs::File::create_new)
        })?;

        let size = format!("{}M", self.options.image_mib * self.factor);
        self.cluster.ika(&["osd", "pool", "create", "rbd", "32"])?;
        self.cluster.ika(&["image", "pool", "init", "rbd"])?;
        self.cluster.ika(&["image", "create", IMAGE, "--size", &size])?;
        self.image(&["--io-type=write", "--io-size=1M", "--io-total", &size]).map(drop)
    }

    /// Operations per second of each workload.
    pub fn measure(&self, round: u32) -> Result<Values> {
        let Options { keys, files, image_mib, .. } = *self.options;
        // Files come first: mounting waits for the MDS, whose journal replay would disturb the other workloads.
        let (stored, new) = self.sample(files, round);
        let mut rates = self.mounted(|directory| {
            fs::metadata(directory)?;
            Ok(vec![
                (format!("File: stat ({files} files)"), for_each_file(directory, &stored, fs::metadata)?),
                (format!("File: create ({files} files)"), for_each_file(directory, &new, fs::File::create_new)?),
                (format!("File: unlink ({files} files)"), for_each_file(directory, &new, fs::remove_file)?),
            ])
        })?;
        let (stored, new) = self.sample(keys, round);
        for (method, numbers) in [(Method::GET, stored), (Method::PUT, new.clone()), (Method::DELETE, new)] {
            rates.push((format!("S3: 4 KiB {method} ({keys} keys)"), self.requests(method, numbers, CONNECTIONS)?));
        }
        let total = format!("{}M", image_mib / ONE_IN);
        for way in ["read", "write"] {
            let rate = self.image(&["--io-type", way, "--io-pattern=rand", "--io-threads=32", "--io-total", &total])?;
            rates.push((format!("Block: 4 KiB {way} ({image_mib} MiB)"), rate));
        }
        Ok(rates)
    }

    fn stored(&self, base: u32) -> Vec<usize> {
        (0..).step_by(2).take((base * self.factor) as usize).collect()
    }

    /// `base` distinct stored numbers and some unused numbers, both in random order.
    fn sample(&self, base: u32, round: u32) -> (Vec<usize>, Vec<usize>) {
        let mut random = SeededRandom::new(Seed(round.into()));
        let mut stored = self.stored(base);
        stored.sort_by_cached_key(|_| random.draw());
        let new = stored.iter().rev().take((base / ONE_IN) as usize).map(|number| number + 1).collect();
        stored.truncate(base as usize);
        (stored, new)
    }

    fn requests(&self, method: Method, numbers: Vec<usize>, in_flight: usize) -> Result<f64> {
        let (keys, order) = (numbers.len(), Order::Listed(RefCell::new(numbers)));
        let (bucket, prefix) = (NAME.to_owned(), String::new());
        let load = Load { method, bucket, prefix, keys, bytes: 4 << 10, in_flight, order, end: End::AfterAll };
        Ok(load::block_on(load::run(&Service::of(&self.cluster)?, load))?.per_second)
    }

    fn image(&self, options: &[&str]) -> Result<f64> {
        number_at(&self.cluster.ika_json(&[&["image", "bench", IMAGE], options].concat())?, "/ops_per_second")
    }

    /// Passes the path of the measured directory on a new mount.
    fn mounted<T>(&self, work: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
        let mount_point = self.cluster.folder().join("mnt");
        fs::create_dir_all(&mount_point)?;
        self.cluster.ika(&["mount", NAME, &mount_point.to_string_lossy()])?;
        let result = work(&mount_point.join("files"));
        output_of(Command::new("umount").arg(&mount_point))?;
        result
    }
}

/// Operations per second. The time includes an fsync of the directory, which waits for buffered metadata.
fn for_each_file<T>(directory: &Path, numbers: &[usize], work: fn(PathBuf) -> io::Result<T>) -> Result<f64> {
    let begun = boot_clock_now();
    for name in numbers {
        work(directory.join(format!("{name:08}"))).with_context(|| format!("access file {name:08}"))?;
    }
    fs::File::open(directory)?.sync_all()?;
    Ok(number(numbers.len() as u64) / boot_clock_now().since(begun).as_secs_f64())
}
