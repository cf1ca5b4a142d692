//! Lints the Perl code of the Proxmox plugin.

use std::{path::Path, process::Command};

use anyhow::{Context, Result, ensure};

const FILES: [&str; 2] = ["deploy/proxmox/IkaPlugin.pm", "deploy/proxmox/check-storage"];

/// Compiles each file in taint mode, as Proxmox does. A warning is a failure.
pub(crate) fn check(root: &Path) -> Result<()> {
    for file in FILES {
        let mut perl = Command::new("perl");
        let output = perl.args(["-Twc", file]).env("LC_ALL", "C").current_dir(root).output().context("start perl")?;
        let messages = String::from_utf8_lossy(&output.stderr);
        ensure!(messages == format!("{file} syntax OK\n"), "`perl -Twc {file}` reports:\n{messages}");
    }
    Ok(())
}
