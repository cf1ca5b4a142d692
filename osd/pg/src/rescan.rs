//! The rescan after a split or merge: it counts a PG's objects and rebuilds its snapshot index.
//!
//! A split cannot divide the counts or the index, so the primary lists its objects once. Until then the counts are
//! estimates and no clone is trimmed. Each member has its own index, and so rescans when it first becomes primary.
//!
//! Invariant: `objects` and `bytes` of a run are exactly those of the head objects before its position, whatever is
//! written meanwhile.
//!
//! After a restart or in a new interval, the rescan starts over.

use std::collections::BTreeMap;

use types::{Cursor, ObjectId, Result, StoreRead, StoreReadResult, Time, Transaction};

use crate::{
    WorkClass,
    metadata::Metadata,
    outbox::{Outbox, Pending},
    snapshots::index,
    view::View,
    write::{ObjectState, is_users},
};

/// The progress of the rescan in this interval.
#[derive(Debug, Default)]
pub(crate) struct Rescan {
    run: Option<Run>,
    /// The number of the current page. Results for earlier pages are ignored.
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

/// The page that is being read, and the sizes of the head objects that were written meanwhile.
#[derive(Debug, Default)]
struct Page {
    listed: Vec<ObjectId>,
    next: Option<Cursor>,
    written: BTreeMap<ObjectId, Option<u64>>,
}

impl Rescan {
    /// When the next page may be read.
    pub fn deadline(&self) -> Time {
        if self.is_reading() { Time::FAR_FUTURE } else { self.pause_until }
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

    /// Records a head object's size before and after a write. `None` means that the object does not exist.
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

/// The rescan, with the context that it needs.
pub(crate) struct RescanHandler<'a> {
    pub rescan: &'a mut Rescan,
    pub view: &'a View,
    pub meta: &'a mut Metadata,
    pub out: &'a mut Outbox,
}

impl RescanHandler<'_> {
    /// Lists the next page, if a rescan is due and the PG is clean.
    pub(crate) fn progress_rescan(&mut self, is_clean: bool) {
        if !self.meta.is_rescan_due() {
            return;
        }
        if !is_clean {
            self.rescan.run = None;
            return;
        }
        // The rescan uses the permits of trimming, which waits for it.
        if self.out.now < self.rescan.pause_until
            || self.rescan.is_reading()
            || !self.out.permits.may_begin(WorkClass::Trim)
        {
            return;
        }
        let range = self.view.range();
        let run =
            self.rescan.run.get_or_insert_with(|| Run { position: range.begin(), objects: 0, bytes: 0, page: None });
        run.page = Some(Page::default());
        let read = StoreRead::List {
            begin: run.position.clone(),
            end: range.end(),
            objects_max: self.view.config.scan_page_objects,
        };
        self.rescan.pages += 1;
        self.out.read(vec![read], Pending::RescanList(self.rescan.pages));
    }

    /// The page with this number, unless its run has ended.
    fn rescanned_page(&mut self, number: u64) -> Option<&mut Page> {
        if number != self.rescan.pages {
            return None;
        }
        self.rescan.run.as_mut()?.page.as_mut()
    }

    /// Reads the metadata of the listed objects.
    pub(crate) fn continue_rescan(&mut self, number: u64, results: Vec<Result<StoreReadResult>>) {
        let Some(page) = self.rescanned_page(number) else { return };
        let Some(Ok(StoreReadResult::List { objects, next })) = results.into_iter().next() else {
            return self.put_rescan_off("the store cannot list its objects");
        };
        page.listed = objects.into_iter().filter(|object| is_users(object) || object.is_clone()).collect();
        page.next = Some(next);
        let reads: Vec<StoreRead> =
            page.listed.iter().map(|object| StoreRead::Meta { object: object.clone() }).collect();
        if reads.is_empty() {
            return self.finish_rescan_page(number, Vec::new());
        }
        self.out.read(reads, Pending::RescanMeta(number));
    }

    /// Counts the head objects of a page and indexes its clones.
    pub(crate) fn finish_rescan_page(&mut self, number: u64, results: Vec<Result<StoreReadResult>>) {
        if self.rescanned_page(number).is_none() {
            return;
        }
        let range_end = self.view.range().end();
        let Some(run) = &mut self.rescan.run else { return };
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
                Err(error) => return self.put_rescan_off(&format!("{object} cannot be read: {error}")),
            };
            if object.is_clone() {
                let entries = existing.and_then(|existing| index::enter(self.view.pg, &object, &existing.info));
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
            self.end_rescan();
        }
        if !transaction.is_empty() {
            self.meta.commit(self.out, transaction, Pending::Logged(self.meta.log().head()), Vec::new());
        }
    }

    fn end_rescan(&mut self) {
        let Some(run) = self.rescan.run.take() else { return };
        self.meta.finish_rescan(run.objects, run.bytes);
    }

    /// Starts over after a pause, in which a scrub may repair the damage.
    fn put_rescan_off(&mut self, reason: &str) {
        tracing::warn!(pg = %self.view.pg, reason, "cannot rescan the replica yet");
        self.rescan.run = None;
        self.rescan.pause_until = self.out.now + self.view.config.stray_announcement;
    }
}
