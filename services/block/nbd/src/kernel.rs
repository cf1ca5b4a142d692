//! Maps images to block devices of this host through the kernel's NBD client.
//!
//! One process serves each device over a socket pair. The kernel is the only record of what is mapped: it stores a
//! description of the image with the device, and refuses a new socket that comes with another description. While the
//! device has no server, the kernel holds its requests.
//!
//! An image can be mapped once per host. Its device follows resizes and has no volatile cache. Requests fail with `EIO`
//! after `--reattach-timeout` without a server, and after another client has broken the lock.

mod mapping;
mod netlink;
mod requests;
mod server;

pub use mapping::{Mapping, RUN_DIRECTORY};
pub use server::DeviceServer;
