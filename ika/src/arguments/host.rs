//! Arguments of the commands that manage all daemons of this host: `ika up`, `ika init`, `ika join` and `ika down`.

use std::{net::IpAddr, path::PathBuf};

use clap::{Args, ValueEnum};
use cli::Connection;

use super::{disk::Storage, parse_size};

/// `ika up`
#[derive(Debug, Args)]
pub struct Up {
    /// The cluster directory
    #[arg(long, value_name = "DIR", default_value = "ika-data")]
    pub data: PathBuf,
    /// Number of monitors, 1 to 7 [default: 3]
    #[arg(long, value_name = "N")]
    pub mons: Option<u32>,
    /// Number of OSDs, 1 to 64; a higher number adds OSDs to an existing cluster [default: 3]
    #[arg(long, value_name = "N")]
    pub osds: Option<u32>,
    /// Number of CRUSH hosts to spread the OSDs over [default: one per OSD; 1 with --listen]
    #[arg(long, value_name = "N")]
    pub hosts: Option<u32>,
    /// Reserve this size for each new OSD's backing file, at least 1G [default: as before, or files that grow]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub osd_size: Option<u64>,
    /// Create the demo pool and the S3 data pool with this erasure code, such as 4+2; --osds then defaults to K+M
    #[arg(long, value_name = "K+M")]
    pub erasure: Option<local::ErasureCode>,
    /// Number of metadata servers for file systems, 0 to 26 [default: 1, or as many as before]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(..=26))]
    pub mds: Option<u8>,
    /// Port of the S3 gateway [default: a free port, kept across restarts]
    #[arg(long, value_name = "PORT")]
    pub s3_port: Option<u16>,
    /// Loopback port of the NBD server [default: a free port, kept across restarts; no server with --listen]
    #[arg(long, value_name = "PORT")]
    pub nbd_port: Option<u16>,
    /// Port of the dashboard [default: a free port, kept across restarts]
    #[arg(long, value_name = "PORT")]
    pub dashboard_port: Option<u16>,
    /// Address that a new cluster listens on; other hosts can join only if they reach it [default: 127.0.0.1]
    #[arg(long, value_name = "IP")]
    pub listen: Option<IpAddr>,
    /// Leave the cluster running and return; `ika down` stops it
    #[arg(long)]
    pub detach: bool,
}

/// `ika init`
#[derive(Debug, Args)]
pub struct Init {
    /// The cluster directory of this host
    #[arg(long, value_name = "DIR", default_value = local::hosts::SYSTEM_DIRECTORY)]
    pub data: PathBuf,
    /// Use these subnets, separated by commas, for replication, recovery and heartbeats between OSDs
    #[arg(long, value_name = "CIDR", value_parser = super::parse_subnets)]
    pub cluster_network: Option<map::Subnets>,
    #[command(flatten)]
    pub setup: HostSetup,
}

/// `ika join`
#[derive(Debug, Args)]
pub struct Join {
    /// Monitor addresses or DNS names, separated by commas; the default port is 3300
    #[arg(long, value_name = "HOST[:PORT]", value_delimiter = ',')]
    pub mon: Vec<String>,
    /// The join token, or `-` to read it from standard input; other local users can see command lines
    #[arg(long, value_name = "TOKEN")]
    pub token: Option<String>,
    /// Read the join token from this file
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    pub token_file: Option<PathBuf>,
    /// The cluster directory of this host; in a cluster of `ika init`, the default is /var/lib/ika
    #[arg(long, value_name = "DIR", default_value = "ika-data")]
    pub data: PathBuf,
    /// Leave the OSDs running and return, as always in a cluster of `ika init`; `ika down` stops them
    #[arg(long)]
    pub detach: bool,
    /// Run only a monitor, for two storage hosts or rooms; this sets the protection goal `host`, unless it is higher
    #[arg(long, conflicts_with_all = ["role", "device", "osds"])]
    pub tie_breaker: bool,
    #[command(flatten)]
    pub setup: HostSetup,
}

/// What starts and restarts the daemons of a managed host.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum SupervisorChoice {
    /// systemd units, as the user ika
    Systemd,
    /// The host agent, as its own user
    Agent,
}

/// The options of both `ika init` and `ika join`.
#[derive(Debug, Args)]
pub struct HostSetup {
    /// Create an OSD on this empty device; repeat the option for each device
    #[arg(long, value_name = "PATH")]
    pub device: Vec<PathBuf>,
    /// Divide each device among this many OSDs, 1 to 16, so that a fast disk can use several cores
    #[arg(long, value_name = "N", requires = "device", conflicts_with = "no_partitions")]
    pub osds_per_device: Option<u32>,
    #[command(flatten)]
    pub storage: Storage,
    /// Number of OSDs, with new ones backed by files; a higher number adds OSDs [default: none, but 1 when joining a
    /// cluster of `ika up` without --device]
    #[arg(long, value_name = "N", conflicts_with = "device")]
    pub osds: Option<u32>,
    /// Reserve this size for each new OSD's backing file, at least 1G [default: as before, or files that grow]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, conflicts_with = "device")]
    pub osd_size: Option<u64>,
    /// Name of this host in the CRUSH hierarchy [default: the hostname]
    #[arg(long, value_name = "NAME")]
    pub host: Option<String>,
    /// The CRUSH buckets above this host, such as room=a,rack=r1 [default: those of the token, if any]
    #[arg(long, value_name = "LOCATION")]
    pub location: Option<String>,
    /// Create the buckets of --location that do not exist; `ika init` always does
    #[arg(long, requires = "location")]
    pub create_location: bool,
    /// IP address or DNS name to listen on; `ika init` needs it [default: the address on the route to the monitors]
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<String>,
    /// Run exactly these daemons besides OSDs, separated by commas; `osd` alone means no others [default: auto]
    #[arg(long, value_name = "ROLE", value_delimiter = ',', value_parser = ["auto", "mon", "mgr", "s3", "mds", "nbd", "nfs", "osd"])]
    pub role: Vec<String>,
    /// What runs the daemons [default: systemd, if it is running and the directory is /var/lib/ika]
    #[arg(long, value_enum, value_name = "KIND")]
    pub supervisor: Option<SupervisorChoice>,
    /// Port of a monitor on this host [default: 3300]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub mon_port: Option<u16>,
    /// Port of an S3 gateway on this host [default: 7480]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub s3_port: Option<u16>,
    /// Port of a dashboard on this host [default: 8080]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub dashboard_port: Option<u16>,
    /// Run all checks and show the plan without changing anything
    #[arg(long)]
    pub dry_run: bool,
}

impl HostSetup {
    /// Whether an option is given that only a managed host has.
    pub fn needs_agent(&self) -> bool {
        let has_port = self.mon_port.or(self.s3_port).or(self.dashboard_port).is_some();
        has_port || self.location.is_some() || self.supervisor.is_some() || self.role.iter().any(|role| role != "osd")
    }
}

/// The options of a command that works on a cluster directory.
#[derive(Debug, Args)]
pub struct Directory {
    /// The cluster directory [default: that of --config; ika-data; /var/lib/ika; or else that of $IKA_CONFIG]
    #[arg(long, global = true, value_name = "DIR", conflicts_with = "config")]
    pub data: Option<PathBuf>,
    #[command(flatten)]
    pub connection: Connection,
}

/// `ika down`
#[derive(Debug, Args)]
pub struct Down {
    #[command(flatten)]
    pub directory: Directory,
    /// Stop only these daemons, such as osd.3, separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub only: Vec<String>,
}
