//! Block images as their users see them: the command line, and NBD clients of other projects.

mod crashes;
mod devices;
mod fixture;
mod mirror;
mod nbd_client;
mod programs;
mod protocol;
mod transfer;
