//! The same loads at every layer from the device to the S3 gateway, alone or beside Debian's Ceph on the same disk: `./dev bench`.
//!
//! Owns: the order of the measurements. Both clusters get every load in turn, A B A B, so that a machine that is busy for a
//! while slows both; ratios are made within a round. Each cluster is loaded by its own program (`ika object bench`, `rados bench`),
//! whose processor time is the client's cost.

mod contract;
mod floor;
mod gateway;
mod load;
mod options;
mod report;
mod store;
mod target;
mod traffic;

pub(crate) use options::Options;

use anyhow::{Context, Result};

use crate::{
    ceph_cluster::CephCluster,
    figures::Figure,
    own_cluster::{DEVICES_DEFAULT, OwnCluster, Transport},
    s3::Service,
};
use contract::Contract;
use load::{Load, Rung};
use report::{Report, Side};
use target::Target;

/// Seconds of a load whose system calls are counted.
const COUNTED_SECONDS: u32 = 2;

pub(crate) fn run(options: &Options) -> Result<()> {
    let contract = options.contract.then(Contract::read).transpose()?;
    options.programs_needed().into_iter().try_for_each(crate::program::check_installed)?;
    let cluster = OwnCluster::start(options.transport())?;
    let report = measure(&cluster, options)?;
    cluster.end()?;
    print!("{}", report.tables());
    if let Some(path) = &options.json {
        std::fs::write(path, format!("{:#}\n", report.json())).with_context(|| format!("write {}", path.display()))?;
    }
    contract.map_or(Ok(()), |contract| contract.check(&report.ratios()))
}

fn measure(cluster: &OwnCluster, options: &Options) -> Result<Report> {
    let mut report = Report::default();
    store::measure(cluster, options, &mut report)?;
    let mut ceph = None;
    if options.common.compare {
        eprintln!("bench: prewriting the device files of both clusters");
        report.add_start(Side::Ika, cluster.write_devices_once()?);
        let ceph = ceph.insert(CephCluster::create(&cluster.folder().join("ceph"), DEVICES_DEFAULT)?);
        report.add_start(Side::Ceph, ceph.start()?);
    }
    let mut targets = vec![Target::own(cluster)?];
    targets.extend(ceph.as_ref().map(Target::ceph).transpose()?);
    for _ in 0..options.common.rounds {
        measure_objects(cluster, &targets, options, &mut report)?;
    }
    count_traffic(&targets, options, &mut report)?;
    // Last, so that what gateways do in the background is in no other figure.
    if !options.writes_at(&[Rung::Gateway]).is_empty() {
        let start_gateway = |ceph: &CephCluster| {
            // Otherwise the first PUT waits until this pool is created.
            ceph.run("ceph osd pool create default.rgw.buckets.data")?;
            ceph.run("ceph osd pool application enable default.rgw.buckets.data rgw")?;
            ceph.start_gateway()
        };
        let (_radosgw, theirs) = ceph.as_ref().map(start_gateway).transpose()?.unzip();
        let gateways: Vec<_> = targets.iter().zip([Service::of(cluster)?].into_iter().chain(theirs)).collect();
        gateway::measure(&gateways, options, &mut report)?;
    }
    Ok(report)
}

/// One round.
fn measure_objects(cluster: &OwnCluster, targets: &[Target<'_>], options: &Options, report: &mut Report) -> Result<()> {
    for write in options.writes_at(&Rung::OF_POOLS) {
        if write == Load::SINGLE_WRITE && options.rungs.contains(&Rung::Floor) {
            report.add(write.at(Rung::Floor), Side::Ika, floor::measure(cluster.folder())?);
        }
        for load in write.and_read() {
            for target in targets {
                let figures = target.measure(load, options.common.seconds);
                report.add(load, target.side, figures.with_context(|| format!("{load} at {}", target.side))?);
            }
        }
        targets.iter().try_for_each(|target| target.clean(write))?;
    }
    Ok(())
}

/// In a round of its own: to be counted makes every system call dearer.
fn count_traffic(targets: &[Target<'_>], options: &Options, report: &mut Report) -> Result<()> {
    if let Err(error) = traffic::check_countable() {
        eprintln!("bench: system calls and round trips are not counted: {error:#}");
        return Ok(());
    }
    for write in options.writes_at(&Rung::OF_POOLS) {
        for target in targets {
            for load in write.and_read() {
                let mut figures = traffic::count(&target.osds, load, || target.keep_up(load, COUNTED_SECONDS))?;
                // The kernel counts only what goes over TCP.
                if target.side == Side::Ika && options.transport() == Transport::LocalSockets {
                    figures = figures.with(Figure::RoundTrips, f64::NAN);
                }
                report.add(load, target.side, figures);
            }
            target.clean(write)?;
        }
    }
    Ok(())
}
