//! The state of a mount that outlives its process: tables of small records in a memory file that the standby shares.
//!
//! A record is written before the reply that depends on it. Both processes run the same executable.

use std::{fs::File, io, os::unix::fs::FileExt};

use filesystem::Errno;
use nix::sys::memfd::{MFdFlags, memfd_create};

pub(crate) type Record = [u64; 4];

/// The space of one record. It divides the page size, so a kill cannot tear a record.
const RECORD_BYTES: usize = 64;
const TABLES: usize = 3;

/// The records of the tables alternate in the file. A table has no gaps.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Table {
    /// The features of INIT, the number of takeovers, and the root inode.
    Mount,
    Handles,
    Views,
}

fn offset(table: Table, index: usize) -> u64 {
    ((index * TABLES + table as usize) * RECORD_BYTES) as u64
}

#[derive(Debug)]
pub(crate) struct Records(pub File);

impl Records {
    pub fn create() -> io::Result<Self> {
        Ok(Self(memfd_create("ika-mount", MFdFlags::MFD_CLOEXEC)?.into()))
    }

    pub fn write(&self, table: Table, index: usize, record: Record) -> filesystem::Result<()> {
        // The last byte marks the record as present.
        let mut bytes = [1; RECORD_BYTES];
        bytes[..size_of::<Record>()].copy_from_slice(record.map(u64::to_ne_bytes).as_flattened());
        self.0
            .write_all_at(&bytes, offset(table, index))
            .map_err(|error| error.raw_os_error().map_or(Errno::EIO, Errno))
    }

    pub fn read(&self, table: Table) -> io::Result<Vec<Record>> {
        let (mut records, mut bytes) = (Vec::new(), [0; RECORD_BYTES]);
        while self.0.read_at(&mut bytes, offset(table, records.len()))? == RECORD_BYTES && bytes[RECORD_BYTES - 1] == 1
        {
            records.push(std::array::from_fn(|at| u64::from_ne_bytes(bytes.as_chunks().0[at])));
        }
        Ok(records)
    }
}
