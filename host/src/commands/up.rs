//! `ika up`: creates what is missing, starts what is not running, and waits until the cluster serves.
//!
//! The host starts like any other, with restarts off (decision 0411). It has no planner, so this command chooses the
//! services and raises the replica count.

mod erasure;
mod shape;

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, time::Duration};

use anyhow::{Result, bail};
use client::Cluster;

use crate::{
    cluster::redundancy,
    daemons::{
        launch::{Launched, Launcher, READY_TIMEOUT},
        osds::locate_all,
        ready::{health_warnings, provide_pool, wait_for_health, wait_for_manager},
        stop::running_daemons,
    },
    directory::{
        folder::{Folder, when_unlocked},
        mode::Mode,
        ownership::check_address_unserved,
        plan::Role,
    },
    startup::{
        bootstrap::provide_dashboard_password,
        sequence::{Quorum, start_agent, start_monitors, start_osds},
    },
    system::devices::Survey,
};
pub use erasure::ErasureCode;
use shape::{apply_options, wanted_topology};

/// How long a service may take to become ready after another daemon has failed. The service may depend on that daemon,
/// and keeps trying in the background.
const DEGRADED_TIMEOUT: Duration = Duration::from_secs(30);

/// The options of `ika up`. `None` keeps the current value, or selects the default for a new cluster.
#[derive(Debug, Clone)]
pub struct UpOptions {
    /// The cluster directory.
    pub data: PathBuf,
    /// The executable that the daemons run.
    pub program: PathBuf,
    /// Number of monitors; 3 by default.
    pub mons: Option<u32>,
    /// Number of OSDs; 3 by default.
    pub osds: Option<u32>,
    /// Number of CRUSH hosts; by default one per OSD on loopback, and one otherwise.
    pub hosts: Option<u32>,
    /// Size of each new backing file. By default the files of a new cluster grow with the data.
    pub osd_size_bytes: Option<u64>,
    /// The address that daemons listen on; 127.0.0.1 by default. It cannot change later.
    pub listen: Option<IpAddr>,
    /// A pool to create if it does not exist.
    pub pool: Option<String>,
    /// The port of an S3 gateway.
    pub s3: Option<PortChoice>,
    /// The port of the manager's dashboard.
    pub dashboard: Option<PortChoice>,
    /// The loopback port of an NBD server.
    pub nbd: Option<PortChoice>,
}

/// The port of a service on the cluster's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortChoice {
    /// The previous port, or else a free one.
    Any,
    /// This port.
    Exactly(u16),
}

impl UpOptions {
    /// The default options for this directory and executable.
    pub fn new(data: impl Into<PathBuf>, program: impl Into<PathBuf>) -> Self {
        Self {
            data: data.into(),
            program: program.into(),
            mons: None,
            osds: None,
            hosts: None,
            osd_size_bytes: None,
            listen: None,
            pool: None,
            s3: None,
            dashboard: None,
            nbd: None,
        }
    }
}

/// Starts every daemon that can start. If all did and no other host has joined, it also waits until the cluster is
/// healthy. An error means that the options or the directory are unusable; other failures are in the report.
pub async fn launch(options: &UpOptions, progress: impl FnMut(&str) + Send) -> Result<Launched> {
    launch_with(options, &MoreOptions::default(), progress).await
}

/// Like [`launch`], with [`MoreOptions::erasure`].
pub async fn launch_erasure_coded(
    options: &UpOptions,
    code: ErasureCode,
    progress: impl FnMut(&str) + Send,
) -> Result<Launched> {
    launch_with(options, &MoreOptions { erasure: Some(code), ..MoreOptions::default() }, progress).await
}

/// The options of `ika up` that [`UpOptions`] lacks.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct MoreOptions {
    /// Creates [`UpOptions::pool`] and the S3 data pool with this code. A new cluster gets k + m OSDs by default.
    pub erasure: Option<ErasureCode>,
    /// The number of metadata servers, at most 26. `None` keeps the present number.
    pub mds: Option<u8>,
    /// The number of metadata servers if none was ever chosen for the directory.
    pub mds_default: Option<u8>,
    /// Extra command-line options by role or daemon name, such as `osd` or `osd.0`. The directory keeps them, and an empty
    /// list removes them.
    pub daemon_options: BTreeMap<String, Vec<String>>,
}

/// Like [`launch`], with more options.
pub async fn launch_with(
    options: &UpOptions,
    more: &MoreOptions,
    mut progress: impl FnMut(&str) + Send,
) -> Result<Launched> {
    let code = more.erasure;
    let options = &code.map_or_else(|| Ok(options.clone()), |code| code.fit(options))?;
    let topology = wanted_topology(options)?;
    let (mut folder, _) = when_unlocked(&options.data, || Folder::open_or_make(&options.data, &topology)).await?;
    let data = options.data.display();
    match folder.mode() {
        Mode::Simulated(_) => {}
        Mode::Managed { host, settings, .. } if !settings.systemd => {
            bail!("{data} belongs to the managed host {host}; run it with `ika server {data}`")
        }
        Mode::Managed { .. } => {
            bail!("systemd runs the daemons of {data}; start them with `systemctl start ika.target`")
        }
        Mode::Joined { host, .. } => {
            bail!("{data} belongs to host {host}, which joined a cluster; start it with `ika join`")
        }
    }
    if running_daemons(folder.path()).is_empty() {
        for (_, address) in folder.monitors() {
            check_address_unserved(&folder, address).await?;
        }
    }
    apply_options(&mut folder, options)?;
    if let Some(count) = more.mds.or(folder.mds_count()).or(more.mds_default) {
        folder.set_mds_count(count)?;
    }
    folder.set_options(more.daemon_options.clone())?;
    let mut launcher = Launcher::new(&options.program, &mut progress);
    let osds = folder.osd_count();
    let admin = match start_monitors(&mut folder, &mut launcher, osds).await {
        Err(error) if !folder.is_founded() => {
            if launcher.report.failed.is_empty() {
                launcher.fail("cluster", error);
            }
            return Ok(Launched { report: launcher.report, folder, warnings: Vec::new() });
        }
        admin => admin?,
    };
    let locations = locate_all(&folder, &mut Survey::new(&options.program), &[]).await?;
    let mut warnings = Vec::new();
    if let Some(cluster) = start_osds(&mut folder, &mut launcher, &locations, Quorum::Required(admin)).await? {
        match provide_services(&mut launcher, &mut folder, &cluster, options, code).await {
            Ok(remaining) => warnings = remaining,
            Err(error) => launcher.fail("cluster", error),
        }
    }
    start_agent(&folder, &mut launcher).await?;
    Ok(Launched { report: launcher.report, folder, warnings })
}

/// Provides the pools and the services that the options name. Returns the remaining health warnings.
async fn provide_services(
    launcher: &mut Launcher<'_>,
    folder: &mut Folder,
    cluster: &Cluster,
    options: &UpOptions,
    code: Option<ErasureCode>,
) -> Result<Vec<String>> {
    wait_for_manager(launcher, folder, cluster).await?;
    provide_dashboard_password(folder, cluster).await?;
    if let Some(code) = code {
        code.provide_pools(cluster, folder, options.pool.as_deref()).await?;
        if code.has_single_parity() {
            launcher.say(&format!("with {code}, writes stop while any one OSD of a placement group is down"));
        }
    }
    // Services create pools and write to them before they are ready.
    let timeout = if launcher.report.failed.is_empty() { READY_TIMEOUT } else { DEGRADED_TIMEOUT };
    // Monitors of an earlier release refuse a metadata server.
    let admits_mds = cluster.map().daemons_support(types::Release::THIRD);
    launcher
        .start(folder, timeout, |daemon| daemon.role.is_service() && (admits_mds || daemon.role != Role::Mds))
        .await;
    if let Some(pool) = &options.pool {
        provide_pool(cluster, pool).await?;
    }
    if launcher.report.failed.is_empty() {
        let is_backfilling = redundancy::raise(launcher, folder, cluster).await?;
        let own = folder.osds();
        // Other hosts may start later, or may be waiting for this one.
        if !is_backfilling && cluster.map().osds.keys().all(|osd| own.contains(osd)) {
            launcher.say("waiting for the cluster to become healthy");
            wait_for_health(folder, cluster).await?;
        }
    }
    health_warnings(cluster).await
}
