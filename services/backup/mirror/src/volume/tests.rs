//! A sync that returns with a snapshot of its machine's memory, after the volume has moved on (decision 0710).

use client::SnapshotContext;
use filesystem::Credentials;
use futures::TryStreamExt;
use mds::MdsSettings;
use nix::libc::O_WRONLY;

use super::*;

async fn start() -> Result<(testing::Cluster, Cluster)> {
    let daemons = testing::Cluster::start(testing::Settings { osds: 1, pg_num: 1, ..Default::default() }).await?;
    let cluster = daemons.connect().await?;
    cluster.command_line(&["fs", "volume", "create", "home"], "").await?;
    for name in ["east", "west"] {
        cluster.command_line(&["fs", "subvolume", "create", "home", name], "").await?;
    }
    let settings = MdsSettings::new(daemons.config().clone(), "a", "127.0.0.1:0".parse().unwrap());
    tokio::spawn(mds::run(settings, drop, std::future::pending()));
    Ok((daemons, cluster))
}

#[tokio::test]
async fn a_returned_sync_neither_overwrites_newer_data_nor_opens_a_session() -> Result<()> {
    let (_daemons, cluster) = start().await?;
    let work = async |volume: &Volume| {
        let (Volume { mount, objects, record, .. }, root) = (volume, &Credentials::root());
        let volumes = mount.lookup(mount.root(), b"volumes", root).await?.id;
        volume.lock(false).await?;
        mount.lookup(volumes, b"east", root).await?;
        let (_, file) = mount.create(mount.root(), b"data", 0o644, 0, O_WRONLY, root).await?;
        mount.write_at(file, 0, b"old").await?;
        mount.fsync(file).await?;

        // The sync has ended with a snapshot, and a client of the promoted volume has written.
        record.release().await?;
        let snapshot = objects.self_managed_snapshots().create().await?;
        let later = objects.with_snapshot_context(&SnapshotContext::new(snapshot, [snapshot])?);
        let object = later.object_named(objects.objects().try_next().await?.unwrap());
        object.write_full("new").await?;

        assert!(mount.write_at(file, 0, b"old").await.is_err() || mount.fsync(file).await.is_err());
        assert_eq!(object.read_all().await?, "new");
        mount.lookup(volumes, b"west", root).await.unwrap_err();
        Ok(())
    };
    let mut outcome = None;
    let record = Record::find(&cluster, "home", None).await?;
    // The unmount may report the refused write again.
    drop(Volume::with(record, async |volume| Ok(outcome.replace(work(volume).await))).await);
    outcome.unwrap()
}

#[tokio::test]
async fn a_promotion_fences_a_sync_that_has_failed() -> Result<()> {
    let (daemons, cluster) = start().await?;
    let (meter, failed) = (Meter::new(None), daemons.connect().await?);
    sync(Record::find(&cluster, "home", Some("east")).await?, (&failed, "home", Some("west")), None, &meter).await?;
    let target = Record::find(&failed, "home", Some("west")).await?;
    target.set(key::PROGRESS, &Checkpoint::default().encode()).await?;
    record_failure(&target).await?;
    assert!(!cluster.refresh_map().await?.is_blocklisted(failed.client_id()));

    let target = Record::find(&cluster, "home", Some("west")).await?;
    change_role(target.clone(), Operation::Promote { force: true }).await?;
    assert!(cluster.refresh_map().await?.is_blocklisted(failed.client_id()));
    assert!(!target.replica().await?.has(key::FAILED_SYNCS));
    Ok(())
}
