//! The one binary: a subcommand per role and per operator command. No logic: it reads the command line and hands over.
//!
//! Daemons say one line on standard output when they serve, and end in order on SIGTERM or SIGINT. Everything else that
//! they have to say goes to their log.

mod arguments;
mod compat;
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
mod server;
mod simulator;
mod stopped_store;
mod store_bench;

use std::{env, ffi::OsString, process::ExitCode};

// Installs the global allocator.
use allocator as _;
use arguments::{Own, is_own, store::StoreVerb};
use clap::Parser;
use cli::PlacementTool;

fn main() -> ExitCode {
    #[cfg(target_arch = "x86_64")]
    if !cpu::check() {
        return ExitCode::FAILURE;
    }
    cli::set_config_fallback(discovery::find);
    let mut arguments: Vec<OsString> = env::args_os().collect();
    // The entry point of MinIO's image accepts `minio server …` as a command.
    if matches!(&arguments[..], [_, first, second, ..] if first == "minio" && second == "server") {
        arguments.remove(1);
    }
    let arguments = arguments::mount::from_mount_helper(&arguments).unwrap_or(arguments);
    if let Some((tool, arguments)) = placement_tool(&arguments) {
        return tool.run(&arguments);
    }
    let moved = arguments::with_options_last(&arguments);
    if moved.as_ref().unwrap_or(&arguments).get(1).is_some_and(|word| word == "--version" || word == "-V") {
        return end(manual::print_version());
    }
    if let Some(words) = asked_for_help(moved.as_ref().unwrap_or(&arguments)) {
        return end_of_manual(manual::help(&words));
    }
    let arguments = moved.filter(|moved| is_own(moved)).unwrap_or(arguments);
    if !is_own(&arguments) {
        return cli::run_with_host_settings(
            arguments,
            manual::built_commands,
            mon_state::check_arguments,
            &host_options::Settings,
        );
    }
    // Unlike the parser's error, the manual's names the right command.
    if let [_, family, verb, ..] = &arguments[..]
        && let Some(family) = ["disk", "host"].into_iter().find(|name| family == name && verb == "add")
    {
        return end_of_manual(manual::help(&[family.to_owned(), "add".to_owned()]));
    }
    let outcome = match Own::parse_from(arguments) {
        Own::Sim(options) => simulator::run(&options),
        Own::Compat(arguments::compat::Compat::Env(options)) => compat::print_environment(&options),
        Own::Man(options) => return end_of_manual(manual::man(&options.words, options.out.as_deref())),
        Own::Completions { shell } => manual::complete(shell),
        Own::Up(options) => local_cluster::up(&options),
        Own::Server(options) => return server::run(&options),
        Own::Init(options) => host_setup::init(&options),
        Own::Host(options) => return fleet::host(&options),
        Own::Device(options) => return fleet::device(&options),
        Own::Upgrade(options) => return fleet::upgrade(&options),
        Own::Join(options) => local_cluster::join(&options),
        Own::Down(options) => local_cluster::down(&options),
        Own::Disk(options) => return disks::run(&options),
        Own::Backup(command) => return daemon::backup::execute(&command),
        Own::Alert(command) => return daemon::backup::execute_alert(&command),
        Own::Mirror(command) => return daemon::backup::execute_mirror(&command),
        Own::Mon(options) => daemon::mon::execute(&options),
        Own::Osd(options) => daemon::osd::execute(&options),
        Own::Mgr(options) => daemon::mgr::execute(&options),
        Own::Mds(options) => daemon::mds::execute(&options),
        Own::Mount(options) => daemon::mount::execute(options),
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
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            local_cluster::say(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Like [`end`], but an unknown command has the exit code of invalid usage.
fn end_of_manual(outcome: anyhow::Result<()>) -> ExitCode {
    match outcome.as_ref().err().and_then(|error| error.downcast_ref()) {
        Some(error) => cli::Console { format: cli::Format::Plain }.fail(error),
        None => end(outcome),
    }
}

/// `ika`, `ika --help` or `ika help WORDS`: the words. Help of a single command is given where that is carried out.
fn asked_for_help(arguments: &[OsString]) -> Option<Vec<String>> {
    let words: Vec<String> = arguments.iter().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    match words.first().map(String::as_str) {
        None => Some(Vec::new()),
        Some("--help" | "-h" | "help") => {
            Some(words.into_iter().skip(1).take_while(|word| !word.starts_with('-')).collect())
        }
        Some(_) => None,
    }
}

/// `ika crushtool …`, or this binary called through a link named `crushtool`; likewise `osdmaptool`.
fn placement_tool(arguments: &[OsString]) -> Option<(PlacementTool, Vec<String>)> {
    let words = |from: usize| arguments[from..].iter().map(|word| word.to_string_lossy().into_owned()).collect();
    if let Some(tool) = arguments.first().and_then(|name| PlacementTool::of_name(name)) {
        return Some((tool, words(1)));
    }
    let tool = PlacementTool::of_name(arguments.get(1)?)?;
    Some((tool, words(2)))
}
