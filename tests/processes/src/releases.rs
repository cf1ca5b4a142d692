//! The programs of earlier releases.

use std::{env, path::PathBuf, process::Command};

use anyhow::{Context, Result, ensure};

const BUILDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../xtask/build-earlier-release");

/// The `ika` of a commit: the one that the environment variable names, or one that is built into the cache, once.
/// If the commit has C libraries, `lib/` and `include/` are beside the program.
pub fn released_program(commit: &str, variable: &str) -> Result<PathBuf> {
    if let Some(path) = env::var_os(variable) {
        return Ok(path.into());
    }
    let output = Command::new(BUILDER).arg(commit).output().with_context(|| format!("start {BUILDER}"))?;
    ensure!(output.status.success(), "cannot build {commit}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim_end().into())
}
