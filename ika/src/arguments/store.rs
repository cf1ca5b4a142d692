//! Arguments of `ika store`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::parse_size;
use crate::stopped_store::StoppedStore;

/// `ika store`
#[derive(Debug, Args)]
pub struct Store {
    /// The subcommand
    #[command(subcommand)]
    pub verb: StoreVerb,
}

/// Commands for one object store.
#[derive(Debug, Subcommand)]
pub enum StoreVerb {
    /// Benchmark a temporary store and compare it with fio on the same file system
    Bench(Bench),
    /// Commands for the store of a stopped OSD
    #[command(flatten)]
    Stopped(StoppedStore),
}

/// Storage behind a benchmarked store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Medium {
    /// Files in the directory given by --folder
    Folder,
    /// Memory, to profile the store's own CPU cost
    Memory,
}

/// A benchmark workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Work {
    /// Overwrite existing blocks; a write counts once it is durable
    Overwrite,
    /// Create objects of one block
    New,
    /// Read uncached blocks
    Read,
}

/// `ika store bench`
#[derive(Debug, Args)]
pub struct Bench {
    /// Directory on the file system to measure; a temporary subdirectory is created in it
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub folder: PathBuf,
    /// Storage behind the store
    #[arg(long, value_enum, default_value_t = Medium::Folder)]
    pub medium: Medium,
    /// Workloads, separated by commas [default: the five workloads that have performance targets]
    #[arg(long, value_enum, value_delimiter = ',', requires_all = ["block", "depth"])]
    pub work: Vec<Work>,
    /// Operation sizes, separated by commas, from 512 bytes to the object size
    #[arg(long, value_name = "SIZE", value_delimiter = ',', value_parser = parse_size, requires = "work")]
    pub block: Vec<u64>,
    /// Queue depths, separated by commas
    #[arg(long, value_name = "N", value_delimiter = ',', requires = "work")]
    pub depth: Vec<usize>,
    /// Access blocks sequentially instead of randomly
    #[arg(long, requires = "work")]
    pub sequential: bool,
    /// Measure the cost of this many empty objects, and the time to open a store that holds them
    #[arg(long, value_name = "N", conflicts_with_all = ["work", "medium", "rounds"])]
    pub objects: Option<u64>,
    /// Rounds per workload; each round runs fio and the store
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub rounds: usize,
    /// Duration of each measurement in milliseconds
    #[arg(long, value_name = "N", default_value_t = 3000)]
    pub milliseconds: u64,
    /// Total size of all objects
    #[arg(long, value_name = "SIZE", value_parser = parse_size, default_value = "1G")]
    pub data: u64,
    /// Size of one object
    #[arg(long, value_name = "SIZE", value_parser = parse_size, default_value = "4M")]
    pub object: u64,
    /// The store's memory budget [default: the OSD's]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub memory: Option<u64>,
    /// Size of the store's journal [default: the OSD's]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub journal: Option<u64>,
    /// Do not run fio
    #[arg(long)]
    pub no_fio: bool,
    /// Seed for random offsets
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub seed: u64,
    /// Print the results of every round as JSON
    #[arg(long)]
    pub json: bool,
}
