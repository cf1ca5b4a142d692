//! The mirror state that is stored in an image, and the steps that change it.

use block::{Image, Images, OpenOptions, SnapshotInfo, SnapshotKind};
use client::{ErrorKind, Result};
use mirror_state::{Checkpoint, Replica, Step, key};

/// Opens an image for [`promote`](super::promote) or [`demote`](super::demote), which change write-protected images.
///
/// # Errors
/// `NotFound` if the image does not exist.
pub async fn open(images: &Images, name: &str) -> Result<Image> {
    images.open(name, &open_options()).await
}

pub(super) fn open_options() -> OpenOptions {
    OpenOptions { override_write_protection: true, ..OpenOptions::default() }
}

/// The image's mirror snapshots, oldest first.
pub(super) async fn snapshots(image: &Image) -> Result<Vec<SnapshotInfo>> {
    let all = image.all_snapshots().await?.into_iter();
    Ok(all.filter(|record| record.kind == SnapshotKind::Mirror).map(|record| record.info).collect())
}

/// Reads the mirror state of an image, which need not be mirrored.
///
/// # Errors
/// When the cluster refuses.
pub async fn replica(image: &Image) -> Result<Replica> {
    let (keys, snapshots) = (image.metadata_list().await?, snapshots(image).await?);
    let label = format!("image `{}`", image.spec());
    let mut replica = Replica::new(label, image.id().to_owned(), keys, !image.is_write_protected());
    replica.snapshots = snapshots.into_iter().map(|snapshot| snapshot.name).collect();
    Ok(replica)
}

pub(super) async fn perform(image: &Image, step: Step) -> Result<()> {
    match step {
        Step::Set(key, value) => image.metadata_set(key, &value).await,
        Step::Unset(key) => match image.metadata_remove(&key).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        },
        Step::SetWritable(is_writable) => image.set_write_protected(!is_writable).await,
        Step::Inspect => Ok(()),
        Step::TakeSnapshot(name) => image.snapshot_create_any(&name, None).await,
        Step::RemoveSnapshot(name) => image.snapshot_remove_any(&name).await,
        Step::RollBack => {
            reset(image, snapshots(image).await?.last()).await?;
            clear_checkpoint(image).await
        }
    }
}

pub(super) async fn now_ms(image: &Image) -> Result<u64> {
    Ok(image.header_object().pool().cluster().time().await?.now_ms())
}

/// The step names a snapshot and its base, and their differences below the offset have been copied.
pub(super) async fn load_checkpoint(image: &Image) -> Result<Option<Checkpoint>> {
    image.metadata_get(key::PROGRESS).await?.as_deref().map(Checkpoint::decode).transpose()
}

pub(super) async fn store_checkpoint(image: &Image, checkpoint: &Checkpoint) -> Result<()> {
    image.metadata_set(key::PROGRESS, &checkpoint.encode()).await
}

pub(super) async fn clear_checkpoint(image: &Image) -> Result<()> {
    image.metadata_remove(key::PROGRESS).await
}

/// Returns the secondary to `snapshot`, or empties it. This leaves a checkpoint that matches no step, so after a crash
/// the next sync or promotion resets the image again.
pub(super) async fn reset(image: &Image, snapshot: Option<&SnapshotInfo>) -> Result<()> {
    store_checkpoint(image, &Checkpoint::default()).await?;
    match snapshot {
        Some(snapshot) => image.snapshot_rollback(&snapshot.name, &|_, _| {}).await,
        None => image.resize(0, true, &|_, _| {}).await,
    }
}
