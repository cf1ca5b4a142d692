//! Tells the operator, during a start, that the monitors and the OSDs have different histories (decision 0520).

use std::{fmt, time::Duration};

use anyhow::Result;
use client::Cluster;
use replies::health::Health;
use telemetry::clock::boot_clock_now;
use types::Time;

use super::{
    launch::{Launcher, READY_TIMEOUT},
    ready::is_osd_active,
};
use crate::{
    directory::{
        folder::Folder,
        plan::{Daemon, Role, daemons},
    },
    system::{
        monitor_commands::query,
        process::{POLL_INTERVAL, RunningProcess},
    },
};

/// A conflict is normal for a moment, while an OSD catches up with rebuilt monitors or the other OSDs have yet to report.
const CONFLICT_GRACE: Duration = Duration::from_secs(5);

/// The error of a start whose monitors have lost history. No option overrides it.
#[derive(Debug)]
pub(crate) struct MonitorsBehind(String);

impl fmt::Display for MonitorsBehind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for MonitorsBehind {}

/// Follows the health checks about history from one poll to the next.
#[derive(Debug, Default)]
struct ConflictWatch {
    since: Option<(&'static str, Time)>,
}

impl ConflictWatch {
    /// Fails once the monitors have been behind for long enough. Otherwise returns one line for each OSD that has lastingly
    /// another history; the line starts with the OSD's name.
    fn check(&mut self, health: &Health) -> Result<Vec<String>, MonitorsBehind> {
        let raised =
            ["MON_BEHIND", "OSD_OTHER_HISTORY"].into_iter().find_map(|code| Some((code, health.checks.get(code)?)));
        self.since.take_if(|(code, _)| raised.is_none_or(|(raised, _)| raised != *code));
        let Some((code, check)) = raised else { return Ok(Vec::new()) };
        let (_, since) = *self.since.get_or_insert((code, boot_clock_now()));
        match code {
            _ if boot_clock_now().since(since) < CONFLICT_GRACE => Ok(Vec::new()),
            "MON_BEHIND" => Err(MonitorsBehind(check.summary.message.clone())),
            _ => Ok(check.detail.iter().map(|detail| detail.message.clone()).collect()),
        }
    }
}

/// Waits until each OSD that this start has launched has booted or failed. The map cannot tell, because after a crash it
/// still lists the previous processes as up.
pub(crate) async fn wait_for_boots(launcher: &mut Launcher<'_>, folder: &Folder, cluster: &Cluster) -> Result<()> {
    let mut booting = daemons(folder);
    booting.retain(|daemon| daemon.role == Role::Osd && launcher.report.started.contains(&daemon.name));
    let deadline = boot_clock_now() + READY_TIMEOUT;
    let mut poll = tokio::time::interval(POLL_INTERVAL);
    let mut watch = ConflictWatch::default();
    loop {
        poll.tick().await;
        booting.retain(|osd| is_booting(folder, osd) && !launcher.report.has_failed(&osd.name));
        if booting.is_empty() {
            return Ok(());
        }
        let conflicts = watch.check(&query(cluster, "health", &[]).await?)?;
        for Daemon { name, .. } in &booting {
            if let Some(conflict) = conflicts.iter().find_map(|line| line.strip_prefix(&format!("{name} "))) {
                let advice = "replace the OSD, or keep its data with `ika mon rebuild --from-osds`";
                launcher.fail(name, format!("it {conflict}; {advice}"));
            } else if boot_clock_now() >= deadline {
                launcher.fail(name, format!("is running, but has not booted; see {}", folder.log_path(name).display()));
            }
        }
    }
}

/// An OSD that has exited or does not reply is left to [`super::ready::wait_for_osds`].
fn is_booting(folder: &Folder, osd: &Daemon) -> bool {
    RunningProcess::find(&folder.run_path(&osd.name)).is_ok_and(|process| process.is_some())
        && matches!(is_osd_active(&folder.socket_path(&osd.name)), Ok(false))
}
