//! Divides a file system's capacity between the growing stores on it (decision 0410).

use std::{
    convert::Infallible,
    fs,
    num::NonZeroU32,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use platform::storage::FreeSpace;
use store::DiskStore;

/// An empty file in the data directory of an OSD whose backing file grows.
pub(crate) const GROWING_MARK: &str = "growing";
const COUNT_INTERVAL: Duration = Duration::from_secs(10);

/// Counts the growing stores that are on the file system of `data`, and whose data directories are beside it.
pub(crate) fn count_sharers(data: &Path) -> NonZeroU32 {
    let file_system = |directory: &Path| FreeSpace::of(&directory.join(GROWING_MARK)).ok();
    if !data.join(GROWING_MARK).exists() {
        return NonZeroU32::MIN;
    }
    let parent = std::path::absolute(data).ok().and_then(|data| data.parent().map(Path::to_owned));
    let siblings = parent.into_iter().flat_map(fs::read_dir).flatten().flatten();
    // A sibling's disk may be slow, so each comparison has a new reading of the own file system.
    let others = siblings.filter_map(|entry| file_system(&entry.path()));
    let count = others.filter(|other| file_system(data).is_some_and(|own| own.is_shared_with(other))).count();
    u32::try_from(count).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN)
}

/// Keeps the store's share current while OSDs are added and removed.
pub(crate) async fn follow_sharers(data: PathBuf, store: Arc<DiskStore>) -> Infallible {
    if !data.join(GROWING_MARK).exists() {
        std::future::pending::<!>().await;
    }
    let mut interval = tokio::time::interval(COUNT_INTERVAL);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        let data = data.clone();
        // Another OSD's disk may hang.
        match tokio::task::spawn_blocking(move || count_sharers(&data)).await {
            Ok(count) => store.share_file_system(count),
            Err(error) => tracing::warn!(%error, "cannot count the OSDs on this file system"),
        }
    }
}
