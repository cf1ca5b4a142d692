//! The log of deferred changes, and what the MDS has delegated for them (decision 0371). It does no I/O.

use std::{
    collections::{BTreeSet, VecDeque},
    mem,
    ops::Range,
    sync::Arc,
    time::Duration,
};

use mds_state::{
    Credentials, Ino,
    deferred::{BATCH_ENTRIES_MAX, Delegation, LogEntry},
    format,
    protocol::{Claim, Context, Operation, Request, SLOTS},
};
use types::Time;

/// Entries at which further changes wait.
const ENTRIES_MAX: usize = 4 * BATCH_ENTRIES_MAX;
/// Entries at which a batch leaves before the next tick.
const BATCH_ENTRIES_MIN: usize = BATCH_ENTRIES_MAX / 2;
/// A batch takes no further entry at this size.
const BATCH_BYTES: usize = 128 << 10;
/// How long unused exclusive leases are kept.
const IDLE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Log {
    /// The entries after number `applied`.
    entries: VecDeque<LogEntry>,
    applied: u64,
    /// The entries up to this number are sent as soon as possible.
    due: u64,
    /// Another client waits, so every entry until the next tick is due at once.
    is_urgent: bool,
    in_flight: Option<Box<Request>>,
    /// The number of the newest `ReturnLeases`.
    returned: u64,
    exclusive: BTreeSet<Ino>,
    /// When the delegation was last used; `None` without one.
    used_at: Option<Time>,
    numbers: Range<Ino>,
    bytes: u64,
    context: Arc<Context>,
}

impl Log {
    pub fn is_full(&self) -> bool {
        self.entries.len() >= ENTRIES_MAX
    }

    /// Whether the loss of the log would lose anything.
    pub fn has_changes(&self) -> bool {
        self.entries.iter().any(|entry| *entry != LogEntry::ReturnLeases)
    }

    pub fn needs_release_5(&self) -> bool {
        self.entries.iter().any(|entry| matches!(entry, LogEntry::Change(change) if change.kind.needs_release_5()))
    }

    pub fn is_applied(&self, number: u64) -> bool {
        self.applied >= number
    }

    pub fn push(&mut self, entry: LogEntry) {
        self.entries.push_back(entry);
    }

    /// Makes all entries due, and returns the number of the last one.
    pub fn require_all(&mut self) -> u64 {
        self.due = self.applied + self.entries.len() as u64;
        self.due
    }

    pub fn note_recall(&mut self) {
        self.is_urgent = true;
    }

    pub fn tick(&mut self, now: Time) {
        self.is_urgent = false;
        if self.used_at.is_some_and(|at| now.since(at) >= IDLE_MAX) {
            self.return_leases();
        }
    }

    /// Returns the next request, if one is due and none is in flight.
    pub fn start_batch(&mut self) -> Option<Box<Request>> {
        let is_due = self.is_urgent || self.due > self.applied || self.entries.len() >= BATCH_ENTRIES_MIN;
        if !is_due || self.entries.is_empty() || self.in_flight.is_some() {
            return None;
        }
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for entry in self.entries.iter().take(BATCH_ENTRIES_MAX) {
            batch.push(entry.clone());
            bytes += format::encode(entry).len();
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        let (sequence, operation) = (self.applied + batch.len() as u64, Operation::Apply(batch));
        let request = Request { slot: SLOTS, sequence, snapshot: 0, caller: Credentials::root(), operation };
        Some(self.in_flight.insert(Box::new(request)).clone())
    }

    pub fn in_flight(&self) -> Option<&Request> {
        self.in_flight.as_deref()
    }

    /// Returns the entries that the reply with this sequence number confirms.
    pub fn finish_batch(&mut self, sequence: u64) -> Vec<LogEntry> {
        if self.in_flight.take_if(|request| request.sequence == sequence).is_none() {
            return Vec::new();
        }
        (mem::replace(&mut self.applied, sequence)..sequence).filter_map(|_| self.entries.pop_front()).collect()
    }

    /// Takes in a delegation whose inodes all have shared leases.
    pub fn accept(&mut self, Delegation { applied, inos, numbers, bytes, context }: Delegation, now: Time) {
        if !numbers.is_empty() {
            self.numbers = numbers;
        }
        if applied >= self.returned {
            self.exclusive.extend(inos);
            (self.bytes, self.context, self.used_at) = (bytes, Arc::new(context), Some(now));
        }
    }

    pub fn is_exclusive(&self, ino: Ino) -> bool {
        self.exclusive.contains(&ino)
    }

    pub fn note_use(&mut self, now: Time) {
        self.used_at = Some(now);
    }

    pub fn forget_lease(&mut self, ino: Ino) {
        self.exclusive.remove(&ino);
    }

    pub fn return_leases(&mut self) {
        self.push(LogEntry::ReturnLeases);
        self.returned = self.require_all();
        self.drop_delegation();
    }

    fn drop_delegation(&mut self) {
        (self.exclusive, self.bytes, self.used_at) = (BTreeSet::new(), 0, None);
    }

    /// The number of the next new inode.
    pub fn next_number(&self) -> Option<Ino> {
        self.numbers.clone().next()
    }

    pub fn note_created(&mut self) {
        self.exclusive.extend(self.numbers.next());
    }

    pub fn context(&self) -> Arc<Context> {
        Arc::clone(&self.context)
    }

    pub fn has_bytes(&self) -> bool {
        self.bytes > 0
    }

    /// Counts the growth of a new file. Returns false if the delegation does not cover it.
    pub fn spend(&mut self, bytes: u64) -> bool {
        let is_covered = bytes <= self.bytes;
        self.bytes = self.bytes.saturating_sub(bytes);
        is_covered
    }

    /// Prepares a reconnect: adds what the unconfirmed entries need to the claims, which are sorted by inode.
    pub fn reclaim(&mut self, claims: &mut Vec<Claim>) {
        let mut exclusive = Vec::new();
        for (entry, number) in self.entries.iter().zip(self.applied + 1..) {
            match entry {
                LogEntry::Change(change) => {
                    exclusive.extend(change.inos().into_iter().map(|ino| Claim::exclusive(ino, number)))
                }
                LogEntry::EndGrant(ino, flush) => {
                    let at =
                        claims.binary_search_by_key(ino, |claim| claim.ino).expect("a logged inode keeps its lease");
                    claims[at].grant = claims[at].grant.max(Some(flush.grant));
                }
                LogEntry::ReturnLeases => {}
            }
        }
        if exclusive.is_empty() {
            self.drop_delegation()
        } else {
            self.return_leases()
        }
        self.numbers = Range::default();
        claims.append(&mut exclusive);
    }
}
