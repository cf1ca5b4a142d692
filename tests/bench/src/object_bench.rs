//! What `ika object bench` finds: whole objects of one size written under new names, or read at random.

use anyhow::Result;

use crate::{
    figures::{Figure, Figures, number_at},
    own_cluster::{DEVICES_DEFAULT, OwnCluster},
};

/// Bytes after which a write ends before its time: half a device, however fast it is.
pub(crate) const WRITTEN_BYTES_MAX: u64 = (DEVICES_DEFAULT.gib as u64) << 29;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Way {
    Write,
    /// Of the objects that the write before has left, in any order.
    Read,
}

/// What is kept in flight at a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Blocks {
    /// Of each object.
    pub bytes: u64,
    pub in_flight: u32,
    pub way: Way,
}

impl Blocks {
    /// Objects that one measurement makes at most.
    pub fn objects_max(self) -> u64 {
        WRITTEN_BYTES_MAX / self.bytes
    }
}

/// What the client's program says.
pub(crate) struct Report {
    pub operations: f64,
    pub figures: Figures,
}

/// Keeps the load up for so many seconds. Objects stay until `ika object cleanup`.
pub(crate) fn object_bench(cluster: &OwnCluster, pool: &str, blocks: Blocks, seconds: u32) -> Result<Report> {
    let (seconds, in_flight, bytes) = (seconds.to_string(), blocks.in_flight.to_string(), blocks.bytes.to_string());
    let most = blocks.objects_max().to_string();
    let mode: &[&str] =
        if blocks.way == Way::Write { &["write", "--no-cleanup", "--max-objects", &most] } else { &["rand"] };
    let words = ["object", "-p", pool, "bench", &seconds, "-t", &in_flight, "-b", &bytes];
    let report = cluster.ika_json(&[&words[..], mode].concat())?;
    let figures = Figures::default().with(Figure::Rate, number_at(&report, "/ops_per_second")?);
    let figures = figures.with_latencies(&report["latency_ms"], 1.0)?;
    Ok(Report { operations: number_at(&report, "/ops")?.max(1.0), figures })
}
