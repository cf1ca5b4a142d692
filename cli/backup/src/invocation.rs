//! Runs one command: its connection, its timeout, signals and its progress bar.

use std::{process::ExitCode, time::Duration};

use cli::{Console, Progress, Unit};
use client::{Cluster, Error, Result};
use jobs::Meter;
use tokio::{
    sync::OnceCell,
    time::{interval, timeout},
};

use crate::{
    AlertCommand, Command, Connection, MirrorCommand, alerts, arguments::Family, backups, job_commands, mirrors,
    remotes,
};

/// How long an interrupted command tries to remove its lock from a repository.
const UNLOCK_MAX: Duration = Duration::from_secs(10);

pub(crate) struct Invocation<'a> {
    pub console: Console,
    connection: &'a Connection,
    cluster: OnceCell<Cluster>,
}

impl Invocation<'_> {
    /// Connects at the first call, so that commands which need no cluster work without one.
    pub async fn cluster(&self) -> Result<&Cluster> {
        self.cluster.get_or_try_init(|| self.connection.connect()).await
    }
}

/// Runs any command except `ika job worker`. It ends early when `interrupted` completes.
pub async fn run(command: &Command, interrupted: impl Future<Output = ()>) -> ExitCode {
    let (Command::Backup(Family { connection, .. })
    | Command::Remote(Family { connection, .. })
    | Command::Job(Family { connection, .. })
    | Command::Schedule(Family { connection, .. })) = command;
    let work = async |call: &Invocation<'_>| match command {
        Command::Backup(family) => Box::pin(backups::run(call, &family.verb)).await,
        Command::Remote(family) => Box::pin(remotes::run(call, &family.verb)).await,
        Command::Job(family) => Box::pin(job_commands::run(call, &family.verb)).await,
        Command::Schedule(family) => Box::pin(job_commands::schedule_snapshots(call, &family.verb)).await,
    };
    invoke(connection, work, interrupted).await
}

/// Runs `ika mirror`. It ends early when `interrupted` completes.
pub async fn run_mirror(command: &MirrorCommand, interrupted: impl Future<Output = ()>) -> ExitCode {
    invoke(&command.connection, async |call| Box::pin(mirrors::run(call, &command.verb)).await, interrupted).await
}

/// Runs `ika alert`. It ends early when `interrupted` completes.
pub async fn run_alert(command: &AlertCommand, interrupted: impl Future<Output = ()>) -> ExitCode {
    invoke(&command.connection, async |call| Box::pin(alerts::run(call, &command.verb)).await, interrupted).await
}

async fn invoke(
    connection: &Connection,
    work: impl AsyncFnOnce(&Invocation<'_>) -> Result<()>,
    interrupted: impl Future<Output = ()>,
) -> ExitCode {
    let call = Invocation { console: connection.console(), connection, cluster: OnceCell::new() };
    let work = Box::pin(work(&call));
    let outcome = tokio::select! {
        outcome = timeout(connection.timeout.unwrap_or(Duration::MAX), work) => {
            outcome.unwrap_or_else(|_| Err(Error::retry("timed out")))
        }
        () = interrupted => Err(Error::closed("interrupted")),
    };
    if timeout(UNLOCK_MAX, backup_repository::finish_unlocking()).await.is_err() {
        call.console.remark("the repository is still locked; `ika backup unlock` removes the lock");
    }
    outcome.map_or_else(|error| call.console.fail(&error), |()| ExitCode::SUCCESS)
}

/// Shows the meter's progress on a terminal while `work` runs.
pub(crate) async fn with_progress<T>(meter: &Meter, work: impl Future<Output = T>) -> T {
    let (mut work, mut ticks) = (Box::pin(work), interval(Duration::from_millis(200)));
    let (mut bar, mut total) = (Progress::new(Unit::Bytes, None), 0);
    loop {
        tokio::select! {
            outcome = &mut work => return outcome,
            _ = ticks.tick() => {}
        }
        let progress = meter.progress();
        if progress.total != total {
            (bar, total) = (Progress::new(Unit::Bytes, Some(progress.total)), progress.total);
        }
        bar.reach(progress.done);
    }
}

/// Prints the meter's progress as lines of JSON on standard error while `work` runs, and once more at its end.
pub(crate) async fn with_progress_lines<T>(console: Console, meter: &Meter, work: impl Future<Output = T>) -> T {
    let (mut work, mut ticks) = (Box::pin(work), interval(Duration::from_secs(1)));
    loop {
        let outcome = tokio::select! {
            outcome = &mut work => Some(outcome),
            _ = ticks.tick() => None,
        };
        console.remark(&serde_json::json!({ "progress": meter.progress() }).to_string());
        if let Some(outcome) = outcome {
            return outcome;
        }
    }
}
