//! The snapshots and clones of an open image.

use client::{
    Error, ErrorCode, ErrorKind, Result, SnapshotId,
    classes::rbd::{Change, ChildLink, ImageRef},
};
use futures::future::BoxFuture;
use platform::random_number;

use crate::{
    ChildInfo, Image, ImageSpec, Progress, SnapshotInfo, SnapshotKind, SnapshotRecord,
    directory::Directory,
    groups::snapshot_together,
    location::Location,
    maintenance::{Job, Task},
};

impl Image {
    /// Creates a snapshot that includes every acknowledged write. The lock owner runs this.
    pub async fn snapshot_create(&self, name: &str) -> Result<()> {
        check_user_snapshot(name)?;
        self.snapshot_create_any(name, None).await
    }

    /// Creates a snapshot of each image at one instant, and runs `while_paused` as
    /// [`Group::snapshot_create_with`](crate::Group::snapshot_create_with) does. A failure may leave some snapshots.
    pub async fn snapshot_create_together(
        images: &[Self],
        name: &str,
        while_paused: BoxFuture<'_, Result<()>>,
    ) -> Result<()> {
        check_user_snapshot(name)?;
        client::classes::rbd::check_name("snapshot", name)?;
        images.iter().try_for_each(Self::check_writable)?;
        snapshot_together(images, name, while_paused).await
    }

    /// Creates a snapshot of any [`SnapshotKind`]. Does nothing if a snapshot already has the given token.
    pub async fn snapshot_create_any(&self, name: &str, token: Option<u64>) -> Result<()> {
        self.check_writable()?;
        client::classes::rbd::check_name("snapshot", name)?;
        let job = Job {
            task: Task::Snapshot(name.to_owned()),
            token: token.map_or_else(random_number, Ok)?,
            overrides_protection: self.session.overrides_protection,
        };
        self.session.delegate(job, &|_, _| {}).await
    }

    /// Lists the user's snapshots, oldest first.
    pub async fn snapshots(&self) -> Result<Vec<SnapshotInfo>> {
        let all = self.all_snapshots().await?.into_iter();
        Ok(all.filter(|record| record.kind == SnapshotKind::User).map(|record| record.info).collect())
    }

    /// Lists the snapshots of all kinds except [`SnapshotKind::Trash`], oldest first.
    pub async fn all_snapshots(&self) -> Result<Vec<SnapshotRecord>> {
        Ok(self.stored_snapshots().await?.into_iter().filter(|record| record.kind != SnapshotKind::Trash).collect())
    }

    /// Lists the snapshots of all kinds, oldest first. A removed one has its last name, which may be in use again.
    pub async fn stored_snapshots(&self) -> Result<Vec<SnapshotRecord>> {
        self.session.check_open()?;
        let state = self.session.refresh().await?;
        let visible = state.header.snapshots.iter().filter(|snapshot| !snapshot.is_garbage());
        let described = visible.map(|snapshot| SnapshotRecord {
            kind: if snapshot.removed { SnapshotKind::Trash } else { SnapshotKind::of(&snapshot.name) },
            token: snapshot.token,
            info: SnapshotInfo {
                id: snapshot.id.0,
                name: snapshot.name.clone(),
                size: snapshot.size,
                created_ms: snapshot.created_ms,
                protected: snapshot.protected,
                children: snapshot.children,
            },
        });
        Ok(described.collect())
    }

    /// Removes an unprotected snapshot. A snapshot with clones leaves the list, and is freed with its last clone.
    pub async fn snapshot_remove(&self, name: &str) -> Result<()> {
        check_user_snapshot(name)?;
        self.snapshot_remove_any(name).await
    }

    /// Removes a snapshot of any [`SnapshotKind`].
    pub async fn snapshot_remove_any(&self, name: &str) -> Result<()> {
        self.check_writable()?;
        let location = &self.session.location;
        location.forget_lost_children().await?;
        // Finishes an interrupted removal even if this call then fails because the name is already gone.
        location.free_snapshots(&self.session.refresh().await?.header).await?;
        let state = self.session.change(Change::RemoveSnapshot(name.to_owned())).await?;
        location.free_snapshots(&state.header).await
    }

    /// Renames a snapshot.
    pub async fn snapshot_rename(&self, from: &str, to: &str) -> Result<()> {
        [from, to].into_iter().try_for_each(check_user_snapshot)?;
        self.change_header(Change::RenameSnapshot { from: from.to_owned(), to: to.to_owned() }).await
    }

    /// Atomically restores the size and content of a snapshot. This handle takes the lock.
    ///
    /// Fails with [`ErrorCode::LockBusy`] while another running client has the image open for writing.
    pub async fn snapshot_rollback(&self, name: &str, progress: Progress<'_>) -> Result<()> {
        self.check_unprotected().await?;
        self.session.refresh().await?.header.snapshot_named(name)?;
        self.session.check_no_other_writer().await?;
        self.session.run_here(self.session.job(Task::Rollback(name.to_owned()))?, progress).await
    }

    /// Protects a snapshot from removal.
    pub async fn snapshot_protect(&self, name: &str) -> Result<()> {
        self.change_header(Change::Protect(name.to_owned())).await
    }

    /// Unprotects a snapshot. Fails with [`ErrorCode::Busy`] while the snapshot has clones.
    pub async fn snapshot_unprotect(&self, name: &str) -> Result<()> {
        self.check_writable()?;
        self.session.location.forget_lost_children().await?;
        self.change_header(Change::Unprotect(name.to_owned())).await
    }

    /// Lists the clones of the opened snapshot, or of all snapshots if the live image is open.
    pub async fn children(&self) -> Result<Vec<ChildInfo>> {
        self.session.check_open()?;
        let mut children = Vec::new();
        for ChildLink { snapshot, child } in self.session.location.child_links().await? {
            if self.opened.at != SnapshotId::HEAD && self.opened.at != snapshot {
                continue;
            }
            match self.name_of(&child).await {
                Ok((spec, in_trash)) => children.push(ChildInfo { spec, id: child.id, in_trash }),
                Err(error) if error.code() == Some(ErrorCode::NoPool) => {}
                Err(error) => return Err(error),
            }
        }
        children.sort_by(|one, other| one.spec.cmp(&other.spec));
        Ok(children)
    }

    /// Copies all inherited data into the clone and its snapshots, and detaches the clone from its parent. The lock
    /// owner runs this, and its I/O continues meanwhile.
    pub async fn flatten(&self, progress: Progress<'_>) -> Result<()> {
        self.check_writable()?;
        if self.session.refresh().await?.header.parent.is_none() {
            return Err(Error::invalid(format!("`{}` has no parent", self.spec())));
        }
        self.session.run_at_owner(Task::Flatten, progress).await
    }

    /// The current name of a related image, and whether the image is in the trash. The id stands in for a name that
    /// is missing or that this client may not read: Glance lists clones in pools that only Cinder can read.
    pub(super) async fn name_of(&self, image: &ImageRef) -> Result<(ImageSpec, bool)> {
        let location = Location::find(self.session.location.cluster(), image).await?;
        let entry = match Directory::of(&location.pool).find_id(&image.id).await {
            Err(error) if error.kind == ErrorKind::Denied && error.code() != Some(ErrorCode::Blocklisted) => None,
            found => found?,
        };
        let (name, in_trash) =
            entry.map_or_else(|| (image.id.clone(), false), |entry| (entry.name, entry.trash.is_some()));
        let (pool, namespace) = (location.pool.name().to_owned(), image.namespace.clone());
        Ok((ImageSpec { pool, namespace, image: name, snapshot: None }, in_trash))
    }

    async fn change_header(&self, change: Change) -> Result<()> {
        self.check_writable()?;
        self.session.change(change).await.map(drop)
    }
}

fn check_user_snapshot(name: &str) -> Result<()> {
    match SnapshotKind::of(name) {
        SnapshotKind::User => Ok(()),
        kind => Err(Error::invalid(format!("the snapshot name `{name}` is reserved for `ika image {}`", kind.name()))),
    }
}
