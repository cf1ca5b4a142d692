//! Copies snapshots and the changes between them from one image of a migration to the other.
//!
//! A copied snapshot has its original's token, which identifies it across renames.

use block::{DiffOptions, Image, MIGRATION_SNAPSHOT, SnapshotKind, SnapshotRecord};
use client::{Error, Result};
use futures::TryStreamExt;

use crate::{ImageWriter, Progress, change::changes_since, staging::remove_snapshot};

/// Gives `to`, which equals the snapshot `base` of `from`, these snapshots and then the live content.
pub(super) async fn replay(
    from: &Image,
    mut base: u64,
    snapshots: &[SnapshotRecord],
    to: &Image,
    progress: Progress<'_>,
) -> Result<()> {
    let total = snapshots.iter().fold(from.size(), |total, snapshot| total.saturating_add(snapshot.info.size));
    let mut passed = 0u64;
    for SnapshotRecord { info, token, .. } in snapshots {
        copy_changes(&from.at_snapshot_id(info.id).await?, base, to, |done| {
            progress(passed.saturating_add(done), total)
        })
        .await?;
        to.snapshot_create_any(&info.name, Some(*token)).await?;
        if info.protected {
            to.snapshot_protect(&info.name).await?;
        }
        (base, passed) = (info.id, passed.saturating_add(info.size));
    }
    copy_changes(from, base, to, |done| progress(passed.saturating_add(done), total)).await
}

async fn copy_changes(from: &Image, base: u64, to: &Image, progress: impl Fn(u64)) -> Result<()> {
    to.resize(from.size(), true, &|_, _| {}).await?;
    let (options, mut writer) = (DiffOptions::default(), ImageWriter::new(to));
    let mut changes = std::pin::pin!(changes_since(from, 0, Some(base), &options));
    while let Some(change) = changes.try_next().await? {
        progress(change.range().end);
        writer.apply(change).await?;
    }
    writer.flush().await
}

/// Gives the source the content, snapshots and metadata of the destination, if clients could have used that.
pub(super) async fn copy_back(destination: &Image, source: &Image, progress: Progress<'_>) -> Result<()> {
    let snapshots = destination.all_snapshots().await?;
    let Some(start) = snapshots.iter().position(|snapshot| snapshot.kind == SnapshotKind::Migration) else {
        return Ok(());
    };
    let (common, later) = snapshots.split_at(start + 1);
    // A snapshot cannot be unprotected while the destination is its clone.
    let held = source.all_snapshots().await?;
    let stays_protected = |token| common.iter().any(|wanted| wanted.token == token && wanted.info.protected);
    if held.iter().any(|own| own.info.protected && own.info.children > 0 && !stays_protected(own.token)) {
        destination.flatten(&|_, _| {}).await?;
    }
    // This also undoes an interrupted attempt.
    source.snapshot_rollback(MIGRATION_SNAPSHOT, &|_, _| {}).await?;
    match_snapshots(source, common).await?;
    replay(destination, snapshots[start].info.id, later, source, progress).await?;

    let (wanted, stored) = (destination.metadata_list().await?, source.metadata_list().await?);
    for key in stored.keys() {
        if !wanted.contains_key(key) {
            source.metadata_remove(key).await?;
        }
    }
    for (key, value) in &wanted {
        if stored.get(key) != Some(value) {
            source.metadata_restore(key, value).await?;
        }
    }
    Ok(())
}

/// Leaves `image` with exactly the `wanted` snapshots, under their names and with their protection.
async fn match_snapshots(image: &Image, wanted: &[SnapshotRecord]) -> Result<()> {
    let held = image.all_snapshots().await?;
    if let Some(lost) = wanted.iter().find(|wanted| held.iter().all(|own| own.token != wanted.token)) {
        return Err(Error::not_found(format!(
            "the source no longer has snapshot `{}`; remove it from the destination too",
            lost.info.name
        )));
    }
    let mut renames = Vec::new();
    for SnapshotRecord { info: own, token, .. } in held {
        let Some(SnapshotRecord { info: wanted, .. }) = wanted.iter().find(|wanted| wanted.token == token) else {
            remove_snapshot(image, &own).await?;
            continue;
        };
        match (own.protected, wanted.protected) {
            (false, true) => image.snapshot_protect(&own.name).await?,
            (true, false) => image.snapshot_unprotect(&own.name).await?,
            _ => {}
        }
        // Two snapshots may have swapped their names.
        let interim = format!("renaming-{token:016x}");
        if own.name != wanted.name {
            if own.name != interim {
                image.snapshot_rename(&own.name, &interim).await?;
            }
            renames.push((interim, &wanted.name));
        }
    }
    for (interim, name) in renames {
        image.snapshot_rename(&interim, name).await?;
    }
    Ok(())
}

pub(super) async fn remove_migration_snapshot(image: &Image) -> Result<()> {
    match image.all_snapshots().await?.iter().find(|snapshot| snapshot.kind == SnapshotKind::Migration) {
        Some(snapshot) => remove_snapshot(image, &snapshot.info).await,
        None => Ok(()),
    }
}
