//! The tree's own tools, called through `./dev`: the house rules, the checks before a merge, the tests.
//!
//! Owns: which commands make up a word of `./dev`. Does not know: what a bare machine lacks (that is `./dev`'s), or
//! anything of what the crates do. Each word stops at the first step that fails and says which; exit code 1.

mod dashboard;
mod release;
mod simulator;
mod steps;
mod test_run;
mod tidy;

use std::{
    env,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "./dev", disable_help_subcommand = true)]
struct Arguments {
    #[command(subcommand)]
    word: Word,
}

#[derive(Subcommand)]
enum Word {
    /// Checks the house rules that a machine can check.
    Tidy,
    /// Format, house rules, lints: what must hold before tests are worth running.
    Check,
    /// Builds the dashboard's page anew from its sources, with npm.
    Dashboard {
        /// Fail when the committed page is not what its sources say.
        #[arg(long)]
        check: bool,
    },
    /// Runs all tests, or what these arguments of `cargo test` choose.
    Test {
        /// With the full counts of seeds, crash images and random inputs (sets IKA_LONG): hours instead of minutes.
        #[arg(long)]
        long: bool,
        /// As `cargo test` takes them; `-p CRATE NAME` for some.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Runs whole simulated clusters, from seeds; goes on where the last sitting ended, with failed seeds first.
    Sim(simulator::Sitting),
    /// Tells the story of one seed: every event, or those of one placement group or object.
    Replay(simulator::Replay),
    /// Builds `ika` as it is shipped, laid out by what it was seen to do, and tests it as real processes: an hour on two cores.
    Release,
    /// Measures on this machine, for the figures of docs/: every layer of a cluster of three OSDs, its `client`, its gateway (`s3`), how
    /// it scales (`scaling`), `placement` or its `quality`; `--help` lists all words and options.
    #[command(disable_help_flag = true)]
    Bench {
        /// As `ika-bench` takes them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<String>,
    },
}

fn main() -> ExitCode {
    // What cargo says now, not what it said at compile time: a target folder may serve several checkouts.
    let own =
        env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    let root = own.parent().expect("xtask lies in the workspace's folder");
    match run(Arguments::parse().word, root) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("dev: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(word: Word, root: &Path) -> Result<()> {
    match word {
        Word::Tidy => tidy::run(root),
        Word::Check => {
            steps::cargo(root, &["fmt", "--all", "--check"])
                .context("some files are not formatted: cargo fmt --all")?;
            tidy::run(root)?;
            steps::cargo(root, &["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"])
        }
        Word::Dashboard { check } => {
            let difference = if check { dashboard::Difference::Refused } else { dashboard::Difference::Kept };
            dashboard::build(root, difference)
        }
        Word::Test { long, arguments } => {
            let extent = if long { test_run::Extent::Long } else { test_run::Extent::Usual };
            test_run::run(root, extent, &arguments, &[])
        }
        Word::Sim(sitting) => simulator::sit(root, &sitting),
        Word::Replay(replay) => simulator::replay(root, &replay),
        Word::Release => {
            println!("{}", release::ship(root)?.display());
            Ok(())
        }
        Word::Bench { words } => bench(root, &words),
    }
}

/// Without a word, the ladder is measured. Programs are built as they are shipped, and that is what is measured; the first time
/// it takes forty minutes, for which nobody waits who asks for help, or for the `--plain` programs that tests use.
fn bench(root: &Path, words: &[String]) -> Result<()> {
    let mut words: Vec<&str> = words.iter().map(String::as_str).collect();
    let is_plain = words.extract_if(.., |word| *word == "--plain").count() > 0;
    if words.first().is_none_or(|word| word.starts_with("--") && *word != "--help") {
        words.insert(0, "ladder");
    }
    if words.contains(&"--help") {
        return steps::cargo(root, &["run", "--locked", "--quiet", "--bin", "ika-bench", "--", "--help"]);
    }
    let programs = if is_plain {
        // With the tests, or dependencies would be compiled once more, with fewer features.
        steps::cargo(root, &["build", "--locked", "--workspace", "--bins", "--tests"])?;
        steps::target_folder()?.join("debug")
    } else {
        release::build(root, release::Profile::Kept)?
    };
    let status = Command::new(programs.join("ika-bench")).args(&words).status().context("start ika-bench")?;
    ensure!(status.success(), "`ika-bench {}` failed", words.join(" "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_long_run_is_asked_for_before_what_cargo_takes() {
        let parse = |words: &[&str]| match Arguments::try_parse_from([&["./dev", "test"], words].concat()).unwrap().word
        {
            Word::Test { long, arguments } => (long, arguments.join(" ")),
            _ => panic!("`test` is the word"),
        };
        assert_eq!(parse(&[]), (false, String::new()));
        assert_eq!(parse(&["--long"]), (true, String::new()));
        assert_eq!(parse(&["--long", "-p", "ika-crush", "name"]), (true, "-p ika-crush name".to_owned()));
        assert_eq!(parse(&["-p", "ika-crush", "--", "--nocapture"]), (false, "-p ika-crush -- --nocapture".to_owned()));
    }
}
