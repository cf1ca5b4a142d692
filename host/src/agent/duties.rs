//! The host agent, `ika host run`: its process, its duties, and what they share.

use std::{
    fs::{self, File, TryLockError},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::Stdio,
    sync::OnceLock,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use client::Cluster;
use telemetry::clock::boot_clock_now;
use tokio::sync::watch;
use types::Time;

use super::{
    backups::back_up_monitors,
    certificates::CertificateLoader,
    changes::{Duty, watch_host},
    connection::{follow_monitors, follow_pending_keys, quiet_time},
    disk_monitors::keep_disk_monitors,
    failover::hold_floating_address,
    inventory::{Verdicts, follow_smart_data},
    isolation::withdraw_while_cut_off,
    planner::assign_roles_while_leading,
    roles::synchronize,
    supervisor::{Restarts, supervise},
};
use crate::{
    cluster::records::FailoverStatus,
    daemons::{
        keepalived::Keepalived,
        stop::{clear_stopped, is_marked_stopped, stop_selected},
    },
    directory::{
        folder::{AGENT_DIRECTORY, Folder, LOCK_WAIT_MAX},
        ownership::check_not_a_copy,
        plan::{Daemon, daemons, run_arguments, uses_systemd},
    },
    system::process::{POLL_INTERVAL, RunningProcess},
};

/// The shortest time between two steps of a duty that may send requests to the monitors.
pub(crate) const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// The agent of one cluster directory.
#[derive(Debug)]
pub struct Agent {
    data: PathBuf,
    program: PathBuf,
    changes: watch::Sender<()>,
    /// The connection with the host's key, while the monitors reply.
    cluster: watch::Sender<Option<Cluster>>,
    /// When the monitors last replied, or the agent started.
    synchronized: watch::Sender<Time>,
    /// Whether the host is on the losing side of a network partition.
    is_cut_off: watch::Sender<bool>,
    certificate_loader: OnceLock<CertificateLoader>,
}

impl Agent {
    /// An agent that does not run yet. `program` is the executable that the daemons run.
    pub fn new(data: &Path, program: &Path) -> Self {
        Self {
            data: data.to_owned(),
            program: program.to_owned(),
            changes: watch::Sender::new(()),
            cluster: watch::Sender::new(None),
            synchronized: watch::Sender::new(boot_clock_now()),
            is_cut_off: watch::Sender::new(false),
            certificate_loader: OnceLock::new(),
        }
    }

    /// Makes the agent report the TLS files that `loader` refuses. Without a loader, the agent checks only the validity
    /// period. Only the first call has an effect.
    pub fn set_certificate_loader(&self, loader: CertificateLoader) {
        self.certificate_loader.get_or_init(|| loader);
    }

    pub(super) fn certificate_loader(&self) -> Option<CertificateLoader> {
        self.certificate_loader.get().copied()
    }

    /// The cluster directory.
    pub fn directory(&self) -> &Path {
        &self.data
    }

    /// The executable that the daemons run.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Paces a task, whose steps begin at least `period` apart. `action` follows "cannot" in the log.
    pub fn duty(&self, action: &str, period: Duration) -> Duty {
        Duty::new(action, period, self.changes.subscribe())
    }

    /// Makes the next step of every duty due.
    pub(super) fn wake_duties(&self) {
        self.changes.send_replace(());
    }

    pub(super) fn cluster(&self) -> Option<Cluster> {
        self.cluster.borrow().clone()
    }

    /// Records the connection on which the monitors have just replied, or that they have not.
    pub(super) fn set_cluster(&self, cluster: Option<Cluster>) {
        if cluster.is_some() {
            self.synchronized.send_replace(boot_clock_now());
        }
        self.cluster.send_replace(cluster);
    }

    pub(super) fn is_cut_off(&self) -> bool {
        *self.is_cut_off.borrow()
    }

    /// Returns the former state.
    pub(super) fn set_cut_off(&self, is_cut_off: bool) -> bool {
        let former = self.is_cut_off.send_replace(is_cut_off);
        if former != is_cut_off {
            self.wake_duties();
        }
        former
    }

    pub(super) fn time_without_monitors(&self) -> Duration {
        let unasked = self.cluster().as_ref().map(quiet_time).unwrap_or_default();
        boot_clock_now().since(*self.synchronized.borrow()).saturating_sub(unasked)
    }

    /// Runs the agent until `shutdown` completes. A managed host then gives up the floating address and, without
    /// systemd, stops its daemons. With restarts off, the agent stops nothing, and also ends after the last daemon.
    pub async fn run(&self, ready: impl FnOnce(), shutdown: impl Future<Output = ()>) -> Result<()> {
        let folder = Folder::snapshot(&self.data)?;
        let restarts = if folder.managed().is_some() { Restarts::On } else { Restarts::Off };
        check_not_a_copy(&folder)?;
        let _lock = lock_agent(folder.path()).await?;
        // After an upgrade, no command may ever open the directory again.
        platform::private_file::restrict(&folder.path().join("log"));
        if restarts == Restarts::Off {
            fs::create_dir_all(folder.path().join(AGENT_DIRECTORY)).context("create the directory `agent`")?;
        }
        let own = Daemon::agent().name;
        RunningProcess::record(i32::try_from(std::process::id())?, &folder.run_path(&own))?;
        // `ika down` lasts until the agent starts again.
        if is_marked_stopped(&folder, &own) {
            daemons(&folder).iter().try_for_each(|daemon| clear_stopped(&folder, &daemon.name))?;
        }
        ready();
        tokio::select! {
            () = shutdown => {}
            () = self.run_duties(restarts) => {}
            () = self.follow_program(&folder) => {}
        }
        let released = Keepalived::new(&self.data).stop().await;
        if restarts == Restarts::On && !uses_systemd(&folder) {
            stop_selected(&Folder::snapshot(&self.data)?, |name| name != own).await?;
        }
        released
    }

    /// Only keeps the connection and wakes the duties, for a process that does not [run](Self::run) the agent. It never
    /// returns.
    pub async fn follow_changes(&self) {
        tokio::select! {
            () = watch_host(self) => {}
            () = Box::pin(follow_monitors(self)) => {}
        }
    }

    /// Supervises the daemons and follows the monitors. It returns only with restarts off, after the last daemon.
    pub(crate) async fn run_duties(&self, restarts: Restarts) {
        let failover = watch::Sender::new(FailoverStatus::default());
        let verdicts = watch::Sender::new(Verdicts::default());
        tokio::select! {
            () = self.follow_changes() => {}
            () = supervise(self, restarts) => {}
            () = Box::pin(synchronize(self, &failover, &verdicts)) => {}
            () = follow_pending_keys(self) => {}
            () = back_up_monitors(self) => {}
            // The daemons, pools and monitors of `ika up` are the operator's choice.
            () = Box::pin(self.manage(&failover, &verdicts)), if restarts == Restarts::On => {}
        }
    }

    /// The duties that only a managed host has. It never returns.
    async fn manage(&self, failover: &watch::Sender<FailoverStatus>, verdicts: &watch::Sender<Verdicts>) {
        tokio::select! {
            () = hold_floating_address(self, failover) => {}
            () = follow_smart_data(self, verdicts) => {}
            () = Box::pin(withdraw_while_cut_off(self)) => {}
            () = Box::pin(assign_roles_while_leading(self)) => {}
            () = Box::pin(keep_disk_monitors(self)) => {}
        }
    }

    /// Replaces this process when a new program has been installed and can run. The daemons keep running.
    async fn follow_program(&self, folder: &Folder) {
        let mut duty = self.duty("switch to the installed program", SYNC_INTERVAL);
        let own = Daemon::agent();
        let program = self.program();
        loop {
            duty.tick().await;
            let once = async {
                if !RunningProcess::find(&folder.run_path(&own.name))?.is_some_and(|own| own.is_outdated(program)) {
                    return Ok(());
                }
                let mut probe = tokio::process::Command::new(program);
                let status =
                    probe.args(["host", "run", "--help"]).stdout(Stdio::null()).stderr(Stdio::null()).status().await?;
                ensure!(status.success(), "{} has no host agent ({status})", program.display());
                tracing::info!("restarting the agent with the new {}", program.display());
                bail!(std::process::Command::new(program).args(run_arguments(folder, &own)).exec())
            };
            duty.finish(once.await);
        }
    }
}

/// [`Agent::run`] for a process that has no duties of its own.
pub async fn run_agent(
    data: &Path,
    program: &Path,
    ready: impl FnOnce(),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    Agent::new(data, program).run(ready, shutdown).await
}

/// Takes the lock that an agent or a server holds while it runs. A process that was just killed may still have it.
pub(crate) async fn lock_agent(data: &Path) -> Result<File> {
    let path = data.join("agent.lock");
    let lock = File::create(&path).with_context(|| format!("create {}", path.display()))?;
    let (deadline, mut retry) = (boot_clock_now() + LOCK_WAIT_MAX, tokio::time::interval(POLL_INTERVAL));
    loop {
        retry.tick().await;
        match lock.try_lock() {
            Ok(()) => return Ok(lock),
            Err(TryLockError::WouldBlock) if boot_clock_now() < deadline => {}
            Err(TryLockError::WouldBlock) => bail!("another agent or server is running in {}", data.display()),
            Err(TryLockError::Error(error)) => return Err(error).with_context(|| format!("lock {}", path.display())),
        }
    }
}

#[cfg(test)]
#[tokio::test]
async fn an_agent_makes_the_logs_of_an_earlier_release_private() -> Result<()> {
    use std::os::unix::fs::PermissionsExt;

    let (place, listen) = (tempfile::tempdir()?, std::net::Ipv4Addr::LOCALHOST.into());
    let topology = crate::directory::folder::Topology {
        mons: 1,
        osds: 1,
        hosts: 1,
        osd_size_bytes: 1 << 30,
        listen,
        s3: None,
        nbd: None,
        dashboard: None,
    };
    drop(Folder::open_or_make(place.path(), &topology)?);
    let logs = place.path().join("log");
    fs::set_permissions(&logs, fs::Permissions::from_mode(0o755))?;
    Agent::new(place.path(), Path::new("/nonexistent")).run(|| {}, async {}).await?;
    assert_eq!(fs::metadata(&logs)?.permissions().mode() & 0o777, 0o700);
    Ok(())
}
