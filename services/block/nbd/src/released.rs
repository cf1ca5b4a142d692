//! Released forms of entry points. Each forwards to the form that takes a settings type.

use std::sync::Arc;

use client::Cluster;

use crate::{Server, ServerOptions, Settings};

impl Server {
    /// Creates a server whose requests hold at most `bytes`, besides one request of each connection.
    #[deprecated(note = "use `with_options` and `ServerOptions::memory_bytes`")]
    pub fn with_memory(cluster: Cluster, settings: Settings, bytes: usize) -> Arc<Self> {
        Self::with_options(cluster, ServerOptions::new(settings).memory_bytes(bytes))
    }
}
