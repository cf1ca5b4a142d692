//! Erasure-coded pools on real processes: what they survive, and what they cost.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, ensure};
use client::{Options, Pool};
use serde_json::Value;
use tests_daemons::{Load, TestCluster, eventually};
use types::{Seed, SeededRandom};

use crate::new_host::wait_for;

/// How long the cluster may take to serve again after a process died, on a busy machine.
const GO_ON_WITHIN: Duration = Duration::from_secs(120);
const KIB: usize = 1 << 10;

type Contents = BTreeMap<String, Vec<u8>>;

fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = SeededRandom::new(Seed(seed));
    let mut bytes = vec![0; length.next_multiple_of(8)];
    bytes.as_chunks_mut().0.iter_mut().for_each(|word| *word = random.draw().to_le_bytes());
    bytes.truncate(length);
    bytes
}

/// Writes objects that end inside a stripe unit, at a stripe's end, and after several stripes, each with an omap key.
async fn fill(pool: &Pool) -> Result<Contents> {
    let lengths = [1, 4 * KIB, 16 * KIB + 1, 64 * KIB, 100_000, 1024 * KIB + 7];
    let mut contents = Contents::new();
    for (number, length) in (0..24).zip(lengths.into_iter().cycle()) {
        let (name, bytes) = (format!("object-{number}"), noise(number, length));
        pool.object(&name).write_full(bytes.clone()).await?;
        pool.object(&name).omap_set([(b"name".to_vec(), name.clone().into())].into()).await?;
        contents.insert(name, bytes);
    }
    Ok(contents)
}

async fn read_back(pool: &Pool, contents: &Contents) -> Result<()> {
    let all = async {
        for (name, bytes) in contents {
            ensure!(pool.object(name).read_all().await? == bytes, "{name} has wrong bytes");
            let omap = pool.object(name).omap_values(["name"]).await?;
            ensure!(omap.values().eq([name.as_bytes()]), "{name} has the omap {omap:?}");
        }
        Ok(())
    };
    tokio::time::timeout(GO_ON_WITHIN, all).await.context("reads did not finish")?
}

fn run(cluster: &TestCluster, line: &str) -> Result<String> {
    let output = cluster.ika(&line.split(' ').collect::<Vec<_>>())?;
    ensure!(output.status.success(), "ika {line}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn json(cluster: &TestCluster, line: &str) -> Result<Value> {
    Ok(serde_json::from_str(&run(cluster, &format!("{line} --format json"))?)?)
}

/// Starts what does not run, waits for health, and checks all shards against each other.
async fn heal_and_verify(cluster: &TestCluster) -> Result<()> {
    cluster.up().await.context("become healthy")?;
    run(cluster, "osd verify")?;
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_overwrite_is_lost_when_m_osds_and_then_all_are_killed() -> Result<()> {
    let cluster = TestCluster::start_erasure_coded("4+2", 6).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    let contents = fill(&pool).await?;
    let mut load = Load::start_overwriting(pool.clone(), 6, Seed(1))?;
    load.wait_for_more(300, GO_ON_WITHIN).await?;

    cluster.kill("osd.1").await?;
    load.wait_for_more(200, GO_ON_WITHIN).await.context("with five shards")?;
    cluster.kill("osd.4").await?;
    read_back(&pool, &contents).await.context("with four shards")?;
    run(&cluster, "osd pool set test min_size 4")?;
    load.wait_for_more(100, GO_ON_WITHIN).await.context("with four shards and min_size 4")?;
    cluster.start_daemon("osd.1")?;
    cluster.start_daemon("osd.4")?;
    load.wait_for_more(200, GO_ON_WITHIN).await.context("while two shards recover")?;

    for round in 0..tests_kit::count(2, 10) {
        cluster.kill_all().await?;
        cluster.up().await.context("start everything again")?;
        load.wait_for_more(200, GO_ON_WITHIN)
            .await
            .with_context(|| format!("after everything was killed, round {round}"))?;
    }
    load.finish().await?;
    read_back(&pool, &contents).await?;
    heal_and_verify(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn m_wiped_devices_are_rebuilt_and_more_losses_never_give_wrong_bytes() -> Result<()> {
    let cluster = TestCluster::start_erasure_coded("4+2", 6).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    let contents = fill(&pool).await?;
    for osd in [0, 3] {
        cluster.kill(&format!("osd.{osd}")).await?;
        cluster.replace_device(osd)?;
    }
    read_back(&pool, &contents).await.context("with two devices wiped")?;
    heal_and_verify(&cluster).await?;

    // Now every read depends on the rebuilt shards.
    cluster.kill("osd.1").await?;
    cluster.kill("osd.2").await?;
    read_back(&pool, &contents).await.context("from the rebuilt shards")?;

    cluster.kill("osd.5").await?;
    let config = client::Config::load(&cluster.path().join("ika.toml"))?;
    let options = Options { timeout: Some(Duration::from_secs(5)), ..Options::default() };
    let impatient = client::Cluster::connect_with(&config, options).await?.pool("test").await?;
    let mut reads = tokio::task::JoinSet::new();
    for (name, bytes) in contents.clone() {
        let object = impatient.object(&name);
        reads.spawn(async move { (object.read_all().await, name, bytes) });
    }
    for (read, name, bytes) in reads.join_all().await {
        match read {
            // A primary that has not seen the failure yet can still serve what lies on the remaining shards.
            Ok(read) => ensure!(read == bytes && bytes.len() < 64 * KIB, "{name} was read from three shards"),
            Err(error) => ensure!(error.kind != client::ErrorKind::NotFound, "{name}: {error}"),
        }
    }
    heal_and_verify(&cluster).await?;
    read_back(&pool, &contents).await
}

/// Waits until a command's JSON output has this value under a key.
async fn wait_for_value(cluster: &TestCluster, line: &str, key: &str, wanted: Value) -> Result<()> {
    let words: Vec<&str> = line.split(' ').chain(["--format", "json"]).collect();
    let has_value = |json: Value| json[key] == wanted;
    wait_for(cluster, &words, |output| serde_json::from_slice(&output.stdout).is_ok_and(has_value)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compressed_shards_and_their_clones_move_split_and_merge_under_overwrites() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    for line in [
        "osd erasure-code-profile set narrow k=2 m=1 crush-failure-domain=osd",
        "osd pool create moving 1 erasure narrow",
        "osd pool application enable moving test",
        "osd pool set moving pg_autoscale_mode off",
        "osd pool set moving compression_mode force",
    ] {
        run(&cluster, line)?;
    }
    let pool = cluster.connect().await?.pool("moving").await?;
    let mut old = fill(&pool).await?;
    let text = b"this line compresses well\n".repeat(20_000);
    pool.object("object-0").write_full(text.clone()).await?;
    old.insert("object-0".to_owned(), text);
    let snapshot = pool.snapshots().create("old").await?.id;
    let mut new = old.clone();
    for (name, bytes) in &mut new {
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0xff;
        pool.object(name).write(middle as u64, vec![bytes[middle]]).await?;
    }
    let mut load = Load::start_overwriting(pool.clone(), 2, Seed(2))?;
    load.wait_for_more(50, GO_ON_WITHIN).await?;

    // Every OSD gets the shard of another one, so each holds two shards of the PG during the backfill.
    let place = json(&cluster, "osd map moving object-0")?;
    let pg = place["pgid"].as_str().context("a PG")?;
    let [a, b, c] = [1, 2, 0].map(|position| &place["up"][position]);
    run(&cluster, &format!("osd pg-upmap {pg} {a} {b} {c}"))?;
    load.wait_for_more(50, GO_ON_WITHIN).await.context("while shards move")?;
    wait_for_value(&cluster, &format!("pg map {pg}"), "acting", serde_json::json!([a, b, c])).await?;
    run(&cluster, &format!("osd rm-pg-upmap {pg}"))?;
    for pg_num in [2, 1] {
        run(&cluster, &format!("osd pool set moving pg_num {pg_num}"))?;
        wait_for_value(&cluster, "osd pool get moving pg_num", "pg_num", pg_num.into()).await?;
        load.wait_for_more(50, GO_ON_WITHIN).await.with_context(|| format!("with {pg_num} PGs"))?;
    }
    load.finish().await?;
    heal_and_verify(&cluster).await?;

    cluster.kill("osd.0").await?;
    read_back(&pool, &new).await?;
    read_back(&pool.at(snapshot), &old).await.context("from the snapshot")
}

/// The primary's counters of shard reads and of shards that were sent data, for the PG of an object.
fn shard_counts(cluster: &TestCluster, object: &str) -> Result<[u64; 2]> {
    let place = json(cluster, &format!("osd map test {object}"))?;
    let query = json(cluster, &format!("pg query {}", place["pgid"].as_str().context("a PG")?))?;
    let count = |name: &str| query["erasure"][name].as_u64().with_context(|| format!("no {name} in {query}"));
    Ok([count("shard_reads")?, count("shard_writes")?])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_io_touches_few_shards_and_objects_are_stored_without_padding() -> Result<()> {
    const LARGE_BYTES: usize = 10_000_000;
    let cluster = TestCluster::start_erasure_coded("4+2", 6).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    pool.object("small").write_full(noise(1, 4 * KIB)).await?;
    let (large, content) = (pool.object("large"), noise(2, LARGE_BYTES));
    large.write_full(content.clone()).await?;

    // In the third data shard, so not on the primary.
    let offset = (10 * 64 + 2 * 16 + 4) * KIB;
    let before = shard_counts(&cluster, "large")?;
    ensure!(large.read(offset as u64..offset as u64 + 4096).await? == content[offset..][..4 * KIB]);
    let after_read = shard_counts(&cluster, "large")?;
    ensure!(after_read == [before[0] + 1, before[1]], "a 4 KiB read: from {before:?} to {after_read:?}");
    large.write(offset as u64, noise(3, 4 * KIB)).await?;
    let after_write = shard_counts(&cluster, "large")?;
    ensure!(after_write[1] == before[1] + 3, "a 4 KiB overwrite: from {after_read:?} to {after_write:?}");

    cluster.kill_all().await?;
    let mut stored = BTreeMap::<String, u64>::new();
    for osd in 0..6 {
        let store = cluster.path().join(format!("osd.{osd}"));
        for line in run(&cluster, &format!("store dump {} --format json", store.display()))?.lines() {
            let object: Value = serde_json::from_str(line)?;
            let name = object["oid"].as_str().context("a name")?.to_owned();
            *stored.entry(name).or_default() += object["stored_bytes"].as_u64().context("stored bytes")?;
        }
    }
    ensure!(stored["small"] == 12 << 10, "{stored:?}");
    let ideal = LARGE_BYTES as u64 * 6 / 4;
    ensure!((ideal..=ideal * 102 / 100).contains(&stored["large"]), "{stored:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn direct_reads_fall_back_to_the_primary_when_a_data_shard_is_killed() -> Result<()> {
    let cluster = TestCluster::start_erasure_coded("4+2", 6).await?;
    let connection = cluster.connect().await?;
    let pool = connection.pool("test").await?;
    let (object, old) = (pool.object("large"), noise(1, 4096 * KIB + 5));
    object.write_full(old.clone()).await?;
    let snapshot = pool.snapshots().create("old").await?.id;
    let mut new = old.clone();
    object.zero(100_000..900_000).await?;
    new[100_000..900_000].fill(0);
    object.truncate(3_000_001).await?;
    new.truncate(3_000_001);
    let read_both = async |new: &[u8]| {
        ensure!(object.read_all().await? == new, "the object has wrong bytes");
        let range = pool.at(snapshot).object("large").read_chunks(12_345..8 << 20).await?.concat();
        ensure!(range == old[12_345..], "the snapshot has wrong bytes");
        Ok(())
    };
    // On a busy machine a shard can time out, and then it is avoided for a while.
    let read_directly = async |new: &[u8]| {
        let deadline = tokio::time::Instant::now() + GO_ON_WITHIN;
        loop {
            let before = connection.direct_read_counts().completed;
            read_both(new).await?;
            if connection.direct_read_counts().completed == before + 2 {
                return Ok(());
            }
            ensure!(tokio::time::Instant::now() < deadline, "reads are not direct");
        }
    };

    connection.set_direct_reads(false);
    read_both(&new).await?;
    ensure!(connection.direct_read_counts() == Default::default());
    connection.set_direct_reads(true);
    read_directly(&new).await?;
    let place = json(&cluster, "osd map test large")?;
    let query = json(&cluster, &format!("pg query {}", place["pgid"].as_str().context("a PG")?))?;
    ensure!(query["erasure"]["direct_reads"].as_u64() >= Some(2), "{query}");

    // With `nodown` the primary refers reads to the dead shard for as long as its lease lasts.
    let daemon = format!("osd.{}", place["acting"][3]);
    run(&cluster, "osd set nodown")?;
    cluster.kill(&daemon).await?;
    let reading = tokio::spawn({
        let object = object.clone();
        async move { object.read_all().await }
    });
    run(&cluster, "osd unset nodown")?;
    ensure!(tokio::time::timeout(GO_ON_WITHIN, reading).await.context("the read did not finish")??? == new);
    read_both(&new).await.context("without the shard")?;

    // The shard returns with an old version.
    new = noise(2, new.len());
    object.write_full(new.clone()).await?;
    cluster.start_daemon(&daemon)?;
    read_directly(&new).await.context("after the shard has returned")?;
    heal_and_verify(&cluster).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_is_exported_and_imported_and_a_rotten_block_is_decoded() -> Result<()> {
    let cluster = TestCluster::start_erasure_coded("2+1", 3).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    let mut contents = fill(&pool).await?;
    let place = json(&cluster, "osd map test object-5")?;
    let (pg, osd) = (place["pgid"].as_str().context("a PG")?, &place["acting"][1]);
    let (daemon, file) = (format!("osd.{osd}"), cluster.scratch().join("shard"));
    let (store, file) = (cluster.path().join(&daemon).display().to_string(), file.display());

    cluster.kill(&daemon).await?;
    let plain = cluster.ika(&["store", "export", &store, "--pgid", pg, "--file", "-"])?;
    ensure!(String::from_utf8_lossy(&plain.stderr).contains(&format!("{pg}s")), "the error names a shard: {plain:?}");
    let exported = json(&cluster, &format!("store export {store} --pgid {pg}s1 --file {file}"))?;
    ensure!(exported["pgid"] == format!("{pg}s1"), "{exported}");
    cluster.up().await?;

    // The archive is now an old state of the shard, which recovery must bring up to date.
    let changed = contents.get_mut("object-5").context("it was written")?;
    changed[20_000..21_000].fill(7);
    pool.object("object-5").write(20_000, vec![7; 1000]).await?;
    cluster.kill(&daemon).await?;
    let imported = json(&cluster, &format!("store import {store} --file {file} --replace"))?;
    ensure!(imported["outcome"] == "imported" && imported["sha256"] == exported["sha256"], "{imported}");
    ensure!(json(&cluster, &format!("store fsck {store} --deep"))?["problem_count"] == 0);
    heal_and_verify(&cluster).await?;
    read_back(&pool, &contents).await?;

    // Stripe unit 1 of a new object lies in shard 1. A clean stop moves it from the journal to its place.
    let content = noise(99, 2048 * KIB);
    pool.object("object-5").write_full(content.clone()).await?;
    cluster.stop(&daemon).await?;
    super::rot::rot(&cluster.path().join(&daemon).join("block"), &content[16 * KIB..][..4 * KIB])?;
    cluster.up().await?;
    ensure!(!cluster.ika(&["osd", "verify"])?.status.success(), "the damage is found");
    ensure!(pool.object("object-5").read_all().await? == content, "wrong bytes were read");
    run(&cluster, &format!("pg repair {pg}"))?;
    eventually("the shard is repaired", || run(&cluster, "osd verify").map(drop)).await
}
