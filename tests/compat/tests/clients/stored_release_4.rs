//! A cluster that release 4 stored opens whole. `python/stored_release_4.py` writes and checks its content.

use std::process::Command;

use anyhow::{Result, ensure};
use tests_compat::{Tool, Tools};
use tests_daemons::{TestCluster, test_in_own_network};

use crate::{fs::fixture::can_mount, libraries::source, stored_cluster::run_checks};

/// The stored cluster has fixed ports, so it gets a network namespace of its own.
#[test]
fn every_new_format_opens_whole() -> Result<()> {
    let Some(python) = Tools::new()?.find(Tool::Boto3).filter(|_| can_mount()) else { return Ok(()) };
    test_in_own_network("stored_release_4::every_new_format_opens_whole", 2, async {
        let cluster = TestCluster::start_from_archive(&source("stored/cluster-release-4.tar.xz")).await?;
        ensure!(cluster.ika_json(&["features"])?["require_osd_release"] == 4);
        run_checks(&cluster, Command::new(&python).arg("-B").arg(source("python/stored_release_4.py")), 10)?;
        let errors = cluster.error_lines()?;
        ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
        Ok(())
    })
}
