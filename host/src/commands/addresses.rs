//! Changes the address of a managed host. A change needs no quorum.
//!
//! `ika.toml` is the only file that records the change: every daemon gets its address from there when it starts.
//!
//! The change is refused on a clone of a host that still runs, provided that the host has an OSD and the monitors
//! reply. A host without a monitor cannot take an address that the map still lists for a monitor.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use anyhow::{Result, bail};
use client::Error;
use tokio::{net::TcpStream, time::timeout};

use crate::{
    daemons::{
        confinement::prepare_daemon,
        keys::connect_as_host,
        launch::{Launcher, Progress, READY_TIMEOUT},
        osds::is_in_map,
        stop::{clear_stopped, is_marked_stopped, stop_selected},
    },
    directory::{
        folder::{Folder, managed, when_unlocked},
        mode::HostState,
        plan::{Daemon, Role, daemons, fixed_address},
    },
    system::port::check_free,
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Restarts this host's daemons on another address. `monitors` replaces the known monitor addresses unless it is empty.
/// Returns the host's address and the monitors' addresses, without waiting for the daemons to reach the cluster.
pub async fn set_address(
    data: &Path,
    program: &Path,
    listen: Option<IpAddr>,
    monitors: &[SocketAddr],
    progress: Progress<'_>,
) -> Result<(IpAddr, Vec<SocketAddr>)> {
    let mut folder = when_unlocked(data, || Folder::open(data)).await?;
    if managed(&folder)?.state == HostState::Removed {
        bail!(Error::invalid("this host has been removed from its cluster"));
    }
    let listen = listen.unwrap_or(folder.topology().listen);
    check_address(&folder, listen)?;
    check_not_a_clone(&folder, listen).await?;
    let mut monitors = if monitors.is_empty() { folder.config().monitors } else { monitors.to_vec() };
    for (_, before) in folder.monitors() {
        let own = SocketAddr::new(listen, before.port());
        monitors.retain(|address| ![before, own].contains(address));
        monitors.push(own);
    }
    let mut launcher = Launcher::new(program, progress);
    launcher.say("stopping the daemons of this host");
    stop_selected(&folder, |_| true).await?;
    folder.set_addresses(listen, monitors.clone())?;
    // As at any start of the agent, `ika down` ends and `ika down --only` stays in effect.
    let was_down = is_marked_stopped(&folder, &Daemon::agent().name);
    for daemon in daemons(&folder) {
        prepare_daemon(&folder, &daemon)?;
        if was_down {
            clear_stopped(&folder, &daemon.name)?;
        }
    }
    launcher.start(&folder, READY_TIMEOUT, |daemon| daemon.role == Role::Agent).await;
    launcher.report.check().map(|()| (listen, monitors))
}

fn check_address(folder: &Folder, listen: IpAddr) -> Result<()> {
    let (before, monitors) = (folder.topology().listen, folder.config().monitors);
    if listen.is_unspecified() || listen.is_multicast() || (listen.is_loopback() && !before.is_loopback()) {
        bail!(Error::invalid(format!("invalid address {listen}: expected an address that other hosts can reach")));
    }
    if let Err(error) = std::net::TcpListener::bind((listen, 0)) {
        bail!(Error::invalid(format!("cannot listen on {listen}: {error}; add the address to an interface first")));
    }
    if listen == before {
        return Ok(());
    }
    // The agent would take that monitor for one that has been assigned to this host, and replace it.
    if folder.monitors().next().is_none() && monitors.contains(&SocketAddr::new(listen, managed(folder)?.monitor_port))
    {
        bail!(Error::invalid(format!("{listen} is the address of another host's monitor; move that host first")));
    }
    let mut fixed = daemons(folder).into_iter().filter_map(|daemon| fixed_address(folder, &daemon));
    fixed.try_for_each(|address| check_free(SocketAddr::new(listen, address.port())))
}

/// Refuses a new address while one of this host's OSDs runs on another machine. Without a quorum, nothing is checked.
pub(crate) async fn check_not_a_clone(folder: &Folder, listen: IpAddr) -> Result<()> {
    if listen == folder.topology().listen {
        return Ok(());
    }
    let Ok(cluster) = connect_as_host(folder, PROBE_TIMEOUT).await else { return Ok(()) };
    let map = cluster.map();
    let own = folder.osds().into_iter().filter(|osd| is_in_map(folder, &map, *osd));
    for (osd, address) in own.filter_map(|osd| Some((osd, map.osds.get(&osd)?.address?))) {
        let is_remote = std::net::TcpListener::bind((address.ip(), 0)).is_err();
        if is_remote && matches!(timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_))) {
            bail!(Error::invalid(format!(
                "this machine is a clone of host {}, whose osd.{osd} is running at {address}; to add it as a new host, \
                 empty {} and run `ika join` with another --host",
                folder.host_name(),
                folder.path().display()
            )));
        }
    }
    Ok(())
}
