//! Stops daemons, in an order that lets each shut down cleanly.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::Signal;
use telemetry::clock::boot_clock_now;

use super::volumes::deactivate;
pub(crate) use crate::directory::contents::STOPPED_DIRECTORY;
use crate::{
    directory::{
        folder::{Folder, when_unlocked},
        mode::HostState,
        plan::{Daemon, Role, daemons, unlisted_agent},
    },
    system::process::{RunningProcess, STOP_DEADLINE, wait_until_ended},
};

/// How long a daemon may take to stop before the log names it.
const NOTICE_AFTER: Duration = Duration::from_secs(5);

/// How a daemon is ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopOrder {
    /// SIGTERM, so that it says farewell and closes its store.
    Politely,
    /// SIGKILL, as a crash would.
    AtOnce,
}

/// Stops every daemon of a cluster directory. Returns how many were running.
pub async fn down(path: &Path) -> Result<usize> {
    down_where(path, |_| true).await
}

/// Stops the daemons whose name is selected. Returns how many were running.
///
/// Services stop first, while they can still finish requests. Monitors stop last, to receive the shutdown notices.
pub async fn down_where(path: &Path, selected: impl Fn(&str) -> bool) -> Result<usize> {
    let folder = when_unlocked(path, || Folder::open_for_any_owner(path)).await?;
    for daemon in daemons(&folder).iter().filter(|daemon| selected(&daemon.name)) {
        mark_stopped(path, &daemon.name)?;
    }
    let osds: Vec<_> = folder.osds().into_iter().filter(|osd| selected(&Daemon::osd(*osd).name)).collect();
    let stopped = stop_selected(&folder, selected).await?;
    // Other hosts keep their volumes mounted and unlocked, for `ika store` and `ika mon rebuild`.
    if folder.managed().is_some_and(|managed| managed.state == HostState::Removed) {
        for osd in osds {
            deactivate(&folder, osd).await?;
        }
    }
    Ok(stopped)
}

/// A state of a daemon, stored as an empty file with the daemon's name in a subdirectory of the cluster directory.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Marker {
    /// The host agent must not restart the daemon. Only a managed host has this subdirectory.
    Stopped,
    /// An upgrade stops the daemon and has yet to start it again. A managed host lacks this subdirectory, because its
    /// agent starts such daemons.
    Restarting,
}

impl Marker {
    pub fn directory(self, path: &Path) -> PathBuf {
        path.join(match self {
            Self::Stopped => STOPPED_DIRECTORY,
            Self::Restarting => "restarting",
        })
    }

    pub fn set(self, path: &Path, name: &str) -> Result<()> {
        let directory = self.directory(path);
        let marked = fs::create_dir_all(&directory).and_then(|()| fs::write(directory.join(name), ""));
        marked.with_context(|| format!("write to {}", directory.display()))
    }

    pub fn is_set(self, path: &Path, name: &str) -> bool {
        self.directory(path).join(name).exists()
    }

    pub fn clear(self, path: &Path, name: &str) -> Result<()> {
        let file = self.directory(path).join(name);
        match fs::remove_file(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("remove {}", file.display())),
        }
    }
}

/// Keeps the agent and a repeated upgrade from starting the daemon.
pub(crate) fn mark_stopped(path: &Path, name: &str) -> Result<()> {
    // Checked first, because a read-only file system also refuses to remove a missing file.
    if Marker::Restarting.is_set(path, name) {
        Marker::Restarting.clear(path, name)?;
    }
    if Marker::Stopped.directory(path).exists() { Marker::Stopped.set(path, name) } else { Ok(()) }
}

pub(crate) fn is_marked_stopped(folder: &Folder, name: &str) -> bool {
    Marker::Stopped.is_set(folder.path(), name)
}

pub(crate) fn clear_stopped(folder: &Folder, name: &str) -> Result<()> {
    Marker::Stopped.clear(folder.path(), name)
}

/// The names of the daemons that a cluster directory has, running or not.
pub fn daemon_names(path: &Path) -> Result<Vec<String>> {
    Ok(daemons(&Folder::snapshot(path)?).into_iter().map(|daemon| daemon.name).collect())
}

pub(crate) async fn stop_selected(folder: &Folder, selected: impl Fn(&str) -> bool) -> Result<usize> {
    let agent = unlisted_agent(folder).filter(|agent| selected(&agent.name));
    let stages = stages(folder, &selected);
    // Counted first, because an agent that stops may stop the others. An unlisted agent counts only by itself.
    let counted = if stages.iter().all(Vec::is_empty) { Vec::from_iter(agent.clone()) } else { stages.concat() };
    let mut stopped = 0;
    for daemon in counted {
        stopped += usize::from(RunningProcess::find(&folder.run_path(&daemon.name))?.is_some());
    }
    let mut stubborn = Vec::new();
    stop_group(folder, agent.as_slice(), &mut stubborn).await?;
    for group in stages {
        stop_group(folder, &group, &mut stubborn).await?;
    }
    // Reported last, so that a daemon that hangs does not keep the others running.
    if !stubborn.is_empty() {
        bail!("{}", stubborn.join("\n"));
    }
    Ok(stopped)
}

/// The selected services, OSDs and monitors, in the order in which they stop.
fn stages(folder: &Folder, selected: impl Fn(&str) -> bool) -> [Vec<Daemon>; 3] {
    let stage_of = |role: Role| if role.is_service() { 0 } else { 1 + u8::from(role == Role::Mon) };
    [0, 1, 2].map(|stage| {
        let mut group = daemons(folder);
        group.retain(|daemon| stage_of(daemon.role) == stage && selected(&daemon.name));
        group
    })
}

/// Stops the selected daemons, and kills those that miss the deadline. Returns those that are stuck in I/O; they keep
/// their records, so they are not started again.
pub(crate) async fn stop_or_kill(
    folder: &Folder,
    selected: impl Fn(&str) -> bool,
) -> Result<Vec<(Daemon, RunningProcess)>> {
    let mut stuck = Vec::new();
    for group in stages(folder, selected) {
        let deadline = boot_clock_now() + STOP_DEADLINE;
        for (daemon, process) in terminate(folder, &group)? {
            let mut end = pin!(process.end_by(deadline));
            let has_ended = match tokio::time::timeout(NOTICE_AFTER, &mut end).await {
                Ok(has_ended) => has_ended?,
                Err(_) => {
                    let seconds = deadline.since(boot_clock_now()).as_secs();
                    if !process.is_ending() {
                        tracing::warn!(
                            "{} (process {}) still runs; killing it in {seconds} s",
                            daemon.name,
                            process.pid
                        );
                    }
                    end.await?
                }
            };
            if has_ended {
                process.forget(&folder.run_path(&daemon.name))?;
            } else {
                stuck.push((daemon.clone(), process));
            }
        }
    }
    Ok(stuck)
}

/// Stops the daemons that this process has started, when their records are gone with the cluster directory.
pub(crate) async fn stop_children() -> Result<()> {
    let children = RunningProcess::children()?;
    children.iter().try_for_each(|child| child.signal(Signal::SIGTERM))?;
    let (deadline, mut stuck) = (boot_clock_now() + STOP_DEADLINE, Vec::new());
    for child in children {
        if !child.end_by(deadline).await? {
            stuck.push(child.describe_stuck("a daemon"));
        }
    }
    ensure!(stuck.is_empty(), "{}", stuck.join("\n"));
    Ok(())
}

/// The running daemons of a cluster directory, by name. It takes no lock, and a missing directory has no daemons.
pub fn running_daemons(path: &Path) -> BTreeMap<String, RunningProcess> {
    let running = |entry: fs::DirEntry| {
        let process = RunningProcess::find(&entry.path()).ok()??;
        Some((entry.file_name().to_string_lossy().into_owned(), process))
    };
    fs::read_dir(path.join("run")).into_iter().flatten().flatten().filter_map(running).collect()
}

/// Sends SIGTERM to the daemons that are running, and returns them.
fn terminate<'g>(folder: &Folder, group: &'g [Daemon]) -> Result<Vec<(&'g Daemon, RunningProcess)>> {
    let mut running = Vec::new();
    for daemon in group {
        if let Some(process) = RunningProcess::find(&folder.run_path(&daemon.name))? {
            running.push((daemon, process));
        }
    }
    // No OSD continues before all have their SIGTERM. An OSD that saw its peer leave could otherwise become active
    // alone, and the peer's copy would no longer be known to be complete.
    let mut signalled = Ok(());
    for signal in [Signal::SIGSTOP, Signal::SIGTERM, Signal::SIGCONT] {
        for (_, process) in running.iter().filter(|(daemon, _)| signal == Signal::SIGTERM || daemon.role == Role::Osd) {
            signalled = signalled.and(process.signal(signal));
        }
    }
    signalled.map(|()| running)
}

async fn stop_group(folder: &Folder, group: &[Daemon], stubborn: &mut Vec<String>) -> Result<()> {
    for (daemon, process) in terminate(folder, group)? {
        match wait_until_ended(&daemon.name, process).await {
            Ok(()) => process.forget(&folder.run_path(&daemon.name))?,
            Err(error) => stubborn.push(error.to_string()),
        }
    }
    Ok(())
}

/// Ends one daemon of a folder by name and waits until it has ended.
pub async fn stop_daemon(path: &Path, name: &str, order: StopOrder) -> Result<()> {
    let run_path = path.join("run").join(name);
    let Some(process) = RunningProcess::find(&run_path)? else { bail!("{name} is not running") };
    mark_stopped(path, name)?;
    process.signal(match order {
        StopOrder::Politely => Signal::SIGTERM,
        StopOrder::AtOnce => Signal::SIGKILL,
    })?;
    wait_until_ended(name, process).await?;
    process.forget(&run_path)
}

/// Ends every daemon of a folder at once, as a power cut would.
pub async fn kill(path: &Path) -> Result<()> {
    let folder = when_unlocked(path, || Folder::open_for_any_owner(path)).await?;
    let mut running = Vec::new();
    for daemon in unlisted_agent(&folder).into_iter().chain(daemons(&folder)) {
        if let Some(process) = RunningProcess::find(&folder.run_path(&daemon.name))? {
            process.signal(Signal::SIGKILL)?;
            running.push((daemon.name, process));
        }
    }
    for (name, process) in running {
        wait_until_ended(&name, process).await?;
        process.forget(&folder.run_path(&name))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_cancels_a_restart_and_is_marked_only_on_a_managed_host() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let files = || ["restarting/osd.0", "stopped/osd.0"].map(|file| path.join(file).exists());
        Marker::Restarting.set(path, "osd.0").unwrap();
        assert_eq!(files(), [true, false]);
        mark_stopped(path, "osd.0").unwrap();
        assert_eq!(files(), [false, false]);
        Marker::Stopped.clear(path, "osd.0").unwrap();
        fs::create_dir(path.join(STOPPED_DIRECTORY)).unwrap();
        mark_stopped(path, "osd.0").unwrap();
        assert_eq!(files(), [false, true]);
        Marker::Stopped.clear(path, "osd.0").unwrap();
        assert_eq!(files(), [false, false]);
    }
}
