//! The role of a mirrored image: status, promotion and demotion.

use block::{Image, SnapshotInfo};
use client::{Error, Result};

use super::state::{self, Checkpoint, DEMOTED_SUFFIX, DEMOTING_KEY, ID_KEY, PROMOTING_KEY, is_demotion};

/// The mirror state of one image.
#[derive(Debug, Clone)]
pub struct Status {
    /// The same for both images of a mirror.
    pub mirror_id: String,
    /// Whether clients can write to the image.
    pub is_primary: bool,
    /// The newest mirror snapshot. On the secondary, this is the content that a promotion keeps.
    pub snapshot: Option<SnapshotInfo>,
    /// The offset that an unfinished copy has reached.
    pub copied_bytes: Option<u64>,
}

/// Reads the mirror state.
///
/// # Errors
/// `NotFound` if the image has never been mirrored.
pub async fn status(image: &Image) -> Result<Status> {
    let not_mirrored = || Error::not_found(format!("image `{}` is not mirrored", image.spec()));
    Ok(Status {
        mirror_id: image.metadata_get(ID_KEY).await?.ok_or_else(not_mirrored)?,
        is_primary: !image.is_write_protected(),
        snapshot: state::snapshots(image).await?.pop(),
        copied_bytes: Checkpoint::load(image).await?.map(|checkpoint| checkpoint.offset),
    })
}

/// Stops writes to the primary and takes its last mirror snapshot. Does nothing on a secondary.
///
/// # Errors
/// `NotFound` if the image has never been mirrored.
pub async fn demote(image: &Image) -> Result<()> {
    let is_primary = status(image).await?.is_primary;
    if is_primary {
        state::remove_if_set(image, PROMOTING_KEY).await?;
        image.metadata_set(DEMOTING_KEY, "").await?;
        image.set_write_protected(true).await?;
    }
    if image.metadata_get(DEMOTING_KEY).await?.is_some() {
        state::take_snapshot(image, DEMOTED_SUFFIX).await?;
        image.metadata_remove(DEMOTING_KEY).await?;
    }
    Ok(())
}

/// Makes the image writable. Does nothing on a primary.
///
/// With `force`, the image need not have the last content of a demoted primary: it returns to its newest mirror
/// snapshot, and the primary's later writes are missing.
///
/// # Errors
/// `Exists` if the image lacks that content and `force` is not set, or if it has no complete mirror snapshot.
pub async fn promote(image: &Image, force: bool) -> Result<()> {
    if status(image).await?.is_primary {
        return Ok(());
    }
    // Fails while a sync is writing, and keeps the next one out.
    image.lock_acquire().await?;
    image.metadata_set(PROMOTING_KEY, "").await?;
    let promoted = promote_locked(image, force).await;
    promoted.and(image.metadata_remove(PROMOTING_KEY).await).and(image.lock_release().await)
}

async fn promote_locked(image: &Image, force: bool) -> Result<()> {
    let Status { snapshot, copied_bytes, .. } = status(image).await?;
    let spec = image.spec();
    let Some(snapshot) = snapshot else {
        return Err(Error::exists(format!("the first sync of image `{spec}` has not finished")));
    };
    if !force && (copied_bytes.is_some() || !is_demotion(&snapshot)) {
        let advice = "demote the primary and sync, or use --force to lose its writes since the last sync";
        return Err(Error::exists(format!("image `{spec}` does not have the last content of the primary; {advice}")));
    }
    if !force && state::successor(image, &snapshot).await?.is_some() {
        let advice = "promote the peer, or demote it and sync back; --force loses the peer's writes";
        return Err(Error::exists(format!("image `{spec}` has handed its role over to its peer; {advice}")));
    }
    if copied_bytes.is_some() {
        state::reset(image, Some(&snapshot)).await?;
        Checkpoint::clear(image).await?;
    }
    image.set_write_protected(false).await?;
    state::remove_if_set(image, DEMOTING_KEY).await
}

/// Makes the image an ordinary one, without mirror snapshots. The peer is not changed.
///
/// A secondary needs `force`, and keeps the content of its last complete sync; without one, it is emptied.
///
/// # Errors
/// `NotFound` if the image is not mirrored, and `Exists` for a secondary without `force`.
pub async fn disable(image: &Image, force: bool) -> Result<()> {
    match status(image).await? {
        Status { is_primary: true, .. } => {}
        _ if !force => return Err(Error::exists(format!("image `{}` is not the primary; use --force", image.spec()))),
        Status { snapshot: Some(_), .. } => promote(image, true).await?,
        Status { snapshot: None, .. } => {
            image.lock_acquire().await?;
            state::reset(image, None).await?;
            image.set_write_protected(false).await?;
            image.lock_release().await?;
        }
    }
    for snapshot in state::snapshots(image).await? {
        image.snapshot_remove_any(&snapshot.name).await?;
    }
    for key in image.metadata_list().await?.into_keys() {
        if block::is_state_key(&key) && key != ID_KEY {
            image.metadata_remove(&key).await?;
        }
    }
    image.metadata_remove(ID_KEY).await
}
