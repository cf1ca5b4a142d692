//! Functions for features of CephFS that ika lacks. They exist because programs import them.

use std::ffi::{c_int, c_uint};

use super::{low_level::Fh, mount::CephMount};
use crate::{
    errno::Errno,
    pointers::{Array, Buffer, Input, Opaque, Out, Text},
};

type DelegationCallback = Opaque;

export!(
    /// Returns -EOPNOTSUPP. `ika fs` has the administrative commands.
    fn ceph_mds_command(
        _mount: CephMount,
        _server: Text,
        _command: Array<Text>,
        _count: usize,
        _input: Input,
        _input_size: usize,
        output: Out<Buffer>,
        output_size: Out<usize>,
        status: Out<Buffer>,
        status_size: Out<usize>,
    ) -> c_int {
        output.set_allocated(output_size, b"")?;
        status.set_allocated(status_size, b"")?;
        Err(Errno::UNSUPPORTED)
    }

    /// Returns -EOPNOTSUPP. Clients are blocklisted by id, not by address.
    fn ceph_getaddrs(_mount: CephMount, _addresses: Out<Buffer>) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Returns -EOPNOTSUPP. Leases do not correspond to Ceph's capability bits.
    fn ceph_debug_get_fd_caps(_mount: CephMount, _file: c_int) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Returns -EOPNOTSUPP.
    fn ceph_debug_get_file_caps(_mount: CephMount, _path: Text) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Returns -EOPNOTSUPP. I/O is always coherent.
    fn ceph_lazyio(_mount: CephMount, _file: c_int, _enable: c_int) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Returns -EOPNOTSUPP.
    fn ceph_lazyio_propagate(_mount: CephMount, _file: c_int, _offset: i64, _count: usize) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Returns -EOPNOTSUPP.
    fn ceph_lazyio_synchronize(_mount: CephMount, _file: c_int, _offset: i64, _count: usize) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Returns -EOPNOTSUPP.
    fn ceph_ll_delegation(
        _mount: CephMount,
        _file: Fh,
        _kind: c_uint,
        _recall: DelegationCallback,
        _data: Opaque,
    ) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Returns -EOPNOTSUPP, after which nfs-ganesha grants no delegations.
    fn ceph_set_deleg_timeout(_mount: CephMount, _seconds: u32) -> c_int {
        Err(Errno::UNSUPPORTED)
    }

    /// Returns 0 in place of EOPNOTSUPP: no delegation may be held for any time.
    fn ceph_get_cap_return_timeout(_mount: CephMount) -> u32 {
        Err(Errno::UNSUPPORTED)
    }
);

// Their arguments have types that only these features use, so our header does not declare them.
stubs! { UNDECLARED, c_int, -libc::EOPNOTSUPP;
    ceph_close_snapdiff, ceph_mds_command2, ceph_open_snapdiff, ceph_readdir_snapdiff
}

#[test]
fn the_manual_lists_every_undeclared_function() {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/using/libcephfs.md");
    let manual = std::fs::read_to_string(path).unwrap();
    for name in UNDECLARED {
        assert!(manual.contains(&format!("`{name}`")), "{name} is missing");
    }
}
