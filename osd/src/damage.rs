//! Counts the objects in which this OSD's device has returned damaged blocks, for `OSD_TOO_MANY_REPAIRS`.
//!
//! Each has an empty value under `damaged/POOL.HASH` among the OSD's own values, which older releases ignore. An object
//! and its clones count once, however often they are read. A repaired file of the database counts like an object. Both
//! functions block.

use std::{collections::BTreeSet, sync::mpsc::sync_channel};

use store::{ConfigChanges, ObjectStore};
use types::{Error, Result};

const PREFIX: &str = "damaged/";
/// The count stops here, far above the warning's threshold.
const OBJECTS_MAX: usize = 1000;

pub(crate) fn commit(store: &dyn ObjectStore, changes: ConfigChanges) -> Result<()> {
    if changes.is_empty() {
        return Ok(());
    }
    let (sender, receiver) = sync_channel(1);
    store.submit_config(changes, Box::new(move |result| drop(sender.send(result))));
    receiver.recv().map_err(|_| Error::closed("the store was closed"))?
}

/// Records the newly damaged objects and files, and returns the count.
pub(crate) fn count(store: &dyn ObjectStore, files: &[String]) -> Result<u64> {
    let mut known: BTreeSet<Vec<u8>> = store.list_config(PREFIX.as_bytes())?.into_iter().map(|(key, _)| key).collect();
    let keys = store
        .take_damaged()
        .into_iter()
        .map(|object| format!("{PREFIX}{}.{:08x}", object.pool.0, object.hash).into_bytes());
    let keys = keys.chain(files.iter().map(|name| format!("{PREFIX}{name}").into_bytes()));
    let new = keys.filter(|key| known.len() < OBJECTS_MAX && known.insert(key.clone()));
    commit(store, new.map(|key| (key, Some(Vec::new().into()))).collect())?;
    Ok(known.len() as u64)
}

/// Resets the count.
pub(crate) fn clear(store: &dyn ObjectStore) -> Result<()> {
    store.take_damaged();
    commit(store, store.list_config(PREFIX.as_bytes())?.into_iter().map(|(key, _)| (key, None)).collect())
}
