//! Clones of removed snapshots go, in the background, a few at a time.
//!
//! ```text
//! the map removes snapshots -> the index is walked through their keys -> each clone loses the snapshot, in a write of the
//! group's own; a clone that preserves nothing any more is removed -> when the OSD permits it, the next few
//! ```
//! What is done is gone from the index, so a new primary goes on where the one before it was, and needs no other record.
//! Trims wait until the group is clean: then every member has every clone and its entries. If recovery waits for
//! space, the names that every member has are trimmed at once, and the index is read again when the PG is clean.

use types::{LogVersion, Result, SnapshotId, StoreRead, StoreReadResult, Time, Transaction};
use wire::{ClientOp, OpFlags, OpTarget, SnapshotContext, StepSet, SubOp};

use super::{index, trim_scope::TrimScope};
use crate::{
    WorkClass,
    metadata::Metadata,
    outbox::{FollowUp, Outbox, Pending},
    view::View,
};

/// Clones trimmed at once: one piece of work.
const TRIMS_IN_FLIGHT: usize = 16;

/// How far it is, in this interval.
#[derive(Debug, Default)]
pub(crate) struct Trim {
    /// How many snapshots had been removed when the walk began; another number is a reason to walk again.
    walked_for: u64,
    scope: TrimScope,
    /// The key behind which the walk goes on; `None` when there is nothing more.
    after: Option<Vec<u8>>,
    /// Whether the store is being asked.
    looking: bool,
    /// Whether the scan has restarted since, so that the result does not give its next position.
    is_answer_void: bool,
    /// Whether the walk may have left out clones, because the PG was not clean.
    is_partial: bool,
    /// Trims that have not been carried out.
    open: usize,
    /// The newest trim's entry.
    version: LogVersion,
    /// The index could not be read: when it is tried again.
    pause_until: Time,
}

/// What the write path did with the trim of one clone.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TrimProgress {
    /// The trim has run or failed. After a failure its index entry stays.
    Dequeued,
    /// The PG is no longer clean. The index is read again from the start once it is.
    Postponed,
    /// A member lacks an object of this name.
    Skipped,
    /// The trim became this log entry.
    Logged(LogVersion),
}

impl Trim {
    /// Whether a batch is being listed, or is not yet committed by every member.
    pub fn is_busy(&self, committed_to: LogVersion) -> bool {
        self.looking || self.is_removing(committed_to)
    }

    /// Whether the walk through the index has not reached its end.
    pub fn has_more(&self) -> bool {
        self.after.is_some()
    }

    /// Whether clones are being trimmed.
    pub fn is_removing(&self, committed_to: LogVersion) -> bool {
        self.open > 0 || self.version > committed_to
    }

    /// When the next batch may start; the far future if there is none.
    pub fn deadline(&self, committed_to: LogVersion) -> Time {
        if self.after.is_none() || self.is_busy(committed_to) { Time::FAR_FUTURE } else { self.pause_until }
    }

    pub fn note(&mut self, progress: TrimProgress) {
        match progress {
            TrimProgress::Dequeued => self.open = self.open.saturating_sub(1),
            TrimProgress::Postponed => (self.open, self.walked_for) = (self.open.saturating_sub(1), 0),
            TrimProgress::Skipped => (self.open, self.is_partial) = (self.open.saturating_sub(1), true),
            TrimProgress::Logged(version) => self.version = version,
        }
    }
}

/// Snapshot trimming, with the context that it needs.
pub(crate) struct TrimHandler<'a> {
    pub trim: &'a mut Trim,
    pub view: &'a View,
    pub meta: &'a mut Metadata,
    pub out: &'a mut Outbox,
}

impl TrimHandler<'_> {
    /// Starts the next batch. If the PG is clean, no rescan may be due.
    pub(crate) fn progress_trim(&mut self, committed_to: LogVersion, is_clean: bool) {
        if std::mem::replace(&mut self.trim.is_partial, !is_clean) && is_clean {
            self.trim.walked_for = 0;
        }
        let removed = self.view.map.removed_snapshots(self.view.pg.pool);
        if self.trim.walked_for != removed.count() {
            let pool = self.view.map.pools.get(&self.view.pg.pool);
            let added = removed.count().checked_sub(self.trim.walked_for).filter(|_| self.trim.walked_for > 0);
            let first = self.trim.scope.add_removals(pool, added, self.trim.after.is_some(), self.out.now);
            self.trim.walked_for = removed.count();
            self.trim.is_answer_void = self.trim.looking;
            let first = removed.at_or_after(first).map(index::before_snapshot);
            self.trim.after = first.into_iter().chain(self.trim.after.take()).min();
        }
        if self.trim.is_busy(committed_to) || self.out.now < self.trim.pause_until {
            return;
        }
        let Some(after) = self.trim.after.clone() else { return };
        if !self.out.permits.may_begin(WorkClass::Trim) {
            return;
        }
        self.trim.looking = true;
        let object = types::ObjectId::snapshot_index(self.view.pg);
        let read = StoreRead::Omap { object, after, prefix: Vec::new(), keys_max: TRIMS_IN_FLIGHT };
        self.out.read(vec![read], Pending::TrimLook);
    }

    /// The store has answered which clones come next.
    pub(crate) fn continue_trim(&mut self, results: Vec<Result<StoreReadResult>>) {
        self.trim.looking = false;
        if std::mem::take(&mut self.trim.is_answer_void) {
            return;
        }
        let page = match results.into_iter().next() {
            Some(Ok(StoreReadResult::Omap(page))) => page,
            other => {
                tracing::warn!(pg = %self.view.pg, ?other, "cannot read the snapshot index for trimming");
                self.trim.pause_until = self.out.now + self.view.config.retry;
                return;
            }
        };
        let removed = self.view.map.removed_snapshots(self.view.pg.pool);
        let mut next = page.more.then(|| page.entries.last().map(|(key, _)| key.clone())).flatten();
        let (mut clones, mut strangers) = (Vec::new(), Transaction::new());
        let range = self.view.range();
        for (key, value) in page.entries {
            let (snapshot, cloned_at, clone) = match index::decode(&key, &value) {
                Ok(entry) => entry,
                Err(error) => {
                    tracing::warn!(pg = %self.view.pg, %error, "skipping an invalid snapshot index entry");
                    continue;
                }
            };
            if !removed.contains(snapshot) {
                // Between here and the next removed snapshot everything is kept.
                next = self.trim.scope.skip(snapshot, removed).map(index::before_snapshot);
                break;
            }
            if range.contains(&clone) {
                clones.push((clone, snapshot, cloned_at));
            } else {
                // It belongs to a group that has split off, which has an index of its own.
                strangers.push(index::leave(self.view.pg, snapshot, cloned_at, &clone));
            }
        }
        if !strangers.is_empty() {
            self.meta.commit(self.out, strangers, Pending::Logged(self.meta.log().head()), Vec::new());
        }
        self.trim.after = next;
        self.trim.open += clones.len();
        for (clone, snapshot, cloned_at) in clones {
            self.begin_trim(&clone, SubOp::TrimClone { clone: clone.snapshot, snapshot, cloned_at });
        }
    }

    fn begin_trim(&mut self, clone: &types::ObjectId, step: SubOp) {
        let head = clone.head_of_name();
        let op = ClientOp {
            request: types::RequestId { client: types::ClientId(0), sequence: 0 },
            lowest_open: 0,
            epoch: self.view.map.epoch(),
            pg: self.view.pg,
            target: OpTarget::Object { name: head.name.clone(), hash: head.hash },
            snapshot: SnapshotId::HEAD,
            snapshot_context: SnapshotContext::default(),
            flags: OpFlags::default(),
            may_fail: StepSet::default(),
            modified_ms: 0,
            ops: vec![step],
        };
        self.out.follow_up(FollowUp::Submit(head, Box::new(op)));
    }
}
