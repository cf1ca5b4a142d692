//! Layer 1: this machine's processes, ports, files and disks, and commands to the monitors. It knows no cluster directory.

pub(crate) mod devices;
pub(crate) mod events;
pub(crate) mod files;
pub(crate) mod memory;
pub(crate) mod monitor_commands;
pub(crate) mod partitions;
pub(crate) mod port;
pub(crate) mod process;
pub(crate) mod smart;
pub(crate) mod space;
pub(crate) mod tools;
