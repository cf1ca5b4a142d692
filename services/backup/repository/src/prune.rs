//! Frees the data that no backup needs, in two phases.
//!
//! One run takes packs out of the index, and a later run deletes them. A deletion that arrives late, after the lock has
//! passed to a backup, therefore never hits a pack that the backup could have found in the index.

use std::collections::{HashMap, HashSet};

use types::{Error, ErrorKind, Result};

use crate::{
    BlobKind, Id, Lock, LockKind, Manifests, Repository, Writer,
    index::IndexFile,
    pack::Blob,
    reader::AtDamage,
    repository::{DAMAGE, DATA, INDEX, Inventory},
    unfinished::unfinished,
};

/// Index files are merged when there are more than this, plus one for each hundred packs.
const INDEX_FILES_MAX: usize = 64;

/// What a prune did.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pruned {
    /// The bytes of the packs that it deleted.
    pub deleted_bytes: u64,
    /// The bytes of the packs that it took out of the index. The next prune deletes them.
    pub retired_bytes: u64,
    /// The bytes that it copied out of packs that were less than half used.
    pub repacked_bytes: u64,
    /// Whether it left such packs alone, because the remote is full.
    pub is_short_of_space: bool,
}

impl Lock {
    /// Prunes the repository. The lock must be exclusive. Removes nothing if any backup is incomplete.
    pub async fn prune(&self) -> Result<Pruned> {
        self.prune_and_record(None).await
    }

    /// Prunes, but keeps the recent uploads of backups that have failed, for their next attempts.
    pub async fn prune_sparing_unfinished(&self, now_ms: u64) -> Result<Pruned> {
        self.prune_and_record(Some(now_ms)).await
    }

    async fn prune_and_record(&self, sparing_at_ms: Option<u64>) -> Result<Pruned> {
        let outcome = self.remove_unused(sparing_at_ms).await;
        if let Err(error) = &outcome {
            self.repository().record_damage().await.map_err(|failure| failure.context(error))?;
        }
        outcome
    }

    async fn remove_unused(&self, sparing_at_ms: Option<u64>) -> Result<Pruned> {
        assert_eq!(self.kind(), LockKind::Exclusive, "a prune needs the exclusive lock");
        let repository = self.repository();
        let (manifests, mut inventory) = (repository.manifests().await?, repository.take_inventory().await?);
        let used = repository.find_used(&manifests, &inventory).await.map_err(|error| match error.kind {
            ErrorKind::Damaged => error.context("nothing was pruned, because `ika backup verify` would fail"),
            _ => error,
        })?;
        let mut indexed: HashSet<Id> = repository.index().packs().iter().copied().collect();
        let mut pruned = Pruned::default();

        self.check().await?;
        for (id, size) in &inventory.packs {
            if !indexed.contains(id) && !inventory.lost_packs.contains(id) {
                repository.remove_file(DATA, *id).await?;
                pruned.deleted_bytes += size;
            }
        }
        repository.backend.remove_unfinished().await?;
        for (pack, recorded) in &inventory.damage {
            if !indexed.contains(pack) && !inventory.lost_packs.contains(pack) {
                for file in &recorded.files {
                    repository.remove_file(DAMAGE, *file).await?;
                }
            }
        }

        // The index files of unfinished backups stay as they are, with their packs.
        let is_damaged = |id: &Id| inventory.damage.contains_key(id);
        let mut spared =
            sparing_at_ms.map_or_else(Vec::new, |now_ms| unfinished(&inventory.uploads, &manifests.readable, now_ms));
        spared.retain(|upload| upload.packs.iter().all(|id| indexed.contains(id) && !is_damaged(id)));
        let spared: HashSet<Id> = spared.iter().flat_map(|it| it.packs.iter().chain([&it.file])).copied().collect();
        inventory.files.retain(|id| !spared.contains(id));
        indexed.retain(|id| !spared.contains(id));

        let used_bytes =
            |id: &Id| used.get(id).into_iter().flatten().map(|blob| u64::from(blob.length) + 41).sum::<u64>();
        let mut retired: Vec<Id> =
            indexed.iter().copied().filter(|id| is_damaged(id) || used_bytes(id) * 2 < inventory.packs[id]).collect();
        // A spare copy may be the only intact one.
        let preferred = repository.index().packs_with_spares_in(&retired);
        for id in preferred {
            let Some(blobs) = used.get(&id) else { continue };
            repository.copy_blobs(id, blobs).await.map_err(|error| repository.blame(id, error))?;
        }
        match self.repack(&retired, &used).await {
            Err(error) if error.kind == ErrorKind::Full => {
                retired.retain(|id| !used.contains_key(id));
                pruned.is_short_of_space = true;
            }
            outcome => outcome?,
        }
        for id in &retired {
            indexed.remove(id);
            pruned.retired_bytes += inventory.packs[id];
            pruned.repacked_bytes += used_bytes(id);
        }
        let is_untidy = inventory.has_duplicates
            || !inventory.lost_packs.is_empty()
            || inventory.files.len() > INDEX_FILES_MAX + indexed.len() / 100;
        if is_untidy || !retired.is_empty() {
            self.replace_index(&inventory.files, indexed).await?;
        }
        Ok(pruned)
    }

    /// Copies the used blobs of `packs` into new packs, and indexes those.
    async fn repack(&self, packs: &[Id], used: &HashMap<Id, Vec<Blob>>) -> Result<()> {
        let (repository, writer) = (self.repository(), Writer::new(self));
        for id in packs {
            let Some(blobs) = used.get(id) else { continue };
            let copies = repository.copy_blobs(*id, blobs).await;
            writer.append(copies.map_err(|error| repository.blame(*id, error))?).await?;
        }
        writer.flush().await
    }

    /// Replaces the index files `old` with files that name only the packs `kept`.
    async fn replace_index(&self, old: &[Id], mut kept: HashSet<Id>) -> Result<()> {
        let (repository, mut new) = (self.repository(), IndexFile::default());
        for id in old {
            for pack in repository.read_file::<IndexFile>(INDEX, *id).await?.packs {
                new.packs.extend(kept.remove(&pack.id).then_some(pack));
                if new.is_full() {
                    repository.write_file(INDEX, &std::mem::take(&mut new)).await?;
                }
            }
        }
        if !new.packs.is_empty() {
            repository.write_file(INDEX, &new).await?;
        }
        for id in old {
            self.check().await?;
            repository.remove_file(INDEX, *id).await?;
        }
        Ok(())
    }
}

impl Repository {
    /// Reads and checks some blobs of a pack, as they are stored.
    async fn copy_blobs(&self, pack: Id, blobs: &[Blob]) -> Result<Vec<(Blob, Vec<u8>)>> {
        let whole = match self.read_pack(pack, None).await {
            // The bad sector may be in an unused blob.
            Err(error) if error.kind == ErrorKind::Damaged => None,
            bytes => Some(bytes?),
        };
        let mut copies = Vec::new();
        for blob in blobs {
            let sealed = match whole.as_ref().filter(|bytes| blob.check(&self.cipher, bytes).is_ok()) {
                Some(bytes) => bytes[blob.offset as usize..][..blob.length as usize].to_vec(),
                None => self.read_sealed(pack, *blob).await?.into(),
            };
            copies.push((*blob, sealed));
        }
        Ok(copies)
    }

    /// The blobs that backups need, by pack and in the order of their offsets.
    async fn find_used(&self, manifests: &Manifests, inventory: &Inventory) -> Result<HashMap<Id, Vec<Blob>>> {
        if let Some(error) = manifests.damaged.iter().map(|(_, error)| error).chain(&inventory.damaged_files).next() {
            return Err(error.clone());
        }
        let (mut trees, mut data, mut used) = (HashSet::new(), HashSet::new(), HashMap::<Id, Vec<Blob>>::new());
        for (backup, manifest) in &manifests.readable {
            let mut visit = |kind, id| {
                if kind == BlobKind::Tree || data.insert(id) {
                    let (pack, blob) = self.index().require(kind, id)?;
                    used.entry(pack).or_default().push(blob);
                }
                Ok(())
            };
            let in_backup = |error: Error| error.context(format!("backup {}", backup.short()));
            self.walk(manifest.tree, &mut trees, AtDamage::Stop, &mut visit).await.map_err(in_backup)?;
        }
        used.values_mut().for_each(|blobs| blobs.sort_unstable_by_key(|blob| blob.offset));
        Ok(used)
    }
}
