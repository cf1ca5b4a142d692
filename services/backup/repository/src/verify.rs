//! Checks that backups are complete and that their data is intact.

use std::{
    collections::{BTreeSet, HashSet},
    ops::RangeInclusive,
    sync::atomic::Ordering,
};

use futures::{StreamExt, stream};
use types::{Error, ErrorKind, Result};

use crate::{
    Id, Manifest, Repository,
    reader::AtDamage,
    repository::{DATA, Inventory, REQUESTS_AT_ONCE, guard, path_of, to_json},
};

/// The result of a verification.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Verified {
    /// The packs that were read whole.
    pub packs_read: u64,
    /// The bytes of those packs.
    pub bytes_read: u64,
    /// Damaged or missing files of the repository.
    pub problems: Vec<String>,
    /// The backups that lack data, each with the first cause.
    pub damaged_backups: Vec<(Id, String)>,
    /// Whether damage was recorded that earlier backups did not know. Another backup may heal it.
    pub has_new_damage: bool,
    /// Why damage could not be recorded. Later backups then reuse the damaged data.
    pub unrecorded: Option<Error>,
    /// For [`Routine::baseline`]. `None` if a backup is damaged.
    pub baseline: Option<Id>,
}

/// One of a series of verifications, whose cost does not follow the number of backups.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Routine {
    /// The shares of the packs to read, as for [`Repository::verify_shares`].
    pub shares: Option<RangeInclusive<u16>>,
    /// From the previous verification. If the repository has lost no file since, only the trees of the `fresh` backups
    /// and of the backups in the shares are read. The shares then include the packs of all backups. With a baseline,
    /// only the manifests and index files in the shares are verified, and the others may come from the cache.
    pub baseline: Option<Id>,
    /// The backups that the previous verification has not seen.
    pub fresh: HashSet<Id>,
}

impl Routine {
    fn selects(&self, id: &Id) -> bool {
        self.shares.as_ref().is_some_and(|shares| shares.contains(&u16::from_be_bytes([id.0[0], id.0[1]])))
    }
}

impl Repository {
    /// Checks that all blobs of these backups exist. With `reads_data`, also reads and checks each of their packs, and
    /// reports the bytes read and their total. Records the damage that it finds, so that the next backup heals it.
    pub async fn verify(
        &self,
        backups: &[(Id, Manifest)],
        reads_data: bool,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Verified> {
        let routine = Routine { shares: reads_data.then_some(0..=u16::MAX), ..Routine::default() };
        self.verify_packs(backups, &routine, true, progress).await
    }

    /// Checks that all blobs of these backups exist, and reads the packs in `shares`. The first two bytes of its id are
    /// the share of a pack, so the shares have about the same size. Writes nothing to the repository.
    pub async fn verify_shares(&self, backups: &[(Id, Manifest)], shares: RangeInclusive<u16>) -> Result<Verified> {
        self.verify_packs(backups, &Routine { shares: Some(shares), ..Routine::default() }, false, &|_, _| {}).await
    }

    /// Verifies a part of these backups, and records the damage that it finds.
    pub async fn verify_routinely(&self, backups: &[(Id, Manifest)], routine: &Routine) -> Result<Verified> {
        self.verify_packs(backups, routine, true, &|_, _| {}).await
    }

    async fn verify_packs(
        &self,
        backups: &[(Id, Manifest)],
        routine: &Routine,
        records: bool,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Verified> {
        // The caller may have taken the manifests from the cache.
        let is_cached = self.has_used_cache.load(Ordering::Relaxed);
        let verifies = |id: &Id| routine.baseline.is_none() || routine.selects(id);
        let doubted = backups.iter().map(|(id, _)| *id).filter(|id| is_cached && verifies(id));
        let mut unreadable = self.verify_manifests(doubted.collect()).await?;
        let inventory = self.take_inventory(&verifies).await?;
        let lost = |id: &Id| format!("the pack `{}` is missing or has the wrong size", path_of(DATA, *id));
        let problems =
            inventory.damaged_files.iter().map(Error::to_string).chain(inventory.lost_packs.iter().map(lost));
        let mut report = Verified { problems: problems.collect(), ..Verified::default() };
        let baseline = self.baseline(&inventory);
        let (mut packs, mut is_suspect) = self.select_packs(backups, routine, baseline).await?;
        packs.retain(|id| inventory.packs.contains_key(id));
        let total = packs.iter().map(|id| inventory.packs[id]).sum();
        let read = |id| async move { (id, self.examine(id).await) };
        let mut outcomes = stream::iter(packs).map(read).buffer_unordered(REQUESTS_AT_ONCE);
        while let Some((id, damage)) = outcomes.next().await {
            let damage = damage?;
            if records {
                match self.store_verdict(id, damage.as_ref()).await {
                    Ok(is_new) => report.has_new_damage |= is_new,
                    Err(error) => report.unrecorded = Some(error),
                }
            }
            is_suspect |= damage.is_some();
            report.problems.extend(damage.map(|damage| damage.cause.message));
            report.packs_read += 1;
            report.bytes_read += inventory.packs[&id];
            progress(report.bytes_read, total);
        }
        if is_suspect {
            report.damaged_backups = self.find_damaged(backups).await?;
        }
        unreadable.retain(|(id, _)| report.damaged_backups.iter().all(|(other, _)| other != id));
        report.damaged_backups.append(&mut unreadable);
        report.baseline = report.damaged_backups.is_empty().then_some(baseline);
        Ok(report)
    }

    /// Changes when a pack is lost or recorded as damaged, and when an index file is lost or damaged.
    fn baseline(&self, inventory: &Inventory) -> Id {
        let indexed: HashSet<Id> = self.index().packs().iter().copied().collect();
        let unindexed: Vec<&Id> = inventory.packs.keys().filter(|id| !indexed.contains(id)).collect();
        let records: Vec<&Id> = inventory.damage.values().flat_map(|recorded| &recorded.files).collect();
        Id::of(&to_json(&(unindexed, BTreeSet::from_iter(&inventory.lost_packs), records)))
    }

    /// Reads trees. Returns the packs to examine, and whether a blob is missing or damaged.
    async fn select_packs(
        &self,
        backups: &[(Id, Manifest)],
        routine: &Routine,
        baseline: Id,
    ) -> Result<(BTreeSet<Id>, bool)> {
        let is_unchanged = routine.baseline == Some(baseline);
        let mut packs: BTreeSet<Id> = guard(&self.damage).keys().copied().collect();
        if is_unchanged {
            packs.extend(self.index().packs());
        }
        // The operator may have repaired these.
        let mut needed_damaged = BTreeSet::new();
        let mut visit = |kind, id| {
            let index = self.index();
            let required = index.require(kind, id);
            if required.is_err() {
                needed_damaged.extend(index.find(kind, id)?.map(|entry| entry.pack));
            }
            packs.insert(required?.pack);
            Ok(())
        };
        let (mut seen, mut is_suspect) = (HashSet::new(), false);
        for (id, manifest) in backups {
            if !is_unchanged || routine.fresh.contains(id) || routine.selects(id) {
                match self.walk(manifest.tree, &mut seen, AtDamage::Continue, &mut visit).await {
                    Err(error) if error.kind == ErrorKind::Damaged => is_suspect = true,
                    outcome => outcome?,
                }
            }
        }
        packs.retain(|id| routine.selects(id));
        packs.extend(needed_damaged.into_iter().chain(self.take_suspects()));
        Ok((packs, is_suspect))
    }

    /// The backups that need a missing or damaged blob.
    async fn find_damaged(&self, backups: &[(Id, Manifest)]) -> Result<Vec<(Id, String)>> {
        let (mut found, mut seen) = (Vec::new(), HashSet::new());
        for (backup, manifest) in backups {
            let mut visit = |kind, id| self.index().require(kind, id).map(drop);
            match self.walk(manifest.tree, &mut seen, AtDamage::Stop, &mut visit).await {
                Err(error) if error.kind == ErrorKind::Damaged => {
                    found.push((*backup, error.message));
                    // The walk has stopped early, so `seen` has trees that it did not finish.
                    seen.clear();
                }
                outcome => outcome?,
            }
        }
        Ok(found)
    }
}
