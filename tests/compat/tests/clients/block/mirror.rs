//! Mirroring between two clusters: failover, failback and divergence.

use anyhow::{Result, ensure};

use super::{
    fixture::{MIB, Site},
    nbd_client::NbdClient,
};

/// The arguments of one sync to `peer`.
fn sync_to(peer: &Site) -> String {
    format!("mirror run disk --once --peer-config {}", peer.cluster.path().join("ika.toml").display())
}

fn scribble(site: &Site, model: &mut [u8], offset: usize) -> Result<()> {
    let server = site.nbd("--port 0")?;
    NbdClient::open(server.address(), "test/disk")?.scribble(model, offset, 8192)?;
    server.stop()
}

#[tokio::test]
async fn a_mirror_fails_over_and_back_without_losing_a_write() -> Result<()> {
    let (east, west) = (Site::start().await?, Site::start().await?);
    let mut model = east.sparse_file("disk", 16 * MIB, &[(0, 2 * MIB), (9 * MIB, MIB)])?;
    east.image("import disk disk")?;
    west.image("create disk --size 1")?;
    east.refused(&sync_to(&west), b"", "is not a mirror of the source")?;
    west.image("rm disk")?;
    ensure!(east.json(&sync_to(&west))?["bytes"] == 3 * MIB);
    west.expect_content("disk", &model)?;
    ensure!(scribble(&west, &mut model.clone(), 0).is_err(), "the secondary is read-only");

    scribble(&east, &mut model, 13 * MIB)?;
    west.refused("mirror promote disk", b"", "does not have the last content")?;
    east.image("mirror demote disk")?;
    ensure!(scribble(&east, &mut model.clone(), 0).is_err(), "a demoted image is read-only");
    ensure!(east.json(&sync_to(&west))?["bytes"] == 8192, "only the change is copied");
    west.image("mirror image promote disk")?;
    west.expect_content("disk", &model)?;
    scribble(&west, &mut model, 5 * MIB)?;
    east.refused(&sync_to(&west), b"", "is a primary")?;
    west.image(&sync_to(&east))?;
    east.expect_content("disk", &model)?;

    // Both sides are written, and the operator decides for the east.
    east.image("mirror promote disk --force")?;
    let mut lost = model.clone();
    scribble(&west, &mut lost, MIB)?;
    scribble(&east, &mut model, 15 * MIB)?;
    west.image("mirror demote disk")?;
    east.refused(&sync_to(&west), b"", "has changes that the source lacks")?;
    west.expect_content("disk", &lost)?;
    east.image(&format!("{} --resync", sync_to(&west)))?;
    west.expect_content("disk", &model)?;
    for site in [&east, &west] {
        ensure!(
            site.json("snap ls --all disk")?.as_array().map(Vec::len) == Some(1),
            "old mirror snapshots are removed"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_killed_sync_is_resumed_or_undone() -> Result<()> {
    let site = Site::start().await?;
    let sync = format!("{} --peer-image copy", sync_to(&site));
    let mut model = site.sparse_file("disk", 8 * MIB, &[(0, 4096)])?;
    site.image("import disk disk")?;
    site.image(&sync)?;
    for is_promoted in [false, true] {
        let synced = model.clone();
        for offset in [MIB, 2 * MIB, 3 * MIB, 5 * MIB, 6 * MIB, 7 * MIB] {
            scribble(&site, &mut model, offset)?;
        }
        // The limit keeps the sync running until it is killed.
        site.image("image-meta set copy conf_rbd_qos_write_iops_limit 1")?;
        let mut running = site.command(&format!("image --pool test {sync}")).spawn()?;
        while site.image("export copy -")? == synced {
            ensure!(running.try_wait()?.is_none(), "the sync ended without a write");
        }
        running.kill()?;
        running.wait()?;
        ensure!(site.json("mirror status copy")?["unfinished_sync_offset"] == 0);
        site.image("image-meta remove copy conf_rbd_qos_write_iops_limit")?;
        if is_promoted {
            site.image("mirror promote copy --force")?;
            site.expect_content("copy", &synced)?;
        } else {
            scribble(&site, &mut model, 0)?;
            site.image(&sync)?;
            site.expect_content("copy", &model)?;
        }
    }
    Ok(())
}
