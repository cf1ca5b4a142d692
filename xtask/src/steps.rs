//! One step of a word: a cargo command, named before it runs and timed after it.

use std::{
    env,
    ffi::OsStr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

/// Selects the package that gives any build the dependency features of the whole workspace.
pub(crate) const SHARED_FEATURES: &str = "--package=ika-features";

/// Runs cargo with these arguments in the workspace.
pub(crate) fn cargo(root: &Path, arguments: &[&str]) -> Result<()> {
    cargo_with(root, arguments, &[])
}

/// The same with these variables set.
pub(crate) fn cargo_with(root: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Result<()> {
    let shown = format!("cargo {}", arguments.join(" "));
    run(&shown, cargo_command().args(arguments).envs(variables.iter().copied()).current_dir(root))
}

/// Runs a command that must succeed, as the step `shown`.
pub(crate) fn run(shown: &str, command: &mut Command) -> Result<()> {
    let status = timed(shown, || command.status()).with_context(|| format!("start {shown}"))?;
    ensure!(status.success(), "`{shown}` failed");
    Ok(())
}

/// Prints the name of a step before it runs, and its duration afterwards. `.ci/run` collects the durations.
pub(crate) fn timed<T>(shown: &str, step: impl FnOnce() -> T) -> T {
    let begun = now();
    eprintln!("dev: {shown}");
    let outcome = step();
    eprintln!("dev: took {:>8}: {shown}", seconds(begun.elapsed()));
    outcome
}

/// What a program prints that answers at once; what it complains of goes to the user.
pub(crate) fn output_of(root: &Path, program: &str, words: &[&str]) -> Result<String> {
    let shown = format!("{program} {}", words.join(" "));
    let output = Command::new(program).args(words).current_dir(root).stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("start `{shown}`"))?;
    ensure!(output.status.success(), "`{shown}` failed");
    String::from_utf8(output.stdout).with_context(|| format!("read what `{shown}` said"))
}

/// Where cargo puts what it builds.
pub(crate) fn target_folder() -> Result<PathBuf> {
    let own = env::current_exe().context("find the target folder")?;
    let target = own.ancestors().nth(2).context("a program lies in the target folder's folder of a profile")?;
    Ok(target.to_owned())
}

/// The cargo that runs this tool, or the one on the path.
pub(crate) fn cargo_command() -> Command {
    builder_command(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// A command for cargo, or for a program that runs cargo.
pub(crate) fn builder_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    // `cargo run` describes this tool's package in variables. Build scripts that watch them (ring's) would run again, and all
    // above them be compiled again, whenever plain cargo or another checkout came in between.
    for (name, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}

#[expect(clippy::disallowed_methods, reason = "a tool that tells its user how long a step took")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

pub(crate) fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}
