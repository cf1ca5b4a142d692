//! The metadata of a snapshot in memory, so that a walk of its tree needs no request for each inode.

use std::sync::Arc;

use mds_state::{
    Errno, Ino, Inode,
    control::Control,
    format::{self, Entries, Key},
    protocol::{Operation, Outcome},
};

use super::Volume;
use crate::Result;

/// The memory for the inodes and for the directory entries. About 1.3 million files fit.
const INODE_BYTES_MAX: usize = 128 << 20;
const ENTRY_BYTES_MAX: usize = 64 << 20;

/// An inode number, and for a directory entry its position.
type Position = (Ino, u64);

/// The first records of one kind, in key order and still encoded.
#[derive(Default)]
struct Table {
    /// Each with the start of its value.
    keys: Vec<(Position, usize)>,
    values: Vec<u8>,
    is_complete: bool,
}

impl Table {
    fn bytes(&self) -> usize {
        size_of_val(&self.keys[..]) + self.values.len()
    }

    /// The records of one inode or directory, from a position on.
    fn records(&self, first: Position) -> impl Iterator<Item = (u64, &[u8])> {
        let indexes = self.keys.partition_point(|(key, _)| *key < first)..self.keys.len();
        indexes.take_while(move |&at| self.keys[at].0.0 == first.0).map(|at| {
            let ((_, position), start) = self.keys[at];
            (position, &self.values[start..self.keys.get(at + 1).map_or(self.values.len(), |next| next.1)])
        })
    }
}

/// Keeps the metadata of a snapshot in memory. See [`FileSystem::preload`](crate::FileSystem::preload).
#[must_use = "dropping it frees the metadata"]
pub struct PreloadedSnapshot {
    _tables: Arc<Preloaded>,
}

impl std::fmt::Debug for PreloadedSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PreloadedSnapshot")
    }
}

pub(crate) struct Preloaded {
    /// The snapshot's id in the data pool.
    pub data_snapshot: u64,
    inodes: Table,
    entries: Table,
}

impl Preloaded {
    /// `None` leaves the request to the MDS, which also reports a missing or damaged inode.
    pub(super) fn inode(&self, ino: Ino) -> Option<Inode> {
        let (_, value) = self.inodes.records((ino, 0)).next()?;
        format::decode::<Inode>(value).ok().filter(|inode| inode.nlink > 0)
    }

    /// The rest of a directory, if all of it is loaded.
    pub(super) fn listing(&self, directory: Ino, position: u64) -> Option<Result<Outcome>> {
        let Table { keys, is_complete, .. } = &self.entries;
        (*is_complete || keys.last().is_some_and(|((last, _), _)| *last > directory)).then(|| {
            let decode = |(position, value)| Ok((position, format::decode(value).map_err(|_| Errno::EIO)?));
            let entries = self.entries.records((directory, position)).map(decode).collect::<Result<_>>()?;
            Ok(Outcome::Entries { entries, next: None })
        })
    }
}

impl Volume {
    pub fn preloaded(&self, snapshot: u64) -> Option<Arc<Preloaded>> {
        self.lock().snapshots.preloaded(snapshot)
    }

    /// The id of a snapshot in the data pool.
    pub async fn data_snapshot(&self, snapshot: u64) -> Result<u64> {
        if let Some(id) = self.lock().snapshots.data_snapshot(snapshot, self.backend.now()) {
            return Ok(id);
        }
        let Outcome::Snapshots(all) = self.ask(0, Operation::ListSnapshots).await?.outcome else {
            return Err(Errno::EIO);
        };
        let id = all.into_iter().find(|found| found.number == snapshot).ok_or(Errno::ESTALE)?.data_snapshot;
        self.lock().snapshots.note_data_snapshot(snapshot, id);
        Ok(id)
    }

    pub async fn preload(&self, snapshot: u64, data_snapshot: u64) -> Result<PreloadedSnapshot> {
        let (inodes, entries) = futures::try_join!(
            self.load_table(snapshot, Control::ScanInodes, INODE_BYTES_MAX),
            self.load_table(snapshot, Control::ScanEntries, ENTRY_BYTES_MAX),
        )?;
        let tables = Arc::new(Preloaded { data_snapshot, inodes, entries });
        self.lock().snapshots.add_preloaded(snapshot, &tables);
        Ok(PreloadedSnapshot { _tables: tables })
    }

    async fn load_table(&self, snapshot: u64, scan: fn(Vec<u8>) -> Control, bytes_max: usize) -> Result<Table> {
        let (mut table, mut next) = (Table::default(), Some(Vec::new()));
        while let Some(from) = next.take_if(|_| table.bytes() < bytes_max) {
            let page = match self.ask(snapshot, (&scan(from)).into()).await.map(|response| response.outcome) {
                Ok(Outcome::Value(page)) => page,
                // The MDS cannot scan, or the snapshot is gone. The reads of single inodes tell which.
                Err(Errno::ESTALE) => return Ok(table),
                Ok(_) => return Err(Errno::EIO),
                Err(errno) => return Err(errno),
            };
            let records: Entries;
            (records, next) = format::decode(&page).map_err(|error| Errno::from(&error))?;
            for (key, value) in records {
                let position = match Key::decode(&key) {
                    Some(Key::Inode(ino)) => (ino, 0),
                    Some(Key::Entry(directory, position)) => (directory, position),
                    _ => return Err(Errno::EIO),
                };
                table.keys.push((position, table.values.len()));
                table.values.extend(value);
            }
        }
        Ok(Table { is_complete: next.is_none(), ..table })
    }
}

#[cfg(test)]
mod tests {
    use mds_state::{FileKind, format::Entry};

    use super::*;

    #[test]
    fn a_directory_that_the_memory_limit_has_cut_is_left_to_the_mds() {
        let (entry, mut entries) = (Entry { name: b"a".into(), ino: 9, kind: FileKind::File }, Table::default());
        for position in [(1, 16), (1, 17), (3, 16)] {
            entries.keys.push((position, entries.values.len()));
            entries.values.extend(format::encode(&entry));
        }
        let mut preloaded = Preloaded { data_snapshot: 1, inodes: Table::default(), entries };
        let page = |position: Option<u64>| {
            Some(Ok(Outcome::Entries { entries: Vec::from_iter(position.map(|at| (at, entry.clone()))), next: None }))
        };
        assert_eq!([preloaded.listing(1, 17), preloaded.listing(2, 0)], [page(Some(17)), page(None)]);
        assert_eq!([preloaded.listing(3, 0), preloaded.listing(4, 0)], [None, None]);
        preloaded.entries.is_complete = true;
        assert_eq!([preloaded.listing(3, 0), preloaded.listing(4, 0)], [page(Some(16)), page(None)]);
    }
}
