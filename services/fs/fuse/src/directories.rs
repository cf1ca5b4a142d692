//! Open directories. Each keeps the page of entries that it read last, because the kernel takes a few at a time.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use filesystem::{Credentials, DirEntry, FileSystem, InodeId, Result};

/// Entries, and the index of the first one that the kernel has not seen.
pub(crate) type Page = (Arc<[DirEntry]>, usize);

#[derive(Debug, Default)]
struct Table {
    next: u64,
    /// The handles with which the kernel searches for the name of an inode.
    searches: HashSet<u64>,
    pages: HashMap<u64, Arc<[DirEntry]>>,
}

#[derive(Debug)]
pub(crate) struct Directories(Mutex<Table>);

impl Directories {
    /// New handles get numbers above `next`.
    pub fn new(next: u64) -> Self {
        Self(Mutex::new(Table { next, ..Table::default() }))
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn open(&self, is_search: bool) -> u64 {
        let table = &mut *self.table();
        table.next += 1;
        table.searches.extend(is_search.then_some(table.next));
        table.next
    }

    pub fn close(&self, handle: u64) {
        let mut table = self.table();
        table.searches.remove(&handle);
        table.pages.remove(&handle);
    }

    pub fn is_search(&self, handle: u64) -> bool {
        self.table().searches.contains(&handle)
    }

    /// The entries from `position` on. Position 0 always reads the directory again, as `rewinddir` requires.
    pub async fn read(&self, fs: &FileSystem, handle: u64, id: InodeId, position: u64) -> Result<Page> {
        let kept = self.table().pages.get(&handle).cloned();
        if let Some(entries) = kept
            && let Some(seen) = entries.iter().position(|entry| entry.next == position)
            && seen + 1 < entries.len()
        {
            return Ok((entries, seen + 1));
        }
        // The kernel checked the permission when it opened the directory.
        let entries: Arc<[DirEntry]> = fs.read_dir(id, position, &Credentials::root()).await?.into();
        self.table().pages.insert(handle, Arc::clone(&entries));
        Ok((entries, 0))
    }
}
