//! What an operator does with the store of an OSD that does not run: checks it, takes a placement group out, puts it in.

use std::{fs, path::PathBuf, process::Output};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests_daemons::{TestCluster, wait_until};

use crate::mgr_commands::wait_for_json;

/// Objects written before the OSD is stopped.
const OBJECTS: usize = 60;

fn json_of(output: &Output) -> Result<Value> {
    serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))
}

/// A command that must end with this code; its JSON.
fn expect(cluster: &TestCluster, code: i32, arguments: &[&str]) -> Result<Value> {
    let mut all = arguments.to_vec();
    all.extend(["--format", "json"]);
    let output = cluster.ika(&all)?;
    ensure!(output.status.code() == Some(code), "ika {arguments:?} ended with {}: {output:?}", output.status);
    if code == 0 || code == 8 { json_of(&output) } else { Ok(serde_json::from_slice(&output.stderr)?) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_osds_store_is_checked_and_its_placement_groups_go_out_and_in() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    // A new store flushes once before it writes parity. Later writes are only in the journal.
    wait_until("the database has parity", || Ok(!database_files(&cluster, 1, "parity")?.is_empty())).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    for number in 0..OBJECTS {
        pool.object(format!("object-{number}")).write_full(vec![7; 5000 + number * 900]).await?;
    }
    let folder = cluster.path().join("osd.1");
    let store = folder.to_str().context("a plain name")?;
    let running = expect(&cluster, 1, &["store", "fsck", store])?;
    ensure!(
        running["error"]["message"].as_str().is_some_and(|text| text.contains("stop that process first")),
        "{running}"
    );
    cluster.kill("osd.1").await?;

    let report = expect(&cluster, 0, &["store", "fsck", store, "--deep"])?;
    ensure!(report["problem_count"] == 0 && report["units_read"] != 0 && report["journal_records"] != 0, "{report}");
    let info = expect(&cluster, 0, &["store", "info", store])?;
    ensure!(info["block_bytes"].as_u64() >= Some(4096) && info["write_cache"].is_string(), "{info}");
    let groups = info["pgs"].as_array().context("placement groups")?;
    let fullest = groups.iter().max_by_key(|pg| pg["num_objects"].as_u64()).context("one of them")?;
    let (pg, objects) = (fullest["pgid"].as_str().context("a name")?, fullest["num_objects"].as_u64());
    ensure!(objects > Some(0), "{info}");

    let file = cluster.scratch().join("group");
    let file = file.to_str().context("a plain name")?;
    let exported = expect(&cluster, 0, &["store", "export", store, "--pgid", pg, "--file", file])?;
    ensure!(exported["num_objects"].as_u64() > objects, "with the group's own account: {exported}");
    expect(&cluster, 2, &["store", "export", store, "--pgid", pg, "--file", file]).context("a file that is there")?;
    let again = expect(&cluster, 0, &["store", "import", store, "--file", file])?;
    ensure!(again["outcome"] == "already_there" && again["sha256"] == exported["sha256"], "{again}");
    let replaced = expect(&cluster, 0, &["store", "import", store, "--file", file, "--replace"])?;
    ensure!(replaced["outcome"] == "already_there", "equal copies are left alone: {replaced}");
    let wrong = expect(&cluster, 2, &["store", "import", store, "--file", file, "--pgid", "99.0"])?;
    ensure!(wrong["error"]["message"].as_str().is_some_and(|text| text.contains(pg)), "{wrong}");
    let dump = cluster.ika(&["store", "dump", store, "--pgid", pg, "--format", "json"])?;
    ensure!(String::from_utf8_lossy(&dump.stdout).lines().count() as u64 == exported["num_objects"], "{dump:?}");

    // The cluster goes on meanwhile, so the copy changes: then the archive is another state of the group.
    cluster.start_daemon("osd.1")?;
    cluster.up().await?;
    for number in 0..OBJECTS {
        pool.object(format!("object-{number}")).append("more").await?;
    }
    cluster.kill("osd.1").await?;
    let differs = expect(&cluster, 4, &["store", "import", store, "--file", file])?;
    ensure!(differs["error"]["message"].as_str().is_some_and(|text| text.contains("not equal")), "{differs}");
    let replaced = expect(&cluster, 0, &["store", "import", store, "--file", file, "--replace"])?;
    ensure!(replaced["outcome"] == "imported" && replaced["sha256"] == exported["sha256"], "{replaced}");
    let report = expect(&cluster, 0, &["store", "fsck", store, "--deep"])?;
    ensure!(report["problem_count"] == 0, "{report}");

    // An old copy is brought up to date by its group like any member that was away.
    cluster.start_daemon("osd.1")?;
    cluster.up().await?;
    for number in 0..OBJECTS {
        let bytes = pool.object(format!("object-{number}")).read_all().await?;
        ensure!(bytes.len() == 5000 + number * 900 + 4 && bytes.ends_with(b"more"), "object-{number}");
    }
    let verified = cluster.ika(&["osd", "verify"])?;
    ensure!(verified.status.success(), "{verified:?}");
    Ok(())
}

/// The files of an OSD's database that have this extension.
fn database_files(cluster: &TestCluster, osd: u32, extension: &str) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(cluster.path().join(format!("osd.{osd}/db")))?.collect::<std::io::Result<Vec<_>>>()?;
    let paths = entries.iter().map(fs::DirEntry::path);
    Ok(paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect())
}

/// Flips a bit wherever a table has this value.
fn flip_value(cluster: &TestCluster, value: &[u8]) -> Result<()> {
    let mut count = 0;
    for table in database_files(cluster, 0, "sst")? {
        let mut bytes = fs::read(&table)?;
        if let Some(at) = bytes.windows(32).position(|found| *found == value[100..132]) {
            bytes[at] ^= 1;
            fs::write(&table, bytes)?;
            count += 1;
        }
    }
    ensure!(count > 0, "no table has the value");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_metadata_heals_from_its_parity_and_is_otherwise_reported_and_salvaged() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 1, 1 << 30).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    let mut random = types::SeededRandom::new(types::Seed(1));
    let values: Vec<Vec<u8>> =
        (0..OBJECTS).map(|_| (0..1000).flat_map(|_| random.draw().to_le_bytes()).collect()).collect();
    let entries = (0_u8..).zip(&values).map(|(key, value)| (vec![key], value.clone().into()));
    pool.object("index").omap_set(entries.collect()).await?;
    pool.object("other").write_full(vec![7; 5000]).await?;
    wait_until("the database has parity", || Ok(!database_files(&cluster, 0, "parity")?.is_empty())).await?;
    let is_index_readable =
        || cluster.ika(&["object", "-p", "test", "listomapkeys", "index"]).map(|output| output.status.success());

    cluster.stop("osd.0").await?;
    flip_value(&cluster, &values[30])?;
    cluster.up().await?;
    ensure!(is_index_readable()?);

    cluster.stop("osd.0").await?;
    flip_value(&cluster, &values[30])?;
    database_files(&cluster, 0, "parity")?.iter().try_for_each(fs::remove_file)?;
    cluster.up().await?;
    ensure!(!is_index_readable()?);
    let is_reported = |health: &Value| health["checks"].get("OSD_METADATA_DAMAGED").is_some();
    wait_for_json(&cluster, &["health"], is_reported).await?;

    cluster.stop("osd.0").await?;
    let store = cluster.path().join("osd.0").display().to_string();
    let refused = cluster.ika(&["store", "fsck", &store, "--repair"])?;
    let message = String::from_utf8_lossy(&refused.stderr);
    ensure!(
        refused.status.code() == Some(8) && message.contains("index") && message.contains("--accept-loss"),
        "{message}"
    );
    expect(&cluster, 0, &["store", "fsck", &store, "--repair", "--accept-loss"])?;
    cluster.up().await?;
    ensure!(pool.object("other").read_all().await? == vec![7; 5000]);
    let is_lost = |health: &Value| health["checks"].get("PG_DATA_LOST").is_some();
    wait_for_json(&cluster, &["health"], |health| !is_reported(health) && is_lost(health)).await?;

    // The lost entries read as absent only once the operator has accepted that.
    ensure!(!is_index_readable()?);
    let remaining = pool.object("index").remaining_omap().await?;
    ensure!(!remaining.is_empty() && !remaining.contains_key(&[30][..]));
    ensure!(remaining.iter().all(|(key, value)| *value == values[usize::from(key[0])]));
    let accepted = expect(&cluster, 0, &["affected", "--forget-lost", "--yes-i-really-mean-it"])?;
    ensure!(accepted["objects_with_lost_omap"] == 1 && accepted["accepted_pgs"][0].is_string(), "{accepted}");
    ensure!(is_index_readable()?);
    wait_for_json(&cluster, &["health"], |health| !is_lost(health)).await
}
