//! The options of `ika-bench scaling`.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::{Args, value_parser};

use super::Along;

/// OSDs that a cluster of ours has at most, and so the pools that lie on one each.
pub(super) const OSDS_MAX: usize = 8;

const OBJECTS_DEFAULT: [u32; 3] = [10_000, 100_000, 1_000_000];

/// What to vary, and how much to measure.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// The parameter to vary
    #[arg(value_enum, value_name = "PARAMETER")]
    pub along: Along,
    /// Run each measurement for this many seconds
    #[arg(long, default_value_t = 5, default_value_if("quick", "true", "2"), value_parser = value_parser!(u32).range(1..))]
    pub seconds: u32,
    /// Repeat all measurements this many times
    #[arg(long, default_value_t = 3, default_value_if("quick", "true", "1"), value_parser = value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Default to one round of two seconds
    #[arg(long)]
    quick: bool,
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
    /// Write an SVG plot to this file
    #[arg(long, value_name = "FILE")]
    pub plot: Option<PathBuf>,
    /// Use pools with these object counts, in ascending order (for `growth`) [default: 10000,100000,1000000]
    #[arg(long, value_name = "COUNTS", value_delimiter = ',', value_parser = value_parser!(u32).range(1..))]
    pub objects: Vec<u32>,
    /// Keep the cluster in this directory, so that the next run reuses its objects (for `growth`)
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
}

impl Options {
    /// Checks the options against each other, and fills in the default object counts.
    pub fn validated(mut self) -> Result<Self> {
        let has_growth_options = !self.objects.is_empty() || self.data.is_some();
        ensure!(self.along == Along::Growth || !has_growth_options, "--objects and --data apply only to `growth`");
        ensure!(self.objects.is_sorted_by(|few, more| few < more), "invalid --objects: expected ascending counts");
        ensure!(self.objects.len() <= OSDS_MAX, "invalid --objects: expected at most {OSDS_MAX} counts");
        if self.objects.is_empty() {
            self.objects = OBJECTS_DEFAULT.to_vec();
        }
        Ok(self)
    }

    #[cfg(test)]
    pub fn parse(arguments: &[&str]) -> Result<Self> {
        crate::options::parse::<Self>(arguments)?.validated()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read() {
        let options = Options::parse(&["depth", "--seconds", "3", "--json", "--plot", "depth.svg"]).unwrap();
        assert_eq!((options.along, options.seconds, options.rounds, options.json), (Along::Depth, 3, 3, true));
        assert_eq!(options.plot, Some("depth.svg".into()));
        let options = Options::parse(&["growth", "--objects", "10,2000", "--data", "kept", "--quick"]).unwrap();
        assert_eq!((options.objects, options.data, options.rounds), (vec![10, 2000], Some("kept".into()), 1));
        for wrong in [
            &[][..],
            &["height"],
            &["depth", "--objects", "10"],
            &["growth", "--objects", "20,10"],
            &["growth", "--objects", "0"],
            &["growth", "--objects", "1,2,3,4,5,6,7,8,9"],
            &["osds", "--rounds"],
        ] {
            assert!(Options::parse(wrong).is_err(), "{wrong:?}");
        }
        assert!(Options::parse(&["growth", "--objects", "1,2,3,4,5,6,7,8"]).is_ok());
    }
}
