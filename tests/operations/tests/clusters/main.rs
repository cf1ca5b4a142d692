//! The list of all operations, on a cluster within this process and on one of real processes.

mod sessions;

use anyhow::{Result, ensure};
use tests_daemons::TestCluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory() -> Result<()> {
    let cluster = testing::Cluster::start(testing::Settings::default()).await?;
    let cases = tests_operations::run(&cluster.connect().await?).await?;
    println!("{cases} cases");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_processes() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    let cases = tests_operations::run(&cluster.connect().await?).await?;
    println!("{cases} cases");
    check_logs_and_stores(&cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasure_2_1_on_three_processes() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    tests_operations::run_erasure_coded(&cluster.connect().await?, "k=2 m=1").await?;
    check_logs_and_stores(&cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasure_4_2_in_memory() -> Result<()> {
    let cluster = testing::Cluster::start(testing::Settings { osds: 6, ..Default::default() }).await?;
    tests_operations::run_erasure_coded(&cluster.connect().await?, "k=4 m=2 stripe_unit=4K").await.map(drop)
}

/// Every PG lacks one shard, so reads and overwrites of that shard's ranges are decoded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasure_2_2_degraded_in_memory() -> Result<()> {
    let cluster = testing::Cluster::start(testing::Settings { osds: 4, ..Default::default() }).await?;
    cluster.kill_osd(0).await?;
    let client = cluster.connect().await?;
    client.command("osd down 0", client::CommandArguments::new(), "").await?;
    tests_operations::run_erasure_coded(&client, "k=2 m=2 stripe_unit=4K").await.map(drop)
}

/// With the largest stripe unit, zeroing half of every stripe changes more parity than one frame can carry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_with_too_much_parity_is_refused_and_blocks_nothing() -> Result<()> {
    const MIB: u64 = 1 << 20;
    let cluster = testing::Cluster::start(testing::Settings::default()).await?;
    let client = cluster.connect().await?;
    for line in ["osd erasure-code-profile set large k=2 m=1 stripe_unit=1M", "osd pool create large 1 erasure large"] {
        client.command(line, client::CommandArguments::new(), "").await?;
    }
    let object = client.pool("large").await?.object("object");
    object.write(MIB - 1, "ab").await?;
    object.truncate(128 * MIB).await?;
    let zero_halves = |stripes: u64| {
        (0..stripes).fold(object.update(), |update, stripe| update.zero(2 * stripe * MIB..(2 * stripe + 1) * MIB)).run()
    };
    let refused = zero_halves(64).await.err().map(|failure| failure.error.code());
    ensure!(refused == Some(Some(client::ErrorCode::TooLarge)), "{refused:?}");
    ensure!(object.read(MIB - 1..MIB + 1).await? == "ab");
    zero_halves(8).await?;
    ensure!(object.read(MIB - 1..MIB + 1).await? == "\0b");
    Ok(())
}

/// The widest code has more shards than a replicated pool can have replicas.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasure_16_4_in_memory() -> Result<()> {
    let cluster = testing::Cluster::start(testing::Settings { osds: 20, ..Default::default() }).await?;
    tests_operations::run_erasure_coded(&cluster.connect().await?, "k=16 m=4 stripe_unit=4K").await.map(drop)
}

fn check_logs_and_stores(cluster: &TestCluster) -> Result<()> {
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
    let different = cluster.ika(&["osd", "verify"])?;
    ensure!(different.status.success(), "copies differ: {}", String::from_utf8_lossy(&different.stdout));
    Ok(())
}
