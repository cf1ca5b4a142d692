//! The log of a placement group: what happened to which object, newest last, bounded.
//!
//! Owns: the entries above the tail and an index over them. Does not know: objects' content, the store.
//!
//! Invariants
//! 1. Entries are in version order, all above the tail; the head is the last one's version, or the tail.
//! 2. `index` has been told of all entries, and has no more than [`INDEXED_PER_ENTRY_MAX`] keys for each.
//! 3. Every change is noted in [`Changes`], so that the store holds the same log as memory after the next commit.

mod bundles;
mod index;

use std::{collections::VecDeque, sync::Arc};

use types::{
    LogVersion, ObjectId, PgId, PgRange, RequestId, Result,
    simulation::{Bug, planted},
};
use wire::{LogEntry, LogEntryKind, PgLogSlice, RequestOutcome};

pub(crate) use self::bundles::StoredLog;
use self::{bundles::Bundles, index::LogIndex};
use crate::stored::Changes;

/// Bytes of a log entry besides names: versions, request, times, indexes.
const ENTRY_BYTES_FIXED: usize = 160;

/// Index keys per log entry above which the index is rebuilt. It keeps the keys of trimmed entries until then.
const INDEXED_PER_ENTRY_MAX: usize = 2;

/// Versions after which an asserting machine looks at the whole log again.
const WHOLE_CHECK_EVERY: u64 = 32;

/// The log.
#[derive(Debug, Clone, Default)]
pub struct PgLog {
    tail: LogVersion,
    /// Kept beside the entries: it is asked for with every event, and the newest entry has left the processor's cache by then.
    head: LogVersion,
    /// Shared with messages that carry them. Each lies for itself: what a trimmed entry leaves, the next one takes.
    entries: VecDeque<Arc<LogEntry>>,
    index: LogIndex,
    bundles: Bundles,
    bytes: usize,
}

/// What the log remembers of a request.
pub fn outcome_of(entry: &LogEntry) -> Option<RequestOutcome> {
    entry.request.map(|request| RequestOutcome {
        request,
        version: entry.version,
        user_version: entry.user_version,
        failure: entry.failure.clone(),
        outputs: entry.outputs.clone(),
        failed_steps: entry.failed_steps.clone(),
    })
}

/// The place of an entry of an object that is not the group's.
fn elsewhere(pg: PgId, version: LogVersion) -> LogEntry {
    LogEntry::new(LogEntryKind::Elsewhere, ObjectId::pg_meta(pg), version)
}

fn entry_bytes(entry: &LogEntry) -> usize {
    let name = &entry.object.name;
    let outputs: usize = entry.outputs.iter().map(|(_, output)| output.len()).sum();
    let failed = size_of_val(&entry.failed_steps[..]);
    ENTRY_BYTES_FIXED
        + failed
        + name.namespace.len()
        + name.key.len()
        + name.name.len()
        + entry.rollback.len()
        + outputs
}

impl PgLog {
    /// From what was stored; `Damaged` when that is no log.
    pub fn open(tail: LogVersion, stored: StoredLog) -> Result<Self> {
        let (entries, bundles) = stored.open(tail)?;
        Ok(Self { bundles, ..Self::new(tail, entries) })
    }

    /// One of which nothing is stored.
    pub(crate) fn new(tail: LogVersion, entries: Vec<LogEntry>) -> Self {
        let mut log = Self { tail, entries: entries.into_iter().map(Arc::new).collect(), ..Self::default() };
        log.index();
        log
    }

    /// Lets the store follow a change other than appending and trimming, which has left all up to this version as it was.
    fn store_anew_above(&mut self, above: LogVersion, changes: &mut Changes) {
        let kept = self.bundles.cut(above, changes);
        let first = self.entries.partition_point(|entry| entry.version <= kept);
        self.entries.range(first..).for_each(|entry| self.bundles.append(entry, changes));
    }

    fn index(&mut self) {
        self.head = self.entries.back().map_or(self.tail, |entry| entry.version);
        self.index = LogIndex::of(&self.entries);
        self.bytes = self.entries().map(entry_bytes).sum();
    }

    /// The version before the first entry.
    pub fn tail(&self) -> LogVersion {
        self.tail
    }

    /// The newest version.
    pub fn head(&self) -> LogVersion {
        self.head
    }

    /// How many entries there are.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Oldest first.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &LogEntry> + ExactSizeIterator {
        self.entries.iter().map(|entry| &**entry)
    }

    /// The entry of this version.
    pub fn entry(&self, version: LogVersion) -> Option<&LogEntry> {
        let at = self.entries.binary_search_by_key(&version, |entry| entry.version).ok()?;
        self.entries.get(at).map(|entry| &**entry)
    }

    /// Whether this version is in the log's history as far as it reaches.
    pub fn knows(&self, version: LogVersion) -> bool {
        version == self.tail || self.entry(version).is_some()
    }

    /// The newest entry that changed the object.
    pub fn newest_of(&self, object: &ObjectId) -> Option<&LogEntry> {
        self.entry(self.index.object(object, &self.entries)?)
    }

    /// The entry that a request became.
    pub fn entry_of_request(&self, request: RequestId) -> Option<&LogEntry> {
        self.entry(self.index.request(request, &self.entries)?)
    }

    /// Adds an entry behind the others.
    pub fn append(&mut self, entry: Arc<LogEntry>, changes: &mut Changes) {
        assert!(entry.version > self.head(), "an entry is newer than those before it");
        self.bundles.append(&entry, changes);
        self.index.add(&entry);
        self.bytes += entry_bytes(&entry);
        self.head = entry.version;
        self.entries.push_back(entry);
    }

    /// Forgets entries up to this version, inclusive; gives back what must be remembered of them.
    pub fn trim(&mut self, to: LogVersion, changes: &mut Changes) -> Vec<RequestOutcome> {
        // Most writes trim nothing, and the tail tells that without a look at the oldest entry.
        if to <= self.tail {
            return Vec::new();
        }
        // No cache has them any more. Unlike letting them go, this loop lets the processor wait for many at once.
        let mut count = 0;
        for entry in self.entries.iter().take_while(|entry| entry.version <= to) {
            self.bytes -= entry_bytes(entry);
            self.tail = entry.version;
            count += 1;
        }
        self.bundles.trim(self.tail, changes);
        let mut outcomes = Vec::with_capacity(count);
        outcomes.extend(self.entries.drain(..count).filter_map(|entry| outcome_of(&entry)));
        if self.index.len() > INDEXED_PER_ENTRY_MAX * self.entries.len() {
            self.index = LogIndex::of(&self.entries);
        }
        outcomes
    }

    /// Takes off all entries above this version; gives them back, oldest first.
    pub fn cut(&mut self, above: LogVersion, changes: &mut Changes) -> Vec<Arc<LogEntry>> {
        let at = self.entries.partition_point(|entry| entry.version <= above);
        let cut: Vec<Arc<LogEntry>> = self.entries.drain(at..).collect();
        if !cut.is_empty() {
            self.store_anew_above(above, changes);
            self.index();
        }
        cut
    }

    /// Takes over what the slice has from before this log's tail, so that it reaches members that are further behind.
    pub fn extend_back(&mut self, slice: &PgLogSlice, changes: &mut Changes) {
        let joins = slice.tail < self.tail && slice.entries.iter().any(|entry| entry.version == self.tail);
        if !joins {
            return;
        }
        for entry in slice.entries.iter().rev().filter(|entry| entry.version <= self.tail) {
            self.entries.push_front(Arc::clone(entry));
        }
        self.tail = slice.tail;
        self.put_all(changes);
        self.index();
    }

    /// Becomes this slice.
    pub fn replace(&mut self, slice: &PgLogSlice, changes: &mut Changes) {
        self.tail = slice.tail;
        self.entries = slice.entries.iter().cloned().collect();
        self.put_all(changes);
        self.index();
    }

    /// Keeps what happened to objects of this range. The other entries keep their places only: so the log joins the logs of
    /// other members wherever it did before.
    pub fn narrow(&mut self, pg: PgId, range: &PgRange, changes: &mut Changes) {
        for entry in self.entries.iter_mut().filter(|entry| !range.contains(&entry.object)) {
            *entry = Arc::new(elsewhere(pg, entry.version));
        }
        self.put_all(changes);
        self.index();
    }

    /// Forgets all entries: the log goes on behind this version.
    pub fn begin_after(&mut self, version: LogVersion, changes: &mut Changes) {
        self.entries.clear();
        self.tail = version;
        self.put_all(changes);
        self.index();
    }

    /// Notes all of it, in the place of what was stored, or for a copy that has nothing on disk yet.
    pub fn put_all(&mut self, changes: &mut Changes) {
        self.store_anew_above(LogVersion::ZERO, changes);
    }

    /// What comes after this version; all when that is not known here.
    pub fn slice_after(&self, since: LogVersion, requests: Vec<RequestOutcome>) -> PgLogSlice {
        let tail = if self.knows(since) { since } else { self.tail };
        let at = self.entries.partition_point(|entry| entry.version <= tail);
        PgLogSlice { tail, entries: self.entries.range(at..).cloned().collect(), requests }
    }

    /// Up to where the log should be trimmed so that it keeps `keep` entries, never past `committed`.
    pub fn trim_target(
        &self,
        entries_max: usize,
        entries_min: usize,
        bytes_max: usize,
        committed: LogVersion,
    ) -> LogVersion {
        if self.entries.len() <= entries_max && self.bytes <= bytes_max {
            return self.tail;
        }
        let mut surplus = self.entries.len().saturating_sub(entries_min);
        let mut bytes = self.bytes;
        let mut target = self.tail;
        for entry in &self.entries {
            let is_open = entry.version > committed && !planted(Bug::TrimBeyondCommitted);
            if (surplus == 0 && bytes <= bytes_max) || is_open {
                break;
            }
            surplus = surplus.saturating_sub(1);
            bytes -= entry_bytes(entry);
            target = entry.version;
        }
        target
    }

    /// Panics when an invariant does not hold. Called after every event, so it looks at the newest entry, where changes
    /// are, and at everything each time the log has grown by [`WHOLE_CHECK_EVERY`].
    pub fn assert_invariants(&self) {
        if self.head().number.is_multiple_of(WHOLE_CHECK_EVERY) {
            self.assert_whole();
        }
        assert!(self.index.len() <= INDEXED_PER_ENTRY_MAX * self.entries.len(), "log.index: it outgrows the log");
        let last = self.entries.back().map_or(self.tail, |entry| entry.version);
        assert_eq!(self.head, last, "log.order: the head is not the newest version");
        let Some(newest) = self.entries.back() else { return };
        let before = self.entries.len().checked_sub(2).map_or(self.tail, |at| self.entries[at].version);
        assert!(newest.version > before, "log.order: entry {} follows {before}", newest.version);
    }

    /// The same for the whole log.
    pub fn assert_whole(&self) {
        let mut before = self.tail;
        for entry in &self.entries {
            assert!(entry.version > before, "log.order: entry {} follows {before}", entry.version);
            before = entry.version;
        }
        // On a copy: a lookup builds the index, and assertions must not change the code path.
        let index = self.index.clone();
        for entry in self.entries() {
            let object = entry.kind.changes_object().then(|| index.object(&entry.object, &self.entries));
            let request = entry.request.map(|request| index.request(request, &self.entries));
            let is_indexed = object.into_iter().chain(request).all(|found| found >= Some(entry.version));
            assert!(is_indexed, "log.index: entry {} is not found, nor a newer one", entry.version);
        }
    }
}

#[cfg(test)]
mod tests;
