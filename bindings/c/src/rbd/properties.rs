//! The size and the other properties of an open image.

use std::ffi::c_int;

use block::ImageInfo;
use client::ceph::{feature_flags, feature_names};
use libc::timespec;

use super::{
    lists::{self, Record, fill_string},
    open::Rbd,
    progress::{ProgressCallback, Reporter},
    relatives::pool_id,
};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Opaque, Out},
};

/// `rbd_image_info_t`.
#[repr(C)]
struct ImageStat {
    size: u64,
    obj_size: u64,
    num_objs: u64,
    order: c_int,
    block_name_prefix: [u8; 24],
    parent_pool: i64,
    parent_name: [u8; 96],
}

/// `rbd_group_info_t`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct GroupInfo {
    name: Buffer,
    pool: i64,
}

impl Record for GroupInfo {
    fn strings(self) -> impl IntoIterator<Item = Buffer> {
        [self.name]
    }
}

pub(super) fn info(image: Rbd) -> Result<ImageInfo> {
    image.run(async |image| image.selected().info().await)
}

pub(super) fn timespec_of(milliseconds: u64) -> timespec {
    timespec { tv_sec: (milliseconds / 1000).cast_signed(), tv_nsec: (milliseconds % 1000 * 1_000_000).cast_signed() }
}

fn resize(image: Rbd, size: u64, allow_shrink: bool, reporter: Reporter) -> Result<c_int> {
    image.work(reporter, async |image, progress| image.resize(size, allow_shrink, progress).await)
}

fn sparsify(image: Rbd, sparse_size: usize, reporter: Reporter) -> Result<c_int> {
    image.work(reporter, async |image, progress| image.sparsify(sparse_size as u64, progress).await)
}

export!(
    /// Describes the selected image or snapshot. The prefix is cut off to fit; `rbd_get_block_name_prefix` has all of it.
    fn rbd_stat(image: Rbd, stat: Out<ImageStat>, _size: usize) -> c_int {
        let (info, mut block_name_prefix) = (info(image)?, [0; 24]);
        block_name_prefix[..23].iter_mut().zip(info.block_name_prefix.bytes()).for_each(|(slot, byte)| *slot = byte);
        stat.store(ImageStat {
            size: info.size,
            obj_size: info.object_size,
            num_objs: info.objects,
            order: info.order.into(),
            block_name_prefix,
            parent_pool: -1,
            parent_name: [0; 96],
        })
    }

    /// Gets the size of the selected image or snapshot, without a request to the cluster.
    fn rbd_get_size(image: Rbd, size: Out<u64>) -> c_int {
        size.store(image.get()?.selected().size())
    }

    /// Grows or shrinks the image.
    fn rbd_resize(image: Rbd, size: u64) -> c_int {
        resize(image, size, true, Reporter::SILENT)
    }

    /// `rbd_resize` with progress. Without `allow_shrink`, a smaller size returns -EINVAL.
    fn rbd_resize2(image: Rbd, size: u64, allow_shrink: bool, callback: ProgressCallback, argument: Opaque) -> c_int {
        resize(image, size, allow_shrink, Reporter(callback, argument))
    }

    /// `rbd_resize` with progress.
    fn rbd_resize_with_progress(image: Rbd, size: u64, callback: ProgressCallback, argument: Opaque) -> c_int {
        resize(image, size, true, Reporter(callback, argument))
    }

    /// Frees aligned runs of `sparse_size` zeroes: a power of two from 4096 to the object size.
    fn rbd_sparsify(image: Rbd, sparse_size: usize) -> c_int {
        sparsify(image, sparse_size, Reporter::SILENT)
    }

    /// `rbd_sparsify` with progress.
    fn rbd_sparsify_with_progress(
        image: Rbd,
        sparse_size: usize,
        callback: ProgressCallback,
        argument: Opaque,
    ) -> c_int {
        sparsify(image, sparse_size, Reporter(callback, argument))
    }

    /// Sets `old` to 0.
    fn rbd_get_old_format(image: Rbd, old: Out<u8>) -> c_int {
        image.get().and_then(|_| old.store(0))
    }

    /// Gets the `RBD_FEATURE_*` flags, without a request to the cluster.
    fn rbd_get_features(image: Rbd, features: Out<u64>) -> c_int {
        features.store(feature_flags(image.get()?.live.features())?)
    }

    /// Enables or disables features. Without `RBD_FEATURE_EXCLUSIVE_LOCK`, several clients write at once.
    fn rbd_update_features(image: Rbd, features: u64, enabled: u8) -> c_int {
        if features == 0 {
            return Err(Errno::INVALID);
        }
        image.change(async |image| image.live.update_features(&feature_names(features)?, enabled != 0).await)
    }

    /// Sets `flags` to 0: an object map never becomes invalid.
    fn rbd_get_flags(image: Rbd, flags: Out<u64>) -> c_int {
        image.get().and_then(|_| flags.store(0))
    }

    /// Gets the object size.
    fn rbd_get_stripe_unit(image: Rbd, unit: Out<u64>) -> c_int {
        unit.store(image.get()?.live.object_size())
    }

    /// Sets `count` to 1.
    fn rbd_get_stripe_count(image: Rbd, count: Out<u64>) -> c_int {
        image.get().and_then(|_| count.store(1))
    }

    /// Gets the time of the image's creation.
    fn rbd_get_create_timestamp(image: Rbd, time: Out<timespec>) -> c_int {
        time.store(timespec_of(info(image)?.created_ms))
    }

    /// Gets the time at which a client last took the lock in order to change the image.
    fn rbd_get_modify_timestamp(image: Rbd, time: Out<timespec>) -> c_int {
        time.store(timespec_of(info(image)?.modified_ms))
    }

    /// Copies the name under which the image was opened. `size` is the buffer's size on entry, and the name's size with
    /// its NUL byte on return.
    fn rbd_get_name(image: Rbd, name: Buffer, size: Out<usize>) -> c_int {
        fill_string(name, size, &image.get()?.live.spec().image)
    }

    /// Copies the image's ID.
    fn rbd_get_id(image: Rbd, id: Buffer, size: usize) -> c_int {
        id.fill_padded(size, image.get()?.live.id())
    }

    /// Copies the prefix of the names of the data objects.
    fn rbd_get_block_name_prefix(image: Rbd, prefix: Buffer, size: usize) -> c_int {
        prefix.fill_padded(size, info(image)?.block_name_prefix)
    }

    /// Returns the ID of the pool that holds the data objects.
    fn rbd_get_data_pool_id(image: Rbd) -> i64 {
        match info(image)?.data_pool {
            Some(name) => pool_id(&image.get()?.connection, &name),
            None => fit(image.get()?.live.header_object().pool().id().0),
        }
    }

    /// Gets the image's group. If it has none, the name is empty and the pool is -1.
    fn rbd_get_group(image: Rbd, group: Out<GroupInfo>, size: usize) -> c_int {
        // Programs call the cleanup function after a failure too.
        lists::sized(group, size)?.store(GroupInfo::default())?;
        let (out, group) = (group, image.run(async |image| image.live.group().await)?);
        let (name, pool) = group.as_ref().map_or(("", -1), |group| (group.name(), group.pool().id().0.cast_signed()));
        out.store(GroupInfo { name: Buffer::duplicate(name), pool })
    }

    /// Frees the string of the result of `rbd_get_group`.
    fn rbd_group_info_cleanup(group: Out<GroupInfo>, _size: usize) -> c_int {
        lists::free(group, 1).map(|()| 0)
    }
);
