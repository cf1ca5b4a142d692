//! `ika-bench three-hosts`: runs the harness that measures S3 over links with a rate and a delay.

use anyhow::Result;

use crate::{harness, options::Options};

pub(crate) fn run(options: &Options) -> Result<()> {
    let rounds = format!("--rounds={}", options.rounds());
    let peers: &[&str] = if options.compare { &["--peers", "Ceph", "MinIO", "Garage"] } else { &[] };
    harness::run("situations.distance.benchmark", &[&[rounds.as_str()], peers].concat())
}
