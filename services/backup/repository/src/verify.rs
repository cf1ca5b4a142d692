//! Checks that backups are complete and that their data is intact.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    ops::RangeInclusive,
};

use futures::{StreamExt, stream};
use types::{Error, ErrorKind, Result};

use crate::{
    BlobKind, Id, Manifest, Repository,
    pack::{Blob, decode_header, header_range},
    reader::{in_pack, missing},
    repository::{DATA, REQUESTS_AT_ONCE, blocking, check_id, path_of},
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
}

impl Repository {
    /// Checks that all blobs of these backups exist. With `reads_data`, also reads and checks each of their packs, and
    /// reports the bytes read and their total.
    pub async fn verify(
        &self,
        backups: &[(Id, Manifest)],
        reads_data: bool,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Verified> {
        self.verify_packs(backups, reads_data.then_some(0..=u16::MAX), progress).await
    }

    /// Checks that all blobs of these backups exist, and reads the packs in `shares`. The first two bytes of its id are
    /// the share of a pack, so the shares have about the same size.
    pub async fn verify_shares(&self, backups: &[(Id, Manifest)], shares: RangeInclusive<u16>) -> Result<Verified> {
        self.verify_packs(backups, Some(shares), &|_, _| {}).await
    }

    async fn verify_packs(
        &self,
        backups: &[(Id, Manifest)],
        shares: Option<RangeInclusive<u16>>,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Verified> {
        let inventory = self.take_inventory().await?;
        let lost = |id: &Id| format!("the pack `{}` is missing or has the wrong size", path_of(DATA, *id));
        let problems =
            inventory.damaged_files.iter().map(Error::to_string).chain(inventory.lost_packs.iter().map(lost));
        let mut report = Verified { problems: problems.collect(), ..Verified::default() };
        let (mut packs, mut damaged) = (BTreeSet::new(), HashMap::new());
        report.damaged_backups = self.find_damaged(backups, &damaged, &mut packs).await?;
        let Some(shares) = shares else { return Ok(report) };
        packs.retain(|id| shares.contains(&u16::from_be_bytes([id.0[0], id.0[1]])));
        let total = packs.iter().map(|id| inventory.packs[id]).sum();
        let read = |id| async move { (id, self.verify_pack(id).await) };
        let mut outcomes = stream::iter(packs).map(read).buffer_unordered(REQUESTS_AT_ONCE);
        while let Some((id, outcome)) = outcomes.next().await {
            if let Some((error, blobs)) = outcome? {
                let error = in_pack(id, error);
                report.problems.push(error.to_string());
                damaged.insert(id, (error, blobs));
            }
            report.packs_read += 1;
            report.bytes_read += inventory.packs[&id];
            progress(report.bytes_read, total);
        }
        if !damaged.is_empty() {
            report.damaged_backups = self.find_damaged(backups, &damaged, &mut BTreeSet::new()).await?;
        }
        Ok(report)
    }

    /// The backups that need a missing or damaged blob. Adds the packs that it meets to `packs`.
    async fn find_damaged(
        &self,
        backups: &[(Id, Manifest)],
        damaged: &HashMap<Id, Damage>,
        packs: &mut BTreeSet<Id>,
    ) -> Result<Vec<(Id, String)>> {
        let (mut found, mut seen) = (Vec::new(), HashSet::new());
        for (backup, manifest) in backups {
            let mut visit = |kind: BlobKind, id| {
                let (pack, blob) = self.index().find(kind, id).ok_or_else(|| missing(id))?;
                packs.insert(pack);
                match damaged.get(&pack) {
                    Some((error, intact)) if !intact.contains(&blob) => Err(error.clone()),
                    _ => Ok(()),
                }
            };
            match self.walk(manifest.tree, &mut seen, &mut visit).await {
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

    async fn verify_pack(&self, id: Id) -> Result<Option<Damage>> {
        let (bytes, cipher) = (self.backend.get(&path_of(DATA, id), None).await?, self.cipher.clone());
        blocking(move || {
            let header = header_range(bytes.len() as u64, &bytes).and_then(|range| {
                let start = usize::try_from(range.start).expect("the range lies within the pack");
                decode_header(&cipher.open(&bytes[start..bytes.len() - 4])?)
            });
            let mut failure = check_id(id, &bytes).err().or(header.as_ref().err().cloned());
            let mut intact = header.unwrap_or_default();
            intact.retain(|blob| blob.check(&cipher, &bytes).map_err(|error| failure = Some(error)).is_ok());
            Ok(failure.map(|error| (error, intact)))
        })
        .await
    }
}

/// What is wrong with a pack, and the blobs in it that are intact.
type Damage = (Error, Vec<Blob>);
