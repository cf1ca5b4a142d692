//! Ceph's C libraries, implemented on the client library. `docs/using/c-libraries.md` is the user's manual.
//!
//! `rados/`, `rbd/` and `cephfs/` hold the exported functions. The other modules are shared by all the libraries: pointer
//! arguments, errno values, the configuration, and the connection with its threads.
//!
//! Invariants:
//! 1. No panic crosses the C boundary.
//! 2. No thread exists before `rados_connect` or after `rados_shutdown`.
//! 3. An asynchronous call has entered the client's queue when it returns, so calls take effect in call order.
//! 4. The library never writes to a caller's memory after the call's completion is complete.
//! 5. An I/O context or an image stays allocated until the callbacks of its calls have returned.

#[macro_use]
mod export;

mod callbacks;
mod cephfs;
mod completion;
mod condition;

mod connection;
mod errno;
mod executor;
#[cfg(test)]
mod header;
mod pointers;
mod rados;
mod rbd;
mod uses;
