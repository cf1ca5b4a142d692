//! The loss of monitors: of one, and of all.

use std::fs;

use anyhow::{Context, Result, ensure};
use client::{Cluster, OpBuilder};
use tests_daemons::TestCluster;

mod older_copy;

const OBJECTS: u64 = 200;

fn content(number: u64) -> Vec<u8> {
    let length = usize::try_from(number * 97 % 20_000).unwrap_or_default() + 1;
    (0..length as u64).map(|at| (at * 31 + number * 7).to_le_bytes()[0]).collect()
}

async fn write_objects(cluster: &Cluster, pool: &str) -> Result<()> {
    let pool = cluster.pool(pool).await?;
    for number in 0..OBJECTS {
        let write = OpBuilder::new().write_full(content(number)).set_xattr("number", number.to_string());
        pool.object(format!("object{number}")).operate(write).await.map_err(|failure| failure.error)?;
    }
    Ok(())
}

async fn compare_objects(cluster: &Cluster, pool: &str) -> Result<()> {
    let pool = cluster.pool(pool).await?;
    for number in 0..OBJECTS {
        let object = pool.object(format!("object{number}"));
        ensure!(object.read_all().await? == content(number), "object{number} of {pool:?} is not what was written");
        ensure!(object.xattr("number").await? == number.to_string(), "the attribute of object{number}");
    }
    Ok(())
}

/// Every monitor's disk is lost. What the OSDs know is enough for new monitors, and no byte differs; a backup brings back
/// what only monitors knew.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn monitors_are_rebuilt_from_the_disks_of_osds_after_the_loss_of_all() -> Result<()> {
    let cluster = TestCluster::start(3, 3).await?;
    ensure!(cluster.ika(&["osd", "pool", "create", "second", "16"])?.status.success());
    let backup = cluster.scratch().join("monitors.backup");
    let backup = backup.to_str().context("temporary folders have plain names")?;
    ensure!(cluster.ika(&["config-key", "set", "site/name", "cellar"])?.status.success());
    ensure!(cluster.ika(&["mon", "backup", backup])?.status.success(), "a backup is written");
    ensure!(!cluster.ika(&["mon", "backup", backup])?.status.success(), "and not overwritten");
    let mode = std::os::unix::fs::PermissionsExt::mode(&fs::metadata(backup)?.permissions());
    ensure!(mode & 0o777 == 0o600, "only its owner may read it: {mode:o}");
    // What came after the backup is known to the OSDs alone.
    ensure!(cluster.ika(&["config", "set", "global", "mon_osd_down_out_interval", "7min"])?.status.success());
    let settings = cluster.ika_json(&["config", "dump"])?;
    let client = cluster.connect().await?;
    write_objects(&client, "test").await?;
    write_objects(&client, "second").await?;
    let epoch = client.map().epoch();

    cluster.kill_all().await?;
    for monitor in ["mon.a", "mon.b", "mon.c"] {
        fs::remove_dir_all(cluster.path().join(monitor))?;
    }
    let refused = cluster.up().await.err().context("without monitors nothing starts")?;
    ensure!(format!("{refused:#}").contains("ika mon rebuild"), "it says what to do: {refused:#}");
    let folder = |name: &str| cluster.path().join(name).to_string_lossy().into_owned();
    let (data, osds) = (folder("mon.a"), ["osd.0", "osd.1", "osd.2"].map(folder));
    let mut words = vec!["mon", "rebuild", "--id", "a", "--data", &data, "--from-backup", backup, "--from-osds"];
    words.extend(osds.iter().map(String::as_str));
    let rebuilt = cluster.ika(&words)?;
    ensure!(rebuilt.status.success(), "rebuild: {}", String::from_utf8_lossy(&rebuilt.stderr));

    cluster.up().await.context("become healthy with new monitors")?;
    let status = cluster.ika_json(&["quorum_status"])?;
    ensure!(status["quorum_names"] == serde_json::json!(["a", "b", "c"]), "all three agree again: {status}");
    // The client from before goes on as well as a new one.
    for cluster in [client, cluster.connect().await?] {
        compare_objects(&cluster, "test").await?;
        compare_objects(&cluster, "second").await?;
        ensure!(cluster.map().epoch() > epoch, "epochs go on");
    }
    ensure!(cluster.ika_json(&["config", "dump"])? == settings, "settings are what they were: {settings}");
    let kept = cluster.ika(&["config-key", "get", "site/name"])?;
    ensure!(kept.stdout == b"cellar", "{}", String::from_utf8_lossy(&kept.stdout));
    let verdict = cluster.ika(&["osd", "verify"])?;
    ensure!(verdict.status.success(), "replicas differ: {}", String::from_utf8_lossy(&verdict.stdout));
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
    Ok(())
}

/// Two monitors are lost, and the third had already missed the creation of a pool. The OSDs keep running and supply the
/// newest map; the survivor supplies the client keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_quorum_is_recovered_from_one_outdated_survivor() -> Result<()> {
    let cluster = TestCluster::start_sized(3, 3, 1 << 30).await?;
    ensure!(cluster.ika(&["auth", "get-or-create", "client.app", "mon", "allow r"])?.status.success());
    let key = cluster.ika_json(&["auth", "get-key", "client.app"])?;
    // With mon.c stopped, an entry commits only when mon.a has it and everything before it.
    cluster.kill("mon.c").await?;
    ensure!(cluster.ika(&["config-key", "set", "seen", "by mon.a"])?.status.success());
    cluster.start_daemon("mon.c")?;
    cluster.kill("mon.a").await?;
    ensure!(cluster.ika(&["osd", "pool", "create", "second", "8"])?.status.success());
    let client = cluster.connect().await?;
    write_objects(&client, "second").await?;
    cluster.kill("mon.b").await?;
    let status = cluster.ika(&["--timeout", "12", "status"])?;
    cluster.kill("mon.c").await?;
    let said = String::from_utf8_lossy(&status.stderr);
    ensure!(!status.status.success() && said.contains("no quorum"), "status names the lost quorum: {said}");

    let folder = |name: &str| cluster.path().join(name).to_string_lossy().into_owned();
    let (data, survivor) = (folder("mon.a"), folder("mon.a.old"));
    fs::rename(&data, &survivor)?;
    let rebuilt = cluster.ika(&["mon", "rebuild", "--id", "a", "--data", &data, "--from-monitor", &survivor])?;
    let said = String::from_utf8_lossy(&rebuilt.stderr);
    ensure!(rebuilt.status.success() && said.contains("missed recent changes"), "rebuild: {said}");
    for monitor in ["mon.b", "mon.c"] {
        fs::remove_dir_all(cluster.path().join(monitor))?;
    }
    cluster.up().await.context("become healthy with new monitors")?;
    ensure!(cluster.ika_json(&["auth", "get-key", "client.app"])? == key, "client keys are kept");
    for cluster in [client, cluster.connect().await?] {
        compare_objects(&cluster, "second").await?;
    }
    Ok(())
}
