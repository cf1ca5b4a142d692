//! The options shared by benchmarks that run in rounds, and the environment variables that describe the baseline.

use std::env;

use anyhow::{Context, Result};
use clap::{Args, value_parser};

/// How much to measure.
#[derive(Debug, Clone, Args)]
#[group(id = "common")]
pub(crate) struct Options {
    /// Run each measurement for this many seconds
    #[arg(long, default_value_t = 5, default_value_if("quick", "true", "2"), value_parser = value_parser!(u32).range(1..))]
    pub seconds: u32,
    /// Repeat all measurements this many times
    #[arg(long, default_value_t = 5, default_value_if("quick", "true", "1"), value_parser = value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// Default to one round of two seconds
    #[arg(long)]
    quick: bool,
    /// Also measure the baseline: Debian's Ceph for `ladder` and `images` (18 GiB more disk), PEER_* for `s3`, Ceph 20
    /// and MinIO for `services`
    #[arg(long)]
    pub compare: bool,
    /// Run only the workloads whose name contains this text, such as `4 KiB` or `LIST` (not for `client`)
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub only: String,
}

/// The baseline's processes, whose CPU time is measured.
pub(crate) fn peer_processes() -> Result<Vec<u32>> {
    let processes = env::var("PEER_PROCESSES").unwrap_or_default();
    let parse = |id: &str| id.parse().with_context(|| format!("invalid process ID `{id}` in PEER_PROCESSES"));
    processes.split_whitespace().map(parse).collect()
}

/// Parses the options of one subcommand.
#[cfg(test)]
pub(crate) fn parse<T: Args>(arguments: &[&str]) -> Result<T> {
    let command = T::augment_args(clap::Command::new("ika-bench").no_binary_name(true));
    Ok(T::from_arg_matches(&command.try_get_matches_from(arguments)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read() {
        let options = parse::<Options>(&["--compare", "--seconds", "3"]).unwrap();
        assert_eq!((options.seconds, options.rounds, options.compare), (3, 5, true));
        let options = parse::<Options>(&["--quick", "--only", "4 KiB"]).unwrap();
        assert_eq!((options.seconds, options.rounds, options.only.as_str()), (2, 1, "4 KiB"));
        let options = parse::<Options>(&["--quick", "--seconds", "7"]).unwrap();
        assert_eq!((options.seconds, options.rounds), (7, 1));
        for wrong in [&["--seconds", "0"][..], &["--rounds"], &["--what"]] {
            assert!(parse::<Options>(wrong).is_err(), "{wrong:?}");
        }
    }
}
