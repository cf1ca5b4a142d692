//! Decides what a volume keeps after it has lost its journal or a part of its index.
//!
//! The result is a volume that opens. The consistency check then repairs its namespace. No decision here discards
//! file data, and each gives the same result when an interrupted salvage is repeated.

use std::{collections::BTreeMap, ops::Range};

use crate::{
    FileKind, Ino, Inode, Lock, OBJECT_BYTES, Timestamp,
    change_log::{ChangeLog, MARKER_KEY},
    format::{
        self, Change, Entries, Entry, HISTORY_KEY, Key, READ_ONLY_KEY, RESIDENT_PREFIX, ReadOnly, Snapshot,
        SnapshotIds, Volume,
    },
    history::History,
    protocol::{CheckReport, Context},
};

/// Inode numbers that are skipped, because lost records may have used them. A full journal creates fewer inodes.
const INO_MARGIN: Ino = 1 << 20;

/// The surviving records of a volume.
#[derive(Debug, Default)]
pub struct Salvage {
    /// What was lost.
    pub report: CheckReport,
    /// The journal's changes and the resident records. They override the index.
    changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    sequence: u64,
    is_journal_lost: bool,
    /// The volume record has survived outside the journal. The records of snapshots are next to that record.
    has_volume_leaf: bool,
    highest_ino: Ino,
    volume: Volume,
    snapshots: Vec<Snapshot>,
}

fn is_readable(key: &Key, value: &[u8]) -> bool {
    match key {
        Key::Session(_) => format::decode::<format::Session>(value).is_ok(),
        Key::Locks(..) => format::decode::<Vec<Lock>>(value).is_ok(),
        Key::Profile(_) => format::decode::<format::Profile>(value).is_ok(),
        Key::Completed(..) => format::decode::<format::Completed>(value).is_ok(),
        Key::Snapshot(_) => format::decode::<Snapshot>(value).is_ok(),
        Key::Trim(_) => format::decode::<Vec<Range<u64>>>(value).is_ok(),
        Key::Volume => format::decode::<Volume>(value).is_ok(),
        Key::Writer(_) => format::decode::<format::Writer>(value).is_ok(),
        Key::RangeWriter(..) => format::decode::<(format::Writer, Range<u64>)>(value).is_ok(),
        Key::Entry(..) | Key::Inode(_) | Key::Orphan(_) | Key::Xattr(..) => true,
    }
}

impl Salvage {
    /// Starts from what is left of the journal.
    pub fn new(checkpoint: Option<u64>, batches: &[Vec<u8>]) -> Self {
        let (mut salvage, mut is_whole) = (Self { sequence: checkpoint.unwrap_or(0), ..Self::default() }, true);
        for batch in batches {
            let (sequence, changes) = format::decode_batch(batch).unwrap_or_default();
            is_whole &= sequence.checked_sub(1) == Some(salvage.sequence);
            salvage.sequence = salvage.sequence.max(sequence);
            changes.iter().for_each(|(key, value)| salvage.note_inos(key, value.as_deref().unwrap_or_default()));
            salvage.changes.extend(changes);
        }
        salvage.is_journal_lost = !is_whole || checkpoint.is_none() || salvage.sequence == 0;
        if salvage.is_journal_lost {
            let problem = "the journal is lost, with the metadata changes since the last checkpoint";
            salvage.report.add_problem(problem.to_owned());
        }
        salvage
    }

    /// Takes in the change log, which the journal overrides. It must precede [`Self::visit`].
    #[doc(hidden)]
    pub fn add_change_log(&mut self, log: &ChangeLog) {
        if log.exists() {
            self.changes.insert(MARKER_KEY.to_vec(), None);
        }
        for (key, value) in log.merged_with(&[]) {
            self.note_inos(&key, value.as_deref().unwrap_or_default());
            self.changes.entry(key).or_insert(value);
        }
    }

    fn note_inos(&mut self, key: &[u8], value: &[u8]) {
        self.highest_ino = self.highest_ino.max(match Key::decode(key) {
            Some(Key::Entry(directory, _)) => {
                format::decode::<Entry>(value).map_or(0, |entry| entry.ino).max(directory)
            }
            Some(Key::Inode(ino) | Key::Orphan(ino) | Key::Xattr(ino, _)) => ino,
            _ => 0,
        });
    }

    /// The first pass: takes in surviving records of the index, in any order, and then their spare copies.
    pub fn visit(&mut self, entries: Entries) {
        for (key, value) in entries {
            self.note_inos(&key, &value);
            if key.starts_with(RESIDENT_PREFIX) {
                self.has_volume_leaf |= key == Key::Volume.encode();
                self.changes.entry(key).or_insert(Some(value));
            }
        }
    }

    /// Ends the first pass, and returns the clients to blocklist. `seed` replaces a lost seed of the directory hash.
    pub fn plan(&mut self, seed: u64) -> Vec<u64> {
        if self.changes.get_mut(MARKER_KEY).and_then(Option::take).is_some() {
            self.is_journal_lost = true;
            let problem = "both copies of the change log are lost: names and attributes may be outdated, \
                           and removed files may be back without their data";
            self.report.add_problem(problem.to_owned());
        }
        let (mut clients, mut volume, mut newest) = (Vec::new(), None, (0, SnapshotIds::default()));
        for (key, slot) in self.changes.iter_mut().filter(|(key, _)| key.starts_with(RESIDENT_PREFIX)) {
            let Some(value) = slot else { continue };
            match Key::decode(key).filter(|key| is_readable(key, value)) {
                None if key == READ_ONLY_KEY && format::decode::<ReadOnly>(value).is_ok() => {}
                // A new journal may repeat the numbers of the lost one.
                None if key == HISTORY_KEY && format::decode::<History>(value).is_ok() => {
                    slot.take_if(|_| self.is_journal_lost);
                }
                None => {
                    self.report.add_problem(format!("record `{}` is unreadable and is dropped", key.escape_ascii()));
                    *slot = None;
                }
                // The client may rely on a lock or a write grant whose record is lost.
                Some(Key::Session(client)) => {
                    self.report
                        .add_problem(format!("client {client} is evicted, and loses its locks and unsynced data"));
                    clients.push(client);
                    *slot = None;
                }
                // The truncation may have finished, and the range may hold newer data.
                Some(Key::Trim(_)) if self.is_journal_lost => *slot = None,
                // Grants of different checkpoints may overlap. `reconcile` recovers the size without them.
                Some(Key::RangeWriter(..)) => *slot = None,
                Some(Key::Volume) => volume = format::decode(value).ok(),
                Some(Key::Snapshot(number)) => {
                    let snapshot: Snapshot = format::decode(value).expect("the record is readable");
                    newest = (number, std::cmp::max_by_key(newest.1, snapshot.ids, |ids| ids.metadata));
                    self.snapshots.extend((!snapshot.is_removed).then_some(snapshot));
                }
                Some(_) => {}
            }
        }
        self.volume = volume.unwrap_or_else(|| {
            self.report.add_problem("the volume record is lost, and with it all snapshots".to_owned());
            Volume { seed, ..Volume::default() }
        });
        if !self.has_volume_leaf && self.volume.newest_snapshot > 0 {
            self.report.add_problem("the leaf with the volume record is lost, with the snapshots it listed".to_owned());
        }
        if newest.0 > self.volume.newest_snapshot {
            (self.volume.newest_snapshot, self.volume.newest_ids) = newest;
        }
        clients
    }

    /// The snapshots that the volume still lists.
    pub fn snapshots(&self) -> &[Snapshot] {
        &self.snapshots
    }

    /// The snapshot context of the metadata pool.
    pub fn context(&self) -> Context {
        let snapshots = format::distinct_ids(self.snapshots.iter().map(|snapshot| snapshot.ids.metadata));
        Context { newest: self.volume.newest_ids.metadata, snapshots }
    }

    /// The checkpoint of the new, empty journal. Zero would mean a new volume.
    pub fn checkpoint(&self) -> u64 {
        self.sequence.max(1)
    }

    /// The records with which the new index starts. `highest_data` is the highest inode that has a data object.
    pub fn first_records(&self, highest_data: Ino, barrier: u32) -> Vec<Change> {
        let next_ino = self.volume.next_ino.max(self.highest_ino).max(highest_data).saturating_add(INO_MARGIN);
        let volume = Volume { next_ino, barrier: self.volume.barrier.max(barrier), ..self.volume.clone() };
        let kept = self.changes.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        self.place(kept.chain([(Key::Volume.encode(), format::encode(&volume))]))
    }

    /// The second pass: the changes that copy surviving records into the new index.
    pub fn copy(&self, entries: Entries) -> Vec<Change> {
        self.place(entries.into_iter().filter(|(key, _)| !self.changes.contains_key(key)))
    }

    /// Sorts records, and moves directory entries to their positions under the volume's seed.
    fn place(&self, records: impl Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Vec<Change> {
        let placed = records.map(|(key, value)| match (Key::decode(&key), format::decode::<Entry>(&value)) {
            (Some(Key::Entry(directory, _)), Ok(entry)) => {
                (Key::Entry(directory, format::position(self.volume.seed, &entry.name)).encode(), Some(value))
            }
            _ => (key, Some(value)),
        });
        placed.collect::<BTreeMap<_, _>>().into_iter().collect()
    }

    /// The change that makes an inode cover its data objects, which have these indexes and end at the offset `end`.
    pub fn reconcile(
        &mut self,
        ino: Ino,
        stored: Option<&[u8]>,
        (objects, end): (&[u64], u64),
        now: Timestamp,
    ) -> Option<Change> {
        let stored = stored.and_then(|value| format::decode::<Inode>(value).ok());
        let is_trimming = self.changes.get(&Key::Trim(ino).encode()).is_some_and(Option::is_some);
        if stored.as_ref().is_some_and(|inode| inode.kind != FileKind::File || is_trimming) {
            return None;
        }
        let mut inode = stored.clone().unwrap_or_else(|| Inode::rebuilt(FileKind::File, 0o600, now));
        (inode.data_end, inode.size) = (inode.data_end.max(end), inode.size.max(end));
        for object in objects.iter().map(|index| index * OBJECT_BYTES..(index + 1) * OBJECT_BYTES) {
            if inode.holes.overlap(&object) {
                inode.holes.open_window(inode.data_end, &object, OBJECT_BYTES, inode.holes.is_packed());
            }
        }
        // A lost change may have given an unnamed file its name.
        inode.nlink = inode.nlink.max(self.is_journal_lost.into());
        let lost = match &stored {
            Some(stored) if *stored == inode => return None,
            Some(_) => "its latest changes",
            None => "its owner, mode, times and xattrs",
        };
        self.report.add_problem(format!("inode {ino} has lost {lost}; its {} bytes are recovered", inode.size));
        Some((Key::Inode(ino).encode(), Some(format::encode(&inode))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_snapshots_are_reported_although_the_journal_has_the_volume_record() {
        let (key, value) = (Key::Volume.encode(), format::encode(&Volume { newest_snapshot: 1, ..Volume::default() }));
        for (surviving, problems) in [(vec![(key.clone(), value.clone())], 0), (Vec::new(), 1)] {
            let mut salvage = Salvage::new(Some(1), &[]);
            salvage.changes.insert(key.clone(), Some(value.clone()));
            salvage.visit(surviving);
            assert!(salvage.plan(0).is_empty());
            assert_eq!(salvage.report.problem_count, problems);
        }
    }
}
