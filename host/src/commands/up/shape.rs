//! Turns the options of `ika up` into the topology of a new or existing cluster directory.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Result, bail};

use super::{PortChoice, UpOptions};
use crate::{
    daemons::osds::{is_created, unallocated_bytes},
    directory::{
        added_osds::{AddedOsd, GROWING, Medium, count_missing},
        folder::{Folder, Topology, listen_default},
        plan::least_used_host,
    },
    system::{
        port::choose_free,
        space::{check_osd_size, check_room},
    },
};

/// Validates the options and returns the topology of a new cluster.
pub(crate) fn wanted_topology(options: &UpOptions) -> Result<Topology> {
    let mons = options.mons.unwrap_or(3);
    let osds = options.osds.unwrap_or(3);
    let listen = options.listen.unwrap_or_else(listen_default);
    // No other host can join a loopback cluster, so it simulates one host per OSD.
    let hosts = options.hosts.unwrap_or(if listen.is_loopback() { osds } else { 1 });
    let osd_size_bytes = options.osd_size_bytes.unwrap_or(GROWING);
    if !(1..=7).contains(&mons) {
        bail!("invalid --mons {mons}: expected 1 to 7 monitors, preferably an odd number");
    }
    count_missing(0, osds)?;
    if !(1..=osds).contains(&hosts) {
        bail!("invalid --hosts {hosts}: expected 1 to {osds}, the number of OSDs");
    }
    options.osd_size_bytes.map_or(Ok(()), check_osd_size)?;
    let s3 = choose_address(listen, options.s3, None)?;
    let dashboard = choose_address(listen, options.dashboard, None)?;
    let nbd = choose_nbd_address(listen, options.nbd, None)?;
    Ok(Topology { mons, osds, hosts, osd_size_bytes, listen, s3, dashboard, nbd })
}

/// The address of an optional service. Without a choice, the service stays as it was.
fn choose_address(listen: IpAddr, port: Option<PortChoice>, before: Option<SocketAddr>) -> Result<Option<SocketAddr>> {
    match (port, before) {
        (Some(PortChoice::Exactly(port)), _) => Ok(Some(SocketAddr::from((listen, port)))),
        (Some(PortChoice::Any), None) => Ok(choose_free(listen, 1)?.pop()),
        (Some(PortChoice::Any) | None, _) => Ok(before),
    }
}

/// NBD has no authentication, so the server listens on loopback only. It admits every user of the host, so a cluster
/// that other hosts can reach gets one only if the operator names a port.
fn choose_nbd_address(
    listen: IpAddr,
    port: Option<PortChoice>,
    before: Option<SocketAddr>,
) -> Result<Option<SocketAddr>> {
    match listen.is_loopback() {
        true => choose_address(listen, port, before),
        false => choose_address(listen_default(), port.filter(|port| *port != PortChoice::Any), before),
    }
}

/// Applies the options to a cluster directory. Monitors and OSDs may be added, and services may change their ports.
pub(crate) fn apply_options(folder: &mut Folder, options: &UpOptions) -> Result<()> {
    let (has, count) = (folder.topology(), folder.osd_count());
    let path = folder.path().display();
    let mons = options.mons.unwrap_or(has.mons);
    if mons < has.mons {
        bail!("invalid --mons {mons}: {path} already has {} monitors, and `ika up` removes none", has.mons);
    }
    if let Some(listen) = options.listen.filter(|listen| *listen != has.listen) {
        bail!("invalid --listen {listen}: {path} listens on {}, and monitor addresses cannot change", has.listen);
    }
    let missing = options.osds.map_or(Ok(0), |wanted| count_missing(count, wanted))?;
    let more_hosts = if missing > 0 && has.listen.is_loopback() { count + missing } else { 0 };
    // The size applies to OSDs that are still to be created, as after a start that found too little space.
    let osd_size_bytes = options.osd_size_bytes.unwrap_or(has.osd_size_bytes);
    // Once monitors exist, they allocate the ids, because other hosts may have OSDs too.
    let (first, added) = if folder.is_founded() { (has.osds, missing) } else { (has.osds + missing, 0) };
    check_room(folder.path(), Medium::SizeBytes(osd_size_bytes).file_bytes().saturating_mul(added.into()))?;
    let topology = Topology {
        osds: first,
        hosts: options.hosts.unwrap_or(has.hosts.max(more_hosts)),
        osd_size_bytes,
        s3: choose_address(has.listen, options.s3, has.s3)?,
        dashboard: choose_address(has.listen, options.dashboard, has.dashboard)?,
        nbd: choose_nbd_address(has.listen, options.nbd, has.nbd)?,
        ..has.clone()
    };
    if topology != has {
        folder.set_topology(topology)?;
    }
    if mons > has.mons {
        folder.add_monitors(mons - has.mons)?;
    }
    for _ in 0..added {
        let record = AddedOsd { host: least_used_host(folder), ..AddedOsd::new(Medium::SizeBytes(osd_size_bytes))? };
        folder.add_osds(vec![record])?;
    }
    if !folder.is_founded() {
        let new = folder.osds().into_iter().filter(|osd| !is_created(folder, *osd));
        check_room(folder.path(), new.map(|osd| unallocated_bytes(folder, osd)).fold(0, u64::saturating_add))?;
    }
    Ok(())
}
