//! The snapshots of a group.
//!
//! The creator holds the exclusive locks of all members at one instant, and each lock until that image's snapshot
//! exists. If the creator stalls or dies, a waiting writer fences it, and the group snapshot stays incomplete.
//!
//! The snapshot fails if a client keeps its lock, as `map --exclusive` does. A group snapshot with a protected part
//! cannot be removed.

use std::time::Duration;

use client::{
    Error, ErrorCode, Result,
    classes::rbd::{Header, ImageRef, check_name},
};
use futures::future::{BoxFuture, join_all, try_join_all};
use platform::random_number;

use super::{Group, GroupSnapshot, record::Record};
use crate::{
    Defaults, Image, ImageSpec, OpenOptions, Progress,
    location::{ignore_not_found, unless_pool_is_gone},
    maintenance::Task,
    tasks::{Reporter, Uncancellable},
};

/// Snapshots of one group. They are all in one record.
const SNAPSHOTS_MAX: usize = 128;
/// How long a group snapshot waits for the writers of its images to pause.
const PAUSE_MAX: Duration = Duration::from_secs(8);

impl Group {
    /// Lists the snapshots, oldest first.
    pub async fn snapshots(&self) -> Result<Vec<GroupSnapshot>> {
        Ok(self.load().await?.snapshots)
    }

    /// Takes a crash-consistent snapshot of all members, also while they are in use. Fails with
    /// [`ErrorCode::LockBusy`] if a client keeps a member's lock with [`Image::lock_acquire`].
    pub async fn snapshot_create(&self, name: &str) -> Result<()> {
        self.snapshot_create_with(name, Box::pin(async { Ok(()) })).await
    }

    /// Takes a snapshot like [`Self::snapshot_create`], and runs `while_paused` while no member can change. Another
    /// snapshot that is taken there therefore shows the same instant. The pause is limited to 8 seconds in all.
    pub async fn snapshot_create_with(&self, name: &str, while_paused: BoxFuture<'_, Result<()>>) -> Result<()> {
        let token = random_number()?;
        let begin = |record: &mut Record| {
            check_new_name(record, name)?;
            if record.snapshots.len() >= SNAPSHOTS_MAX {
                return Err(Error::coded(
                    ErrorCode::TooLarge,
                    format!("a group has at most {SNAPSHOTS_MAX} snapshots"),
                ));
            }
            let snapshot =
                GroupSnapshot { name: name.to_owned(), complete: false, token, images: record.members.len() };
            record.snapshots.push(snapshot.clone());
            Ok((snapshot, record.members.clone()))
        };
        let (snapshot, members) = self.update(begin).await?;
        let created = async {
            let images = self.open(&members).await?;
            snapshot_together(&images, &snapshot.image_snapshot(), while_paused).await.and(close(&images).await)?;
            self.update(|record| {
                let own = record.snapshots.iter_mut().find(|snapshot| snapshot.token == token);
                let own = own.ok_or_else(|| Error::not_found("the snapshot was removed while it was being created"))?;
                (own.complete, own.images) = (true, images.len());
                Ok(())
            })
            .await
        };
        let created = created.await;
        if created.is_err()
            && let Err(error) = self.discard(&snapshot, &members).await
        {
            tracing::warn!(group = self.name, snapshot = name, %error, "cannot remove an incomplete group snapshot");
        }
        created
    }

    /// Renames a snapshot.
    pub async fn snapshot_rename(&self, from: &str, to: &str) -> Result<()> {
        self.update(|record| {
            check_new_name(record, to)?;
            record.snapshot(from).map(|snapshot| snapshot.name = to.to_owned())
        })
        .await
    }

    /// Whether an image's part of the snapshot is protected, so that the snapshot cannot be removed.
    pub async fn snapshot_is_protected(&self, name: &str) -> Result<bool> {
        let mut record = self.load().await?;
        let part = record.snapshot(name)?.image_snapshot();
        Ok(self.headers(&record).await?.iter().any(|(_, header)| protects(header, &part)))
    }

    /// Removes a snapshot, complete or not. A complete one stays whole if an image refuses the removal of its part.
    pub async fn snapshot_remove(&self, name: &str) -> Result<()> {
        let mut record = self.load().await?;
        let snapshot = record.snapshot(name)?.clone();
        if snapshot.complete {
            let (part, headers) = (snapshot.image_snapshot(), self.headers(&record).await?);
            for (spec, header) in headers.into_iter().filter(|(_, header)| header.snapshot_named(&part).is_ok()) {
                header.check_protection(false).map_err(|error| error.context(format!("`{spec}`")))?;
                if protects(&header, &part) {
                    let message = format!("snapshot `{spec}@{part}` is protected; unprotect it first");
                    return Err(Error::coded(ErrorCode::Busy, message));
                }
            }
        }
        let begin = |record: &mut Record| {
            let snapshot = record.snapshot(name)?;
            snapshot.complete = false;
            Ok((snapshot.clone(), [&record.members[..], &record.former_members].concat()))
        };
        let (snapshot, members) = self.update(begin).await?;
        self.discard(&snapshot, &members).await
    }

    /// Rolls all members back. They must be closed, and be the images that the group had at the snapshot. After an
    /// interruption, call this again. Progress counts images.
    pub async fn snapshot_rollback(&self, name: &str, progress: Progress<'_>) -> Result<()> {
        let mut record = self.load().await?;
        let snapshot = record.snapshot(name)?.clone();
        let images = self.open(&record.members).await?;
        roll_back(&images, &snapshot, progress).await.and(close(&images).await)
    }

    async fn discard(&self, snapshot: &GroupSnapshot, members: &[ImageRef]) -> Result<()> {
        for member in members {
            for image in unless_pool_is_gone(self.open(std::slice::from_ref(member)).await)?.unwrap_or_default() {
                remove_part(&image, &snapshot.image_snapshot()).await.and(image.close().await)?;
            }
        }
        self.update(|record| {
            record.snapshots.retain(|other| other.token != snapshot.token);
            Ok(())
        })
        .await
    }

    /// The headers of the present and former members that still exist.
    async fn headers(&self, record: &Record) -> Result<Vec<(ImageSpec, Header)>> {
        let mut headers = Vec::new();
        for member in record.members.iter().chain(&record.former_members) {
            if let Some((location, spec)) = self.locate(member).await? {
                headers.extend(location.try_read().await?.map(|(header, _)| (spec, header)));
            }
        }
        Ok(headers)
    }

    /// Opens the images that still exist.
    async fn open(&self, members: &[ImageRef]) -> Result<Vec<Image>> {
        let mut images = Vec::new();
        for member in members {
            if let Some((location, spec)) = self.locate(member).await? {
                images.push(
                    Box::pin(Image::open_at(&location, spec, &OpenOptions::default(), &Defaults::default())).await?,
                );
            }
        }
        Ok(images)
    }
}

async fn remove_part(image: &Image, part: &str) -> Result<()> {
    // A write-protected image refuses even the removal of a snapshot that it does not have.
    if image.is_write_protected() && image.all_snapshots().await?.iter().all(|found| found.info.name != part) {
        return Ok(());
    }
    ignore_not_found(image.snapshot_remove_any(part).await)
}

fn protects(header: &Header, snapshot: &str) -> bool {
    header.snapshot_named(snapshot).is_ok_and(|found| found.protected)
}

fn check_new_name(record: &mut Record, name: &str) -> Result<()> {
    check_name("snapshot", name)?;
    record.snapshot(name).map_or(Ok(()), |_| Err(Error::exists(format!("the group already has a snapshot `{name}`"))))
}

pub(crate) async fn snapshot_together(
    images: &[Image],
    name: &str,
    while_paused: BoxFuture<'_, Result<()>>,
) -> Result<()> {
    // A silent writer is waited for before any image is paused.
    try_join_all(images.iter().map(|image| image.session.live_writers())).await?;
    // In order, so that two creators do not wait for each other.
    let pause = async {
        let mut paused = Vec::new();
        for image in images {
            paused.push((image.session.job(Task::Snapshot(name.to_owned()))?, image.session.permit().await?));
        }
        while_paused.await.map(|()| paused)
    };
    let late = |_| Error::coded(ErrorCode::TimedOut, format!("the writers did not pause within {PAUSE_MAX:?}"));
    let paused = tokio::time::timeout(PAUSE_MAX, pause).await.map_err(late)??;
    let jobs = join_all(paused.into_iter().map(|(job, permit)| job.run(permit, Reporter::SILENT)));
    Uncancellable::new(&tokio::runtime::Handle::current(), jobs).await.into_iter().collect()
}

async fn roll_back(images: &[Image], snapshot: &GroupSnapshot, progress: Progress<'_>) -> Result<()> {
    let (name, part) = (&snapshot.name, snapshot.image_snapshot());
    if !snapshot.complete {
        return Err(Error::invalid(format!("the group snapshot `{name}` is incomplete")));
    }
    if images.len() != snapshot.images
        || images.iter().any(|image| image.session.state().header.snapshot_named(&part).is_err())
    {
        return Err(Error::invalid(format!("the group's images are not those of its snapshot `{name}`")));
    }
    for image in images {
        image.session.state().header.check_protection(false)?;
        if let Some(user) = image.session.location.users().await?.iter().find(|user| user.client != image.client_id()) {
            return Err(Error::coded(ErrorCode::Busy, format!("client.{} has `{}` open", user.client, image.spec())));
        }
    }
    for (done, image) in (1..).zip(images) {
        image.snapshot_rollback(&part, &|_, _| {}).await?;
        progress(done, images.len() as u64);
    }
    Ok(())
}

async fn close(images: &[Image]) -> Result<()> {
    join_all(images.iter().map(Image::close)).await.into_iter().collect()
}
