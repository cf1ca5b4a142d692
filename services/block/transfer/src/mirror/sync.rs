//! Brings the secondary image up to date with the primary.

use block::{CreateOptions, DiffOptions, Image, Images};
use client::{ErrorCode, Result};
use futures::{FutureExt, future::BoxFuture};
use mirror_state::{Action, FailedSyncs, Machine, Operation, Step, key};
use platform::random_number;

use super::{copier::Copier, enable, state, user_snapshots};
use crate::{
    change::Progress,
    staging::{StagedImage, open_if_exists},
};

/// The bytes of one diff, which bounds the memory for its extents.
const DIFF_BYTES: u64 = 4 << 30;

/// Called with the length of each write of a sync, which waits for the returned future.
pub type Throttle<'a> = &'a (dyn Fn(u64) -> BoxFuture<'a, ()> + Send + Sync);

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
    let id = enable(primary).await?;
    let options = CreateOptions { object_size: Some(primary.object_size()), data_pool };
    let staged = StagedImage::create(images, name, 0, &options).await?;
    staged.image().metadata_set(key::ID, &id).await?;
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
    sync_throttled(primary, secondary, divergence, progress, &|_| std::future::ready(()).boxed()).await
}

/// [`sync`] with a rate limit.
///
/// # Errors
/// Those of [`sync`].
pub async fn sync_throttled<'a>(
    primary: &'a Image,
    secondary: &'a Image,
    divergence: Divergence,
    progress: Progress<'a>,
    throttle: Throttle<'a>,
) -> Result<Synced> {
    let operation = Operation::Sync { resync: divergence == Divergence::Resync };
    rejoin_if_unwritten(primary, secondary).await?;
    // Before the lock is taken, so that a wrong target's users are not disturbed.
    let (source, target) = (state::replica(primary).await?, state::replica(secondary).await?);
    if let Err(error) = Machine::check(operation, &source, Some(&target)) {
        // The status has no job to ask on the peer, or if a command sends the image.
        for (image, replica) in [(primary, source), (secondary, target)] {
            if error.code() == Some(ErrorCode::Diverged) && !replica.has(key::DIVERGED) {
                image.metadata_set(key::DIVERGED, "").await.map_err(|failure| failure.context(&error))?;
            }
        }
        return Err(error);
    }
    secondary.lock_acquire().await?;
    let synced = sync_locked(primary, secondary, operation, Copier::new(primary, secondary, progress, throttle)).await;
    let recorded = if synced.is_err() { record_failure(secondary).await } else { Ok(()) };
    let released = recorded.and(secondary.lock_release().await);
    synced.and_then(|synced| released.map(|()| synced))
}

/// Lets a promotion fence this client, if it leaves an unfinished copy.
async fn record_failure(secondary: &Image) -> Result<()> {
    let replica = state::replica(secondary).await?;
    if replica.is_writable || !replica.has(key::PROGRESS) {
        return Ok(());
    }
    secondary.metadata_set(key::FAILED_SYNCS, &FailedSyncs::of(&replica).with(secondary.client_id().0)).await
}

/// Requests the resync of a former primary that has no write which the new primary lacks.
async fn rejoin_if_unwritten(primary: &Image, secondary: &Image) -> Result<()> {
    let (source, target) = futures::try_join!(state::replica(primary), state::replica(secondary))?;
    let Some((common, demotion)) = target.divergence_from(&source)? else { return Ok(()) };
    let (before, after) = futures::try_join!(secondary.at_snapshot(common), secondary.at_snapshot(demotion))?;
    let since = DiffOptions { from_snapshot: Some(common.to_owned()), whole_object: true, ..DiffOptions::default() };
    let mut is_written = before.size() != after.size();
    let mut offset = after.skip_unwritten(0).await?;
    while !is_written && offset < after.size() {
        let end = offset.saturating_add(DIFF_BYTES);
        is_written = !after.diff(offset..end, &since).await?.is_empty();
        offset = after.skip_unwritten(end.min(after.size())).await?;
    }
    if is_written { Ok(()) } else { secondary.metadata_set(key::RESYNC, demotion).await }
}

async fn sync_locked(
    primary: &Image,
    secondary: &Image,
    operation: Operation,
    mut copier: Copier<'_>,
) -> Result<Synced> {
    let (mut machine, mut snapshot) = (Machine::new(operation, random_number()?), String::new());
    loop {
        let (source, target) = futures::try_join!(state::replica(primary), state::replica(secondary))?;
        let actions = machine.handle(&source, Some(&target), state::now_ms(primary).await?)?;
        if actions.is_empty() {
            return Ok(Synced { snapshot, bytes: copier.bytes });
        }
        copier.accepted = target.get(key::SYNCED).map(str::to_owned);
        for action in actions {
            match action {
                Action::Local(step) => perform(primary, step).await?,
                Action::Peer(step) => perform(secondary, step).await?,
                Action::Resume { has_diverged } => {
                    if target.has(key::PROGRESS) {
                        // Any change first finishes an interrupted rollback, which still needs its snapshot.
                        secondary.discard(0, 0).await?;
                    }
                    if !has_diverged {
                        user_snapshots::reconcile(primary, secondary).await?;
                    }
                    copier.copy_through(None).await?;
                }
                Action::Copy(name) => {
                    copier.copy_through(Some(&name)).await?;
                    user_snapshots::reconcile(primary, secondary).await?;
                    snapshot = name;
                }
            }
        }
    }
}

/// Keeps the snapshots that an operator has protected.
async fn perform(image: &Image, step: Step) -> Result<()> {
    if let Step::RemoveSnapshot(name) = &step
        && state::snapshots(image).await?.iter().any(|snapshot| snapshot.name == *name && snapshot.protected)
    {
        return Ok(());
    }
    state::perform(image, step).await
}
