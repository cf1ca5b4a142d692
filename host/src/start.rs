//! `ika up`: creates what is missing, starts what is not running, and waits until the cluster serves.

use std::{fs, net::IpAddr, path::PathBuf, time::Duration};

use anyhow::{Context, Result, bail};
use client::{Cluster, PasswordHash};

use crate::{
    ErasureCode, Folder, Report,
    devices::Survey,
    history::wait_for_boots,
    launch::{Launcher, READY_TIMEOUT},
    monitor_commands::{REPLY_TIMEOUT, command, connect},
    osds::{locate_all, report_missing, start_existing, start_new},
    ownership::check_address_unserved,
    plan::{Daemon, Role, create_mon_arguments, daemons},
    ready::{health_warnings, provide_pool, wait_for_health, wait_for_manager},
    redundancy,
    shape::{apply_options, wanted_topology},
};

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

/// The result of a start, which may be partial: see [`Report::check`]. Dropping it releases the directory's lock and
/// stops nothing.
#[derive(Debug)]
#[must_use = "the report may contain failures"]
pub struct Launched {
    /// The cluster directory.
    pub folder: Folder,
    /// What started and what failed.
    pub report: Report,
    /// The cluster's health checks at the end of the start.
    pub warnings: Vec<String>,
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
    if let Some(host) = folder.joined_as() {
        let data = options.data.display();
        match folder.managed() {
            Some(managed) if !managed.systemd => {
                bail!("{data} belongs to the managed host {host}; run it with `ika server {data}`")
            }
            _ => bail!("{data} belongs to host {host}, which joined a cluster; start it with `ika join`"),
        }
    }
    if crate::running_daemons(folder.path()).is_empty() {
        for (_, address) in folder.monitors() {
            check_address_unserved(&folder, address).await?;
        }
    }
    apply_options(&mut folder, options)?;
    if let Some(count) = more.mds.or(folder.mds_count()).or(more.mds_default) {
        folder.set_mds_count(count)?;
    }
    let mut launcher = Launcher::new(&options.program, &mut progress);
    create_mons(&mut launcher, &mut folder).await?;
    let joining = joining_mons(&folder);
    launcher.start(&folder, READY_TIMEOUT, |daemon| daemon.role == Role::Mon && !joining.contains(daemon)).await;
    // Without a majority here, a quorum is possible only with monitors on other hosts.
    let has_majority = launcher.report.started.len() + launcher.report.running.len() > launcher.report.failed.len();
    let timeout = if has_majority { READY_TIMEOUT } else { REPLY_TIMEOUT };
    let locations = locate_all(&folder, &mut Survey::new(&options.program), &[]).await?;
    start_existing(&mut launcher, &mut folder, &locations).await;

    let cluster = match connect(&folder.config(), timeout).await {
        Ok(cluster) => cluster,
        Err(error) => {
            report_missing(&mut launcher, &mut folder, &locations, None).await?;
            launcher.fail("monitors", format!("{error}; the manager and the services were not started"));
            return Ok(Launched { report: launcher.report, folder, warnings: Vec::new() });
        }
    };
    report_missing(&mut launcher, &mut folder, &locations, Some(&cluster.map())).await?;
    let warnings =
        complete(&mut launcher, &mut folder, &cluster, &joining, options, code).await.unwrap_or_else(|error| {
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
    joining: &[Daemon],
    options: &UpOptions,
    code: Option<ErasureCode>,
) -> Result<Vec<String>> {
    // A new monitor becomes ready only after the quorum has admitted it.
    for (name, address) in folder.monitors() {
        if let Some(mon) = joining.iter().find(|mon| mon.id == name)
            && let Err(error) = command(cluster, "mon add", &[("name", name), ("addr", &address.to_string())]).await
        {
            launcher.fail(&mon.name, error);
        }
    }
    launcher.start(folder, READY_TIMEOUT, |daemon| daemon.role == Role::Mgr || joining.contains(daemon)).await;
    if cluster.map().monitors.len() == 1 {
        wait_for_boots(launcher, folder, cluster).await?;
    }
    start_new(launcher, folder, cluster).await?;
    wait_for_manager(launcher, folder, cluster).await?;
    redundancy::fit_new_cluster(folder, cluster).await?;
    if folder.topology().dashboard.is_some() {
        provide_dashboard_password(folder, cluster).await?;
    }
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

/// Gives a dashboard without a password a random one, which is saved before it takes effect.
pub(crate) async fn provide_dashboard_password(folder: &Folder, cluster: &Cluster) -> Result<()> {
    if cluster.dashboard_password().await.context("get the dashboard password")?.is_some() {
        return Ok(());
    }
    let password = client::generate_password()?;
    folder.write_dashboard_password(&password)?;
    let hash = PasswordHash::of(&password)?;
    let role = cluster.set_dashboard_user_role(client::DashboardUser::DEFAULT_NAME, client::DashboardRole::Admin);
    role.await.context("set the role of the dashboard user")?;
    cluster.set_dashboard_password(&hash).await.context("set the dashboard password")
}

fn mons(folder: &Folder) -> impl Iterator<Item = Daemon> + use<> {
    daemons(folder).into_iter().filter(|daemon| daemon.role == Role::Mon)
}

/// Monitors that have not joined the quorum yet. A monitor whose identity file is unreadable reports that when it starts.
fn joining_mons(folder: &Folder) -> Vec<Daemon> {
    let is_joining = |mon: &Daemon| {
        let bytes = fs::read(folder.data_path(&mon.name).join("monitor.json")).unwrap_or_default();
        serde_json::from_slice::<serde_json::Value>(&bytes).is_ok_and(|identity| identity["seat"].is_null())
    };
    mons(folder).filter(is_joining).collect()
}

/// Creates the monitors that have no data directory. After the bootstrap, such a monitor joins as a new member.
async fn create_mons(launcher: &mut Launcher<'_>, folder: &mut Folder) -> Result<()> {
    let all: Vec<Daemon> = mons(folder).collect();
    let exists = |mon: &Daemon| folder.data_path(&mon.name).join("monitor.json").exists();
    let missing: Vec<&Daemon> = all.iter().filter(|mon| !exists(mon)).collect();
    if folder.is_founded() && missing.len() == all.len() {
        bail!(
            "{} has lost the data directories of all its monitors; `ika mon rebuild` recreates one from the OSDs",
            folder.path().display()
        );
    }
    for mon in missing {
        let bootstraps = !folder.is_founded() && *mon == all[0];
        match launcher.create(mon, create_mon_arguments(folder, mon, bootstraps)).await {
            // The child of an interrupted start may have created the monitor in the meantime.
            Err(_) if exists(mon) => {}
            Err(error) if bootstraps => return Err(error.context(mon.name.clone())),
            Err(error) => launcher.fail(&mon.name, error),
            Ok(()) => {}
        }
    }
    if folder.is_founded() { Ok(()) } else { folder.set_founded() }
}
