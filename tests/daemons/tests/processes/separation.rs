//! What one host sends to another is lost, and nobody mends it: writes stop for a while, not for ever.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tests_daemons::{HostedCluster, PauseMeter, test_in_own_network};

/// The grace, twice as long again until a single host's word counts, and the peering of what that changes.
const WRITES_AGAIN_WITHIN: Duration = Duration::from_secs(30);

#[test]
#[ignore = "measures a pause, so it needs the machine to itself: ./dev test --long"]
fn writes_go_on_while_one_host_does_not_hear_another() -> Result<()> {
    test_in_own_network("separation::writes_go_on_while_one_host_does_not_hear_another", 2, separate())
}

async fn separate() -> Result<()> {
    let cluster = HostedCluster::start(3, 3).await?;
    let client = cluster.connect().await?;
    let mut meter = PauseMeter::start(&client, "test").await?;
    meter.pause(WRITES_AGAIN_WITHIN).await.context("before the loss")?;
    // Every placement group needs both hosts, and the loss lasts until the end.
    cluster.hosts().lose(0, 1)?;
    meter.reset();
    let pause = meter.pause(WRITES_AGAIN_WITHIN * 2).await.context("while host 1 does not hear host 0")?;
    println!("writes stopped for {:.1} s", pause.as_secs_f64());
    ensure!(pause <= WRITES_AGAIN_WITHIN, "writes stopped for {pause:?}");
    meter.finish().await
}
