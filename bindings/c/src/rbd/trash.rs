//! The trash.

use std::{ffi::c_int, time::Duration};

use block::TrashEntry;
use libc::time_t;

use super::{
    lists::{self, Record},
    progress::{ProgressCallback, Reporter},
};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Opaque, Out, Text},
    rados::ioctx::Io,
};

/// The threshold of a purge that does not depend on the pool's usage.
const NO_THRESHOLD: f32 = -1.0;

/// `rbd_trash_image_info_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct TrashInfo {
    id: Buffer,
    name: Buffer,
    /// Always `RBD_TRASH_IMAGE_SOURCE_USER`.
    source: c_int,
    deletion_time: time_t,
    deferment_end_time: time_t,
}

impl TrashInfo {
    fn of(entry: &TrashEntry) -> Self {
        Self {
            id: Buffer::duplicate(&entry.id),
            name: Buffer::duplicate(&entry.name),
            source: 0,
            deletion_time: (entry.deleted_ms / 1000).cast_signed(),
            deferment_end_time: (entry.expires_ms / 1000).cast_signed(),
        }
    }
}

impl Record for TrashInfo {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.id, self.name]
    }
}

fn list(io: Io) -> Result<Vec<TrashEntry>> {
    io.with_images(async |images| images.trash_list().await)
}

fn find(io: Io, id: &str) -> Result<TrashEntry> {
    list(io)?.into_iter().find(|entry| entry.id == id).ok_or(Errno::NOT_FOUND)
}

fn remove(io: Io, id: Text, force: bool, reporter: Reporter) -> Result<c_int> {
    let id = id.text()?;
    let connection = &io.get()?.connection;
    if !force && find(io, id)?.protected_for_ms(connection.request(connection.cluster.time())?) > 0 {
        return Err(Errno(libc::EPERM));
    }
    io.work(reporter, async |images, progress| images.trash_remove(id, true, progress).await).map(|()| 0)
}

fn purge(io: Io, expired_before: time_t, threshold: f32, reporter: Reporter) -> Result<c_int> {
    if threshold.to_bits() != NO_THRESHOLD.to_bits() {
        return Err(Errno::UNSUPPORTED);
    }
    // The entries show whole seconds, so the limit includes the rest of its second.
    let limit_ms = Some(fit::<u64>(expired_before)?).filter(|time| *time > 0).map(|time| time.saturating_mul(1000));
    let limit_ms = limit_ms.map(|limit| limit.saturating_add(999));
    let outcomes = io.work(reporter, async |images, progress| images.trash_purge(limit_ms, progress).await)?;
    outcomes.into_iter().try_for_each(|(_, outcome)| outcome)?;
    Ok(0)
}

export!(
    /// Moves an image to the trash, where it is protected from removal for `delay` seconds.
    fn rbd_trash_move(io: Io, name: Text, delay: u64) -> c_int {
        let name = name.text()?;
        io.with_images(async |images| images.trash_move(name, Duration::from_secs(delay)).await).map(|_| 0)
    }

    /// Describes an image in the trash.
    fn rbd_trash_get(io: Io, id: Text, info: Out<TrashInfo>) -> c_int {
        info.required()?.store(TrashInfo::of(&find(io, id.text()?)?))
    }

    /// Frees the strings of the result of `rbd_trash_get`.
    fn rbd_trash_get_cleanup(info: Out<TrashInfo>) {
        lists::free(info, 1)
    }

    /// Lists the trash, and returns the number of images.
    fn rbd_trash_list(io: Io, entries: Out<TrashInfo>, count: Out<usize>) -> c_int {
        fit(lists::fill(entries, count, || list(io), TrashInfo::of)?)
    }

    /// Frees the strings of the results of `rbd_trash_list`.
    fn rbd_trash_list_cleanup(entries: Out<TrashInfo>, count: usize) {
        lists::free(entries, count)
    }

    /// Removes the images whose protection ended by `expired_before`, or by now if that is 0. A `threshold` other than
    /// -1 returns -EOPNOTSUPP.
    fn rbd_trash_purge(io: Io, expired_before: time_t, threshold: f32) -> c_int {
        purge(io, expired_before, threshold, Reporter::SILENT)
    }

    /// `rbd_trash_purge` with progress.
    fn rbd_trash_purge_with_progress(
        io: Io,
        expired_before: time_t,
        threshold: f32,
        callback: ProgressCallback,
        argument: Opaque,
    ) -> c_int {
        purge(io, expired_before, threshold, Reporter(callback, argument))
    }

    /// Removes an image from the trash. Without `force`, returns -EPERM while the image is protected.
    fn rbd_trash_remove(io: Io, id: Text, force: bool) -> c_int {
        remove(io, id, force, Reporter::SILENT)
    }

    /// `rbd_trash_remove` with progress.
    fn rbd_trash_remove_with_progress(
        io: Io,
        id: Text,
        force: bool,
        callback: ProgressCallback,
        argument: Opaque,
    ) -> c_int {
        remove(io, id, force, Reporter(callback, argument))
    }

    /// Restores an image under `name`, or under its last name if that is NULL or empty.
    fn rbd_trash_restore(io: Io, id: Text, name: Text) -> c_int {
        let (id, name) = (id.text()?, name.optional_text()?.filter(|name| !name.is_empty()));
        io.with_images(async |images| images.trash_restore(id, name).await).map(|()| 0)
    }
);
