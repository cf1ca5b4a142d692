//! The index in memory: which pack has which blob.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
};

use serde::{Deserialize, Serialize};

use crate::{
    BlobKind, Id,
    pack::{Blob, Pack},
};

/// An index file is closed at this many blobs, which keeps it below the format's limit of 8 MiB.
pub(crate) const FILE_BLOBS: usize = if cfg!(test) { 20 } else { 30_000 };

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct IndexFile {
    pub packs: Vec<Pack>,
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
}

/// Takes about 65 bytes for each blob. Of several copies of a blob, it knows the first.
///
/// One hash table would take up to 180 bytes for each blob while it grows.
#[derive(Default)]
pub(crate) struct Index {
    packs: Vec<Id>,
    /// Each shard is sorted.
    shards: HashMap<u16, Vec<Position>>,
    /// Keyed, so that no choice of files fills one shard.
    hasher: RandomState,
}

impl Index {
    pub fn add(&mut self, pack: &Pack) {
        let number = u32::try_from(self.packs.len()).expect("memory holds fewer than 2^32 packs");
        self.packs.push(pack.id);
        for &Blob { id, kind, offset, length, uncompressed_length } in &pack.blobs {
            let shard = self.shards.entry(shard_of(&self.hasher, id)).or_default();
            if let Err(at) = search(shard, kind, id) {
                if shard.len() == shard.capacity() {
                    shard.reserve_exact(shard.len() / 8 + 1);
                }
                shard.insert(at, Position { id, kind, pack: number, offset, length, uncompressed_length });
            }
        }
    }

    /// The blob and the id of its pack.
    pub fn find(&self, kind: BlobKind, id: Id) -> Option<(Id, Blob)> {
        let shard = self.shards.get(&shard_of(&self.hasher, id))?;
        let Position { pack, offset, length, uncompressed_length, .. } = shard[search(shard, kind, id).ok()?];
        Some((self.packs[pack as usize], Blob { id, kind, offset, length, uncompressed_length }))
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
