//! Maps images to block devices of this host through the kernel's NBD client.
//!
//! One process serves each device over a socket pair. The kernel is the only record of what is mapped: it stores a
//! description of the image with the device, and refuses a new socket that comes with another description. While the
//! device has no server, the kernel holds its requests.

mod mapping;
mod netlink;
mod server;

pub use mapping::{Mapping, RUN_DIRECTORY};
pub use server::DeviceServer;
