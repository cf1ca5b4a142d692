//! The command line of `ika-simulate`.

use std::{ops::Range, path::PathBuf, time::Duration};

use clap::{Args, Parser};
use tests_machines::Profile;
use types::PgId;

/// Simulate whole clusters deterministically, with injected faults
#[derive(Debug, Parser)]
#[command(name = "ika-simulate", args_override_self = true)]
pub(crate) enum Command {
    /// Run a range of seeds and check every history
    Run(Run),
    /// Run seeds with each planted bug until a checker detects it
    Planted(Planted),
    /// Replay one seed and print its trace
    Replay(Replay),
}

/// The options that `run` and `planted` share.
#[derive(Debug, Args)]
pub(crate) struct Common {
    /// Use this fault profile for every seed [default: chosen by the seed]
    #[arg(long, value_name = "NAME", value_parser = parse_profile)]
    pub profile: Option<&'static Profile>,
    /// Run this many simulations in parallel
    #[arg(long, default_value_t = 1)]
    pub threads: usize,
    /// Save progress in this file, and resume from it
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Resume only from progress that was saved for this source revision
    #[arg(long, default_value = "unknown")]
    revision: String,
}

impl Common {
    /// The progress file, and the revision that its entries must match.
    pub fn state(&self) -> Option<(PathBuf, String)> {
        self.state.clone().map(|path| (path, self.revision.clone()))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Run {
    #[command(flatten)]
    pub common: Common,
    /// Run this half-open range of seeds
    #[arg(long, value_name = "BEGIN..END", default_value = "0..2000", value_parser = parse_seeds)]
    pub seeds: Range<u64>,
    /// Start no new seed after this many minutes
    #[arg(long)]
    pub minutes: Option<u64>,
    /// Count which PG state handled which event
    #[arg(long)]
    pub coverage: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Planted {
    #[command(flatten)]
    pub common: Common,
    /// Plant only these bugs [default: all]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub bug: Vec<String>,
    /// Give up on a bug after this many seeds
    #[arg(long, value_name = "COUNT", default_value_t = 2000)]
    pub seeds_max: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Replay {
    /// The seed to replay
    pub seed: u64,
    /// Use this fault profile [default: chosen by the seed]
    #[arg(long, value_name = "NAME", value_parser = parse_profile)]
    pub profile: Option<&'static Profile>,
    /// Stop at this simulated time, such as 12.5 or 2m
    #[arg(long, value_name = "SECONDS", value_parser = types::parse_duration)]
    pub until: Option<Duration>,
    /// Print only the lines about this PG, such as 1.3, and then its final state
    #[arg(long)]
    pub pg: Option<PgId>,
    /// Print only the lines about this object
    #[arg(long, value_name = "NAME")]
    pub object: Option<String>,
    /// Pause at each line that contains this text
    #[arg(long = "break", value_name = "TEXT", allow_hyphen_values = true)]
    pub pause_at: Option<String>,
    /// Pause after each line until Enter is pressed
    #[arg(long)]
    pub step: bool,
}

fn parse_seeds(text: &str) -> Result<Range<u64>, &'static str> {
    let range = text.split_once("..").and_then(|(begin, end)| Some(begin.parse().ok()?..end.parse().ok()?));
    range.ok_or("expected a range such as 0..2000")
}

fn parse_profile(name: &str) -> Result<&'static Profile, String> {
    let names: Vec<&str> = Profile::all().map(|profile| profile.name).collect();
    Profile::named(name).ok_or_else(|| format!("expected one of {}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn parse(line: &str) -> Result<Command, clap::Error> {
        Command::try_parse_from(["ika-simulate"].into_iter().chain(line.split_whitespace()))
    }

    #[test]
    fn every_option_is_accepted() {
        Command::command().debug_assert();
        let common = format!("--profile {} --threads 2 --state file --revision abc", Profile::of_seed(0).name);
        let Ok(Command::Run(run)) = parse(&format!("run --seeds 3..9 --minutes 5 --coverage {common}")) else {
            panic!("`run` was not parsed");
        };
        assert_eq!((run.seeds, run.minutes, run.coverage), (3..9, Some(5), true));
        assert_eq!((run.common.threads, run.common.state()), (2, Some(("file".into(), "abc".into()))));

        let Ok(Command::Planted(planted)) = parse(&format!("planted --bug A,B --seeds-max 7 {common}")) else {
            panic!("`planted` was not parsed");
        };
        assert_eq!((planted.bug, planted.seeds_max), (vec!["A".to_owned(), "B".to_owned()], 7));

        let Ok(Command::Replay(replay)) = parse("replay 4 --until 1.5 --pg 1.3 --object o --break lost --step") else {
            panic!("`replay` was not parsed");
        };
        assert_eq!((replay.seed, replay.until, replay.step), (4, Some(Duration::from_millis(1500)), true));
    }

    #[test]
    fn invalid_arguments_are_refused() {
        for line in ["", "walk", "run --seeds 7", "run --seed 0..1", "run --profile none", "replay", "replay 1 --pg x"]
        {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
