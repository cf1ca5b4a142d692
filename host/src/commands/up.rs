//! `ika up`: creates what is missing, starts what is not running, and waits until the cluster serves.
//!
//! The host is set up like any other, but runs no agent (decision 0411). This command does once what an agent repeats.

mod erasure;
mod shape;

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, time::Duration};

use anyhow::{Result, bail};
use client::Cluster;

use crate::{
    cluster::redundancy,
    daemons::{
        history::wait_for_boots,
        launch::{Launched, Launcher, READY_TIMEOUT},
        osds::{locate_all, report_missing, start_existing, start_new},
        ready::{health_warnings, provide_pool, wait_for_health, wait_for_manager},
        stop::running_daemons,
    },
    directory::{folder::Folder, mode::Mode, ownership::check_address_unserved, plan::Role},
    startup::{
        bootstrap::{bootstrap, complete_keys, provide_dashboard_password},
        monitors::{admit_monitors, create_missing_monitors, start_monitors},
    },
    system::{
        devices::Survey,
        monitor_commands::{REPLY_TIMEOUT, connect},
    },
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
    let (mut folder, _) = Folder::open_or_make(&options.data, &wanted_topology(options)?)?;
    let data = options.data.display();
    match folder.mode() {
        Mode::Simulated(_) => {}
        Mode::Managed { host, settings, .. } if !settings.systemd => {
            bail!("{data} belongs to the managed host {host}; run it with `ika server {data}`")
        }
        Mode::Joined { host, .. } | Mode::Managed { host, .. } => {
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
    let mut admin = None;
    if !folder.is_founded() {
        let osds = folder.osd_count();
        match bootstrap(&mut folder, &mut launcher, osds).await {
            Ok(cluster) => admin = Some(cluster),
            Err(error) => {
                if launcher.report.failed.is_empty() {
                    launcher.fail("cluster", error);
                }
                return Ok(Launched { report: launcher.report, folder, warnings: Vec::new() });
            }
        }
    }
    create_missing_monitors(&folder, &mut launcher).await?;
    if admin.is_none() {
        start_monitors(&folder, &mut launcher).await?;
    }
    // Without a majority here, a quorum is possible only with monitors on other hosts.
    let has_majority = launcher.report.started.len() + launcher.report.running.len() > launcher.report.failed.len();
    let timeout = if has_majority { READY_TIMEOUT } else { REPLY_TIMEOUT };
    let locations = locate_all(&folder, &mut Survey::new(&options.program), &[]).await?;
    start_existing(&mut launcher, &mut folder, &locations).await;

    let connected = match admin {
        Some(cluster) => Ok(cluster),
        None => connect(&folder.config(), timeout).await,
    };
    let cluster = match connected {
        Ok(cluster) => cluster,
        Err(error) => {
            report_missing(&mut launcher, &mut folder, &locations, None).await?;
            launcher.fail("monitors", format!("{error}; the manager and the services were not started"));
            return Ok(Launched { report: launcher.report, folder, warnings: Vec::new() });
        }
    };
    report_missing(&mut launcher, &mut folder, &locations, Some(&cluster.map())).await?;
    let warnings = complete(&mut launcher, &mut folder, &cluster, options, code).await.unwrap_or_else(|error| {
        launcher.fail("cluster", error);
        Vec::new()
    });
    Ok(Launched { report: launcher.report, folder, warnings })
}

/// The steps that need a quorum. Returns the remaining health warnings.
async fn complete(
    launcher: &mut Launcher<'_>,
    folder: &mut Folder,
    cluster: &Cluster,
    options: &UpOptions,
    code: Option<ErasureCode>,
) -> Result<Vec<String>> {
    complete_keys(folder, launcher, cluster).await?;
    admit_monitors(folder, launcher, cluster, |daemon| daemon.role == Role::Mgr).await;
    if cluster.map().monitors.len() == 1 {
        wait_for_boots(launcher, folder, cluster).await?;
    }
    start_new(launcher, folder, cluster).await?;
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
