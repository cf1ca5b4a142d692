//! `ika-bench old-server`: runs the harness that ages a server, and compares its rates with those of the new server.

use anyhow::Result;
use clap::Parser;

use crate::harness;

#[derive(Parser)]
pub(crate) struct Arguments {
    /// Use this fraction of the objects, bytes and backups
    #[arg(default_value_t = 1.0)]
    scale: f64,
}

pub(crate) fn run(Arguments { scale }: Arguments) -> Result<()> {
    harness::run("situations.old_server", &[&format!("--scale={scale}")])
}
