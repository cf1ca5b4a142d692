//! `ika-bench images` and `ika-bench s3`: the workloads of one service, on three OSDs and without root.

use anyhow::Result;
use telemetry::ProcessStatistics;

use super::{
    measure_group,
    system::System,
    workloads::{self, BLOCK_WORKLOADS, BUCKET, S3_WORKLOADS},
};
use crate::{
    ceph_cluster::{self, CephCluster, RBD},
    comparison::Row,
    fio::FIO,
    options::Options,
    own_cluster::{DEVICES_DEFAULT, OwnCluster, Transport},
    program::check_installed,
    s3::{Service, load},
};

pub(crate) fn images(options: &Options) -> Result<Vec<Row>> {
    let selected = workloads::require(BLOCK_WORKLOADS, &options.only)?;
    let peers = ceph_cluster::PROGRAMS.into_iter().chain([RBD]);
    peers.filter(|_| options.compare).chain([FIO]).try_for_each(check_installed)?;
    let cluster = OwnCluster::start(Transport::Tcp)?;
    if options.compare {
        cluster.write_devices_once()?;
    }
    let mut systems = vec![System::own(&cluster)?];
    if options.compare {
        systems.push(System::ceph(CephCluster::create(&cluster.folder().join("ceph"), DEVICES_DEFAULT)?)?);
    }
    systems.iter().try_for_each(System::create_replicated_image)?;
    let rows = measure_group(&selected, &systems, None, options)?;
    drop(systems);
    cluster.end().map(|()| rows)
}

pub(crate) fn s3(options: &Options) -> Result<Vec<Row>> {
    let selected = workloads::require(S3_WORKLOADS, &options.only)?;
    let peer = options.compare.then(Service::peer).transpose()?;
    let targets: Vec<_> = peer.iter().map(|peer| (peer.name.as_str(), None)).collect();
    let mut rows: Vec<Row> = selected.iter().map(|(goal, _)| Row::new(goal.name, &targets)).collect();
    let cluster = OwnCluster::start(Transport::Tcp)?;
    let own = Service::of(&cluster)?;
    let mut services: Vec<&Service> = [&own].into_iter().chain(&peer).collect();
    services.iter().try_for_each(|service| load::block_on(load::make_bucket(service, BUCKET)))?;
    for _ in 0..options.rounds {
        workloads::measure_s3_round(&selected, &mut rows, &mut services, options.seconds)?;
        // The gateway would keep the overwritten data for minutes.
        cluster.ika(&["s3", "gc"])?;
    }
    let gateway = ProcessStatistics::of_process(cluster.processes("s3.")?[0])?;
    println!("Peak memory of the gateway: {} MiB.\n", gateway.resident_bytes_peak >> 20);
    cluster.end().map(|()| rows)
}
