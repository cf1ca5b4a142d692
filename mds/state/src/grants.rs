//! The table of write grants, with the part of the quota that each one reserves.

use std::{collections::BTreeMap, ops::Range};

use crate::{Ino, format::Writer, protocol::Written};

/// How a write grant ends.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Ending {
    /// The writer has reported what it wrote.
    Flushed(Option<Written>),
    /// The writer has stopped without a report, so the data objects tell the size.
    Probe,
}

#[derive(Debug)]
struct Grant {
    stored: Writer,
    /// The file size that the volume's usage already counts.
    counted: u64,
    /// Set once the client can no longer write. Jobs on the inode wait until the grant is gone.
    ending: Option<Ending>,
}

#[derive(Debug, Default)]
pub(crate) struct Grants(BTreeMap<Ino, Grant>);

impl Grants {
    /// `size` is the size of the file, or a lower bound of it.
    pub fn insert(&mut self, ino: Ino, stored: Writer, size: u64) {
        self.0.insert(ino, Grant { stored, counted: size, ending: None });
    }

    pub fn remove(&mut self, ino: Ino) {
        self.0.remove(&ino);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the file has a grant, which may be ending.
    pub fn contains(&self, ino: Ino) -> bool {
        self.0.contains_key(&ino)
    }

    pub fn files(&self) -> Vec<Ino> {
        self.0.keys().copied().collect()
    }

    /// The files that a client may write.
    pub fn files_of(&self, client: u64) -> Vec<Ino> {
        self.0.keys().copied().filter(|&ino| self.writer(ino) == Some(client)).collect()
    }

    /// The client that may write the file now.
    pub fn writer(&self, ino: Ino) -> Option<u64> {
        self.0.get(&ino).filter(|grant| grant.ending.is_none()).map(|grant| grant.stored.client)
    }

    pub fn is_current(&self, ino: Ino, client: u64, grant: u64) -> bool {
        self.writer(ino) == Some(client) && self.0[&ino].stored.grant == grant
    }

    pub fn window(&self, ino: Ino) -> Range<u64> {
        self.0[&ino].stored.window.clone()
    }

    pub fn ending(&self, ino: Ino) -> Option<Ending> {
        self.0.get(&ino)?.ending
    }

    pub fn start_ending(&mut self, ino: Ino, ending: Ending) {
        self.0.get_mut(&ino).expect("only an existing grant ends").ending = Some(ending);
    }

    pub fn note_size(&mut self, ino: Ino, size: u64) {
        if let Some(grant) = self.0.get_mut(&ino) {
            grant.counted = size;
        }
    }

    /// The files other than `except` that can grow without a request, with the bytes by which each can grow.
    pub fn reservations(&self, except: Ino) -> impl Iterator<Item = (Ino, u64)> {
        let all = self.0.iter().map(|(&ino, grant)| (ino, grant.stored.window.end.saturating_sub(grant.counted)));
        all.filter(move |&(ino, bytes)| ino != except && bytes > 0)
    }
}
