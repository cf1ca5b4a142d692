//! The removal of an image. Every step is idempotent and uses the reserve, and the name goes last.

use std::sync::atomic::{AtomicU64, Ordering};

use client::{
    Error, ErrorCode, Object, Result, SnapshotId,
    classes::rbd::{Change, DirectoryChange, Header, Stage},
};

use crate::{
    Images, Progress,
    location::{Location, if_exists, reserved},
    object_map::{ALL_OBJECTS, ObjectMap},
    tasks::for_each,
};

impl Images {
    /// Removes an image, also on a full cluster.
    ///
    /// Fails with [`ErrorCode::NotEmpty`] if the image has snapshots or clones, and with [`ErrorCode::Busy`] while a
    /// client has it open.
    pub async fn remove(&self, name: &str, progress: Progress<'_>) -> Result<()> {
        let id = self.entry(name).await?.id;
        self.remove_id(&id, progress).await.map_err(|error| error.context(format!("remove `{}`", self.spec(name))))
    }

    pub(super) async fn remove_id(&self, id: &str, progress: Progress<'_>) -> Result<()> {
        let location = self.location(id);
        if let Some(header) = begin_removal(&location).await? {
            remove_data(&location, &header, progress).await?;
            if let Some(parent) = &header.parent {
                location.detach_from(parent).await?;
            }
        }
        remove_object(location.map()).await?;
        remove_object(location.header()).await?;
        self.directory().change(&DirectoryChange::Remove(id.to_owned())).await
    }
}

/// Makes the image unusable, and returns its final header. `None` if the header does not exist.
async fn begin_removal(location: &Location) -> Result<Option<Header>> {
    let Some((mut header, _)) = location.try_read().await? else { return Ok(None) };
    if header.stage == Stage::Removing {
        return Ok(Some(header));
    }
    // Without its data pool the image cannot be opened, so its snapshots could not be removed any other way.
    if location.surviving_data_pool(&header).await?.is_none() {
        for snapshot in header.snapshots.iter().filter(|snapshot| !snapshot.removed) {
            location.change(&Change::Unprotect(snapshot.name.clone())).await?;
            location.change(&Change::RemoveSnapshot(snapshot.name.clone())).await?;
        }
        header = location.read().await?.0;
    }
    if header.snapshots.iter().any(|snapshot| snapshot.is_garbage()) {
        location.free_snapshots(&header).await?;
        header = location.read().await?.0;
    }
    header.check_no_snapshots()?;
    if let Some(watcher) = location.header().watchers().await?.first() {
        let (client, seconds) = (watcher.client, watcher.timeout_ms.div_ceil(1000));
        let message = format!("client.{client} has the image open; if that client has crashed, retry in {seconds} s");
        return Err(Error::coded(ErrorCode::Busy, message));
    }
    if let Some(owner) = header.owner() {
        match location.break_lock(owner).await {
            // If there is a new owner, the next change fails.
            Err(error) if error.code() == Some(ErrorCode::CompareFailed) => {}
            outcome => outcome?,
        }
    }
    location.change(&Change::BeginRemoval).await?;
    location.announce().await;
    Ok(location.try_read().await?.map(|(header, _)| header))
}

async fn remove_data(location: &Location, header: &Header, progress: Progress<'_>) -> Result<()> {
    let Some(data) = location.surviving_data_pool(header).await? else { return Ok(()) };
    let map = ObjectMap::try_read(&location.map(), &ALL_OBJECTS).await?.unwrap_or_default();
    let objects = map.existing(&ALL_OBJECTS, SnapshotId::HEAD);
    let (data, done, total) = (&data, &AtomicU64::new(0), objects.len() as u64);
    progress(0, total);
    let remove = |index| async move {
        remove_object(location.data_object(data, index)).await?;
        progress(done.fetch_add(1, Ordering::Relaxed) + 1, total);
        Ok(())
    };
    for_each(objects, remove).await.map(drop)
}

async fn remove_object(object: Object) -> Result<()> {
    if_exists(object.operate(reserved().remove()).await).map(drop)
}
