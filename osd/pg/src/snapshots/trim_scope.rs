//! Chooses the removed snapshots that a walk of the snapshot index visits.
//!
//! A full walk costs one read for each kept snapshot between removed ones, and schedules that thin out their snapshots
//! leave thousands of those. After such a walk, the next ones visit only the new removals. The first removal after
//! [`FULL_WALK_EVERY`] starts a full walk again, which retries failed trims.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use map::{Pool, RemovedSnapshots};
use types::{SnapshotId, SnapshotRanges, Time};

const FULL_WALK_EVERY: Duration = Duration::from_secs(6 * 3600);
/// A full walk that skips no more kept snapshots than this is repeated for each removal.
const CHEAP_SKIPS_MAX: u64 = 8;
/// More new removals than this start a full walk.
const PENDING_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct TrimScope {
    /// The pool as it was at the last removal.
    pool: Option<Arc<Pool>>,
    /// The snapshots that the walk has yet to pass; `None` if it visits all.
    pending: Option<BTreeSet<SnapshotId>>,
    /// Since the last full walk began.
    skips: u64,
    full_walk_at: Time,
}

/// The snapshots of `new` that `old` lacks, up to [`PENDING_MAX`].
fn difference(new: &SnapshotRanges, old: &SnapshotRanges) -> Vec<SnapshotId> {
    let mut added = Vec::new();
    for range in new.iter() {
        let mut id = range.first;
        while id.0 - range.first.0 < range.count && added.len() < PENDING_MAX {
            let known = old.at_or_after(id).filter(|known| known.first <= id);
            added.extend(known.is_none().then_some(id));
            id = SnapshotId(known.map_or(id.0 + 1, |known| known.first.0 + known.count));
        }
    }
    added
}

impl TrimScope {
    /// Takes `count` new removals; `None` demands a full walk. Returns the snapshot to which the walk must go back.
    pub fn add_removals(
        &mut self,
        pool: Option<&Arc<Pool>>,
        count: Option<u64>,
        is_walking: bool,
        now: Time,
    ) -> SnapshotId {
        let old = std::mem::replace(&mut self.pool, pool.cloned());
        let added = pool.zip(old).map(|(new, old)| difference(&new.removed_snapshots, &old.removed_snapshots));
        if !is_walking {
            self.pending = Some(BTreeSet::new());
        }
        // A removal that went straight into the pool's archive is not among these.
        if let Some(added) = added.filter(|added| Some(added.len() as u64) == count)
            && let Some(first) = added.first().copied()
            && self.skips > CHEAP_SKIPS_MAX
            && now < self.full_walk_at + FULL_WALK_EVERY
            && self.pending.as_ref().is_none_or(|pending| pending.len() + added.len() <= PENDING_MAX)
        {
            self.pending.iter_mut().for_each(|pending| pending.extend(&added));
            return first;
        }
        (self.pending, self.skips, self.full_walk_at) = (None, 0, now);
        SnapshotId(0)
    }

    /// The walk has reached a kept snapshot. Returns the snapshot at which it continues.
    pub fn skip(&mut self, kept: SnapshotId, removed: RemovedSnapshots<'_>) -> Option<SnapshotId> {
        self.skips += 1;
        let Some(pending) = &mut self.pending else { return removed.at_or_after(kept) };
        *pending = pending.split_off(&kept);
        pending.first().copied()
    }
}
