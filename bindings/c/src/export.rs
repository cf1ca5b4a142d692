//! The C boundary: declares exported functions, and turns errors and panics into return values.

use std::{
    ffi::c_int,
    io::Write,
    panic::{AssertUnwindSafe, catch_unwind},
};

use crate::{
    errno::{Errno, Result},
    pointers::{Handle, Pointer},
};

/// Exports functions that only return `$result`.
///
/// The functions ignore their arguments. In the C calling convention the caller removes those, so none is declared.
macro_rules! stubs {
    ($list:ident, $output:ty, $result:expr; $($name:ident),*) => {
        $(
            #[unsafe(no_mangle)]
            extern "C" fn $name() -> $output {
                $result
            }
        )*

        #[cfg(test)]
        const $list: &[&str] = &[$(stringify!($name)),*];
    };
}

/// Exports functions with the C calling convention. Each body evaluates to a `Result` of the declared return type.
/// The declarations and doc comments are also the source of the header file.
macro_rules! export {
    ($($(#[doc = $doc:literal])* fn $name:ident($($argument:ident: $type:ty),* $(,)?) $(-> $output:ty)? $body:block)*) => {
        $(
            $(#[doc = $doc])*
            #[unsafe(no_mangle)]
            #[allow(clippy::too_many_arguments, reason = "Ceph defines the signature")]
            unsafe extern "C" fn $name($($argument: $type),*) $(-> $output)? {
                $crate::export::guard(|| $body)
            }
        )*

        #[cfg(test)]
        pub(crate) const FUNCTIONS: &[$crate::header::Function] = &[$($crate::header::Function {
            doc: &[$($doc),*],
            name: stringify!($name),
            arguments: &[$((stringify!($argument), stringify!($type))),*],
            output: stringify!($($output)?),
        }),*];
    };
}

/// A C return type.
pub(crate) trait Return {
    /// The value that reports a failure.
    fn failed(errno: Errno) -> Self;
}

impl Return for c_int {
    fn failed(errno: Errno) -> Self {
        -errno.0
    }
}

impl Return for i64 {
    fn failed(errno: Errno) -> Self {
        (-errno.0).into()
    }
}

impl Return for isize {
    fn failed(errno: Errno) -> Self {
        -errno.0 as isize
    }
}

impl Return for u32 {
    fn failed(_: Errno) -> Self {
        0
    }
}

impl Return for u64 {
    fn failed(_: Errno) -> Self {
        0
    }
}

impl Return for () {
    fn failed(_: Errno) {}
}

impl<T> Return for Handle<T> {
    fn failed(_: Errno) -> Self {
        Self::NULL
    }
}

impl<T> Return for Pointer<T> {
    fn failed(_: Errno) -> Self {
        Self::NULL
    }
}

/// Runs `body` and reports a panic as `EIO`.
pub(crate) fn catch<T>(body: impl FnOnce() -> Result<T>) -> Result<T> {
    catch_unwind(AssertUnwindSafe(body)).unwrap_or(Err(Errno::IO))
}

pub(crate) fn guard<T: Return>(body: impl FnOnce() -> Result<T>) -> T {
    catch(body).unwrap_or_else(T::failed)
}

/// Prints an explanation that an errno value cannot carry.
pub(crate) fn explain(message: impl std::fmt::Display) {
    // There is no other place to report that standard error is closed.
    let _ = writeln!(std::io::stderr(), "librados (ika): {message}");
}
