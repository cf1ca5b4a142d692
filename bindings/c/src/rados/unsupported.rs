//! Functions for features that ika lacks. They exist so that programs which import them can be loaded.

use std::ffi::c_int;

use super::{ioctx::Io, listing::List};
use crate::{
    errno::Errno,
    pointers::{Out, Text},
};

export!(
    /// Not supported: returns -EOPNOTSUPP.
    fn rados_ioctx_pool_set_auid(_io: Io, _auid: u64) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Not supported: returns -EOPNOTSUPP.
    fn rados_ioctx_pool_get_auid(_io: Io, _auid: Out<u64>) -> c_int {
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
