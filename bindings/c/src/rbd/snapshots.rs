//! The snapshots of an open image.

use std::ffi::c_int;

use block::{OpenOptions, SnapshotInfo};
use client::classes::rbd::SNAPSHOTS_MAX;
use libc::timespec;

use super::{
    lists::{self, Record, fill_string},
    open::Rbd,
    progress::{ProgressCallback, Reporter},
    properties::timespec_of,
    relatives::visit,
};
use crate::{
    errno::{Errno, Result},
    pointers::{Buffer, Opaque, Out, Text},
};

/// `rbd_snap_namespace_type_t`.
type SnapshotNamespace = c_int;

/// `LIBRADOS_SNAP_HEAD`.
pub(super) const HEAD: u64 = u64::MAX - 1;
/// `RBD_SNAP_REMOVE_UNPROTECT`.
const UNPROTECT: u32 = 1;
/// `RBD_SNAP_REMOVE_FLATTEN`.
const FLATTEN: u32 = 2;

/// `rbd_snap_info_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct ListedSnapshot {
    id: u64,
    size: u64,
    name: Buffer,
}

impl Record for ListedSnapshot {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.name]
    }
}

pub(super) fn list(image: Rbd) -> Result<Vec<SnapshotInfo>> {
    image.run(async |image| image.live.snapshots().await)
}

fn named(image: Rbd, name: Text) -> Result<SnapshotInfo> {
    let name = name.text()?;
    list(image)?.into_iter().find(|snapshot| snapshot.name == name).ok_or(Errno::NOT_FOUND)
}

fn numbered(image: Rbd, id: u64) -> Result<SnapshotInfo> {
    list(image)?.into_iter().find(|snapshot| snapshot.id == id).ok_or(Errno::NOT_FOUND)
}

pub(super) fn name_of(image: Rbd, id: u64) -> Result<String> {
    numbered(image, id).map(|snapshot| snapshot.name)
}

fn create(image: Rbd, name: Text) -> Result<c_int> {
    let name = name.text()?;
    image.change(async |image| {
        image.connection.executor.flush(image.number).await;
        image.live.snapshot_create(name).await
    })
}

fn remove(image: Rbd, name: &str, flags: u32, reporter: Reporter) -> Result<c_int> {
    if flags & !(UNPROTECT | FLATTEN) != 0 {
        return Err(Errno::INVALID);
    }
    let image = image.get()?;
    let (live, cluster) = (&image.live, &image.connection.image_cluster);
    reporter.run(&image.connection, async |progress| {
        if flags & FLATTEN != 0 && !live.is_read_only() {
            for child in live.at_snapshot(name).await?.children().await? {
                visit(cluster, &child, &OpenOptions::default(), async |child| child.flatten(progress).await).await?;
            }
        }
        if flags & UNPROTECT != 0 && live.snapshots().await?.iter().any(|found| found.name == name && found.protected) {
            live.snapshot_unprotect(name).await?;
        }
        live.snapshot_remove(name).await.map(|()| 0)
    })
}

fn roll_back(image: Rbd, name: Text, reporter: Reporter) -> Result<c_int> {
    let name = name.text()?;
    let image = image.get()?;
    let outcome = reporter
        .run(&image.connection, async |progress| Ok(image.selected().snapshot_rollback(name, progress).await))?;
    outcome.map(|()| 0).map_err(super::request::errno)
}

export!(
    /// Lists the snapshots, oldest first and followed by an entry without a name, and returns their number. If
    /// `capacity` is too small, sets it to what is needed and returns -ERANGE.
    fn rbd_snap_list(image: Rbd, snapshots: Out<ListedSnapshot>, capacity: Out<c_int>) -> c_int {
        let record = |SnapshotInfo { id, size, name, .. }: &_| ListedSnapshot {
            id: *id,
            size: *size,
            name: Buffer::duplicate(name),
        };
        lists::fill_terminated(snapshots, capacity, || list(image), record)
    }

    /// Frees the names of the results of `rbd_snap_list`.
    fn rbd_snap_list_end(snapshots: Out<ListedSnapshot>) {
        let has_name = |index: &usize| snapshots.at(*index).get().is_some_and(|snapshot| !snapshot.name.is_null());
        lists::free(snapshots, (0..).take_while(has_name).count())
    }

    /// Reports whether a snapshot exists.
    fn rbd_snap_exists(image: Rbd, name: Text, exists: Out<bool>) -> c_int {
        let name = name.text()?;
        exists.store(list(image)?.iter().any(|snapshot| snapshot.name == name))
    }

    /// Creates a snapshot, after the handle's requests in flight.
    fn rbd_snap_create(image: Rbd, name: Text) -> c_int {
        create(image, name)
    }

    /// `rbd_snap_create`. The `RBD_SNAP_CREATE_*` flags have no effect, because clients are never asked to quiesce.
    fn rbd_snap_create2(image: Rbd, name: Text, flags: u32, _callback: ProgressCallback, _argument: Opaque) -> c_int {
        if flags > 2 { Err(Errno::INVALID) } else { create(image, name) }
    }

    /// Removes a snapshot. Returns -EBUSY if it is protected. Its data lives on until its last clone is gone.
    fn rbd_snap_remove(image: Rbd, name: Text) -> c_int {
        remove(image, name.text()?, 0, Reporter::SILENT)
    }

    /// `rbd_snap_remove` that first flattens the clones and unprotects the snapshot, as `flags` asks.
    fn rbd_snap_remove2(image: Rbd, name: Text, flags: u32, callback: ProgressCallback, argument: Opaque) -> c_int {
        remove(image, name.text()?, flags, Reporter(callback, argument))
    }

    /// `rbd_snap_remove` by ID.
    fn rbd_snap_remove_by_id(image: Rbd, id: u64) -> c_int {
        remove(image, &name_of(image, id)?, 0, Reporter::SILENT)
    }

    /// Restores the size and the content of a snapshot.
    fn rbd_snap_rollback(image: Rbd, name: Text) -> c_int {
        roll_back(image, name, Reporter::SILENT)
    }

    /// `rbd_snap_rollback` with progress.
    fn rbd_snap_rollback_with_progress(image: Rbd, name: Text, callback: ProgressCallback, argument: Opaque) -> c_int {
        roll_back(image, name, Reporter(callback, argument))
    }

    /// Renames a snapshot.
    fn rbd_snap_rename(image: Rbd, from: Text, to: Text) -> c_int {
        let (from, to) = (from.text()?, to.text()?);
        image.change(async |image| image.live.snapshot_rename(from, to).await)
    }

    /// Protects a snapshot from removal. Returns -EBUSY if it is protected already.
    fn rbd_snap_protect(image: Rbd, name: Text) -> c_int {
        match named(image, name)? {
            SnapshotInfo { protected: true, .. } => Err(Errno(libc::EBUSY)),
            SnapshotInfo { name, .. } => image.change(async |image| image.live.snapshot_protect(&name).await),
        }
    }

    /// Unprotects a snapshot. Returns -EBUSY while it has clones, and -EINVAL if it is not protected.
    fn rbd_snap_unprotect(image: Rbd, name: Text) -> c_int {
        match named(image, name)? {
            SnapshotInfo { protected: false, .. } => Err(Errno::INVALID),
            SnapshotInfo { name, .. } => image.change(async |image| image.live.snapshot_unprotect(&name).await),
        }
    }

    /// Sets `is_protected` to 1 or 0.
    fn rbd_snap_is_protected(image: Rbd, name: Text, is_protected: Out<c_int>) -> c_int {
        is_protected.store(named(image, name)?.protected.into())
    }

    /// Gets the number of snapshots that any image may have.
    fn rbd_snap_get_limit(image: Rbd, limit: Out<u64>) -> c_int {
        image.get().and_then(|_| limit.store(SNAPSHOTS_MAX as u64))
    }

    /// Gets the time of a snapshot's creation.
    fn rbd_snap_get_timestamp(image: Rbd, id: u64, time: Out<timespec>) -> c_int {
        time.store(timespec_of(numbered(image, id)?.created_ms))
    }

    /// Selects the snapshot that the handle reads, or the live image for NULL. A snapshot is read-only.
    fn rbd_snap_set(image: Rbd, name: Text) -> c_int {
        let name = name.optional_text()?;
        image.change(async |image| image.select(name).await)
    }

    /// `rbd_snap_set` by ID. `LIBRADOS_SNAP_HEAD` is the live image.
    fn rbd_snap_set_by_id(image: Rbd, id: u64) -> c_int {
        let name = if id == HEAD { None } else { Some(name_of(image, id)?) };
        image.change(async |image| image.select(name.as_deref()).await)
    }

    /// Copies a snapshot's name in the form of `rbd_get_name`.
    fn rbd_snap_get_name(image: Rbd, id: u64, name: Buffer, size: Out<usize>) -> c_int {
        fill_string(name, size, &name_of(image, id)?)
    }

    /// Gets a snapshot's ID.
    fn rbd_snap_get_id(image: Rbd, name: Text, id: Out<u64>) -> c_int {
        id.store(named(image, name)?.id)
    }

    /// Sets `kind` to `RBD_SNAP_NAMESPACE_TYPE_USER`, if the snapshot exists.
    fn rbd_snap_get_namespace_type(image: Rbd, id: u64, kind: Out<SnapshotNamespace>) -> c_int {
        numbered(image, id).and_then(|_| kind.store(0))
    }
);
