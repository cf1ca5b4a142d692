//! Block images as their users see them: the command line, and NBD clients of other projects.

mod crashes;
mod devices;
mod fixture;
mod live_migration;
mod mirror;
mod nbd_client;
mod programs;
mod protocol;
mod transfer;
