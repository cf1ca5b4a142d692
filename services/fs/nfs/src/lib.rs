//! The NFS server: configures and supervises nfs-ganesha, which reaches the file system through our `libcephfs.so.2`.
//! `docs/using/nfs.md` is the user's manual.
//!
//! The monitors store and validate the exports. This crate keeps Ganesha's configuration equal to them.

mod configuration;
mod ganesha;
mod lease;
mod server;

pub use configuration::Settings;
pub use ganesha::find_program;
pub use server::Server;
