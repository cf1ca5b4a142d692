//! Arguments that daemons share.

use std::{net::IpAddr, path::PathBuf};

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use super::unless_empty;

/// The default port of a gateway. It lies in Ceph's range, and a gateway starts after the OSDs.
const S3_PORT: u16 = 7480;

/// Format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Plain text
    Text,
    /// One JSON object per line
    Json,
}

/// The log options of every daemon.
#[derive(Debug, Args)]
pub struct Logging {
    /// Append log lines to this file; SIGHUP reopens it [default: standard error]
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// Format of log lines
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
}

/// Options of every daemon that has a data directory.
#[derive(Debug, Args)]
pub struct Daemon {
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", env = unless_empty("IKA_CONFIG"))]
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
    #[command(flatten)]
    pub logging: Logging,
    /// Address to listen on
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub listen: IpAddr,
}

/// The ports on which an OSD or a metadata server may listen.
#[derive(Debug, Args)]
pub struct PortRange {
    /// Lowest port to listen on
    #[arg(long, value_name = "PORT", default_value_t = 6800, value_parser = clap::value_parser!(u16).range(1..))]
    pub ms_bind_port_min: u16,
    /// Highest port to listen on; 7480 is left to S3
    #[arg(long, value_name = "PORT", default_value_t = 7568)]
    pub ms_bind_port_max: u16,
}

impl PortRange {
    /// The ports in the order in which to try them. Unlike Ceph, each process begins elsewhere, so that it seldom takes
    /// the address of a daemon that has just died: peers detect that death by a refused connection.
    pub fn candidates(&self) -> Result<Vec<u16>> {
        let (min, max) = (self.ms_bind_port_min, self.ms_bind_port_max);
        let mut ports: Vec<u16> = (min..=max).filter(|port| *port != S3_PORT).collect();
        ensure!(
            !ports.is_empty(),
            "invalid port range {min} to {max}: expected at least one port other than {S3_PORT}"
        );
        let first = std::process::id() as usize % ports.len();
        ports.rotate_left(first);
        Ok(ports)
    }
}
