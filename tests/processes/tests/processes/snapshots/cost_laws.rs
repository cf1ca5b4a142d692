//! What the devices read when objects with many small snapshots are scrubbed and rebuilt.

use anyhow::{Context, Result, ensure};
use tests_daemons::{TestCluster, eventually, wait_until};
use types::{Seed, SeededRandom};

const OBJECT_BYTES: u64 = 4 << 20;

fn run(cluster: &TestCluster, line: &str) -> Result<()> {
    let output = cluster.ika(&line.split(' ').collect::<Vec<_>>())?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Checks that no device reads more than twice the bytes of a replica or shard.
async fn expect_few_reads(cluster: &TestCluster, stored: u64, work: impl Future<Output = Result<()>>) -> Result<()> {
    let read_bytes = || -> Result<Vec<u64>> {
        let of_osd = |osd| {
            let counters = cluster.ika_json(&["daemon", &format!("osd.{osd}"), "perf", "dump"])?;
            counters["store"]["device"]["read_bytes"].as_u64().context("the store counts its reads")
        };
        (0..4).map(of_osd).collect()
    };
    let before = read_bytes()?;
    work.await?;
    let read: Vec<u64> = read_bytes()?.into_iter().zip(before).map(|(after, before)| after - before).collect();
    println!("{read:?} bytes read for {stored} on each OSD");
    ensure!(read.iter().max().is_some_and(|most| (stored / 2..=2 * stored).contains(most)), "{read:?} for {stored}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrub_and_backfill_read_shared_blocks_once_in_both_kinds_of_pool() -> Result<()> {
    let cluster = TestCluster::start(1, 4).await?;
    let client = cluster.connect().await?;
    let mut random = SeededRandom::new(Seed(1));
    let mut noise = |bytes: u64| -> Vec<u8> { (0..bytes / 8).flat_map(|_| random.draw().to_le_bytes()).collect() };
    run(&cluster, "balancer off")?;
    run(&cluster, "osd erasure-code-profile set narrow k=2 m=1 crush-failure-domain=osd")?;
    for (name, kind, stored) in [("replicas", "", OBJECT_BYTES), ("shards", " erasure narrow", OBJECT_BYTES / 2)] {
        run(&cluster, &format!("osd pool create {name} 1{kind}"))?;
        run(&cluster, &format!("osd pool set {name} pg_autoscale_mode off"))?;
        let pool = client.pool(name).await?;
        pool.object("image").write_full(noise(OBJECT_BYTES)).await?;
        for hour in 0..16 {
            pool.snapshots().create(&format!("hour{hour}")).await?;
            pool.object("image").write(hour * 61 * 4096, noise(4096)).await?;
        }
        let row = || anyhow::Ok(cluster.ika_json(&["pg", "ls-by-pool", name])?["pg_stats"][0].clone());
        wait_until("the PG is clean", || Ok(row()?["state"] == "active+clean")).await?;
        let pg = row()?["pgid"].as_str().context("a PG has an id")?.to_owned();
        let scrub = async || {
            let stamp =
                || anyhow::Ok(cluster.ika_json(&["pg", "query", &pg])?["scrub"]["last_deep_scrub_stamp_ms"].clone());
            let before = stamp()?;
            run(&cluster, &format!("pg deep-scrub {pg}"))?;
            wait_until("the deep scrub ends", || Ok(stamp()? != before)).await
        };
        expect_few_reads(&cluster, stored, scrub()).await?;

        let acting: Vec<u64> = serde_json::from_value(row()?["acting"].clone())?;
        let spare = (0..4).find(|osd| !acting.contains(osd)).context("one OSD lacks the PG")?;
        let moved = async {
            run(&cluster, &format!("osd pg-upmap-items {pg} {} {spare}", acting[1]))?;
            // The monitors list the new placement beside the last reported state, so only the primary knows.
            eventually("the PG has moved", || {
                let known = cluster.ika_json(&["pg", "query", &pg])?;
                ensure!(known["acting"][1] == spare && known["state"] == "active+clean", "{known}");
                Ok(())
            })
            .await
        };
        expect_few_reads(&cluster, stored, moved).await?;
    }
    run(&cluster, "osd verify")
}
