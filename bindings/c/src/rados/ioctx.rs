//! The I/O context: a pool, with the namespace, locator key and snapshots that its calls use.

use std::{
    ffi::{c_int, c_uint},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use client::{Object, Pool};
use replies::{pg::PgList, pool::Df};

use super::{
    cluster::{Client, Context, Rados},
    pools,
};
use crate::{
    callbacks::lock,
    completion::{Attachment, Completion, Outcome},
    connection::Connection,
    errno::{Errno, Result, fit},
    executor::{Admission, unique_number},
    pointers::{Buffer, Handle, Out, Text},
    uses::Uses,
};

/// `rados_ioctx_t`.
pub(crate) type Io = Handle<IoContext>;

/// `LIBRADOS_ALL_NSPACES`.
const ALL_NAMESPACES: &[u8] = b"\x01";

#[derive(Clone)]
pub(super) struct View {
    pub pool: Pool,
    namespace: Arc<[u8]>,
    /// The newest snapshot in the context for writes.
    pub write_sequence: u64,
}

impl View {
    /// The namespace to list, or `None` for all.
    pub fn listed_namespace(&self) -> Option<Vec<u8>> {
        (*self.namespace != *ALL_NAMESPACES).then(|| self.namespace.to_vec())
    }

    pub fn object(&self, name: Text) -> Result<Object> {
        if *self.namespace == *ALL_NAMESPACES {
            return Err(Errno::INVALID);
        }
        Ok(self.pool.object(name.bytes()?))
    }
}

pub(crate) struct IoContext {
    pub client: Arc<Client>,
    pub connection: Arc<Connection>,
    /// Identifies the context's writes to a flush.
    pub number: u64,
    /// The asynchronous writes, until their callbacks have returned.
    pub writes: Uses,
    pub last_version: AtomicU64,
    pub full_try: AtomicBool,
    view: Mutex<View>,
}

impl IoContext {
    fn create(cluster: Rados, name: &str, out: Out<Io>) -> Result<c_int> {
        let (client, connection) = (cluster.get()?, cluster.connection()?);
        let pool = connection.request(connection.cluster.pool(name))?;
        let view = Mutex::new(View { pool, namespace: Arc::default(), write_sequence: 0 });
        let (number, last_version, full_try) = (unique_number(), 0.into(), false.into());
        let writes = Uses::default();
        out.required()?.set(Handle::new(Self { client, connection, number, writes, last_version, full_try, view }));
        Ok(0)
    }

    /// Starts an asynchronous call, whose callbacks may use the context even if the program has destroyed it.
    pub fn start(
        self: &Arc<Self>,
        completion: Arc<Completion>,
        admission: Admission,
        call: impl Future<Output = Outcome> + Send + 'static,
    ) -> Result<c_int> {
        let attachment = Attachment::new(self, admission.writer.map(|_| self.writes.begin()));
        self.connection.start(Some((completion, attachment)), admission, call)
    }

    pub(super) fn view(&self) -> View {
        lock(&self.view).clone()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut View)) {
        change(&mut lock(&self.view));
    }

    pub fn pool(&self) -> Pool {
        self.view().pool
    }

    /// The selected namespace, which must be one namespace with a UTF-8 name.
    pub fn namespace(&self) -> Result<String> {
        self.view().listed_namespace().and_then(|name| String::from_utf8(name).ok()).ok_or(Errno::INVALID)
    }

    /// The pool's current name.
    pub fn pool_name(&self) -> Result<String> {
        pools::name_of(&self.connection, fit(self.pool().id().0)?)
    }
}

/// `struct rados_pool_stat_t`.
#[repr(C)]
#[derive(Default)]
pub(crate) struct PoolStat {
    num_bytes: u64,
    num_kb: u64,
    num_objects: u64,
    num_object_clones: u64,
    num_object_copies: u64,
    num_objects_missing_on_primary: u64,
    num_objects_unfound: u64,
    num_objects_degraded: u64,
    num_rd: u64,
    num_rd_kb: u64,
    num_wr: u64,
    num_wr_kb: u64,
    num_user_bytes: u64,
    compressed_bytes_orig: u64,
    compressed_bytes: u64,
    compressed_bytes_alloc: u64,
}

fn pool_stat(io: &IoContext) -> Result<PoolStat> {
    let id = io.pool().id();
    let size = io.connection.find(|map| Some(map.map().pools.get(&id)?.size))?;
    let usage: Df = io.connection.query("df", &[])?;
    let totals = usage.pools.into_iter().find(|pool| pool.id == id.0).ok_or(Errno::NOT_FOUND)?.stats;
    let pgs: PgList = io.connection.query("pg ls-by-pool", &[("poolstr", &io.pool_name()?)])?;
    let sums = || pgs.pg_stats.iter().filter_map(|pg| pg.stat_sum.as_ref());
    Ok(PoolStat {
        num_bytes: totals.bytes_used,
        num_kb: totals.bytes_used.div_ceil(1024),
        num_objects: totals.objects,
        num_object_copies: totals.objects * u64::from(size),
        num_objects_unfound: sums().filter_map(|sums| sums.num_objects_unfound).sum(),
        num_objects_degraded: sums().filter_map(|sums| sums.num_objects_degraded).sum(),
        num_user_bytes: totals.stored,
        ..PoolStat::default()
    })
}

/// Programs tell the two kinds of pool apart by a non-zero alignment. An erasure-coded pool accepts any offset.
fn alignment(io: Io) -> Result<u64> {
    let io = io.get()?;
    let layout = io.connection.find(|map| Some(map.map().pools.get(&io.pool().id())?.erasure()))?;
    Ok(layout.is_some().into())
}

fn set_full_try(io: Io, full_try: bool) -> Result<()> {
    io.get().map(|io| io.full_try.store(full_try, Ordering::Relaxed))
}

export!(
    /// Opens a pool by name.
    fn rados_ioctx_create(cluster: Rados, pool_name: Text, io: Out<Io>) -> c_int {
        IoContext::create(cluster, pool_name.text()?, io)
    }

    /// Opens a pool by ID.
    fn rados_ioctx_create2(cluster: Rados, pool_id: i64, io: Out<Io>) -> c_int {
        IoContext::create(cluster, &pools::name_of(&*cluster.connection()?, pool_id)?, io)
    }

    /// Releases the context. Calls in flight continue, and their callbacks may still use the context.
    fn rados_ioctx_destroy(io: Io) {
        io.release().map(drop)
    }

    /// Returns the cluster handle that the context was created from.
    fn rados_ioctx_get_cluster(io: Io) -> Rados {
        Ok(Handle::existing(&io.get()?.client))
    }

    /// Returns the configuration of the context's cluster handle.
    fn rados_ioctx_cct(io: Io) -> Context {
        Ok(Handle::existing(&io.get()?.client))
    }

    /// Returns the ID of the context's pool.
    fn rados_ioctx_get_id(io: Io) -> i64 {
        fit(io.get()?.pool().id().0)
    }

    /// Copies the name of the context's pool, and returns its length.
    fn rados_ioctx_get_pool_name(io: Io, buffer: Buffer, length: c_uint) -> c_int {
        fit(buffer.fill_text(fit(length)?, io.get()?.pool_name()?)?)
    }

    /// Returns the pool's usage as the manager last reported it.
    fn rados_ioctx_pool_stat(io: Io, result: Out<PoolStat>) -> c_int {
        result.required()?.set(pool_stat(&*io.get()?)?);
        Ok(0)
    }

    /// Places objects by `key` instead of by name. NULL removes the key.
    fn rados_ioctx_locator_set_key(io: Io, key: Text) {
        io.get().map(|io| io.update(|view| view.pool = view.pool.locator_key(key.bytes_or_empty())))
    }

    /// Selects a namespace. NULL is the default namespace. `LIBRADOS_ALL_NSPACES` is valid only for listing.
    fn rados_ioctx_set_namespace(io: Io, name: Text) {
        let name = name.bytes_or_empty();
        io.get().map(|io| io.update(|view| (view.pool, view.namespace) = (view.pool.namespace(name), name.into())))
    }

    /// Copies the context's namespace, and returns its length.
    fn rados_ioctx_get_namespace(io: Io, buffer: Buffer, length: c_uint) -> c_int {
        fit(buffer.fill_text(fit(length)?, io.get()?.view().namespace)?)
    }

    /// Returns the version of the object that the context's last blocking call read or wrote.
    fn rados_get_last_version(io: Io) -> u64 {
        Ok(io.get()?.last_version.load(Ordering::Relaxed))
    }

    /// Makes writes fail with -ENOSPC or -EDQUOT instead of waiting for space.
    fn rados_set_pool_full_try(io: Io) {
        set_full_try(io, true)
    }

    /// Makes writes wait for space, which is the default.
    fn rados_unset_pool_full_try(io: Io) {
        set_full_try(io, false)
    }

    /// An older name of `rados_set_pool_full_try`.
    fn rados_set_osdmap_full_try(io: Io) {
        set_full_try(io, true)
    }

    /// An older name of `rados_unset_pool_full_try`.
    fn rados_unset_osdmap_full_try(io: Io) {
        set_full_try(io, false)
    }

    /// Sets `required` to 1 for an erasure-coded pool, and to 0 otherwise.
    fn rados_ioctx_pool_requires_alignment2(io: Io, required: Out<c_int>) -> c_int {
        required.store((alignment(io)? > 0).into())
    }

    /// Gets 1 for an erasure-coded pool, which accepts writes at any offset, and 0 for a replicated pool.
    fn rados_ioctx_pool_required_alignment2(io: Io, bytes: Out<u64>) -> c_int {
        bytes.store(alignment(io)?)
    }

    /// An older form of `rados_ioctx_pool_requires_alignment2`, which returns the result.
    fn rados_ioctx_pool_requires_alignment(io: Io) -> c_int {
        Ok((alignment(io)? > 0).into())
    }

    /// An older form of `rados_ioctx_pool_required_alignment2`, which returns the result.
    fn rados_ioctx_pool_required_alignment(io: Io) -> u64 {
        alignment(io)
    }
);
