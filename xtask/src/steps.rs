//! One step of a word: a cargo command, named before it runs and timed after it.

use std::{
    env,
    ffi::OsStr,
    hash::{DefaultHasher, Hash, Hasher},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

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

/// Runs cargo with the C toolchain and the RocksDB of optimized builds. The arguments must select the release profile.
pub(crate) fn cargo_for_release(root: &Path, arguments: &[&str]) -> Result<()> {
    let mut command = builder_command(root.join("xtask/release-toolchain"));
    command.arg("run").arg(cargo_command().get_program()).args(arguments).current_dir(root);
    run(&format!("cargo {}", arguments.join(" ")), &mut command)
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

/// The directory for tools that all checkouts share. `./dev` makes the same choice.
pub(crate) fn cache_directory() -> Result<PathBuf> {
    let path = |variable| env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from);
    let users_cache = path("XDG_CACHE_HOME").or_else(|| Some(path("HOME")?.join(".cache")));
    let cache = path("IKA_CACHE").or_else(|| Some(users_cache?.join("ika")));
    cache.context("no cache directory: expected IKA_CACHE, XDG_CACHE_HOME or HOME to be set")
}

/// The commit of the checkout, followed by a digest of its changed and untracked files if it has any.
pub(crate) fn revision(root: &Path) -> Result<String> {
    const CHANGES: &str = "git diff --no-ext-diff --binary HEAD && git ls-files --others --exclude-standard -z |
        xargs --null --no-run-if-empty sha256sum --";
    let commit = output_of(root, "git", &["rev-parse", "--short=12", "HEAD"])?.trim().to_owned();
    let changes = Command::new("bash").args(["-o", "pipefail", "-c", CHANGES]).current_dir(root).output();
    let changes = changes.context("start bash")?;
    ensure!(changes.status.success(), "cannot list the changed files: {}", String::from_utf8_lossy(&changes.stderr));
    if changes.stdout.is_empty() {
        return Ok(commit);
    }
    let mut hasher = DefaultHasher::new();
    changes.stdout.hash(&mut hasher);
    Ok(format!("{commit}-changed-{:016x}", hasher.finish()))
}

/// Writes the files of a commit into a temporary directory, with the current time as their modification time.
pub(crate) fn unpack_commit(root: &Path, commit: &str) -> Result<TempDir> {
    let tree = tempfile::tempdir().context("create a temporary directory")?;
    let mut unpack = Command::new("bash");
    unpack.args(["-o", "pipefail", "-c", r#"git archive "$0" | tar --extract --touch --directory "$1""#, commit]);
    run(&format!("git archive {commit}"), unpack.arg(tree.path()).current_dir(root))
        .context("this needs the repository's history; in a shallow clone, run `git fetch --unshallow`")?;
    Ok(tree)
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
