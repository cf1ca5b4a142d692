//! Other programs that a measurement runs.

use std::{env, process::Command};

use anyhow::{Context, Result, ensure};

/// A program, and Debian's package that has it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Packaged {
    pub program: &'static str,
    pub package: &'static str,
}

/// Fails with the command that installs it.
pub(crate) fn check_installed(Packaged { program, package }: Packaged) -> Result<()> {
    let path = env::var_os("PATH").unwrap_or_default();
    let is_there = env::split_paths(&path).any(|folder| folder.join(program).is_file());
    ensure!(is_there, "this benchmark needs {program}: install the package {package}");
    Ok(())
}

/// What a command prints; fails with what it complains of.
pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let shown = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let output = command.output().with_context(|| format!("start {shown}"))?;
    ensure!(output.status.success(), "`{shown}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
