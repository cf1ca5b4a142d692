//! Arguments of `ika nfs run` and `ika nfs share`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cli::{Connection, Declare, Effect::Creates};
use nix::unistd::User;

use super::daemon::Logging;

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
    /// Export a directory to the given clients, give it to its owner, and start this server's NFS service
    #[command(effect = Creates)]
    Share(ShareNfs),
}

/// `ika nfs share`
#[derive(Debug, Args)]
pub struct ShareNfs {
    /// The file system, and optionally a directory or subvolume in it
    #[arg(value_name = "NAME[:PATH]")]
    pub source: String,
    /// Admit these IP addresses or networks, separated by commas
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', required = true, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub clients: Vec<String>,
    /// Give the directory to this user of the clients: UID:GID, a UID that is also the GID, or a name on this host
    #[arg(long, value_name = "USER", value_parser = parse_owner)]
    pub owner: (u32, u32),
    /// Set the path that clients mount [default: `/` and the last name of the source]
    #[arg(long, value_name = "PATH")]
    pub pseudo_path: Option<String>,
    #[command(flatten)]
    pub connection: Connection,
}

fn parse_owner(text: &str) -> Result<(u32, u32), String> {
    match parse_user(text)? {
        (0, _) => Err("expected a user other than root, because the share squashes root".to_owned()),
        owner => Ok(owner),
    }
}

pub(super) fn parse_user(text: &str) -> Result<(u32, u32), String> {
    let (uid, gid) = text.split_once(':').unwrap_or((text, text));
    let owner = match uid.parse().ok().zip(gid.parse().ok()) {
        Some(numbers) => Some(numbers),
        None => User::from_name(text)
            .map_err(|errno| format!("cannot look up the user: {errno}"))?
            .map(|user| (user.uid.as_raw(), user.gid.as_raw())),
    };
    match owner {
        None | Some((u32::MAX, _) | (_, u32::MAX)) => Err("expected UID:GID, a UID or a user of this host".to_owned()),
        Some(owner) => Ok(owner),
    }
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
    #[command(flatten)]
    pub logging: Logging,
}
