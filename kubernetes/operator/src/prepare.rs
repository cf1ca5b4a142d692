//! The init containers of monitors and OSDs. They create a store once, and never overwrite one that has held data.

use std::{os::unix::process::CommandExt, path::Path, process::Command};

use anyhow::{Context, Result};
use reconciler::BOOTSTRAP_FILE;

use crate::ika;

fn exists(path: &Path) -> Result<bool> {
    path.try_exists().with_context(|| format!("access {}", path.display()))
}

/// Creates the monitor unless it exists. After the bootstrap, an empty directory makes a monitor that joins the others.
pub async fn monitor(config: &Path, id: &str, data: &str, address: &str) -> Result<()> {
    if exists(&Path::new(data).join("monitor.json"))? {
        return Ok(());
    }
    let mut arguments = vec!["mon", "create", "--id", id, "--data", data, "--address", address];
    if id != "a" || !exists(&config.with_file_name(BOOTSTRAP_FILE))? {
        arguments.push("--join");
    }
    ika::run(config, &arguments, "").await.map(drop).with_context(|| format!("create mon.{id}"))
}

/// Becomes `ika osd prepare`, which takes the same options. Pods call the operator because earlier images lack it.
pub fn osd() -> Result<()> {
    Err(Command::new("ika").args(["osd", "prepare"]).args(std::env::args_os().skip(2)).exec())
        .context("start the program ika")
}
