//! The one binary: a subcommand per role and per operator command. No logic: it reads the command line and hands over.
//!
//! Daemons say one line on standard output when they serve, and end in order on SIGTERM or SIGINT. Everything else that
//! they have to say goes to their log.

mod arguments;
mod commands;
mod compat;
mod completion;
#[cfg(target_arch = "x86_64")]
mod cpu;
mod crash_reports;
mod daemon;
mod discovery;
mod disks;
mod exit_watcher;
mod fleet;
mod floating_address;
mod host_network;
mod host_options;
mod host_setup;
mod local_cluster;
mod manual;
mod nfs_share;
mod port_handover;
mod server;
mod simulator;
mod stopped_store;
mod store_bench;

use std::{env, ffi::OsString, process::ExitCode};

// Installs the global allocator.
use allocator as _;
use arguments::{Own, store::StoreVerb};
use clap::CommandFactory;
use cli::{CommandLine, Console, Effect, Format, PlacementTool, Runner};
use types::{Error, ErrorKind};

fn main() -> ExitCode {
    #[cfg(target_arch = "x86_64")]
    if !cpu::check() {
        return ExitCode::FAILURE;
    }
    let mut arguments: Vec<OsString> = env::args_os().collect();
    // The entry point of MinIO's image accepts `minio server …` as a command.
    if matches!(&arguments[..], [_, first, second, ..] if first == "minio" && second == "server") {
        arguments.remove(1);
    }
    // A link to the program may have the name of a tool.
    if let Some(tool) = arguments.first().and_then(|name| PlacementTool::of_name(name)) {
        return tool.run(&texts(&arguments[1..]));
    }
    let arguments = arguments::mount::from_mount_helper(&arguments).unwrap_or(arguments);
    let line = CommandLine::resolve(&commands::tree(), &arguments);
    cli::set_stop_check(discovery::stopped_server);
    if let Some(word) =
        arguments.get(1).filter(|word| *word == completion::REQUEST || *word == completion::WORD_REQUEST)
    {
        cli::set_config_fallback(|missing| discovery::find(missing, false));
        let print = if word == completion::REQUEST { completion::print_names } else { completion::print_offers };
        return print(&texts(&arguments[2..]));
    }
    cli::set_config_fallback(match line.effect {
        Effect::Reads | Effect::Creates => |missing| discovery::find(missing, false),
        Effect::Changes => |missing| discovery::find(missing, true),
    });
    let words = texts(&[&line.name[..], &line.rest].concat());
    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] if line.leading.is_empty() => end(manual::overview()),
        ["--help" | "-h"] => end(manual::overview()),
        ["--version" | "-V", ..] => end(manual::print_version()),
        ["--help" | "-h" | "help", ..] => {
            end_of_manual(manual::help(words[1..].split(|word| word.starts_with('-')).next().unwrap_or_default()))
        }
        // Unlike the parser's error, the manual's names the right command.
        ["disk" | "host", "add", ..] => end_of_manual(manual::help(&words[..2])),
        _ if line.runner == Runner::Program => {
            run(line.parse(manual::with_examples(Own::command())).unwrap_or_else(|error| error.exit()))
        }
        _ => match cli::run_line(&line, manual::built_commands, mon_state::check_arguments, &host_options::Settings) {
            ExitCode::SUCCESS if line.runner == Runner::Client => end(manual::complete_help(&words)),
            code => code,
        },
    }
}

fn texts(words: &[OsString]) -> Vec<String> {
    words.iter().map(|word| word.to_string_lossy().into_owned()).collect()
}

fn run(command: Own) -> ExitCode {
    let outcome = match command {
        Own::Crushtool(options) => return PlacementTool::Crush.run(&options.words),
        Own::Osdmaptool(options) => return PlacementTool::OsdMap.run(&options.words),
        Own::Sim(options) => simulator::run(&options),
        Own::Compat(arguments::compat::Compat::Env(options)) => {
            return end_in(options.connection.console(), compat::print_environment(&options));
        }
        Own::Man(options) => return end_of_manual(manual::man(&options.words, options.out.as_deref())),
        Own::Completions { shell } => manual::complete(shell),
        Own::Up(options) => local_cluster::up(&options),
        Own::Server(options) => return server::run(&options),
        Own::Init(options) => host_setup::init(&options),
        Own::Host(options) => return fleet::host(&options),
        Own::Device(options) => return fleet::device(&options),
        Own::Upgrade(options) => return fleet::upgrade(&options),
        Own::Join(options) => local_cluster::join(&options),
        Own::Down(options) => {
            let down = async |console, _: local::Progress<'_>| local_cluster::down(&options, console).await;
            let is_done = fleet::reported(&options.directory.connection, down) == ExitCode::SUCCESS;
            return ExitCode::from(u8::from(!is_done));
        }
        Own::Disk(options) => return disks::run(&options),
        Own::Backup(command) => return daemon::backup::execute(&command),
        Own::Alert(command) => return daemon::backup::execute_alert(&command),
        Own::Mirror(command) => return daemon::backup::execute_mirror(&command),
        Own::Mon(options) => daemon::mon::execute(&options),
        Own::Osd(options) => daemon::osd::execute(&options),
        Own::Mgr(options) => daemon::mgr::execute(&options),
        Own::Mds(options) => daemon::mds::execute(&options),
        Own::Mount(options) => return end_in(options.connection.console(), daemon::mount::execute(options)),
        Own::Nfs(options) => match &options.verb {
            arguments::nfs::NfsVerb::Run(run) => daemon::nfs::execute(run),
            arguments::nfs::NfsVerb::Share(share) => return nfs_share::run(share),
        },
        Own::Nbd(options) => daemon::nbd::execute(&options),
        Own::Csi(options) => daemon::csi::execute(&options),
        Own::S3(options) => daemon::s3::execute(&options),
        Own::Store(options) => match &options.verb {
            StoreVerb::Stopped(verb) => return stopped_store::run(verb),
            StoreVerb::Bench(bench) => store_bench::measure(bench),
        },
    };
    end(outcome)
}

fn end(outcome: anyhow::Result<()>) -> ExitCode {
    end_in(Console { format: Format::Plain }, outcome)
}

/// Every failure has the exit code 1.
fn end_in(console: Console, outcome: anyhow::Result<()>) -> ExitCode {
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    let _ = console.fail(&with_kind(error));
    ExitCode::FAILURE
}

/// The whole message, with the kind of its cause.
#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn with_kind(error: anyhow::Error) -> Error {
    let kind = error.downcast_ref::<Error>().map_or(ErrorKind::Closed, |cause| cause.kind);
    Error { kind, message: format!("{error:#}") }
}

/// Like [`end`], but an unknown command has the exit code of invalid usage.
fn end_of_manual(outcome: anyhow::Result<()>) -> ExitCode {
    match outcome.as_ref().err().and_then(|error| error.downcast_ref()) {
        Some(error) => Console { format: Format::Plain }.fail(error),
        None => end(outcome),
    }
}
