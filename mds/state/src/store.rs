//! The volume's key-value map as the MDS sees it: journaled changes over a bounded cache of the index.
//!
//! A change is visible at once. It moves from `dirty` to `flushing` when a checkpoint starts, and into the cache when
//! the index has it. One journal batch and one checkpoint are in flight at most, so the journal has no gaps.
//!
//! A batch is appended only once it is *required*. Bookkeeping that a new MDS would redo is *deferred*: it stays in the
//! open batch until another change, a tick or an action about its inode requires that batch.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    ops::Bound,
};

use crate::{
    Ino,
    format::{self, Change, Entries, Key, RESIDENT_PREFIX},
};

/// A batch takes no further record at this size. With one more record it still fits the deletion reserve.
const BATCH_BYTES: u64 = 128 << 10;
/// The memory that a cached entry needs besides its value and two copies of its key.
const ENTRY_OVERHEAD: u64 = 256;

/// A snapshot id of the metadata pool (zero for the live index) and a key.
pub(crate) type CacheKey = (u64, Vec<u8>);
type Changes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

#[derive(Debug)]
struct Batch {
    sequence: u64,
    changes: Vec<Change>,
    bytes: u64,
    is_open: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Store {
    dirty: Changes,
    dirty_bytes: u64,
    flushing: Changes,
    flushing_bytes: u64,
    /// The batches that have not been sent.
    queue: VecDeque<Batch>,
    /// The newest batch that has a change.
    pub newest: u64,
    /// The newest batch that has a change that is not deferred.
    pub required: u64,
    /// The inodes that have deferred changes.
    deferred: BTreeSet<Ino>,
    /// The inode under which changes are being deferred.
    pub deferring: Option<Ino>,
    pub durable: u64,
    pub checkpoint: u64,
    is_appending: bool,
    /// Values of the index, absent ones included, with the time of their last use. See also [`complete_mark`].
    cache: BTreeMap<CacheKey, (Option<Vec<u8>>, u64)>,
    by_use: BTreeMap<u64, CacheKey>,
    uses: u64,
    /// The keys that unfinished jobs have waited for, with the number of those jobs.
    pins: BTreeMap<CacheKey, u32>,
    pub cache_bytes: u64,
    /// For each running check, the changes that it has not taken yet.
    followers: BTreeMap<u64, Changes>,
}

fn journal_size(key: &[u8], value: Option<&Vec<u8>>) -> u64 {
    (key.len() + value.map_or(0, Vec::len) + 8) as u64
}

fn cache_size(key: &CacheKey, value: Option<&Vec<u8>>) -> u64 {
    (2 * key.1.len() + value.map_or(0, Vec::len)) as u64 + ENTRY_OVERHEAD
}

/// The key that is cached while every entry of the directory is in memory, so that other names need no read.
fn complete_mark(entry: &CacheKey) -> Option<CacheKey> {
    format::directory_prefix(&entry.1).map(|prefix| (entry.0, prefix.to_vec()))
}

impl Store {
    pub fn new(checkpoint: u64) -> Self {
        Self { newest: checkpoint, durable: checkpoint, checkpoint, ..Self::default() }
    }

    /// Applies the next batch of the stored journal.
    pub fn replay(&mut self, changes: Vec<Change>) {
        self.newest += 1;
        self.durable += 1;
        for (key, value) in changes {
            self.dirty_bytes += journal_size(&key, value.as_ref());
            self.dirty.insert(key, value);
        }
    }

    /// Returns the value of a key, or `None` if it must be read from the index.
    pub fn get(&mut self, key: &CacheKey) -> Option<Option<&[u8]>> {
        if key.0 == 0
            && let Some(value) = self.dirty.get(&key.1).or_else(|| self.flushing.get(&key.1))
        {
            return Some(value.as_deref());
        }
        let mark = if self.cache.contains_key(key) { None } else { complete_mark(key) };
        let (value, used) = self.cache.get_mut(mark.as_ref().unwrap_or(key))?;
        self.uses += 1;
        let key = self.by_use.remove(&mem::replace(used, self.uses)).expect("every cached key has a use");
        self.by_use.insert(self.uses, key);
        Some(value.as_deref())
    }

    /// Caches a value that was read from the index, unless a newer one is known.
    pub fn loaded(&mut self, key: CacheKey, value: Option<Vec<u8>>) {
        let is_changed = key.0 == 0 && (self.dirty.contains_key(&key.1) || self.flushing.contains_key(&key.1));
        if !is_changed && !self.cache.contains_key(&key) {
            self.uses += 1;
            self.cache_bytes += cache_size(&key, value.as_ref());
            self.by_use.insert(self.uses, key.clone());
            self.cache.insert(key, (value, self.uses));
        }
    }

    /// Records that the index has no entry of a directory.
    pub fn note_new_directory(&mut self, ino: Ino) {
        self.loaded(complete_mark(&(0, Key::Entry(ino, 0).encode())).expect("the key is an entry's"), None);
    }

    /// Applies the journaled changes to a page of the live index that covers the keys from `from` up to `next`.
    pub fn overlay(&self, entries: Entries, prefix: &[u8], from: &[u8], next: Option<&[u8]>) -> Entries {
        let mut page: BTreeMap<_, _> = entries.into_iter().collect();
        for changes in [&self.flushing, &self.dirty] {
            let following = changes.range::<[u8], _>((Bound::Included(from.max(prefix)), Bound::Unbounded));
            let is_covered = |key: &[u8]| key.starts_with(prefix) && next.is_none_or(|next| key < next);
            for (key, value) in following.take_while(|(key, _)| is_covered(key)) {
                match value {
                    Some(value) => page.insert(key.clone(), value.clone()),
                    None => page.remove(key),
                };
            }
        }
        page.into_iter().collect()
    }

    /// The batch that the next change goes into.
    pub fn open_sequence(&self) -> u64 {
        self.queue.back().filter(|batch| batch.is_open).map_or(self.newest + 1, |batch| batch.sequence)
    }

    /// Changes a key. All changes up to the next [`Self::end_record`] become durable together.
    pub fn change(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        let bytes = journal_size(&key, value.as_ref());
        if self.open_sequence() > self.newest {
            self.newest += 1;
            self.queue.push_back(Batch { sequence: self.newest, changes: Vec::new(), bytes: 0, is_open: true });
        }
        let batch = self.queue.back_mut().expect("a batch is open");
        batch.changes.push((key.clone(), value.clone()));
        batch.bytes += bytes;
        self.dirty_bytes += bytes;
        for changes in self.followers.values_mut() {
            changes.insert(key.clone(), value.clone());
        }
        let key = (0, key);
        self.uncache(&key);
        self.dirty.insert(key.1, value);
        match self.deferring {
            Some(ino) => drop(self.deferred.insert(ino)),
            None => self.require_all(),
        }
    }

    /// Returns the changes since the job's previous call, and collects further ones.
    pub fn follow(&mut self, job: u64) -> Changes {
        mem::take(self.followers.entry(job).or_default())
    }

    pub fn stop_following(&mut self, job: u64) {
        self.followers.remove(&job);
    }

    pub fn require_all(&mut self) {
        self.required = self.newest;
        self.deferred.clear();
    }

    /// Requires the deferred changes of an inode.
    pub fn require(&mut self, ino: Ino) {
        if self.deferred.contains(&ino) {
            self.require_all();
        }
    }

    pub fn end_record(&mut self) {
        if let Some(batch) = self.queue.back_mut() {
            batch.is_open &= batch.bytes < BATCH_BYTES;
        }
    }

    /// Takes the next required batch to append, unless one is in flight.
    pub fn start_append(&mut self) -> Option<(u64, Vec<u8>)> {
        let batch = self.queue.pop_front_if(|batch| !self.is_appending && batch.sequence <= self.required)?;
        assert_eq!(batch.sequence, self.durable + 1, "the journal would have a gap");
        self.is_appending = true;
        Some((batch.sequence, format::encode_batch(batch.sequence, &batch.changes)))
    }

    pub fn finish_append(&mut self) {
        assert!(mem::take(&mut self.is_appending), "no journal batch is in flight");
        self.durable += 1;
    }

    pub fn dirty_bytes(&self) -> u64 {
        self.dirty_bytes
    }

    pub fn journal_bytes(&self) -> u64 {
        self.dirty_bytes + self.flushing_bytes
    }

    /// Takes the changes up to the newest batch for write-back, unless there are none or a checkpoint is in flight.
    pub fn start_checkpoint(&mut self) -> Option<Vec<Change>> {
        if self.dirty.is_empty() || !self.flushing.is_empty() {
            return None;
        }
        if let Some(batch) = self.queue.back_mut() {
            batch.is_open = false;
        }
        self.flushing = mem::take(&mut self.dirty);
        self.flushing_bytes = mem::take(&mut self.dirty_bytes);
        Some(self.flushing.clone().into_iter().collect())
    }

    /// Call this only when no read is in flight that started before the index had the changes.
    pub fn finish_checkpoint(&mut self, through: u64) {
        assert!((self.checkpoint..=self.durable).contains(&through), "the index has overtaken the journal");
        (self.checkpoint, self.flushing_bytes) = (through, 0);
        for (key, value) in mem::take(&mut self.flushing) {
            if value.is_some() && !key.starts_with(RESIDENT_PREFIX) {
                self.loaded((0, key), value);
            }
        }
    }

    /// Keeps a key cached once it is loaded, so that a job that needs several keys finishes however small the cache is.
    pub fn pin(&mut self, key: CacheKey) {
        *self.pins.entry(key).or_default() += 1;
    }

    pub fn unpin(&mut self, key: &CacheKey) {
        match self.pins.get_mut(key) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(self.pins.remove(key)),
        }
    }

    /// Drops the least recently used values that are not pinned.
    pub fn shrink_to(&mut self, bytes: u64) {
        let mut from = 0;
        while self.cache_bytes > bytes
            && let Some((&used, key)) = self.by_use.range(from..).find(|(_, key)| !self.pins.contains_key(*key))
        {
            from = used;
            for key in complete_mark(key).into_iter().chain([key.clone()]) {
                self.uncache(&key);
            }
        }
    }

    pub fn assert_invariants(&self) {
        assert!(self.checkpoint <= self.durable && self.durable <= self.newest && self.required <= self.newest);
        let unsent = self.newest - self.durable - u64::from(self.is_appending);
        assert_eq!(self.queue.len() as u64, unsent, "a batch is neither durable, in flight nor queued");
        assert_eq!(self.cache.len(), self.by_use.len(), "the cache and its order of use disagree");
        assert!(self.deferring.is_none(), "changes are deferred between events");
    }

    fn uncache(&mut self, key: &CacheKey) {
        if let Some((value, used)) = self.cache.remove(key) {
            self.by_use.remove(&used);
            self.cache_bytes -= cache_size(key, value.as_ref());
        }
    }
}
