//! The command lines of daemons and host commands, one module per family. The `cli` crate has the cluster commands.

pub mod compat;
pub mod csi;
pub mod daemon;
pub mod disk;
pub mod fleet;
pub mod host;
pub mod mds;
pub mod mgr;
pub mod mon;
pub mod mount;
pub mod nbd;
pub mod nfs;
pub mod osd;
pub mod s3;
pub mod server;
pub mod store;
pub mod tools;

use std::env;

use clap::Parser;
use cli::{
    Declare,
    Effect::{Creates, Reads},
};

/// Commands that act on this host.
#[derive(Debug, Parser)]
#[command(name = "ika", version, about = "A distributed object and block storage system")]
pub enum Own {
    /// Serve S3 and the dashboard from directories, in the foreground; other hosts can join later
    Server(server::Server),
    /// Create or start a cluster on this host
    Up(host::Up),
    /// Create a production cluster with this host as its first
    Init(host::Init),
    /// Add this host and its devices to a running cluster, with a token from `ika auth join-token`
    Join(host::Join),
    /// Stop the daemons of a cluster directory
    Down(host::Down),
    /// List, replace, retire or adopt the disks of this host
    Disk(disk::Disk),
    /// List, drain, remove or maintain the hosts of a cluster
    Host(fleet::Host),
    /// List the disks of all hosts
    Device(fleet::Device),
    /// Restart the daemons with a newly installed program, one host at a time
    Upgrade(fleet::Upgrade),
    /// Create or run a monitor
    #[command(subcommand)]
    Mon(mon::MonVerb),
    /// Create or run an OSD
    #[command(subcommand)]
    Osd(osd::OsdVerb),
    /// Run a manager
    #[command(subcommand)]
    Mgr(mgr::MgrVerb),
    /// Run a metadata server for file systems
    #[command(subcommand)]
    Mds(mds::MdsVerb),
    /// Mount a file system with FUSE; `umount DIR` ends the mount
    #[command(effect = Creates)]
    Mount(mount::Mount),
    /// Run an NFS server
    Nfs(nfs::Nfs),
    /// Run an S3 gateway
    #[command(subcommand)]
    S3(s3::S3Verb),
    /// Run an NBD server for block images
    #[command(subcommand)]
    Nbd(nbd::NbdVerb),
    /// Run a Container Storage Interface (CSI) driver for Kubernetes
    Csi(csi::Csi),
    /// `ika backup`, `ika remote`, `ika job` and `ika schedule`
    #[command(flatten)]
    Backup(cli_backup::Command),
    /// Mirror pools of images and file volumes to a second cluster, fail over, and show the lag
    Mirror(cli_backup::MirrorCommand),
    /// Report health checks by webhook or mail, and ping an outside monitor
    Alert(cli_backup::AlertCommand),
    /// Inspect or repair the store of a stopped OSD, or benchmark a store
    Store(store::Store),
    /// Set up programs that were built for Ceph
    #[command(subcommand)]
    Compat(compat::Compat),
    /// Run simulated clusters with injected faults and check their data
    Sim(tools::Sim),
    /// Build, edit and test CRUSH maps in files; `ika crushtool --help` lists Ceph's options
    Crushtool(tools::Unparsed),
    /// Test and balance cluster maps in files; `ika osdmaptool --help` lists Ceph's options
    Osdmaptool(tools::Unparsed),
    /// Print the manual page of a command: `ika man osd pool create | man -l -`
    #[command(effect = Reads)]
    Man(tools::Man),
    /// Print a shell completion script: `source <(ika completions bash)`
    #[command(effect = Reads)]
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
}

/// Makes an empty environment variable count as unset. clap would parse the empty value.
fn unless_empty(variable: &'static str) -> Option<&'static str> {
    env::var_os(variable).is_none_or(|value| !value.is_empty()).then_some(variable)
}

/// Value parser for sizes. clap prints the message without the error kind.
fn parse_size(text: &str) -> Result<u64, String> {
    types::parse_size(text).map_err(|error| error.message)
}

/// Value parser for lists of subnets.
fn parse_subnets(text: &str) -> Result<map::Subnets, String> {
    text.parse().map_err(|error: types::Error| error.message)
}

/// Value parser for durations.
fn parse_duration(text: &str) -> Result<std::time::Duration, String> {
    types::parse_duration(text).map_err(|error| error.message)
}
