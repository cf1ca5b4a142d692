//! `./dev sim` and `./dev replay`: builds the simulator as the word needs it, and gives it the words.
//!
//! Two builds: the plain one has exactly the product's machines; the other has the feature `simulation`, in which bugs
//! can be planted and placement groups tell what they hear (decision 0051).
//!
//! The simulations of the services are tests of their crates, which `--world` runs with the chosen seeds.

use std::{
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use crate::steps;

/// The simulation of one service.
#[derive(Clone, Copy, ValueEnum)]
enum World {
    /// Clients that compete for an image's lock, and the write cache
    Block,
    /// Clients of an index whose leaves split
    Index,
    /// Mounts and metadata servers of a file system
    Fs,
}

impl World {
    /// Runs the tests that take their seeds from `variable`.
    fn run_seeds(self, root: &Path, variable: &str, seeds: &str) -> Result<()> {
        let filters: &[&str] = match self {
            Self::Block => &["a_former_owners_write_never_lands", "no_flushed_write_is_lost"],
            Self::Index => &["simulation::concurrent_clients"],
            Self::Fs => &["simulation::clients_and_servers", "simulation::warm_kernel_caches"],
        };
        self.test(root, &[], filters, &[(variable, seeds)])
    }

    fn find_planted_bugs(self, root: &Path) -> Result<()> {
        let features: &[&str] = if matches!(self, Self::Fs) { &["--features=ika-fs/simulation"] } else { &[] };
        self.test(root, features, &["planted_bugs", "simulation::finds_"], &[])
    }

    fn test(self, root: &Path, features: &[&str], filters: &[&str], variables: &[(&str, &str)]) -> Result<()> {
        let [package, target] = match self {
            Self::Block => ["--package=ika-block", "--lib"],
            Self::Index => ["--package=ika-index", "--test=index"],
            Self::Fs => ["--package=ika-fs", "--test=fs"],
        };
        let selection = ["test", "--locked", steps::SHARED_FEATURES, package, target];
        let test = |option| [&selection, features, &["--", option], filters].concat();
        // Cargo succeeds if the filters match nothing.
        let listed = steps::cargo_command().args(test("--list")).current_dir(root).stderr(Stdio::inherit()).output();
        let listed = listed.context("start cargo")?;
        ensure!(listed.status.success(), "the tests of {package} did not build");
        ensure!(String::from_utf8_lossy(&listed.stdout).contains(": test"), "no test of {package} matches {filters:?}");
        steps::cargo_with(root, &[test("--nocapture"), vec!["--test-threads=1"]].concat(), variables)
    }
}

#[derive(Args)]
pub(crate) struct Sitting {
    /// Simulate this service instead of a cluster
    #[arg(long, conflicts_with_all = ["profile", "minutes", "threads", "state", "bug", "coverage"])]
    world: Option<World>,
    /// The seeds, as 0..20000.
    #[arg(long, default_value = "0..2000")]
    seeds: String,
    /// Use this fault profile for all seeds [default: chosen by each seed]
    #[arg(long)]
    profile: Option<String>,
    /// Stop after this many minutes; the next run resumes
    #[arg(long)]
    minutes: Option<u64>,
    /// Number of clusters to simulate in parallel
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// File that records progress [default: under target/]
    #[arg(long)]
    state: Option<String>,
    /// Plant each known bug and report how many seeds it takes to find it
    #[arg(long, conflicts_with_all = ["coverage", "minutes"])]
    planted: bool,
    /// Plant only these bugs, separated by commas
    #[arg(long, requires = "planted")]
    bug: Option<String>,
    /// Count which events PGs handle in which states
    #[arg(long, conflicts_with_all = ["state", "minutes"])]
    coverage: bool,
}

#[derive(Args)]
pub(crate) struct Replay {
    /// The seed.
    seed: u64,
    /// Simulate this service instead of a cluster
    #[arg(long, conflicts_with_all = ["profile", "until", "pg", "object", "pause", "step"])]
    world: Option<World>,
    /// The profile, unless the seed's own.
    #[arg(long)]
    profile: Option<String>,
    /// Stop at this virtual time, in seconds
    #[arg(long)]
    until: Option<String>,
    /// Show only this PG, such as 1.3, and the final state of its replicas
    #[arg(long)]
    pg: Option<String>,
    /// Show only this object, such as p/register-2
    #[arg(long)]
    object: Option<String>,
    /// Wait for Enter at each line that contains this text
    #[arg(long = "break")]
    pause: Option<String>,
    /// Wait for Enter after each line
    #[arg(long)]
    step: bool,
}

pub(crate) fn sit(root: &Path, sitting: &Sitting) -> Result<()> {
    match sitting.world {
        Some(world) if sitting.planted => return world.find_planted_bugs(root),
        Some(world) => return world.run_seeds(root, "IKA_SEEDS", &sitting.seeds),
        None => {}
    }
    let mut words: Vec<String> = Vec::new();
    let mut name = |name: &str, value: Option<&str>| {
        if let Some(value) = value {
            words.extend([format!("--{name}"), value.to_owned()]);
        }
    };
    if sitting.planted {
        name("bug", sitting.bug.as_deref());
        name("profile", sitting.profile.as_deref());
        name("threads", Some(&sitting.threads.to_string()));
        name("state", Some(sitting.state.as_deref().unwrap_or("target/simulator/planted.state")));
        name("revision", Some(&revision(root)?));
        return run(root, Build::Telling, "planted", &words);
    }
    name("seeds", Some(&sitting.seeds));
    name("profile", sitting.profile.as_deref());
    if sitting.coverage {
        words.push("--coverage".to_owned());
        return run(root, Build::Telling, "run", &words);
    }
    let of_profile = format!("target/simulator/{}.state", sitting.profile.as_deref().unwrap_or("all"));
    name("state", Some(sitting.state.as_deref().unwrap_or(&of_profile)));
    name("threads", Some(&sitting.threads.to_string()));
    name("minutes", sitting.minutes.map(|minutes| minutes.to_string()).as_deref());
    name("revision", Some(&revision(root)?));
    run(root, Build::Plain, "run", &words)
}

pub(crate) fn replay(root: &Path, replay: &Replay) -> Result<()> {
    if let Some(world) = replay.world {
        return world.run_seeds(root, "IKA_SEED", &replay.seed.to_string());
    }
    let mut words = vec![replay.seed.to_string()];
    let named = [
        ("profile", &replay.profile),
        ("until", &replay.until),
        ("pg", &replay.pg),
        ("object", &replay.object),
        ("break", &replay.pause),
    ];
    for (name, value) in named {
        if let Some(value) = value {
            words.extend([format!("--{name}"), value.clone()]);
        }
    }
    if replay.step {
        words.push("--step".to_owned());
    }
    run(root, Build::Telling, "replay", &words)
}

/// How the machines are built.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Build {
    /// As in the product.
    Plain,
    /// So that they carry out planted bugs and tell what they hear.
    Telling,
}

fn run(root: &Path, build: Build, word: &str, words: &[String]) -> Result<()> {
    let features = if build == Build::Telling { "--features=ika-tests-machines/simulation" } else { "--features=" };
    let package = "--package=ika-tests-machines";
    steps::cargo(root, &["build", "--locked", steps::SHARED_FEATURES, package, "--bin=ika-simulate", features])?;
    let mut command = Command::new(steps::target_folder()?.join("debug/ika-simulate"));
    command.arg(word).args(words).current_dir(root);
    let status = command.status().context("start the simulator")?;
    ensure!(status.success(), "the simulator ended with {status}");
    Ok(())
}

/// The revision for which the simulator saves its progress.
fn revision(root: &Path) -> Result<String> {
    // A source archive has no history.
    if root.join(".git").exists() { steps::revision(root) } else { Ok("unknown".to_owned()) }
}
