//! Arguments of `ika osd run`, `create` and `watch-exit`.

use clap::{Args, Subcommand, builder::FalseyValueParser};
use types::Uuid;

use super::{daemon::Daemon, parse_size};

/// `ika osd run`, `ika osd create`
#[derive(Debug, Args)]
pub struct Osd {
    /// The subcommand
    #[command(subcommand)]
    pub verb: OsdVerb,
}

/// OSD commands that run on the OSD's host.
#[derive(Debug, Subcommand)]
pub enum OsdVerb {
    /// Run an OSD until it receives SIGTERM or SIGINT
    Run(RunOsd),
    /// Format a device or a new backing file for an OSD
    Create(CreateOsd),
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
    #[arg(long, value_name = "SIZE", value_parser = parse_size, default_value = "1G")]
    pub memory: u64,
    /// Use TCP instead of a Unix socket for peers and clients on the same host
    #[arg(long, env = "IKA_NO_LOCAL_SOCKET", value_parser = FalseyValueParser::new())]
    pub no_local_socket: bool,
    /// Discard (TRIM) freed space, for flash and thinly provisioned devices
    #[arg(long)]
    pub discard: bool,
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
    /// Keep the journal in the data directory instead of on `block`, for a hard disk whose directory is on an SSD
    #[arg(long)]
    pub external_journal: bool,
}
