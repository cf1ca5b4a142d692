//! A Container Storage Interface (CSI) driver for block images and file system subvolumes. The manual is
//! docs/operating/csi.md.
//!
//! The [`Controller`] manages volumes and snapshots in the cluster. On each host, the [`Node`] service mounts volumes
//! for workloads, and the [`Mounter`] serves the devices and FUSE mounts, so that they outlive the node service.
//!
//! Invariants
//! 1. A volume or snapshot is recorded in the catalog before it is created, and its record is removed last.
//! 2. A name leads to at most one volume or snapshot of a pool, and an id is never reused.
//! 3. A node writes to an attached volume only as the owner of the image's lock or as a registered client.
//! 4. An attachment leaves the catalog only after those clients have ended or have been fenced.
//! 5. Only an image without data, or one whose formatting was interrupted, is formatted.

mod backend;
mod capability;
mod catalog;
mod controller;
mod driver;
mod fault;
mod fencing;
mod ids;
mod keeper;
mod locks;
pub mod messages;
mod mount_group;
mod mount_table;
mod mounter;
mod node;
mod programs;
mod rpc;

pub use controller::Controller;
pub use driver::{ConfigSource, Driver, Kind};
pub use fault::Fault;
pub use mounter::{Mounter, serve_file_volume};
pub use node::Node;
pub use rpc::{Client, Socket};
