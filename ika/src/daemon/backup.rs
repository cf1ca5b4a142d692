//! Runs `ika backup`, `ika mirror`, `ika remote`, `ika schedule` and `ika job`, whose worker is a daemon.

use std::process::ExitCode;

use anyhow::{Result, ensure};
use cli_backup::{AlertCommand, Command, Connection, MirrorCommand, WorkerOptions};
use tokio::signal::unix::{SignalKind, signal};

use super::{Admin, announce_ready, multi_thread, shutdown_signal, start_log, this_host};
use crate::{arguments::daemon::LogFormat, end};

/// Runs one of the commands.
pub fn execute(command: &Command) -> ExitCode {
    if let Some((connection, options)) = command.worker() {
        return end(run_worker(connection, options));
    }
    block_on("backup", async {
        // restic sends this signal to the holder of a lock, to see whether it is alive.
        let _ignored = signal(SignalKind::hangup())?;
        Ok(cli_backup::run(command, shutdown_signal()?).await)
    })
}

/// Runs `ika mirror`.
pub fn execute_mirror(command: &MirrorCommand) -> ExitCode {
    block_on("mirror", async { Ok(cli_backup::run_mirror(command, shutdown_signal()?).await) })
}

/// Runs `ika alert`.
pub fn execute_alert(command: &AlertCommand) -> ExitCode {
    block_on("alert", async { Ok(cli_backup::run_alert(command, shutdown_signal()?).await) })
}

fn block_on(name: &'static str, command: impl Future<Output = Result<ExitCode>>) -> ExitCode {
    let run = || {
        cli::start_log(name)?;
        let runtime = multi_thread()?;
        let code = runtime.block_on(command);
        // A write to a directory that hangs must not keep the process alive.
        runtime.shutdown_background();
        code
    };
    run().unwrap_or_else(|error| end(Err(error)))
}

fn run_worker(connection: &Connection, options: &WorkerOptions) -> Result<()> {
    connection.check_for_daemon()?;
    let id = options.id.clone().map_or_else(this_host, Ok)?;
    ensure!(
        (1..=64).contains(&id.len()) && !id.contains('/'),
        "invalid --id `{id}`: expected 1 to 64 bytes without `/`"
    );
    let format = if options.log_format == "json" { LogFormat::Json } else { LogFormat::Text };
    start_log("job", &id, options.log.as_deref(), format)?;
    let config = connection.load_config()?;
    let (admin, runtime) = (Admin::begin(&config, &format!("job.{id}")), multi_thread()?);
    let ready = || announce_ready(&format!("job.{id} runs the jobs of the cluster"));
    let outcome = runtime.block_on(async {
        Ok(cli_backup::run_worker(&config, &id, options, &admin.desk, &ready, shutdown_signal()?).await?)
    });
    runtime.shutdown_background();
    outcome
}
