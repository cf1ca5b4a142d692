//! Brings the secondary image up to date with the primary.

use block::{CreateOptions, DiffOptions, Image, Images};
use client::{Error, Result};
use futures::TryStreamExt;

use super::state::{self, Checkpoint, DEMOTING_KEY, ID_KEY, is_demotion};
use crate::{
    change::{Change, Progress, changes},
    staging::{StagedImage, open_if_exists},
    writer::ImageWriter,
};

/// Bytes written between checkpoints: what an interrupted sync copies again at most.
const CHECKPOINT_BYTES: u64 = 128 << 20;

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
    let demotion = available.last().filter(|snapshot| is_demotion(snapshot));
    if primary.is_write_protected() && (demotion.is_none() || primary.metadata_get(DEMOTING_KEY).await?.is_some()) {
        return Err(Error::exists(format!("image `{}` is neither a primary nor fully demoted", primary.spec())));
    }
    let is_available = |name: &str| available.iter().any(|snapshot| snapshot.name == name);

    let mut received = state::snapshots(secondary).await?;
    let diverged = received.split_off(received.iter().rposition(|it| is_available(&it.name)).map_or(0, |at| at + 1));
    if !diverged.is_empty() {
        if divergence == Divergence::Refuse {
            let advice = "mirror in the other direction, or use --resync to discard them";
            let spec = secondary.spec();
            return Err(Error::exists(format!(
                "the peer's image `{spec}` has changes that the source lacks; {advice}"
            )));
        }
        state::reset(secondary, received.last()).await?;
        for snapshot in &diverged {
            secondary.snapshot_remove(&snapshot.name).await?;
        }
    }

    let mut copier = Copier { primary, secondary, base: received.last().map(|it| it.name.clone()), bytes: 0, progress };
    match Checkpoint::load(secondary).await? {
        None => {}
        Some(checkpoint) if copier.base.as_ref() == Some(&checkpoint.snapshot) => Checkpoint::clear(secondary).await?,
        Some(checkpoint) if is_available(&checkpoint.snapshot) => copier.copy(checkpoint).await?,
        Some(_) => state::reset(secondary, received.last()).await?,
    }
    let snapshot = match demotion.filter(|_| primary.is_write_protected()) {
        Some(demotion) => demotion.name.clone(),
        None => state::take_snapshot(primary, "").await?,
    };
    if copier.base.as_ref() != Some(&snapshot) {
        copier.copy(Checkpoint { snapshot: snapshot.clone(), offset: 0 }).await?;
    }

    remove_older_snapshots(secondary, &snapshot).await?;
    // A demoted primary is cleaned up when it is next synced as a secondary.
    if !primary.is_write_protected() {
        remove_older_snapshots(primary, &snapshot).await?;
    }
    Ok(Synced { snapshot, bytes: copier.bytes })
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
            image.snapshot_remove(&snapshot.name).await?;
        }
    }
    Ok(())
}

struct Copier<'a> {
    primary: &'a Image,
    secondary: &'a Image,
    /// The newest snapshot that both images have.
    base: Option<String>,
    bytes: u64,
    progress: Progress<'a>,
}

impl Copier<'_> {
    /// Copies the checkpoint's snapshot from the checkpoint's offset on.
    async fn copy(&mut self, mut checkpoint: Checkpoint) -> Result<()> {
        let source = self.primary.at_snapshot(&checkpoint.snapshot).await?;
        checkpoint.store(self.secondary).await?;
        self.secondary.resize(source.size(), true, &|_, _| {}).await?;
        let options = DiffOptions { from_snapshot: self.base.clone(), ..DiffOptions::default() };
        let mut changes = std::pin::pin!(changes(&source, checkpoint.offset, &options));
        let (mut writer, mut checkpointed_bytes) = (ImageWriter::new(self.secondary), self.bytes);
        while let Some(change) = changes.try_next().await? {
            checkpoint.offset = change.range().end;
            if let Change::Write { data, .. } = &change {
                self.bytes += data.len() as u64;
            }
            writer.apply(change).await?;
            if self.bytes - checkpointed_bytes >= CHECKPOINT_BYTES {
                writer.flush().await?;
                checkpoint.store(self.secondary).await?;
                checkpointed_bytes = self.bytes;
            }
            (self.progress)(checkpoint.offset, source.size());
        }
        writer.flush().await?;
        self.secondary.snapshot_create(&checkpoint.snapshot).await?;
        self.base = Some(checkpoint.snapshot);
        Checkpoint::clear(self.secondary).await
    }
}
