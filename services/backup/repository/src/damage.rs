//! Examines packs, and records their damage in the repository (decision 0640).
//!
//! Each file `damage/ID` is encrypted like an index file, and has the JSON `{"pack": ID, "intact": [OFFSET, …]}`.
//! All other blobs of that pack count as missing, so the next backup stores them again.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    sync::atomic::Ordering,
};

use backup_cipher::Cipher;
use bytes::Bytes;
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use types::{Error, ErrorKind, Result};

use crate::{
    Id, Repository,
    pack::{Blob, decode_header, header_range},
    reader::in_pack,
    repository::{DAMAGE, SMALL_REQUESTS_AT_ONCE, blocking, check_id, guard},
};

#[derive(Serialize, Deserialize)]
pub(crate) struct DamageFile {
    pack: Id,
    intact: BTreeSet<u32>,
}

/// What all records say about one pack.
#[derive(Clone)]
pub(crate) struct Recorded {
    pub files: Vec<Id>,
    /// The offsets of the intact blobs.
    pub intact: BTreeSet<u32>,
}

/// The records of a repository, by pack.
pub(crate) type Records = BTreeMap<Id, Recorded>;

/// What is wrong with a pack.
pub(crate) struct Damage {
    pub cause: Error,
    intact: BTreeSet<u32>,
}

fn add(records: &mut Records, file: Id, DamageFile { pack, intact }: DamageFile) {
    let recorded = records.entry(pack).or_insert_with(|| Recorded { files: Vec::new(), intact: intact.clone() });
    recorded.files.push(file);
    recorded.intact.retain(|offset| intact.contains(offset));
}

fn read_header(cipher: &Cipher, pack: &[u8]) -> Result<Vec<Blob>> {
    let start = usize::try_from(header_range(pack.len() as u64, pack)?.start).expect("the range lies within the pack");
    decode_header(&cipher.open(&pack[start..pack.len() - 4])?)
}

impl Repository {
    /// Whether the repository records damaged packs that no prune has removed yet. The index must be loaded.
    pub fn has_recorded_damage(&self) -> bool {
        !guard(&self.damage).is_empty()
    }

    /// Records no new damage, for a cluster whose workers may be of a release that does not read the records.
    pub fn withhold_damage_records(&self) {
        self.withholds_damage.store(true, Ordering::Relaxed);
    }

    /// Examines the packs in which reads have met damage, and records that damage for later backups.
    pub async fn record_damage(&self) -> Result<()> {
        // A pack stays suspect until it is marked, so a concurrent call cannot return before that.
        let _examining = self.examining.lock().await;
        let suspects = guard(&self.suspects).clone();
        for pack in suspects {
            let damage = self.examine(pack).await?;
            if let Err(error) = self.store_verdict(pack, damage.as_ref()).await {
                // No backup may store a second copy that no record tells from the damaged one.
                let recorded = guard(&self.damage).get(&pack).cloned();
                self.index_mut().mark(pack, recorded.as_ref().map(|recorded| &recorded.intact));
                return Err(error);
            }
            guard(&self.suspects).remove(&pack);
        }
        Ok(())
    }

    /// Notes the pack for [`Self::record_damage`] if the error of a read is damage.
    pub(crate) fn blame(&self, pack: Id, error: Error) -> Error {
        if error.kind != ErrorKind::Damaged {
            return error;
        }
        guard(&self.suspects).insert(pack);
        in_pack(pack, error)
    }

    pub(crate) fn take_suspects(&self) -> BTreeSet<Id> {
        take(&mut guard(&self.suspects))
    }

    pub(crate) async fn read_damage(&self) -> Result<Records> {
        let read = |(id, _)| async move { (id, self.read_file::<DamageFile>(DAMAGE, id).await) };
        let listed = match self.list(DAMAGE).await {
            // A key may be limited to restic's directories. A verification then reports that it cannot record damage.
            Err(error) if error.kind == ErrorKind::Denied => {
                tracing::warn!(%error, "cannot list the records of damage");
                BTreeMap::new()
            }
            listed => listed?,
        };
        let mut files = stream::iter(listed).map(read).buffered(SMALL_REQUESTS_AT_ONCE);
        let mut records = Records::new();
        while let Some((id, outcome)) = files.next().await {
            match outcome {
                // A verification has removed the record after the listing.
                Err(error) if error.kind == ErrorKind::NotFound => {}
                // A verification finds the pack again.
                Err(error) if error.kind == ErrorKind::Damaged => tracing::warn!(%error, "skipped a record of damage"),
                file => add(&mut records, id, file?),
            }
        }
        Ok(records)
    }

    /// Reads a whole pack from the remote, and marks its damaged blobs in the index in memory.
    pub(crate) async fn examine(&self, pack: Id) -> Result<Option<Damage>> {
        let damage = match self.read_pack(pack, None).await {
            Err(error) if error.kind == ErrorKind::Damaged => Some(self.examine_unreadable(pack, error).await?),
            bytes => self.examine_bytes(pack, bytes?).await?,
        };
        if damage.is_some() || guard(&self.damage).contains_key(&pack) {
            self.index_mut().mark(pack, damage.as_ref().map(|damage| &damage.intact));
        }
        Ok(damage)
    }

    fn indexed_blobs(&self, pack: Id) -> Result<Vec<Blob>> {
        Ok(self.index().entries_of(pack)?.into_iter().map(|entry| entry.blob).collect())
    }

    async fn examine_bytes(&self, pack: Id, bytes: Bytes) -> Result<Option<Damage>> {
        let cipher = self.cipher.clone();
        let (mut blobs, failure) = match read_header(&cipher, &bytes) {
            Ok(blobs) => (blobs, None),
            Err(error) => (self.indexed_blobs(pack)?, Some(error)),
        };
        blocking(move || {
            let mut failure = check_id(pack, &bytes).err().or(failure);
            blobs.retain(|blob| blob.check(&cipher, &bytes).map_err(|error| failure = Some(error)).is_ok());
            let intact = blobs.iter().map(|blob| blob.offset).collect();
            Ok(failure.map(|error| Damage { cause: in_pack(pack, error), intact }))
        })
        .await
    }

    /// A bad sector fails the read of the whole pack, but costs only the blobs that it touches.
    async fn examine_unreadable(&self, pack: Id, cause: Error) -> Result<Damage> {
        let blobs = if self.has_lost(pack).await? { Vec::new() } else { self.indexed_blobs(pack)? };
        let mut intact = BTreeSet::new();
        for blob in blobs {
            match self.read_sealed(pack, blob).await {
                Err(error) if error.kind == ErrorKind::Damaged => {}
                sealed => _ = intact.insert(sealed.map(|_| blob.offset)?),
            }
        }
        Ok(Damage { cause: in_pack(pack, cause), intact })
    }

    /// Records new damage, or removes the records of a pack that is intact again. Returns whether damage is new.
    pub(crate) async fn store_verdict(&self, pack: Id, damage: Option<&Damage>) -> Result<bool> {
        let recorded = guard(&self.damage).get(&pack).cloned();
        let Some(Damage { intact, cause }) = damage else {
            for file in recorded.into_iter().flat_map(|recorded| recorded.files) {
                match self.remove_file(DAMAGE, file).await {
                    // With a key that cannot delete, the next backup stores the blobs again.
                    Err(error) if error.kind == ErrorKind::Denied => tracing::warn!(%error, "a record of damage stays"),
                    removed => removed?,
                }
            }
            guard(&self.damage).remove(&pack);
            return Ok(false);
        };
        if recorded.is_some_and(|recorded| recorded.intact.is_subset(intact)) {
            return Ok(false);
        }
        if self.withholds_damage.load(Ordering::Relaxed) {
            return Err(cause.clone().context("healing needs `require_osd_release` 6; finish the upgrade first"));
        }
        let file = DamageFile { pack, intact: intact.clone() };
        let id = self.write_file(DAMAGE, &file).await?;
        add(&mut guard(&self.damage), id, file);
        Ok(true)
    }
}
