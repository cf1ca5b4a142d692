//! The open files of the kernel, and what each would lose in a crash of this process (decision 0321).
//!
//! Before Linux 6.18, an `O_PATH` descriptor or a bind mount of a file keeps a file that another mount has removed for
//! at most five seconds. Neither keeps a file that has left the metadata cache.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use filesystem::{Credentials, Errno, FileSystem, Handle, InodeId, Result};

use crate::records::{Records, Table};

/// The lower bits of a handle's marks are the flags of its `open`.
const FLAGS: u64 = 0xffff_ffff;
/// Written data may not be durable.
const DIRTY: u64 = 1 << 32;
/// The handle has asked for a lock.
const LOCKED: u64 = 1 << 33;
/// An earlier process has lost data or a lock that the handle may rely on.
const LOST: u64 = 1 << 34;

/// An inode and the kernel's number of an open file. The numbers start at one.
pub(crate) type FileKey = (InodeId, u64);

#[derive(Debug)]
struct Open {
    /// `None` if the file is lost.
    handle: Option<Handle>,
    record: usize,
    marks: u64,
    writes: u64,
}

#[derive(Debug, Default)]
struct Files {
    open: BTreeMap<FileKey, Open>,
    free_records: Vec<usize>,
    newest: u64,
}

#[derive(Debug)]
pub(crate) struct Handles {
    records: Arc<Records>,
    files: Mutex<Files>,
}

fn flags_of(marks: u64) -> i32 {
    ((marks & FLAGS) as u32).cast_signed()
}

impl Handles {
    /// New files get numbers above `newest`.
    pub fn new(records: Arc<Records>, newest: u64) -> Self {
        Self { records, files: Mutex::new(Files { newest, ..Files::default() }) }
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the files of the previous process again. As after an eviction, a file is lost if it had buffered data or
    /// locks, or if it is writable and any lock is lost.
    pub async fn reopen(&self, fs: &FileSystem) -> io::Result<()> {
        let records = self.records.read(Table::Handles)?;
        let had_locks = records.iter().any(|&[.., marks]| marks & LOCKED != 0);
        let marked = records.iter().filter(|&&[.., marks]| marks & (DIRTY | LOCKED) != 0);
        let (marked, mut inodes) =
            (marked.map(|&[_, ino, snapshot, _]| InodeId { ino, snapshot }).collect::<BTreeSet<_>>(), BTreeSet::new());
        let mut dirty = Vec::new();
        for (record, [number, ino, snapshot, marks]) in records.into_iter().enumerate() {
            if number == 0 {
                self.files().free_records.push(record);
                continue;
            }
            let (id, mode) = (InodeId { ino, snapshot }, flags_of(marks) & libc::O_ACCMODE);
            let is_lost = marks & LOST != 0 || marked.contains(&id) || (had_locks && mode != libc::O_RDONLY);
            let opened = if is_lost { Err(Errno::EIO) } else { fs.open(id, mode, &Credentials::checked(0, 0)).await };
            let handle = opened.inspect_err(|errno| tracing::warn!(ino, %errno, "an open file is lost")).ok();
            dirty.extend((marks & DIRTY != 0).then_some(id));
            let marks = marks & FLAGS | if handle.is_none() { LOST } else { 0 };
            self.insert(&mut self.files(), (id, number), record, handle, marks)?;
            inodes.insert(id);
        }
        inodes.into_iter().for_each(|id| fs.inherit_pages(id));
        dirty.into_iter().for_each(|id| fs.inherit_write_error(id));
        Ok(())
    }

    fn save(&self, (id, number): FileKey, record: usize, marks: u64) -> Result<()> {
        self.records.write(Table::Handles, record, [number, id.ino, id.snapshot, marks])
    }

    fn insert(&self, files: &mut Files, key: FileKey, record: usize, handle: Option<Handle>, marks: u64) -> Result<()> {
        self.save(key, record, marks)?;
        files.open.insert(key, Open { handle, record, marks, writes: 0 });
        Ok(())
    }

    /// Returns the number for the kernel.
    pub fn add(&self, id: InodeId, handle: Handle, flags: i32) -> Result<u64> {
        let files = &mut *self.files();
        files.newest += 1;
        let (number, record) = (files.newest, files.free_records.last().copied().unwrap_or(files.open.len()));
        self.insert(files, (id, number), record, Some(handle), flags.cast_unsigned().into())?;
        files.free_records.pop();
        Ok(number)
    }

    pub fn remove(&self, key: FileKey) -> Result<()> {
        let mut files = self.files();
        let record = files.open.remove(&key).ok_or(Errno::EBADF)?.record;
        files.free_records.push(record);
        self.records.write(Table::Handles, record, [0; 4])
    }

    /// Fails with `EIO` if the file is lost.
    pub fn get(&self, key: FileKey) -> Result<Handle> {
        self.files().open.get(&key).ok_or(Errno::EBADF)?.handle.ok_or(Errno::EIO)
    }

    /// Whether the inode is open with this flag.
    pub fn any_has(&self, id: InodeId, flag: i32) -> bool {
        self.files().open.range((id, 0)..=(id, u64::MAX)).any(|(_, open)| flags_of(open.marks) & flag != 0)
    }

    /// Marks the files as clean whose data the library has flushed by itself. A write marks its file only after it is
    /// in the buffer, and needs the lock of the table for that.
    pub fn note_stored(&self, fs: &FileSystem) -> Result<()> {
        for (&key, open) in self.files().open.iter_mut().filter(|(_, open)| open.marks & DIRTY != 0) {
            if open.handle.is_some_and(|handle| fs.is_stored(handle)) {
                self.save(key, open.record, open.marks & !DIRTY)?;
                open.marks &= !DIRTY;
            }
        }
        Ok(())
    }

    /// `change` returns the new marks.
    fn update(&self, key: FileKey, change: impl FnOnce(&mut Open) -> u64) -> Result<()> {
        let mut files = self.files();
        // The flush of a killed process may outlive its file.
        let Some(open) = files.open.get_mut(&key) else { return Ok(()) };
        let marks = change(open);
        if marks != open.marks {
            self.save(key, open.record, marks)?;
            open.marks = marks;
        }
        Ok(())
    }

    pub fn note_lock(&self, key: FileKey) -> Result<()> {
        self.update(key, |open| open.marks | LOCKED)
    }

    /// Must follow a write, and precede its reply.
    pub fn note_write(&self, key: FileKey) -> Result<()> {
        self.update(key, |open| {
            open.writes += 1;
            open.marks | DIRTY
        })
    }

    /// Runs a flush. The file is clean afterwards unless it was written meanwhile.
    pub async fn flush(&self, key: FileKey, flush: impl Future<Output = Result<()>>) -> Result<()> {
        let before = self.files().open.get(&key).map(|open| open.writes);
        flush.await?;
        self.update(key, |open| if Some(open.writes) == before { open.marks & !DIRTY } else { open.marks })
    }
}
