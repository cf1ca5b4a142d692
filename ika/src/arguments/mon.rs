//! Arguments of `ika mon run`, `create` and `rebuild`.

use std::{net::SocketAddr, path::PathBuf};

use clap::{Args, Subcommand};
use cli::{Declare, Effect::Creates};

use super::{daemon::Daemon, unless_empty};

/// Monitor commands that run on the monitor's host.
#[derive(Debug, Subcommand)]
pub enum MonVerb {
    /// Run a monitor until it receives SIGTERM or SIGINT
    Run(RunMon),
    /// Create the data directory of a cluster's first monitor, or with --join of an additional monitor
    #[command(effect = Creates)]
    Create(CreateMon),
    /// Recover from a lost quorum: create a new first monitor from a surviving monitor, a backup or OSDs
    Rebuild(RebuildMon),
}

/// `ika mon run`
#[derive(Debug, Args)]
pub struct RunMon {
    /// Common daemon options
    #[command(flatten)]
    pub daemon: Daemon,
    /// Move the monitor to this address, which it keeps for later starts [default: its last address]
    #[arg(long, value_name = "IP:PORT")]
    pub address: Option<SocketAddr>,
    /// Keep a current backup, with all keys, as `monitors` in this existing directory; may be repeated
    #[arg(long, value_name = "DIR")]
    pub backup_to: Vec<PathBuf>,
}

/// `ika mon rebuild`
#[derive(Debug, Args)]
pub struct RebuildMon {
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", env = unless_empty("IKA_CONFIG"))]
    pub config: PathBuf,
    /// The monitor's id, such as `a` for mon.a
    #[arg(long, value_name = "ID")]
    pub id: String,
    /// The data directory to create; it must be new or empty
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// Data directories or devices of stopped OSDs; give as many as possible, so that the newest map is found
    #[arg(long, value_name = "OSD", num_args = 1.., required_unless_present_any = ["from_backup", "from_monitor"])]
    pub from_osds: Vec<PathBuf>,
    /// A file from `ika mon backup`, to restore what OSDs do not store: keys, mutes and configuration history; of
    /// several files, the newest is used
    #[arg(long, value_name = "FILE", num_args = 1.., group = "monitor_state")]
    pub from_backup: Vec<PathBuf>,
    /// Data directories of stopped surviving monitors; keeps client keys, and retires these directories
    #[arg(long, value_name = "DIR", num_args = 1.., group = "monitor_state")]
    pub from_monitor: Vec<PathBuf>,
    /// Use the survivor's map even if no OSD confirms that it is the newest, or the OSDs' map if the backup's is newer
    /// and the changes between are missing
    #[arg(long, requires = "monitor_state")]
    pub yes_i_really_mean_it: bool,
}

/// `ika mon create`
#[derive(Debug, Args)]
pub struct CreateMon {
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", env = unless_empty("IKA_CONFIG"))]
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
