//! The table of write grants, with the part of the quota that each one reserves.
//!
//! A file has one whole grant, or range grants that do not overlap, at most one per client (decision 0370).

use std::{collections::BTreeMap, ops::Range};

use crate::{
    FILE_BYTES_MAX, Ino,
    format::{Key, Writer},
    protocol::Written,
};

/// How a write grant ends.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Ending {
    /// The writer has reported what it wrote.
    Flushed(Option<Written>),
    /// The writer has stopped without a report, so the data objects tell the size.
    Probe,
    /// The volume has lost earlier writes of the writer. Data beyond its last report may follow a gap, and is removed.
    Discard,
}

#[derive(Debug)]
struct Grant {
    stored: Writer,
    /// `None` for the whole file.
    range: Option<Range<u64>>,
    /// The file size that the volume's usage already counts.
    counted: u64,
    /// Set once the client can no longer write. Jobs on the inode wait until the grant is gone.
    ending: Option<Ending>,
}

/// By inode and client.
#[derive(Debug, Default)]
pub(crate) struct Grants(BTreeMap<(Ino, u64), Grant>);

impl Grants {
    fn of(&self, ino: Ino) -> impl Iterator<Item = &Grant> {
        self.0.range((ino, 0)..=(ino, u64::MAX)).map(|(_, grant)| grant)
    }

    /// `size` is the size of the file, or a lower bound of it.
    pub fn insert(&mut self, ino: Ino, stored: Writer, range: Option<Range<u64>>, size: u64) {
        self.0.insert((ino, stored.client), Grant { stored, range, counted: size, ending: None });
    }

    /// Returns the key of the grant's record.
    pub fn remove(&mut self, ino: Ino, client: u64) -> Key {
        match self.0.remove(&(ino, client)).and_then(|grant| grant.range) {
            Some(_) => Key::RangeWriter(ino, client),
            None => Key::Writer(ino),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the file has a grant, which may be ending.
    pub fn contains(&self, ino: Ino) -> bool {
        self.of(ino).next().is_some()
    }

    pub fn files(&self) -> Vec<Ino> {
        self.0.keys().map(|&(ino, _)| ino).collect()
    }

    /// The files that a client may write.
    pub fn files_of(&self, client: u64) -> Vec<Ino> {
        self.0.iter().filter(|(key, grant)| key.1 == client && grant.ending.is_none()).map(|(key, _)| key.0).collect()
    }

    /// The client that may write the whole file now.
    pub fn writer(&self, ino: Ino) -> Option<u64> {
        self.of(ino).find(|grant| grant.ending.is_none() && grant.range.is_none()).map(|grant| grant.stored.client)
    }

    /// The clients that may write any part of the file now.
    pub fn writers(&self, ino: Ino) -> Vec<u64> {
        self.of(ino).filter(|grant| grant.ending.is_none()).map(|grant| grant.stored.client).collect()
    }

    pub fn may_write(&self, ino: Ino, client: u64) -> bool {
        self.0.get(&(ino, client)).is_some_and(|grant| grant.ending.is_none())
    }

    pub fn is_current(&self, ino: Ino, client: u64, grant: u64) -> bool {
        self.may_write(ino, client) && self.0[&(ino, client)].stored.grant == grant
    }

    pub fn has_ranges(&self, ino: Ino) -> bool {
        self.of(ino).any(|grant| grant.range.is_some())
    }

    /// Narrows `wanted`, which includes `write`, so that other clients keep the starts of their ranges if possible.
    pub fn plan_range(&self, ino: Ino, client: u64, write: &Range<u64>, mut wanted: Range<u64>) -> Range<u64> {
        for other in self.of(ino).filter(|grant| grant.stored.client != client) {
            match other.range.as_ref().map_or(0, |range| range.start) {
                start if start >= write.end => wanted.end = wanted.end.min(start),
                start if start >= wanted.start => wanted.start = write.start,
                _ => {}
            }
        }
        wanted
    }

    /// The clients whose grants must be gone before `client` gets the range.
    pub fn conflicts(&self, ino: Ino, client: u64, range: &Range<u64>) -> Vec<u64> {
        let conflicts = |grant: &&Grant| {
            let held = grant.range.clone().unwrap_or(0..FILE_BYTES_MAX);
            grant.stored.client == client || (held.start < range.end && range.start < held.end)
        };
        self.of(ino).filter(conflicts).map(|grant| grant.stored.client).collect()
    }

    pub fn window(&self, ino: Ino, client: u64) -> Range<u64> {
        self.0[&(ino, client)].stored.window.clone()
    }

    /// The offset up to which the present grants may extend the file's data.
    pub fn windows_end(&self, ino: Ino) -> u64 {
        self.of(ino).map(|grant| grant.stored.window.end).max().unwrap_or(0)
    }

    pub fn ending(&self, ino: Ino, client: u64) -> Option<Ending> {
        self.0.get(&(ino, client))?.ending
    }

    pub fn is_any_ending(&self, ino: Ino) -> bool {
        self.of(ino).any(|grant| grant.ending.is_some())
    }

    pub fn start_ending(&mut self, ino: Ino, client: u64, ending: Ending) {
        self.0.get_mut(&(ino, client)).expect("only an existing grant ends").ending = Some(ending);
    }

    pub fn note_size(&mut self, ino: Ino, size: u64) {
        self.0.range_mut((ino, 0)..=(ino, u64::MAX)).for_each(|(_, grant)| grant.counted = size);
    }

    /// The files other than `except` that can grow without a request, with the bytes that each grant can add.
    pub fn reservations(&self, except: Ino) -> impl Iterator<Item = (Ino, u64)> {
        let all = self.0.iter().map(|(&(ino, _), grant)| (ino, grant.stored.window.end.saturating_sub(grant.counted)));
        all.filter(move |&(ino, bytes)| ino != except && bytes > 0)
    }

    pub fn assert_invariants(&self) {
        for (&(ino, client), grant) in &self.0 {
            let range = grant.range.clone().unwrap_or(0..FILE_BYTES_MAX);
            assert_eq!(self.conflicts(ino, client, &range), [client], "write grants of inode {ino} overlap");
        }
    }
}
