//! Arguments of `ika mds run`.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};

use super::{
    daemon::{Logging, PortRange},
    parse_duration, parse_size,
};

/// Commands that run on the host of a metadata server.
#[derive(Debug, Subcommand)]
pub enum MdsVerb {
    /// Run a metadata server until SIGTERM or SIGINT; the monitors make it active or a standby
    Run(RunMds),
}

/// `ika mds run`
#[derive(Debug, Args)]
pub struct RunMds {
    /// The cluster configuration file [default: $IKA_CONFIG, or ika.toml in ika-data, /etc/ika or /var/lib/ika]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The server's id, such as `a` for mds.a; unique in the cluster [default: the hostname]
    #[arg(long, value_name = "ID")]
    pub id: Option<String>,
    /// Address to listen on; every client of the file system must reach it
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub listen: IpAddr,
    /// Port to listen on; 0 picks a free one of the range
    #[arg(long, value_name = "PORT", default_value_t = 0)]
    pub port: u16,
    /// The ports to choose from
    #[command(flatten)]
    pub ports: PortRange,
    /// Memory for cached metadata [default: 256M, or less on a small host]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub cache_size: Option<u64>,
    /// Blocklist a client that does not respond for this time [default: 20s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub session_timeout: Option<Duration>,
    /// The daemon's keyring [default: NAME.keyring next to the configuration file; without one, the cluster key is used]
    #[arg(long, value_name = "FILE")]
    pub keyring: Option<PathBuf>,
    #[command(flatten)]
    pub logging: Logging,
}
