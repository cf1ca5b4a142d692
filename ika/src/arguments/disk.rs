//! Arguments of `ika disk`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cli::{Declare, Effect::Reads};
use types::OsdId;

use super::{host::Directory, parse_size};

/// `ika disk`
#[derive(Debug, Args)]
pub struct Disk {
    #[command(flatten)]
    pub directory: Directory,
    /// The subcommand
    #[command(subcommand)]
    pub verb: DiskVerb,
}

/// Commands for the disks of this host.
#[derive(Debug, Subcommand)]
pub enum DiskVerb {
    /// List this host's OSDs with their devices, and why any of them cannot start
    #[command(effect = Reads)]
    Ls,
    /// Replace the disk of an OSD: add an OSD on the new disk, move the data, then remove the old OSD
    Replace(Replace),
    /// Remove the disk of an OSD: move its data to other OSDs, then purge the OSD and erase its label
    Retire(Retire),
    /// Start an OSD whose partitioned disk has moved to this host, with its data
    Adopt(Adopt),
}

/// `ika disk adopt`
#[derive(Debug, Args)]
pub struct Adopt {
    /// The OSD, such as 3 or osd.3
    #[arg(value_name = "OSD", value_parser = parse_osd)]
    pub osd: OsdId,
    /// Look for the OSD's partitions on this disk; may be repeated [default: the disks that the kernel reports]
    #[arg(long, value_name = "PATH")]
    pub device: Vec<PathBuf>,
}

/// `ika disk retire`
#[derive(Debug, Args)]
pub struct Retire {
    /// The OSD, such as 3 or osd.3
    #[arg(value_name = "OSD", value_parser = parse_osd)]
    pub osd: OsdId,
    /// Run all checks and show the plan without changing anything
    #[arg(long)]
    pub dry_run: bool,
}

/// `ika disk replace`
#[derive(Debug, Args)]
pub struct Replace {
    /// The OSD to remove
    #[command(flatten)]
    pub old: Retire,
    /// The new, empty device [default: the path of the old device]
    #[arg(long, value_name = "PATH")]
    pub device: Option<PathBuf>,
    /// Use a new backing file of this size [default: the old size, for a file-backed OSD]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, conflicts_with = "device")]
    pub osd_size: Option<u64>,
    #[command(flatten)]
    pub storage: Storage,
}

/// How a host of an `ika init` cluster sets up the disks of new OSDs.
#[derive(Debug, Args)]
pub struct Storage {
    /// Keep the metadata and journal of each new OSD on this faster disk, which several OSDs can share
    #[arg(long, value_name = "PATH")]
    pub db_device: Option<PathBuf>,
    /// Size of each new OSD's metadata partition, at least 1G [default: 1G plus 2% of the OSD's disk]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub db_size: Option<u64>,
    /// Encrypt each new OSD with dm-crypt; the monitors hold the keys
    #[arg(long)]
    pub encrypt: bool,
    /// Use the whole device for data, and keep the metadata in the cluster directory
    #[arg(long, conflicts_with_all = ["db_device", "db_size", "encrypt"])]
    pub no_partitions: bool,
}

impl Storage {
    /// Whether an option is given that applies only to a partitioned OSD.
    pub fn needs_partitions(&self) -> bool {
        self.encrypt || self.db_device.is_some() || self.db_size.is_some()
    }
}

fn parse_osd(text: &str) -> Result<OsdId, String> {
    let number = text.strip_prefix("osd.").unwrap_or(text).parse();
    number.map(OsdId).map_err(|_| "expected an OSD such as 3 or osd.3".to_owned())
}
