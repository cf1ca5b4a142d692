//! The metadata's part in a split or a merge. `split.rs` and `merge.rs` describe the rules.

use types::{
    Epoch, PgId, PgRange,
    simulation::{Bug, planted},
};
use wire::{InconsistentObject, PgInfo, ScrubRecord};

use super::Metadata;
use crate::{
    log::outcome_of,
    merge::scrubs_together,
    split::{info_within, scrubs_within},
    stored::Changes,
    view::View,
};

impl Metadata {
    /// The metadata of a child, one of `parts` PGs, whose first interval begins at `since`. [`Self::take_all`] stores it.
    pub(crate) fn child(&self, pg: PgId, range: &PgRange, parts: u64, since: Epoch) -> Self {
        let mut child = Self::new(pg, info_within(&self.info, pg, range, parts));
        child.info.history.same_interval_since = since;
        if !planted(Bug::SplitForgetsPast) {
            child.past = self.past.clone();
        }
        child.log = self.log.clone();
        child.log.narrow(pg, range, &mut child.changes);
        if !planted(Bug::SplitForgetsMissing) {
            child.missing = self.missing.clone();
        }
        child.missing.narrow(range, &mut child.changes);
        if !planted(Bug::SplitForgetsAnswers) {
            child.remembered = self.remembered.clone();
        }
        (child.scrub_record, child.inconsistent) = scrubs_within(&self.scrub_record, &self.inconsistent, range);
        child.is_rescan_due = true;
        child.resumptions.clone_from(&self.resumptions);
        child
    }

    /// All keys except the epoch, for a PG that has nothing on disk yet. They replace the pending changes.
    pub(crate) fn take_all(&mut self) -> Changes {
        let mut changes = Changes::default();
        self.info.last_complete = self.missing.complete_to(&self.log);
        changes.put_info(&self.info);
        changes.put_past(self.past.list());
        self.log.put_all(&mut changes);
        self.missing.put_all(&mut changes);
        self.remembered.put_all(&mut changes);
        changes.put_scrub_record(&self.scrub_record);
        changes.put_inconsistent_objects(0, &self.inconsistent);
        changes.put_rescan(self.is_rescan_due);
        changes.put_resumptions(&self.resumptions);
        self.changes = Changes::default();
        changes
    }

    /// Keeps the parent's share of a split into `parts` PGs.
    pub(crate) fn narrow(&mut self, range: &PgRange, parts: u64) {
        let share = info_within(&self.info, self.pg, range, parts);
        // The remainder of the division stays here, so that the sum is right.
        let objects = self.info.objects - share.objects * (parts - 1);
        let bytes = self.info.bytes - share.bytes * (parts - 1);
        *self.edit_info() = PgInfo { objects, bytes, ..share };
        self.log.narrow(self.pg, range, &mut self.changes);
        self.missing.narrow(range, &mut self.changes);
        self.set_scrubs(scrubs_within(&self.scrub_record, &self.inconsistent, range));
        self.request_rescan();
    }

    /// Merges a source PG into this one. The log is empty afterwards.
    pub(crate) fn absorb(&mut self, source: &Self, view: &View) {
        let outcomes: Vec<_> = self.log.entries().chain(source.log.entries()).filter_map(outcome_of).collect();
        if !planted(Bug::MergeForgetsAnswers) {
            self.remember(&source.remembered.to_vec(), view);
            self.remember(&outcomes, view);
        }
        for (object, missing) in source.missing.objects() {
            self.insert_missing(object.clone(), *missing);
        }
        let head = self.log.head().max(source.log.head());
        self.retain_resumptions(|_| false);
        self.log.begin_after(head, &mut self.changes);
        let info = self.edit_info();
        info.last_user_version = info.last_user_version.max(source.info.last_user_version);
        info.objects += source.info.objects;
        info.bytes += source.info.bytes;
        let own = (&self.scrub_record, &self.inconsistent[..]);
        self.set_scrubs(scrubs_together(own, (&source.scrub_record, &source.inconsistent)));
    }

    fn set_scrubs(&mut self, (record, found): (ScrubRecord, Vec<InconsistentObject>)) {
        self.edit_scrub_record(|own| *own = record);
        self.set_found(found);
    }
}
