//! Groups of images and their snapshots.

use std::ffi::c_int;

use block::{Group, GroupSnapshot};
use client::ErrorKind;

use super::{
    lists::{self, Record, fill_names, keeping_size, sized},
    progress::{ProgressCallback, Reporter},
    relatives::pool_id,
};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Opaque, Out, Text},
    rados::ioctx::Io,
};

/// `rbd_group_image_info_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct GroupImage {
    name: Buffer,
    pool: i64,
    state: c_int,
}

impl Record for GroupImage {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.name]
    }
}

/// `rbd_group_snap_info_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct ListedGroupSnapshot {
    name: Buffer,
    state: c_int,
}

impl Record for ListedGroupSnapshot {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.name]
    }
}

fn run<T>(io: Io, group: Text, call: impl AsyncFnOnce(Group) -> client::Result<T>) -> Result<T> {
    io.get()?.connection.run(call(io.images()?.group(group.text()?)?))
}

/// Runs a change that takes one name.
fn change(
    io: Io,
    group: Text,
    name: Text,
    call: impl AsyncFnOnce(&Group, &str) -> client::Result<()>,
) -> Result<c_int> {
    let name = name.text()?;
    run(io, group, async |group| call(&group, name).await).map(|()| 0)
}

fn roll_back(io: Io, group: Text, name: Text, reporter: Reporter) -> Result<c_int> {
    let (group, name) = (group.text()?, name.text()?);
    io.work(reporter, async |images, progress| images.group(group)?.snapshot_rollback(name, progress).await).map(|()| 0)
}

export!(
    /// Creates an empty group.
    fn rbd_group_create(io: Io, name: Text) -> c_int {
        run(io, name, async |group| group.create().await).map(|()| 0)
    }

    /// Removes a group and its snapshots. The images stay. Succeeds if the group does not exist.
    fn rbd_group_remove(io: Io, name: Text) -> c_int {
        let name = name.text()?;
        io.with_images(async |images| match images.group(name)?.remove().await {
            // A missing pool or member has this error too, so the list of groups decides.
            Err(error) if error.kind == ErrorKind::NotFound => {
                if images.groups().await?.iter().any(|group| group == name) { Err(error) } else { Ok(0) }
            }
            outcome => outcome.map(|()| 0),
        })
    }

    /// Lists the groups in the form of `rbd_list`.
    fn rbd_group_list(io: Io, names: Buffer, size: Out<usize>) -> c_int {
        keeping_size(size, || fill_names(names, size, io.with_images(async |images| images.groups().await)?))
    }

    /// Renames a group.
    fn rbd_group_rename(io: Io, from: Text, to: Text) -> c_int {
        change(io, from, to, Group::rename)
    }

    /// Adds an image to a group. Returns -EEXIST if the image has a group.
    fn rbd_group_image_add(io: Io, group: Text, image_io: Io, image: Text) -> c_int {
        let images = image_io.images()?;
        change(io, group, image, async |group, name| group.add_image(&images, &images.id_of(name).await?).await)
    }

    /// Takes an image out of a group.
    fn rbd_group_image_remove(io: Io, group: Text, image_io: Io, image: Text) -> c_int {
        let images = image_io.images()?;
        change(io, group, image, async |group, name| group.remove_image(&images, &images.id_of(name).await?).await)
    }

    /// Takes an image, which may be in the trash, out of a group.
    fn rbd_group_image_remove_by_id(io: Io, group: Text, image_io: Io, id: Text) -> c_int {
        let images = image_io.images()?;
        change(io, group, id, async |group, id| group.remove_image(&images, id).await)
    }

    /// Lists the images of a group, and returns their number. `size` is that of one element.
    fn rbd_group_image_list(io: Io, group: Text, images: Out<GroupImage>, size: usize, count: Out<usize>) -> c_int {
        let list = || {
            let specs = run(io, group, async |group| group.images().await)?.into_iter();
            specs.map(|spec| Ok((spec.image, pool_id(&io.get()?.connection, &spec.pool)?))).collect()
        };
        let record = |(name, pool): &(String, i64)| GroupImage { name: Buffer::duplicate(name), pool: *pool, state: 0 };
        lists::fill(sized(images, size)?, count, list, record).and_then(fit)
    }

    /// Frees the strings of the results of `rbd_group_image_list`.
    fn rbd_group_image_list_cleanup(images: Out<GroupImage>, size: usize, count: usize) -> c_int {
        lists::free(sized(images, size)?, count).map(|()| 0)
    }

    /// Takes a snapshot of all images of a group at one instant.
    fn rbd_group_snap_create(io: Io, group: Text, name: Text) -> c_int {
        change(io, group, name, Group::snapshot_create)
    }

    /// `rbd_group_snap_create` with the flags of `rbd_snap_create2`.
    fn rbd_group_snap_create2(io: Io, group: Text, name: Text, flags: u32) -> c_int {
        if flags > 2 { Err(Errno::INVALID) } else { change(io, group, name, Group::snapshot_create) }
    }

    /// Removes a group's snapshot.
    fn rbd_group_snap_remove(io: Io, group: Text, name: Text) -> c_int {
        change(io, group, name, Group::snapshot_remove)
    }

    /// Renames a group's snapshot.
    fn rbd_group_snap_rename(io: Io, group: Text, from: Text, to: Text) -> c_int {
        let to = to.text()?;
        change(io, group, from, async |group, from| group.snapshot_rename(from, to).await)
    }

    /// Lists the snapshots of a group, and returns their number. `size` is that of one element.
    fn rbd_group_snap_list(
        io: Io,
        group: Text,
        snapshots: Out<ListedGroupSnapshot>,
        size: usize,
        count: Out<usize>,
    ) -> c_int {
        let record = |snapshot: &GroupSnapshot| ListedGroupSnapshot {
            name: Buffer::duplicate(&snapshot.name),
            state: snapshot.complete.into(),
        };
        lists::fill(sized(snapshots, size)?, count, || run(io, group, async |group| group.snapshots().await), record)
            .and_then(fit)
    }

    /// Frees the strings of the results of `rbd_group_snap_list`.
    fn rbd_group_snap_list_cleanup(snapshots: Out<ListedGroupSnapshot>, size: usize, count: usize) -> c_int {
        lists::free(sized(snapshots, size)?, count).map(|()| 0)
    }

    /// Rolls all images of a group back. Returns -EBUSY while one of them is open.
    fn rbd_group_snap_rollback(io: Io, group: Text, name: Text) -> c_int {
        roll_back(io, group, name, Reporter::SILENT)
    }

    /// `rbd_group_snap_rollback` with progress, which counts images.
    fn rbd_group_snap_rollback_with_progress(
        io: Io,
        group: Text,
        name: Text,
        callback: ProgressCallback,
        argument: Opaque,
    ) -> c_int {
        roll_back(io, group, name, Reporter(callback, argument))
    }
);
