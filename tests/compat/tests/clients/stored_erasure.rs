//! An erasure-coded pool that release 3 stored opens whole, and its stored parity decodes.
//!
//! The archive is the directory of `ika up --mons 1 --osd-size 1G --erasure 2+1`. Its pool `demo` got the objects of
//! [`original`], an xattr, an omap key, the snapshot `before` and one overwrite. All daemons were killed right after
//! that overwrite, so the journals are not checkpointed and the shards still hold its undo records.

use std::path::Path;

use anyhow::{Result, ensure};
use client::Pool;
use tests_daemons::{TestCluster, test_in_own_network};

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/stored/erasure-release-3.tar.xz");
const LENGTHS: [usize; 4] = [1, 4096, 16_385, 100_000];

fn original(number: usize) -> Vec<u8> {
    (0..LENGTHS[number]).map(|at| u8::try_from((at + at / 7 * 31 + number) % 251).expect("below 251")).collect()
}

/// The stored cluster has fixed ports, so it gets a network namespace of its own.
#[test]
fn a_stored_erasure_coded_pool_opens_whole_and_decodes() -> Result<()> {
    test_in_own_network("stored_erasure::a_stored_erasure_coded_pool_opens_whole_and_decodes", 2, check())
}

async fn check() -> Result<()> {
    let cluster = TestCluster::start_from_archive(Path::new(ARCHIVE)).await?;
    let pool = cluster.connect().await?.pool("demo").await?;
    check_content(&cluster, &pool).await?;
    let verified = cluster.ika(&["osd", "verify"])?;
    ensure!(verified.status.success(), "{verified:?}");
    let profile = cluster.ika_json(&["osd", "erasure-code-profile", "get", "k2m1-host"])?;
    ensure!(profile["k"] == "2" && profile["stripe_unit"] == "16384", "{profile}");

    let primary = &cluster.ika_json(&["osd", "map", "demo", "object-3"])?["acting_primary"];
    cluster.kill(&format!("osd.{primary}")).await?;
    check_content(&cluster, &pool).await?;
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
    Ok(())
}

async fn check_content(cluster: &TestCluster, pool: &Pool) -> Result<()> {
    for number in 0..LENGTHS.len() {
        let mut expected = original(number);
        if number == 3 {
            expected[16_000..17_000].fill(7);
        }
        ensure!(pool.object(format!("object-{number}")).read_all().await? == expected, "object-{number}");
    }
    ensure!(pool.object("object-3").omap_values(["key"]).await?.values().eq(["value"]));
    ensure!(cluster.ika(&["object", "-p", "demo", "getxattr", "object-3", "colour"])?.stdout.starts_with(b"blue"));
    ensure!(cluster.ika(&["object", "-p", "demo", "-s", "before", "get", "object-3", "-"])?.stdout == original(3));
    Ok(())
}
