//! Frees the data that no backup needs, in two phases.
//!
//! One run takes packs out of the index, and a later run deletes them. A deletion that arrives late, after the lock has
//! passed to a backup, therefore never hits a pack that the backup could have found in the index.
//!
//! A run retires the packs that are less than half used. It needs room in the remote for its lock and a new index.

use std::collections::{BTreeSet, HashSet};

use futures::{StreamExt, TryStreamExt, stream};
use types::{Error, ErrorKind, Result};

use crate::{
    Id, Lock, LockKind, Manifests, Repository, Writer,
    index::{Entry, Index, IndexFile},
    pack::Blob,
    reader::AtDamage,
    repository::{DAMAGE, DATA, INDEX, Inventory, SMALL_REQUESTS_AT_ONCE},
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

/// The entries of the index that backups need.
struct Used {
    /// One bit for each entry.
    bits: Vec<u64>,
    /// For each pack, with its header.
    bytes: Vec<u64>,
}

impl Used {
    fn contains(&self, entry: &Entry) -> bool {
        self.bits[entry.number / 64] & (1 << (entry.number % 64)) != 0
    }

    fn insert(&mut self, entry: &Entry) {
        if !self.contains(entry) {
            self.bits[entry.number / 64] |= 1 << (entry.number % 64);
            self.bytes[entry.pack_number] += u64::from(entry.blob.length) + 41;
        }
    }

    /// The numbers of the packs with a used blob that has a spare copy in one of the packs `others`.
    fn packs_with_spares_in(&self, index: &Index, others: &[(usize, Id)]) -> Result<BTreeSet<usize>> {
        let mut packs = BTreeSet::new();
        for (other, _) in others {
            for spare in index.entries_at(*other)?.iter().filter(|entry| entry.is_intact && !self.contains(entry)) {
                let preferred = index.require(spare.blob.kind, spare.blob.id)?;
                packs.extend(self.contains(&preferred).then_some(preferred.pack_number));
            }
        }
        Ok(packs)
    }
}

/// What a prune does besides removing unused data. By default, nothing.
#[derive(Debug, Clone, Default)]
pub struct PruneSettings {
    expired: Vec<Id>,
    sparing_at_ms: Option<u64>,
}

impl PruneSettings {
    /// Removes these backups in order. If any other backup lacks data, they all stay, because one of them may be the
    /// last intact backup.
    #[must_use]
    pub fn expiring(self, backups: &[Id]) -> Self {
        Self { expired: backups.to_vec(), ..self }
    }

    /// Given the time, keeps the recent uploads of backups that have failed, for their next attempts.
    #[must_use]
    pub fn sparing_unfinished(self, now_ms: Option<u64>) -> Self {
        Self { sparing_at_ms: now_ms, ..self }
    }
}

impl Lock {
    /// [`Self::prune_with`] the default settings.
    pub async fn prune(&self) -> Result<Pruned> {
        self.prune_with(&PruneSettings::default()).await
    }

    /// Prunes the repository. The lock must be exclusive. Removes nothing if any backup is incomplete.
    pub async fn prune_with(&self, settings: &PruneSettings) -> Result<Pruned> {
        let outcome = self.remove_unused(&settings.expired, settings.sparing_at_ms).await;
        if let Err(error) = &outcome {
            self.repository().record_damage().await.map_err(|failure| failure.context(error))?;
        }
        outcome
    }

    async fn remove_unused(&self, expired: &[Id], sparing_at_ms: Option<u64>) -> Result<Pruned> {
        assert_eq!(self.kind(), LockKind::Exclusive, "a prune needs the exclusive lock");
        let repository = self.repository();
        let mut manifests = repository.manifests().await?;
        manifests.readable.retain(|(id, _)| !expired.contains(id));
        let mut inventory = repository.take_inventory(&|_| false).await?;
        let used = repository.find_used(&manifests, &inventory).await.map_err(|error| match error.kind {
            ErrorKind::Damaged => error.context("nothing was pruned, because `ika backup verify` would fail"),
            _ => error,
        })?;
        for id in expired {
            repository.remove_manifest(*id).await?;
        }
        let mut indexed: HashSet<Id> = repository.index().packs().iter().copied().collect();
        let mut pruned = Pruned::default();

        self.check().await?;
        let is_unindexed = |id: &Id| !indexed.contains(id) && !inventory.lost_packs.contains(id);
        let unindexed: Vec<Id> = inventory.packs.keys().copied().filter(is_unindexed).collect();
        pruned.deleted_bytes = unindexed.iter().map(|id| inventory.packs[id]).sum();
        let removals = stream::iter(unindexed).map(|id| repository.remove_file(DATA, id));
        removals.buffer_unordered(SMALL_REQUESTS_AT_ONCE).try_collect::<()>().await?;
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

        let is_retired = |(number, id): &(usize, Id)| {
            indexed.contains(id) && (is_damaged(id) || used.bytes[*number] * 2 < inventory.packs[id])
        };
        let mut retired: Vec<_> = repository.index().packs().iter().copied().enumerate().filter(is_retired).collect();
        // A spare copy may be the only intact one.
        let preferred = used.packs_with_spares_in(&repository.index(), &retired)?;
        for number in preferred {
            repository.copy_used(number, &used).await?;
        }
        match self.repack(&retired, &used).await {
            Err(error) if error.kind == ErrorKind::Full => {
                retired.retain(|(number, _)| used.bytes[*number] == 0);
                pruned.is_short_of_space = true;
            }
            outcome => outcome?,
        }
        for (number, id) in &retired {
            indexed.remove(id);
            pruned.retired_bytes += inventory.packs[id];
            pruned.repacked_bytes += used.bytes[*number];
        }
        let is_untidy = inventory.has_duplicates
            || !inventory.lost_packs.is_empty()
            || inventory.files.len() - inventory.compact_files.len() > INDEX_FILES_MAX + indexed.len() / 100;
        if is_untidy || !retired.is_empty() {
            let mut unchanged = HashSet::new();
            for (file, numbers) in &inventory.compact_files {
                let packs = repository.index().packs()[numbers.clone()].to_vec();
                if packs.iter().all(|id| indexed.contains(id)) {
                    packs.iter().for_each(|id| _ = indexed.remove(id));
                    unchanged.insert(*file);
                }
            }
            inventory.files.retain(|id| !unchanged.contains(id));
            self.replace_index(&inventory.files, indexed).await?;
        }
        Ok(pruned)
    }

    /// Copies the used blobs of `packs` into new packs, and indexes those.
    async fn repack(&self, packs: &[(usize, Id)], used: &Used) -> Result<()> {
        let (repository, writer) = (self.repository(), Writer::new(self));
        for (number, _) in packs {
            if used.bytes[*number] > 0 {
                writer.append(repository.copy_used(*number, used).await?).await?;
            }
        }
        writer.flush().await
    }

    /// Replaces the index files `old` with files that name only the packs `kept`.
    async fn replace_index(&self, old: &[Id], mut kept: HashSet<Id>) -> Result<()> {
        let (repository, mut new) = (self.repository(), IndexFile::default());
        for id in old {
            for pack in repository.read_cached((INDEX, *id), false, IndexFile::decode).await?.packs {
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
    /// Reads and checks the used blobs of the pack with this number.
    async fn copy_used(&self, number: usize, used: &Used) -> Result<Vec<(Blob, Vec<u8>)>> {
        let pack = self.index().packs()[number];
        let entries = self.index().entries_at(number)?;
        let mut blobs: Vec<Blob> = entries.iter().filter(|entry| used.contains(entry)).map(|it| it.blob).collect();
        blobs.sort_unstable_by_key(|blob| blob.offset);
        self.copy_blobs(pack, &blobs).await.map_err(|error| self.blame(pack, error))
    }

    /// Reads and checks some blobs of a pack, as they are stored.
    pub(crate) async fn copy_blobs(&self, pack: Id, blobs: &[Blob]) -> Result<Vec<(Blob, Vec<u8>)>> {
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

    async fn find_used(&self, manifests: &Manifests, inventory: &Inventory) -> Result<Used> {
        if let Some(error) = manifests.damaged.iter().map(|(_, error)| error).chain(&inventory.damaged_files).next() {
            return Err(error.clone());
        }
        let bits = vec![0; self.index().entry_count().div_ceil(64)];
        let (mut trees, mut used) = (HashSet::new(), Used { bits, bytes: vec![0; self.index().packs().len()] });
        for (backup, manifest) in &manifests.readable {
            let mut visit = |kind, id| self.index().require(kind, id).map(|entry| used.insert(&entry));
            let in_backup = |error: Error| error.context(format!("backup {}", backup.short()));
            self.walk(manifest.tree, &mut trees, AtDamage::Stop, &mut visit).await.map_err(in_backup)?;
        }
        Ok(used)
    }
}
