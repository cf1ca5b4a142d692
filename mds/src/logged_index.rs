//! The index of a volume or a snapshot, together with its change log (decision 0633).
//!
//! Invariants
//! 1. The journal drops a change only after the index or both copies of the log have it. After a crash the copies may
//!    differ, and either is right. The next checkpoint then merges the log into the index, and writes both anew.
//! 2. The log has changes only after the index has the marker, so the loss of both copies is noticed.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use client::{OpBuilder, Pool};
use futures::future::join_all;
use index::Index;
use mds_state::{
    change_log::{BYTES_MAX, ChangeLog, MARKER_KEY, NAMES, SCAN_PREFIX},
    format::{self, Change, Entries, INDEX_NAME},
    protocol::Context,
};
use platform::random_number;
use types::{Error, Release, Result};

use crate::storage::{Leaves, is_loss, lock, preserving, write_back};

/// The memory of a log in multiples of its stored size.
const MEMORY_FACTOR: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Copies {
    /// The index has no marker, and receives all changes.
    Unused,
    /// Both objects equal the log in memory, and the index has not changed in this generation.
    Current,
    /// The objects hold no changes, and the index may have changed since they were written.
    Bypassed,
    /// An object is missing, or a write has not finished.
    Suspect,
}

#[derive(Debug)]
struct Writer {
    copies: Copies,
    /// The metadata pool with the newest snapshot context.
    pool: Pool,
}

#[derive(Debug)]
pub(crate) struct LoggedIndex {
    index: Index<Leaves>,
    leaves: Leaves,
    /// A read takes this before it reads the index, so a merge cannot hide a change from it.
    log: Mutex<Arc<ChangeLog>>,
    writer: tokio::sync::Mutex<Writer>,
}

/// Returns the newest readable copy of the log, and whether the other equals it. This fences both objects.
pub(crate) async fn read_log(pool: &Pool) -> Result<(ChangeLog, bool)> {
    let mut copies = Vec::new();
    for name in NAMES {
        match pool.object(name).read(0..BYTES_MAX).await {
            Err(error) if is_loss(&error) => {}
            bytes => copies.push(bytes?),
        }
    }
    let warn = |error: &Error| tracing::warn!(%error, "ignoring a damaged copy of the change log");
    let readable = copies.iter().filter_map(|bytes| ChangeLog::decode(bytes).inspect_err(warn).ok());
    // A PG may have continued from an outdated replica.
    let log = readable.max_by_key(|log| (log.generation(), log.bytes()));
    Ok((log.unwrap_or_default(), matches!(&copies[..], [one, other] if one == other)))
}

/// Waits for both writes even if one fails.
async fn write_copies(pool: &Pool, write: impl Fn(OpBuilder) -> OpBuilder) -> Result<()> {
    let writes = NAMES.map(|name| (pool.object(name), write(OpBuilder::new().full_try().use_reserve())));
    let writes = writes.map(|(object, operation)| async move { object.operate(operation).await });
    join_all(writes).await.into_iter().try_for_each(|result| result.map(drop).map_err(|failure| failure.error))
}

impl LoggedIndex {
    pub async fn open(pool: Pool) -> Result<Self> {
        let leaves = Leaves::new(pool.clone());
        Self::new(&pool, Index::open(leaves.clone(), INDEX_NAME).await?, leaves).await
    }

    /// Reads the log of an open index, whose transport is `leaves`.
    pub async fn new(pool: &Pool, index: Index<Leaves>, leaves: Leaves) -> Result<Self> {
        let (log, are_equal) = read_log(pool).await?;
        let is_marked = !log.is_empty()
            || match index.get(MARKER_KEY).await {
                // The other leaves of a snapshot stay readable. A volume does not open without this leaf.
                Err(error) if is_loss(&error) => false,
                marker => marker?.is_some(),
            };
        let copies = match (is_marked, are_equal) {
            (false, _) => Copies::Unused,
            _ if !log.exists() => return Err(Error::damaged("the volume has lost both copies of its change log")),
            (true, false) => Copies::Suspect,
            (true, true) if log.is_empty() => Copies::Bypassed,
            (true, true) => Copies::Current,
        };
        let log = Mutex::new(Arc::new(if is_marked { log } else { ChangeLog::default() }));
        Ok(Self { index, leaves, log, writer: Writer { copies, pool: pool.clone() }.into() })
    }

    fn log(&self) -> Arc<ChangeLog> {
        Arc::clone(&lock(&self.log))
    }

    pub fn memory_bytes(&self) -> u64 {
        MEMORY_FACTOR * lock(&self.log).bytes()
    }

    pub async fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let logged = lock(&self.log).get(key).cloned();
        match logged {
            Some(value) => Ok(value),
            None => self.index.get(key).await,
        }
    }

    /// Returns a page, which may be empty, and the first key that the page does not cover.
    pub async fn scan(&self, prefix: &[u8], from: &[u8], limit: u32) -> Result<(Entries, Option<Vec<u8>>)> {
        let log = self.log();
        if prefix == SCAN_PREFIX {
            return Ok((log.describe(), None));
        }
        let mut page = self.index.scan(prefix, from, limit).await?;
        page.entries.retain(|(key, _)| key != MARKER_KEY);
        Ok(log.overlay(prefix, from, limit, (page.entries, page.next)))
    }

    /// Sets the snapshot context. It must precede the first write.
    pub async fn set_context(&self, context: &Context) -> Result<()> {
        let mut writer = self.writer.lock().await;
        writer.pool = preserving(&writer.pool, context)?;
        self.leaves.replace(writer.pool.clone());
        Ok(())
    }

    /// Replaces lost copies of the log, from memory.
    pub async fn restore_copies(&self) -> Result<()> {
        let mut writer = self.writer.lock().await;
        if writer.copies == Copies::Unused || matches!(read_log(&writer.pool).await?, (log, true) if log.exists()) {
            return Ok(());
        }
        self.merge(&mut writer, &[]).await
    }

    /// Starts the log before a snapshot, so that the marker clones no leaf.
    pub async fn prepare_snapshot(&self) -> Result<()> {
        let mut writer = self.writer.lock().await;
        let pool = writer.pool.clone();
        if matches!(writer.copies, Copies::Unused | Copies::Bypassed)
            && pool.cluster().map().daemons_support(Release::SIXTH)
        {
            self.start_generation(&pool).await?;
            if writer.copies == Copies::Unused {
                write_back(&self.index, &[(MARKER_KEY.to_vec(), Some(format::encode(&())))]).await?;
            }
            writer.copies = Copies::Current;
        }
        Ok(())
    }

    /// Empties the log. The index must have all its changes.
    async fn start_generation(&self, pool: &Pool) -> Result<()> {
        let previous = self.log().generation().unwrap_or(random_number()? >> 1);
        let empty = ChangeLog::encode_empty(previous.saturating_add(1));
        write_copies(pool, |write| write.write_full(empty.clone())).await?;
        *lock(&self.log) = Arc::new(ChangeLog::decode(&empty)?);
        Ok(())
    }

    /// Stores the changes of a checkpoint: in the log if there are snapshots and it stays within `log_bytes_max`.
    pub async fn store(&self, changes: &[Change], context: &Context, log_bytes_max: u64) -> Result<()> {
        self.set_context(context).await?;
        let mut writer = self.writer.lock().await;
        let pool = writer.pool.clone();
        let has_snapshots = !context.snapshots.is_empty();
        match writer.copies {
            Copies::Bypassed if has_snapshots => self.start_generation(&pool).await?,
            Copies::Unused | Copies::Bypassed => return write_back(&self.index, changes).await,
            Copies::Current | Copies::Suspect => {}
        }
        let may_append = std::mem::replace(&mut writer.copies, Copies::Suspect) != Copies::Suspect && has_snapshots;
        let records = may_append.then(|| self.log().plan_append(changes, log_bytes_max)).flatten();
        if let Some(records) = records {
            match self.append(&pool, records).await {
                Err(error) if is_loss(&error) => {
                    tracing::warn!(%error, "a copy of the change log is lost; replacing it")
                }
                appended => return appended.map(|()| writer.copies = Copies::Current),
            }
        }
        self.merge(&mut writer, changes).await
    }

    /// Writes the log and the `newer` changes to the index, and empties the log.
    async fn merge(&self, writer: &mut Writer, newer: &[Change]) -> Result<()> {
        writer.copies = Copies::Suspect;
        let changes = self.log().merged_with(newer);
        write_back(&self.index, &changes).await?;
        self.start_generation(&writer.pool).await?;
        writer.copies = Copies::Bypassed;
        Ok(())
    }

    async fn append(&self, pool: &Pool, records: Vec<Vec<u8>>) -> Result<()> {
        for record in records.into_iter().map(Bytes::from) {
            let offset = lock(&self.log).bytes();
            write_copies(pool, |write| write.assert_exists().write_at(offset, record.clone())).await?;
            Arc::make_mut(&mut lock(&self.log)).append(&record)?;
        }
        Ok(())
    }
}
