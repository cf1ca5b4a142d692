//! Pool snapshots and self-managed snapshots.

use std::{ffi::c_int, sync::Arc};

use client::{SnapshotContext, SnapshotId, SubOp};
use libc::time_t;
use replies::pool::PoolSnapshot;

use super::{aio::Aio, ioctx::Io};
use crate::{
    errno::{Errno, Result, fit},
    executor::Admission,
    pointers::{Buffer, Out, Text},
};

/// `rados_snap_t`.
pub(crate) type SnapId = u64;

fn list(io: Io) -> Result<Vec<client::Snapshot>> {
    let io = io.get()?;
    io.connection.request(io.pool().snapshots().list())
}

fn lookup(io: Io, name: Text) -> Result<SnapshotId> {
    let io = io.get()?;
    Ok(io.connection.request(io.pool().snapshots().find(name.text()?))?.id)
}

/// Starts a request to the monitors. The C functions return nothing, so a failure to start goes to the completion.
fn start<F>(io: Io, completion: Aio, request: impl FnOnce(client::Pool) -> F) -> Result<()>
where
    F: Future<Output = client::Result<()>> + Send + 'static,
{
    let (io, completion) = (io.get()?, completion.get()?);
    let (connection, request) = (Arc::clone(&io.connection), request(io.pool()));
    let started = io.start(Arc::clone(&completion), Admission::default(), async move {
        connection.monitor_request(request).await.map(|()| 0).map_err(|error| Errno::from_monitor(&error)).into()
    });
    if started == Err(Errno::SHUTDOWN) {
        completion.complete(started.into(), &io.connection.executor.callbacks);
    }
    Ok(())
}

export!(
    /// Creates a named snapshot of the whole pool.
    fn rados_ioctx_snap_create(io: Io, name: Text) -> c_int {
        let io = io.get()?;
        io.connection.request(io.pool().snapshots().create(name.text()?)).map(|_| 0)
    }

    /// Removes a named snapshot.
    fn rados_ioctx_snap_remove(io: Io, name: Text) -> c_int {
        let io = io.get()?;
        io.connection.request(io.pool().snapshots().remove(name.text()?)).map(|()| 0)
    }

    /// Rolls an object back to a named snapshot.
    fn rados_ioctx_snap_rollback(io: Io, object: Text, name: Text) -> c_int {
        io.run(object, SubOp::Rollback(lookup(io, name)?))
    }

    /// An older name of `rados_ioctx_snap_rollback`.
    fn rados_rollback(io: Io, object: Text, name: Text) -> c_int {
        io.run(object, SubOp::Rollback(lookup(io, name)?))
    }

    /// Copies the IDs of the named snapshots, and returns their number. Returns -ERANGE if they do not fit.
    fn rados_ioctx_snap_list(io: Io, ids: Out<SnapId>, capacity: c_int) -> c_int {
        let all: Vec<SnapId> = list(io)?.iter().map(|snapshot| snapshot.id.0).collect();
        ids.fill(fit(capacity)?, &all)?;
        fit(all.len())
    }

    /// Returns the ID of a named snapshot.
    fn rados_ioctx_snap_lookup(io: Io, name: Text, id: Out<SnapId>) -> c_int {
        id.required()?.set(lookup(io, name)?.0);
        Ok(0)
    }

    /// Copies the name of a snapshot. Returns -ERANGE if it does not fit.
    fn rados_ioctx_snap_get_name(io: Io, id: SnapId, name: Buffer, length: c_int) -> c_int {
        let snapshot = list(io)?.into_iter().find(|snapshot| snapshot.id.0 == id).ok_or(Errno::NOT_FOUND)?;
        name.fill_padded(fit(length)?, snapshot.name)
    }

    /// Gets the time of a named snapshot's creation. Returns -ENODATA if the monitors did not record it then.
    fn rados_ioctx_snap_get_stamp(io: Io, id: SnapId, time: Out<time_t>) -> c_int {
        let io = io.get()?;
        let listed: Vec<PoolSnapshot> = io.connection.query("osd pool lssnap", &[("pool", &io.pool_name()?)])?;
        let created_ms = listed.iter().find(|snapshot| snapshot.snapid == id).ok_or(Errno::NOT_FOUND)?.created_ms;
        time.store(fit(created_ms.ok_or(Errno(libc::ENODATA))? / 1000)?)
    }

    /// Makes the context read from a snapshot and refuse writes with -EROFS. `LIBRADOS_SNAP_HEAD` or 0 reverts that.
    fn rados_ioctx_snap_set_read(io: Io, id: SnapId) {
        let snapshot = if id == 0 { SnapshotId::HEAD } else { SnapshotId(id) };
        io.get().map(|io| io.update(|view| view.pool = view.pool.at(snapshot)))
    }

    /// Allocates the ID of a self-managed snapshot.
    fn rados_ioctx_selfmanaged_snap_create(io: Io, id: Out<SnapId>) -> c_int {
        let (io, id) = (io.get()?, id.required()?);
        id.set(io.connection.request(io.pool().self_managed_snapshots().create())?.0);
        Ok(0)
    }

    /// Starts `rados_ioctx_selfmanaged_snap_create`.
    fn rados_aio_ioctx_selfmanaged_snap_create(io: Io, id: Out<SnapId>, completion: Aio) {
        start(io, completion, |pool| async move {
            let id = id.required().map_err(|_| client::Error::invalid("the pointer for the snapshot ID is null"))?;
            pool.self_managed_snapshots().create().await.map(|created| id.set(created.0))
        })
    }

    /// Removes a self-managed snapshot.
    fn rados_ioctx_selfmanaged_snap_remove(io: Io, id: SnapId) -> c_int {
        let io = io.get()?;
        io.connection.request(io.pool().self_managed_snapshots().remove(SnapshotId(id))).map(|()| 0)
    }

    /// Starts `rados_ioctx_selfmanaged_snap_remove`.
    fn rados_aio_ioctx_selfmanaged_snap_remove(io: Io, id: SnapId, completion: Aio) {
        start(io, completion, |pool| async move { pool.self_managed_snapshots().remove(SnapshotId(id)).await })
    }

    /// Rolls an object back to a self-managed snapshot.
    fn rados_ioctx_selfmanaged_snap_rollback(io: Io, object: Text, id: SnapId) -> c_int {
        io.run(object, SubOp::Rollback(SnapshotId(id)))
    }

    /// Sets the self-managed snapshots that the context's writes preserve, newest first. `newest` is the highest ID
    /// that was ever in the list.
    fn rados_ioctx_selfmanaged_snap_set_write_ctx(io: Io, newest: SnapId, ids: Out<SnapId>, count: c_int) -> c_int {
        let ids = ids.slice(fit(count)?)?;
        if !ids.is_sorted_by(|newer, older| newer > older) {
            return Err(Errno::INVALID);
        }
        let context = SnapshotContext::new(SnapshotId(newest), ids.iter().copied().map(SnapshotId))?;
        io.get()?.update(|view| (view.pool, view.write_sequence) = (view.pool.with_snapshot_context(&context), newest));
        Ok(0)
    }
);
