//! The functions of `librados.so.2`, one file for each section of the header.

pub(crate) mod aio;
pub(crate) mod applications;
pub(crate) mod cluster;
pub(crate) mod cluster_log;
mod command_json;
pub(crate) mod commands;
pub(crate) mod entries;
#[cfg(test)]
pub(crate) mod header;
pub(crate) mod ioctx;
pub(crate) mod listing;
pub(crate) mod locks;
pub(crate) mod objects;
mod operation;
pub(crate) mod pools;
pub(crate) mod read_op;
pub(crate) mod service;
mod snapshots;
mod step;
mod subvolume_snapshots;
pub(crate) mod unsupported;
pub(crate) mod watch;
pub(crate) mod write_op;
