//! `./dev bench`: chooses a build and a default benchmark, and runs `ika-bench` beside that build's `ika`.

use std::{path::Path, process::Command};

use anyhow::{Context, Result, bail, ensure};

use crate::{
    release,
    steps::{self, SHARED_FEATURES},
    test_run,
};

/// With any other option, `--compare` without a command means `ladder`.
const OPTIONS_OF_ALL: [&str; 5] = ["--compare", "--seconds", "--rounds", "--quick", "--plot"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Build {
    /// The programs that the tests use.
    Plain,
    /// What `./dev package` ships: `cargo --release`.
    Package,
    /// What `./dev release` builds.
    Pgo,
}

pub(crate) fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let (build, arguments) = plan(arguments.iter().map(String::as_str).collect())?;
    if arguments.contains(&"--help") {
        return steps::cargo(root, &["run", "--locked", "--quiet", "--bin", "ika-bench", "--", "--help"]);
    }
    let build_release = |targets: &[&str]| {
        steps::cargo(root, &[&["build", "--locked", "--release", SHARED_FEATURES], targets].concat())
    };
    let programs = match build {
        Build::Plain => {
            steps::cargo(root, &["build", "--locked", "--workspace", "--bins"])?;
            steps::target_folder()?.join("debug")
        }
        Build::Package => {
            build_release(&["--bins", "--package=ika", "--package=ika-tests-machines", "--package=ika-bench"])?;
            steps::target_folder()?.join("release")
        }
        Build::Pgo => release::build(root, release::Profile::Kept)?,
    };
    let mut command = Command::new(programs.join("ika-bench"));
    command.env("IKA_PROGRAM", programs.join("ika"));
    if matches!(arguments[0], "images" | "services" | "all") {
        let libraries = if build == Build::Package {
            build_release(&["--package=ika-c"])?;
            test_run::link_libraries(root, &programs)?
        } else {
            test_run::build_libraries(root)?
        };
        command.env("IKA_LIB_DIR", libraries);
    }
    let status = command.args(&arguments).status().context("start ika-bench")?;
    ensure!(status.success(), "`ika-bench {}` failed", arguments.join(" "));
    Ok(())
}

/// The build, and the arguments of `ika-bench`, which begin with a command.
fn plan(mut arguments: Vec<&str>) -> Result<(Build, Vec<&str>)> {
    let flags = ["--plain", "--package"].map(|flag| arguments.extract_if(.., |given| *given == flag).count() > 0);
    if arguments.first().is_none_or(|first| first.starts_with("--")) {
        let fits_all =
            |given: &&str| !given.starts_with("--") || OPTIONS_OF_ALL.iter().any(|name| given.starts_with(name));
        let is_all = arguments.contains(&"--compare") && arguments.iter().all(fits_all);
        arguments.insert(0, if is_all { "all" } else { "ladder" });
    }
    let build = match flags {
        [true, true] => bail!("--plain and --package select different builds: expected one of them"),
        [true, false] => Build::Plain,
        [false, true] => Build::Package,
        _ if matches!(arguments[0], "all" | "map-changes" | "tenfold" | "saturation") => Build::Package,
        _ if matches!(arguments[0], "pauses" | "recovery" | "monitors") => Build::Plain,
        _ => Build::Pgo,
    };
    Ok((build, arguments))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_select_a_build_and_a_benchmark() {
        for (given, build, passed) in [
            ("", Build::Pgo, "ladder"),
            ("--contract", Build::Pgo, "ladder --contract"),
            ("--compare --layers s3", Build::Pgo, "ladder --compare --layers s3"),
            ("--compare --rounds=3 --seconds 2", Build::Package, "all --compare --rounds=3 --seconds 2"),
            ("--plain --compare", Build::Plain, "all --compare"),
            ("services --compare", Build::Pgo, "services --compare"),
            ("--package services", Build::Package, "services"),
            ("pauses 5", Build::Plain, "pauses 5"),
            ("tenfold", Build::Package, "tenfold"),
        ] {
            assert_eq!(plan(given.split_whitespace().collect()).unwrap(), (build, passed.split(' ').collect()));
        }
        assert!(plan(vec!["--plain", "--package"]).is_err());
    }
}
