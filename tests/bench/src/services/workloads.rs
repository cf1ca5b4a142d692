//! The workloads of `ika-bench services`, `images` and `s3`, and their targets.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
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

pub(super) type Workload = (Goal, Kind);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    /// Writes each key once, on 16 connections.
    Put,
    /// Reads those keys at random, on 16 connections.
    Get,
    /// Lists those keys, on one connection.
    List,
}

/// S3 requests for the objects of one size.
pub(super) struct Requests {
    verb: Verb,
    bytes: usize,
    keys: usize,
}

impl Requests {
    pub fn measure(&self, service: &Service, seconds: u32) -> Result<Sample> {
        let (bucket, prefix) = (BUCKET.to_owned(), format!("{}/", self.bytes));
        let deadline = boot_clock_now() + Duration::from_secs(seconds.into());
        let (method, order, end) = match self.verb {
            Verb::Put => (Method::PUT, Order::in_turn(), End::AfterAll),
            Verb::Get => (Method::GET, Order::random(), End::At(deadline)),
            Verb::List => {
                return Ok(load::block_on(load::list(service, BUCKET, &prefix, self.keys, deadline))?.sample());
            }
        };
        let load = Load { method, bucket, prefix, keys: self.keys, bytes: self.bytes, in_flight: 16, order, end };
        Ok(load::block_on(load::run(service, load))?.sample())
    }
}

/// Adds one round on each service to the rows, which correspond to the workloads.
pub(super) fn measure_s3_round(
    workloads: &[&Workload],
    rows: &mut [Row],
    services: &mut [&Service],
    seconds: u32,
) -> Result<()> {
    // Deferred work of one system can slow the next, so the order alternates.
    services.reverse();
    for ((goal, kind), row) in workloads.iter().zip(rows) {
        let Kind::S3(requests) = kind else { continue };
        for service in &*services {
            let sample = requests.measure(service, seconds);
            row.add(&service.name, sample.with_context(|| format!("{} on {}", goal.name, service.name))?);
        }
    }
    Ok(())
}

/// The workloads of a group whose name is wanted, and those that create or remove their data.
pub(super) fn select_by(group: &'static [Workload], is_wanted: impl Fn(&str) -> bool) -> Vec<&'static Workload> {
    let needs = |user: &Kind, other: &Kind| match (user, other) {
        (Kind::S3(user), Kind::S3(other)) => other.verb == Verb::Put && other.bytes == user.bytes,
        (Kind::Files(_), Kind::Files(_)) | (Kind::LargeFile { .. }, Kind::LargeFile { .. }) => true,
        _ => false,
    };
    let is_needed = |other| group.iter().any(|(goal, user)| is_wanted(goal.name) && needs(user, other));
    group.iter().filter(|(goal, kind)| is_wanted(goal.name) || is_needed(kind)).collect()
}

/// Selects the workloads whose name contains `only`.
pub(super) fn select(group: &'static [Workload], only: &str) -> Vec<&'static Workload> {
    // The block workloads are also known by their access pattern, as in `4 KiB random writes`.
    let plain = only.replace("writes", "write").replace("reads", "read");
    let patterns = [("random", "4 KiB"), ("sequential", "4 MiB")];
    let sized =
        patterns.map(|(pattern, size)| plain.replace(&format!("{size} {pattern}"), size).replace(pattern, size));
    select_by(group, |name| {
        name.contains(only) || name.starts_with("Block") && sized.iter().any(|text| name.contains(text))
    })
}

/// Selects the workloads whose name contains `only`, and fails if there is none.
pub(super) fn require(group: &'static [Workload], only: &str) -> Result<Vec<&'static Workload>> {
    let (selected, names) = (select(group, only), group.iter().map(|(goal, _)| goal.name).collect::<Vec<_>>());
    ensure!(!selected.is_empty(), "invalid --only `{only}`: expected a part of one of {names:?}");
    Ok(selected)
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

const fn s3(name: &'static str, [ceph, minio]: [f64; 2], verb: Verb, bytes: usize, keys: usize) -> Workload {
    (Goal { name, ceph: Some(ceph), minio: Some(minio) }, Kind::S3(Requests { verb, bytes, keys }))
}

const SMALL_WRITES: &str = "--rw=randwrite --bs=4k --iodepth=32";
const SMALL_READS: &str = "--rw=randread --bs=4k --iodepth=32";
pub(super) const LARGE_WRITES: &str = "--rw=write --bs=4m --iodepth=4";
const LARGE_READS: &str = "--rw=read --bs=4m --iodepth=4";

pub(super) const REBUILD: Goal = goal("EC: rebuild one OSD, MiB/s", 3.0);

/// Within a group, each workload uses what the earlier ones wrote.
pub(super) const WORKLOADS: [&[Workload]; 5] = [
    &[
        (goal("EC: 4 KiB overwrite, depth 32", 5.0), erasure(SMALL_WRITES)),
        (goal("EC: 4 KiB read, depth 32", 5.0), erasure(SMALL_READS)),
        (goal("EC: 4 MiB write, depth 4", 2.0), erasure(LARGE_WRITES)),
        (goal("EC: 4 MiB read, depth 4", 2.0), erasure(LARGE_READS)),
    ],
    BLOCK_WORKLOADS,
    &[(untargeted("Objects: 4 KiB write, depth 32"), Kind::Objects { job: SMALL_WRITES })],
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

pub(super) const BLOCK_WORKLOADS: &[Workload] = &[
    (goal("Block: 4 KiB write, depth 32", 6.0), replicated(SMALL_WRITES)),
    (goal("Block: 4 KiB read, depth 32", 4.0), replicated(SMALL_READS)),
    (goal("Block: 4 KiB write, depth 1", 3.0), replicated("--rw=randwrite --bs=4k --iodepth=1")),
    (untargeted("Block: 4 KiB read, depth 1"), replicated("--rw=randread --bs=4k --iodepth=1")),
    (untargeted("Block: 4 MiB write, depth 4"), replicated(LARGE_WRITES)),
    (untargeted("Block: 4 MiB read, depth 4"), replicated(LARGE_READS)),
];

pub(super) const S3_WORKLOADS: &[Workload] = &[
    s3("S3: 4 KiB PUT", [10.0, 3.0], Verb::Put, 4 << 10, 1500),
    s3("S3: 4 KiB GET", [6.0, 3.0], Verb::Get, 4 << 10, 1500),
    (untargeted("S3: LIST of 1,500 keys"), Kind::S3(Requests { verb: Verb::List, bytes: 4 << 10, keys: 1500 })),
    // ika stores objects of up to 4 KiB in the bucket's index. These take the path of larger ones.
    (untargeted("S3: 16 KiB PUT"), Kind::S3(Requests { verb: Verb::Put, bytes: 16 << 10, keys: 500 })),
    (untargeted("S3: 16 KiB GET"), Kind::S3(Requests { verb: Verb::Get, bytes: 16 << 10, keys: 500 })),
    s3("S3: 4 MiB PUT", [2.0, 1.5], Verb::Put, 4 << 20, 96),
    s3("S3: 4 MiB GET", [2.0, 1.0], Verb::Get, 4 << 20, 96),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_includes_the_workloads_that_write_its_data() {
        let names = |group, only| select(group, only).iter().map(|(goal, _)| goal.name).collect::<Vec<_>>();
        assert_eq!(names(S3_WORKLOADS, "4 MiB GET"), ["S3: 4 MiB PUT", "S3: 4 MiB GET"]);
        assert_eq!(names(S3_WORKLOADS, "LIST"), ["S3: 4 KiB PUT", "S3: LIST of 1,500 keys"]);
        assert_eq!(names(BLOCK_WORKLOADS, "4 KiB random reads, depth 1"), ["Block: 4 KiB read, depth 1"]);
        assert_eq!(names(BLOCK_WORKLOADS, "sequential writes"), ["Block: 4 MiB write, depth 4"]);
        assert_eq!(names(S3_WORKLOADS, "").len(), S3_WORKLOADS.len());
        assert!(require(S3_WORKLOADS, "HEAD").is_err());
    }
}
