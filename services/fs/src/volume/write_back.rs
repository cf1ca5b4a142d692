//! The accounts of write-back: which files have or request a write grant, and how much they buffer. It does no I/O.

use std::{collections::BTreeSet, mem};

use mds_state::Ino;

/// Buffered bytes of one volume at which writers wait.
const BUFFER_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Default)]
pub(super) struct WriteBack {
    /// The files that have a write grant.
    writers: BTreeSet<Ino>,
    /// The files for which a task is requesting a write grant, and whether that is for a write-back during a recall.
    acquiring: BTreeSet<(Ino, bool)>,
    /// The writers that have flushed data since they last reported their size and time to the MDS.
    unreported: BTreeSet<Ino>,
    /// The sum over the buffers of all writers.
    buffered_bytes: usize,
    /// The kernel cannot drop a page during the write that has filled it, which range grants need.
    avoids_ranges: bool,
}

impl WriteBack {
    pub fn writers(&self) -> Vec<Ino> {
        self.writers.iter().copied().collect()
    }

    pub fn add_writer(&mut self, ino: Ino) {
        self.writers.insert(ino);
    }

    pub fn remove_writer(&mut self, ino: Ino) {
        self.writers.remove(&ino);
        self.unreported.remove(&ino);
    }

    pub fn unreported(&self) -> Vec<Ino> {
        self.unreported.iter().copied().collect()
    }

    pub fn note_flush(&mut self, ino: Ino) {
        self.unreported.insert(ino);
    }

    pub fn note_report(&mut self, ino: Ino) {
        self.unreported.remove(&ino);
    }

    /// Returns false if another task is requesting the same grant.
    pub fn start_acquiring(&mut self, grant: (Ino, bool)) -> bool {
        self.acquiring.insert(grant)
    }

    pub fn finish_acquiring(&mut self, grant: (Ino, bool)) {
        self.acquiring.remove(&grant);
    }

    pub fn has_data(&self) -> bool {
        self.buffered_bytes > 0
    }

    pub fn is_full(&self) -> bool {
        self.buffered_bytes >= BUFFER_BYTES_MAX
    }

    /// Records that the size of a file's buffer has changed.
    pub fn note_buffer(&mut self, bytes_before: usize, bytes_after: usize) {
        self.buffered_bytes = self.buffered_bytes + bytes_after - bytes_before;
    }

    pub fn avoids_ranges(&self) -> bool {
        self.avoids_ranges
    }

    pub fn avoid_ranges(&mut self) {
        self.avoids_ranges = true;
    }

    /// Forgets the grants of a lost session, whose buffers held `dropped_bytes`.
    pub fn lose_session(&mut self, dropped_bytes: usize) {
        self.writers.clear();
        self.unreported.clear();
        assert_eq!(mem::take(&mut self.buffered_bytes), dropped_bytes, "the buffers and their total disagree");
    }
}
