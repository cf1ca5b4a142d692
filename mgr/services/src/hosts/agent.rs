//! The host's side of the dashboard's disk commands. It runs in the host agent's process, and starts the same commands
//! that an operator would run.
//!
//! Invariants
//! 1. A request runs at most once, and only before it expires: its operation is stored before its command starts.
//! 2. The agent may be root and the manager is not, so a request can name only a disk, not any file.

use std::{
    convert::Infallible,
    fs,
    os::unix::fs::FileTypeExt,
    path::Path,
    process::Stdio,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use client::records::{DISK_OPERATIONS, DISK_REQUEST};
use local::hosts::{self, AgentConnection};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::unix::pipe,
    process::Command,
    task::JoinSet,
};

use super::records::{OPERATIONS_MAX, Operation, Request, State};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Each write adds an entry to the cluster log, so progress is stored ever less often, but at least at this interval.
const PROGRESS_INTERVAL_MAX_MS: u64 = 600_000;

#[derive(Clone, Default)]
struct Operations(Arc<Mutex<Vec<Operation>>>);

impl Operations {
    fn lock(&self) -> MutexGuard<'_, Vec<Operation>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, id: &str, change: impl FnOnce(&mut Operation)) {
        self.lock().iter_mut().find(|operation| operation.id == id).map(change);
    }

    fn fail(&self, id: &str, cause: &str) {
        self.change(id, |operation| {
            operation.print(cause);
            operation.state = State::Failed;
        });
    }

    /// Drops the oldest finished operation if there is no room, and a dry run before any other.
    fn add(&self, new: Operation) {
        let mut all = self.lock();
        let finished = all.iter().enumerate().filter(|(_, operation)| operation.state != State::Running);
        let dropped = finished.min_by_key(|(index, operation)| (!operation.is_dry_run, *index)).map(|(index, _)| index);
        if let Some(index) = dropped.filter(|_| all.len() >= OPERATIONS_MAX) {
            all.remove(index);
        }
        all.push(new);
    }

    fn running(&self) -> usize {
        self.lock().iter().filter(|operation| operation.state == State::Running).count()
    }
}

struct Agent<'a> {
    data: &'a Path,
    program: &'a Path,
    operations: Operations,
    /// What the monitors have; `None` until it has been read.
    stored: Option<Vec<Operation>>,
    stored_ms: u64,
    /// Dropping them ends the commands.
    commands: JoinSet<()>,
}

/// Runs the disk commands that the dashboard requests from the host whose cluster directory is `data`.
pub async fn serve_disk_requests(data: &Path, program: &Path) -> Infallible {
    let host_agent = hosts::Agent::new(data, program);
    tokio::join!(serve_disk_requests_with(&host_agent), host_agent.follow_changes()).0
}

/// Runs the disk commands that the dashboard requests, with the connection of an agent that runs in this process.
pub async fn serve_disk_requests_with(host_agent: &hosts::Agent) -> Infallible {
    let mut agent = Agent {
        data: host_agent.directory(),
        program: host_agent.program(),
        operations: Operations::default(),
        stored: None,
        stored_ms: 0,
        commands: JoinSet::new(),
    };
    let mut duty = host_agent.duty("check for disk requests", POLL_INTERVAL).only_after_changes();
    loop {
        duty.tick().await;
        let once = async {
            let Some(connection) = AgentConnection::shared_with(host_agent)? else { return Ok(()) };
            agent.synchronize(&connection).await
        };
        if duty.finish(Box::pin(once).await).is_none() {
            duty.repeat_within(RETRY_INTERVAL);
        } else if agent.has_progress_to_report() {
            duty.repeat_within(POLL_INTERVAL);
        }
    }
}

impl Agent<'_> {
    fn has_progress_to_report(&self) -> bool {
        !self.commands.is_empty() || *self.operations.lock() != self.stored.as_deref().unwrap_or_default()
    }

    async fn synchronize(&mut self, connection: &AgentConnection) -> Result<()> {
        let AgentConnection { cluster, host, .. } = connection;
        while self.commands.try_join_next().is_some() {}
        if self.stored.is_none() {
            let stored = Operation::load_all(cluster, host).await?;
            let interrupt = |operation: &Operation| match operation.state {
                State::Running => Operation { state: State::Interrupted, ..operation.clone() },
                _ => operation.clone(),
            };
            *self.operations.lock() = stored.iter().map(interrupt).collect();
            self.stored = Some(stored);
        }
        let clock = cluster.clock().await?;
        self.report(connection, clock.now().now_ms()).await?;
        let is_current = |request: &Request| clock.now().latest_ms() < request.expires_ms;
        let is_new = |request: &Request| self.operations.lock().iter().all(|operation| operation.id != request.id);
        let Some(request) = cluster.record(DISK_REQUEST.of(host)).get().await?.filter(is_current).filter(is_new) else {
            return Ok(());
        };
        self.operations.add(Operation::new(&request, clock.now().now_ms()));
        let accepted = async {
            ensure!(self.operations.running() < OPERATIONS_MAX, "too many disk commands are running on this host");
            let command = self.command(&request, connection.uses_systemd)?;
            self.report(connection, clock.now().now_ms()).await?;
            ensure!(is_current(&request), "the request expired before it could start");
            Ok(command)
        };
        match accepted.await {
            Ok(command) => drop(self.commands.spawn(run(command, request.id, self.operations.clone()))),
            Err(error) => self.operations.fail(&request.id, &format!("{error:#}")),
        }
        self.report(connection, clock.now().now_ms()).await
    }

    /// Stores a change of state at once, and new output when it is due.
    async fn report(&mut self, connection: &AgentConnection, now_ms: u64) -> Result<()> {
        let (operations, stored) = (self.operations.lock().clone(), self.stored.as_deref().unwrap_or_default());
        let states = |all: &[Operation]| all.iter().map(|one| (one.id.clone(), one.state)).collect::<Vec<_>>();
        let started_ms = operations.last().map_or(0, |operation| operation.started_ms);
        let is_due = now_ms.abs_diff(self.stored_ms) >= (now_ms.abs_diff(started_ms) / 2).min(PROGRESS_INTERVAL_MAX_MS);
        if states(&operations) != states(stored) || (operations != stored && is_due) {
            connection.cluster.record(DISK_OPERATIONS.of(&connection.host)).set(&serde_json::json!(operations)).await?;
            (self.stored, self.stored_ms) = (Some(operations), now_ms);
        }
        Ok(())
    }

    fn command(&self, request: &Request, uses_systemd: bool) -> Result<Command> {
        request.action.device().map_or(Ok(()), |device| check_device(self.data, Path::new(device)))?;
        let mut command = Command::new(if uses_systemd { Path::new("systemd-run") } else { self.program });
        if uses_systemd {
            // The agent's unit has a read-only /etc and a mount namespace of its own.
            command.args(["--collect", "--quiet", "--wait", "--pipe", "--"]).arg(self.program);
        }
        command.args(request.action.arguments()).args(request.is_dry_run.then_some("--dry-run"));
        command.arg("--data").arg(self.data).stdin(Stdio::null()).kill_on_drop(true);
        Ok(command)
    }
}

/// Accepts a block device, or a file that the operator has put into the cluster directory.
fn check_device(data: &Path, device: &Path) -> Result<()> {
    // systemd would expand `$` and `%`.
    let is_plain = device.to_str().is_some_and(|text| !text.contains(['$', '%']) && !text.contains(".."));
    let is_disk =
        device.starts_with("/dev") && fs::metadata(device).is_ok_and(|node| node.file_type().is_block_device());
    let is_own_file = device.parent() == Some(data) && fs::symlink_metadata(device).is_ok_and(|file| file.is_file());
    ensure!(
        is_plain && (is_disk || is_own_file),
        "invalid device `{}`: expected a block device of this host, or a file in {}",
        device.display(),
        data.display()
    );
    Ok(())
}

async fn run(mut command: Command, id: String, operations: Operations) {
    tracing::info!("running {:?} for the dashboard", command.as_std());
    let ran = async {
        let (sender, receiver) = pipe::pipe()?;
        let sender = sender.into_blocking_fd()?;
        let mut child = command.stdout(sender.try_clone()?).stderr(sender).spawn().context("start the command")?;
        // Closes this process's ends of the pipe.
        drop(command);
        let mut lines = BufReader::new(receiver).split(b'\n');
        while let Some(line) = lines.next_segment().await? {
            operations.change(&id, |operation| operation.print(&String::from_utf8_lossy(&line)));
        }
        anyhow::Ok(child.wait().await?)
    };
    match ran.await {
        Ok(status) if status.success() => operations.change(&id, |operation| operation.state = State::Done),
        Ok(status) if status.code().is_some() => operations.change(&id, |operation| operation.state = State::Failed),
        Ok(status) => operations.fail(&id, &format!("the command ended with {status}")),
        Err(error) => operations.fail(&id, &format!("{error:#}")),
    }
}
