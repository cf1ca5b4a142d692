//! Pools for images: initialization, namespaces and statistics.

use std::{ffi::c_int, sync::Mutex};

use block::{Images, OpenOptions};
use client::{ErrorCode, ErrorKind};

use super::lists::fill_names;
use crate::{
    callbacks::lock,
    errno::{Errno, Result, fit},
    pointers::{Buffer, Handle, Out, Text},
    rados::ioctx::Io,
};

/// `rbd_pool_stats_t`: where to store each `RBD_POOL_STAT_OPTION_*`.
type PoolStats = Handle<Mutex<[Out<u64>; 8]>>;

/// Runs a call on the pool's default namespace, whichever one the context has selected.
pub(super) fn in_pool<T>(io: Io, call: impl AsyncFnOnce(Images) -> client::Result<T>) -> Result<T> {
    let io = io.get()?;
    let pool = io.pool_name()?;
    io.connection.run(async { call(io.connection.images(&pool, "").await?).await })
}

fn namespaces(io: Io) -> Result<Vec<String>> {
    in_pool(io, async |images| images.namespace_list().await)
}

/// The number of images, their size, their size at the largest snapshot, and the number of snapshots.
async fn totals(images: &Images, ids: impl Iterator<Item = String>) -> client::Result<[u64; 4]> {
    let mut totals = [0u64; 4];
    for id in ids {
        let image = match images.open_by_id(&id, &OpenOptions::read_only()).await {
            // The image is being removed or created.
            Err(error) if error.kind == ErrorKind::NotFound || error.code() == Some(ErrorCode::Busy) => continue,
            image => image?,
        };
        let snapshots = image.snapshots().await;
        image.close().await?;
        let (snapshots, size) = (snapshots?, image.size());
        let largest = snapshots.iter().map(|snapshot| snapshot.size).fold(size, u64::max);
        for (total, own) in totals.iter_mut().zip([1, size, largest, snapshots.len() as u64]) {
            *total = total.saturating_add(own);
        }
    }
    Ok(totals)
}

export!(
    /// Tags the pool for images. Without `force`, returns -EPERM if the pool has another application.
    fn rbd_pool_init(io: Io, force: bool) -> c_int {
        io.enable_application("rbd", force)?;
        in_pool(io, async |images| images.init_forced().await).map(|()| 0)
    }

    /// Creates a namespace for images.
    fn rbd_namespace_create(io: Io, name: Text) -> c_int {
        let name = name.text()?;
        in_pool(io, async |images| images.namespace_create(name).await).map(|()| 0)
    }

    /// Removes a namespace. Returns -EBUSY while it has images.
    fn rbd_namespace_remove(io: Io, name: Text) -> c_int {
        let name = name.text()?;
        match in_pool(io, async |images| images.namespace_remove(name).await) {
            Err(Errno(libc::ENOTEMPTY)) => Err(Errno(libc::EBUSY)),
            outcome => outcome.map(|()| 0),
        }
    }

    /// Lists the namespaces in the form of `rbd_list`.
    fn rbd_namespace_list(io: Io, names: Buffer, size: Out<usize>) -> c_int {
        fill_names(names, size, namespaces(io)?)
    }

    /// Reports whether a namespace exists.
    fn rbd_namespace_exists(io: Io, name: Text, exists: Out<bool>) -> c_int {
        let name = name.text()?;
        exists.store(namespaces(io)?.iter().any(|known| known == name))
    }

    /// Creates an empty request for statistics.
    fn rbd_pool_stats_create(stats: Out<PoolStats>) {
        stats.required().map(|stats| stats.set(Handle::new(Mutex::default())))
    }

    /// Releases the request.
    fn rbd_pool_stats_destroy(stats: PoolStats) {
        stats.release().map(drop)
    }

    /// Makes `rbd_pool_stats_get` store one `RBD_POOL_STAT_OPTION_*` in `value`.
    fn rbd_pool_stats_option_add_uint64(stats: PoolStats, option: c_int, value: Out<u64>) -> c_int {
        *lock(&*stats.get()?).get_mut(fit::<usize>(option)?).ok_or(Errno::NOT_FOUND)? = value.required()?;
        Ok(0)
    }

    /// Computes the requested statistics. The call opens every image of the namespace.
    fn rbd_pool_stats_get(io: Io, stats: PoolStats) -> c_int {
        let outputs = *lock(&*stats.get()?);
        let values = io.with_images(async |images| {
            let listed = totals(&images, images.list().await?.into_iter().map(|entry| entry.id)).await?;
            let trashed = totals(&images, images.trash_list().await?.into_iter().map(|entry| entry.id)).await?;
            Ok([listed, trashed].concat())
        })?;
        outputs.into_iter().zip(values).for_each(|(output, value)| output.set(value));
        Ok(0)
    }
);
