//! Arguments of `ika sim`, `ika man` and the placement tools.

use std::{num::NonZeroUsize, path::PathBuf};

use clap::Args;

/// `ika sim`
#[derive(Debug, Args)]
pub struct Sim {
    /// Seeds to run; a seed always produces the same run
    #[arg(long, value_name = "A..B", default_value = "0..200")]
    pub seeds: String,
    /// Fault profile of every run, such as crashes or partitions [default: chosen by the seed]
    #[arg(long, value_name = "NAME")]
    pub profile: Option<String>,
    /// Stop after this many minutes
    #[arg(long, value_name = "N")]
    pub minutes: Option<u64>,
    /// Number of parallel runs [default: one per CPU]
    #[arg(long, value_name = "N")]
    pub threads: Option<NonZeroUsize>,
}

/// `ika man`
#[derive(Debug, Args)]
pub struct Man {
    /// The command [default: `ika` itself]
    #[arg(value_name = "WORDS")]
    pub words: Vec<String>,
    /// Write the pages of all commands to this directory
    #[arg(long, value_name = "DIR", conflicts_with = "words")]
    pub out: Option<PathBuf>,
}

/// The arguments of a tool that parses them itself.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub struct Unparsed {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    pub words: Vec<String>,
}
