//! The dashboard's front end: from `mgr/dashboard/src/` to the files in `dist/` that the manager carries (decision 0092).

use std::{collections::BTreeMap, fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};

use crate::steps;

/// What becomes of a difference between the committed files and the built ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Difference {
    /// The built ones stay.
    Kept,
    /// It is an error.
    Refused,
}

/// Installs what the build needs, exactly as the lock file says, runs the type checker and the linter, and builds.
pub(crate) fn build(root: &Path, difference: Difference) -> Result<()> {
    let folder = root.join("mgr/dashboard");
    let (dist, built) = (folder.join("dist"), tempfile::tempdir().context("create a temporary directory")?);
    npm(&folder, &["ci", "--no-audit", "--no-fund"])?;
    npm(&folder, &["run", "check"])?;
    // Rewriting an unchanged file in `dist` would make cargo compile the manager again.
    npm(&folder, &["run", "build", "--", &built.path().to_string_lossy()])?;
    let (before, after) = (files(&dist)?, files(built.path())?);
    let changed: Vec<&str> =
        after.iter().filter(|(name, text)| before.get(*name) != Some(text)).map(|(name, _)| name.as_str()).collect();
    if changed.is_empty() {
        eprintln!("dev: mgr/dashboard/dist is what its sources say");
        return Ok(());
    }
    let names = changed.join(", ");
    ensure!(difference == Difference::Kept, "mgr/dashboard/dist is outdated ({names}); run ./dev dashboard");
    for name in changed {
        fs::write(dist.join(name), &after[name]).with_context(|| format!("write mgr/dashboard/dist/{name}"))?;
    }
    eprintln!("dev: updated {names} in mgr/dashboard/dist; commit the result");
    Ok(())
}

fn npm(folder: &Path, arguments: &[&str]) -> Result<()> {
    steps::run(&format!("npm {}", arguments.join(" ")), Command::new("npm").args(arguments).current_dir(folder))
}

fn files(folder: &Path) -> Result<BTreeMap<String, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(folder).with_context(|| format!("list {}", folder.display()))? {
        let path = entry.with_context(|| format!("list {}", folder.display()))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        found.insert(name, fs::read(&path).with_context(|| format!("read {}", path.display()))?);
    }
    Ok(found)
}
