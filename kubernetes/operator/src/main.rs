//! The Kubernetes operator of ika, and the commands that prepare the volumes of its pods.
//!
//! This program observes and acts; `reconciler` decides. It reaches the storage cluster only by running `ika`.

mod api;
mod controller;
mod ika;
mod pass;
mod prepare;
mod volumes;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context, Result};
use clap::{Arg, ArgMatches, Command, value_parser};

fn option(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value).help(help).required(true)
}

fn command() -> Command {
    let daemon = [option("id", "ID", "The daemon's id"), option("data", "DIR", "The daemon's data directory")];
    let interval = option("interval", "SECONDS", "Check each cluster at least this often");
    Command::new("ika-operator")
        .version(env!("CARGO_PKG_VERSION"))
        .about("Run ika clusters on Kubernetes")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            Command::new("run")
                .about("Reconcile the resources of the current namespace until SIGTERM or SIGINT")
                .arg(option("image", "IMAGE", "The image of a cluster that names none"))
                .arg(option("heartbeat", "FILE", "Create this file after each interval, for a probe").required(false))
                .arg(interval.required(false).default_value("5").value_parser(value_parser!(u64).range(1..=300))),
        )
        .subcommand(
            Command::new("prepare-mon")
                .about("Create a monitor's data directory unless it exists; reads $IKA_CONFIG")
                .args(daemon.clone())
                .arg(option("address", "IP:PORT", "The monitor's address")),
        )
        .subcommand(
            Command::new("prepare-osd")
                .about("Format an empty device for a new OSD; reads $IKA_CONFIG")
                .args(daemon)
                .arg(option("uuid", "UUID", "The OSD's UUID"))
                .arg(option("device", "PATH", "The OSD's device"))
                .arg(option("encrypt-for", "HOST", "Encrypt the disk with a key of this host").required(false)),
        )
}

async fn execute(name: &str, arguments: &ArgMatches) -> Result<()> {
    let text = |name: &str| arguments.get_one::<String>(name).expect("the option is required").as_str();
    if name == "run" {
        let interval = Duration::from_secs(*arguments.get_one("interval").expect("the option has a default"));
        return controller::run(text("image"), interval, arguments.get_one("heartbeat")).await;
    }
    let config = PathBuf::from(std::env::var_os("IKA_CONFIG").context("IKA_CONFIG is not set")?);
    match name {
        "prepare-mon" => prepare::monitor(&config, text("id"), text("data"), text("address")).await,
        _ => prepare::osd(),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let matches = command().get_matches();
    let (name, arguments) = matches.subcommand().expect("a subcommand is required");
    match execute(name, arguments).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ika-operator: {error:#}");
            ExitCode::FAILURE
        }
    }
}
