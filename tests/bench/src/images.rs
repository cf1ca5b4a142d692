//! Block images under fio's `rbd` engine. The same fio runs on our librbd and, with `--compare`, on Ceph's.

use std::path::Path;

use anyhow::Result;
use serde_json::Value;

use crate::{
    ceph_cluster::{self, CephCluster, RBD},
    device_writes::{SETTLING_MAX, settle},
    figures::{number_at, spread_cells},
    fio::{FIO, Fio},
    options::Options,
    own_cluster::{DEVICES_DEFAULT, OwnCluster, Transport},
    processor_time,
    program::check_installed,
};

const PG_NUM: u64 = 32;
const IMAGE_SIZE: &str = "1G";
/// Each with its name, fio's pattern, the block size and the queue depth.
const WORKLOADS: [(&str, &str, &str, u32); 6] = [
    ("4 KiB random writes, depth 1", "randwrite", "4k", 1),
    ("4 KiB random writes, depth 32", "randwrite", "4k", 32),
    ("4 KiB random reads, depth 1", "randread", "4k", 1),
    ("4 KiB random reads, depth 32", "randread", "4k", 32),
    ("4 MiB sequential writes, depth 4", "write", "4m", 4),
    ("4 MiB sequential reads, depth 4", "read", "4m", 4),
];

/// A cluster with the image `rbd/disk`.
struct System {
    name: &'static str,
    fio: Fio,
    daemons: Vec<u32>,
    osds: Vec<u32>,
}

impl System {
    fn own(cluster: &OwnCluster) -> Result<Self> {
        let pg_num = PG_NUM.to_string();
        cluster.ika(&["osd", "pool", "create", "rbd", &pg_num])?;
        cluster.ika(&["image", "pool", "init", "rbd"])?;
        cluster.ika(&["image", "create", "rbd/disk", "--size", IMAGE_SIZE])?;
        let (daemons, osds) = (cluster.processes("")?, cluster.processes("osd.")?);
        Ok(Self { name: "ika", fio: Fio::own(cluster)?, daemons, osds })
    }

    fn ceph(cluster: &CephCluster, directory: &Path) -> Result<Self> {
        cluster.run(&format!("ceph osd pool create rbd {PG_NUM} {PG_NUM}"))?;
        cluster.run("rbd pool init rbd")?;
        cluster.wait_healthy(PG_NUM)?;
        cluster.run(&format!("rbd create rbd/disk --size {IMAGE_SIZE}"))?;
        // With its cache, Ceph acknowledges writes that are not durable.
        cluster.run("rbd config image set rbd/disk rbd_cache false")?;
        let (daemons, osds) = (cluster.processes(""), cluster.processes("osd."));
        Ok(Self { name: "Ceph", fio: Fio::ceph(directory), daemons, osds })
    }

    /// Runs a job, and waits for the work that the OSDs defer.
    fn fio(&self, job: &str) -> Result<Value> {
        let report = self.fio.run(&format!("--ioengine=rbd --pool=rbd --rbdname=disk {job}"))?;
        settle(&self.osds, SETTLING_MAX)?;
        Ok(report)
    }

    /// IOPS, MiB/s, the mean and the 99th percentile of the latency in ms, and fio's and the daemons' CPU µs per request.
    fn measure(&self, (_, pattern, size, depth): (&str, &str, &str, u32), seconds: u32) -> Result<[f64; 6]> {
        let cpu = || anyhow::Ok([processor_time::of_children()?, processor_time::of_processes(&self.daemons)?]);
        let job =
            format!("--rw={pattern} --bs={size} --iodepth={depth} --time_based --runtime={seconds} --randrepeat=0");
        let (before, report, after) = (cpu()?, self.fio(&job)?, cpu()?);
        let direction = if pattern.ends_with("read") { "read" } else { "write" };
        let number = |path: &str| number_at(&report, &format!("/jobs/0/{direction}/{path}"));
        let requests = number("total_ios")?;
        let [client, daemons] =
            [0, 1].map(|side| after[side].saturating_sub(before[side]).as_secs_f64() * 1e6 / requests);
        let latencies = [number("lat_ns/mean")? / 1e6, number("clat_ns/percentile/99.000000")? / 1e6];
        Ok([number("iops")?, number("bw")? / 1024.0, latencies[0], latencies[1], client, daemons])
    }
}

/// Prints one table. The systems take turns in every round.
pub(crate) fn run(options: &Options) -> Result<()> {
    let compared = ceph_cluster::PROGRAMS.into_iter().chain([RBD]).filter(|_| options.compare);
    compared.chain([FIO]).try_for_each(check_installed)?;
    let cluster = OwnCluster::start(Transport::Tcp)?;
    let (directory, mut ceph) = (cluster.folder().join("ceph"), None);
    if options.compare {
        eprintln!("bench: prewriting the device files of both clusters");
        cluster.write_devices_once()?;
        ceph.insert(CephCluster::create(&directory, DEVICES_DEFAULT)?).start()?;
    }
    let mut systems = vec![System::own(&cluster)?];
    systems.extend(ceph.as_ref().map(|ceph| System::ceph(ceph, &directory)).transpose()?);
    for system in &systems {
        eprintln!("bench: filling the image on {}", system.name);
        system.fio("--rw=write --bs=4m --iodepth=4")?;
    }

    println!("| Workload | System | IOPS | MiB/s | Mean ms | p99 ms | Client CPU µs/op | Cluster CPU µs/op |");
    println!("|{}", " --- |".repeat(8));
    for workload in WORKLOADS.into_iter().filter(|(name, ..)| name.contains(&options.only)) {
        let mut results = vec![Vec::new(); systems.len()];
        for _ in 0..options.rounds {
            for (system, rounds) in systems.iter().zip(&mut results) {
                cluster.settle()?;
                rounds.push(system.measure(workload, options.seconds)?);
            }
        }
        for (system, rounds) in systems.iter().zip(results) {
            println!("| {} | {} | {} |", workload.0, system.name, spread_cells(&rounds));
        }
    }
    drop(ceph);
    cluster.end()
}
