//! Mirrors of a pool and a volume between two clusters of real processes: failovers, the way back, and a killed worker.

use anyhow::{Result, ensure};
use serde_json::Value;
use tests_daemons::TestCluster;

use crate::fs::fixture::{Process, Site, can_mount, wait_until};

const RESOURCES: [&str; 2] = ["pool:test", "volume:home/ada"];
const MDS_ARGUMENTS: &str = "--session-timeout 10s";

fn worker(site: Site<'_>) -> Result<Process> {
    let mut command = site.command("job worker --lease 6s");
    Process::serving(command.arg("--log").arg(site.cluster.path().join("log/job.log")))
}

/// Runs a script in the directory of the mounted volume.
fn in_volume(site: Site<'_>, script: &str) -> Result<String> {
    let mount = site.mount("home:/volumes/ada", "mount")?;
    let output = site.shell(&format!("cd mount; {script}"))?;
    mount.unmount().map(|()| output)
}

fn write(site: Site<'_>, name: &str) -> Result<()> {
    site.ika("image bench test/disk --io-type write --io-pattern rand --io-total 64K")?;
    in_volume(site, &format!("echo {name} | tee {name} >> d/linked")).map(drop)
}

/// The data of all images, and the data and attributes of all files.
fn content(site: Site<'_>) -> Result<String> {
    let files = "find . -printf '%p %y %m %U:%G %n %s %T@ %l\\n' | sort; find . -type f -exec cksum {} + | sort";
    let images =
        r#"for name in $("$IKA" image ls test); do echo "$name"; "$IKA" image export "test/$name" - | cksum; done"#;
    Ok(in_volume(site, files)? + &site.shell(images)?)
}

fn status(site: Site<'_>) -> Result<Vec<Value>> {
    Ok(serde_json::from_value(site.json("mirror status")?)?)
}

fn for_both(site: Site<'_>, verb: &str) -> Result<()> {
    RESOURCES.iter().try_for_each(|resource| site.ika(&format!("mirror {verb} {resource}")).map(drop))
}

/// Runs both jobs once, and returns their results.
async fn sync(site: Site<'_>) -> Result<Vec<Value>> {
    let mut results = Vec::new();
    for job in ["mirror-pool-test", "mirror-volume-home-ada"] {
        let mut started = Value::Null;
        wait_until("the job can be started", || {
            Ok(site.json(&format!("job run {job}")).map(|job| started = job).is_ok())
        })
        .await?;
        let last = || Ok::<_, anyhow::Error>(site.json(&format!("job show {job}"))?["last_result"].take());
        wait_until("the job has run", || Ok(last()? != started["last_result"])).await?;
        results.push(last()?);
    }
    Ok(results)
}

async fn expect_synced(from: Site<'_>, to: Site<'_>) -> Result<()> {
    let results = sync(from).await?;
    ensure!(results.iter().all(|result| result["is_success"] == true), "{results:?}");
    expect_content(to, &content(from)?)
}

fn expect_content(site: Site<'_>, expected: &str) -> Result<()> {
    let found = content(site)?;
    ensure!(found == expected, "found:\n{found}\nexpected:\n{expected}");
    Ok(())
}

fn enable(site: Site<'_>, options: &str) -> Result<()> {
    RESOURCES.iter().try_for_each(|it| site.ika(&format!("mirror enable {it} peer --every 1h {options}")).map(drop))
}

/// Adds more data than a rate-limited worker can send, and kills the worker in the middle of both copies.
async fn kill_during_copy(from: Site<'_>, to: Site<'_>, worker: Process, name: &str) -> Result<()> {
    from.ika("image bench test/disk --io-type write --io-size 1M --io-total 4M")?;
    in_volume(from, &format!("mv d/sub d/{name}; mkdir d/sub; head -c 2M /dev/urandom > {name}"))?;
    enable(from, "--replace --limit 1K")?;
    let is_copying = |row: &&Value| row["state"] == "copying" && row["name"] != "image:test/new";
    wait_until("both are being copied", || Ok(status(to)?.iter().filter(is_copying).count() == 2)).await?;
    drop(worker);
    enable(from, "--replace")
}

fn fences(site: Site<'_>) -> Result<usize> {
    Ok(site.json("osd blocklist ls")?.as_array().map_or(0, Vec::len))
}

#[tokio::test]
async fn a_pool_and_a_volume_fail_over_and_back() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let clusters = [TestCluster::start_sized(1, 1, 1 << 30).await?, TestCluster::start_sized(1, 1, 1 << 30).await?];
    let [east, west] = [0, 1].map(|index| Site { cluster: &clusters[index] });
    for (site, peer) in [(east, west), (west, east)] {
        site.ika("config set global osd_pool_default_pg_num 4")?;
        site.ika("fs volume create home")?;
        site.ika(&format!("remote add peer --peer-config {}", peer.cluster.path().join("ika.toml").display()))?;
    }
    let _servers = [east.mds_with("a", MDS_ARGUMENTS)?, west.mds_with("a", MDS_ARGUMENTS)?];
    let key = west.json("auth get-key client.admin")?["key"].as_str().unwrap_or_default().to_owned();
    ensure!(!east.ika("remote ls --format json")?.contains(&key));
    east.refused("backup create peer cluster", "holds no backups")?;
    east.refused("mirror enable pool:test peer --to pool:none", "pool `none` does not exist")?;

    east.ika("image create test/disk --size 16M")?;
    east.ika("image create test/old --size 1M")?;
    east.ika("fs subvolume create home ada 1G")?;
    let tree = "mkdir -p d/sub; echo a > d/sub/file; ln d/sub/file d/linked; ln -s d/linked symlink; mkfifo fifo; \
                truncate -s 20M sparse; echo end >> sparse; chown 7:8 d; chmod 2750 d; touch -d 2001-02-03 d/sub";
    in_volume(east, tree)?;
    write(east, "first")?;
    let (east_worker, _west_worker) = (worker(east)?, worker(west)?);
    enable(east, "")?;
    expect_synced(east, west).await?;
    west.refused("image bench test/disk --io-type write --io-total 4K", "write-protected")?;
    let attempts =
        "for try in 'echo x >> first' 'mkdir new' 'rmdir .snap/.mirror.*'; do sh -c \"$try\" 2>&1 || true; done";
    let refusals = in_volume(west, attempts)?;
    ensure!(refusals.matches("Read-only file system").count() == 2 && refusals.contains("not permitted"), "{refusals}");
    east.refused("remote rm peer", "uses the remote")?;
    let rows = status(east)?;
    ensure!(rows.len() == 3 && rows.iter().all(|row| row["lag_ms"].is_u64() && row["remote"] == "peer"), "{rows:?}");

    east.ika("image rm test/old")?;
    east.ika("image create test/new --size 1M")?;
    expect_synced(east, west).await?;

    // The successor of a killed worker fences it in both clusters, and finishes its copies.
    kill_during_copy(east, west, east_worker, "killed").await?;
    let east_worker = worker(east)?;
    expect_synced(east, west).await?;
    ensure!(fences(east)? >= 2 && fences(west)? >= 2);

    // A planned failover, and the way back.
    enable(west, "")?;
    for (from, to) in [(east, west), (west, east)] {
        expect_synced(from, to).await?;
        write(from, "planned")?;
        let expected = content(from)?;
        for resource in RESOURCES {
            to.refused(&format!("mirror promote {resource}"), "does not have the last content")?;
        }
        for_both(from, "demote")?;
        from.refused("mirror promote pool:test", "handed its role over")?;
        ensure!(status(to)?.iter().all(|row| row["state"] == "promotable" && row["lag_ms"] == 0));
        for_both(to, "promote")?;
        expect_content(to, &expected)?;
    }
    expect_synced(east, west).await?;

    // The east fails in the middle of a sync.
    let complete = content(west)?;
    kill_during_copy(east, west, east_worker, "lost").await?;
    let diverged = content(east)?;
    east.cluster.kill_all().await?;
    for_both(west, "promote --force")?;
    expect_content(west, &complete)?;
    write(west, "forced")?;

    // The east returns. Its writes stay until the operator gives them up.
    east.cluster.up().await?;
    let _east_worker = worker(east)?;
    ensure!(sync(east).await?.iter().all(|result| result["message"].to_string().contains("is a primary")));
    ensure!(status(east)?.iter().all(|row| row["state"] == "split brain"), "{:?}", status(east)?);
    for_both(east, "demote")?;
    sync(west).await?;
    let refusals = status(west)?.into_iter().filter(|row| row["error"].to_string().contains("that the source lacks"));
    // The image `new` was never written, so it needs no resync.
    ensure!(refusals.count() == 2, "{:?}", status(west)?);
    expect_content(east, &diverged)?;
    for_both(east, "resync")?;
    expect_synced(west, east).await?;
    for_both(west, "demote")?;
    for_both(east, "promote")?;
    write(east, "back")?;
    expect_synced(east, west).await?;
    ensure!(
        status(west)?.iter().all(|row| row["role"] == "secondary" && row["generation"] == 5),
        "{:?}",
        status(west)?
    );
    ensure!(east.json("fs subvolume info home ada")?["bytes_quota"] == 1 << 30);
    ensure!(east.ika("mirror status")?.lines().count() == 4);

    for_both(east, "disable")?;
    west.refused("mirror disable volume:home/ada", "is not the primary")?;
    for_both(west, "disable --force")?;
    ensure!(status(east)?.is_empty() && status(west)?.is_empty());
    [east, west].iter().try_for_each(|site| site.ika("fs check home").map(drop))
}
