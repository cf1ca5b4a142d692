//! Arguments of `ika nfs run`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::daemon::LogFormat;

/// `ika nfs`
#[derive(Debug, Args)]
pub struct Nfs {
    /// The subcommand
    #[command(subcommand)]
    pub verb: NfsVerb,
}

/// Commands that run on the host of an NFS server.
#[derive(Debug, Subcommand)]
pub enum NfsVerb {
    /// Serve the exports of a cluster id with nfs-ganesha, on all addresses of this host, until SIGTERM or SIGINT
    Run(RunNfs),
}

/// `ika nfs run`
#[derive(Debug, Args)]
pub struct RunNfs {
    /// The cluster id that was given to `ika nfs export create`
    #[arg(value_name = "CLUSTER_ID")]
    pub cluster_id: String,
    /// The cluster configuration file [default: $IKA_CONFIG, or ika.toml in ika-data, /etc/ika or /var/lib/ika]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The server's id, such as `a` for nfs.a in logs and in `ika daemon` [default: the cluster id]
    #[arg(long, value_name = "ID")]
    pub id: Option<String>,
    /// Serve in turn with the other servers that have this option, and take over their clients and locks
    #[arg(long)]
    pub failover: bool,
    /// The server's data directory [default: nfs.ID beside the configuration file]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// The directory of ika's libcephfs.so.2 [default: that of the package ika-libs, or lib beside this program]
    #[arg(long, value_name = "DIR")]
    pub lib_dir: Option<PathBuf>,
    /// The TCP port of NFS
    #[arg(long, value_name = "PORT", default_value_t = 2049, value_parser = clap::value_parser!(u16).range(1..))]
    pub port: u16,
    /// The TCP port of the mount protocol of NFS 3
    #[arg(long, value_name = "PORT", default_value_t = 20048, value_parser = clap::value_parser!(u16).range(1..))]
    pub mount_port: u16,
    /// Serve only NFS 4 [default: also NFS 3 if rpcbind is running]
    #[arg(long, conflicts_with = "mount_port")]
    pub no_v3: bool,
    /// Append log lines to this file; SIGHUP reopens it [default: standard error]
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// Format of log lines
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
}
