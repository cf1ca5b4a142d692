//! The snapshots of an open image.

use std::ffi::c_int;

use block::{OpenOptions, SnapshotInfo, SnapshotKind, SnapshotRecord};
use client::classes::rbd::SNAPSHOTS_MAX;
use libc::timespec;

use super::{
    lists::{self, Record, fill_string, sized},
    open::Rbd,
    progress::{ProgressCallback, Reporter},
    properties::timespec_of,
    relatives::visit,
};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Opaque, Out, Text},
};

/// `rbd_snap_namespace_type_t`.
type SnapshotNamespace = c_int;

/// `LIBRADOS_SNAP_HEAD`.
const HEAD: u64 = u64::MAX - 1;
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

/// `rbd_snap_trash_namespace_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct TrashNamespace {
    kind: c_int,
    name: Buffer,
}

impl Record for TrashNamespace {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.name]
    }
}

/// `rbd_snap_group_namespace_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct GroupNamespace {
    pool: i64,
    group: Buffer,
    snapshot: Buffer,
}

impl Record for GroupNamespace {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.group, self.snapshot]
    }
}

/// The kinds of snapshots that are listed, in the order of `rbd_snap_namespace_type_t`.
const NAMESPACES: [SnapshotKind; 3] = [SnapshotKind::User, SnapshotKind::Group, SnapshotKind::Trash];

fn list(image: Rbd) -> Result<Vec<SnapshotRecord>> {
    let all = image.run(async |image| image.live.stored_snapshots().await)?;
    Ok(all.into_iter().filter(|snapshot| NAMESPACES.contains(&snapshot.kind)).collect())
}

/// A removed snapshot is not listed under its last name, which a new snapshot may have.
fn listed_name(SnapshotRecord { info, kind, token, .. }: &SnapshotRecord) -> String {
    if *kind == SnapshotKind::Trash { format!(".trash.{token:016x}") } else { info.name.clone() }
}

fn find(image: Rbd, name: Text) -> Result<Option<SnapshotInfo>> {
    let name = name.text()?;
    Ok(image.run(async |image| image.live.snapshots().await)?.into_iter().find(|snapshot| snapshot.name == name))
}

fn named(image: Rbd, name: Text) -> Result<SnapshotInfo> {
    find(image, name)?.ok_or(Errno::NOT_FOUND)
}

/// [`named`] for a change, which a read-only handle refuses first.
fn changeable(image: Rbd, name: Text) -> Result<SnapshotInfo> {
    if image.get()?.live.is_read_only() { Err(Errno(libc::EROFS)) } else { named(image, name) }
}

fn numbered(image: Rbd, id: u64) -> Result<SnapshotRecord> {
    list(image)?.into_iter().find(|snapshot| snapshot.info.id == id).ok_or(Errno::NOT_FOUND)
}

fn name_in(kind: SnapshotKind, image: Rbd, id: u64) -> Result<String> {
    Some(numbered(image, id)?)
        .filter(|snapshot| snapshot.kind == kind)
        .map(|snapshot| snapshot.info.name)
        .ok_or(Errno::INVALID)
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
    let image = image.settled()?;
    let outcome = reporter
        .run(&image.connection, async |progress| Ok(image.selected().snapshot_rollback(name, progress).await))?;
    outcome.map(|()| 0).map_err(super::request::errno)
}

export!(
    /// Lists the snapshots, oldest first and followed by an entry without a name, and returns their number. If
    /// `capacity` is too small, sets it to what is needed and returns -ERANGE.
    fn rbd_snap_list(image: Rbd, snapshots: Out<ListedSnapshot>, capacity: Out<c_int>) -> c_int {
        let record = |snapshot: &SnapshotRecord| ListedSnapshot {
            id: snapshot.info.id,
            size: snapshot.info.size,
            name: Buffer::duplicate(&listed_name(snapshot)),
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
        exists.store(find(image, name)?.is_some())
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
        match numbered(image, id)? {
            SnapshotRecord { kind: SnapshotKind::Trash, .. } => Err(Errno(libc::EBUSY)),
            SnapshotRecord { info, .. } => remove(image, &info.name, 0, Reporter::SILENT),
        }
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
        match changeable(image, name)? {
            SnapshotInfo { protected: true, .. } => Err(Errno(libc::EBUSY)),
            SnapshotInfo { name, .. } => image.change(async |image| image.live.snapshot_protect(&name).await),
        }
    }

    /// Unprotects a snapshot. Returns -EBUSY while it has clones, and -EINVAL if it is not protected.
    fn rbd_snap_unprotect(image: Rbd, name: Text) -> c_int {
        match changeable(image, name)? {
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
        time.store(timespec_of(numbered(image, id)?.info.created_ms))
    }

    /// Selects the snapshot that the handle reads, or the live image for NULL. A snapshot is read-only.
    fn rbd_snap_set(image: Rbd, name: Text) -> c_int {
        let name = name.optional_text()?;
        image.change(async |image| image.select(name).await)
    }

    /// `rbd_snap_set` by ID. `LIBRADOS_SNAP_HEAD` is the live image.
    fn rbd_snap_set_by_id(image: Rbd, id: u64) -> c_int {
        image.change(async |image| {
            image.switch_to(if id == HEAD { image.live.clone() } else { image.live.at_snapshot_id(id).await? }).await
        })
    }

    /// Copies a snapshot's name in the form of `rbd_get_name`.
    fn rbd_snap_get_name(image: Rbd, id: u64, name: Buffer, size: Out<usize>) -> c_int {
        fill_string(name, size, &listed_name(&numbered(image, id)?))
    }

    /// Gets a snapshot's ID.
    fn rbd_snap_get_id(image: Rbd, name: Text, id: Out<u64>) -> c_int {
        id.store(named(image, name)?.id)
    }

    /// Reports whether a snapshot is the user's, part of a group's snapshot, or removed and kept for its clones.
    fn rbd_snap_get_namespace_type(image: Rbd, id: u64, kind: Out<SnapshotNamespace>) -> c_int {
        let found = numbered(image, id)?.kind;
        kind.store(fit(NAMESPACES.iter().take_while(|listed| **listed != found).count())?)
    }

    /// Copies the last name of a removed snapshot.
    fn rbd_snap_get_trash_namespace(image: Rbd, id: u64, name: Buffer, size: usize) -> c_int {
        name.fill_text(size, name_in(SnapshotKind::Trash, image, id)?).map(|_| 0)
    }

    /// Describes a removed snapshot. Its original type is always that of a user's snapshot.
    fn rbd_snap_get_trash_namespace2(image: Rbd, id: u64, original: Out<TrashNamespace>, size: usize) -> c_int {
        let (original, name) = (sized(original, size)?.required()?, name_in(SnapshotKind::Trash, image, id)?);
        original.store(TrashNamespace { kind: 0, name: Buffer::duplicate(&name) })
    }

    /// Frees the string of the result of `rbd_snap_get_trash_namespace2`.
    fn rbd_snap_trash_namespace_cleanup(original: Out<TrashNamespace>, size: usize) -> c_int {
        lists::free(sized(original, size)?, 1).map(|()| 0)
    }

    /// Names the group's snapshot that a snapshot is part of. Returns -ENOENT if the image has left that group.
    fn rbd_snap_get_group_namespace(image: Rbd, id: u64, names: Out<GroupNamespace>, size: usize) -> c_int {
        let (names, part) = (sized(names, size)?.required()?, name_in(SnapshotKind::Group, image, id)?);
        let group = image.run(async |image| image.live.group().await)?.ok_or(Errno::NOT_FOUND)?;
        let snapshots = image.get()?.connection.run(group.snapshots())?;
        let whole = snapshots.iter().find(|snapshot| snapshot.image_snapshot() == part).ok_or(Errno::NOT_FOUND)?;
        names.store(GroupNamespace {
            pool: group.pool().id().0.cast_signed(),
            group: Buffer::duplicate(group.name()),
            snapshot: Buffer::duplicate(&whole.name),
        })
    }

    /// Frees the strings of the result of `rbd_snap_get_group_namespace`.
    fn rbd_snap_group_namespace_cleanup(names: Out<GroupNamespace>, size: usize) -> c_int {
        lists::free(sized(names, size)?, 1).map(|()| 0)
    }
);
