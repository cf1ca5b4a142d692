//! Builds and checks the Python package, with the tools that `./dev` installs.

use std::{env, fs, path::Path};

use anyhow::{Context, Result};

use crate::steps;

const PACKAGE: &str = "bindings/python";

/// Lints all Python code, and checks the formatting and the types of the package.
pub(crate) fn check(root: &Path) -> Result<()> {
    run(root, "ruff", &["check", "--no-cache", "--quiet"])?;
    run(root, "ruff", &["format", "--no-cache", "--quiet", "--diff", PACKAGE])?;
    let cache = steps::target_folder()?.join("mypy");
    run(&root.join(PACKAGE), "mypy", &["--cache-dir", &cache.to_string_lossy()])
}

/// Builds the wheel into `wheels` beside the programs, from the crates that are compiled for them.
pub(crate) fn build_wheel(root: &Path) -> Result<()> {
    let directory = steps::target_folder()?.join("debug/wheels");
    if directory.exists() {
        fs::remove_dir_all(&directory).with_context(|| format!("remove {}", directory.display()))?;
    }
    let options = "build --locked --features shared-features --compatibility linux --compression-method stored --out";
    run(&root.join(PACKAGE), "maturin", &options.split(' ').chain([&*directory.to_string_lossy()]).collect::<Vec<_>>())
}

fn run(directory: &Path, tool: &str, arguments: &[&str]) -> Result<()> {
    let tools = env::var_os("IKA_PYTHON_TOOLS").context("IKA_PYTHON_TOOLS is not set; run this through ./dev")?;
    let shown = format!("{tool} {}", arguments.join(" "));
    steps::run(&shown, steps::builder_command(Path::new(&tools).join(tool)).args(arguments).current_dir(directory))
}
