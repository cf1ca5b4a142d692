//! The workloads of `ika-bench services`, and their targets.

use std::time::Duration;

use anyhow::Result;
use hyper::Method;
use telemetry::clock::boot_clock_now;

use super::{files, minio};
use crate::{
    comparison::{Row, Sample},
    s3::{
        Service,
        load::{self, End, Load, Order},
    },
};

pub(super) const CEPH: &str = "Ceph";
pub(super) const BUCKET: &str = "bench";

/// A workload's name and unit, and the targets for ika's rate as multiples of Ceph's and MinIO's.
#[derive(Debug, Clone, Copy)]
pub(super) struct Goal {
    pub name: &'static str,
    pub ceph: Option<f64>,
    pub minio: Option<f64>,
}

impl Goal {
    pub fn row(self) -> Row {
        Row::new(self.name, &[(CEPH, self.ceph), (minio::NAME, self.minio)])
    }
}

pub(super) enum Kind {
    /// fio's `rbd` engine on an image of the pool `rbd`.
    Image {
        image: &'static str,
        job: &'static str,
    },
    /// fio's `rados` engine on objects of 4 MiB in the replicated pool `objects`.
    Objects {
        job: &'static str,
    },
    /// A function on a new FUSE mount.
    Files(files::Work),
    /// fio on one file of a new FUSE mount.
    LargeFile {
        job: &'static str,
    },
    S3(Requests),
}

/// S3 requests on 16 connections. A PUT writes each key once; a GET reads those keys at random.
pub(super) struct Requests {
    is_put: bool,
    bytes: usize,
    keys: usize,
}

impl Requests {
    pub fn measure(&self, service: &Service, seconds: u32) -> Result<Sample> {
        let (method, order, end) = if self.is_put {
            (Method::PUT, Order::in_turn(), End::AfterAll)
        } else {
            (Method::GET, Order::random(), End::At(boot_clock_now() + Duration::from_secs(seconds.into())))
        };
        let (bucket, prefix) = (BUCKET.to_owned(), format!("{}/", self.bytes));
        let load = Load { method, bucket, prefix, keys: self.keys, bytes: self.bytes, in_flight: 16, order, end };
        let figures = load::block_on(load::run(service, load))?;
        Ok(Sample { rate: figures.per_second, p99_ms: figures.p99_ms })
    }
}

const fn goal(name: &'static str, ceph: f64) -> Goal {
    Goal { name, ceph: Some(ceph), minio: None }
}

const fn untargeted(name: &'static str) -> Goal {
    Goal { name, ceph: None, minio: None }
}

const fn erasure(job: &'static str) -> Kind {
    Kind::Image { image: "erasure", job }
}

const fn replicated(job: &'static str) -> Kind {
    Kind::Image { image: "replicated", job }
}

const fn s3(name: &'static str, [ceph, minio]: [f64; 2], is_put: bool, bytes: usize, keys: usize) -> (Goal, Kind) {
    (Goal { name, ceph: Some(ceph), minio: Some(minio) }, Kind::S3(Requests { is_put, bytes, keys }))
}

const SMALL_WRITES: &str = "--rw=randwrite --bs=4k --iodepth=32";
const SMALL_READS: &str = "--rw=randread --bs=4k --iodepth=32";
pub(super) const LARGE_WRITES: &str = "--rw=write --bs=4m --iodepth=4";
const LARGE_READS: &str = "--rw=read --bs=4m --iodepth=4";

pub(super) const REBUILD: Goal = goal("EC: rebuild one OSD, MiB/s", 3.0);

/// Within a group, each workload uses what the earlier ones wrote.
pub(super) const WORKLOADS: [&[(Goal, Kind)]; 4] = [
    &[
        (goal("EC: 4 KiB overwrite, depth 32", 5.0), erasure(SMALL_WRITES)),
        (goal("EC: 4 KiB read, depth 32", 5.0), erasure(SMALL_READS)),
        (goal("EC: 4 MiB write, depth 4", 2.0), erasure(LARGE_WRITES)),
        (goal("EC: 4 MiB read, depth 4", 2.0), erasure(LARGE_READS)),
    ],
    &[
        (goal("Block: 4 KiB write, depth 32", 6.0), replicated(SMALL_WRITES)),
        (goal("Block: 4 KiB read, depth 32", 4.0), replicated(SMALL_READS)),
        (goal("Block: 4 KiB write, depth 1", 3.0), replicated("--rw=randwrite --bs=4k --iodepth=1")),
        (untargeted("Objects: 4 KiB write, depth 32"), Kind::Objects { job: SMALL_WRITES }),
    ],
    &[
        (goal("File: create, 4 KiB", 5.0), Kind::Files(files::create)),
        (goal("File: stat", 5.0), Kind::Files(files::stat)),
        (goal("File: unlink", 5.0), Kind::Files(files::unlink)),
        (goal("File: untar, entries", 5.0), Kind::Files(files::untar)),
        (goal("File: sequential write, 1 MiB", 1.5), Kind::LargeFile { job: "--rw=write --end_fsync=1" }),
        (goal("File: sequential read, 1 MiB", 1.5), Kind::LargeFile { job: "--rw=read" }),
    ],
    S3_WORKLOADS,
];

pub(super) const S3_WORKLOADS: &[(Goal, Kind)] = &[
    s3("S3: 4 KiB PUT", [10.0, 3.0], true, 4 << 10, 1500),
    s3("S3: 4 KiB GET", [6.0, 3.0], false, 4 << 10, 1500),
    // ika stores objects of up to 4 KiB in the bucket's index. These take the path of larger ones.
    (untargeted("S3: 16 KiB PUT"), Kind::S3(Requests { is_put: true, bytes: 16 << 10, keys: 500 })),
    (untargeted("S3: 16 KiB GET"), Kind::S3(Requests { is_put: false, bytes: 16 << 10, keys: 500 })),
    s3("S3: 4 MiB PUT", [2.0, 1.5], true, 4 << 20, 96),
    s3("S3: 4 MiB GET", [2.0, 1.0], false, 4 << 20, 96),
];
