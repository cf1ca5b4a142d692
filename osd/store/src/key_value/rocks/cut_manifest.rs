//! Recognizes a MANIFEST that has lost its end, where no parity covers that end.
//!
//! RocksDB takes the loss for a torn write. It returns to an older state, and a writable opening deletes all other tables.
//! That is right after a crash, when the journal still has their entries.

use std::path::Path;

use types::{Error, Result};

use super::{Existing, KeyValue, Protection, RocksKeyValue, names_of};

/// Whether a state of the database is too old for the store's journal.
type IsOutdated<'a> = &'a dyn Fn(&dyn KeyValue) -> Result<bool>;

impl RocksKeyValue {
    /// Opens the database for writing, after a read-only opening has shown that this deletes no needed table.
    pub(crate) fn open_checked(directory: &Path, memory_bytes: usize, is_outdated: IsOutdated<'_>) -> Result<Self> {
        let protection = {
            let options = Self::options(memory_bytes, Existing::Required);
            let probe = Self::inspect(directory, options, Protection::open(directory)?)?;
            if probe.is_manifest_cut(is_outdated)? {
                return Err(probe.protection.with_remedy(Error::damaged(format!(
                    "the MANIFEST in {} has lost its end, or the directory is an old copy",
                    directory.display()
                ))));
            }
            probe.protection
        };
        Self::open_with(directory, memory_bytes, Existing::Required, protection)
    }

    /// Whether the directory has further tables, and the MANIFEST is outdated or names tables that were compacted.
    pub(crate) fn is_manifest_cut(&self, is_outdated: IsOutdated<'_>) -> Result<bool> {
        let (listed, known) = (names_of(&self.tables()?), self.protection.known_tables()?);
        let is_further = |name: &&String| !listed.contains(name) && self.folder.join(name).exists();
        let further: Vec<&String> = known.iter().filter(is_further).collect();
        // The unfinished tables that a crash leaves have no parity.
        let has_parity = |name: &String| self.protection.has_parity(name);
        let may_be_live = further.iter().copied().any(has_parity) || !known.iter().any(has_parity);
        let is_compacted = may_be_live && listed.iter().any(|name| !known.contains(name));
        Ok(!further.is_empty() && (is_compacted || is_outdated(self)?))
    }
}
