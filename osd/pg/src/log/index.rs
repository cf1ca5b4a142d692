//! Finds the log entries of objects and requests. The index is built on first use
//! (docs/internals/tuning.md#deferred-work).
//!
//! A group that is clean never asks for objects, and asks only for requests that are newer than all of their client's in the log.
//! Keeping both tables for that would cost each write four visits to memory that no cache has.
//!
//! Invariants
//! 1. A table that was made names the newest entry of each key that the log has. It may name entries that were trimmed since.
//! 2. No request of the log has a higher sequence than `highest` has for its client.

use std::{cell::OnceCell, collections::VecDeque, sync::Arc};

use rustc_hash::FxHashMap;
use types::{ClientId, LogVersion, ObjectId, RequestId};
use wire::LogEntry;

type Entries = VecDeque<Arc<LogEntry>>;

/// Not trees: with thousands of entries in each of many groups, a search is a walk through memory. Names chosen to collide are as
/// few as the entries.
#[derive(Debug, Clone, Default)]
pub(super) struct LogIndex {
    objects: OnceCell<FxHashMap<ObjectId, LogVersion>>,
    requests: OnceCell<FxHashMap<RequestId, LogVersion>>,
    highest: FxHashMap<ClientId, u64>,
}

fn object_of(entry: &LogEntry) -> Option<(ObjectId, LogVersion)> {
    entry.kind.changes_object().then(|| (entry.object.clone(), entry.version))
}

fn request_of(entry: &LogEntry) -> Option<(RequestId, LogVersion)> {
    entry.request.map(|request| (request, entry.version))
}

impl LogIndex {
    pub fn of(entries: &Entries) -> Self {
        let mut index = Self::default();
        entries.iter().for_each(|entry| index.add(entry));
        index
    }

    /// An entry goes behind all others.
    pub fn add(&mut self, entry: &LogEntry) {
        if let Some(objects) = self.objects.get_mut() {
            objects.extend(object_of(entry));
        }
        if let Some(requests) = self.requests.get_mut() {
            requests.extend(request_of(entry));
        }
        if let Some(RequestId { client, sequence }) = entry.request {
            let highest = self.highest.entry(client).or_default();
            *highest = sequence.max(*highest);
        }
    }

    /// The version of the newest entry that changed the object.
    pub fn object(&self, object: &ObjectId, entries: &Entries) -> Option<LogVersion> {
        let objects = self.objects.get_or_init(|| entries.iter().filter_map(|entry| object_of(entry)).collect());
        objects.get(object).copied()
    }

    /// The version of the entry that the request became.
    pub fn request(&self, request: RequestId, entries: &Entries) -> Option<LogVersion> {
        if request.sequence > *self.highest.get(&request.client)? {
            return None;
        }
        let requests = self.requests.get_or_init(|| entries.iter().filter_map(|entry| request_of(entry)).collect());
        requests.get(&request).copied()
    }

    /// Keys of the largest table.
    pub fn len(&self) -> usize {
        let (objects, requests) = (self.objects.get().map(FxHashMap::len), self.requests.get().map(FxHashMap::len));
        objects.max(requests).unwrap_or(0).max(self.highest.len())
    }
}
