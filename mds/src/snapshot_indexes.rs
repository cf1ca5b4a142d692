//! The open indexes of a volume's snapshots.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use client::{Pool, SnapshotId};
use tokio::{sync::OnceCell, time::Instant};
use types::Result;

use crate::{logged_index::LoggedIndex, storage::lock};

/// The memory for the change logs of the open indexes. It holds four full logs.
const MEMORY_BYTES_MAX: u64 = 48 << 20;
/// How long an unused index stays open.
const IDLE_MAX: Duration = Duration::from_secs(10);

/// Concurrent reads open the index once.
type Slot = Arc<OnceCell<Arc<LoggedIndex>>>;

/// By snapshot id, each with the time of its last use.
#[derive(Debug, Default)]
pub(crate) struct SnapshotIndexes(Mutex<BTreeMap<u64, (Slot, Instant)>>);

impl SnapshotIndexes {
    pub async fn open(&self, pool: &Pool, snapshot: u64) -> Result<Arc<LoggedIndex>> {
        let slot = {
            let mut slots = lock(&self.0);
            let (slot, used) = slots.entry(snapshot).or_insert_with(|| (Slot::default(), Instant::now()));
            *used = Instant::now();
            Arc::clone(slot)
        };
        let open = || async { LoggedIndex::open(pool.at(SnapshotId(snapshot))).await.map(Arc::new) };
        slot.get_or_try_init(open).await.cloned()
    }

    /// Closes the idle indexes, and the least recently used ones beyond the memory limit.
    pub fn trim(&self) {
        let mut slots = lock(&self.0);
        let (mut by_use, mut bytes) = (Vec::from_iter(std::mem::take(&mut *slots)), 0);
        by_use.sort_by_key(|(_, (_, used))| Reverse(*used));
        slots.extend(by_use.into_iter().take_while(|(_, (slot, used))| {
            bytes += slot.get().map_or(0, |index| index.memory_bytes());
            bytes <= MEMORY_BYTES_MAX && used.elapsed() < IDLE_MAX
        }));
    }

    pub fn clear(&self) {
        lock(&self.0).clear();
    }
}
