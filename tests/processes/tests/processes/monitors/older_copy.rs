//! A lone monitor that returns from an older copy, and a copy that is started beside its original.

use std::{fs, process::Command};

use anyhow::{Context, Result, ensure};
use tests_daemons::{Processes, TestCluster};

use super::{compare_objects, write_objects};

/// The monitor counts past the OSD before the OSD returns, so their epochs alone do not reveal the fork.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_osd_keeps_the_pool_that_an_older_monitor_lacks() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 1, 1 << 30).await?;
    let path = |name: &str| cluster.path().join(name).to_string_lossy().into_owned();
    let [data, older, osd] = ["mon.a", "mon.a.old", "osd.0"].map(path);
    cluster.kill("mon.a").await?;
    ensure!(Command::new("cp").args(["-a", &data, &older]).status()?.success());
    cluster.start_daemon("mon.a")?;
    ensure!(cluster.ika(&["osd", "pool", "create", "later", "4"])?.status.success());
    let client = cluster.connect().await?;
    write_objects(&client, "later").await?;
    cluster.kill_all().await?;
    let newest = client.map().epoch();
    drop(client);

    fs::remove_dir_all(&data)?;
    fs::rename(&older, &data)?;
    cluster.start_daemon("mon.a")?;
    let client = cluster.connect().await?;
    while client.refresh_map().await?.epoch().0 < newest.0 + 10 {
        for verb in ["set", "unset"] {
            client.command_line(&["osd", verb, "noscrub"], "").await?;
        }
    }
    drop(client);
    let refusal = format!("{:#}", cluster.up().await.err().context("the start fails")?);
    ensure!(refusal.contains("the monitors are behind") && refusal.contains("ika mon rebuild"), "{refusal}");

    cluster.kill_all().await?;
    fs::rename(&data, &older)?;
    let rebuild = ["mon", "rebuild", "--id", "a", "--data", &data, "--from-monitor", &older, "--from-osds", &osd];
    let rebuilt = cluster.ika(&rebuild)?;
    let said = String::from_utf8_lossy(&rebuilt.stderr);
    ensure!(rebuilt.status.success() && said.contains("missed recent changes"), "{said}");
    cluster.up().await?;
    compare_objects(&cluster.connect().await?, "later").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ika_up_refuses_a_copy_whose_original_runs() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 1, 1 << 30).await?;
    // The refusal comes before any store is opened.
    let copy = Processes { folder: cluster.scratch().join("copy") };
    fs::create_dir(&copy.folder)?;
    for name in ["ika.toml", "client.admin.keyring"] {
        fs::copy(cluster.path().join(name), copy.folder.join(name))?;
    }
    let output = cluster.ika(&["up", "--detach", "--data", &copy.folder.to_string_lossy()])?;
    ensure!(String::from_utf8_lossy(&output.stderr).contains("is a copy of the cluster that is running"), "{output:?}");
    Ok(())
}
