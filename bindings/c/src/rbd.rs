//! The functions that fio imports from `librbd.so.1`. Block images are not supported: every call fails.
//!
//! fio links both libraries, and Ceph's `librbd.so.1` needs the C++ symbols of Ceph's `librados.so.2`. Without these
//! functions, fio could not be loaded at all.

use std::ffi::c_int;

use crate::{errno::Errno, export::explain, pointers::Handle};

/// The functions ignore their arguments. In the C calling convention the caller removes those, so none is declared.
macro_rules! unsupported {
    ($output:ty: $($name:ident),*) => {$(
        #[unsafe(no_mangle)]
        extern "C" fn $name() -> $output {
            crate::export::guard(|| {
                explain(concat!(stringify!($name), ": librbd is not supported"));
                Err(Errno::UNSUPPORTED)
            })
        }
    )*};
}

unsupported!(c_int: rbd_open, rbd_close, rbd_stat, rbd_flush, rbd_invalidate_cache);
unsupported!(c_int: rbd_aio_create_completion, rbd_aio_read, rbd_aio_write, rbd_aio_discard, rbd_aio_flush);
unsupported!(c_int: rbd_poll_io_events, rbd_set_image_notification);
unsupported!(isize: rbd_aio_get_return_value);
unsupported!(Handle<()>: rbd_aio_get_arg);
unsupported!((): rbd_aio_release);
