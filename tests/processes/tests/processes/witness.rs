//! An OSD dies where no other OSD shares its network: only the witness beside it can prove that.

use std::time::Duration;

use anyhow::{Context, Result};
use tests_daemons::{HostedCluster, test_in_own_network};
use types::{Epoch, OsdId};

/// Without a proof the map never says that the process is dead, until it is started again.
const PROVEN_WITHIN: Duration = Duration::from_secs(20);

#[test]
fn an_osd_alone_on_its_host_is_proven_dead() -> Result<()> {
    test_in_own_network("witness::an_osd_alone_on_its_host_is_proven_dead", 2, die_alone())
}

async fn die_alone() -> Result<()> {
    let mut cluster = HostedCluster::start(3, 3).await?;
    let client = cluster.connect().await?;
    cluster.kill("osd.1")?;
    let is_dead = client.wait_for(|map| map.osds.get(&OsdId(1)).is_some_and(|osd| osd.dead_epoch > Epoch::ZERO));
    tokio::time::timeout(PROVEN_WITHIN, is_dead).await.context("the map says that osd.1 is dead")??;
    Ok(())
}
