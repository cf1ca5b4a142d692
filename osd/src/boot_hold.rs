//! Keeps a starting OSD from booting while another process has locked its data directory (decision 0623).
//!
//! The OSD opens its store, follows the maps and replies on its admin socket meanwhile. Its PGs do not peer.

use std::{
    fs::{File, TryLockError},
    path::Path,
};

use tokio::sync::watch;

/// Clones share the hold. The default holds nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct BootHold {
    /// The channel closes when the hold ends.
    ended: Option<watch::Receiver<()>>,
}

impl BootHold {
    pub fn of(data: &Path) -> Self {
        let is_locked = |directory: &File| matches!(directory.try_lock_shared(), Err(TryLockError::WouldBlock));
        let Some(directory) = File::open(data).ok().filter(is_locked) else { return Self::default() };
        tracing::info!("waiting for the other OSDs of this server before booting");
        let (sender, receiver) = watch::channel(());
        // Not a task of the runtime, which would wait for it at a shutdown.
        std::thread::spawn(move || {
            if let Err(error) = directory.lock_shared() {
                tracing::warn!(%error, "cannot wait for the lock of the data directory");
            }
            drop(sender);
        });
        Self { ended: Some(receiver) }
    }

    /// Returns when the OSD may boot.
    pub async fn wait(&self) {
        if let Some(mut ended) = self.ended.clone() {
            while ended.changed().await.is_ok() {}
        }
    }
}
