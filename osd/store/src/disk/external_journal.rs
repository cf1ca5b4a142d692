//! A journal ring in a file of the database directory, so that small writes commit without the data device.
//!
//! ```text
//! journal file   0        superblock A   both as they were formatted; they only identify the store
//!                64 KiB   superblock B
//!                128 KiB  journal ring   the same range of the data device is unused
//! ```
//!
//! The file is complete before the data device gets its superblocks, so a crash never leaves a store without its journal.

use std::{fs::File, path::Path, sync::Arc};

use types::{Error, Result};

use super::{
    lost_journal::REMEDY,
    replay,
    superblock::{Identity, Layout, Superblock},
};
use crate::{
    device::{BLOCK_BYTES_MAX, BlockDevice, FileDevice, SplitDevice, open_device},
    key_value::KeyValue,
};

/// RocksDB leaves a file of this name alone.
pub(super) const FILE_NAME: &str = "journal";

/// Creates and opens an unformatted journal file.
pub(super) fn create_file(db: &Path, layout: &Layout) -> Result<Arc<dyn BlockDevice>> {
    let path = db.join(FILE_NAME);
    FileDevice::create_file(&path, layout.data_start.next_multiple_of(BLOCK_BYTES_MAX as u64))?;
    let flushed = File::open(db).and_then(|directory| directory.sync_all());
    flushed.map_err(|error| Error::closed(format!("flush {}: {error}", db.display())))?;
    Ok(open_device(&path)?.0)
}

/// Writes an empty store.
pub(super) fn format(
    device: &dyn BlockDevice,
    journal: &dyn BlockDevice,
    keys: &dyn KeyValue,
    identity: Identity,
    layout: Layout,
) -> Result<()> {
    let layout = Layout { has_external_journal: true, ..layout };
    replay::format_layout(journal, keys, identity, layout)?;
    replay::format_layout(device, keys, identity, layout)
}

/// The device together with its journal file, if its superblock requires one.
pub(super) fn attach_file(device: Arc<dyn BlockDevice>, db: &Path) -> Result<Arc<dyn BlockDevice>> {
    if !Superblock::read(&*device)?.layout.has_external_journal {
        return Ok(device);
    }
    let path = db.join(FILE_NAME);
    // Without the database's other files, its file system is probably not mounted.
    if db.join("CURRENT").exists() && path.try_exists().is_ok_and(|exists| !exists) {
        return Err(Error::damaged(format!("the journal {} is missing; {REMEDY}", path.display())));
    }
    attach(device, open_device(&path)?.0)
}

/// Refuses a journal that is blank, truncated or of another store: replay would take it for an empty one.
pub(super) fn attach(device: Arc<dyn BlockDevice>, journal: Arc<dyn BlockDevice>) -> Result<Arc<dyn BlockDevice>> {
    let Superblock { identity, layout, .. } = Superblock::read(&*device)?;
    let is_own = Superblock::read_copies(&*journal)?.iter().flatten().any(|copy| copy.identity == identity);
    if !is_own || journal.size_bytes() < layout.data_start {
        return Err(Error::damaged(format!(
            "invalid journal {}: expected {} bytes with the identity of osd.{} (store uuid {}); {REMEDY}",
            journal.name(),
            layout.data_start,
            identity.osd,
            identity.store_uuid
        )));
    }
    Ok(Arc::new(SplitDevice { main: device, second: journal, range: layout.ring_start..layout.data_start }))
}
