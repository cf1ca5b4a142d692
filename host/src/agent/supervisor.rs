//! Keeps the daemons of a host running, unless restarts are off. It needs the monitors only to unlock an encrypted OSD.

use std::{collections::BTreeMap, path::Path, time::Duration};

use anyhow::{Result, bail};
use telemetry::clock::boot_clock_now;
use types::{Backoff, Time};

use super::{duties::Agent, isolation::WITHDRAWN_ROLES, roles::is_leaving_maintenance};
use crate::{
    daemons::{
        launch::{Launcher, Spawned},
        osds::{Location, is_created, locate, relink},
        stop::{is_marked_stopped, running_daemons, stop_selected},
        volumes::check_key,
    },
    directory::{
        folder::{Folder, Locked, is_locked, managed},
        plan::{Daemon, Role, daemons, is_monitor_created},
    },
    system::{devices::Survey, process::RunningProcess},
};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), DELAY_MAX);
/// The longest delay between two starts. A daemon that runs twice as long has its delay reset.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// The last start of a daemon, and the number of quick restarts in a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LastStart {
    started: Time,
    restarts: u32,
}

impl LastStart {
    /// The state after a start at `now`, or `None` if that is too early.
    pub fn try_start(last: Option<Self>, now: Time) -> Option<Self> {
        let restarts = match last {
            Some(last) if now.since(last.started) < BACKOFF.pause(last.restarts) => return None,
            Some(last) if now.since(last.started) < 2 * DELAY_MAX => last.restarts.saturating_add(1),
            _ => 0,
        };
        Some(Self { started: now, restarts })
    }
}

/// What follows the end of a daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Restarts {
    /// The supervisor starts the daemon again.
    On,
    /// The daemon stays down until the operator starts it.
    Off,
}

/// What the supervisor does after a check.
enum Next {
    AwaitChange,
    Repeat,
    End,
}

/// Returns only with restarts off, once no daemon runs and no command is about to start one.
pub(super) async fn supervise(agent: &Agent, restarts: Restarts) {
    let mut duty = agent.duty("supervise the daemons", CHECK_INTERVAL);
    let mut starts = BTreeMap::new();
    let data = agent.directory();
    loop {
        duty.tick().await;
        let next = match restarts {
            Restarts::On => restart_ended(agent, &mut starts).await,
            Restarts::Off if !running_daemons(data).is_empty() => Ok(Next::AwaitChange),
            Restarts::Off => Ok(if is_locked(data) { Next::Repeat } else { Next::End }),
        };
        match duty.finish(next) {
            Some(Next::End) => return,
            Some(Next::Repeat) => duty.repeat_within(Duration::ZERO),
            Some(Next::AwaitChange) | None => {}
        }
    }
}

async fn restart_ended(agent: &Agent, starts: &mut BTreeMap<String, LastStart>) -> Result<Next> {
    let (seen, program) = (Folder::snapshot(agent.directory())?, agent.program());
    if !managed(&seen)?.state.runs_daemons() && !is_leaving_maintenance(&seen) {
        return stop_selected(&seen, |name| name != Daemon::agent().name).await.map(|_| Next::AwaitChange);
    }
    let mut next = Next::AwaitChange;
    for daemon in daemons(&seen) {
        if !should_start(&seen, &daemon)? || (agent.is_cut_off() && WITHDRAWN_ROLES.contains(&daemon.role)) {
            continue;
        }
        next = Next::Repeat;
        let Some(last) = LastStart::try_start(starts.get(&daemon.name).copied(), boot_clock_now()) else { continue };
        match start(&seen, program, &daemon).await {
            // A command is changing the host.
            Err(error) if error.is::<Locked>() => break,
            Err(error) => tracing::warn!("cannot start {}: {error:#}", daemon.name),
            Ok(()) => {}
        }
        starts.insert(daemon.name, last);
    }
    Ok(next)
}

pub(super) fn should_start(folder: &Folder, daemon: &Daemon) -> Result<bool> {
    let exists = match daemon.role {
        Role::Agent => false,
        Role::Mon => is_monitor_created(folder, daemon),
        _ => daemon.osd_id().is_none_or(|osd| is_created(folder, osd)),
    };
    Ok(exists
        && !is_marked_stopped(folder, &daemon.name)
        && RunningProcess::find(&folder.run_path(&daemon.name))?.is_none())
}

async fn start(seen: &Folder, program: &Path, daemon: &Daemon) -> Result<()> {
    // Without the lock, because a failing disk or monitors without a quorum may take long to reply.
    let location = match daemon.osd_id() {
        Some(osd) => {
            check_key(seen, osd).await?;
            Some((osd, locate(seen, &mut Survey::new(program), &[], osd).await))
        }
        None => None,
    };
    let mut folder = Folder::open(seen.path())?;
    if !daemons(&folder).contains(daemon) || !should_start(&folder, daemon)? {
        return Ok(());
    }
    match location {
        Some((_, Location::Missing(cause))) => bail!("{cause}"),
        Some((osd, Location::Moved(device))) if folder.added_osd(osd) == seen.added_osd(osd) => {
            relink(&mut folder, osd, &device)?
        }
        _ => {}
    }
    spawn_detached(&folder, program, daemon).await
}

pub(super) async fn spawn_detached(folder: &Folder, program: &Path, daemon: &Daemon) -> Result<()> {
    let mut log = |line: &str| tracing::info!("{line}");
    match Launcher::new(program, &mut log).spawn_unless_running(folder, daemon).await? {
        Spawned::Child(child) => child.detach(daemon.name.clone()),
        Spawned::Before | Spawned::Unit => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarts_slow_down_and_recover_after_a_long_run() {
        let (mut last, mut starts) = (None, Vec::new());
        for second in (0..200).chain(1000..1002) {
            if let Some(start) = LastStart::try_start(last, Time::ZERO + Duration::from_secs(second)) {
                last = Some(start);
                starts.push(second);
            }
        }
        assert_eq!(starts, [0, 1, 3, 7, 15, 31, 63, 123, 183, 1000, 1001]);
    }
}
