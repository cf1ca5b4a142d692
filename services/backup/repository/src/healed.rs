//! Takes a damaged pack out of the index as soon as a backup has stored its data again (decision 0640).
//!
//! restic and earlier releases do not read the records of damage. While the index has both copies of a blob, their
//! prunes may keep the damaged one.
//!
//! A backup whose key cannot delete, or that cannot take the lock, only logs a warning. A file with content-defined
//! chunks that was changed in place may not heal earlier backups completely. An intact copy of a pack can be put back;
//! if a backup has healed a part of that pack, `restic rebuild-index` must run first.

use std::{collections::HashSet, sync::Arc};

use types::Result;

use crate::{
    Id, Lock, LockKind, Repository, Writer,
    index::IndexFile,
    repository::{INDEX, guard},
};

impl Repository {
    /// Retires the packs with a damaged blob of which the loaded index has an intact copy. Deletes no pack.
    /// If there are any, it takes the exclusive lock, and fails as [`Self::lock`] does.
    pub async fn retire_healed_packs(self: &Arc<Self>) -> Result<()> {
        if self.healed_packs()?.is_empty() {
            return Ok(());
        }
        let lock = self.lock(LockKind::Exclusive).await?;
        let outcome = self.retire_healed(&lock).await;
        lock.release_after(outcome.and(self.record_damage().await)).await
    }

    fn healed_packs(&self) -> Result<HashSet<Id>> {
        let damaged: Vec<Id> = guard(&self.damage).keys().copied().collect();
        let (index, mut healed) = (self.index(), HashSet::new());
        for pack in damaged {
            for entry in index.entries_of(pack)?.iter().filter(|entry| !entry.is_intact) {
                healed.extend(index.has(entry.blob.kind, entry.blob.id)?.then_some(pack));
            }
        }
        Ok(healed)
    }

    async fn retire_healed(&self, lock: &Lock) -> Result<()> {
        let inventory = self.take_inventory(&|_| false).await?;
        let (healed, writer) = (self.healed_packs()?, Writer::new(lock));
        for pack in &healed {
            let entries = self.index().entries_of(*pack)?;
            let intact: Vec<_> = entries.iter().filter(|entry| entry.is_intact).map(|entry| entry.blob).collect();
            writer.append(self.copy_blobs(*pack, &intact).await.map_err(|error| self.blame(*pack, error))?).await?;
        }
        writer.flush().await?;
        for id in inventory.files {
            let mut file = self.read_cached((INDEX, id), false, IndexFile::decode).await?;
            if file.packs.extract_if(.., |pack| healed.contains(&pack.id)).count() > 0 {
                self.write_file(INDEX, &file).await?;
                lock.check().await?;
                self.remove_file(INDEX, id).await?;
            }
        }
        Ok(())
    }
}
