//! Looking through a copy once after the group was divided or merged: what of it nobody could divide by name.
//!
//! How many objects a part of a group has, and how large they are, only the store knows; so does which clones preserve
//! which snapshot, since the index of snapshots stays with the group that was divided. Whoever leads a group whose copy
//! here is due for a survey walks it in object order, counts, and enters clones into its own index. Until then counts are
//! estimates, and clones are not trimmed. Each member keeps the mark until it leads itself: its index is its own.
//!
//! Invariant: `objects` and `bytes` of a run are exactly those of the live objects before its position, whatever is written
//! meanwhile. A page that is being read is kept true to what is written after it was begun.
//!
//! A restart, and a new interval, begin anew.

use std::collections::BTreeMap;

use types::{Cursor, ObjectId, Result, StoreRead, StoreReadResult, Time, Transaction};

use crate::{
    WorkClass,
    list::is_users,
    pg::{Pending, Pg},
    snapshots::index,
    turn::Turn,
    write::ObjectState,
};

/// Whether this member's copy must be surveyed, and how far that is.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// Stored.
    pub is_due: bool,
    run: Option<Run>,
    /// Pages so far: names questions and answers.
    pages: u64,
    pause_until: Time,
}

#[derive(Debug)]
struct Run {
    position: Cursor,
    objects: u64,
    bytes: u64,
    page: Option<Page>,
}

/// What is being read, and the sizes of live objects behind the position that were written since; `None` for removed ones.
#[derive(Debug, Default)]
struct Page {
    listed: Vec<ObjectId>,
    next: Option<Cursor>,
    written: BTreeMap<ObjectId, Option<u64>>,
}

impl Survey {
    /// A copy as it was stored.
    pub fn new(is_due: bool) -> Self {
        Self { is_due, ..Self::default() }
    }

    /// Whether a page is being read.
    pub fn is_reading(&self) -> bool {
        self.run.as_ref().is_some_and(|run| run.page.is_some())
    }

    /// The interval ended.
    pub fn end_interval(&mut self) {
        self.run = None;
        self.pause_until = Time::ZERO;
    }

    /// A live object had this size, if it existed, and has this one now, if it does.
    pub fn note_write(&mut self, object: &ObjectId, before: Option<u64>, after: Option<u64>) {
        let Some(run) = &mut self.run else { return };
        if run.position.is_past(object) {
            run.objects = (run.objects + u64::from(after.is_some())).saturating_sub(u64::from(before.is_some()));
            run.bytes = (run.bytes + after.unwrap_or(0)).saturating_sub(before.unwrap_or(0));
        } else if let Some(page) = &mut run.page {
            page.written.insert(object.clone(), after);
        }
    }
}

impl Pg {
    /// Called after every event of a primary that serves.
    pub(crate) fn progress_survey(&mut self, turn: &mut Turn<'_>) {
        if !self.survey.is_due {
            return;
        }
        if !self.may_trim() {
            self.survey.run = None;
            return;
        }
        // It takes the turns of trimming, which waits for it.
        if turn.now < self.survey.pause_until || self.survey.is_reading() || !self.pieces.may_begin(WorkClass::Trim) {
            return;
        }
        let range = self.range();
        let run =
            self.survey.run.get_or_insert_with(|| Run { position: range.begin(), objects: 0, bytes: 0, page: None });
        run.page = Some(Page::default());
        let read = StoreRead::List {
            begin: run.position.clone(),
            end: range.end(),
            objects_max: self.config.scan_page_objects,
        };
        self.survey.pages += 1;
        self.read(vec![read], Pending::SurveyList(self.survey.pages), turn);
    }

    /// When a pause ends.
    pub(crate) fn survey_deadline(&self) -> Time {
        // What waits for the OSD's word needs no clock.
        let waits = self.survey.is_reading() || self.pieces.is_waiting(WorkClass::Trim);
        if !self.survey.is_due || waits || !self.may_trim() { Time::FAR_FUTURE } else { self.survey.pause_until }
    }

    /// The page that a question is of, unless it is of a run that has ended.
    fn surveyed_page(&mut self, number: u64) -> Option<&mut Page> {
        if number != self.survey.pages {
            return None;
        }
        self.survey.run.as_mut()?.page.as_mut()
    }

    /// The objects of a page are known; now their sizes.
    pub(crate) fn continue_survey(&mut self, number: u64, results: Vec<Result<StoreReadResult>>, turn: &mut Turn<'_>) {
        let Some(page) = self.surveyed_page(number) else { return };
        let Some(Ok(StoreReadResult::List { objects, next })) = results.into_iter().next() else {
            return self.put_survey_off("the store cannot list its objects", turn);
        };
        page.listed = objects.into_iter().filter(|object| is_users(object) || object.is_clone()).collect();
        page.next = Some(next);
        let reads: Vec<StoreRead> =
            page.listed.iter().map(|object| StoreRead::Meta { object: object.clone() }).collect();
        if reads.is_empty() {
            return self.finish_survey_page(number, Vec::new(), turn);
        }
        self.read(reads, Pending::SurveyMeta(number), turn);
    }

    /// The sizes are known.
    pub(crate) fn finish_survey_page(
        &mut self,
        number: u64,
        results: Vec<Result<StoreReadResult>>,
        turn: &mut Turn<'_>,
    ) {
        if self.surveyed_page(number).is_none() {
            return;
        }
        let range_end = self.range().end();
        let Some(run) = &mut self.survey.run else { return };
        let Some(Page { listed, next: Some(next), mut written }) = run.page.take() else { return };
        let mut transaction = Transaction::new();
        for (object, result) in listed.into_iter().zip(results) {
            let state = match result {
                Ok(StoreReadResult::Meta(meta)) => ObjectState::new(meta),
                Ok(_) => Err(types::Error::internal("the store returned an unexpected result")),
                Err(error) => Err(error),
            };
            let existing = match state {
                Ok(state) => state.existing,
                Err(error) => return self.put_survey_off(&format!("{object} cannot be read: {error}"), turn),
            };
            if object.is_clone() {
                let entries = existing.and_then(|existing| index::enter(self.pg, &object, &existing.info));
                transaction.ops.extend(entries);
            } else {
                written.entry(object).or_insert(existing.map(|existing| existing.meta.size));
            }
        }
        let sizes = written.iter().filter(|(object, _)| next.is_past(object)).filter_map(|(_, size)| *size);
        for size in sizes {
            run.objects += 1;
            run.bytes += size;
        }
        run.position = next;
        let is_last = run.position == Cursor::End || run.position >= range_end;
        if is_last {
            self.end_survey();
        }
        if !transaction.is_empty() {
            self.commit(transaction, Pending::Logged(self.log.head()), Vec::new(), turn);
        }
    }

    fn end_survey(&mut self) {
        let Some(run) = self.survey.run.take() else { return };
        self.info.objects = run.objects;
        self.info.bytes = run.bytes;
        self.info_changed = true;
        self.survey.is_due = false;
        self.changes.put_survey(false);
    }

    /// Damage is for scrubs to find and to repair; afterwards the survey succeeds.
    fn put_survey_off(&mut self, reason: &str, turn: &mut Turn<'_>) {
        tracing::warn!(pg = %self.pg, reason, "cannot rescan the replica yet");
        self.survey.run = None;
        self.survey.pause_until = turn.now + self.config.stray_announcement;
    }
}
