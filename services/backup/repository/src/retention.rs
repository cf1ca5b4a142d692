//! Object lock. A bucket with a default retention locks each file when it is written. A later backup reuses older
//! files, whose locks would end before the lock of its manifest.

use std::{collections::HashSet, time::Duration};

use futures::{StreamExt, TryStreamExt, stream};
use telemetry::clock::wall_clock_milliseconds;
use types::Result;

use crate::{
    Id, Repository,
    reader::AtDamage,
    repository::{CONFIG, DATA, INDEX, KEYS, path_of},
};

/// The requests are small, and a backup needs one for each pack.
const EXTENSIONS_AT_ONCE: usize = 16;

/// How a remote locks new files.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObjectLock {
    /// `GOVERNANCE` or `COMPLIANCE`.
    pub mode: String,
    /// For how long after its upload a file cannot be deleted.
    pub period: Duration,
}

impl Repository {
    /// The remote's default retention. Fails with `Denied` if the key may not read it.
    pub async fn object_lock(&self) -> Result<Option<ObjectLock>> {
        self.backend.object_lock().await
    }

    /// Locks all that a restore of these root trees needs, for the period from now. The index must be loaded.
    pub async fn extend_object_lock(&self, lock: &ObjectLock, roots: &[Id]) -> Result<()> {
        let period_ms = u64::try_from(lock.period.as_millis()).unwrap_or(u64::MAX);
        // Services store whole seconds.
        let until_ms = wall_clock_milliseconds().next_multiple_of(1000).saturating_add(period_ms);
        let mut packs = HashSet::new();
        let mut seen = HashSet::new();
        for root in roots {
            let mut visit = |kind, id| {
                packs.insert(self.index().require(kind, id)?.pack);
                Ok(())
            };
            self.walk(*root, &mut seen, AtDamage::Stop, &mut visit).await?;
        }
        let mut paths = vec![CONFIG.to_owned()];
        for directory in [KEYS, INDEX] {
            paths.extend(self.list(directory).await?.into_keys().map(|id| path_of(directory, id)));
        }
        let paths = paths.into_iter().chain(packs.into_iter().map(|id| path_of(DATA, id)));
        let extend = |path: String| async move { self.backend.extend_lock(&path, &lock.mode, until_ms).await };
        stream::iter(paths).map(extend).buffer_unordered(EXTENSIONS_AT_ONCE).try_collect().await
    }
}
