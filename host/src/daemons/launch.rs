//! Starts daemons and records the outcome for each, so that one failure does not affect the others.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fmt,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use telemetry::{clock::boot_clock_now, logging::SPARE_VARIABLE};
use types::Uuid;

use super::{
    confinement::prepare_daemon, opening::Deadline, stop::clear_stopped, systemd::start_unit, volumes::activate,
};
use crate::{
    directory::{
        folder::{Folder, block_until_unlocked},
        plan::{Daemon, Role, daemons, fixed_address, run_arguments, uses_systemd},
    },
    system::{
        port::check_free,
        process::{RunningProcess, Starting, wait_until_ended},
        space::is_disk_full,
    },
};

/// How long daemons may take to become ready without showing progress. A start takes a few seconds on two busy cores.
pub(crate) const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// A daemon, device or step that failed while the rest of a start continued.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// What failed, such as `osd.3` or `/dev/sdb`.
    pub subject: String,
    /// Why it failed.
    pub cause: String,
}

impl Failure {
    pub(crate) fn new(subject: impl fmt::Display, cause: impl fmt::Display) -> Self {
        Self { subject: subject.to_string(), cause: format!("{cause:#}") }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subject, self.cause)
    }
}

/// The outcome of a start.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Daemons that this call started.
    pub started: Vec<String>,
    /// Daemons that were already running.
    pub running: Vec<String>,
    /// Everything that failed.
    pub failed: Vec<Failure>,
}

impl Report {
    /// Fails with one line per failure, if there are any.
    pub fn check(&self) -> Result<()> {
        match self.failed.as_slice() {
            [] => Ok(()),
            [only] => bail!("{only}"),
            several => {
                let lines: Vec<String> = several.iter().map(Failure::to_string).collect();
                bail!("{} failures:\n  {}", lines.len(), lines.join("\n  "))
            }
        }
    }

    /// Whether the daemon was started, was found running, or has failed.
    pub(crate) fn has_outcome(&self, daemon: &str) -> bool {
        self.started.iter().chain(&self.running).any(|name| name == daemon) || self.has_failed(daemon)
    }

    pub(crate) fn has_failed(&self, daemon: &str) -> bool {
        self.failed.iter().any(|failure| failure.subject == daemon)
    }
}

/// Receives progress messages, one line at a time.
pub type Progress<'p> = &'p mut (dyn FnMut(&str) + Send);

/// How a daemon came to run.
pub(crate) enum Spawned {
    /// It was already running.
    Before,
    Child(Starting),
    /// systemd started it.
    Unit,
}

/// A `create` command that is running.
pub(crate) struct Creation(tokio::process::Child);

impl Creation {
    pub async fn finish(self) -> Result<()> {
        let output = self.0.wait_with_output().await.context("wait for the creation")?;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr);
            bail!("creation failed ({}): {}", output.status, message.trim().trim_start_matches("ika: "));
        }
        Ok(())
    }
}

/// Runs the executable on behalf of one command.
pub(crate) struct Launcher<'l> {
    pub program: &'l Path,
    pub report: Report,
    /// Where the new OSDs of a server get their journal and metadata, if not beside their data.
    pub db_directories: BTreeMap<Uuid, PathBuf>,
    progress: Progress<'l>,
}

impl<'l> Launcher<'l> {
    pub fn new(program: &'l Path, progress: Progress<'l>) -> Self {
        Self { program, report: Report::default(), db_directories: BTreeMap::new(), progress }
    }

    pub fn say(&mut self, line: &str) {
        (self.progress)(line);
    }

    pub fn fail(&mut self, subject: impl fmt::Display, cause: impl fmt::Display) {
        let failure = Failure::new(subject, cause);
        self.report.started.retain(|name| *name != failure.subject);
        self.report.running.retain(|name| *name != failure.subject);
        self.report.failed.push(failure);
    }

    /// Runs a `create` command. The child finishes its work even if this future is dropped.
    pub async fn create(&mut self, daemon: &Daemon, arguments: Vec<OsString>) -> Result<()> {
        self.begin_creation(daemon, arguments)?.finish().await
    }

    pub fn begin_creation(&mut self, daemon: &Daemon, arguments: Vec<OsString>) -> Result<Creation> {
        self.say(&format!("creating {}", daemon.name));
        let mut command = tokio::process::Command::new(self.program);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).process_group(0);
        command.spawn().map(Creation).with_context(|| format!("run {}", self.program.display()))
    }

    /// Starts the selected daemons that are not running, all at once, and waits until each is ready or has failed.
    /// Daemons that have already failed in this start are skipped.
    pub async fn start(&mut self, folder: &Folder, timeout: Duration, selected: impl Fn(&Daemon) -> bool) {
        let mut starting = Vec::new();
        for daemon in daemons(folder).into_iter().filter(selected) {
            if self.report.has_failed(&daemon.name) {
                continue;
            }
            match self.spawn_unless_running(folder, &daemon).await {
                Ok(Spawned::Child(process)) => starting.push((daemon.name, process)),
                Ok(Spawned::Unit) => self.report.started.push(daemon.name),
                Ok(Spawned::Before) => self.report.running.push(daemon.name),
                Err(error) => self.fail(&daemon.name, error),
            }
        }
        let mut deadline = Deadline::after(boot_clock_now(), timeout);
        for (name, mut process) in starting {
            while process.is_silent() && !deadline.has_passed(self, folder) {
                platform::pause(Duration::from_millis(5)).await;
            }
            let ready = process.ready(boot_clock_now()).await;
            // A command in the foreground outlives its daemons, and reports why each has exited.
            match ready.and_then(|()| process.detach(name.clone())) {
                Ok(()) => self.report.started.push(name),
                Err(error) => self.fail(name, error),
            }
        }
    }

    pub async fn spawn_unless_running(&mut self, folder: &Folder, daemon: &Daemon) -> Result<Spawned> {
        clear_stopped(folder, &daemon.name)?;
        if let Some(process) = RunningProcess::find(&folder.run_path(&daemon.name))? {
            if !process.is_ending() {
                return Ok(Spawned::Before);
            }
            wait_until_ended(&daemon.name, process).await?;
        }
        if let Some(osd) = daemon.osd_id() {
            // Boxed, to keep the futures of callers within the compiler's depth limit.
            Box::pin(activate(folder, osd)).await?;
        }
        prepare_daemon(folder, daemon)?;
        // The monitor may be unable to log this, because its log is on the same disk.
        let data = folder.data_path(&daemon.name);
        if daemon.role == Role::Mon && is_disk_full(&data) {
            self.say(&format!("warning: the disk of {} is full; the monitor waits for free space", data.display()));
        }
        if uses_systemd(folder) {
            self.say(&format!("starting {}", daemon.name));
            return start_unit(folder, daemon).await.map(|()| Spawned::Unit);
        }
        fixed_address(folder, daemon).map_or(Ok(()), check_free)?;
        self.say(&format!("starting {}", daemon.name));
        spawn(folder, self.program, daemon).map(Spawned::Child)
    }
}

fn spawn(folder: &Folder, program: &Path, daemon: &Daemon) -> Result<Starting> {
    let name = &daemon.name;
    let mut command = std::process::Command::new(program);
    let standby = folder.standby().filter(|standby| standby.path() != folder.path());
    command.envs(standby.map(|standby| (SPARE_VARIABLE, standby.log_path(name))));
    Starting::spawn(command.args(run_arguments(folder, daemon)), &folder.run_path(name), &folder.log_path(name))
}

/// Starts one daemon of an existing cluster directory, and blocks until the daemon is ready.
pub fn start_daemon(path: &Path, program: &Path, name: &str) -> Result<()> {
    let folder = block_until_unlocked(path, || Folder::open(path))?;
    let daemon = daemons(&folder).into_iter().find(|daemon| daemon.name == name);
    let Some(daemon) = daemon else { bail!("{} has no daemon `{name}`", path.display()) };
    if let Some(process) = RunningProcess::find(&folder.run_path(name))? {
        bail!("{name} is already running as process {}", process.pid);
    }
    prepare_daemon(&folder, &daemon)?;
    let ready = spawn(&folder, program, &daemon)?.ready_blocking(boot_clock_now() + READY_TIMEOUT);
    ready.with_context(|| format!("start {name}"))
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
