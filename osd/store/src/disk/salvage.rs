//! Replaces a database that has lost blocks, its MANIFEST or its journal by a copy of its readable entries (decision 0610).
//!
//! Owns: the copy, and what each gap means for the objects. Does not know: which losses the OSD or the operator accepts.
//!
//! The copy is built beside the database, and the two directories are then exchanged. A crash before that leaves the
//! store as it was. The damaged database is never deleted.
//!
//! An OSD starts with one unreadable superblock, and with up to 16 unreadable blocks in the unused part of its journal.
//! Other I/O errors there need the salvage, which overwrites the journal so that the disk can replace its bad sectors.
//! An unreadable block of data in the journal costs only that block.
//!
//! A table that is missing, cut short or returns I/O errors costs the entries in its key range, except those of newer
//! tables. The salvage rebuilds a MANIFEST only if every table is intact and has parity, which a table lacks for its
//! first seconds.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::{MetadataExt, chown},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use platform::durable::sync_directory;
use types::{Cursor, Error, ObjectId, Result};

use super::{
    StoreOptions,
    allocation::forget_allocation,
    external_journal,
    fsck::{self, FsckDepth, RepairMode},
    keys::{
        APPLIED_THROUGH, IDENTITY, all_headers, config_key, cursor_key, decode_header_key, header_key, omap_range,
        prefix_range, segment_key,
    },
    lost_journal::{SalvagedJournal, unless_damaged},
    metadata::Metadata,
    object::Header,
    replacement,
    replay::{check_halves, encode_identity, is_outdated},
    superblock::Superblock,
};
use crate::{
    device::{BlockDevice, open_device},
    key_value::{Gap, KeyChange, KeyValue, Lookup, ReadTier, RocksKeyValue, batch_of, scan_readable},
};

/// Bytes that are copied with one batch.
const BATCH_BYTES: usize = 4 << 20;

/// The directory of the copy. It is removed unless it has been exchanged with the database.
struct Scratch {
    path: PathBuf,
    is_kept: bool,
}

impl Scratch {
    fn beside(db: &Path) -> io::Result<Self> {
        let mut paths = (1..u32::MAX).map(|number| db.with_added_extension(format!("salvage-{number}")));
        let path = paths.find(|path| !path.exists()).ok_or(io::ErrorKind::AlreadyExists)?;
        fs::create_dir(&path).map(|()| Self { path, is_kept: false })
    }

    fn exchange_with(&mut self, db: &Path, keeps_journal: bool) -> io::Result<()> {
        let journal = db.join(external_journal::FILE_NAME);
        copy_ownership(db, &self.path)?;
        if keeps_journal && journal.exists() {
            fs::hard_link(journal, self.path.join(external_journal::FILE_NAME))?;
        }
        sync_directory(&self.path)?;
        self.is_kept = true;
        replacement::exchange(db, &self.path)
    }
}

/// Gives a directory and its files the owner of `original`.
fn copy_ownership(original: &Path, directory: &Path) -> io::Result<()> {
    let original = fs::metadata(original)?;
    fs::set_permissions(directory, original.permissions())?;
    let give = |path: &Path| chown(path, Some(original.uid()), Some(original.gid()));
    give(directory)?;
    fs::read_dir(directory)?.try_for_each(|entry| give(&entry?.path()))
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if !self.is_kept
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            tracing::warn!(%error, path = %self.path.display(), "cannot remove the unused copy of the database");
        }
    }
}

/// A copy of a damaged database that has not replaced it yet. It keeps the device locked.
pub struct Salvage {
    journal: SalvagedJournal,
    db: PathBuf,
    memory_bytes: usize,
    copy: RocksKeyValue,
    /// Declared after the copy, which is closed first.
    scratch: Scratch,
    /// In key order.
    gaps: Vec<Gap>,
    lacks_manifest: bool,
    lacks_records: bool,
    unreadable_files: Vec<String>,
    incomplete_omaps: BTreeSet<ObjectId>,
    incomplete_data: BTreeSet<ObjectId>,
}

fn failed(db: &Path, error: &io::Error) -> Error {
    Error::closed(format!("replace the database {}: {error}", db.display()))
}

impl Salvage {
    /// Repairs the database's files from their parity, and adds a line for each to `repairs`. If entries are still
    /// unreadable, or the MANIFEST or records of the journal are lost, it copies the readable entries.
    pub fn begin(device: &Path, db: &Path, options: &StoreOptions, repairs: &mut Vec<String>) -> Result<Option<Self>> {
        let memory_bytes = options.checked()?.database_memory_bytes();
        Self::begin_on(open_device(device)?.0, db, memory_bytes, repairs)
    }

    pub(super) fn begin_on(
        device: Arc<dyn BlockDevice>,
        db: &Path,
        memory_bytes: usize,
        repairs: &mut Vec<String>,
    ) -> Result<Option<Self>> {
        replacement::settle(db)?;
        let journal = SalvagedJournal::open(device, db)?;
        let repaired = unless_damaged(RocksKeyValue::repair_files(db, memory_bytes))?;
        repairs.extend(repaired.iter().flatten().map(|name| format!("restored the database file {name}")));
        let db = db.canonicalize().map_err(|error| failed(db, &error))?;
        let new_scratch = || Scratch::beside(&db).map_err(|error| failed(&db, &error));
        // Unreadable keys are a gap, and say nothing about the MANIFEST.
        let is_behind = |keys: &dyn KeyValue| Ok(unless_damaged(is_outdated(&journal.superblock, keys))? == Some(true));
        let lacks_manifest =
            repaired.is_none() || RocksKeyValue::open_damaged(&db, memory_bytes)?.is_manifest_cut(&is_behind)?;
        let links = lacks_manifest.then(new_scratch).transpose()?;
        let damaged = match &links {
            Some(links) => RocksKeyValue::open_without_manifest(&db, &links.path, memory_bytes)?,
            None => RocksKeyValue::open_damaged(&db, memory_bytes)?,
        };
        // The check that follows reports a database that does not belong to the device, or is an old copy.
        if !lacks_manifest
            && scan_readable(&*damaged.view(), |_, _| Ok(()))?.is_empty()
            && (check_halves(&journal.superblock, &damaged).is_err() || journal.is_complete(&damaged) != Ok(false))
        {
            return Ok(None);
        }
        let scratch = new_scratch()?;
        let copy = RocksKeyValue::create(&scratch.path, memory_bytes)?;
        let gaps = copy_readable(&damaged, &copy)?;
        // Only a scan finds the newest value without the levels of the tables, and a gap would need lookups.
        if lacks_manifest && !gaps.is_empty() {
            return Err(Error::damaged(
                "the database has lost its MANIFEST and blocks of its tables; replace this OSD",
            ));
        }
        let unreadable_files = damaged.unreadable_tables()?;
        let (incomplete_omaps, incomplete_data) = Default::default();
        let mut salvage = Self {
            journal,
            db,
            memory_bytes,
            copy,
            scratch,
            gaps,
            lacks_manifest,
            lacks_records: false,
            unreadable_files,
            incomplete_omaps,
            incomplete_data,
        };
        salvage.rescue_from_other_tables(&damaged)?;
        salvage.copy.write(&[forget_allocation()])?;
        salvage.provide_identity(&damaged)?;
        check_halves(&salvage.journal.superblock, &salvage.copy)?;
        salvage.lacks_records = !salvage.journal.replay(&salvage.copy)?;
        (salvage.incomplete_omaps, salvage.incomplete_data) = salvage.inspect_objects(&damaged)?;
        Ok(Some(salvage))
    }

    /// Takes a lost identity or sequence from the superblock. Repeating the whole journal has no further effect.
    fn provide_identity(&self, damaged: &RocksKeyValue) -> Result<()> {
        let superblock = &self.journal.superblock;
        let identity = encode_identity(&superblock.identity, superblock.generation);
        let sequence = (superblock.tail_sequence - 1).to_le_bytes();
        for (key, value) in [(IDENTITY, &identity[..]), (APPLIED_THROUGH, &sequence[..])] {
            if !self.rescue(damaged, key)? {
                self.copy.write(&[KeyChange::Put { key, value }])?;
            }
        }
        Ok(())
    }

    /// The size of a backing file that has lost only a part of its data area, and the size that its store needs.
    pub fn find_truncation(device: &Path) -> Result<Option<(u64, u64)>> {
        let opened = open_device(device)?.0;
        let newest = Superblock::read_newest(&*opened)?;
        let layout = newest.map(|copy| copy.layout).filter(|layout| device.is_file() && !layout.has_external_journal);
        let size = opened.size_bytes();
        Ok(layout
            .filter(|layout| (layout.data_start..layout.device_bytes).contains(&size))
            .map(|layout| (size, layout.device_bytes)))
    }

    /// The gap that contains the key, or else the next one.
    fn gap_from(&self, key: &[u8]) -> Option<&Gap> {
        self.gaps.get(self.gaps.partition_point(|gap| gap.end[..] <= *key))
    }

    fn meets_gap(&self, (begin, end): &(Bytes, Bytes)) -> bool {
        self.gap_from(begin).is_some_and(|gap| gap.start[..] < end[..])
    }

    fn is_lost(&self, key: &[u8]) -> Result<bool> {
        let is_in_gap = self.gap_from(key).is_some_and(|gap| gap.start[..] <= *key);
        Ok(is_in_gap && self.copy.get(key, ReadTier::Disk)? == Lookup::Absent)
    }

    /// Looks up a key that must exist, and returns whether the copy has it now. Unlike a scan, a lookup succeeds if a newer
    /// table has the key, or if the damaged table's filter excludes it.
    fn rescue(&self, damaged: &RocksKeyValue, key: &[u8]) -> Result<bool> {
        if !self.is_lost(key)? {
            return Ok(true);
        }
        let Ok(Lookup::Found(value)) = damaged.get(key, ReadTier::Disk) else { return Ok(false) };
        self.copy.write(&[KeyChange::Put { key, value: &value }]).map(|()| true)
    }

    /// A lost table stops the scan of its whole key range, in which the other tables may have newer entries. They supply
    /// only the keys: the lookup decides whether an entry is current.
    fn rescue_from_other_tables(&self, damaged: &RocksKeyValue) -> Result<()> {
        if self.gaps.is_empty() {
            return Ok(());
        }
        let links = Scratch::beside(&self.db).map_err(|error| failed(&self.db, &error))?;
        let others = damaged.open_readable_tables(&self.unreadable_files, &links.path, self.memory_bytes);
        let Some(others) = unless_damaged(others)? else {
            return Ok(());
        };
        scan_readable(&*others.view(), |key, _| self.rescue(damaged, key).map(drop))?;
        Ok(())
    }

    /// Restores the segments that are known from elsewhere. Returns the objects that may have lost omap entries, and
    /// those that have lost segments.
    fn inspect_objects(&self, damaged: &RocksKeyValue) -> Result<(BTreeSet<ObjectId>, BTreeSet<ObjectId>)> {
        let (mut incomplete, mut without_segments) = (BTreeSet::new(), BTreeSet::new());
        Metadata::of(&self.copy).scan(&all_headers(), |key, value| {
            let (header, name) = (Header::decode_outline(value)?, key);
            if header.has_omap && self.meets_gap(&omap_range(header.number)) {
                incomplete.insert(decode_header_key(key)?);
            }
            for index in header.segments.iter() {
                let (number, slot) = header.key_of(index);
                let key = &segment_key(number, slot)[..];
                if !self.rescue(damaged, key)?
                    && let Some(value) = header.copy_of(index)
                {
                    self.copy.write(&[KeyChange::Put { key, value }])?;
                }
                if self.is_lost(key)? {
                    without_segments.insert(decode_header_key(name)?);
                }
            }
            Ok(())
        })?;
        Ok((incomplete, without_segments))
    }

    /// Whether the newest transactions may be lost. The copy then has an earlier state of all objects.
    pub fn lacks_records(&self) -> bool {
        self.lacks_records
    }

    /// Whether the copy is from the tables alone. A table that is gone together with its parity is then not noticed.
    pub fn lacks_manifest(&self) -> bool {
        self.lacks_manifest
    }

    /// The files that are missing or return I/O errors. Their entries may still exist.
    pub fn unreadable_files(&self) -> &[String] {
        &self.unreadable_files
    }

    /// The objects that may have lost omap entries.
    pub fn incomplete_omaps(&self) -> &BTreeSet<ObjectId> {
        &self.incomplete_omaps
    }

    /// The objects that have lost the locations of data. [`Self::finish`] frees those blocks.
    pub fn incomplete_data(&self) -> &BTreeSet<ObjectId> {
        &self.incomplete_data
    }

    /// Whether some of the OSD's own values whose keys begin with `prefix` may be lost.
    pub fn may_lack_config(&self, prefix: &[u8]) -> bool {
        self.meets_gap(&prefix_range(&config_key(prefix)))
    }

    /// Sets one of the OSD's own values in the copy.
    pub fn put_config(&self, key: &[u8], value: &[u8]) -> Result<()> {
        self.copy.write(&[KeyChange::Put { key: &config_key(key)[..], value }])
    }

    /// Whether objects in this range may be lost together with their names.
    pub fn may_lack_objects(&self, begin: &Cursor, end: &Cursor) -> bool {
        self.meets_gap(&(cursor_key(begin), cursor_key(end)))
    }

    /// Whether this object, or a part of its omap, may be lost.
    pub fn may_lack(&self, object: &ObjectId) -> Result<bool> {
        Ok(self.incomplete_omaps.contains(object) || self.is_lost(&header_key(object))?)
    }

    /// The OSD's own readable values whose keys begin with `prefix`.
    pub fn list_config(&self, prefix: &[u8]) -> Result<Vec<(Vec<u8>, Bytes)>> {
        let mut found = Vec::new();
        Metadata::of(&self.copy).scan(&prefix_range(&config_key(prefix)), |key, value| {
            found.push((key[1..].to_vec(), Bytes::copy_from_slice(value)));
            Ok(())
        })?;
        Ok(found)
    }

    /// Marks the data of lost segments as damaged, and puts the copy in place. Lost objects and omap entries are absent from
    /// then on. Returns a line for each repair.
    pub fn finish(mut self) -> Result<Vec<String>> {
        let repair = |device: &dyn BlockDevice, keys: &RocksKeyValue| {
            fsck::repair(device, keys, FsckDepth::Metadata, RepairMode::Apply, &mut |_| {}).map(|report| report.repairs)
        };
        // A repair needs a valid journal.
        let mut repairs = if self.lacks_records { Vec::new() } else { repair(&*self.journal.device, &self.copy)? };
        self.copy.flush()?;
        drop(self.copy);
        self.scratch.exchange_with(&self.db, !self.journal.lacks_file).map_err(|error| failed(&self.db, &error))?;
        if self.lacks_records {
            // Each opening creates files, also if its work fails.
            let open = || RocksKeyValue::open(&self.db, self.memory_bytes);
            let restore_owner =
                || copy_ownership(&self.scratch.path, &self.db).map_err(|error| failed(&self.db, &error));
            let device = open().and_then(|keys| self.journal.restart(&keys, &self.db));
            let device = restore_owner().and(device)?;
            let repaired = open().and_then(|keys| repair(&*device, &keys));
            repairs = restore_owner().and(repaired)?;
        }
        let kept = self.scratch.path.display();
        let replaced = format!("copied the readable metadata into a new database; the damaged one is now {kept}");
        Ok([replaced].into_iter().chain(repairs).collect())
    }
}

fn copy_readable(damaged: &RocksKeyValue, copy: &RocksKeyValue) -> Result<Vec<Gap>> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    let gaps = scan_readable(&*damaged.view(), |key, value| {
        batch.push(KeyChange::Put { key, value }.copied());
        bytes += key.len() + value.len();
        if bytes >= BATCH_BYTES {
            copy.write(&batch_of(&std::mem::take(&mut batch)))?;
            bytes = 0;
        }
        Ok(())
    })?;
    copy.write(&batch_of(&batch)).map(|()| gaps)
}
