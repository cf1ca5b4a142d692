//! Keys and values in RocksDB.
//!
//! Owns: its settings, and the guarantee that an opened database contains every synced write. Does not know: what is
//! kept in it.

use std::{
    fs,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

use rocksdb::{ColumnFamily, DB, DBRecoveryMode, Direction, IteratorMode, Options, WriteBatch, WriteOptions};
use types::{Error, Result};

use super::{
    key_values::{Change, Durability, Family, KeyValues, Look},
    sync_mark::SyncMark,
    wal_check::check_logs,
};

/// Bytes of recent writes in memory. Entries are small and purged often.
const WRITE_BUFFER_BYTES: usize = 8 << 20;

/// The database in a monitor's folder.
#[derive(Debug, Clone)]
pub(super) struct Database {
    db: Arc<DB>,
    /// Declared last, so that its file lock outlasts the database. The mutex serializes writes.
    mark: Arc<Mutex<SyncMark>>,
}

fn name(family: Family) -> &'static str {
    match family {
        Family::Log => "log",
        Family::Meta => "meta",
    }
}

fn failed(doing: &str, error: &rocksdb::Error) -> Error {
    Error::damaged(format!("{doing}: {error}"))
}

fn options(recovery: DBRecoveryMode) -> Options {
    let mut options = Options::default();
    options.set_wal_recovery_mode(recovery);
    // Both families are flushed together, so the recovered sequence number speaks for both.
    options.set_atomic_flush(true);
    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    // The periodic statistics would wake an idle disk.
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_keep_log_file_num(2);
    options.set_max_total_wal_size(4 * WRITE_BUFFER_BYTES as u64);
    options.set_max_background_jobs(1);
    options
}

fn families() -> [&'static str; 2] {
    [Family::Log, Family::Meta].map(name)
}

fn not_opened(path: &Path, error: &rocksdb::Error) -> Error {
    failed(&format!("cannot open the monitor store {}", path.display()), error)
}

/// Replays the write-ahead log in memory only. A writable open would discard everything after the first damage.
fn open_read_only(path: &Path, recovery: DBRecoveryMode) -> Result<DB> {
    // The `rocksdb` crate would create the directory.
    if !path.is_dir() {
        return Err(Error::damaged(format!("the monitor store {} is missing", path.display())));
    }
    check_logs(path)?;
    // RocksDB fails on a bad sector in this file, and restores a missing one from the MANIFEST.
    let identity = path.join("IDENTITY");
    if fs::read(&identity).is_err_and(|error| platform::is_bad_sector(&error)) {
        tracing::warn!(path = %identity.display(), "removing an unreadable file; check its disk");
        fs::remove_file(&identity)
            .map_err(|error| Error::damaged(format!("remove {}: {error}", identity.display())))?;
    }
    DB::open_cf_for_read_only(&options(recovery), path, families(), false).map_err(|error| not_opened(path, &error))
}

/// Reads all entries, so that a damaged table fails the start and not a later compaction. Returns the sequence number.
fn verify(db: &DB, path: &Path) -> Result<u64> {
    for family in families().into_iter().filter_map(|name| db.cf_handle(name)) {
        let mut entries = db.iterator_cf(family, IteratorMode::Start);
        entries.try_for_each(|entry| entry.map(drop)).map_err(|error| not_opened(path, &error))?;
    }
    Ok(db.latest_sequence_number())
}

impl Database {
    /// Creates an empty database.
    pub fn create(path: &Path) -> Result<Self> {
        let mut options = options(DBRecoveryMode::PointInTime);
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_error_if_exists(true);
        Self::open_writable(path, &options, SyncMark::lock(path)?)
    }

    /// Opens an existing database. Fails with `Damaged`, and changes nothing, if a synced write may be missing.
    pub fn open(path: &Path) -> Result<Self> {
        let mark = SyncMark::lock(path)?;
        let synced = mark.read()?;
        // With a mark, replay may stop at any damage, because the mark shows whether that damage was past the last sync.
        // Without one, only an incomplete last record is accepted.
        let recovery = match synced {
            Some(_) => DBRecoveryMode::PointInTime,
            None => DBRecoveryMode::TolerateCorruptedTailRecords,
        };
        let recovered = verify(&open_read_only(path, recovery)?, path)?;
        if let Some(synced) = synced.filter(|synced| recovered < *synced) {
            return Err(Error::damaged(format!(
                "the monitor store {} has lost synced writes: it ends at sequence number {recovered}, expected {synced}",
                path.display()
            )));
        }
        Self::open_writable(path, &options(recovery), mark)
    }

    /// Opens whatever is readable, for reading only. Also returns whether synced writes are known to be missing.
    pub fn open_for_salvage(path: &Path) -> Result<(Self, bool)> {
        let mark = SyncMark::lock(path)?;
        let db = open_read_only(path, DBRecoveryMode::PointInTime)?;
        let is_damaged = mark.read()? > Some(db.latest_sequence_number());
        Ok((Self { db: Arc::new(db), mark: Arc::new(Mutex::new(mark)) }, is_damaged))
    }

    fn open_writable(path: &Path, options: &Options, mark: SyncMark) -> Result<Self> {
        // `open_cf` would give the families the default options, with write buffers of 64 MiB.
        let families = families().map(|name| (name, options.clone()));
        let db = DB::open_cf_with_opts(options, path, families).map_err(|error| not_opened(path, &error))?;
        // RocksDB flushes everything that it recovered before `open` returns.
        mark.write(db.latest_sequence_number())?;
        Ok(Self { db: Arc::new(db), mark: Arc::new(Mutex::new(mark)) })
    }

    fn family(&self, family: Family) -> &ColumnFamily {
        self.db.cf_handle(name(family)).expect("the store was opened with this family")
    }

    /// Writes on this thread.
    pub fn write_now(&self, changes: &[Change], durability: Durability) -> Result<()> {
        let mut batch = WriteBatch::default();
        for change in changes {
            match change {
                Change::Put(family, key, value) => batch.put_cf(self.family(*family), key, value),
                Change::DeleteRange(family, begin, end) => batch.delete_range_cf(self.family(*family), begin, end),
            }
        }
        let mut options = WriteOptions::default();
        options.set_sync(durability == Durability::Synced);
        // Held across both steps: the mark must not count a later write that is not synced.
        let mark = self.mark.lock().unwrap_or_else(PoisonError::into_inner);
        self.db.write_opt(batch, &options).map_err(|error| failed("cannot write the monitor store", &error))?;
        match durability {
            Durability::Synced => mark.write(self.db.latest_sequence_number()),
            Durability::Buffered => Ok(()),
        }
    }
}

#[async_trait::async_trait]
impl KeyValues for Database {
    async fn write(&self, changes: Vec<Change>, durability: Durability) -> Result<()> {
        let database = self.clone();
        // A sync takes as long as the disk wants, so it has a thread that may block.
        tokio::task::spawn_blocking(move || database.write_now(&changes, durability))
            .await
            .map_err(|error| Error::internal(format!("cannot write the monitor store: {error}")))?
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.db.get_cf(self.family(family), key).map_err(|error| failed("cannot read the monitor store", &error))
    }

    fn last(&self, family: Family) -> Result<Option<Vec<u8>>> {
        let last = self.db.iterator_cf(self.family(family), IteratorMode::End).next().transpose();
        Ok(last.map_err(|error| failed("cannot read the monitor store", &error))?.map(|(_, value)| value.into_vec()))
    }

    fn scan(&self, family: Family, from: &[u8], look: &mut Look<'_>) -> Result<()> {
        for pair in self.db.iterator_cf(self.family(family), IteratorMode::From(from, Direction::Forward)) {
            let (key, value) = pair.map_err(|error| failed("cannot read the monitor store", &error))?;
            if look(&key, &value)?.is_break() {
                break;
            }
        }
        Ok(())
    }
}
