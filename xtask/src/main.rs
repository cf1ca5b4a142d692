//! The tree's own tools, called through `./dev`: the house rules, the checks before a merge, the tests.
//!
//! Owns: which commands make up a word of `./dev`. Does not know: what a bare machine lacks (that is `./dev`'s), or
//! anything of what the crates do. Each word stops at the first step that fails and says which; exit code 1.

mod api;
mod bench;
mod dashboard;
mod image;
mod linters;
mod nightly;
mod operator;
mod perl;
mod python;
#[cfg(test)]
mod reference;
mod release;
mod simulator;
mod steps;
mod test_run;
mod tidy;

use std::{
    env,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "./dev", disable_help_subcommand = true)]
struct Arguments {
    #[command(subcommand)]
    word: Word,
}

#[derive(Subcommand)]
enum Word {
    /// Check the house rules: layers, manifests, sources and links
    Tidy,
    /// Check formatting, the house rules and lints
    Check {
        /// Compare the libraries' public API with that of the releases instead
        #[arg(long)]
        api: bool,
    },
    /// Build the Python package
    Wheel,
    /// Build the dashboard from its sources with npm
    Dashboard {
        /// Fail if the committed dashboard differs from its sources
        #[arg(long)]
        check: bool,
    },
    /// Run all tests, or those that the arguments select
    Test {
        /// Use the full counts of seeds, crash images and random inputs, and run the slow tests; takes hours
        #[arg(long)]
        long: bool,
        /// Arguments of `cargo test`, such as `-p CRATE NAME`
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Run the checks that take hours, the stalest first, within a time budget
    Nightly(nightly::Options),
    /// Run simulated clusters; resumes the previous run, with failed seeds first
    Sim(simulator::Sitting),
    /// Print the trace of one seed: every event, or those of one PG or object
    Replay(simulator::Replay),
    /// Build `ika` with PGO and test it as real processes; takes over an hour on two cores
    Release,
    /// Build the container image as an OCI archive, without a container engine
    Image(image::Image),
    /// Run benchmarks on this machine; `--help` lists them and their options
    #[command(disable_help_flag = true)]
    Bench {
        /// Arguments of `ika-bench`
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
        Word::Check { api: true } => api::check(root),
        Word::Check { api: false } => {
            steps::cargo(root, &["fmt", "--all", "--check"])
                .context("some files are not formatted: cargo fmt --all")?;
            tidy::run(root)?;
            dashboard::build(root, dashboard::Difference::Refused)?;
            python::check(root)?;
            perl::check(root)?;
            linters::check(root)?;
            operator::check(root)?;
            let clippy = ["clippy", "--workspace", "--all-targets", "--locked", "--keep-going"];
            steps::cargo(root, &[&clippy[..], &["--", "-D", "warnings"]].concat())
        }
        Word::Wheel => python::build_wheel(root),
        Word::Dashboard { check } => {
            let difference = if check { dashboard::Difference::Refused } else { dashboard::Difference::Kept };
            dashboard::build(root, difference)
        }
        Word::Test { long, arguments } => {
            let tier = if long { test_run::Tier::Long } else { test_run::Tier::Default };
            test_run::run(root, tier, &arguments, None)
        }
        Word::Nightly(options) => nightly::run(root, &options),
        Word::Sim(sitting) => simulator::sit(root, &sitting),
        Word::Replay(replay) => simulator::replay(root, &replay),
        Word::Release => {
            api::check(root)?;
            println!("{}", release::ship(root)?.display());
            Ok(())
        }
        Word::Image(options) => image::build(root, options),
        Word::Bench { words } => bench::run(root, &words),
    }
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
