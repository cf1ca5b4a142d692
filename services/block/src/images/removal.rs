//! The removal of an image. Every step is idempotent and uses the reserve, and the name goes last.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use client::{
    Error, ErrorCode, ErrorKind, Object, Pool, Result, SnapshotId,
    classes::rbd::{Change, DirectoryChange, Header, HeaderChange, METADATA_PREFIX, NAME_PREFIX, Snapshot, Stage},
};

use super::headerless;
use crate::{
    Group, INCOMPLETE_KEY, Images, Progress, SnapshotKind,
    info::{check_not_migrating, is_backup_snapshot},
    location::{Location, if_exists, reserved, unless_pool_is_gone},
    object_map::{ALL_OBJECTS, ObjectMap},
    outcomes::repeat,
    tasks::for_each,
    view::ANCESTORS_MAX,
};

/// What the removal of an image does about the user's snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UserSnapshots {
    Refuse,
    Remove,
}

impl Images {
    /// Removes an image, also on a full cluster. The snapshots that mirrors and backups took go with it.
    ///
    /// Fails with [`ErrorCode::NotEmpty`] if the image has other snapshots or clones, and with [`ErrorCode::Busy`] while
    /// a client has it open. If this client may not write the image's data pool, the rest stays in the trash.
    pub async fn remove(&self, name: &str, progress: Progress<'_>) -> Result<()> {
        self.remove_named(name, UserSnapshots::Refuse, progress).await
    }

    /// [`remove`](Self::remove) together with the user's snapshots, protected or not. A refusal leaves all of them.
    pub async fn remove_with_snapshots(&self, name: &str, progress: Progress<'_>) -> Result<()> {
        self.remove_named(name, UserSnapshots::Remove, progress).await
    }

    /// Removes what an interrupted creation or removal has left under this name. Any other image stays.
    pub async fn remove_unfinished(&self, name: &str) -> Result<()> {
        let Some(entry) = self.directory().find(NAME_PREFIX, name).await? else { return Ok(()) };
        let location = self.location(&entry.id);
        let is_unfinished = match location.try_read().await? {
            Some((header, _)) => header.stage != Stage::Ready,
            // An image that has lost its header may still have data.
            None => !headerless::may_have_data(&location).await?,
        };
        if is_unfinished { self.remove_id(&entry.id, UserSnapshots::Refuse, &|_, _| {}).await } else { Ok(()) }
    }

    /// Whether the creation or the removal of this image has begun and not ended. Such an image has no content.
    pub async fn is_unfinished(&self, name: &str) -> Result<bool> {
        let header = self.location(&self.entry(name).await?.id).try_read().await?;
        Ok(header.is_some_and(|(header, _)| header.stage != Stage::Ready))
    }

    async fn remove_named(&self, name: &str, snapshots: UserSnapshots, progress: Progress<'_>) -> Result<()> {
        let id = self.entry(name).await?.id;
        let removed = self.remove_id(&id, snapshots, progress).await;
        removed.map_err(|error| error.context(format!("remove `{}`", self.spec(name))))
    }

    /// Unprotects and removes one snapshot, or all, of an image that cannot be opened because its data pool, or the
    /// pool or header of an ancestor, is gone.
    pub async fn remove_lost_snapshots(&self, name: &str, snapshot: Option<&str>) -> Result<()> {
        let location = self.location(&self.entry(name).await?.id);
        let (header, _) = location.read().await?;
        if !cannot_be_opened(&location, &header).await? {
            return Err(Error::invalid(format!("image `{}` has all its pools; open it instead", self.spec(name))));
        }
        snapshot.map(|name| header.snapshot_named(name)).transpose()?;
        location.forget_lost_children().await?;
        remove_snapshots(&location, &header, |name| snapshot.is_none_or(|wanted| wanted == name)).await.map(drop)
    }

    pub(super) async fn remove_id(&self, id: &str, snapshots: UserSnapshots, progress: Progress<'_>) -> Result<()> {
        let location = self.location(id);
        let begun = match begin_removal(&location, snapshots).await {
            // The snapshots of a backup are in the data pool too.
            Err(refusal) if is_forbidden(&location, &refusal).await? => {
                return Box::pin(self.leave_in_trash(id, refusal)).await;
            }
            begun => begun?,
        };
        if let Some(header) = begun {
            for sharer in location.sharers().await? {
                location.evict(sharer).await?;
            }
            let refusal = match remove_data(&location, &header, progress).await {
                Err(error) if is_forbidden(&location, &error).await? => Some(error),
                removed => removed.map(|()| None)?,
            };
            if let Some(parent) = &header.parent {
                location.detach_from(parent).await?;
            }
            if let Some(refusal) = refusal {
                // The key of a transfer that could not write the pool has stored nothing in it.
                let mark = location.header().omap_values([format!("{METADATA_PREFIX}{INCOMPLETE_KEY}")]).await?;
                if mark.is_empty() {
                    return Box::pin(self.leave_in_trash(id, refusal)).await;
                }
                tracing::warn!(%refusal, "any objects {}.* that another key has written stay", location.data_prefix());
            }
        } else {
            headerless::remove_data(&location, progress).await?;
        }
        remove_object(location.map()).await?;
        remove_object(location.header()).await?;
        self.directory().change(&DirectoryChange::Remove(id.to_owned())).await
    }

    /// Frees the name of an image whose data this client may not remove. The entry in the trash keeps track of the data.
    async fn leave_in_trash(&self, id: &str, refusal: Error) -> Result<()> {
        let remedy = "`ika image trash purge` with a key that may write the data pool frees the image's data";
        if self.directory().find_id(id).await?.is_none_or(|entry| entry.trash.is_some()) {
            return Err(Error::denied(format!("{refusal}; {remedy}")));
        }
        self.enter_trash(id.to_owned(), Duration::ZERO).await?;
        tracing::warn!(%refusal, "image {id} stays in the trash; {remedy}");
        self.directory().change(&DirectoryChange::SetRemoving { id: id.to_owned(), removing: true }).await
    }
}

/// Whether a step has failed with `error` while this client may not write the image's data pool.
async fn is_forbidden(location: &Location, error: &Error) -> Result<bool> {
    let lacks_capability = |error: &Error| error.kind == ErrorKind::Denied && error.code().is_none();
    if !lacks_capability(error) {
        return Ok(false);
    }
    let Some((header, _)) = location.try_read().await? else { return Ok(false) };
    Ok(Box::pin(location.check_data_pool(&header)).await.is_err_and(|error| lacks_capability(&error)))
}

/// Makes the image unusable, and returns its final header. `None` if the header does not exist.
///
/// Every check that can refuse the removal precedes the first snapshot's removal.
async fn begin_removal(location: &Location, user_snapshots: UserSnapshots) -> Result<Option<Header>> {
    let Some((mut header, _)) = location.try_read().await? else { return Ok(None) };
    if header.stage == Stage::Removing {
        return Ok(Some(header));
    }
    if let Some(group) = Group::of(location).await? {
        return Err(Error::coded(
            ErrorCode::Busy,
            format!("the image belongs to group `{}`; remove it from the group first", group.name()),
        ));
    }
    if header.snapshots.iter().any(|snapshot| snapshot.children > 0) {
        location.forget_lost_children().await?;
    }
    // Frees the snapshots that were removed earlier.
    match remove_snapshots(location, &header, |_| false).await {
        // The refusal recurs below, after the checks.
        Err(refusal) if is_forbidden(location, &refusal).await? => {}
        freed => header = freed?,
    }
    // No other command can remove all snapshots of an image that cannot be opened.
    let is_lost = !header.snapshots.is_empty() && cannot_be_opened(location, &header).await?;
    if !is_lost {
        check_not_migrating(&header)?;
    }
    let is_mirrored = header.snapshots.iter().any(|snapshot| SnapshotKind::of(&snapshot.name) == SnapshotKind::Mirror);
    if header.write_protected && is_mirrored && !is_lost {
        return Err(Error::coded(
            ErrorCode::NotEmpty,
            "the image is a mirror's secondary; run `mirror disable --force` first",
        ));
    }
    let goes_with_image = |snapshot: &Snapshot| match SnapshotKind::of(&snapshot.name) {
        _ if is_lost => true,
        SnapshotKind::User if user_snapshots == UserSnapshots::Remove => true,
        SnapshotKind::User => is_backup_snapshot(&snapshot.name) && !snapshot.protected,
        kind => kind == SnapshotKind::Mirror && !snapshot.protected,
    };
    let mut remaining = header.clone();
    remaining.snapshots.iter_mut().for_each(|snapshot| snapshot.removed |= goes_with_image(snapshot));
    remaining.snapshots.retain(|snapshot| !snapshot.is_garbage());
    remaining.check_no_snapshots()?;
    location.check_unused(None).await?;
    if let Some(owner) = header.owner() {
        match location.break_lock(owner).await {
            // If there is a new owner, the next change fails.
            Err(error) if error.code() == Some(ErrorCode::CompareFailed) => {}
            outcome => outcome?,
        }
    }
    remove_snapshots(location, &header, |_| true).await?;
    location.change(&Change::BeginRemoval).await?;
    location.announce().await;
    Ok(location.try_read().await?.map(|(header, _)| header))
}

/// Whether the image or an ancestor has lost a pool, or an ancestor its header.
async fn cannot_be_opened(location: &Location, header: &Header) -> Result<bool> {
    let (mut location, mut header) = (location.clone(), header.clone());
    for _ in 0..=ANCESTORS_MAX {
        if location.surviving_data_pool(&header).await?.is_none() {
            return Ok(true);
        }
        let Some(link) = header.live_parent() else { break };
        let Some(parent) = unless_pool_is_gone(Location::find(location.cluster(), &link.image).await)? else {
            return Ok(true);
        };
        let Some((parent_header, _)) = parent.try_read().await? else { return Ok(true) };
        (location, header) = (parent, parent_header);
    }
    Ok(false)
}

/// Removes the selected snapshots, frees all removed ones without clones, and returns the resulting header.
async fn remove_snapshots(location: &Location, header: &Header, is_selected: impl Fn(&str) -> bool) -> Result<Header> {
    if header.snapshots.is_empty() {
        return Ok(header.clone());
    }
    for snapshot in &header.snapshots {
        if snapshot.removed || !is_selected(&snapshot.name) {
            continue;
        }
        if snapshot.protected {
            location.change(&Change::Unprotect(snapshot.name.clone())).await?;
        }
        let change = HeaderChange { change: Change::RemoveSnapshot(snapshot.name.clone()), overrides_protection: true };
        location.submit(&change, Some(header)).await?;
    }
    location.free_snapshots(&location.read().await?.0).await?;
    Ok(location.read().await?.0)
}

async fn remove_data(location: &Location, header: &Header, progress: Progress<'_>) -> Result<()> {
    let Some(data) = location.surviving_data_pool(header).await? else { return Ok(()) };
    let map = ObjectMap::try_read(&location.map(), &ALL_OBJECTS).await?.unwrap_or_default();
    remove_objects(location, &data, map.existing(&ALL_OBJECTS, SnapshotId::HEAD), progress).await
}

pub(super) async fn remove_objects(
    location: &Location,
    data: &Pool,
    objects: Vec<u64>,
    progress: Progress<'_>,
) -> Result<()> {
    let (done, total) = (&AtomicU64::new(0), objects.len() as u64);
    progress(0, total);
    let remove = |index| async move {
        remove_object(location.data_object(data, index)).await?;
        progress(done.fetch_add(1, Ordering::Relaxed) + 1, total);
        Ok(())
    };
    for_each(objects, remove).await.map(drop)
}

async fn remove_object(object: Object) -> Result<()> {
    if_exists(repeat(&object, reserved().remove()).await).map(drop)
}
