//! Disks that fail, change their names, are replaced and are retired. Devices are files behind symbolic links.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader},
    os::unix::fs::symlink,
    path::PathBuf,
    process::{Command, Output, Stdio},
};

use anyhow::{Context, Result, ensure};
use client::Pool;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use tests_daemons::TestCluster;

use crate::new_host::{NewHost, expect, new_token, text, wait_for};

const OBJECTS: usize = 40;

async fn cluster_with_data(osds: u32) -> Result<(TestCluster, Pool)> {
    let cluster = TestCluster::start_sized(1, osds, 1 << 30).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    for number in 0..OBJECTS {
        pool.object(format!("object-{number}")).write_full(format!("content {number}")).await?;
    }
    Ok((cluster, pool))
}

async fn check_data(pool: &Pool) -> Result<()> {
    for number in 0..OBJECTS {
        ensure!(pool.object(format!("object-{number}")).read_all().await? == format!("content {number}"));
    }
    Ok(())
}

/// Runs a host command on the cluster's own directory.
fn on_host(cluster: &TestCluster, command: &str) -> Result<Output> {
    cluster.ika(&[&command.split(' ').collect::<Vec<_>>()[..], &["--data", text(cluster.path())]].concat())
}

/// Puts a new, empty disk at a device name. The disk that had the name remains under its image name.
fn insert_disk(cluster: &TestCluster, name: &str, image: &str) -> Result<PathBuf> {
    File::create_new(cluster.scratch().join(image))?.set_len(1 << 30)?;
    rename_disk(cluster, name, image)
}

fn rename_disk(cluster: &TestCluster, name: &str, image: &str) -> Result<PathBuf> {
    let (new, device) = (cluster.scratch().join("link"), cluster.scratch().join(name));
    symlink(cluster.scratch().join(image), &new)?;
    fs::rename(new, &device)?;
    Ok(device)
}

/// A stopped host with osd.3 on `sdb` (image `b`) and osd.4 on `sdc` (image `c`), and a join token.
fn host_with_two_disks(cluster: &TestCluster) -> Result<(NewHost<'_>, PathBuf, PathBuf, String)> {
    let (host, (token, _)) = (NewHost::of(cluster, "other")?, new_token(cluster, "1h")?);
    let (sdb, sdc) = (insert_disk(cluster, "sdb", "b")?, insert_disk(cluster, "sdc", "c")?);
    host.must_join(&["--token", &token, "--device", text(&sdb), "--device", text(&sdc)])?;
    expect(&host.ika("down", &[])?, 0, "stopped 2 daemons")?;
    Ok((host, sdb, sdc, token))
}

fn osds_up(cluster: &TestCluster) -> Result<Vec<u64>> {
    let dump = cluster.ika_json(&["osd", "dump"])?;
    let osds = dump["osds"].as_array().context("the dump lists OSDs")?;
    Ok(osds.iter().filter(|osd| osd["up"] == 1 || osd["up"] == true).filter_map(|osd| osd["osd"].as_u64()).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_disk_keeps_nothing_else_down_and_one_command_replaces_it() -> Result<()> {
    let (cluster, pool) = cluster_with_data(3).await?;
    expect(&on_host(&cluster, "down")?, 0, "stopped")?;
    let block = cluster.path().join("osd.2/block");
    File::create(&block)?.set_len(1 << 30)?;
    let partial = on_host(&cluster, "up --detach")?;
    expect(&partial, 1, "osd.2: failed to start")?;
    expect(&partial, 1, text(&block))?;
    check_data(&pool).await?;

    // A lost data directory must not become an empty store that claims to be the same OSD.
    fs::remove_dir_all(cluster.path().join("osd.2"))?;
    expect(&on_host(&cluster, "up --detach")?, 1, "ika disk replace 2")?;
    ensure!(!block.exists());

    expect(&on_host(&cluster, "disk retire 2")?, 4, "cannot hold 3 replicas")?;
    expect(&on_host(&cluster, "disk replace 2 --dry-run")?, 0, "create and start an OSD on a new file")?;
    ensure!(cluster.ika_json(&["osd", "ls"])? == json!([0, 1, 2]), "a dry run changes nothing");
    expect(&on_host(&cluster, "disk replace osd.2")?, 0, "Replaced osd.2 with osd.3")?;
    expect(&on_host(&cluster, "up --detach --osds 3")?, 0, "3 OSDs")?;
    ensure!(cluster.ika_json(&["osd", "ls"])? == json!([0, 1, 3]));
    expect(&on_host(&cluster, "disk replace 2")?, 3, "osd.2 does not exist")?;

    expect(&cluster.ika(&["osd", "set", "noup"])?, 0, "")?;
    expect(&cluster.ika(&["osd", "down", "3"])?, 0, "")?;
    let list = ["disk", "ls", "--data", text(cluster.path())];
    wait_for(&cluster, &list, |output| expect(output, 0, "osd.3    down").is_ok()).await?;
    expect(&on_host(&cluster, "disk ls --format json")?, 0, "see `ika why osd 3`")?;
    expect(&cluster.ika(&["osd", "unset", "noup"])?, 0, "")?;
    check_data(&pool).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_replica_is_moved_before_its_disk_is_retired() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 3, 1 << 30).await?;
    expect(&cluster.ika(&["osd", "pool", "set", "test", "size", "1", "--yes-i-really-mean-it"])?, 0, "")?;
    let pool = cluster.connect().await?.pool("test").await?;
    for number in 0..OBJECTS {
        pool.object(format!("object-{number}")).write_full(format!("content {number}")).await?;
    }
    expect(&cluster.ika(&["osd", "set", "norecover"])?, 0, "")?;
    expect(&cluster.ika(&["osd", "set", "nobackfill"])?, 0, "")?;

    let mut retire = Command::new(cluster.program());
    let mut retire =
        retire.args(["disk", "retire", "1", "--data", text(cluster.path())]).stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(retire.stderr.take().context("piped")?).lines().map_while(Result::ok);
    ensure!(lines.any(|line| line.contains("waiting: osd.1")), "it reports progress");
    expect(&on_host(&cluster, "disk ls")?, 0, "osd.1    running")?;
    kill(Pid::from_raw(retire.id().cast_signed()), Signal::SIGINT)?;
    ensure!(lines.any(|line| line.contains("repeating the command continues")) && retire.wait()?.code() == Some(1));
    expect(&on_host(&cluster, "disk retire 1 --timeout 6s --format json")?, 7, r#"{"error":"#)?;
    ensure!(osds_up(&cluster)? == [0, 1, 2] && cluster.path().join("osd.1/block").exists(), "nothing is destroyed yet");

    expect(&cluster.ika(&["osd", "unset", "norecover"])?, 0, "")?;
    expect(&cluster.ika(&["osd", "unset", "nobackfill"])?, 0, "")?;
    let done = on_host(&cluster, "disk retire 1 --format json")?;
    expect(&done, 0, "")?;
    ensure!(serde_json::from_slice::<Value>(&done.stdout)?["osd"] == 1);
    ensure!(!cluster.path().join("osd.1").exists() && fs::read_dir(cluster.path().join("removed"))?.next().is_none());
    cluster.up().await?;
    ensure!(cluster.ika_json(&["osd", "ls"])? == json!([0, 2]), "`up` does not bring it back");
    check_data(&pool).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_are_found_by_their_labels() -> Result<()> {
    let (cluster, pool) = cluster_with_data(3).await?;
    let (host, sdb, sdc, token) = host_with_two_disks(&cluster)?;
    rename_disk(&cluster, "sdb", "c")?;
    rename_disk(&cluster, "sdc", "b")?;
    let both = ["--device", text(&sdb), "--device", text(&sdc)];
    expect(&host.join(&both)?, 0, &format!("found the device of osd.3 at {}", sdc.display()))?;
    ensure!(osds_up(&cluster)? == [0, 1, 2, 3, 4]);

    expect(&host.ika("down", &[])?, 0, "")?;
    fs::remove_file(&sdb)?;
    expect(&host.join(&both)?, 1, &format!("osd.4: device {} does not exist", sdb.display()))?;
    ensure!(osds_up(&cluster)? == [0, 1, 2, 3], "the other OSD has started");
    expect(&host.ika("disk ls", &["--format", "json"])?, 0, r#""state":"missing""#)?;
    let sdd = rename_disk(&cluster, "sdd", "c")?;
    expect(&host.join(&["--device", text(&sdd)])?, 0, "found the device of osd.4")?;

    expect(&host.ika("down", &["--only", "osd.4"])?, 0, "stopped 1 daemon;")?;
    let reinstalled = NewHost::of(&cluster, "reinstalled")?;
    reinstalled
        .must_not_join(&["--token", &token, "--device", text(&sdd)], "osd.4 of this cluster; do not erase it")?;
    check_data(&pool).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn devices_are_replaced_in_place_and_beside_the_old_one() -> Result<()> {
    let (cluster, pool) = cluster_with_data(3).await?;
    let (host, sdb, sdc, token) = host_with_two_disks(&cluster)?;
    insert_disk(&cluster, "sdc", "c2")?;
    expect(&host.join(&["--token", &token, "--device", text(&sdc)])?, 1, "ika disk replace 4")?;
    expect(&host.ika("disk replace", &["4"])?, 3, "pass it with --keyring")?;
    let keyring = cluster.path().join("client.admin.keyring");
    let replace = |arguments: &[&str]| host.ika("disk replace", &[arguments, &["--keyring", text(&keyring)]].concat());
    expect(&replace(&["3"])?, 2, "still holds osd.3")?;
    expect(&replace(&["4", "--device", text(&sdb)])?, 1, "holds osd.3 of this cluster")?;
    expect(&on_host(&cluster, "disk retire 3")?, 2, "run this command on host other")?;

    expect(&replace(&["4"])?, 0, "Replaced osd.4 with osd.5")?;
    expect(&cluster.ika(&["store", "label", text(&sdc)])?, 0, "osd.5 of cluster")?;
    let sdd = insert_disk(&cluster, "sdd", "d")?;
    expect(&replace(&["3", "--device", text(&sdd)])?, 0, "sdb can be removed or reused")?;
    expect(&cluster.ika(&["store", "label", text(&sdb)])?, 3, "no ika label")?;
    ensure!(osds_up(&cluster)? == [0, 1, 2, 4, 5]);

    // A purge by hand also frees the path, but the monitors have not confirmed that the old data is redundant.
    expect(&host.ika("down", &["--only", "osd.5"])?, 0, "")?;
    insert_disk(&cluster, "sdc", "c3")?;
    wait_for(&cluster, &["osd", "purge", "5", "--force", "--yes-i-really-mean-it"], |output| output.status.success())
        .await?;
    expect(&host.join(&["--token", &token, "--device", text(&sdc)])?, 0, "with osd.4, osd.3")?;
    ensure!(host.data().join("removed/osd.5-1/db").exists());
    check_data(&pool).await
}
