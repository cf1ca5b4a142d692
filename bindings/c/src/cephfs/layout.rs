//! Where file data is stored. Every file is a sequence of 4 MiB objects in the data pool of its volume.

use std::ffi::c_int;

use client::mds::{FsMap, VolumeId};
use filesystem::{InodeId, OBJECT_BYTES};
use types::PoolId;

use super::{attributes::Target, mount::CephMount, session::Session, xattrs::give_sized};
use crate::{
    errno::{Errno, Result, fit},
    pointers::{Buffer, Out, Text},
};

/// An inode number holds the id of its subvolume above this many bits, or zero for the root volume.
const VOLUME_SHIFT: u32 = 40;

impl Session {
    fn volume_of(&self, id: InodeId) -> VolumeId {
        match id.ino >> VOLUME_SHIFT {
            0 => VolumeId(self.file_system_id),
            subvolume => VolumeId(subvolume),
        }
    }

    fn data_pool(&self, target: Target) -> Result<PoolId> {
        let volume = self.volume_of(target.inode(self)?);
        self.connection.find(|map| Some(FsMap::of(map).ok()?.volumes.get(&volume)?.data_pool))
    }

    fn replicas(&self, pool: PoolId) -> Result<c_int> {
        fit(self.connection.find(|map| Some(map.pools.get(&pool)?.size))?)
    }

    fn pool_name(&self, pool: PoolId, buffer: Buffer, size: usize) -> Result<c_int> {
        let name = self.connection.find(|map| Some(map.pools.get(&pool)?.name.clone()))?;
        if size > name.len() { fit(buffer.fill_text(size, name)?) } else { give_sized(buffer, size, name.as_bytes()) }
    }
}

export!(
    /// Returns the layout of an open file. Any of the pointers may be NULL.
    fn ceph_get_file_layout(
        mount: CephMount,
        file: c_int,
        stripe_unit: Out<c_int>,
        stripe_count: Out<c_int>,
        object_size: Out<c_int>,
        pool: Out<c_int>,
    ) -> c_int {
        pool.set(fit(mount.session()?.data_pool(Target::Descriptor(file))?.0)?);
        stripe_unit.set(fit(OBJECT_BYTES)?);
        stripe_count.set(1);
        object_size.set(fit(OBJECT_BYTES)?);
        Ok(0)
    }

    /// Copies the name of an open file's data pool, and returns its length. With a `size` of 0, only returns the length.
    fn ceph_get_file_pool_name(mount: CephMount, file: c_int, buffer: Buffer, size: usize) -> c_int {
        let session = mount.session()?;
        session.pool_name(session.data_pool(Target::Descriptor(file))?, buffer, size)
    }

    /// Copies the name of the file system's default data pool, and returns its length.
    fn ceph_get_default_data_pool_name(mount: CephMount, buffer: Buffer, size: usize) -> c_int {
        let session = mount.session()?;
        let fs_map = FsMap::of(&session.connection.cluster.map())?;
        session.pool_name(*fs_map.file_system(&session.name)?.data_pools.first().ok_or(Errno::IO)?, buffer, size)
    }

    /// Returns the number of replicas or shards of an open file's data.
    fn ceph_get_file_replication(mount: CephMount, file: c_int) -> c_int {
        let session = mount.session()?;
        session.replicas(session.data_pool(Target::Descriptor(file))?)
    }

    /// Returns the number of replicas or shards of a path's data.
    fn ceph_get_path_replication(mount: CephMount, path: Text) -> c_int {
        let session = mount.session()?;
        session.replicas(session.data_pool(Target::path(path))?)
    }

    /// Returns the id of a pool.
    fn ceph_get_pool_id(mount: CephMount, name: Text) -> c_int {
        let name = name.text()?;
        fit(mount.session()?.connection.find(|map| Some(map.pool_by_name(name)?.id.0))?)
    }

    /// Returns the number of replicas or shards of a pool.
    fn ceph_get_pool_replication(mount: CephMount, pool: c_int) -> c_int {
        mount.session()?.replicas(PoolId(fit(pool)?))
    }
);
