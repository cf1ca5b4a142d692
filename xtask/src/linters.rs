//! Lints the GitHub workflows and checks the licenses of the dependencies, with tools from conda-forge.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result};

use crate::steps;

const PACKAGES: [&str; 3] = ["actionlint=1.7.12", "shellcheck=0.11.0", "cargo-deny=0.19.0"];
const WORKSPACES: [&str; 2] = ["Cargo.toml", "kubernetes/operator/Cargo.toml"];

pub(crate) fn check(root: &Path) -> Result<()> {
    let directory = steps::cache_directory()?.join("linters");
    let installer = "xtask/conda-install";
    steps::run(installer, Command::new(root.join(installer)).arg(&directory).args(PACKAGES))?;
    check_workflows(root, &directory.join("bin"))?;
    check_licenses(root, &directory.join("bin"))
}

fn check_workflows(root: &Path, tools: &Path) -> Result<()> {
    let mut actionlint = Command::new(tools.join("actionlint"));
    actionlint.arg("-shellcheck").arg(tools.join("shellcheck")).arg("-pyflakes=").current_dir(root);
    // Without arguments, actionlint needs a git repository.
    for entry in fs::read_dir(root.join(".github/workflows")).context("list .github/workflows")? {
        actionlint.arg(entry.context("list .github/workflows")?.path());
    }
    steps::run("actionlint", &mut actionlint)
}

/// cargo-deny's check of advisories is left out, because it needs more than the package registry.
fn check_licenses(root: &Path, tools: &Path) -> Result<()> {
    for manifest in WORKSPACES {
        let mut deny = steps::builder_command(tools.join("cargo-deny"));
        deny.args(["--locked", "--manifest-path", manifest, "check", "--config", "deny.toml", "licenses", "sources"]);
        steps::run(&format!("cargo-deny {manifest}"), deny.current_dir(root))?;
    }
    Ok(())
}
