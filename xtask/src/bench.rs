//! `./dev bench`: chooses a build and a default benchmark, and runs `ika-bench` on that build's `ika`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail, ensure};

use crate::{
    release,
    steps::{self, SHARED_FEATURES},
    test_run,
};

/// With any other option, `--compare` without a command means `ladder`.
const OPTIONS_OF_ALL: [&str; 9] =
    ["--compare", "--seconds", "--rounds", "--quick", "--plot", "--unencrypted", "--keys", "--files", "--image-mib"];
/// These benchmarks measure only other processes, so a plain build of `ika-bench` can run them.
const EXTERNAL: [&str; 6] = ["all", "services", "tenfold", "file-work", "device-reads", "images"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Build {
    /// The programs that the tests use.
    Plain,
    /// The contents of the tarball of `./dev package`.
    Package,
    /// What `./dev release` builds.
    Pgo,
}

pub(crate) fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let (build, arguments) = plan(arguments.iter().map(String::as_str).collect())?;
    if arguments.contains(&"--help") {
        return steps::cargo(root, &["run", "--locked", "--quiet", "--bin", "ika-bench", "--", "--help"]);
    }
    let target = steps::target_folder()?;
    let (bench, program, libraries) = match build {
        Build::Plain => {
            steps::cargo(root, &["build", "--locked", "--workspace", "--bins"])?;
            (target.join("debug"), target.join("debug/ika"), None)
        }
        Build::Package => {
            let unpacked = unpack_package(root, &target.join("unpacked"))?;
            let (profile, directory) =
                if EXTERNAL.contains(&arguments[0]) { ("dev", "debug") } else { ("release", "release") };
            steps::cargo(root, &["build", "--locked", "--profile", profile, SHARED_FEATURES, "--package=ika-bench"])?;
            (target.join(directory), unpacked.join("bin/ika"), Some(unpacked.join("lib/ika/lib")))
        }
        Build::Pgo => {
            let programs = release::build(root, release::Profile::Kept)?;
            (programs.clone(), programs.join("ika"), None)
        }
    };
    let mut command = Command::new(bench.join("ika-bench"));
    command.env("IKA_PROGRAM", program);
    if matches!(arguments[0], "images" | "services" | "all") {
        command.env("IKA_LIB_DIR", libraries.map_or_else(|| test_run::build_libraries(root), Ok)?);
    }
    let status = command.args(&arguments).status().context("start ika-bench")?;
    ensure!(status.success(), "`ika-bench {}` failed", arguments.join(" "));
    Ok(())
}

/// Runs `./dev package`, which prints the tarball's path last, and replaces `directory` with the tarball's contents.
fn unpack_package(root: &Path, directory: &Path) -> Result<PathBuf> {
    let output = Command::new(root.join("dev")).arg("package").stderr(std::io::stderr()).output()?;
    ensure!(output.status.success(), "`./dev package` failed");
    let paths = String::from_utf8(output.stdout)?;
    let tarball = paths.lines().last().context("`./dev package` printed no path")?;
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    fs::create_dir(directory)?;
    let status = Command::new("tar").args(["-xf", tarball, "-C"]).arg(directory).status().context("start tar")?;
    ensure!(status.success(), "cannot unpack {tarball}");
    Ok(directory.to_owned())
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
        _ if matches!(arguments[0], "all" | "services" | "tenfold" | "file-work" | "device-reads") => Build::Package,
        _ if matches!(arguments[0], "map-changes" | "saturation") => Build::Package,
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
            ("services --compare", Build::Package, "services --compare"),
            ("--package images", Build::Package, "images"),
            ("pauses 5", Build::Plain, "pauses 5"),
            ("tenfold", Build::Package, "tenfold"),
        ] {
            assert_eq!(plan(given.split_whitespace().collect()).unwrap(), (build, passed.split(' ').collect()));
        }
        assert!(plan(vec!["--plain", "--package"]).is_err());
    }
}
