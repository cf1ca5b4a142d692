//! From the words of the command line to an exit code.

use std::{
    ffi::OsString,
    io,
    process::{ExitCode, Termination},
};

use clap::Parser;
use client::{Cluster, Error, Result};
use telemetry::logging::{self, Destination, LineKind};

use crate::{
    CommandLine, Connection, Runner, affected,
    arguments::{Arguments, Command, OsdCommand, S3Command, WordOptions, tree},
    call::{Call, Program},
    config::HostSettings,
    console::Console,
    dashboard, fs, image, object,
    offline::{ArgumentCheck, CommandTree},
    s3_gateway, verify,
};

/// Exit code for a wrong command line; clap's own.
const USAGE: u8 = 2;

/// Carries out an operator's command; `arguments` begins with the program's name.
pub fn run(arguments: Vec<OsString>) -> ExitCode {
    dispatch(&resolve(arguments), Program { commands: None, check: |_| Ok(()), host: None })
}

/// Like [`run`], but corrects mistyped commands and prints help from `commands` where the monitors cannot.
pub fn run_with_commands(arguments: Vec<OsString>, commands: CommandTree) -> ExitCode {
    run_with_checks(arguments, commands, |_| Ok(()))
}

/// Like [`run_with_commands`], but also reports invalid arguments if the connection fails.
pub fn run_with_checks(arguments: Vec<OsString>, commands: CommandTree, check: ArgumentCheck) -> ExitCode {
    dispatch(&resolve(arguments), Program { commands: Some(commands), check, host: None })
}

/// Like [`run_with_checks`], but `config` also covers the options of this host's daemons.
pub fn run_with_host_settings(
    arguments: Vec<OsString>,
    commands: CommandTree,
    check: ArgumentCheck,
    host: &dyn HostSettings,
) -> ExitCode {
    run_line(&resolve(arguments), commands, check, host)
}

/// Like [`run_with_host_settings`], for a line that the program has resolved.
pub fn run_line(line: &CommandLine, commands: CommandTree, check: ArgumentCheck, host: &dyn HostSettings) -> ExitCode {
    dispatch(line, Program { commands: Some(commands), check, host: Some(host) })
}

#[expect(clippy::needless_pass_by_value, reason = "the public functions take the arguments by value")]
fn resolve(arguments: Vec<OsString>) -> CommandLine {
    CommandLine::resolve(&tree(), &arguments)
}

fn dispatch(line: &CommandLine, program: Program<'_>) -> ExitCode {
    if line.leading.iter().chain(&line.rest).any(|word| word.to_str().is_none()) {
        eprintln!("ika: invalid command line: expected UTF-8 text");
        return ExitCode::from(USAGE);
    }
    let run_words = |options| {
        let call = Call::new(program, options, &line.words.words);
        in_runtime(call.console, until_interrupted(call.run()))
    };
    let outcome = match line.runner {
        Runner::Words => WordOptions::try_parse_from(&line.words.options).map(run_words),
        _ => run_parsed(line),
    };
    outcome.unwrap_or_else(|error| {
        // Nobody can be told that the stream is closed.
        let _ = error.print();
        ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(USAGE))
    })
}

fn run_parsed(line: &CommandLine) -> Result<ExitCode, clap::Error> {
    let parser = tree().mut_subcommand("image", |image| image::with_named_arguments(image, line));
    let Arguments { connection, command } = line.parse(parser)?;
    let (console, timeout) = (connection.console(), connection.timeout);
    Ok(match command {
        Command::Object(mut object) => {
            object.ceph.follows_environment = line.has_ceph_name();
            let work = async {
                object::carry_out(&object.ceph.connect_for_objects(&connection).await?, object, console).await
            };
            in_runtime(console, until_interrupted(work))
        }
        Command::Image(mut image) => {
            image.ceph.follows_environment = line.has_ceph_name();
            image.note(line);
            let code = image.run_locally(console);
            code.unwrap_or_else(|| in_runtime(console, image::carry_out(&connection, *image, console)))
        }
        // SIGINT is the normal end of a trace, which then still removes its watch.
        Command::S3(s3) if matches!(s3.command, S3Command::Trace { .. }) => {
            in_runtime(console, async { s3_gateway::carry_out(connection.connect().await?, s3, console).await })
        }
        Command::S3(s3) => in_cluster(&connection, async |cluster| s3_gateway::carry_out(cluster, s3, console).await),
        Command::Fs(fs) => in_cluster(&connection, async |cluster| fs::execute(&cluster, fs, timeout, console).await),
        Command::Affected(causes) => {
            in_cluster(&connection, async |cluster| affected::execute(&cluster, &causes, timeout, console).await)
        }
        Command::Dashboard(command) => {
            in_cluster(&connection, async |cluster| dashboard::carry_out(&cluster, &command, console).await)
        }
        Command::Osd(OsdCommand::Verify { pool }) => {
            in_cluster(&connection, async |cluster| verify::verify(&cluster, pool.as_deref(), console).await)
        }
    })
}

/// Runs `work` on a connection, until it ends or SIGINT arrives.
fn in_cluster<T: Termination>(connection: &Connection, work: impl AsyncFnOnce(Cluster) -> Result<T>) -> ExitCode {
    in_runtime(connection.console(), until_interrupted(async { work(connection.connect().await?).await }))
}

async fn until_interrupted<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        // A command that also waits for SIGINT decides its own outcome.
        biased;
        outcome = Box::pin(work) => outcome,
        interrupted = tokio::signal::ctrl_c() => match interrupted {
            Ok(()) => Err(Error::closed("interrupted; requests that were already sent may have taken effect")),
            Err(error) => Err(Error::internal(format!("cannot install the signal handler: {error}"))),
        },
    }
}

/// Runs `work` to its end. Signals are left to `work`.
fn in_runtime(console: Console, work: impl Future<Output = Result<impl Termination>>) -> ExitCode {
    let outcome = start_log("admin").and_then(|()| {
        // One thread: a command is one conversation, and each operation costs no hop between threads.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime =
            runtime.map_err(|error: io::Error| Error::internal(format!("cannot start the async runtime: {error}")))?;
        let outcome = runtime.block_on(work);
        // A read of standard input cannot be interrupted; the process ends around it.
        runtime.shutdown_background();
        outcome
    });
    outcome.map_or_else(|error| console.fail(&error), Termination::report)
}

/// Starts the log of the command `name`. Only warnings go to standard error, unless `IKA_LOG` asks for more.
///
/// # Errors
/// When `IKA_LOG` is invalid, or the process already has a log.
pub fn start_log(name: &str) -> Result<()> {
    logging::start("client", name, Destination::Stderr, LineKind::Text)?;
    if std::env::var_os(logging::FILTER_VARIABLE).is_none() {
        logging::set_level("warn")?;
        // The S3 protocol library logs every refusal as an error, and only the default level leaves it out.
        logging::choose("s3s=off")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_logs_only_warnings_by_default() {
        start_log("admin").unwrap();
        let expected = std::env::var(logging::FILTER_VARIABLE);
        assert_eq!(logging::filter(), expected.as_deref().unwrap_or("warn,openraft=off,s3s=off"));
    }
}
