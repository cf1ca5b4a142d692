//! The trash: images without a name that can still be restored.

use std::time::Duration;

use client::{
    Error, ErrorCode, Result,
    classes::rbd::{DirectoryChange, Entry, Stage, TRASH_PREFIX},
};

use super::removal::UserSnapshots;
use crate::{Image, Images, Progress, TrashEntry, info::check_not_migrating};

impl Images {
    /// Moves an image to the trash and returns its id. Its snapshots, clones and open handles keep working.
    ///
    /// For the duration of `delay`, only a forced [`trash_remove`](Self::trash_remove) removes the image. Fails
    /// with [`ErrorCode::Busy`] while a client keeps the image's lock with [`Image::lock_acquire`].
    pub async fn trash_move(&self, name: &str, delay: Duration) -> Result<String> {
        let id = self.entry(name).await?.id;
        let unheld = self.location(&id).check_not_held().await;
        unheld.map_err(|error| error.context(format!("move `{}` to the trash", self.spec(name))))?;
        self.enter_trash(id, delay).await
    }

    /// [`trash_move`](Self::trash_move) for the handle that keeps the image's lock.
    pub async fn trash_move_locked(&self, image: &Image, delay: Duration) -> Result<String> {
        image.lock_acquire().await?;
        self.enter_trash(image.id().to_owned(), delay).await
    }

    pub(super) async fn enter_trash(&self, id: String, delay: Duration) -> Result<String> {
        let deleted_ms = self.pool.cluster().time().await?.now_ms();
        let expires_ms = deleted_ms.saturating_add(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
        self.directory().change(&DirectoryChange::Trash { id: id.clone(), deleted_ms, expires_ms }).await?;
        Ok(id)
    }

    /// Lists the trash by image id.
    pub async fn trash_list(&self) -> Result<Vec<TrashEntry>> {
        Ok(self.directory().list(TRASH_PREFIX).await?.into_iter().filter_map(describe).collect())
    }

    /// Restores an image from the trash under its last name, or under `new_name`.
    pub async fn trash_restore(&self, id: &str, new_name: Option<&str>) -> Result<()> {
        self.trash_entry(id).await?;
        // The source of a migration is the write-protected one of its two images.
        if let Some((header, _)) = self.location(id).try_read().await?.filter(|(header, _)| header.write_protected) {
            check_not_migrating(&header)?;
        }
        if let Some(new_name) = new_name {
            Box::pin(self.remove_stale_mark(id, new_name)).await?;
        }
        self.directory()
            .change(&DirectoryChange::Restore { id: id.to_owned(), name: new_name.map(str::to_owned) })
            .await
    }

    /// Removes an image from the trash, under the conditions of [`remove`](Self::remove). Without `force`, fails with
    /// [`ErrorCode::Busy`] until the image's delay has expired.
    pub async fn trash_remove(&self, id: &str, force: bool, progress: Progress<'_>) -> Result<()> {
        let left_ms = self.trash_entry(id).await?.protected_for_ms(self.pool.cluster().time().await?);
        if left_ms > 0 && !force {
            let seconds = left_ms.div_ceil(1000);
            let message = format!("image `{id}` is protected for another {seconds} s; force the removal to override");
            return Err(Error::coded(ErrorCode::Busy, message));
        }
        let set_removing = |removing| DirectoryChange::SetRemoving { id: id.to_owned(), removing };
        self.directory().change(&set_removing(true)).await?;
        let removed = self.remove_id(id, UserSnapshots::Refuse, progress).await;
        if removed.is_err()
            && self.location(id).try_read().await?.is_some_and(|(header, _)| header.stage == Stage::Ready)
        {
            self.directory().change(&set_removing(false)).await?;
        }
        removed.map_err(|error| error.context(format!("remove image `{id}` from the trash")))
    }

    /// Removes every image that expired by `expired_before_ms`, or by now, and returns each with its outcome.
    /// Progress counts images.
    pub async fn trash_purge(
        &self,
        expired_before_ms: Option<u64>,
        progress: Progress<'_>,
    ) -> Result<Vec<(TrashEntry, Result<()>)>> {
        let time = self.pool.cluster().time().await?;
        let mut left = self.trash_list().await?;
        left.retain(|entry| {
            expired_before_ms.map_or(entry.protected_for_ms(time) == 0, |limit| entry.expires_ms <= limit)
        });
        let total = left.len() as u64;
        let mut outcomes = Vec::new();
        // Removing a clone can make its parent removable, so passes repeat while they achieve something.
        loop {
            let (before, mut failed) = (outcomes.len(), Vec::new());
            for entry in left {
                // The image may have been restored since the listing, and have returned with another delay.
                let remove = async {
                    let is_unchanged = self.trash_entry(&entry.id).await? == entry;
                    self.trash_remove(&entry.id, is_unchanged, &|_, _| {}).await
                };
                match remove.await {
                    Ok(()) => outcomes.push((entry, Ok(()))),
                    Err(error) => failed.push((entry, Err(error))),
                }
                progress(outcomes.len() as u64, total);
            }
            if failed.is_empty() || outcomes.len() == before {
                outcomes.extend(failed);
                return Ok(outcomes);
            }
            left = failed.into_iter().map(|(entry, _)| entry).collect();
        }
    }

    async fn trash_entry(&self, id: &str) -> Result<TrashEntry> {
        let missing = || Error::not_found(format!("the trash has no image with id `{id}`"));
        self.directory().find(TRASH_PREFIX, id).await?.and_then(describe).ok_or_else(missing)
    }
}

fn describe(Entry { id, name, trash, .. }: Entry) -> Option<TrashEntry> {
    trash.map(|trash| TrashEntry { id, name, deleted_ms: trash.deleted_ms, expires_ms: trash.expires_ms })
}
