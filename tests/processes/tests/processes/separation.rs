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

#[test]
#[ignore = "waits for three failures and recoveries: ./dev test --long"]
fn two_rooms_serve_without_the_link_or_either_room() -> Result<()> {
    test_in_own_network("separation::two_rooms_serve_without_the_link_or_either_room", 2, two_rooms())
}

/// Hosts 0 to 3 have a monitor and an OSD each. Host 4 has the tie-breaking monitor.
async fn two_rooms() -> Result<()> {
    const WITHIN: Duration = Duration::from_secs(90);
    let cluster = HostedCluster::start(5, 4).await?;
    let (client, hosts) = (cluster.connect().await?, cluster.hosts());
    for (room, members) in [("east", "host0 host1"), ("west", "host2 host3")] {
        let line = format!("osd crush move-hosts room={room} {members} --create-location");
        client.command(&line, client::CommandArguments::new(), "").await.context(line)?;
    }
    let recipe = include_str!("../../../../docs/operating/two-rooms.md");
    for line in recipe.lines().filter_map(|line| line.strip_prefix("ika ")) {
        client.command(line, client::CommandArguments::new(), "").await.context(line)?;
    }
    client.command("balancer off", client::CommandArguments::new(), "").await?;
    let pool = client.pool("test").await?;
    let write = async |text: &'static str| -> Result<()> {
        for number in 0..100 {
            tokio::time::timeout(WITHIN, pool.object(format!("o{number}")).write_full(text)).await.context(text)??;
        }
        Ok(())
    };
    let recover = async || -> Result<()> {
        let whole = client.wait_for(|map| map.up_osds().count() == 4 && map.pg_temp.is_empty());
        tokio::time::timeout(WITHIN, whole).await.context("the OSDs return")??;
        write("with both rooms").await?;
        cluster.wait_for_health(WITHIN).await.map(drop)
    };
    recover().await?;

    let links = [(0, 2), (0, 3), (1, 2), (1, 3)].into_iter().flat_map(|(east, west)| [(east, west), (west, east)]);
    links.clone().try_for_each(|(from, to)| hosts.lose(from, to))?;
    write("without the link").await?;
    let up = |map: &client::PublishedMap| map.up_osds().map(|(id, osd)| (id.0, osd.up_from)).collect::<Vec<_>>();
    let serving = up(&*client.refresh_map().await?);
    ensure!(matches!(serving[..], [(0, _), (1, _)] | [(2, _), (3, _)]), "{serving:?}");
    let changed =
        tokio::time::timeout(Duration::from_secs(20), client.wait_for(|map| map.up_osds().count() != 2)).await;
    ensure!(changed.is_err() && up(&client.map()) == serving, "the map does not settle");
    links.clone().try_for_each(|(from, to)| hosts.find_again(from, to))?;
    recover().await?;

    for room in [[0, 1], [2, 3]] {
        room.into_iter().try_for_each(|host| hosts.cut_off(host))?;
        write("without a room").await?;
        room.into_iter().try_for_each(|host| hosts.join(host))?;
        recover().await?;
    }
    cluster.verify()
}
