//! A run from its beginning to its record.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use types::{Cursor, Time, limits};
use wire::{PgBody, ScrubDepth, ScrubOrder};

use super::{Phase, Place, Run, Scrub, ScrubHandler};
use crate::{Action, PeerId, WorkClass, background::Permits};

impl Scrub {
    /// When a scrub wants to be woken.
    pub(crate) fn scrub_deadline(&self, is_serving: bool, is_clean: bool, permits: &Permits) -> Time {
        if let Some((_, until)) = self.place_for {
            return until;
        }
        if !is_serving {
            return Time::FAR_FUTURE;
        }
        match &self.run {
            Some(run)
                if is_clean
                    && run.chunk.is_none()
                    && run.phase > Phase::Places
                    && !permits.is_waiting(WorkClass::Scrub) =>
            {
                run.pause_until
            }
            // Answers and the OSD's word wake it, and `retry` asks for answers again.
            Some(_) => Time::FAR_FUTURE,
            // An interval that ends looks at once, but places that were refused are not asked for before their time.
            None => self.look_at.max(self.put_off_until),
        }
    }
}

impl ScrubHandler<'_> {
    pub(crate) fn begin_run_if_due(&mut self, is_clean: bool) {
        if self.scrub.run.is_some() || self.scrub.ordered.is_none() && self.out.now < self.scrub.look_at {
            return;
        }
        if self.out.now < self.scrub.put_off_until {
            return;
        }
        if !is_clean {
            self.scrub.look_at = self.out.now + self.view.config.retry;
            return;
        }
        if self.plan_scrubs(self.out.now) {
            self.publish_scrub_record();
        }
        self.scrub.run = Some(match self.scrub_wanted(self.out.now) {
            Some((depth, order)) => self.new_run(depth, order, self.out.now),
            None if self.is_recheck_wanted() => {
                Run { is_recheck: true, ..self.new_run(ScrubDepth::Data, None, self.out.now) }
            }
            None => {
                self.scrub.look_at = self.next_look(self.out.now);
                return;
            }
        });
        if self.scrub.place == Place::None {
            self.scrub.place = Place::Asked;
            self.out.act(Action::RequestScrubPlace);
        }
    }

    fn new_run(&self, depth: ScrubDepth, order: Option<ScrubOrder>, now: Time) -> Run {
        let record = self.meta.scrub_record();
        // A scheduled run goes on where the one before was interrupted; an operator wants to hear of the whole.
        let goes_on = order.is_none() && record.cursor_depth == Some(depth);
        let position = record.cursor.clone().filter(|_| goes_on);
        let stamp_ms = if position.is_some() { record.cursor_stamp_ms } else { self.wall_ms(now) };
        Run {
            depth,
            order,
            is_recheck: false,
            phase: Phase::Places,
            stamp_ms,
            version: self.meta.log().head(),
            places: BTreeMap::new(),
            position: position.unwrap_or(Cursor::Start),
            targets: VecDeque::new(),
            suspects: BTreeSet::new(),
            suspects_beyond: 0,
            known: BTreeSet::new(),
            found: Vec::new(),
            attempted: BTreeSet::new(),
            salvaged: BTreeSet::new(),
            repaired: 0,
            chunk: None,
            chunk_objects: self.view.config.scrub.chunk_objects(depth),
            preemptions: 0,
            pause_until: now,
            saved_at: now,
        }
    }

    /// One step of the run; says whether another may follow at once.
    pub(crate) fn step_run(&mut self, is_clean: bool) -> bool {
        if self.scrub.run.is_none() {
            return false;
        }
        if !is_clean {
            self.hold_run();
            return false;
        }
        let Some(run) = &self.scrub.run else { return false };
        match (run.phase, &run.chunk) {
            (Phase::Places, _) => self.gather_places(),
            (_, Some(_)) => self.step_chunk(),
            (_, None) if self.out.now < run.pause_until => false,
            (Phase::Search, None) => self.search_on(),
            (Phase::Confirm, None) => self.confirm_on(),
        }
    }

    /// Pauses the scrub until recovery has ended.
    fn hold_run(&mut self) {
        let Some(run) = &self.scrub.run else { return };
        if run.chunk.as_ref().is_some_and(|chunk| !chunk.is_marking()) {
            self.drop_chunk();
        }
    }

    fn gather_places(&mut self) -> bool {
        if self.scrub.place != Place::Held {
            return false;
        }
        let others: Vec<PeerId> = self.view.write_members();
        let Some(run) = &mut self.scrub.run else { return false };
        let mut ask = Vec::new();
        for osd in &others {
            let place = run.places.entry(*osd).or_default();
            if *place == Place::None {
                *place = Place::Asked;
                ask.push(*osd);
            }
        }
        let complete = others.iter().all(|osd| run.places.get(osd) == Some(&Place::Held));
        if complete {
            run.phase = Phase::Search;
            // An order that came while this run waited for places is for the next one.
            if self.scrub.ordered == run.order {
                self.scrub.ordered = None;
            }
        }
        for osd in ask {
            self.out.send(self.view, osd, PgBody::ScrubReserve);
        }
        complete
    }

    /// A member's answer.
    pub(crate) fn handle_scrub_reserved(&mut self, from: PeerId, granted: bool) {
        let Some(run) = self.scrub.run.as_mut().filter(|run| run.phase == Phase::Places) else { return };
        if granted {
            run.places.insert(from, Place::Held);
        } else {
            self.put_scrub_off();
        }
    }

    /// An OSD refused its reservation: all are released, and requested again later. No PG waits while it holds one, so
    /// two groups cannot wait for each other.
    pub(super) fn put_scrub_off(&mut self) {
        self.end_run();
        // Neighbours in the pool come back at different times.
        self.scrub.look_at = self.out.now + self.view.config.retry * (1 + self.view.pg.seed % 4);
        self.scrub.put_off_until = self.scrub.look_at;
    }

    /// An OSD's metadata is too damaged to list a chunk. Waiting for that OSD would block the chunk's writes and keep the
    /// reservations from other PGs.
    pub(super) fn abandon_scrub(&mut self, damaged: PeerId) {
        const RETRY_AFTER: std::time::Duration = std::time::Duration::from_secs(3600);
        tracing::warn!(pg = %self.view.pg, osd = %damaged, "abandoning the scrub, because an OSD has damaged metadata");
        self.drop_chunk();
        self.end_run();
        self.scrub.put_off_until = self.out.now + RETRY_AFTER;
    }

    fn end_run(&mut self) {
        let Some(run) = self.scrub.run.take() else { return };
        for osd in run.places.into_keys() {
            self.out.send(self.view, osd, PgBody::ScrubRelease);
        }
        self.release_scrub_place();
        self.scrub.job = None;
    }

    fn search_on(&mut self) -> bool {
        if self.scrub.run.as_ref().is_some_and(|run| run.is_recheck) {
            self.begin_recheck();
            return true;
        }
        let end = self.view.range().end();
        let Some(run) = &mut self.scrub.run else { return false };
        if run.position >= end {
            run.phase = Phase::Confirm;
            run.known = self.meta.inconsistent().iter().map(|found| found.object.clone()).collect();
            run.targets = run.suspects.union(&run.known).cloned().collect();
            return true;
        }
        if self.out.permits.may_begin(WorkClass::Scrub) {
            self.begin_chunk_listing();
        }
        false
    }

    /// Skips the search. The findings about unchanged objects stay as they are.
    fn begin_recheck(&mut self) {
        let (changed, kept): (Vec<_>, Vec<_>) =
            self.meta.inconsistent().iter().cloned().partition(|found| self.has_changed(found));
        let Some(run) = &mut self.scrub.run else { return };
        run.suspects_beyond = self.meta.scrub_record().errors.saturating_sub(self.meta.inconsistent().len() as u64);
        run.known = self.meta.inconsistent().iter().map(|found| found.object.clone()).collect();
        run.suspects.clone_from(&run.known);
        run.targets = changed.into_iter().map(|found| found.object).collect();
        (run.found, run.phase) = (kept, Phase::Confirm);
    }

    fn confirm_on(&mut self) -> bool {
        let Some(run) = &mut self.scrub.run else { return false };
        if !run.targets.is_empty() && !self.out.permits.may_begin(WorkClass::Scrub) {
            return false;
        }
        match run.targets.pop_front() {
            Some(object) => self.begin_target_chunk(&object),
            None => self.finish_run(),
        }
        true
    }

    fn finish_run(&mut self) {
        let Some(run) = &mut self.scrub.run else { return };
        let mut found = std::mem::take(&mut run.found);
        // Reads may have met further damage since the search ended.
        let is_unseen = |object: &types::ObjectId| !run.known.contains(object) && !run.suspects.contains(object);
        let unseen = self.meta.inconsistent().iter().filter(|met| is_unseen(&met.object));
        let added: Vec<_> = unseen.filter(|met| found.iter().all(|own| own.object != met.object)).cloned().collect();
        found.extend(added);
        found.truncate(limits::INCONSISTENT_OBJECTS_MAX);
        let (stamp_ms, version, depth) = (run.stamp_ms, run.version, run.depth);
        let (beyond, repaired, is_recheck) = (run.suspects_beyond, run.repaired, run.is_recheck);
        let due = (self.due_after(ScrubDepth::Metadata, stamp_ms), self.due_after(ScrubDepth::Data, stamp_ms));
        let mut record = self.meta.scrub_record().clone();
        if !is_recheck {
            (record.scrub_version, record.scrub_stamp_ms, record.scrub_due_ms) = (version, stamp_ms, due.0);
            if depth == ScrubDepth::Data {
                (record.deep_version, record.deep_stamp_ms, record.deep_due_ms) = (version, stamp_ms, due.1);
            }
            (record.cursor, record.cursor_depth, record.cursor_stamp_ms) = (None, None, 0);
        }
        let listed = u64::try_from(found.len()).unwrap_or(u64::MAX);
        record.errors = listed.saturating_add(beyond);
        record.repaired += repaired;
        if listed > 0 && !is_recheck {
            // ERROR: a person must look. What is wrong with which object is in the list.
            tracing::error!(pg = %self.view.pg, objects = record.errors, "a scrub found objects that it could not repair");
        }
        if repaired > 0 {
            tracing::info!(pg = %self.view.pg, objects = repaired, "a scrub found and repaired objects");
        }
        self.meta.edit_scrub_record(|own| *own = record);
        self.meta.set_found(found);
        self.publish_scrub_record();
        self.end_run();
        self.scrub.checked_through = version;
        // A client may keep writing to a damaged object, so rechecks pause.
        self.scrub.look_at = if is_recheck { self.next_look(self.out.now) } else { self.out.now };
    }

    /// Remembers where a restart goes on: before the first suspect, since suspects are not stored.
    pub(super) fn save_cursor(&mut self, now: Time) {
        let every = self.view.config.scrub.cursor_saved_every;
        let Some(run) = &mut self.scrub.run else { return };
        if run.phase != Phase::Search || run.order.is_some() || now < run.saved_at + every {
            return;
        }
        run.saved_at = now;
        let cursor = match run.suspects.first() {
            Some(suspect) => Cursor::Before(suspect.clone()).min(run.position.clone()),
            None => run.position.clone(),
        };
        self.meta.edit_scrub_record(|record| {
            record.cursor = Some(cursor);
            record.cursor_depth = Some(run.depth);
            record.cursor_stamp_ms = run.stamp_ms;
        });
    }

    /// Something about an object is not as it should be; it will be looked at again.
    pub(super) fn suspect(&mut self, object: types::ObjectId) {
        let Some(run) = &mut self.scrub.run else { return };
        if run.suspects.len() < limits::INCONSISTENT_OBJECTS_MAX {
            run.suspects.insert(object);
        } else {
            run.suspects_beyond += 1;
        }
    }

    /// Whether what is found may be repaired: an operator said so, or it is little enough to be rot and not a disaster that
    /// a person should see first.
    pub(super) fn may_repair(&self) -> bool {
        let Some(run) = &self.scrub.run else { return false };
        let suspects = u64::try_from(run.suspects.len()).unwrap_or(u64::MAX).saturating_add(run.suspects_beyond);
        run.order == Some(ScrubOrder::Repair) || suspects <= self.view.config.scrub.auto_repair_objects_max
    }

    /// Asks again what has not been answered; of one OSD, or of all that were asked at or before a time.
    pub(crate) fn resend_scrub(&mut self, of: Option<PeerId>, asked_before: Time) {
        let Some(run) = &self.scrub.run else { return };
        let is_meant = |osd: &PeerId| of.is_none_or(|of| of == *osd);
        if run.phase == Phase::Places {
            let unanswered = run.places.iter().filter(|(osd, place)| is_meant(osd) && **place == Place::Asked);
            for osd in unanswered.map(|(osd, _)| *osd).collect::<Vec<_>>() {
                self.out.send(self.view, osd, PgBody::ScrubReserve);
            }
            return;
        }
        self.resend_chunk(of, asked_before);
    }
}
