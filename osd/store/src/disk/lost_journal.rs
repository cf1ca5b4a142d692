//! Gives up the records of a journal from its first damaged or unreadable one (decision 0610).
//!
//! The store returns to the state after an earlier record. Blocks that lost records have overwritten fail their
//! checksums. No other block has changed, because a freed block is reused only after a trim.
//!
//! Invariant: the ring is erased only after the database has recorded the loss. A crash in between leaves the journal
//! damaged, and the salvage is repeated. The erasure also makes a disk replace its bad sectors.

use std::{path::Path, slice, sync::Arc};

use types::{ErrorKind, Result};

use super::{
    backlog::{Unreadable, mapped_blocks},
    external_journal,
    replay::{Journal, applied_through, erase, redo_metadata, walk_metadata, write_both},
    superblock::Superblock,
};
use crate::{device::BlockDevice, key_value::KeyValue};

/// Ends each error about a damaged journal.
pub(super) const REMEDY: &str = "`ika store fsck DIR --repair --accept-loss` gives up this OSD's newest writes";

/// Turns damage into `None`, and keeps all other errors.
pub(super) fn unless_damaged<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == ErrorKind::Damaged => Ok(None),
        result => result.map(Some),
    }
}

/// The journal of a store that is being salvaged.
pub(super) struct SalvagedJournal {
    /// Without its journal file, this is the data device, whose unused ring is empty.
    pub device: Arc<dyn BlockDevice>,
    pub superblock: Superblock,
    pub lacks_file: bool,
}

impl SalvagedJournal {
    pub fn open(device: Arc<dyn BlockDevice>, db: &Path) -> Result<Self> {
        let superblock = Superblock::read(&*device)?;
        let attached = unless_damaged(external_journal::attach_file(Arc::clone(&device), db))?;
        Ok(Self { lacks_file: attached.is_none(), device: attached.unwrap_or(device), superblock })
    }

    fn ring(&self) -> Journal<'_> {
        Journal { device: &*self.device, layout: self.superblock.layout, superblock: &self.superblock }
    }

    fn applied(&self, keys: &dyn KeyValue) -> Result<u64> {
        applied_through(keys, &self.superblock, u64::MAX)
    }

    /// Whether the journal has all flushed records, and their blocks are readable. It changes nothing.
    pub fn is_complete(&self, keys: &dyn KeyValue) -> Result<bool> {
        let (ring, applied) = (self.ring(), self.applied(keys)?);
        let Some((mut groups, _)) = unless_damaged(ring.find_groups())? else { return Ok(false) };
        let last = groups.last().map_or(self.superblock.tail_sequence - 1, |group| group.header.sequence_last());
        let is_readable = ring.are_readable(&ring.newest_units(&groups));
        Ok(is_readable
            && !self.lacks_file
            && applied <= last
            && unless_damaged(ring.fetch_outside(&mut groups, applied))?.is_some())
    }

    /// Applies the metadata of the records before the first damaged one. Returns whether those are all records.
    pub fn replay(&self, keys: &dyn KeyValue) -> Result<bool> {
        let (ring, applied, is_complete) = (self.ring(), self.applied(keys)?, self.is_complete(keys)?);
        let groups = match ring.find_groups() {
            Err(error) if error.kind == ErrorKind::Damaged && !is_complete => ring.valid_groups(),
            found => found?.0,
        };
        for mut group in groups {
            match ring.fetch_outside(slice::from_mut(&mut group), applied) {
                Err(error) if error.kind == ErrorKind::Damaged && !is_complete => break,
                fetched => fetched?,
            }
            redo_metadata(keys, &[group], applied)?;
        }
        Ok(is_complete)
    }

    /// Writes back the data of the replayed records, and begins an empty journal after them. Returns the device with it.
    pub fn restart(self, keys: &dyn KeyValue, db: &Path) -> Result<Arc<dyn BlockDevice>> {
        let (ring, applied, layout) = (self.ring(), self.applied(keys)?, self.superblock.layout);
        let mut groups = ring.valid_groups();
        groups.retain(|group| group.header.sequence_last() <= applied);
        let mut journaled = ring.newest_units(&groups);
        walk_metadata(keys, &layout, &mut journaled)?;
        ring.write_back(&mapped_blocks(&journaled), Unreadable::GivenUp)?;
        self.device.flush()?;
        erase(&*self.device, layout.ring_start..layout.data_start)?;
        let superblock = Superblock { tail_sequence: applied + 1, flushed_through: applied, ..self.superblock };
        write_both(&*self.device, superblock.clone())?;
        if !self.lacks_file {
            return Ok(self.device);
        }
        let file = external_journal::create_file(db, &layout)?;
        erase(&*file, 0..layout.data_start)?;
        write_both(&*file, superblock)?;
        external_journal::attach(self.device, file)
    }
}
