//! A volume and its snapshots keep their content through merges of the change log, failovers and lost copies.

use std::collections::BTreeMap;

use client::OpBuilder;
use filesystem::{FileSystem, VolumeAdmin};
use mds_state::change_log::NAMES;
use types::{Seed, SeededRandom};

use crate::harness::{Harness, ROOT, eventually, get, list, mkdir, put, stat, unlink};

/// The value of the xattr of each file.
type Model = BTreeMap<String, Vec<u8>>;

async fn assert_shows(fs: &FileSystem, directory: &str, model: &Model) {
    assert_eq!(list(fs, directory).await.unwrap(), Vec::from_iter(model.keys().cloned()), "{directory}");
    for (name, value) in model {
        let id = stat(fs, &format!("{directory}/{name}")).await.unwrap().id;
        assert!(fs.get_xattr(id, b"user.a", ROOT).await.unwrap() == *value, "{directory}/{name}");
    }
}

async fn stop_mds(harness: &mut Harness) {
    let name = harness.daemons.pop().unwrap().0;
    harness.command(&format!("mds fail {name}")).await;
}

#[test]
fn snapshots_survive_merges_failovers_and_a_torn_or_outdated_copy() {
    let mut largest = 0;
    tests_kit::for_each_seed(1..2, |seed| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        largest = largest.max(runtime.block_on(Box::pin(change_and_fail_over(seed))));
    });
    assert!(largest > 64 << 10, "the log reached only {largest} bytes");
}

/// Returns the largest size of the log, in bytes.
async fn change_and_fail_over(seed: Seed) -> u64 {
    let mut harness = Harness::without_mds(testing::Settings { osds: 1, pg_num: 1, ..Default::default() }).await;
    // The log holds 128 KiB.
    harness.cache_bytes = 1 << 20;
    harness.start_mds("a");
    let (fs, metadata) = (harness.mount().await, harness.pools(&harness.admin, "/").await.0);
    let (mut random, mut model) = (SeededRandom::new(seed), Model::new());
    let (mut snapshots, mut sizes) = (Vec::<(String, Model)>::new(), Vec::new());
    let mut outdated: Option<bytes::Bytes> = None;
    for round in 0..24u8 {
        for name in [(); 4].map(|()| random.below(12).to_string()) {
            let path = format!("/{name}");
            if random.chance(1, 3) && model.remove(&name).is_some() {
                unlink(&fs, &path).await.unwrap();
                continue;
            }
            let value = vec![round; 12_000];
            put(&fs, &path, "").await.unwrap();
            fs.set_xattr(stat(&fs, &path).await.unwrap().id, b"user.a", &value, 0, ROOT).await.unwrap();
            model.insert(name, value);
        }
        if round % 8 == 7 {
            stop_mds(&mut harness).await;
            let copy = metadata.object(NAMES[usize::from(round / 8 % 2)]);
            let damage = match outdated.take_if(|_| round == 15) {
                Some(bytes) => OpBuilder::new().write_full(bytes),
                None => OpBuilder::new().truncate(5),
            };
            copy.operate(damage).await.unwrap();
            harness.start_mds(&format!("m{round}"));
        }
        if round == 12 {
            for (name, content) in snapshots.drain(..) {
                assert_shows(&fs, &format!("/.snap/{name}"), &content).await;
                fs.rmdir(stat(&fs, "/.snap").await.unwrap().id, name.as_bytes(), ROOT).await.unwrap();
            }
        }
        mkdir(&fs, &format!("/.snap/{round}")).await.unwrap();
        if round == 1 {
            outdated = Some(metadata.object(NAMES[1]).read(0..1 << 20).await.unwrap());
        }
        snapshots.push((round.to_string(), model.clone()));
        sizes.push(metadata.object(NAMES[0]).stat().await.unwrap().size);
    }
    assert!(sizes.iter().all(|&size| size <= 128 << 10), "{sizes:?}");
    assert_shows(&fs, "/", &model).await;
    for (name, content) in &snapshots {
        assert_shows(&fs, &format!("/.snap/{name}"), content).await;
    }
    harness.assert_consistent().await;
    assert_eq!(harness.volume_admin().await.check_snapshots().await, Ok(Some(Vec::new())));
    sizes.into_iter().max().unwrap()
}

#[tokio::test]
async fn a_running_mds_restores_a_lost_log_and_a_new_one_reports_it() {
    let mut harness = Harness::start().await;
    let (fs, metadata) = (harness.mount().await, harness.pools(&harness.admin, "/").await.0);
    let cluster = harness.admin.clone();
    let check = async |repair| VolumeAdmin::check_volume(&cluster, "home", None, repair).await.unwrap();
    let lose_log = async || {
        for name in NAMES {
            metadata.object(name).remove().await.unwrap();
        }
    };
    for name in ["a", "b", "c"] {
        put(&fs, &format!("/{name}"), name).await.unwrap();
        // A snapshot waits for a checkpoint.
        mkdir(&fs, &format!("/.snap/{name}")).await.unwrap();
        if name == "b" {
            lose_log().await;
            assert_eq!(check(false).await.problems, [""; 0]);
        }
    }
    let ino = stat(&fs, "/c").await.unwrap().id.ino;
    fs.unmount().await.unwrap();
    stop_mds(&mut harness).await;
    lose_log().await;
    harness.start_mds("b");
    eventually("health shows the damage", async || {
        harness.command("health detail").await.to_string().contains("both copies of its change log")
    })
    .await;
    assert!(check(true).await.problems.iter().any(|problem| problem.contains("may be outdated")));
    let fs = harness.mount().await;
    for (path, content) in [("/a", b"a"), ("/b", b"b"), (&format!("/lost+found/#{ino}"), b"c")] {
        assert_eq!(get(&fs, path).await.unwrap(), content, "{path}");
    }
    harness.assert_consistent().await;
}
