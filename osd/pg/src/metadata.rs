//! The durable state of a PG member, as of the last commit that it requested. `stored.rs` has the format.
//!
//! Invariant: a method that changes a field also records the change, which becomes durable with the next commit. The
//! few that do not say why the change may be lost.

mod resize;

use std::{collections::BTreeSet, sync::Arc};

use types::{
    ClientId, Cursor, Epoch, Error, LogVersion, ObjectId, PgId, Release, RequestId, Result, Transaction,
    simulation::{Bug, planted},
};
use wire::{
    ClientOp, InconsistentObject, LogEntry, MissingObject, PastInterval, PgBody, PgInfo, PgLogSlice, RequestOutcome,
    ScrubRecord,
};

use crate::{
    AfterCommit, PeerId, StoredPg,
    interval::{PastIntervals, peers_of},
    log::{PgLog, outcome_of},
    missing::{self, Divergence, Missing},
    outbox::{Outbox, Pending},
    peer::Peers,
    requests::{Bound, RememberedRequests},
    snapshots::before_name,
    stored::{Changes, Resumption},
    view::View,
};

/// The resumptions that a replica remembers. Each takes a restart without a peer, and a write after it.
const RESUMPTIONS_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Metadata {
    info: PgInfo,
    past: PastIntervals,
    log: PgLog,
    missing: Missing,
    remembered: RememberedRequests,
    scrub_record: ScrubRecord,
    /// What the last scrub of this member as primary could not repair.
    inconsistent: Vec<InconsistentObject>,
    /// Whether the object counts and the snapshot index are estimates (`rescan.rs`).
    is_rescan_due: bool,
    /// Oldest first.
    resumptions: Vec<Resumption>,
    /// The epoch from which a restart replays maps.
    epoch_stored: Epoch,
    changes: Changes,
    info_changed: bool,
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
            resumptions: Vec::new(),
            epoch_stored: Epoch::ZERO,
            changes: Changes::default(),
            info_changed: true,
            pg,
        }
    }

    /// Takes this type's part of what a restart found.
    pub(crate) fn open(pg: PgId, stored: &mut StoredPg) -> Result<Self> {
        let info = stored.info.take().ok_or_else(|| Error::damaged("the placement group has no PG info"))?;
        let mut this = Self::new(pg, info);
        if !planted(Bug::PastForgottenAtStart) {
            this.past = PastIntervals::new(std::mem::take(&mut stored.past));
        }
        this.log = PgLog::open(this.info.log_tail, std::mem::take(&mut stored.log))?;
        if !planted(Bug::MissingForgottenAtStart) {
            this.missing = Missing::new(std::mem::take(&mut stored.missing));
        }
        if !planted(Bug::AnswersForgottenAtStart) {
            this.remembered = RememberedRequests::new(std::mem::take(&mut stored.requests));
        }
        this.scrub_record = std::mem::take(&mut stored.scrub);
        this.inconsistent = std::mem::take(&mut stored.inconsistent);
        this.is_rescan_due = stored.rescan;
        this.epoch_stored = stored.epoch.unwrap_or(Epoch::ZERO);
        this.resumptions = std::mem::take(&mut stored.resumptions);
        if this.log.head() != this.info.last_update {
            return Err(Error::damaged(format!(
                "the log ends at {} and the PG info says {}",
                this.log.head(),
                this.info.last_update
            )));
        }
        Ok(this)
    }

    #[inline]
    pub(crate) fn info(&self) -> &PgInfo {
        &self.info
    }

    #[inline]
    pub(crate) fn past(&self) -> &PastIntervals {
        &self.past
    }

    #[inline]
    pub(crate) fn log(&self) -> &PgLog {
        &self.log
    }

    #[inline]
    pub(crate) fn missing(&self) -> &Missing {
        &self.missing
    }

    #[inline]
    pub(crate) fn remembered(&self) -> &RememberedRequests {
        &self.remembered
    }

    #[inline]
    pub(crate) fn scrub_record(&self) -> &ScrubRecord {
        &self.scrub_record
    }

    #[inline]
    pub(crate) fn inconsistent(&self) -> &[InconsistentObject] {
        &self.inconsistent
    }

    #[inline]
    pub(crate) fn is_rescan_due(&self) -> bool {
        self.is_rescan_due
    }

    #[inline]
    pub(crate) fn epoch_stored(&self) -> Epoch {
        self.epoch_stored
    }

    /// The pending changes, for the keys that other parts own: undo records and temporary objects.
    #[inline]
    pub(crate) fn changes(&mut self) -> &mut Changes {
        &mut self.changes
    }

    /// Whether a commit would store anything.
    #[inline]
    pub(crate) fn has_changes(&self) -> bool {
        self.info_changed || !self.changes.is_empty()
    }

    /// The PG info, which the next commit stores.
    #[inline]
    pub(crate) fn edit_info(&mut self) -> &mut PgInfo {
        self.info_changed = true;
        &mut self.info
    }

    /// Copies the log's bounds into the PG info. The change of the log has already been recorded.
    pub(crate) fn refresh_log_bounds(&mut self) {
        self.info.last_update = self.log.head();
        self.info.log_tail = self.log.tail();
    }

    /// Derives the log's bounds and `last_complete` in the PG info, as every commit of it does.
    pub(crate) fn refresh_info(&mut self) {
        self.refresh_log_bounds();
        self.info.last_complete = self.missing.complete_to(&self.log);
    }

    /// The floor is a lower bound, so it may wait for the next commit unless `must_commit` is set.
    pub(crate) fn raise_commit_floor(&mut self, floor: LogVersion, must_commit: bool) {
        self.info.commit_floor = self.info.commit_floor.max(Some(floor));
        self.info_changed |= must_commit;
    }

    pub(crate) fn resumptions(&self) -> &[Resumption] {
        &self.resumptions
    }

    /// Records that the log continues in `epoch`.
    pub(crate) fn note_resumption(&mut self, epoch: Epoch) {
        self.add_resumption(Resumption { head: self.log.head(), epoch });
    }

    fn add_resumption(&mut self, new: Resumption) {
        if self.resumptions.iter().any(|known| known.head == new.head && known.epoch >= new.epoch) {
            return;
        }
        self.resumptions.retain(|known| known.head != new.head);
        self.resumptions.push(new);
        self.resumptions.sort_by_key(|known| known.epoch);
        if self.resumptions.len() > RESUMPTIONS_MAX {
            self.resumptions.remove(0);
        }
        self.changes.put_resumptions(&self.resumptions);
    }

    /// The log after `since` for a peer, with the remembered requests and the resumptions.
    pub(crate) fn slice_after(&self, since: LogVersion) -> PgLogSlice {
        let mut requests = self.remembered.to_vec();
        requests.extend(self.resumptions.iter().map(|resumed| resumed.to_outcome()));
        self.log.slice_after(since, requests)
    }

    /// Takes the resumptions of the authoritative log, which the local log now follows.
    fn adopt_resumptions(&mut self, slice: &PgLogSlice) {
        slice.requests.iter().filter_map(Resumption::of_outcome).for_each(|resumed| self.add_resumption(resumed));
    }

    /// A record must go when the log takes entries from a history that it does not describe.
    fn retain_resumptions(&mut self, still_holds: impl Fn(&Resumption) -> bool) {
        let count = self.resumptions.len();
        self.resumptions.retain(still_holds);
        if self.resumptions.len() < count {
            self.changes.put_resumptions(&self.resumptions);
        }
    }

    pub(crate) fn set_epoch(&mut self, epoch: Epoch) {
        self.epoch_stored = epoch;
        self.changes.put_epoch(epoch);
    }

    /// Records the past intervals, with those that peers reported, and forgets what clients reported.
    pub(crate) fn begin_interval(&mut self, epoch: Epoch) {
        self.remembered.end_interval();
        self.changes.put_past(self.past.list());
        self.set_epoch(epoch);
    }

    pub(crate) fn set_past(&mut self, past: PastIntervals) {
        self.past = past;
        self.changes.put_past(self.past.list());
    }

    pub(crate) fn clear_past(&mut self) {
        self.set_past(PastIntervals::default());
    }

    pub(crate) fn push_past(&mut self, interval: PastInterval) {
        self.past.push(interval, self.info.history.last_epoch_started);
        self.changes.put_past(self.past.list());
    }

    /// Adds a peer's past intervals. They need no commit, because a restarted primary queries its peers again.
    pub(crate) fn adopt_past(&mut self, other: &[PastInterval], present: Epoch) {
        self.past.adopt(other, present);
    }

    /// Appends an entry. Its client waits for no request below `lowest_open`.
    pub(crate) fn append(&mut self, entry: &Arc<LogEntry>, lowest_open: u64) {
        self.log.append(Arc::clone(entry), &mut self.changes);
        if let Some(request) = entry.request {
            self.forget_requests_below(request.client, lowest_open);
        }
        self.edit_info().last_user_version = self.info.last_user_version.max(entry.user_version);
    }

    fn forget_requests_below(&mut self, client: ClientId, lowest_open: u64) {
        self.remembered.note_lowest_open(client, lowest_open);
        self.remembered.forget_below(client, lowest_open, &mut self.changes);
    }

    /// Returns the outcomes of the trimmed entries.
    pub(crate) fn trim_log(&mut self, to: LogVersion) -> Vec<RequestOutcome> {
        self.info_changed = true;
        self.log.trim(to, &mut self.changes)
    }

    /// Takes the authoritative log in place of the local one, for a backfill from the start.
    pub(crate) fn restart_with_log(&mut self, slice: &PgLogSlice) {
        self.log.replace(slice, &mut self.changes);
        self.restart_backfill();
        self.adopt_resumptions(slice);
    }

    /// No object is known to be right, so none is known to be missing either.
    pub(crate) fn restart_backfill(&mut self) {
        self.retain_resumptions(|_| false);
        self.missing.clear(&mut self.changes);
        self.edit_info().backfill = Cursor::Start;
    }

    /// Merges the authoritative log into the log and the missing set. Returns the objects that must be removed.
    pub(crate) fn merge_log(&mut self, slice: &PgLogSlice, divergence: Divergence<'_>) -> Result<BTreeSet<ObjectId>> {
        let cursor = &self.info.backfill;
        let remove = missing::merge(&mut self.log, &mut self.missing, cursor, slice, divergence, &mut self.changes)?;
        self.adopt_resumptions(slice);
        self.retain_resumptions(|resumed| !slice.entries.iter().any(|entry| resumed.excludes(entry.version)));
        self.edit_info().last_update = self.log.head();
        Ok(remove)
    }

    /// The missing set determines `last_complete`, so the PG info changes with it.
    pub(crate) fn insert_missing(&mut self, object: ObjectId, missing: MissingObject) {
        self.missing.insert(object, missing, &mut self.changes);
        self.info_changed = true;
    }

    pub(crate) fn remove_missing(&mut self, object: &ObjectId) {
        self.missing.remove(object, &mut self.changes);
        self.info_changed = true;
    }

    /// Forgets the missing objects that backfill has not reached.
    pub(crate) fn forget_missing_beyond_cursor(&mut self) {
        self.missing.forget_from(&self.info.backfill, &mut self.changes);
        self.info_changed = true;
    }

    /// Whether the client has stopped waiting for the operation. What it reports is kept in memory only.
    pub(crate) fn is_given_up(&mut self, op: &ClientOp) -> bool {
        self.remembered.is_given_up(op)
    }

    pub(crate) fn edit_scrub_record(&mut self, edit: impl FnOnce(&mut ScrubRecord)) {
        edit(&mut self.scrub_record);
        self.changes.put_scrub_record(&self.scrub_record);
    }

    /// Takes a peer's record. A scrub here does not resume at that peer's cursor, unless this member restarts.
    pub(crate) fn adopt_scrub_record(&mut self, record: ScrubRecord) {
        self.changes.put_scrub_record(&record);
        self.scrub_record = ScrubRecord { cursor: None, cursor_depth: None, ..record };
    }

    /// Replaces all pending changes by the removal marker.
    pub(crate) fn mark_gone(&mut self, epoch: Epoch) {
        self.info_changed = false;
        self.changes = Changes::default();
        self.changes.put_gone(epoch);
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
            self.refresh_info();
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
    pub(crate) fn remember(&mut self, outcomes: &[RequestOutcome], view: &View) {
        for outcome in outcomes {
            if !self.remembered.has_answer(outcome.request) && Resumption::of_outcome(outcome).is_none() {
                let records_gaps = view.map.daemons_support(Release::SEVENTH);
                let bound = Bound { max: view.config.requests_remembered_max, records_gaps };
                self.remembered.insert(outcome.clone(), bound, &mut self.changes);
            }
        }
    }

    /// The members of past intervals that may have an object which the primary cannot find. A member is no longer
    /// awaited once it has sent its PG info and needs no rollback, or if it is down and marked lost.
    pub(crate) fn awaited_peers(&self, view: &View, peers: &Peers) -> BTreeSet<PeerId> {
        let has_replied = |peer: PeerId| peer == view.me || peers.contains_key(&peer);
        // A log that was trimmed past the fork cannot roll back.
        let reaches_fork = |tail: LogVersion| tail <= self.log.tail() || self.log.knows(tail);
        let will_roll_back =
            |peer: PeerId| self.is_divergent_stray(view, peers, peer) && reaches_fork(peers[&peer].info.log_tail);
        let mut awaited = BTreeSet::new();
        let last_clean = self.info.history.last_epoch_clean;
        if last_clean > Epoch::ZERO && self.past.known_since(view.interval.since) > last_clean {
            let unknown = view.possible_members_since(last_clean);
            awaited.extend(unknown.filter(|peer| !has_replied(*peer) || will_roll_back(*peer)));
        }
        for interval in self.past.list() {
            let up_set = peers_of(&interval.up, view.interval.shards.is_some());
            for peer in view.interval.acting_in(interval).chain(up_set) {
                let Some(state) = view.map.osds.get(&peer.osd) else { continue };
                let is_lost = !state.up && state.lost_at > interval.first;
                if !is_lost && (!has_replied(peer) || will_roll_back(peer)) {
                    awaited.insert(peer);
                }
            }
        }
        awaited
    }

    /// Whether a stray shard has entries that this log lacks. Until it rolls back, it cannot supply the authoritative
    /// versions of the objects that those entries changed.
    pub(crate) fn is_divergent_stray(&self, view: &View, peers: &Peers, stray: PeerId) -> bool {
        let is_divergent = |head: LogVersion| head > self.log.tail() && !self.log.knows(head);
        view.interval.shards.is_some()
            && !view.interval.is_member(stray)
            && peers.get(&stray).is_some_and(|peer| is_divergent(peer.info.last_update))
            && !self.has_diverged_from(view, peers, stray)
    }

    /// The PG's counts are estimates until the rescan has ended.
    pub(crate) fn request_rescan(&mut self) {
        self.is_rescan_due = true;
        self.changes.put_rescan(true);
    }

    pub(crate) fn finish_rescan(&mut self, objects: u64, bytes: u64) {
        let info = self.edit_info();
        info.objects = objects;
        info.bytes = bytes;
        self.is_rescan_due = false;
        self.changes.put_rescan(false);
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
    pub(crate) fn assert_info(&self) {
        assert!(
            self.info_changed || self.info.last_update == self.log.head() && self.info.log_tail == self.log.tail(),
            "info.log: the PG info says ({}, {}] and the log is ({}, {}]",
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
