//! Who is measured: our cluster by `ika object bench`, Debian's Ceph by `rados bench`. Both write whole objects of one size
//! under new names, and read them at random.

use std::time::Duration;

use anyhow::{Context, Result};
use telemetry::ProcessStatistics;

use super::{Load, Rung, Side};
use crate::{
    ceph_cluster::CephCluster,
    device_writes::{SETTLING_MAX, settle, written_bytes},
    figures::{Figure, Figures, number},
    object_bench::{Blocks, Report, Way, object_bench},
    own_cluster::OwnCluster,
    processor_time,
};

/// Placement groups of each pool.
const PG_NUM: u64 = 32;
/// Pools, and their sizes.
const POOLS: [(Rung, &str); 2] = [(Rung::OneCopy, "1"), (Rung::ThreeCopies, "3")];

/// The commands that create the erasure-coded pool. Ceph takes the same words.
fn erasure_commands() -> [String; 3] {
    let pool = Rung::Erasure.name();
    [
        "osd erasure-code-profile set bench k=2 m=1 plugin=isa crush-failure-domain=osd".to_owned(),
        format!("osd pool create {pool} {PG_NUM} {PG_NUM} erasure bench"),
        format!("osd pool application enable {pool} bench"),
    ]
}

/// A cluster with a pool for each number of replicas, and an erasure-coded one.
pub(crate) struct Target<'a> {
    pub side: Side,
    /// The OSDs' processes.
    pub osds: Vec<u32>,
    /// Those of all daemons.
    daemons: Vec<u32>,
    cluster: Cluster<'a>,
}

enum Cluster<'a> {
    Own(&'a OwnCluster),
    Ceph(&'a CephCluster),
}

impl<'a> Target<'a> {
    pub fn own(cluster: &'a OwnCluster) -> Result<Self> {
        for (rung, size) in POOLS {
            cluster.ika(&["osd", "pool", "create", rung.name(), &PG_NUM.to_string(), "--size", size])?;
        }
        for line in erasure_commands() {
            cluster.ika(&line.split(' ').collect::<Vec<_>>())?;
        }
        let (osds, daemons) = (cluster.processes("osd.")?, cluster.processes("")?);
        Ok(Self { side: Side::Ika, osds, daemons, cluster: Cluster::Own(cluster) })
    }

    pub fn ceph(cluster: &'a CephCluster) -> Result<Self> {
        for (rung, size) in POOLS {
            let pool = rung.name();
            cluster.run(&format!("ceph osd pool create {pool} {PG_NUM} {PG_NUM}"))?;
            cluster.run(&format!("ceph osd pool set {pool} size {size} --yes-i-really-mean-it"))?;
            cluster.run(&format!("ceph osd pool application enable {pool} bench"))?;
        }
        for line in erasure_commands() {
            cluster.run(&format!("ceph {line}"))?;
        }
        // Without it, Ceph's pool is append-only and so could not stand in for ours.
        cluster.run(&format!("ceph osd pool set {} allow_ec_overwrites true", Rung::Erasure.name()))?;
        cluster.wait_healthy(PG_NUM * Rung::OF_POOLS.len() as u64)?;
        let (osds, daemons) = (cluster.processes("osd."), cluster.processes(""));
        Ok(Self { side: Side::Ceph, osds, daemons, cluster: Cluster::Ceph(cluster) })
    }

    /// What the client sees of a load, and what it costs.
    pub fn measure(&self, load: Load, seconds: u32) -> Result<Figures> {
        self.with_costs(load, &self.daemons, || self.keep_up(load, seconds))
    }

    /// What the client sees.
    pub fn keep_up(&self, load: Load, seconds: u32) -> Result<Report> {
        match self.cluster {
            Cluster::Own(cluster) => object_bench(cluster, load.rung.name(), load.blocks, seconds),
            Cluster::Ceph(cluster) => rados_bench(cluster, load.rung.name(), load.blocks, seconds),
        }
    }

    /// Removes what a write has left in its pool.
    pub fn clean(&self, write: Load) -> Result<()> {
        match self.cluster {
            Cluster::Own(cluster) => cluster.ika(&["object", "-p", write.rung.name(), "cleanup"]),
            Cluster::Ceph(cluster) => cluster.run(&format!("rados -p {} cleanup", write.rung.name())),
        }?;
        self.settle()
    }

    /// Waits until the OSDs have written what they had put off.
    fn settle(&self) -> Result<()> {
        match self.cluster {
            Cluster::Own(cluster) => cluster.settle(),
            Cluster::Ceph(_) => settle(&self.osds, SETTLING_MAX),
        }
    }

    /// The figures of some work, with what it cost this process and its children (the client), and the OSDs and the others of these
    /// daemons until the OSDs have stopped writing.
    pub fn with_costs(&self, load: Load, daemons: &[u32], work: impl FnOnce() -> Result<Report>) -> Result<Figures> {
        let osds = &self.osds;
        let others: Vec<u32> = daemons.iter().copied().filter(|id| !osds.contains(id)).collect();
        let of_client =
            || -> Result<Duration> { Ok(processor_time::of_children()? + ProcessStatistics::own()?.cpu_time()) };
        let (osds_before, others_before) =
            (processor_time::of_processes(osds)?, processor_time::of_processes(&others)?);
        let (written_before, client_before) = (written_bytes(osds)?, of_client()?);
        let Report { operations, mut figures } = work()?;
        let each = |after: Duration, before| after.saturating_sub(before).as_secs_f64() * 1e6 / operations;
        figures = figures.with(Figure::ClientTime, each(of_client()?, client_before));
        if load.blocks.way == Way::Write {
            self.settle()?;
            let written = number(written_bytes(osds)?.saturating_sub(written_before));
            figures = figures.with(Figure::Written, written / (operations * number(load.blocks.bytes)));
        }
        let mut memory = 0;
        for id in osds {
            memory = memory.max(ProcessStatistics::of_process(*id)?.resident_bytes);
        }
        Ok(figures
            .with(Figure::OsdTime, each(processor_time::of_processes(osds)?, osds_before))
            .with(Figure::OthersTime, each(processor_time::of_processes(&others)?, others_before))
            .with(Figure::Memory, number(memory >> 20)))
    }
}

fn rados_bench(cluster: &CephCluster, pool: &str, blocks: Blocks, seconds: u32) -> Result<Report> {
    let mode = match blocks.way {
        Way::Write => format!("write -b {} --max-objects {} --no-cleanup", blocks.bytes, blocks.objects_max()),
        Way::Read => "rand".to_owned(),
    };
    rados_figures(&cluster.run(&format!("rados -p {pool} bench {seconds} {mode} -t {}", blocks.in_flight))?)
}

/// `rados bench` ends with lines like `Average IOPS:   1407`; it knows no percentiles.
fn rados_figures(text: &str) -> Result<Report> {
    let find = |label: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(label)?.trim().parse::<f64>().ok());
        value.with_context(|| format!("the output of `rados bench` has no `{label}`"))
    };
    let operations = find("Total writes made:").or_else(|_| find("Total reads made:"))?;
    let rate = operations / find("Total time run:")?;
    let figures = Figures::default().with(Figure::Rate, rate).with(Figure::Mean, find("Average Latency(s):")? * 1e3);
    Ok(Report { operations, figures })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_of_rados_bench_are_read() {
        let text = "Total time run:         10.0\nTotal writes made:      14070\nWrite size:             4096\n\
                    Average IOPS:           1407\nAverage Latency(s):     0.0227\n";
        let report = rados_figures(text).unwrap();
        assert_eq!((report.operations, report.figures.of(Figure::Rate)), (14_070.0, 1407.0));
        assert!((report.figures.of(Figure::Mean) - 22.7).abs() < 1e-9);
        assert!(report.figures.of(Figure::P99).is_nan());
        assert!(rados_figures("error connecting").is_err());
    }
}
