//! Functions for features that ika lacks. They exist so that programs which import them can be loaded.

use std::ffi::c_int;

use libc::time_t;

use super::{cluster::Rados, ioctx::Io, listing::List, snapshots::SnapId};
use crate::{
    errno::Errno,
    pointers::{Buffer, Out, Text},
};

export!(
    /// Not supported: returns -EOPNOTSUPP.
    fn rados_ping_monitor(_cluster: Rados, _monitor: Text, _output: Out<Buffer>, _length: Out<usize>) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Not supported: returns -EOPNOTSUPP.
    fn rados_service_register(_cluster: Rados, _service: Text, _daemon: Text, _metadata: Text) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Not supported: returns -EOPNOTSUPP.
    fn rados_service_update_status(_cluster: Rados, _status: Text) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Not supported: returns -EOPNOTSUPP.
    fn rados_ioctx_pool_set_auid(_io: Io, _auid: u64) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Not supported: returns -EOPNOTSUPP.
    fn rados_ioctx_pool_get_auid(_io: Io, _auid: Out<u64>) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Not supported: returns -EOPNOTSUPP.
    fn rados_ioctx_snap_get_stamp(_io: Io, _id: SnapId, _time: Out<time_t>) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Not supported: returns -EOPNOTSUPP.
    fn rados_cache_pin(_io: Io, _object: Text) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Not supported: returns -EOPNOTSUPP.
    fn rados_cache_unpin(_io: Io, _object: Text) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Not supported: returns -EOPNOTSUPP.
    fn rados_objects_list_open(_io: Io, _list: Out<List>) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Not supported: returns -EOPNOTSUPP.
    fn rados_objects_list_next(_list: List, _name: Out<Text>, _key: Out<Text>) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Does nothing, because `rados_objects_list_open` never returns a listing.
    fn rados_objects_list_close(_list: List) {
        Ok(())
    }

    /// Returns 0, because `rados_objects_list_open` never returns a listing.
    fn rados_objects_list_get_pg_hash_position(_list: List) -> u32 {
        Err(Errno::UNSUPPORTED)
    }

    /// Returns 0, because `rados_objects_list_open` never returns a listing.
    fn rados_objects_list_seek(_list: List, _hash: u32) -> u32 {
        Err(Errno::UNSUPPORTED)
    }
);
