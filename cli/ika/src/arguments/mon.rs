//! Arguments of `ika mon run`, `create` and `rebuild`.

use std::{net::SocketAddr, path::PathBuf};

use clap::{Args, Subcommand};

use super::daemon::Daemon;

/// `ika mon run`, `ika mon create`
#[derive(Debug, Args)]
pub struct Mon {
    /// The subcommand
    #[command(subcommand)]
    pub verb: MonVerb,
}

/// Monitor commands that run on the monitor's host.
#[derive(Debug, Subcommand)]
pub enum MonVerb {
    /// Run a monitor until it receives SIGTERM or SIGINT
    Run(Daemon),
    /// Create the data directory of a cluster's first monitor, or with --join of an additional monitor
    Create(CreateMon),
    /// Rebuild a monitor from the maps stored on OSDs, after all monitors were lost
    Rebuild(RebuildMon),
}

/// `ika mon rebuild`
#[derive(Debug, Args)]
pub struct RebuildMon {
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", env = "IKA_CONFIG")]
    pub config: PathBuf,
    /// The monitor's id, such as `a` for mon.a
    #[arg(long, value_name = "ID")]
    pub id: String,
    /// The monitor's data directory
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// Data directories or devices of stopped OSDs; give as many as possible, so that the newest map is found
    #[arg(long, value_name = "OSD", num_args = 1.., required_unless_present = "from_backup")]
    pub from_osds: Vec<PathBuf>,
    /// A file from `ika mon backup`, to restore what OSDs do not store: keys, mutes and configuration history
    #[arg(long, value_name = "FILE")]
    pub from_backup: Option<PathBuf>,
}

/// `ika mon create`
#[derive(Debug, Args)]
pub struct CreateMon {
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", env = "IKA_CONFIG")]
    pub config: PathBuf,
    /// The monitor's id, such as `a` for mon.a
    #[arg(long, value_name = "ID")]
    pub id: String,
    /// The monitor's data directory
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// Address of the monitor [default: from the configuration file, where `a` is the first monitor]
    #[arg(long, value_name = "IP:PORT")]
    pub address: Option<SocketAddr>,
    /// Join the monitors in the configuration file instead of bootstrapping a cluster
    #[arg(long)]
    pub join: bool,
}
