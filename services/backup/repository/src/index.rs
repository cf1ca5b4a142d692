//! The loaded index: which pack has which blob (decision 0641).
//!
//! By its layout, the index takes 4.4 bytes of memory and 45 bytes of a temporary file for each chunk in the
//! repository. What would leave less than a tenth of the disk or 4 GiB, whichever is smaller, stays in memory.

mod log;
mod table;

use std::collections::{BTreeSet, HashMap};

use serde::{Deserialize, Serialize};
use types::{Error, Result};

use self::{
    log::{Log, PAGE_ENTRIES},
    table::Table,
};
use crate::{
    BlobKind, Id,
    pack::{Blob, Pack},
    reader::{in_pack, missing},
    repository::from_json,
    unfinished::Label,
};

/// An index file is closed at this many blobs, which keeps it below the format's limit of 8 MiB.
pub(crate) const FILE_BLOBS: usize = if cfg!(test) { 20 } else { 30_000 };

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct IndexFile {
    pub packs: Vec<Pack>,
    /// The backup that has uploaded the packs. Since release 6; restic ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ika: Option<Label>,
}

impl IndexFile {
    /// It is not inlined, so that it is compiled with this crate's optimization and not with its caller's.
    #[inline(never)]
    pub fn decode(json: &[u8]) -> Result<Self> {
        from_json(json)
    }

    pub fn is_full(&self) -> bool {
        self.packs.iter().map(|pack| pack.blobs.len()).sum::<usize>() >= FILE_BLOBS
    }
}

/// One copy of a blob.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry {
    /// Below [`Index::entry_count`].
    pub number: usize,
    /// The position in [`Index::packs`].
    pub pack_number: usize,
    pub pack: Id,
    pub pack_bytes: u64,
    pub blob: Blob,
    pub is_intact: bool,
}

/// Takes less than five bytes of memory for each blob. Its methods fail only if its temporary file does.
#[derive(Default)]
pub(crate) struct Index {
    packs: Vec<Id>,
    /// For each pack, the number of its first entry and its size.
    extents: Vec<(usize, u64)>,
    log: Log,
    table: Table,
    /// For each damaged pack, the offsets of its intact blobs.
    damaged: HashMap<Id, BTreeSet<u32>>,
}

impl Index {
    pub fn add(&mut self, pack: &Pack) {
        self.packs.push(pack.id);
        self.extents.push((self.log.count(), pack.size()));
        for blob in &pack.blobs {
            self.table.insert(blob.id, self.log.count() / PAGE_ENTRIES);
            self.log.push(blob);
        }
    }

    /// Sets the offsets of a pack's intact blobs. `None` stands for all.
    pub fn mark(&mut self, pack: Id, intact: Option<&BTreeSet<u32>>) {
        match intact {
            Some(intact) => self.damaged.insert(pack, intact.clone()),
            None => self.damaged.remove(&pack),
        };
    }

    fn entry(&self, (number, blob): (usize, Blob)) -> Entry {
        let pack_number = self.extents.partition_point(|(first, _)| *first <= number) - 1;
        let (pack, (_, pack_bytes)) = (self.packs[pack_number], self.extents[pack_number]);
        let is_intact = self.damaged.get(&pack).is_none_or(|intact| intact.contains(&blob.offset));
        Entry { number, pack_number, pack, pack_bytes, blob, is_intact }
    }

    /// The blobs of the pack with this number.
    pub fn entries_at(&self, pack_number: usize) -> Result<Vec<Entry>> {
        let end = self.extents.get(pack_number + 1).map_or(self.log.count(), |(first, _)| *first);
        Ok(self.log.read(self.extents[pack_number].0..end)?.into_iter().map(|it| self.entry(it)).collect())
    }

    /// The blobs of a pack, if it is indexed. Passes over all packs.
    pub fn entries_of(&self, pack: Id) -> Result<Vec<Entry>> {
        self.packs.iter().position(|id| *id == pack).map_or(Ok(Vec::new()), |number| self.entries_at(number))
    }

    /// The first intact copy of a blob, or else a damaged one. The operator may have repaired its pack.
    pub fn find(&self, kind: BlobKind, id: Id) -> Result<Option<Entry>> {
        let mut damaged = None;
        for page in self.table.pages(id) {
            for found in self.log.search(page, id)?.into_iter().filter(|(_, blob)| blob.kind == kind) {
                let entry = self.entry(found);
                if entry.is_intact {
                    return Ok(Some(entry));
                }
                damaged = Some(entry);
            }
        }
        Ok(damaged)
    }

    /// Whether the blob has an intact copy.
    pub fn has(&self, kind: BlobKind, id: Id) -> Result<bool> {
        Ok(self.find(kind, id)?.is_some_and(|entry| entry.is_intact))
    }

    /// The first intact copy, or an error that names the damaged pack or the missing blob.
    pub fn require(&self, kind: BlobKind, id: Id) -> Result<Entry> {
        let entry = self.find(kind, id)?.ok_or_else(|| missing(id))?;
        if !entry.is_intact {
            return Err(in_pack(entry.pack, Error::damaged(format!("the blob {} has no intact copy", id.short()))));
        }
        Ok(entry)
    }

    pub fn packs(&self) -> &[Id] {
        &self.packs
    }

    pub fn entry_count(&self) -> usize {
        self.log.count()
    }
}
