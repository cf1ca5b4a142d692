//! Moves an image with its snapshots to another pool, namespace or layout (decision 0380).
//!
//! The destination starts as a clone of the source's oldest snapshot. [`prepare`] replays the later history into it,
//! [`execute`] flattens it while clients use it, and [`commit`] removes the source. Each step can be repeated after an
//! interruption.
//!
//! Until the flatten has ended, clients also need permission to read the source's pool. After an interrupted `prepare`,
//! the source refuses writes until that step is repeated or aborted. Snapshots get new ids and creation times.
//!
//! Invariants
//! 1. At most one of the two images accepts the writes of clients.
//! 2. Both images are equal at [`MIGRATION_SNAPSHOT`]. The destination gets its name only after that snapshot.
//! 3. The source is removed only if the destination has no parent.
//! 4. An abort removes the destination's migration snapshot only after the source has every later change.
//! 5. The state changes only under the source's lock, and never leaves `Committing` or `Aborting`.

mod history;
mod pair;
mod record;

use std::time::Duration;

use block::{CreateOptions, Image, ImageSpec, Images, MIGRATION_SNAPSHOT, SnapshotKind};
use client::{Error, ErrorCode, Result};
use pair::{Pair, if_found, open_options};
pub use record::{End, State, Status};

use crate::{Progress, staging::remove_snapshots};

/// How long `trash purge` leaves the source alone: a century.
const TRASH_DELAY: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Hides the image `name`, which no client may have open, and creates `new_name`, which clients can use at once.
///
/// This copies what has changed since the image's oldest snapshot. The new image gets the features that `to` gives to
/// new images. `progress` counts bytes.
///
/// # Errors
/// `Busy` if the image is open, has clones, belongs to a group or is mirrored, and `Exists` if `new_name` is taken.
pub async fn prepare(
    (from, name): (&Images, &str),
    (to, new_name): (&Images, &str),
    options: &CreateOptions,
    progress: Progress<'_>,
) -> Result<()> {
    client::classes::rbd::check_name("image", new_name)?;
    if !from.pool().cluster().refresh_map().await?.daemons_support(types::Release::FOURTH) {
        return Err(Error::coded(
            ErrorCode::Unsupported,
            "a migration needs require_osd_release 4; finish the upgrade first",
        ));
    }
    match pair::find(from, name).await? {
        Some(earlier) if earlier.state == State::Preparing => abort(from, name, progress).await?,
        Some(_) => return Err(Error::coded(ErrorCode::Busy, format!("image `{name}` is already being migrated"))),
        None => {}
    }
    let id = from.id_of(name).await?;
    if if_found(to.id_of(new_name).await)?.is_some_and(|taken| taken != id) {
        return Err(Error::exists(format!("image `{new_name}` already exists in pool `{}`", to.pool_name())));
    }
    let mut status = Status::new(End::new(from, &id, name), End::new(to, "", new_name));
    let source = from.open_by_id(&id, &open_options()).await?;
    if let Err(error) = claim(&source, &status).await {
        return source.close().await.and(Err(error));
    }
    let built = Box::pin(build(&source, [from, to], &mut status, options, progress)).await;
    let closed = source.close().await;
    let Err(error) = built else { return closed };
    match abort(from, name, &|_, _| {}).await {
        Ok(()) => Err(error),
        Err(later) => {
            Err(error.context(format!("run `migration abort`, which failed with `{later}`, after this error")))
        }
    }
}

/// Locks the source and records the migration in it.
async fn claim(source: &Image, status: &Status) -> Result<()> {
    // Checked before the lock is taken, so that a running client is not disturbed, and again under the lock.
    check_movable(source).await?;
    source.lock_acquire().await?;
    check_movable(source).await?;
    if source.is_write_protected() || Status::of(source).await?.is_some() {
        return Err(Error::coded(
            ErrorCode::Busy,
            format!("image `{}` is write-protected or being migrated", source.spec()),
        ));
    }
    status.store(source).await
}

async fn build(
    source: &Image,
    [from, to]: [&Images; 2],
    status: &mut Status,
    options: &CreateOptions,
    progress: Progress<'_>,
) -> Result<()> {
    source.set_write_protected(true).await?;
    source.snapshot_create_any(MIGRATION_SNAPSHOT, None).await?;
    // Earlier releases take it for a user's snapshot, which `snap purge` would remove.
    source.snapshot_protect(MIGRATION_SNAPSHOT).await?;
    let (snapshots, staged_name) = (source.all_snapshots().await?, status.staged_name());
    let oldest = &snapshots.first().ok_or_else(|| Error::not_found("the migration's snapshot has been removed"))?.info;
    to.create_clone(&ImageSpec { snapshot: Some(oldest.name.clone()), ..source.spec().clone() }, &staged_name, options)
        .await?;
    let destination = to.open(&staged_name, &open_options()).await?;
    let fill = async {
        status.destination.image.id = destination.id().to_owned();
        status.store(source).await?;
        status.store(&destination).await?;
        history::replay(source, oldest.id, &snapshots, &destination, progress).await
    };
    fill.await.and(destination.close().await)?;
    source.check_unused().await?;
    from.trash_move_locked(source, TRASH_DELAY).await?;
    to.rename(&staged_name, &status.destination.name).await?;
    status.state = State::Prepared;
    status.store(source).await
}

/// Fails if anything refers to the image that would not follow it.
async fn check_movable(image: &Image) -> Result<()> {
    image.check_unused().await?;
    let snapshots = image.all_snapshots().await?;
    let has = |kind| snapshots.iter().any(|snapshot| snapshot.kind == kind);
    let obstacle = if !image.children().await?.is_empty() {
        "has clones; flatten or migrate them first"
    } else if image.group().await?.is_some() || has(SnapshotKind::Group) {
        "belongs to a group or to a group's snapshot; remove it from them first"
    } else if has(SnapshotKind::Mirror) {
        "is mirrored; run `mirror disable` first"
    } else {
        return Ok(());
    };
    Err(Error::coded(ErrorCode::Busy, format!("image `{}` {obstacle}", image.spec())))
}

/// Describes the migration whose source or destination has this name. `None` if there is none.
///
/// # Errors
/// `NotFound` if there is no such image.
pub async fn status(images: &Images, name: &str) -> Result<Option<Status>> {
    pair::find(images, name).await
}

/// Copies the remaining data while clients use the destination. `progress` counts objects.
///
/// # Errors
/// `Invalid` unless the image has a prepared migration.
pub async fn execute(images: &Images, name: &str, progress: Progress<'_>) -> Result<()> {
    let mut pair = Pair::open(images, name).await?;
    let work = async {
        pair.require(&[State::Prepared, State::Executing, State::Executed])?;
        pair.enter(State::Executing).await?;
        let (source, destination) = (pair.source()?, pair.destination()?);
        // The source's link is the last thing that a flatten removes.
        if source.children().await?.iter().any(|child| child.id == destination.id()) {
            destination.flatten(progress).await?;
        }
        pair.enter(State::Executed).await
    };
    Box::pin(work).await.and(pair.close().await)
}

/// Removes the source while clients use the destination. `progress` counts objects.
///
/// # Errors
/// `Invalid` unless the migration has been executed.
pub async fn commit(images: &Images, name: &str, progress: Progress<'_>) -> Result<()> {
    let mut pair = Pair::open(images, name).await?;
    let work = async {
        pair.require(&[State::Executed, State::Committing])?;
        if pair.destination()?.parent_snapshot_id().is_some() {
            return Err(Error::invalid("the destination still reads from the source; run `migration execute` first"));
        }
        if let Some(source) = pair.source.clone() {
            check_movable(&source).await?;
            pair.enter(State::Committing).await?;
            remove_snapshots(&source).await?;
            source.close().await?;
        }
        let End { image, .. } = &pair.status.source;
        if let Some(from) = if_found(images.in_pool(image.pool, &image.namespace).await)? {
            if_found(from.trash_remove(&image.id, true, progress).await)?;
        }
        history::remove_migration_snapshot(pair.destination()?).await?;
        Status::clear(pair.destination()?).await
    };
    Box::pin(work).await.and(pair.close().await)
}

/// Returns to the source, with every change that clients have made to the destination. No client may have that open.
///
/// # Errors
/// `Busy` as for [`prepare`], and `Invalid` once a commit has begun.
pub async fn abort(images: &Images, name: &str, progress: Progress<'_>) -> Result<()> {
    let mut pair = Pair::open(images, name).await?;
    Box::pin(abort_locked(images, &mut pair, progress)).await.and(pair.close().await)
}

async fn abort_locked(images: &Images, pair: &mut Pair, progress: Progress<'_>) -> Result<()> {
    pair.require(&[State::Preparing, State::Prepared, State::Executing, State::Executed, State::Aborting])?;
    let (source, Status { source: old, destination: new, .. }) = (pair.source()?.clone(), pair.status.clone());
    let from = images.in_pool(old.image.pool, &old.image.namespace).await?;
    if if_found(from.id_of(&old.name).await)?.is_some_and(|id| id != old.image.id && id != new.image.id) {
        return Err(Error::exists(format!(
            "another image has taken the source's name `{}`; rename it first",
            old.name
        )));
    }
    if let Some(destination) = &pair.destination {
        check_movable(destination).await?;
    }
    pair.enter(State::Aborting).await?;
    if let Some(destination) = &pair.destination {
        destination.set_write_protected(true).await?;
        history::copy_back(destination, &source, progress).await?;
        history::remove_migration_snapshot(destination).await?;
        remove_snapshots(destination).await?;
        destination.close().await?;
    }
    if let Some(to) = if_found(images.in_pool(new.image.pool, &new.image.namespace).await)? {
        let staged_name = pair.status.staged_name();
        match to.list().await?.into_iter().find(|entry| entry.id == new.image.id || entry.name == staged_name) {
            Some(entry) => to.remove(&entry.name, progress).await?,
            None => if_found(to.trash_remove(&new.image.id, true, progress).await)?.unwrap_or_default(),
        }
    }
    history::remove_migration_snapshot(&source).await?;
    source.set_write_protected(false).await?;
    if_found(from.trash_restore(source.id(), None).await)?;
    Status::clear(&source).await
}
