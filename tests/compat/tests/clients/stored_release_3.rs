//! Clusters that release 3 stored open whole. They have fixed ports, so each gets a network namespace of its own.

use std::process::Command;

use anyhow::{Result, ensure};
use tests_compat::{Tool, Tools};
use tests_daemons::{PATIENCE, TestCluster, eventually_within, test_in_own_network};

use crate::{
    fs::fixture::can_mount,
    libraries::source,
    stored_cluster::{check_content, run_checks, wait_for_reminder},
};

#[test]
fn every_service_opens_whole_below_and_above_the_gate() -> Result<()> {
    let Some(python) = Tools::new()?.find(Tool::Boto3).filter(|_| can_mount()) else { return Ok(()) };
    test_in_own_network("stored_release_3::every_service_opens_whole_below_and_above_the_gate", 2, async {
        let cluster = TestCluster::start_from_archive(&source("stored/cluster-f6ee2f9c.tar.xz")).await?;
        let check_services =
            || run_checks(&cluster, Command::new(&python).arg(source("python/stored_services.py")), 16);
        ensure!(cluster.ika_json(&["features"])?["require_osd_release"] == 3);
        check_content(&cluster, &python, &[])?;
        check_services()?;

        wait_for_reminder(&cluster).await?;
        let raised = cluster.ika(&["osd", "require-osd-release", "7"])?;
        ensure!(raised.status.success(), "{raised:?}");
        cluster.kill_all().await?;
        cluster.up().await?;
        if crate::is_long() {
            wait_for_partitions(&cluster).await?;
        }
        cluster.ika_json(&["s3", "gc"])?;
        check_content(&cluster, &python, &["--finish-upload"])?;
        check_services()?;
        let errors = cluster.error_lines()?;
        ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
        Ok(())
    })
}

/// The gateway first waits half a minute for older gateways.
async fn wait_for_partitions(cluster: &TestCluster) -> Result<()> {
    let users = cluster.connect().await?.pool(".s3.meta").await?.object("users");
    eventually_within("the users are partitioned", PATIENCE, async || {
        let state = users.omap_values(["~state"]).await?;
        ensure!(state.values().eq(["partitioned"]), "{state:?}");
        Ok(())
    })
    .await
}

/// The archive is the directory of `ika up --mons 1 --osds 1`, whose OSD was created with `--external-journal`. The OSD
/// was killed right after the last write, which is therefore only in the journal.
#[test]
fn an_external_journal_is_replayed() -> Result<()> {
    test_in_own_network("stored_release_3::an_external_journal_is_replayed", 2, async {
        let cluster = TestCluster::start_from_archive(&source("stored/external-journal-release-3.tar.xz")).await?;
        ensure!(cluster.path().join("osd.0/db/journal").exists());
        let pool = cluster.connect().await?.pool("demo").await?;
        for lines in [100_000, 1000, 1] {
            let expected = format!("one of {lines} lines\n").repeat(lines);
            ensure!(pool.object(format!("lines-{lines}")).read_all().await? == expected, "lines-{lines}");
        }
        ensure!(pool.object("lines-1").omap_values(["key"]).await?.values().eq(["last write"]));
        Ok(())
    })
}
