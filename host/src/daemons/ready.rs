//! Waits until a cluster serves: first by its map, then by its health.

use std::path::Path;

use anyhow::{Result, bail};
use client::Cluster;
use replies::health::Health;
use telemetry::{admin::ask, clock::boot_clock_now};

use super::{
    launch::{Launcher, READY_TIMEOUT},
    opening::Deadline,
};
use crate::{
    directory::{
        folder::Folder,
        plan::{Daemon, Role, daemons},
    },
    system::{
        monitor_commands::{command, query},
        process::{POLL_INTERVAL, RunningProcess, exit_cause},
    },
};

/// Health checks that are normal while a cluster starts. All others need an operator, so waiting does not help.
const TRANSIENT_CHECKS: [&str; 8] = [
    "MGR_DIGEST_STALE",
    "MGR_DOWN",
    "MON_DOWN",
    "OSD_DOWN",
    "OSD_HOST_DOWN",
    "PG_AVAILABILITY",
    "PG_DEGRADED",
    "SLOW_OPS",
];

/// Asks the OSD behind this admin socket whether it has booted and serves. Blocks until it replies.
pub(crate) fn is_osd_active(socket: &Path) -> types::Result<bool> {
    ask(socket, "status").map(|status| status["state"] == "active")
}

/// Waits until each running OSD of this host is up or has failed. Whether it is in is the operator's choice.
pub(crate) async fn wait_for_osds(launcher: &mut Launcher<'_>, folder: &Folder, cluster: &Cluster) -> Result<()> {
    let osds = folder.osds();
    let is_up = |daemon: &Daemon| osds.iter().any(|osd| Daemon::osd(*osd) == *daemon && cluster.map().is_up(*osd));
    wait_for_role(launcher, folder, Role::Osd, is_up).await
}

/// Waits until a manager is active, or this host's manager has failed.
pub(crate) async fn wait_for_manager(launcher: &mut Launcher<'_>, folder: &Folder, cluster: &Cluster) -> Result<()> {
    wait_for_role(launcher, folder, Role::Mgr, |_| cluster.map().managers.active.is_some()).await
}

async fn wait_for_role(
    launcher: &mut Launcher<'_>,
    folder: &Folder,
    role: Role,
    is_in_map: impl Fn(&Daemon) -> bool,
) -> Result<()> {
    let mut deadline = Deadline::after(boot_clock_now(), READY_TIMEOUT);
    let mut poll = tokio::time::interval(POLL_INTERVAL);
    for daemon in daemons(folder).into_iter().filter(|daemon| daemon.role == role) {
        let name = &daemon.name;
        if !launcher.report.started.contains(name) && !launcher.report.running.contains(name) {
            continue;
        }
        let log = folder.log_path(name);
        while !is_in_map(&daemon) {
            if RunningProcess::find(&folder.run_path(name))?.is_none() {
                launcher.fail(name, format!("exited: {}", exit_cause(&log, 0)));
                break;
            }
            if deadline.has_passed(launcher, folder) {
                launcher
                    .fail(name, format!("is running, but the monitors do not list it as up; see {}", log.display()));
                break;
            }
            poll.tick().await;
        }
    }
    Ok(())
}

/// Creates the pool unless it exists.
pub(crate) async fn provide_pool(cluster: &Cluster, pool: &str) -> Result<()> {
    if cluster.map().pools.values().any(|known| known.name == pool) {
        return Ok(());
    }
    command(cluster, "osd pool create", &[("pool", pool)]).await?;
    command(cluster, "osd pool application enable", &[("pool", pool), ("app", "demo")]).await.map(drop)
}

/// Waits until no transient health check remains.
pub(crate) async fn wait_for_health(folder: &Folder, cluster: &Cluster) -> Result<()> {
    let has_mds = folder.mds_count().is_some_and(|count| count > 0);
    let is_transient =
        |code: &str| TRANSIENT_CHECKS.contains(&code) || has_mds && matches!(code, "FS_DEGRADED" | "MDS_ALL_DOWN");
    let deadline = boot_clock_now() + READY_TIMEOUT;
    let mut poll = tokio::time::interval(2 * POLL_INTERVAL);
    loop {
        poll.tick().await;
        let health: Health = query(cluster, "health", &[]).await?;
        // Writes that wait for space stay slow until an operator acts.
        let is_full = health.active_checks().any(|(code, _)| matches!(code, "OSD_FULL" | "POOL_FULL"));
        if !health.active_checks().any(|(code, _)| is_transient(code) && !(is_full && code == "SLOW_OPS")) {
            return Ok(());
        }
        if boot_clock_now() >= deadline {
            bail!("running, but not healthy: {}; see `ika health detail`", summaries(&health).join("; "));
        }
    }
}

/// One line for each health check that is not muted.
pub(crate) async fn health_warnings(cluster: &Cluster) -> Result<Vec<String>> {
    Ok(summaries(&query(cluster, "health", &[]).await?))
}

fn summaries(health: &Health) -> Vec<String> {
    health.active_checks().map(|(code, check)| format!("{code}: {}", check.summary.message)).collect()
}
