//! The index in memory: which pack has which blob.

use std::collections::HashMap;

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
    /// An index into `Index::packs`.
    pack: u32,
    offset: u32,
    length: u32,
    uncompressed_length: u32,
}

/// Takes 50 to 110 bytes for each blob. Of several copies of a blob, it knows the first.
#[derive(Default)]
pub(crate) struct Index {
    packs: Vec<Id>,
    blobs: HashMap<(BlobKind, Id), Position>,
}

impl Index {
    pub fn add(&mut self, pack: &Pack) {
        let number = u32::try_from(self.packs.len()).expect("memory holds fewer than 2^32 packs");
        self.packs.push(pack.id);
        for &Blob { id, kind, offset, length, uncompressed_length } in &pack.blobs {
            self.blobs.entry((kind, id)).or_insert(Position { pack: number, offset, length, uncompressed_length });
        }
    }

    /// The blob and the id of its pack.
    pub fn find(&self, kind: BlobKind, id: Id) -> Option<(Id, Blob)> {
        let &Position { pack, offset, length, uncompressed_length } = self.blobs.get(&(kind, id))?;
        Some((self.packs[pack as usize], Blob { id, kind, offset, length, uncompressed_length }))
    }

    pub fn packs(&self) -> &[Id] {
        &self.packs
    }
}
