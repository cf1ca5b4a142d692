//! Creates a cluster, in the same way for `ika up`, `ika server` and `ika init` (decision 0411).
//!
//! Every step can be repeated. The last one records in `ika.toml` that the cluster exists.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use client::{Cluster, PasswordHash};
use replies::auth::KeyStatus;
use telemetry::{admin::ask, clock::boot_clock_now};

use super::monitors::{create_monitor, start_members};
use crate::{
    cluster::{records::FORMAT_VERSION, redundancy::fit_new_cluster},
    daemons::{
        keys::{enroll_host, has_key, issue_key},
        launch::{Launcher, READY_TIMEOUT},
        osds::is_created,
    },
    directory::{
        folder::{ADMIN_KEYRING, Folder},
        mode::Keys,
        plan::{Daemon, Role, daemons, is_monitor_created},
    },
    system::{
        files::write_private,
        monitor_commands::{REPLY_TIMEOUT, command, connect, query},
    },
};

/// `ika mon create` gives the first monitor of a cluster this name.
pub(crate) const FIRST_MONITOR: &str = "a";

/// Creates and starts the first monitor, and configures a cluster that begins with `osds` OSDs. The daemons that the
/// directory records get their keys. Returns a connection as `client.admin`.
pub(super) async fn bootstrap(folder: &mut Folder, launcher: &mut Launcher<'_>, osds: u32) -> Result<Cluster> {
    let first = Daemon::new(Role::Mon, folder.monitors().next().context("this host has no monitor")?.0);
    if !folder.path().join(ADMIN_KEYRING).exists() {
        write_private(folder.path(), ADMIN_KEYRING, folder.config().admin_keyring()?.as_ref())?;
    }
    if !is_monitor_created(folder, &first) {
        // A new monitor would have none of the pools, and the OSDs would then delete their data. Only the first OSDs of
        // `ika up` have ids before there is a monitor.
        let is_new = |osd| folder.added_osd(osd).is_none() && folder.managed().is_none() && !is_created(folder, osd);
        ensure!(
            folder.osds().into_iter().all(is_new),
            "{} is missing; `ika mon rebuild` recreates it from the OSDs",
            first.name
        );
        create_monitor(folder, launcher, &first, true).await.with_context(|| first.name.clone())?;
    }
    start_members(folder, launcher).await?;
    wait_for_first_map(folder, &first).await;
    let admin = connect(&folder.config(), READY_TIMEOUT).await.context("connect to the monitors")?;
    if folder.keys() == Keys::PerDaemon {
        secure_cluster(folder, &admin).await?;
    }
    fit_new_cluster(folder, &admin, osds).await?;
    provide_dashboard_password(folder, &admin).await?;
    if folder.managed().is_some() {
        admin.record(client::records::MANAGED_CLUSTER).set_text(FORMAT_VERSION).await?;
        enroll_host(folder, &admin).await?;
    }
    folder.set_founded().map(|()| admin)
}

/// Gives this host's daemons their keys, encrypts the data sessions, and restricts the cluster key to monitors.
async fn secure_cluster(folder: &Folder, admin: &Cluster) -> Result<()> {
    for daemon in daemons(folder) {
        issue_key(folder, admin, &daemon).await?;
    }
    // S3 keys are stored as objects, so they would otherwise cross the network in clear.
    for name in ["ms_service_mode", "ms_cluster_mode"] {
        command(admin, "config set", &[("who", "global"), ("name", name), ("value", "secure")]).await?;
    }
    // Last, because it tells `complete_keys` that nothing is missing. The map of a converted cluster may still list its
    // former manager, which has no key.
    command(admin, "auth require-daemon-keys", &[("force", "true")]).await.map(drop)
}

/// Gives keys to the daemons that lack one: those that are new, and those whose key the monitors have lost in a rebuild
/// or removed in a purge. On a managed host, the agent does this for new daemons.
pub(super) async fn complete_keys(folder: &Folder, launcher: &mut Launcher<'_>, admin: &Cluster) -> Result<()> {
    if folder.keys() == Keys::Shared {
        return Ok(());
    }
    let status: KeyStatus = query(admin, "auth status", &[]).await?;
    if !status.daemon_keys_required {
        return secure_cluster(folder, admin).await;
    }
    let map = admin.map();
    for daemon in daemons(folder).into_iter().filter(|daemon| daemon.role != Role::Mon) {
        let is_purged = daemon.osd_id().is_some_and(|osd| is_created(folder, osd) && !map.osds.contains_key(&osd));
        let lacks_key = is_purged || status.without_key.contains(&daemon.name) || !has_key(folder, &daemon)?;
        if lacks_key && let Err(error) = issue_key(folder, admin, &daemon).await {
            launcher.fail(&daemon.name, error);
        }
    }
    Ok(())
}

/// A new monitor refuses clients until it has committed its first map, and a refused client warns and backs off. This
/// only saves time, so it ends at any error, which the connection then reports.
async fn wait_for_first_map(folder: &Folder, monitor: &Daemon) {
    let socket = folder.socket_path(&monitor.name);
    let (deadline, mut poll) = (boot_clock_now() + REPLY_TIMEOUT, tokio::time::interval(Duration::from_millis(10)));
    while boot_clock_now() < deadline && ask(&socket, "status").is_ok_and(|status| status["newest_map"] == 0) {
        poll.tick().await;
    }
}

/// Gives a dashboard without a password a random one, which is saved before it takes effect.
pub(crate) async fn provide_dashboard_password(folder: &Folder, cluster: &Cluster) -> Result<()> {
    if folder.topology().dashboard.is_none()
        || cluster.dashboard_password().await.context("get the dashboard password")?.is_some()
    {
        return Ok(());
    }
    let (password, hash) = PasswordHash::generate()?;
    folder.write_dashboard_password(&password)?;
    let role = cluster.set_dashboard_user_role(client::DashboardUser::DEFAULT_NAME, client::DashboardRole::Admin);
    role.await.context("set the role of the dashboard user")?;
    cluster.set_dashboard_password(&hash).await.context("set the dashboard password")
}
