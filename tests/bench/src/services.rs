//! `ika-bench services`: erasure coding, block images, files and S3 on one cluster, beside Ceph 20 and MinIO.
//!
//! The systems take turns in every round, and ratios are computed within a round.

mod files;
mod minio;
mod report;
mod system;
mod workloads;

use std::{fs, path::PathBuf};

use anyhow::{Context, Result};
use clap::Args;

use crate::{
    ceph_cluster::{self, CephCluster, RBD},
    fio::FIO,
    options,
    own_cluster::{Devices, OwnCluster, Transport},
    program::check_installed,
};
use minio::Minio;
use report::{Row, Sample};
use system::System;
use workloads::{Kind, WORKLOADS};

/// One OSD is lost in the first measurement. The other six hold the 4+2 pools.
const DEVICES: Devices = Devices { count: 7, gib: 2 };

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    pub common: options::Options,
    /// Write an SVG plot of the ratios to this file
    #[arg(long, value_name = "FILE", requires = "compare")]
    plot: Option<PathBuf>,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let is_compared = options.common.compare;
    let peers = ceph_cluster::PROGRAMS.into_iter().chain(ceph_cluster::FILE_SYSTEM);
    let peers = peers.chain([ceph_cluster::GATEWAY, RBD, minio::PROGRAM]);
    peers.filter(|_| is_compared).chain([FIO]).try_for_each(check_installed)?;

    let cluster = OwnCluster::start_with(DEVICES, None, Transport::Tcp, &["--erasure", "4+2"])?;
    cluster.write_devices_once()?;
    let mut systems = vec![System::own(&cluster)?];
    let mut minio = None;
    if is_compared {
        systems.push(System::ceph(CephCluster::create(&cluster.folder().join("ceph"), DEVICES)?)?);
        minio = Some(Minio::start(&cluster.folder().join("minio"))?);
    }
    let rows = measure(&mut systems, minio.as_ref(), &options.common)?;
    drop((systems, minio));
    cluster.end()?;

    print!("{}", report::table(&rows));
    match &options.plot {
        Some(path) => fs::write(path, report::plot(&rows)).with_context(|| format!("write {}", path.display())),
        None => Ok(()),
    }
}

fn measure(systems: &mut [System<'_>], minio: Option<&Minio>, options: &options::Options) -> Result<Vec<Row>> {
    let mut rebuild = Row::new(workloads::REBUILD);
    for (system, samples) in systems.iter_mut().zip(&mut rebuild.samples) {
        eprintln!("bench: rebuilding an OSD of {}", system.name());
        samples.push(Sample { rate: system.rebuild()?, p99_ms: f64::NAN });
        system.start_services()?;
    }
    let mut rows = vec![rebuild];
    for group in WORKLOADS.into_iter().filter(|group| group.iter().any(|(goal, _)| goal.name.contains(&options.only))) {
        let mut results: Vec<Row> = group.iter().map(|(goal, _)| Row::new(*goal)).collect();
        for _ in 0..options.rounds {
            for ((goal, kind), row) in group.iter().zip(&mut results) {
                for (system, samples) in systems.iter().zip(&mut row.samples) {
                    let sample = system.measure(kind, options.seconds);
                    let sample = sample.with_context(|| format!("{} on {}", goal.name, system.name()))?;
                    eprintln!("bench: {}: {}: {:.0}", goal.name, system.name(), sample.rate);
                    samples.push(sample);
                }
                if let (Kind::S3(requests), Some(minio)) = (kind, minio) {
                    row.samples[report::MINIO].push(requests.measure(&minio.service, options.seconds)?);
                }
            }
        }
        rows.extend(results);
    }
    Ok(rows)
}
