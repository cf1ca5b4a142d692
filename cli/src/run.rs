//! From the words of the command line to an exit code.

use std::{ffi::OsString, io, pin::pin, process::ExitCode, time::Duration};

use clap::{CommandFactory, FromArgMatches, Parser};
use client::{Cluster, Config, Error, Options, Result};
use telemetry::logging::{self, Destination, LineKind};
use types::{EntityKind, EntityName};

use crate::{
    arguments::{Arguments, Command, GlobalOptions, Meaning, MonitorCommand, S3Command, VerifyArguments, understand},
    config::{self, HostSettings},
    console::Console,
    daemon, dashboard, image, monitor, object,
    offline::{self, ArgumentCheck, CommandTree},
    placement_group,
    quorum::unless_quorum_is_lost,
    s3_gateway, verify,
};

/// Exit code for a wrong command line; clap's own.
const USAGE: u8 = 2;

/// How long a command that this program does not know waits for monitors that might know it.
const UNKNOWN_COMMAND_WAIT: Duration = Duration::from_secs(3);
/// How much longer `--help` waits for the monitors before it prints this program's own text.
const HELP_WAIT: Duration = Duration::from_secs(5);

/// Carries out an operator's command; `arguments` begins with the program's name.
pub fn run(arguments: Vec<OsString>) -> ExitCode {
    dispatch(arguments, None, |_| Ok(()), None)
}

/// Like [`run`], but corrects mistyped commands and prints help from `commands` where the monitors cannot.
pub fn run_with_commands(arguments: Vec<OsString>, commands: CommandTree) -> ExitCode {
    run_with_checks(arguments, commands, |_| Ok(()))
}

/// Like [`run_with_commands`], but also reports invalid arguments if the connection fails.
pub fn run_with_checks(arguments: Vec<OsString>, commands: CommandTree, check: ArgumentCheck) -> ExitCode {
    dispatch(arguments, Some(commands), check, None)
}

/// Like [`run_with_checks`], but `config` also covers the options of this host's daemons.
pub fn run_with_host_settings(
    arguments: Vec<OsString>,
    commands: CommandTree,
    check: ArgumentCheck,
    host: &dyn HostSettings,
) -> ExitCode {
    dispatch(arguments, Some(commands), check, Some(host))
}

fn dispatch(
    arguments: Vec<OsString>,
    commands: Option<CommandTree>,
    check: ArgumentCheck,
    host: Option<&dyn HostSettings>,
) -> ExitCode {
    let words: Option<Vec<String>> = arguments.into_iter().skip(1).map(|word| word.into_string().ok()).collect();
    let Some(words) = words else {
        eprintln!("ika: invalid command line: expected UTF-8 text");
        return ExitCode::from(USAGE);
    };

    match understand(&words) {
        Err(sentence) => {
            eprintln!("ika: {sentence}");
            ExitCode::from(USAGE)
        }
        Ok(Meaning::Monitor(command)) if command.words == ["health", "--probe"] && !command.help => {
            in_cluster(&command.global, async |cluster, console| {
                s3_gateway::probe(cluster, console).await.map(|()| ExitCode::SUCCESS)
            })
        }
        Ok(Meaning::Monitor(command)) => {
            in_runtime(&command.global, async |console| match config::run_locally(&command, host, console) {
                Some(outcome) => outcome.map(|()| ExitCode::SUCCESS),
                None => run_monitor_command(&command, commands, check, host, console).await,
            })
        }
        Ok(Meaning::Watch(global)) => in_cluster(&global, async |cluster, console| {
            monitor::watch(&cluster, console).await.map(|()| ExitCode::SUCCESS)
        }),
        Ok(Meaning::Daemon(command)) => {
            let console = Console { format: command.global.format };
            daemon::carry_out(&command, console).map_or_else(|error| console.fail(&error), |()| ExitCode::SUCCESS)
        }
        Ok(Meaning::Pg(global, command)) => in_cluster(&global, async |cluster, console| {
            placement_group::carry_out(&cluster, command, console).await.map(|()| ExitCode::SUCCESS)
        }),
        Ok(Meaning::Verify) => {
            let is_name = |word: &String| word == "osd" || word == "verify";
            let mut names = 0;
            let rest = words.iter().filter(|word| {
                let is_name = names < 2 && is_name(word);
                names += usize::from(is_name);
                !is_name
            });
            match VerifyArguments::try_parse_from(std::iter::once("ika osd verify".to_owned()).chain(rest.cloned())) {
                Err(error) => refuse(&error),
                Ok(arguments) => in_cluster(&arguments.global, async |cluster, console| {
                    verify::verify(&cluster, arguments.pool.as_deref(), console).await
                }),
            }
        }
        Ok(Meaning::Own) => match parse(&words) {
            Err(error) => refuse(&error),
            Ok(arguments) => match arguments.command {
                Command::Object(object) => in_cluster(&arguments.global, async |cluster, console| {
                    object::carry_out(&cluster, object, console).await.map(|()| ExitCode::SUCCESS)
                }),
                Command::Image(image) => {
                    image.run_locally(Console { format: arguments.global.format }).unwrap_or_else(|| {
                        in_runtime(&arguments.global, async |console| {
                            image::carry_out(&arguments.global, *image, console).await.map(|()| ExitCode::SUCCESS)
                        })
                    })
                }
                Command::Fs(command) => in_cluster(&arguments.global, async |cluster, console| {
                    crate::fs::execute(&cluster, command, arguments.global.timeout, console).await
                }),
                Command::Affected(command) => in_cluster(&arguments.global, async |cluster, console| {
                    crate::affected::execute(&cluster, &command, arguments.global.timeout, console).await
                }),
                // SIGINT is the normal end of a trace, which then still removes its watch.
                Command::S3(s3) if matches!(s3.command, S3Command::Trace { .. }) => {
                    in_runtime(&arguments.global, async |console| {
                        let cluster = connect_or_give_up(&arguments.global).await?;
                        s3_gateway::carry_out(cluster, s3, console).await.map(|()| ExitCode::SUCCESS)
                    })
                }
                Command::S3(s3) => in_cluster(&arguments.global, async |cluster, console| {
                    s3_gateway::carry_out(cluster, s3, console).await.map(|()| ExitCode::SUCCESS)
                }),
                Command::Dashboard(command) => in_cluster(&arguments.global, async |cluster, console| {
                    dashboard::carry_out(&cluster, &command, console).await.map(|()| ExitCode::SUCCESS)
                }),
                // `understand` takes these; only `ika -- status` comes here.
                _ => {
                    eprintln!("ika: unexpected `--` before the command");
                    ExitCode::from(USAGE)
                }
            },
        },
    }
}

async fn run_monitor_command(
    command: &MonitorCommand,
    commands: Option<CommandTree>,
    argument_check: ArgumentCheck,
    host: Option<&dyn HostSettings>,
    console: Console,
) -> Result<ExitCode> {
    let check = || commands.filter(|_| !command.help).map_or(Ok(()), |all| offline::check(&all(), &command.words));
    let own_help = commands.filter(|_| command.help && !console.format.is_json());
    let mut connecting = pin!(load_and_connect(&command.global));
    let connected = match tokio::time::timeout(UNKNOWN_COMMAND_WAIT, &mut connecting).await {
        Ok(connected) => connected,
        Err(_) if own_help.is_some() => {
            let connected = tokio::time::timeout(HELP_WAIT, connecting).await;
            connected.unwrap_or_else(|_| Err(Error::retry("the monitors have not replied")))
        }
        Err(_) => {
            check()?;
            connecting.await
        }
    };
    match (connected, own_help) {
        (Ok((config, cluster)), _) => {
            let work = until_interrupted(monitor::carry_out(&cluster, command, commands, host, console));
            unless_quorum_is_lost(&config, command.global.timeout, work).await
        }
        (Err(_), Some(all)) => console.data(&offline::help(&all(), &command.words)?).map(|()| ExitCode::SUCCESS),
        (Err(error), _) if command.help => Err(error),
        (Err(error), _) => check().and(offline::check_arguments(argument_check, &command.words)).and(Err(error)),
    }
}

fn parse(words: &[String]) -> Result<Arguments, clap::Error> {
    let adapt = |family: clap::Command| {
        if family.get_name() == "image" { image::with_named_arguments(family, words) } else { family }
    };
    let with_name = std::iter::once("ika").chain(words.iter().map(String::as_str));
    let matches = Arguments::command().mut_subcommands(adapt).try_get_matches_from(with_name)?;
    let mut arguments = Arguments::from_arg_matches(&matches)?;
    // The matches name a command by its first name, whichever alias was used.
    if let Command::Image(image) = &mut arguments.command
        && words.iter().find(|word| *word == "image" || *word == "rbd").is_some_and(|word| word == "rbd")
    {
        image.note_ceph_name();
    }
    Ok(arguments)
}

/// Help and version are data; everything else is an error.
fn refuse(error: &clap::Error) -> ExitCode {
    // Nobody can be told that the stream is closed.
    let _ = error.print();
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(USAGE))
}

/// Runs `work` on a connection, until it ends or SIGINT arrives.
fn in_cluster(global: &GlobalOptions, work: impl AsyncFnOnce(Cluster, Console) -> Result<ExitCode>) -> ExitCode {
    in_runtime(global, async |console| until_interrupted(work(connect_or_give_up(global).await?, console)).await)
}

async fn until_interrupted(work: impl Future<Output = Result<ExitCode>>) -> Result<ExitCode> {
    tokio::select! {
        // A command that also waits for SIGINT decides its own outcome.
        biased;
        outcome = work => outcome,
        interrupted = tokio::signal::ctrl_c() => match interrupted {
            Ok(()) => Err(Error::closed("interrupted; requests that were already sent may have taken effect")),
            Err(error) => Err(Error::internal(format!("cannot install the signal handler: {error}"))),
        },
    }
}

/// Connects for a command that is not a service. Without a quorum it fails after a minute, or after `--timeout`.
pub(crate) async fn connect_or_give_up(global: &GlobalOptions) -> Result<Cluster> {
    load_and_connect(global).await.map(|(_, cluster)| cluster)
}

async fn load_and_connect(global: &GlobalOptions) -> Result<(Config, Cluster)> {
    let config = config_of(global)?;
    let cluster = unless_quorum_is_lost(&config, global.timeout, connect_to(&config, global)).await?;
    Ok((config, cluster))
}

/// Connects to the cluster that `ika.toml` describes.
pub(crate) async fn connect(global: &GlobalOptions) -> Result<Cluster> {
    connect_to(&config_of(global)?, global).await
}

async fn connect_to(config: &Config, global: &GlobalOptions) -> Result<Cluster> {
    let cluster = Cluster::connect_with(config, Options { timeout: global.timeout, ..Options::default() }).await?;
    Console { format: global.format }.report_waits(&cluster);
    Ok(cluster)
}

pub(crate) fn config_of(global: &GlobalOptions) -> Result<Config> {
    let mut config = crate::load_config(global.config.as_deref())?;
    let by_id = global.entity_id.as_ref().map(|id| EntityName::new(EntityKind::Client, id));
    if let Some(name) = global.entity.clone().or(by_id) {
        config.name = name;
    }
    if let Some(keyring) = &global.entity_keyring {
        // Where the file names one it is seen from there; here it is seen from where the words are said.
        config.keyring = Some(
            std::path::absolute(keyring)
                .map_err(|error| Error::invalid(format!("invalid keyring path {}: {error}", keyring.display())))?,
        );
    }
    Ok(config)
}

/// Runs `work` to its end. Signals are left to `work`.
fn in_runtime(global: &GlobalOptions, work: impl AsyncFnOnce(Console) -> Result<ExitCode>) -> ExitCode {
    let console = Console { format: global.format };
    let outcome = start_log("admin").and_then(|()| {
        // One thread: a command is one conversation, and each operation costs no hop between threads.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime =
            runtime.map_err(|error: io::Error| Error::internal(format!("cannot start the async runtime: {error}")))?;
        let outcome = runtime.block_on(work(console));
        // A read of standard input cannot be interrupted; the process ends around it.
        runtime.shutdown_background();
        outcome
    });
    outcome.unwrap_or_else(|error| console.fail(&error))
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
