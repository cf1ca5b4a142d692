//! The index in memory: which pack has which blob.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher, RandomState},
};

use serde::{Deserialize, Serialize};
use types::{Error, Result};

use crate::{
    BlobKind, Id,
    pack::{Blob, Pack},
    reader::{in_pack, missing},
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
    pub fn is_full(&self) -> bool {
        self.packs.iter().map(|pack| pack.blobs.len()).sum::<usize>() >= FILE_BLOBS
    }
}

struct Position {
    id: Id,
    kind: BlobKind,
    /// An index into `Index::packs`.
    pack: u32,
    offset: u32,
    length: u32,
    uncompressed_length: u32,
    is_intact: bool,
}

impl Position {
    fn blob(&self) -> Blob {
        let Self { id, kind, offset, length, uncompressed_length, .. } = *self;
        Blob { id, kind, offset, length, uncompressed_length }
    }
}

/// Takes about 65 bytes for each blob. Of several copies of a blob, it knows the first intact one.
///
/// One hash table would take up to 180 bytes for each blob while it grows.
#[derive(Default)]
pub(crate) struct Index {
    packs: Vec<Id>,
    /// Each shard is sorted.
    shards: HashMap<u16, Vec<Position>>,
    /// Keyed, so that no choice of files fills one shard.
    hasher: RandomState,
    /// Pairs of indexes into `packs`: a pack with a spare copy of a blob, and the pack from which that blob is read.
    spares: HashSet<(u32, u32)>,
}

impl Index {
    pub fn add(&mut self, pack: &Pack) {
        self.add_checked(pack, |_| true);
    }

    /// Adds a pack whose blob at an offset is damaged unless `is_intact` accepts that offset.
    pub fn add_checked(&mut self, pack: &Pack, is_intact: impl Fn(u32) -> bool) {
        let number = u32::try_from(self.packs.len()).expect("memory holds fewer than 2^32 packs");
        self.packs.push(pack.id);
        for &Blob { id, kind, offset, length, uncompressed_length } in &pack.blobs {
            let is_intact = is_intact(offset);
            let position = Position { id, kind, pack: number, offset, length, uncompressed_length, is_intact };
            let shard = self.shards.entry(shard_of(&self.hasher, id)).or_default();
            match search(shard, kind, id) {
                Ok(at) if shard[at].is_intact => self.spares.extend(is_intact.then_some((number, shard[at].pack))),
                Ok(at) => shard[at] = position,
                Err(at) => {
                    if shard.len() == shard.capacity() {
                        shard.reserve_exact(shard.len() / 8 + 1);
                    }
                    shard.insert(at, position);
                }
            }
        }
    }

    /// Changes which blobs of a pack count as intact. Passes over the whole index.
    pub fn mark(&mut self, pack: Id, is_intact: impl Fn(u32) -> bool) {
        for position in self.shards.values_mut().flatten().filter(|it| self.packs[it.pack as usize] == pack) {
            position.is_intact = is_intact(position.offset);
        }
    }

    /// The blobs that are read from this pack. Passes over the whole index.
    pub fn blobs_of(&self, pack: Id) -> Vec<Blob> {
        self.shards.values().flatten().filter(|it| self.packs[it.pack as usize] == pack).map(Position::blob).collect()
    }

    /// The packs with a blob that has a spare copy in one of `others`.
    pub fn packs_with_spares_in(&self, others: &[Id]) -> HashSet<Id> {
        let others: HashSet<Id> = others.iter().copied().collect();
        let pairs = self.spares.iter().filter(|pair| others.contains(&self.packs[pair.0 as usize]));
        pairs.map(|pair| self.packs[pair.1 as usize]).collect()
    }

    fn position(&self, kind: BlobKind, id: Id) -> Option<&Position> {
        let shard = self.shards.get(&shard_of(&self.hasher, id))?;
        Some(&shard[search(shard, kind, id).ok()?])
    }

    /// The blob and the id of its pack, unless the blob is known to be damaged.
    pub fn find(&self, kind: BlobKind, id: Id) -> Option<(Id, Blob)> {
        self.position(kind, id).filter(|it| it.is_intact).map(|it| (self.packs[it.pack as usize], it.blob()))
    }

    /// The blob and the id of its pack, also if the blob is damaged. The operator may have repaired the pack.
    pub fn find_any(&self, kind: BlobKind, id: Id) -> Option<(Id, Blob)> {
        self.position(kind, id).map(|it| (self.packs[it.pack as usize], it.blob()))
    }

    /// The result of [`Self::find`], or an error that names the damaged pack or the missing blob.
    pub fn require(&self, kind: BlobKind, id: Id) -> Result<(Id, Blob)> {
        self.find(kind, id).ok_or_else(|| match self.find_any(kind, id) {
            Some((pack, _)) => in_pack(pack, Error::damaged(format!("the blob {} has no intact copy", id.short()))),
            None => missing(id),
        })
    }

    pub fn packs(&self) -> &[Id] {
        &self.packs
    }
}

fn shard_of(hasher: &RandomState, id: Id) -> u16 {
    let [one, other, ..] = hasher.hash_one(id).to_le_bytes();
    u16::from_le_bytes([one, other])
}

fn search(shard: &[Position], kind: BlobKind, id: Id) -> Result<usize, usize> {
    shard.binary_search_by_key(&(id, kind == BlobKind::Tree), |found| (found.id, found.kind == BlobKind::Tree))
}
