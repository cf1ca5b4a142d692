//! `./dev bench`: chooses a build, installs the peers, and runs `ika-bench` on that build's `ika`.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use crate::{
    release,
    steps::{self, SHARED_FEATURES},
    test_run,
};

#[derive(Debug, PartialEq, Eq)]
enum Build<'a> {
    /// What `./dev install` installs.
    Installed,
    /// The contents of the tarball of `./dev package`.
    Package,
    /// The programs that the tests use.
    Plain,
    /// What `./dev release` builds.
    Pgo,
    /// This program, with a plain `ika-bench`.
    Given(&'a str),
}

pub(crate) fn run(root: &Path, arguments: &[String]) -> Result<()> {
    let (build, arguments) = plan(arguments.iter().map(String::as_str).collect())?;
    if arguments.iter().any(|word| matches!(*word, "--help" | "-h")) {
        return steps::cargo(root, &["run", "--locked", "--quiet", "--bin", "ika-bench", "--", "--help"]);
    }
    let target = steps::target_folder()?;
    let build_bench = ["build", "--locked", SHARED_FEATURES, "--package=ika-bench"];
    // This also refuses a wrong command line before the long builds.
    steps::cargo(root, &build_bench)?;
    let plain = target.join("debug");
    let asked =
        Command::new(plain.join("ika-bench")).arg("--needs").args(&arguments).stderr(std::io::stderr()).output();
    let asked = asked.context("start ika-bench")?;
    ensure!(asked.status.success(), "`ika-bench {}` failed", arguments.join(" "));
    let listed = String::from_utf8(asked.stdout)?;
    let needs: Vec<&str> = listed.split_whitespace().collect();
    let mut paths: Vec<PathBuf> = env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect();
    if needs.contains(&"peers") {
        paths.push(install_peers(root)?);
    }
    let (bench, program, libraries) = match build {
        Build::Installed => {
            let prefix = target.join("installed");
            let mut install = steps::builder_command(root.join("dev"));
            let status = install.args(["install", "--prefix"]).arg(&prefix).stdout(std::io::stderr()).status()?;
            ensure!(status.success(), "`./dev install` failed");
            (plain, prefix.join("bin/ika"), Some(prefix.join("lib/ika/lib")))
        }
        Build::Package => {
            let unpacked = unpack_package(root, &target.join("unpacked"))?;
            let bench = if needs.contains(&"optimized") {
                steps::cargo_for_release(root, &[&build_bench[..], &["--release"]].concat())?;
                target.join("release")
            } else {
                plain
            };
            (bench, unpacked.join("bin/ika"), Some(unpacked.join("lib/ika/lib")))
        }
        Build::Plain => {
            steps::cargo(root, &["build", "--locked", "--workspace", "--bins"])?;
            (plain, target.join("debug/ika"), None)
        }
        Build::Pgo => {
            let programs = release::build(root, release::Profile::Kept)?;
            (programs.clone(), programs.join("ika"), None)
        }
        Build::Given(program) => {
            let program = fs::canonicalize(program).with_context(|| format!("invalid --program `{program}`"))?;
            (plain, program, env::var_os("IKA_LIB_DIR").map(PathBuf::from))
        }
    };
    let mut command = Command::new(bench.join("ika-bench"));
    command.env("IKA_PROGRAM", program).env("PATH", env::join_paths(paths)?);
    if needs.contains(&"libraries") {
        command.env("IKA_LIB_DIR", libraries.map_or_else(|| test_run::build_libraries(root), Ok)?);
    }
    let status = command.args(&arguments).status().context("start ika-bench")?;
    ensure!(status.success(), "`ika-bench {}` failed", arguments.join(" "));
    Ok(())
}

/// Returns the directory of MinIO's program. If a peer cannot be installed, `ika-bench` names it where it is needed.
fn install_peers(root: &Path) -> Result<PathBuf> {
    let output = Command::new(root.join("xtask/install-test-tools")).arg("--bench").stderr(std::io::stderr()).output();
    Ok(String::from_utf8(output.context("start xtask/install-test-tools")?.stdout)?.trim_end().into())
}

/// Runs `./dev package`, which prints the tarball's path last, and replaces `directory` with the tarball's contents.
fn unpack_package(root: &Path, directory: &Path) -> Result<PathBuf> {
    let output = steps::builder_command(root.join("dev")).arg("package").stderr(std::io::stderr()).output()?;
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

/// The build, and the remaining arguments, which are those of `ika-bench`.
fn plan(arguments: Vec<&str>) -> Result<(Build<'_>, Vec<&str>)> {
    let (mut builds, mut rest) = (Vec::new(), Vec::new());
    let mut words = arguments.into_iter();
    while let Some(word) = words.next() {
        match (word, word.strip_prefix("--program=")) {
            ("--package", _) => builds.push(Build::Package),
            ("--plain", _) => builds.push(Build::Plain),
            ("--pgo", _) => builds.push(Build::Pgo),
            ("--program", _) => builds.push(Build::Given(words.next().context("--program needs a file")?)),
            (_, Some(program)) => builds.push(Build::Given(program)),
            _ => rest.push(word),
        }
    }
    ensure!(builds.len() <= 1, "expected at most one of --package, --plain, --pgo and --program");
    // The performance targets are those of the fully optimized program.
    let has_targets = rest.iter().any(|word| matches!(*word, "--targets" | "--contract"));
    Ok((builds.pop().unwrap_or(if has_targets { Build::Package } else { Build::Installed }), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_installed_build_is_measured_unless_another_is_named() {
        for (given, build, passed) in [
            ("", Build::Installed, ""),
            ("--targets", Build::Package, "--targets"),
            ("pauses 5 --package", Build::Package, "pauses 5"),
            ("--plain --compare", Build::Plain, "--compare"),
            ("ladder --pgo", Build::Pgo, "ladder"),
            ("server --program /bin/ika --quick", Build::Given("/bin/ika"), "server --quick"),
            ("--program=ika s3", Build::Given("ika"), "s3"),
        ] {
            assert_eq!(plan(given.split_whitespace().collect()).unwrap(), (build, passed.split_whitespace().collect()));
        }
        assert!(plan(vec!["--plain", "--package"]).is_err() && plan(vec!["--program"]).is_err());
    }
}
