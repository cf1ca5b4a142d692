//! Arguments that daemons share.

use std::{net::IpAddr, path::PathBuf};

use clap::{Args, ValueEnum};

/// Format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Plain text
    Text,
    /// One JSON object per line
    Json,
}

/// Options of every daemon that has a data directory.
#[derive(Debug, Args)]
pub struct Daemon {
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", env = "IKA_CONFIG")]
    pub config: PathBuf,
    /// The daemon's id, such as `a` for mon.a or `3` for osd.3
    #[arg(long, value_name = "ID")]
    pub id: String,
    /// The daemon's data directory
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// The daemon's keyring [default: NAME.keyring next to the configuration file; without one, the cluster key is used]
    #[arg(long, value_name = "FILE")]
    pub keyring: Option<PathBuf>,
    /// Append log lines to this file; SIGHUP reopens it [default: standard error]
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// Format of log lines
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
    /// Address to listen on
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub listen: IpAddr,
}
