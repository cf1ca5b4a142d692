//! Arguments of `ika osd run`, `create`, `prepare` and `watch-exit`.

use std::path::PathBuf;

use clap::{Args, Subcommand, builder::FalseyValueParser};
use cli::{Declare, Effect::Creates};
use types::Uuid;

use super::{daemon::Daemon, parse_size, unless_empty};

/// OSD commands that run on the OSD's host.
#[derive(Debug, Subcommand)]
pub enum OsdVerb {
    /// Run an OSD until it receives SIGTERM or SIGINT
    Run(RunOsd),
    /// Format a device or a new backing file for an OSD
    #[command(effect = Creates)]
    Create(CreateOsd),
    /// Check a device and format it for an OSD that has never started; do nothing if the OSD has a store
    Prepare(PrepareOsd),
    /// Report to the monitors when an OSD process dies; `ika osd run` starts this exit watcher
    #[command(alias = "witness")]
    WatchExit(WatchExit),
}

/// `ika osd run`
#[derive(Debug, Args)]
pub struct RunOsd {
    /// Common daemon options
    #[command(flatten)]
    pub daemon: Daemon,
    /// Name of this host in the CRUSH hierarchy [default: the hostname]
    #[arg(long, value_name = "NAME")]
    pub host: Option<String>,
    /// Memory budget for the store's caches and write buffers; operations in flight use additional memory
    /// [default: 1G, or less on a small host]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub memory: Option<u64>,
    /// Use TCP instead of a Unix socket for peers and clients on the same host
    #[arg(long, env = "IKA_NO_LOCAL_SOCKET", value_parser = FalseyValueParser::new())]
    pub no_local_socket: bool,
    /// Discard (TRIM) freed space, for flash and thinly provisioned devices
    #[arg(long)]
    pub discard: bool,
    /// The ports to choose from
    #[command(flatten)]
    pub ports: super::daemon::PortRange,
}

/// `ika osd watch-exit`
#[derive(Debug, Args)]
pub struct WatchExit {
    /// The OSD's own options
    #[command(flatten)]
    pub daemon: Daemon,
    /// Boot nonce of the OSD process
    #[arg(long, value_name = "NUMBER")]
    pub nonce: u64,
}

/// `ika osd create`
#[derive(Debug, Args)]
pub struct CreateOsd {
    /// Common daemon options
    #[command(flatten)]
    pub daemon: Daemon,
    /// The UUID that was registered for this id with `ika osd new` [default: a new UUID]
    #[arg(long, value_name = "UUID")]
    pub uuid: Option<Uuid>,
    /// Create the backing file `block` with this size; otherwise `block` must exist as a file or a link to a device
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub size: Option<u64>,
    /// Create a backing file `block` that grows and shrinks with the data; only release 4 and later can open it
    #[arg(long, conflicts_with_all = ["size", "external_journal"])]
    pub growing: bool,
    /// Keep the journal in the data directory instead of on `block`, for a hard disk whose directory is on an SSD
    #[arg(long)]
    pub external_journal: bool,
    /// Keep the journal and the metadata of a growing OSD in DIR/db-UUID; only release 6 and later can open it
    #[arg(long, value_name = "DIR", requires = "growing")]
    pub db_dir: Option<PathBuf>,
}

/// `ika osd prepare`
#[derive(Debug, Args)]
pub struct PrepareOsd {
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", env = unless_empty("IKA_CONFIG"))]
    pub config: PathBuf,
    /// The OSD's number
    #[arg(long, value_name = "ID")]
    pub id: u32,
    /// The OSD's data directory
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// The UUID that was registered for this id with `ika osd new`
    #[arg(long, value_name = "UUID")]
    pub uuid: Uuid,
    /// The OSD's device
    #[arg(long, value_name = "PATH")]
    pub device: PathBuf,
    /// Encrypt or unlock the disk with a key that the monitors keep for this host, and mount the data directory
    #[arg(long, value_name = "HOST")]
    pub encrypt_for: Option<String>,
    /// Erase the store of this purged OSD from the device
    #[arg(long, value_name = "UUID", env = unless_empty("IKA_OSD_REPLACES"))]
    pub replaces: Option<Uuid>,
}
