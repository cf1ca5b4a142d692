//! A spare copy of a volume's snapshot records and read-only state, for a salvage after the loss of their leaf.
//!
//! The copy is updated before the journal drops a change of these, and checked whenever the volume is opened.

use std::collections::BTreeMap;

use client::{OpBuilder, Pool};
use mds_state::{
    format::{self, Change, Entries, INDEX_NAME, Key, READ_ONLY_KEY, SNAPSHOTS_NAME},
    protocol::Context,
};
use tokio::sync::Mutex;
use types::{Release, Result};

use crate::storage::{preserving, unless_missing};

/// More than the records of 512 snapshots take.
const COPY_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Default)]
struct Records {
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    is_saved: bool,
}

#[derive(Debug)]
pub(crate) struct SnapshotRecords(Mutex<Records>);

/// Whether a change of this record makes the copy outdated.
fn is_tracked(key: &[u8]) -> bool {
    key == READ_ONLY_KEY || matches!(Key::decode(key), Some(Key::Snapshot(_)))
}

/// The volume record has the seed of the directory hash, without which no name in a snapshot is found.
fn is_copied(key: &[u8]) -> bool {
    is_tracked(key) || matches!(Key::decode(key), Some(Key::Volume))
}

/// Reads the copy. A missing or undecodable copy is empty.
pub(crate) async fn read(pool: &Pool) -> Result<Entries> {
    let Some(bytes) = unless_missing(pool.object(SNAPSHOTS_NAME).read(0..COPY_BYTES_MAX).await)? else {
        return Ok(Vec::new());
    };
    let log = |error: &types::Error| tracing::warn!(%error, "ignoring the spare copy of the snapshot records");
    Ok(format::decode(&bytes).inspect_err(log).unwrap_or_default())
}

impl SnapshotRecords {
    pub async fn open(pool: &Pool, resident: &Entries) -> Result<Self> {
        let tracked =
            |entries: &Entries| entries.iter().filter(|(key, _)| is_tracked(key)).cloned().collect::<Entries>();
        let values = resident.iter().filter(|(key, _)| is_copied(key)).cloned().collect();
        Ok(Self(Mutex::new(Records { values, is_saved: tracked(&read(pool).await?) == tracked(resident) })))
    }

    /// Takes in the changes of a checkpoint.
    pub async fn update(&self, pool: &Pool, changes: &[Change], context: &Context) -> Result<()> {
        let mut records = self.0.lock().await;
        for (key, value) in changes.iter().filter(|(key, _)| is_copied(key)) {
            records.is_saved &= !is_tracked(key);
            match value {
                Some(value) => records.values.insert(key.clone(), value.clone()),
                None => records.values.remove(key),
            };
        }
        if !records.is_saved && pool.cluster().map().daemons_support(Release::FOURTH) {
            let copy = format::encode(&records.values.iter().collect::<Vec<_>>());
            pool.object(SNAPSHOTS_NAME).operate(OpBuilder::new().use_reserve().write_full(copy)).await?;
            // The root rarely changes. This write gives the newest snapshot a clone that outlives a loss of the head.
            let touch =
                OpBuilder::new().use_reserve().assert_exists().set_xattr("snapshot", context.newest.to_string());
            let root = preserving(pool, context)?.object(format!("{INDEX_NAME}.root"));
            unless_missing(root.operate(touch).await.map_err(|failure| failure.error))?;
            records.is_saved = true;
        }
        Ok(())
    }
}
