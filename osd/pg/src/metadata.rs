//! The durable state of a PG member, as of the last commit that it requested. `stored.rs` has the format.
//!
//! Invariant: every change is recorded in `changes` or `info_changed`, and becomes durable with the next commit.

use std::collections::BTreeSet;

use map::ClusterMap;
use types::{
    Cursor, Epoch, ObjectId, OsdId, PgId, RequestId, Transaction,
    simulation::{Bug, planted},
};
use wire::{InconsistentObject, PgBody, PgInfo, RequestOutcome, ScrubRecord};

use crate::{
    AfterCommit, PeerId, PgConfig,
    interval::PastIntervals,
    log::{PgLog, outcome_of},
    missing::Missing,
    outbox::{Outbox, Pending},
    requests::RememberedRequests,
    snapshots::before_name,
    stored::Changes,
    view::View,
};

#[derive(Debug)]
pub(crate) struct Metadata {
    pub info: PgInfo,
    pub past: PastIntervals,
    pub log: PgLog,
    pub missing: Missing,
    pub remembered: RememberedRequests,
    pub scrub_record: ScrubRecord,
    /// What the last scrub of this member as primary could not repair.
    pub inconsistent: Vec<InconsistentObject>,
    /// Whether the object counts and the snapshot index are estimates (`rescan.rs`).
    pub is_rescan_due: bool,
    /// The epoch from which a restart replays maps.
    pub epoch_stored: Epoch,
    pub changes: Changes,
    pub info_changed: bool,
    pg: PgId,
}

impl Metadata {
    pub(crate) fn new(pg: PgId, info: PgInfo) -> Self {
        Self {
            info,
            past: PastIntervals::default(),
            log: PgLog::default(),
            missing: Missing::default(),
            remembered: RememberedRequests::default(),
            scrub_record: ScrubRecord::default(),
            inconsistent: Vec::new(),
            is_rescan_due: false,
            epoch_stored: Epoch::ZERO,
            changes: Changes::default(),
            info_changed: true,
            pg,
        }
    }

    /// Commits a transaction together with the pending metadata changes.
    pub(crate) fn commit(
        &mut self,
        out: &mut Outbox,
        mut transaction: Transaction,
        pending: Pending,
        then: Vec<AfterCommit>,
    ) {
        self.write_changes(&mut transaction);
        out.commit_alone(transaction, pending, then);
    }

    fn write_changes(&mut self, transaction: &mut Transaction) {
        if self.info_changed {
            self.info_changed = false;
            self.info.last_update = self.log.head();
            self.info.log_tail = self.log.tail();
            self.info.last_complete = self.missing.complete_to(&self.log);
            self.changes.put_info(&self.info);
        }
        self.changes.write_into(self.pg, transaction);
    }

    /// Whether the copy here is, or can become by its log, whole.
    pub(crate) fn is_past_cursor(&self, object: &ObjectId) -> bool {
        self.info.backfill == Cursor::End || self.info.backfill.is_past(object)
    }

    /// Objects of this name that are missing here.
    pub(crate) fn missing_of_name(&self, object: &ObjectId) -> Vec<ObjectId> {
        let Cursor::Before(first) = before_name(object) else { return Vec::new() };
        self.missing.objects().range(first..=object.head_of_name()).map(|(missing, _)| missing.clone()).collect()
    }

    /// What became of the request, as far as the log and the memory of answers reach.
    pub(crate) fn known_outcome(&self, request: RequestId) -> Option<RequestOutcome> {
        if planted(Bug::RequestsForgotten) {
            return None;
        }
        let in_log = self.log.entry_of_request(request).and_then(outcome_of);
        let known = in_log.or_else(|| self.remembered.get(request).cloned());
        known.filter(|known| known.failure.is_none() || !planted(Bug::FailedWritesForgotten))
    }

    /// Remembers answers, but for those that their clients are known to have.
    pub(crate) fn remember(&mut self, outcomes: &[RequestOutcome], config: &PgConfig) {
        for outcome in outcomes {
            if !self.remembered.has_answer(outcome.request) {
                self.remembered.insert(outcome.clone(), config.requests_remembered_max, &mut self.changes);
            }
        }
    }

    /// OSDs that may have had writes of this PG and are neither there nor declared lost.
    pub(crate) fn absent_witnesses(&self, map: &ClusterMap) -> BTreeSet<OsdId> {
        let mut absent = BTreeSet::new();
        for interval in self.past.list() {
            for osd in interval.acting.iter().flatten() {
                let Some(state) = map.osds.get(osd) else { continue };
                if !state.up && state.lost_at <= interval.first {
                    absent.insert(*osd);
                }
            }
        }
        absent
    }

    /// The PG's counts are estimates until the rescan has ended.
    pub(crate) fn request_rescan(&mut self) {
        self.is_rescan_due = true;
        self.changes.put_rescan(true);
    }

    pub(crate) fn set_found(&mut self, found: Vec<InconsistentObject>) {
        let old = std::mem::replace(&mut self.inconsistent, found);
        self.changes.put_inconsistent_objects(old.len(), &self.inconsistent);
    }

    /// An object of which no copy can be read was met outside of scrubs.
    pub(crate) fn note_inconsistent(&mut self, object: InconsistentObject) {
        let is_known = self.inconsistent.iter().any(|known| known.object == object.object);
        if is_known || self.inconsistent.len() >= types::limits::INCONSISTENT_OBJECTS_MAX {
            return;
        }
        let mut found = self.inconsistent.clone();
        found.push(object);
        self.set_found(found);
        self.scrub_record.errors += 1;
        self.scrub_record.number += 1;
        self.changes.put_scrub_record(&self.scrub_record);
    }

    /// A damaged copy was replaced outside of scrubs.
    pub(crate) fn note_repaired(&mut self) {
        self.scrub_record.repaired += 1;
        self.scrub_record.number += 1;
        self.changes.put_scrub_record(&self.scrub_record);
    }

    /// Invariant 6 of `pg.rs`.
    pub(crate) fn assert_account(&self) {
        assert!(
            self.info_changed || self.info.last_update == self.log.head() && self.info.log_tail == self.log.tail(),
            "account.log: the account says ({}, {}] and the log is ({}, {}]",
            self.info.log_tail,
            self.info.last_update,
            self.log.tail(),
            self.log.head()
        );
        let floor = self.info.commit_floor;
        assert!(floor <= Some(self.log.head()), "undo.floor: the log was rolled back below {floor:?}");
        for (object, missing) in self.missing.objects() {
            assert!(
                missing.need <= self.log.head(),
                "missing.known: {object} is needed at {} beyond the log",
                missing.need
            );
            assert!(
                self.is_past_cursor(object) || missing.have.is_none(),
                "missing.cursor: {object} lies behind the cursor"
            );
            assert!(missing.have != Some(missing.need), "missing.lacked: {object} is there at {}", missing.need);
            if let Some(newest) = self.log.newest_of(object) {
                assert!(missing.need >= newest.version, "missing.newest: {object} is needed at {}", missing.need);
            }
        }
    }

    /// Needs no reply: a peer that misses the record only scrubs earlier than necessary.
    pub(crate) fn tell_scrub_record(&self, view: &View, osd: PeerId, out: &mut Outbox) {
        if self.scrub_record.number > 0 {
            out.send(view, osd, PgBody::ScrubNote(self.scrub_record.clone()));
        }
    }
}
