//! Brings the secondary image up to date with the primary.

use block::{CreateOptions, Image, Images, SnapshotInfo};
use client::{Error, Result};

use super::{
    copier::Copier,
    state::{self, Checkpoint, DEMOTING_KEY, HANDOVER_KEY, ID_KEY, PROMOTING_KEY, is_demotion},
    user_snapshots,
};
use crate::{
    change::Progress,
    staging::{StagedImage, open_if_exists},
};

/// What to do when the secondary has writes that the primary never received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Divergence {
    /// Fail and keep them.
    Refuse,
    /// Discard them.
    Resync,
}

/// The result of a sync.
#[derive(Debug, Clone)]
pub struct Synced {
    /// The mirror snapshot that both images now have.
    pub snapshot: String,
    /// Bytes of data that were written to the secondary.
    pub bytes: u64,
}

/// Opens the secondary image `name` of `primary`, and creates it if it does not exist.
///
/// # Errors
/// When the cluster refuses; [`sync`] checks that an existing image belongs to the mirror.
pub async fn prepare_secondary(
    primary: &Image,
    images: &Images,
    name: &str,
    data_pool: Option<String>,
) -> Result<Image> {
    if let Some(secondary) = open_if_exists(images, name, &state::open_options()).await? {
        return Ok(secondary);
    }
    let id = match primary.metadata_get(ID_KEY).await? {
        Some(id) => id,
        None => {
            let id = state::random_id()?;
            primary.metadata_set(ID_KEY, &id).await.map(|()| id)?
        }
    };
    let options = CreateOptions { object_size: Some(primary.object_size()), data_pool };
    let staged = StagedImage::create(images, name, 0, &options).await?;
    staged.image().metadata_set(ID_KEY, &id).await?;
    staged.image().set_write_protected(true).await?;
    staged.commit().await?;
    state::open(images, name).await
}

/// Copies everything that was written to `primary` before this call. Continues an interrupted sync.
///
/// # Errors
/// `Exists` if the images do not form a mirror in this direction, or have diverged.
pub async fn sync(
    primary: &Image,
    secondary: &Image,
    divergence: Divergence,
    progress: Progress<'_>,
) -> Result<Synced> {
    // Checked before the lock is taken, so that a wrong target's users are not disturbed, and again under the lock.
    check_pair(primary, secondary).await?;
    secondary.lock_acquire().await?;
    let synced = sync_locked(primary, secondary, divergence, progress).await;
    let released = secondary.lock_release().await;
    synced.and_then(|synced| released.map(|()| synced))
}

async fn sync_locked(
    primary: &Image,
    secondary: &Image,
    divergence: Divergence,
    progress: Progress<'_>,
) -> Result<Synced> {
    check_pair(primary, secondary).await?;
    let available = state::snapshots(primary).await?;
    let demotion = available.last().filter(|snapshot| is_demotion(snapshot) && primary.is_write_protected());
    if primary.is_write_protected() && (demotion.is_none() || primary.metadata_get(DEMOTING_KEY).await?.is_some()) {
        return Err(Error::exists(format!("image `{}` is neither a primary nor fully demoted", primary.spec())));
    }
    let received = state::snapshots(secondary).await?.pop();
    let has_diverged = received.is_some_and(|newest| available.iter().all(|snapshot| snapshot.name != newest.name));
    if has_diverged && divergence == Divergence::Refuse {
        let (spec, advice) = (secondary.spec(), "mirror in the other direction, or use --resync to discard them");
        return Err(Error::exists(format!("the peer's image `{spec}` has changes that the source lacks; {advice}")));
    }
    if let Some(demotion) = demotion {
        hand_over(primary, secondary, demotion).await?;
    }
    if Checkpoint::load(secondary).await?.is_some() {
        // Any change first finishes an interrupted rollback, whose snapshot could not be removed until then.
        secondary.discard(0, 0).await?;
    }
    if !has_diverged {
        user_snapshots::reconcile(primary, secondary).await?;
    }

    let mut copier = Copier::new(primary, secondary, progress);
    let snapshot = match demotion {
        Some(demotion) => demotion.name.clone(),
        None => {
            // Earlier work comes first, so that a sync that keeps failing does not pile up snapshots.
            copier.copy_through(None).await?;
            state::take_snapshot(primary, "").await?
        }
    };
    copier.copy_through(Some(&snapshot)).await?;
    user_snapshots::reconcile(primary, secondary).await?;

    remove_older_snapshots(secondary, &snapshot).await?;
    // A demoted primary is cleaned up when it is next synced as a secondary.
    if !primary.is_write_protected() {
        remove_older_snapshots(primary, &snapshot).await?;
    }
    Ok(Synced { snapshot, bytes: copier.bytes })
}

/// Passes the right to be promoted to the secondary, before the secondary receives the demotion's snapshot.
async fn hand_over(primary: &Image, secondary: &Image, demotion: &SnapshotInfo) -> Result<()> {
    // The sync runs backwards, toward the image that was demoted.
    if state::successor(secondary, demotion).await?.is_some() {
        return Ok(());
    }
    let spec = primary.spec();
    match state::successor(primary, demotion).await? {
        None => primary.metadata_set(HANDOVER_KEY, &format!("{} {}", demotion.name, secondary.id())).await?,
        Some(id) if id == secondary.id() => {}
        Some(id) => {
            return Err(Error::exists(format!("image `{spec}` has handed its role over to the image with id `{id}`")));
        }
    }
    // A promotion sets its key before it reads ours, and removes it only after it has changed the header.
    let is_promoting = primary.metadata_get(PROMOTING_KEY).await?.is_some();
    let newest = state::snapshots(primary).await?.pop();
    if is_promoting || !primary.is_write_protected() || newest.is_none_or(|newest| newest.id != demotion.id) {
        return Err(Error::exists(format!("image `{spec}` is being promoted; if that was interrupted, repeat it")));
    }
    Ok(())
}

async fn check_pair(primary: &Image, secondary: &Image) -> Result<()> {
    let (id, spec) = (secondary.metadata_get(ID_KEY).await?, secondary.spec());
    let defect = if id.is_none() || id != primary.metadata_get(ID_KEY).await? {
        "exists and is not a mirror of the source"
    } else if !secondary.is_write_protected() {
        "is a primary; demote it first, or mirror in the other direction"
    } else if secondary.metadata_get(DEMOTING_KEY).await?.is_some() {
        "has an unfinished demotion; demote it again"
    } else {
        return Ok(());
    };
    Err(Error::exists(format!("the peer's image `{spec}` {defect}")))
}

/// Keeps snapshots that an operator has protected.
async fn remove_older_snapshots(image: &Image, newest: &str) -> Result<()> {
    for snapshot in state::snapshots(image).await?.iter().take_while(|snapshot| snapshot.name != newest) {
        if !snapshot.protected {
            image.snapshot_remove_any(&snapshot.name).await?;
        }
    }
    Ok(())
}
