//! Arguments of the commands for managed hosts: `ika host`, `ika device` and `ika upgrade`.

use std::{net::IpAddr, path::PathBuf};

use clap::{Args, Subcommand};
use cli::{Connection, Declare, Effect::Reads};

/// `ika host`
#[derive(Debug, Args)]
pub struct Host {
    #[command(flatten)]
    pub connection: Connection,
    #[command(subcommand)]
    pub verb: HostVerb,
}

/// Commands for the hosts of a cluster that `ika init` created.
#[derive(Debug, Subcommand)]
pub enum HostVerb {
    /// List the hosts with their state and daemons
    #[command(effect = Reads)]
    Ls,
    /// Move a host's data and roles to other hosts, and wait until it can be removed
    Drain(Named),
    /// Cancel a drain, and give the host's OSDs their weights back
    Undrain(Named),
    /// Remove a drained host: purge its OSDs and revoke its keys
    Rm {
        #[command(flatten)]
        named: Named,
        /// Drain the host first
        #[arg(long)]
        drain: bool,
    },
    /// Stop a host's daemons for a while, or start them again
    #[command(subcommand)]
    Maintenance(Maintenance),
    /// Restart this host's daemons on another address, or with other monitor addresses; needs no quorum
    SetAddress(SetAddress),
    /// Show, set or remove the address that moves to a working host, for S3, the dashboard and NFS
    #[command(effect = Reads)]
    FloatingAddress {
        #[command(subcommand)]
        verb: Option<FloatingVerb>,
    },
    /// Manage extra command-line options of this host's daemons
    Options(DaemonOptions),
    /// Run the host agent in the foreground; `ika init` and `ika join` start it
    Run {
        /// The cluster directory of this host
        #[arg(long, value_name = "DIR", default_value = local::hosts::SYSTEM_DIRECTORY)]
        data: PathBuf,
    },
    /// Run one daemon of this host; the unit `ika@NAME.service` uses this command
    Exec {
        /// The daemon, such as osd.3
        #[arg(value_name = "DAEMON")]
        daemon: String,
    },
}

/// `ika host floating-address`
#[derive(Debug, Subcommand)]
pub enum FloatingVerb {
    /// Set the address, and wait until a host has it; gateways and managers restart to listen on all addresses
    Set {
        /// An unused IP address in a subnet of the hosts
        #[arg(value_name = "ADDRESS")]
        address: IpAddr,
        /// The VRRP router id, which must be unique on the network [default: the last byte of the address]
        #[arg(long, value_name = "ID", value_parser = clap::value_parser!(u8).range(1..))]
        router_id: Option<u8>,
    },
    /// Remove the address; gateways and managers restart
    Rm,
}

/// `ika host set-address`
#[derive(Debug, Args)]
pub struct SetAddress {
    /// The new IP address or DNS name of this host [default: unchanged]
    #[arg(value_name = "ADDRESS", required_unless_present = "mon")]
    pub address: Option<String>,
    /// The new addresses of all monitors, separated by commas, if the known ones no longer lead to a quorum
    #[arg(long, value_name = "HOST[:PORT]", value_delimiter = ',')]
    pub mon: Vec<String>,
    /// The cluster directory [default: /var/lib/ika, or else that of the configuration file]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
}

/// `ika host options`
#[derive(Debug, Args)]
pub struct DaemonOptions {
    /// The cluster directory [default: /var/lib/ika, or else that of the configuration file]
    #[arg(long, global = true, value_name = "DIR")]
    pub data: Option<PathBuf>,
    #[command(subcommand)]
    pub verb: OptionsVerb,
}

/// Commands for the extra options of this host's daemons.
#[derive(Debug, Subcommand)]
pub enum OptionsVerb {
    /// List the extra options of this host's daemons
    #[command(effect = Reads)]
    Ls,
    /// Replace the extra options of a role or a daemon on this host, apart from its certificate: `ika host options set osd -- --memory 4G`
    Set {
        #[command(flatten)]
        change: OptionsChange,
        /// Options of the daemon's `run` command
        #[arg(value_name = "OPTION", last = true, required = true)]
        options: Vec<String>,
    },
    /// Remove the extra options of a role or a daemon on this host
    Rm(OptionsChange),
}

/// The daemons whose options change.
#[derive(Debug, Args)]
pub struct OptionsChange {
    /// A role (mon, osd, mgr, s3, mds, nbd, nfs or job), or a daemon such as osd.3, whose options replace those of its role
    #[arg(value_name = "TARGET")]
    pub target: String,
    /// Restart the running daemons now, one by one, without checking that they are safe to stop
    #[arg(long)]
    pub restart: bool,
}

/// `ika host maintenance`
#[derive(Debug, Subcommand)]
pub enum Maintenance {
    /// Stop a host's daemons if all data and the quorum stay available, and keep its OSDs in
    Enter(Named),
    /// Start the daemons of a host in maintenance
    Exit(Named),
}

/// The host that a command applies to.
#[derive(Debug, Args)]
pub struct Named {
    /// The host's name, as `ika host ls` shows it; except for `rm`, a rack or a room stands for all its hosts
    #[arg(value_name = "HOST")]
    pub host: String,
}

/// `ika device`
#[derive(Debug, Args)]
pub struct Device {
    #[command(flatten)]
    pub connection: Connection,
    #[command(subcommand)]
    pub verb: DeviceVerb,
}

/// Commands for the disks of all hosts.
#[derive(Debug, Subcommand)]
pub enum DeviceVerb {
    /// List the disks of all hosts, or of one, with their class, use and SMART state
    #[command(effect = Reads)]
    Ls {
        /// Show only this host
        #[arg(value_name = "HOST")]
        host: Option<String>,
    },
}

/// `ika upgrade`
#[derive(Debug, Args)]
pub struct Upgrade {
    #[command(flatten)]
    pub connection: Connection,
    #[command(subcommand)]
    pub verb: UpgradeVerb,
}

/// Commands for rolling upgrades.
#[derive(Debug, Subcommand)]
pub enum UpgradeVerb {
    /// Restart the daemons that do not run their host's installed program, as soon as each is safe to stop
    Start {
        /// Upgrade the daemons of this `ika up` or `ika join` directory, which is not a managed host, to this program
        #[arg(long, value_name = "DIR")]
        data: Option<PathBuf>,
        /// Also restart daemons without which data or the quorum is unavailable, as in a cluster of one host
        #[arg(long)]
        accept_downtime: bool,
    },
    /// Show the restarts that remain
    #[command(effect = Reads)]
    Status,
    /// Make the upgrade wait before its next restart
    Pause,
    /// Let a paused upgrade continue
    Resume,
}
