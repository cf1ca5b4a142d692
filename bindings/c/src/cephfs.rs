//! `libcephfs.so.2`, on the `FileSystem` library. `docs/using/libcephfs.md` is the user's manual.
//!
//! The functions that take paths and descriptors act as the process's effective user. The `ceph_ll_` functions take
//! inodes, and the user to act as.

mod attributes;
mod directories;
mod files;
mod freeze;
#[cfg(test)]
pub(crate) mod header;
mod layout;
mod low_level;
mod mount;
mod names;
mod session;
mod unsupported;
mod values;
mod xattrs;
