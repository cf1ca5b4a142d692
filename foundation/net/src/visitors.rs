//! What became of those who connected to a port: counted where it happens, read by whoever shows it.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use crate::RefusalReason;

/// What became of those who connected so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VisitorCounts {
    /// Sessions.
    pub accepted: u64,
    /// How many of them are encrypted.
    pub encrypted: u64,
    /// Refused, by reason, those that occurred.
    pub refused: Vec<(RefusalReason, u64)>,
    /// Took too long for the handshake.
    pub timed_out: u64,
    /// Broke off during the handshake, or did not speak the protocol.
    pub broken: u64,
    /// Messages that somebody changed on the way, made up or sent again.
    pub forged: u64,
}

impl VisitorCounts {
    /// How many were refused, for whatever reason.
    pub fn refused_in_all(&self) -> u64 {
        self.refused.iter().map(|(_, count)| count).sum()
    }

    /// By name, for programs: `accepted`, `refused_wrong_key`, …; without refusals that did not occur.
    pub fn figures(&self) -> BTreeMap<String, u64> {
        let refused = self.refused.iter().map(|(reason, count)| (format!("refused_{}", reason.name()), *count));
        let others = [
            ("accepted", self.accepted),
            ("encrypted", self.encrypted),
            ("timed_out", self.timed_out),
            ("broken", self.broken),
            ("forged", self.forged),
        ];
        refused.chain(others.map(|(name, count)| (name.to_owned(), count))).collect()
    }
}

/// Where one port counts. Clones count together.
#[derive(Debug, Clone, Default)]
pub struct Visitors(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    accepted: AtomicU64,
    encrypted: AtomicU64,
    refused: [AtomicU64; RefusalReason::ALL.len()],
    timed_out: AtomicU64,
    broken: AtomicU64,
    forged: AtomicU64,
}

impl Visitors {
    /// So far.
    pub fn counts(&self) -> VisitorCounts {
        let counters = &self.0;
        let refused = RefusalReason::ALL.iter().zip(&counters.refused);
        VisitorCounts {
            accepted: counters.accepted.load(Ordering::Relaxed),
            encrypted: counters.encrypted.load(Ordering::Relaxed),
            refused: refused
                .map(|(reason, count)| (*reason, count.load(Ordering::Relaxed)))
                .filter(|(_, count)| *count > 0)
                .collect(),
            timed_out: counters.timed_out.load(Ordering::Relaxed),
            broken: counters.broken.load(Ordering::Relaxed),
            forged: counters.forged.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn note_accepted(&self, is_encrypted: bool) {
        self.0.accepted.fetch_add(1, Ordering::Relaxed);
        self.0.encrypted.fetch_add(is_encrypted.into(), Ordering::Relaxed);
    }

    pub(crate) fn note_refused(&self, reason: RefusalReason) {
        self.0.refused[reason.index()].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn note_timed_out(&self) {
        self.0.timed_out.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn note_broken(&self) {
        self.0.broken.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn note_forged(&self) {
        self.0.forged.fetch_add(1, Ordering::Relaxed);
    }
}
