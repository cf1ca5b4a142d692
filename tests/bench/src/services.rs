//! `ika-bench services`: erasure coding, block images, files and S3 on one cluster, and S3 on a single server, beside Ceph 20
//! and MinIO.
//!
//! The systems take turns in every round, and ratios are computed within a round.

mod files;
mod minio;
mod server;
pub(crate) mod subsets;
mod system;
mod workloads;

use anyhow::{Context, Result};
use clap::Args;

use crate::{
    ceph_cluster::{self, CephCluster, RBD},
    comparison::{self, Row, Sample},
    fio::FIO,
    options,
    own_cluster::{Devices, OwnCluster, Transport},
    program::check_installed,
};
use minio::{Layout, Minio};
use system::System;
use workloads::{Kind, WORKLOADS, Workload};

/// One OSD is lost in the first measurement. The other six hold the 4+2 pools.
const DEVICES: Devices = Devices { count: 7, gib: 2 };

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    pub common: options::Options,
    #[command(flatten)]
    pub comparison: comparison::Options,
}

pub(crate) fn measure(options: &Options) -> Result<Vec<Row>> {
    let is_compared = options.common.compare;
    let peers = ceph_cluster::PROGRAMS.into_iter().chain(ceph_cluster::FILE_SYSTEM);
    let peers = peers.chain([ceph_cluster::GATEWAY, RBD, minio::PROGRAM]);
    peers.filter(|_| is_compared).chain([FIO]).try_for_each(check_installed)?;

    let cluster = OwnCluster::start_with(DEVICES, None, Transport::Tcp, &["--erasure", "4+2"])?;
    if !options.comparison.unencrypted {
        cluster.encrypt_traffic()?;
    }
    cluster.write_devices_once()?;
    let mut systems = vec![System::own(&cluster)?];
    let mut minio = None;
    if is_compared {
        let ceph = CephCluster::create(&cluster.folder().join("ceph"), DEVICES)?;
        if !options.comparison.unencrypted {
            ceph.encrypt_traffic()?;
        }
        systems.push(System::ceph(ceph)?);
        minio = Some(Minio::start(&cluster.folder().join("minio"), Layout::Erasure)?);
    }
    let mut rows = measure_clusters(&mut systems, minio.as_ref(), &options.common)?;
    drop((systems, minio));
    cluster.end()?;
    rows.extend(server::measure(&options.common)?);
    Ok(rows)
}

fn measure_clusters(systems: &mut [System<'_>], minio: Option<&Minio>, options: &options::Options) -> Result<Vec<Row>> {
    systems.iter().try_for_each(System::create_erasure_image)?;
    let mut rebuild = workloads::REBUILD.row();
    for system in systems.iter_mut() {
        eprintln!("bench: rebuilding an OSD of {}", system.name());
        rebuild.add(system.name(), Sample::new(system.rebuild()?, f64::NAN));
        system.start_services()?;
    }
    let mut rows = vec![rebuild];
    for group in WORKLOADS {
        rows.extend(measure_group(&workloads::select(group, &options.only), systems, minio, options)?);
    }
    Ok(rows)
}

fn measure_group(
    group: &[&Workload],
    systems: &[System<'_>],
    minio: Option<&Minio>,
    options: &options::Options,
) -> Result<Vec<Row>> {
    let mut rows: Vec<Row> = group.iter().map(|(goal, _)| goal.row()).collect();
    for _ in 0..options.rounds {
        for ((goal, kind), row) in group.iter().zip(&mut rows) {
            for system in systems {
                let sample = system.measure(kind, options.seconds);
                row.add(system.name(), sample.with_context(|| format!("{} on {}", goal.name, system.name()))?);
            }
            if let (Kind::S3(requests), Some(minio)) = (kind, minio) {
                row.add(minio::NAME, requests.measure(&minio.service, options.seconds)?);
            }
        }
    }
    Ok(rows)
}
