//! A map's checksum, combined from the cached CRCs of its chunks.
//!
//! Owns: the cache. Does not know: which chunks a change affects (`footprint`).
//!
//! Invariant: the checksum and the length are those of the bytes of `encode_map`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crc32fast::Hasher;

use super::{
    chunk::Chunk,
    envelope::HEADER_BYTES,
    map::{record, write_header, write_section},
};
use crate::ClusterMap;

/// The CRC-32 and the length of a byte string.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Crc {
    value: u32,
    bytes: usize,
}

impl Crc {
    fn of(bytes: &[u8]) -> Self {
        Self { value: crc32fast::hash(bytes), bytes: bytes.len() }
    }

    fn concatenated(parts: impl IntoIterator<Item = Self>) -> Self {
        let (mut hasher, mut bytes) = (Hasher::new(), 0);
        for part in parts {
            hasher.combine(&Hasher::new_with_initial_len(part.value, part.bytes as u64));
            bytes += part.bytes;
        }
        Self { value: hasher.finalize(), bytes }
    }
}

/// The records of one number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Section {
    /// Without empty chunks.
    chunks: BTreeMap<Chunk, Crc>,
    total: Crc,
}

/// The CRCs of one map. Consecutive epochs share the sections that did not change.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Checksums {
    sections: BTreeMap<u32, Arc<Section>>,
    of_map: u32,
    map_bytes: usize,
}

impl Checksums {
    /// Encodes the whole map.
    pub(crate) fn of(map: &ClusterMap) -> Self {
        let all = (record::GENERAL..=record::LATER).map(|number| (number, chunks_of(map, number)));
        Self::default().updated(map, &all.collect())
    }

    /// The CRCs of a map that differs from this one only in the `changed` chunks, which are listed by record number.
    pub(crate) fn updated(&self, map: &ClusterMap, changed: &BTreeMap<u32, BTreeSet<Chunk>>) -> Self {
        let mut writer = write_header(map);
        let mut sections = self.sections.clone();
        for (number, chunks) in changed {
            let section = Arc::make_mut(sections.entry(*number).or_default());
            for chunk in chunks {
                match writer.only(|writer| write_section(writer, map, *number, *chunk)) {
                    [] => section.chunks.remove(chunk),
                    bytes => section.chunks.insert(*chunk, Crc::of(bytes)),
                };
            }
            section.total = Crc::concatenated(section.chunks.values().copied());
        }
        let records = Crc::concatenated(sections.values().map(|section| section.total));
        let of_map = Crc::concatenated([Crc::of(writer.covered_header()), records]).value;
        Self { sections, of_map, map_bytes: HEADER_BYTES + records.bytes }
    }

    pub(crate) fn of_map(&self) -> u32 {
        self.of_map
    }

    /// The length of the encoded map.
    pub(crate) fn map_bytes(&self) -> usize {
        self.map_bytes
    }
}

/// The chunks that hold the records of one number.
fn chunks_of(map: &ClusterMap, number: u32) -> BTreeSet<Chunk> {
    match number {
        record::OSD => distinct(map.osds.keys().map(Chunk::of_osd)),
        record::POOL => distinct(map.pools.keys().copied().map(Chunk::Pool)),
        record::PG_UPMAP => distinct(map.pg_upmap.keys().map(Chunk::of_pg)),
        record::PG_UPMAP_ITEMS => distinct(map.pg_upmap_items.keys().map(Chunk::of_pg)),
        record::PG_UPMAP_PRIMARY => distinct(map.pg_upmap_primary.keys().map(Chunk::of_pg)),
        record::PG_TEMP => distinct(map.pg_temp.keys().map(Chunk::of_pg)),
        record::PRIMARY_TEMP => distinct(map.primary_temp.keys().map(Chunk::of_pg)),
        record::CREATING_PGS => distinct(map.creating_pgs.iter().map(|pg| Chunk::Pool(pg.pool))),
        _ => BTreeSet::from([Chunk::Whole]),
    }
}

/// Drops duplicates first, because collecting a set buffers all its input.
fn distinct(sorted: impl Iterator<Item = Chunk>) -> BTreeSet<Chunk> {
    let mut last = None;
    sorted.filter(|chunk| last.replace(*chunk) != Some(*chunk)).collect()
}
