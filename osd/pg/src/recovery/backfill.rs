//! Filling a copy that the log does not reach: both sides list their objects in order, a page at a time, and what differs is
//! brought over.
//!
//! While that goes on, writes to objects before `passed` go to the target whole, writes behind it as log entries only. A
//! listed page is kept true to what is written after it was listed. The target stores how far its copy is good, so a new
//! primary goes on from there.
//!
//! An object that is missing here too, since no copy of it can be found, does not stop the scan. It is held: the target gets
//! it when it is found or given up, and until then the stored cursor stays before it. If the PG cannot accept writes
//! without the target, the object goes into the target's missing set instead, and the backfill completes.

use std::collections::{BTreeMap, BTreeSet};

use types::{
    Cursor, LogVersion, ObjectId, Time, limits,
    simulation::{Bug, planted},
};
use wire::{BackfillPage, LogEntry, LogEntryKind, MissingObject, PgBody, PushSource};

use super::{
    Recovery, RecoveryHandler, ScanOwner,
    batch::{Batch, OBJECTS_PER_ITEM, count_items},
};
use crate::{PeerId, WorkClass, outbox::Pending, snapshots::before_name};

/// Objects after which the target stores how far it is: a restart repeats at most the comparison of these.
const OBJECTS_PER_CURSOR: usize = 64;

/// A listed page.
#[derive(Debug, Clone)]
pub struct Page {
    end: Cursor,
    objects: BTreeMap<ObjectId, LogVersion>,
}

/// The scan of one target.
#[derive(Debug, Clone)]
pub struct Backfill {
    /// Before it the target is equal, or the object is on its way.
    pub passed: Cursor,
    /// What the target was told last.
    pub told: Cursor,
    told_at: Time,
    /// What the target has on disk.
    pub stored: Cursor,
    since_told: usize,
    own: Option<Page>,
    /// The objects of `own` that were listed as small, and have not changed since.
    small: BTreeSet<ObjectId>,
    theirs: Option<Page>,
    /// Whether the page that is being listed begins where the scan is no longer.
    own_listing_void: bool,
    /// What was written while the page here was being listed.
    own_listing: Option<BTreeMap<ObjectId, Option<LogVersion>>>,
    asked: Option<(Cursor, Time)>,
    /// The last clone that the scan has compared.
    last_clone: Option<ObjectId>,
    /// On their way.
    pub in_flight: BTreeSet<ObjectId>,
    /// Passed, but not sent yet: unavailable here, or without space on the target.
    pub held: BTreeSet<ObjectId>,
}

impl Backfill {
    /// Goes on where the target's copy ends.
    pub fn new(cursor: Cursor) -> Self {
        Self {
            told: cursor.clone(),
            stored: cursor.clone(),
            passed: cursor,
            told_at: Time::ZERO,
            since_told: 0,
            own: None,
            small: BTreeSet::new(),
            theirs: None,
            own_listing_void: false,
            own_listing: None,
            asked: None,
            last_clone: None,
            in_flight: BTreeSet::new(),
            held: BTreeSet::new(),
        }
    }

    /// Whether nothing is left to do until an object is found or given up.
    pub fn waits_for_unfound(&self, is_unavailable: impl Fn(&ObjectId) -> bool) -> bool {
        let is_done_but_for_them = self.passed == Cursor::End && self.in_flight.is_empty() && self.told == self.stored;
        is_done_but_for_them && !self.held.is_empty() && self.held.iter().all(is_unavailable)
    }

    /// Whether the head or a clone of this name is held. A write can copy one to the other, so the target then gets only
    /// the log entries for the whole name.
    pub fn holds_name(&self, object: &ObjectId) -> bool {
        self.held.iter().any(|held| held.is_of_same_name(object))
    }

    /// Whether the scan is at a name that has clones.
    pub fn has_met_clone_of(&self, object: &ObjectId) -> bool {
        self.last_clone.as_ref().is_some_and(|clone| clone.is_of_same_name(object))
    }

    /// Up to where the target's copy is good.
    fn good_to(&self) -> Cursor {
        let first = self.in_flight.first().into_iter().chain(self.held.first()).min();
        let first = first.filter(|_| !planted(Bug::BackfillCursorTooFar));
        not_within_name(first.map_or(self.passed.clone(), |object| Cursor::Before(object.clone())))
    }

    /// Goes back to before a name when the scan is within it: what is about to be made has its place before `passed`. What
    /// the target has been told lies before every name that was not passed whole.
    fn leave_name(&mut self, clone: &ObjectId) -> bool {
        if !self.passed.is_past(clone) || self.passed.is_past(&clone.head_of_name()) {
            return false;
        }
        self.passed = before_name(clone);
        self.own = None;
        self.own_listing_void = self.own_listing.is_some();
        self.theirs = None;
        self.asked = None;
        self.in_flight.retain(|object| !object.is_of_same_name(clone));
        self.held.retain(|object| !object.is_of_same_name(clone));
        true
    }

    fn note_change(&mut self, entry: &LogEntry) {
        let version = match entry.kind {
            LogEntryKind::Modify => Some(entry.version),
            LogEntryKind::Delete => None,
            LogEntryKind::Failed | LogEntryKind::Elsewhere => return,
        };
        if self.passed.is_past(&entry.object) && self.holds_name(&entry.object) {
            self.held.insert(entry.object.clone());
        }
        if !planted(Bug::ScanIgnoresWrites) {
            self.note_version(&entry.object, version);
        }
    }

    /// An object here is of this version now, or gone.
    fn note_version(&mut self, object: &ObjectId, version: Option<LogVersion>) {
        if self.passed.is_past(object) {
            return;
        }
        self.small.remove(object);
        if let Some(listing) = &mut self.own_listing {
            listing.insert(object.clone(), version);
        }
        if let Some(page) = self.own.as_mut().filter(|page| page.end.is_past(object)) {
            page.set(object, version);
        }
    }
}

/// The cursor, or before the name within which it lies: a target's copy has all of a name or nothing.
fn not_within_name(cursor: Cursor) -> Cursor {
    match cursor {
        Cursor::Before(object) if !object.is_pg_meta() && object <= object.head_of_name() => before_name(&object),
        other => other,
    }
}

impl Page {
    fn set(&mut self, object: &ObjectId, version: Option<LogVersion>) {
        match version {
            Some(version) => {
                self.objects.insert(object.clone(), version);
            }
            None => {
                self.objects.remove(object);
            }
        }
    }
}

/// What the scan does with the next object.
enum Step {
    Wait,
    Compare { object: ObjectId, own: Option<LogVersion>, theirs: Option<LogVersion>, is_batched: bool },
    PageDone,
    AllDone,
}

impl Recovery {
    /// A clone is about to be made: no scan stands between it and its live object, so that a target gets both or neither.
    pub(super) fn leave_name_of(&mut self, clone: &ObjectId) {
        for (target, backfill) in &mut self.backfills {
            if backfill.leave_name(clone) {
                self.pushes.retain(|(object, to), _| to != target || !object.is_of_same_name(clone));
            }
        }
    }

    /// A write changes what a listed page says.
    pub(super) fn note_scanned_change(&mut self, entry: &LogEntry) {
        for backfill in self.backfills.values_mut() {
            backfill.note_change(entry);
        }
    }

    /// What was missing here has been found: pages that were listed before lack it, or have what it was.
    pub(super) fn note_scanned_find(&mut self, object: &ObjectId, version: LogVersion) {
        for backfill in self.backfills.values_mut() {
            backfill.note_version(object, Some(version));
        }
    }
}

impl RecoveryHandler<'_> {
    /// Goes on with a target as far as pages and places for objects allow.
    pub(super) fn advance_backfill(&mut self, target: PeerId) {
        self.push_held(target);

        let mut batch = Batch { number: self.recovery.push_reads, objects: 0 };
        loop {
            self.want_pages(target);
            match self.next_step(target, &batch) {
                Step::Wait => break,
                Step::PageDone => {}
                Step::AllDone => {
                    if let Some(backfill) = self.recovery.backfills.get_mut(&target) {
                        backfill.passed = Cursor::End;
                    }
                    break;
                }
                Step::Compare { object, own, theirs, is_batched } => {
                    self.compare(target, &object, own, theirs);
                    if is_batched && let Some(push) = self.recovery.pushes.get_mut(&(object, target)) {
                        push.batch = Some(batch.number);
                        batch.objects += 1;
                    }
                }
            }
        }
        self.hold_missing(target);
        self.tell_progress(target);
    }

    /// What the scan has passed and is missing here cannot be compared.
    fn hold_missing(&mut self, target: PeerId) {
        let Some(backfill) = self.recovery.backfills.get_mut(&target) else { return };
        let (passed, told) = (&backfill.passed, &backfill.told);
        let missing = self.meta.missing().objects().keys().chain(self.recovery.unreadable.objects());
        let missing = missing.filter(|object| passed.is_past(object) && !told.is_past(object));
        let is_marked =
            |object: &ObjectId| self.peers.get(&target).is_some_and(|peer| peer.missing.contains_key(object));
        backfill.held.extend(missing.filter(|object| !is_marked(object)).cloned());
    }

    /// If writes wait for this backfill and only unfound objects remain, has the target record those as missing.
    pub(super) fn mark_unfound(&mut self, target: PeerId) {
        let Some(backfill) = self.recovery.backfills.get(&target) else { return };
        if self.view.interval.accepts_writes()
            || !backfill.waits_for_unfound(|object| self.availability().is_unavailable(object))
        {
            return;
        }
        for object in backfill.held.iter().take(limits::SCAN_PAGE_OBJECTS) {
            let Some(version) = self.availability().unavailable_version(object) else { continue };
            self.out.send(self.view, target, PgBody::ScrubMark { object: object.clone(), version, deleted: false });
        }
    }

    /// The target has recorded a held object as missing, so its cursor may pass the object.
    pub(crate) fn handle_marked_unfound(&mut self, from: PeerId, object: &ObjectId, version: LogVersion) {
        if self.availability().unavailable_version(object) == Some(version)
            && let Some(peer) = self.peers.get_mut(&from)
            && self.recovery.backfills.get_mut(&from).is_some_and(|backfill| backfill.held.remove(object))
        {
            peer.missing.insert(object.clone(), MissingObject { need: version, have: None, deleted: false });
        }
    }

    /// What was held and is no longer missing here follows now.
    fn push_held(&mut self, target: PeerId) {
        let Some(backfill) = self.recovery.backfills.get_mut(&target) else { return };
        let found: Vec<ObjectId> = backfill
            .held
            .extract_if(.., |object| {
                !self.meta.missing().contains(object) && !self.recovery.unreadable.contains(object)
            })
            .collect();
        backfill.in_flight.extend(found.iter().cloned());
        for object in found {
            self.begin_push(&object, target, PushSource::Backfill, None);
        }
    }

    fn want_pages(&mut self, target: PeerId) {
        let Some(backfill) = self.recovery.backfills.get_mut(&target) else { return };
        if backfill.passed == Cursor::End {
            return;
        }
        let begin = backfill.passed.clone();
        let list_own = backfill.own.is_none() && backfill.own_listing.is_none();
        if list_own {
            backfill.own_listing = Some(BTreeMap::new());
        }
        let ask = backfill.theirs.is_none() && backfill.asked.is_none();
        if ask {
            backfill.asked = Some((begin.clone(), self.out.now));
        }
        let objects_max = self.view.config.scan_page_objects;
        if list_own {
            self.begin_scan(ScanOwner::Own(target), begin.clone(), objects_max);
        }
        if ask {
            self.ask_scan(target, begin);
        }
    }

    fn ask_scan(&mut self, target: PeerId, begin: Cursor) {
        let objects_max = u32::try_from(self.view.config.scan_page_objects).unwrap_or(u32::MAX);
        self.out.send(self.view, target, PgBody::BackfillScan { begin, objects_max });
    }

    fn next_step(&mut self, target: PeerId, batch: &Batch) -> Step {
        let limit = self.view.config.recovery_objects_in_flight;
        let Some(backfill) = self.recovery.backfills.get_mut(&target) else { return Step::Wait };
        let pushes =
            self.recovery.pushes.iter().filter(|((_, to), push)| *to == target && push.source == PushSource::Backfill);
        let is_full =
            backfill.in_flight.len() >= limit * OBJECTS_PER_ITEM || count_items(pushes.map(|(_, push)| push)) >= limit;
        if (is_full && !batch.is_open()) || backfill.passed == Cursor::End {
            return Step::Wait;
        }
        let (Some(own), Some(theirs)) = (&mut backfill.own, &mut backfill.theirs) else { return Step::Wait };
        let bound = own.end.clone().min(theirs.end.clone());
        let first = own.objects.keys().next().into_iter().chain(theirs.objects.keys().next()).min().cloned();
        if let Some(object) = first.filter(|object| bound.is_past(object)) {
            let differs = own.objects.get(&object) != theirs.objects.get(&object);
            // The objects of one name go one by one, so that each can share blocks with the one before.
            let follows = backfill.in_flight.iter().any(|other| other.is_of_same_name(&object));
            let is_batched = differs && backfill.small.contains(&object);
            let mut may_begin =
                || (is_batched && batch.is_open()) || (!is_full && self.out.permits.may_begin(WorkClass::Backfill));
            if differs && (follows || !may_begin()) {
                return Step::Wait;
            }
            let (own, theirs) = (own.objects.remove(&object), theirs.objects.remove(&object));
            return Step::Compare { object, own, theirs, is_batched };
        }
        if bound == Cursor::End {
            return Step::AllDone;
        }
        if own.end <= bound {
            backfill.own = None;
        }
        if backfill.theirs.as_ref().is_some_and(|theirs| theirs.end <= bound) {
            backfill.theirs = None;
        }
        backfill.passed = bound;
        Step::PageDone
    }

    pub(crate) fn compare(
        &mut self,
        target: PeerId,
        object: &ObjectId,
        own: Option<LogVersion>,
        theirs: Option<LogVersion>,
    ) {
        let Some(backfill) = self.recovery.backfills.get_mut(&target) else { return };
        backfill.passed = Cursor::after(object);
        backfill.since_told += 1;
        if object.is_clone() {
            backfill.last_clone = Some(object.clone());
        }
        if self.meta.missing().contains(object)
            || self.recovery.unreadable.contains(object)
            || own == theirs
            || own.is_none() && planted(Bug::ScanKeepsRemoved)
        {
            return;
        }
        backfill.in_flight.insert(object.clone());
        let removes = own.is_none().then(|| self.meta.log().head());
        self.begin_push(object, target, PushSource::Backfill, removes);
    }

    pub(super) fn take_own_page(
        &mut self,
        target: PeerId,
        objects: Vec<(ObjectId, LogVersion)>,
        mut small: BTreeSet<ObjectId>,
        end: Cursor,
    ) {
        let Some(backfill) = self.recovery.backfills.get_mut(&target) else { return };
        let Some(changed) = backfill.own_listing.take() else { return };
        if std::mem::take(&mut backfill.own_listing_void) {
            return;
        }
        let mut page = Page { end, objects: objects.into_iter().collect() };
        for (object, version) in changed {
            small.remove(&object);
            if page.end.is_past(&object) {
                page.set(&object, version);
            }
        }
        backfill.own = Some(page);
        backfill.small = small;
    }

    pub(super) fn forget_own_scan(&mut self, owner: &ScanOwner) {
        if let ScanOwner::Own(target) = owner
            && let Some(backfill) = self.recovery.backfills.get_mut(target)
        {
            backfill.own_listing = None;
            backfill.own_listing_void = false;
        }
    }

    /// The target's page.
    pub(crate) fn handle_scanned(&mut self, from: PeerId, page: BackfillPage) {
        let Some(backfill) = self.recovery.backfills.get_mut(&from) else { return };
        if backfill.asked.as_ref().is_some_and(|(begin, _)| *begin == page.begin) {
            backfill.asked = None;
            backfill.theirs = Some(Page { end: page.end, objects: page.objects.into_iter().collect() });
        }
    }

    fn tell_progress(&mut self, target: PeerId) {
        let Some(backfill) = self.recovery.backfills.get_mut(&target) else { return };
        let good_to = backfill.good_to();
        // The scan has copied the effects of writes that the target got as log entries only. If the target stored its
        // cursor without those entries, and peering then discarded the writes, it would not know that it must undo them.
        let committed = self.peers.get(&target).map_or(LogVersion::ZERO, |peer| peer.committed);
        if self.writes.sent_as_log_only(target, committed).any(|object| good_to.is_past(object)) {
            return;
        }
        let is_due = backfill.passed == Cursor::End || backfill.since_told >= OBJECTS_PER_CURSOR;
        if good_to > backfill.told && is_due {
            backfill.told = good_to;
            backfill.since_told = 0;
            self.say_progress(target);
        }
    }

    fn say_progress(&mut self, target: PeerId) {
        let Some(backfill) = self.recovery.backfills.get_mut(&target) else { return };
        backfill.told_at = self.out.now;
        let cursor = backfill.told.clone();
        let (objects, bytes) = (self.meta.info().objects, self.meta.info().bytes);
        self.out.send(self.view, target, PgBody::BackfillProgress { cursor, objects, bytes });
    }

    /// The target has stored its cursor.
    pub(crate) fn handle_progressed(&mut self, from: PeerId, cursor: &Cursor) {
        let Some(backfill) = self.recovery.backfills.get_mut(&from) else { return };
        if *cursor > backfill.told || *cursor <= backfill.stored {
            return;
        }
        backfill.stored = cursor.clone();
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.info.backfill = cursor.clone();
        }
        if *cursor == Cursor::End {
            self.recovery.backfills.remove(&from);
        }
    }

    /// On the target: the copy is good up to here.
    pub(crate) fn handle_backfill_progress(&mut self, from: PeerId, cursor: Cursor) {
        if !self.peering.is_activated_replica() {
            return;
        }
        if cursor > self.meta.info().backfill {
            self.meta.edit_info().backfill = cursor;
        }
        let body = PgBody::BackfillProgressed { cursor: self.meta.info().backfill.clone() };
        let then = vec![self.view.after_commit(from, body)];
        self.meta.commit(self.out, types::Transaction::new(), Pending::Logged(self.meta.log().head()), then);
    }

    /// Sends again what the target has not answered for this long.
    pub(crate) fn resend_backfill(&mut self, target: PeerId, sent_before: Time) {
        let Some(backfill) = self.recovery.backfills.get_mut(&target) else { return };
        if let Some((begin, asked_at)) = &mut backfill.asked
            && *asked_at <= sent_before
        {
            *asked_at = self.out.now;
            let begin = begin.clone();
            self.ask_scan(target, begin);
        }
        let Some(backfill) = self.recovery.backfills.get(&target) else { return };
        if backfill.told > backfill.stored && backfill.told_at <= sent_before {
            self.say_progress(target);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::{Epoch, ObjectName, PoolId};

    use super::*;

    /// A scan went past an object that was not found when its page was listed, but before the comparison: the target
    /// never got it, called itself whole, and served as primary without an acknowledged write.
    #[test]
    fn what_is_found_after_a_page_was_listed_is_compared_too() {
        let object = ObjectId::head(PoolId(1), 7, ObjectName::new("found"));
        let version = |number| LogVersion { epoch: Epoch(3), number };
        let page =
            |objects: &[(ObjectId, LogVersion)]| Page { end: Cursor::End, objects: objects.iter().cloned().collect() };
        let mut backfill = Backfill::new(Cursor::Start);
        for listed in [page(&[]), page(&[(object.clone(), version(1))])] {
            backfill.own = Some(listed);
            backfill.note_version(&object, Some(version(2)));
            let own = backfill.own.take().expect("a page stays");
            assert_eq!(own.objects.get(&object), Some(&version(2)));
        }
        backfill.own_listing = Some(BTreeMap::new());
        backfill.note_version(&object, Some(version(2)));
        assert_eq!(backfill.own_listing.expect("it goes on").get(&object), Some(&Some(version(2))));
    }
}
