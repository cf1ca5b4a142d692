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

fn check_logs_and_stores(cluster: &TestCluster) -> Result<()> {
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
    let different = cluster.ika(&["osd", "verify"])?;
    ensure!(different.status.success(), "copies differ: {}", String::from_utf8_lossy(&different.stdout));
    Ok(())
}
