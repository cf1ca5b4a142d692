//! Which results a PG has dropped although their clients may still ask for them (decision 0700).
//!
//! A gap covers a range of one client's sequence numbers. It is stored, and sent in a log slice, as a result of a
//! request that no client issues:
//!
//! ```text
//! request        the client, and the sequence number 2^64 - 1
//! version        that of the newest dropped result
//! user_version   the last sequence number of the gap
//! outputs        step 0: the first sequence number of the gap, 8 bytes, big-endian
//! ```
//!
//! The gap of the client 2^64 - 1 stands for all gaps that were dropped in their turn. Only its version counts.
//!
//! Invariants
//! 1. A gap only grows, until its client has confirmed the requests in it.
//! 2. There are at most `max` gaps of real clients; those of the oldest versions go first.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{ClientId, LogVersion, RequestId};
use wire::{ClientOp, RequestOutcome};

use crate::stored::Changes;

const SEQUENCE: u64 = u64::MAX;
const ANY_CLIENT: ClientId = ClientId(u64::MAX);

/// Requests of one client, of which some have run and have no result any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Gap {
    client: ClientId,
    first: u64,
    last: u64,
    version: LogVersion,
}

impl Gap {
    /// The gap that the loss of one result leaves.
    pub fn of_result(RequestId { client, sequence }: RequestId, version: LogVersion) -> Self {
        Self { client, first: sequence, last: sequence, version }
    }

    /// `None` for the result of a real request.
    pub fn decode(outcome: &RequestOutcome) -> Option<Self> {
        let RequestId { client, sequence: SEQUENCE } = outcome.request else { return None };
        let first = outcome.outputs.first().and_then(|(_, bytes)| <[u8; 8]>::try_from(&bytes[..]).ok());
        // Without its beginning, a gap covers more and not less.
        let first = first.map_or(0, u64::from_be_bytes);
        Some(Self { client, first, last: outcome.user_version, version: outcome.version })
    }

    fn encode(self) -> RequestOutcome {
        RequestOutcome {
            request: self.key(),
            version: self.version,
            user_version: self.last,
            failure: None,
            outputs: vec![(0, Bytes::copy_from_slice(&self.first.to_be_bytes()))],
            failed_steps: Vec::new(),
        }
    }

    fn key(self) -> RequestId {
        RequestId { client: self.client, sequence: SEQUENCE }
    }

    fn join(self, other: Self) -> Self {
        let (first, last) = (self.first.min(other.first), self.last.max(other.last));
        Self { first, last, version: self.version.max(other.version), ..self }
    }
}

/// The gaps of one PG.
#[derive(Debug, Clone, Default)]
pub(super) struct Gaps {
    by_client: BTreeMap<ClientId, Gap>,
    /// Without the gap of [`ANY_CLIENT`].
    by_version: BTreeSet<(LogVersion, ClientId)>,
}

impl Gaps {
    pub fn new(stored: impl Iterator<Item = Gap>) -> Self {
        let mut gaps = Self::default();
        stored.for_each(|gap| gaps.replace(gap));
        gaps
    }

    /// Whether the write may have run, given that the PG has no result of it.
    #[inline]
    pub fn cover(&self, op: &ClientOp) -> bool {
        // A write gets a version of the epoch in which it was sent, or of a later one.
        let is_as_old = |gap: &Gap| op.retried_since().is_some_and(|since| since <= gap.version.epoch);
        self.contain(op.request) || self.by_client.get(&ANY_CLIENT).is_some_and(is_as_old)
    }

    /// Whether the request is within the gap of its own client.
    #[inline]
    pub fn contain(&self, request: RequestId) -> bool {
        self.by_client.get(&request.client).is_some_and(|gap| (gap.first..=gap.last).contains(&request.sequence))
    }

    pub fn encode(&self) -> impl Iterator<Item = RequestOutcome> {
        self.by_client.values().map(|gap| gap.encode())
    }

    pub fn add(&mut self, gap: Gap, max: usize, changes: &mut Changes) {
        self.store(self.by_client.get(&gap.client).map_or(gap, |known| known.join(gap)), changes);
        if self.by_version.len() > max
            && let Some(&(version, oldest)) = self.by_version.first()
        {
            self.remove(oldest, changes);
            self.add(Gap { client: ANY_CLIENT, first: 0, last: 0, version }, max, changes);
        }
    }

    /// The client sends no request below `lowest_open` again.
    #[inline]
    pub fn close_below(&mut self, client: ClientId, lowest_open: u64, changes: &mut Changes) {
        match self.by_client.get(&client) {
            Some(gap) if gap.last < lowest_open => self.remove(client, changes),
            Some(&gap) if gap.first < lowest_open => self.store(Gap { first: lowest_open, ..gap }, changes),
            _ => {}
        }
    }

    fn store(&mut self, gap: Gap, changes: &mut Changes) {
        if self.by_client.get(&gap.client) != Some(&gap) {
            changes.put_request(&gap.encode());
            self.replace(gap);
        }
    }

    fn replace(&mut self, gap: Gap) {
        if let Some(old) = self.by_client.insert(gap.client, gap) {
            self.by_version.remove(&(old.version, old.client));
        }
        if gap.client != ANY_CLIENT {
            self.by_version.insert((gap.version, gap.client));
        }
    }

    fn remove(&mut self, client: ClientId, changes: &mut Changes) {
        if let Some(gap) = self.by_client.remove(&client) {
            self.by_version.remove(&(gap.version, client));
            changes.remove_request(gap.key());
        }
    }

    pub fn assert_invariants(&self, max: usize) {
        assert!(self.by_version.len() <= max, "gaps.bounded: {} gaps of {max}", self.by_version.len());
        let real = self.by_client.len() - usize::from(self.by_client.contains_key(&ANY_CLIENT));
        assert_eq!(real, self.by_version.len(), "gaps.indexed");
    }
}
