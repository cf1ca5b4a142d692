//! The file system as programs see it: through FUSE mounts, libcephfs, NFS and SMB.

mod access;
mod failures;
pub(crate) mod fixture;
mod libcephfs;
mod monitoring;
mod programs;
mod scale;
mod servers;
