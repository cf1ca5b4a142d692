//! A Network Block Device (NBD) server that exports block images as `POOL/[NAMESPACE/]IMAGE[@SNAPSHOT]`.
//!
//! A write is acknowledged when it is durable, unless the image has a write cache. All connections to one image
//! share one open image, so they see each other's writes and hold one exclusive lock. The manual is
//! docs/using/block.md.

mod connection;
mod exports;
mod freeze;
pub mod kernel;
mod listener;
mod memory;
mod metrics;
mod negotiation;
mod released;
mod reply;
mod request;
mod request_health;
mod server;
mod tls;
mod transmission;
#[cfg(test)]
mod two_writers;
pub mod untrusted;

pub use listener::{Listener, PORT_DEFAULT};
pub use server::{Server, ServerOptions, Settings};
pub use tls::{Tls, TlsFiles};
