//! The entries of the index, numbered in the order of their packs. All but the newest are in a temporary file.

use std::{borrow::Cow, fs::File, io, ops::Range, os::unix::fs::FileExt};

use types::{Error, Result};

use crate::{BlobKind, Id, pack::Blob, scratch};

/// The entries that are read together.
pub(super) const PAGE_ENTRIES: usize = if cfg!(test) { 4 } else { 64 };
/// The id, the kind, the offset and both lengths.
const ENTRY_BYTES: usize = 32 + 1 + 3 * 4;
const PAGE_BYTES: usize = PAGE_ENTRIES * ENTRY_BYTES;
/// The entries move to the file at this size, which is that of a million.
const MEMORY_BYTES: usize = PAGE_BYTES * if cfg!(test) { 16 } else { 1 << 14 };

fn decode(entry: &[u8; ENTRY_BYTES]) -> Blob {
    let word = |at: usize| u32::from_ne_bytes(*entry[at..].first_chunk().expect("the word is within the entry"));
    Blob {
        id: Id(*entry.first_chunk().expect("an entry begins with its id")),
        kind: if entry[32] == 1 { BlobKind::Tree } else { BlobKind::Data },
        offset: word(33),
        length: word(37),
        uncompressed_length: word(41),
    }
}

#[derive(Default)]
pub(super) struct Log {
    /// It has no name, so it ends with the process.
    file: Option<File>,
    /// For each page of the file.
    checksums: Vec<u32>,
    /// The entries after those of the file. It exceeds its limit only if the file cannot grow.
    newest: Vec<u8>,
}

impl Log {
    pub fn count(&self) -> usize {
        self.checksums.len() * PAGE_ENTRIES + self.newest.len() / ENTRY_BYTES
    }

    pub fn push(&mut self, blob: &Blob) {
        self.newest.extend_from_slice(&blob.id.0);
        self.newest.push((blob.kind == BlobKind::Tree).into());
        for word in [blob.offset, blob.length, blob.uncompressed_length] {
            self.newest.extend_from_slice(&word.to_ne_bytes());
        }
        if self.newest.len() == MEMORY_BYTES
            && let Err(error) = self.spill()
        {
            tracing::warn!(%error, "the repository's index stays in memory; TMPDIR names another directory for it");
        }
    }

    fn spill(&mut self) -> io::Result<()> {
        let directory = scratch::directory()?;
        scratch::check_room(&directory, self.newest.len())?;
        let file = self.file.take().map_or_else(|| tempfile::tempfile_in(directory), Ok)?;
        self.file.insert(file).write_all_at(&self.newest, (self.checksums.len() * PAGE_BYTES) as u64)?;
        self.checksums.extend(self.newest.chunks(PAGE_BYTES).map(crc32fast::hash));
        self.newest.clear();
        Ok(())
    }

    /// A failure is `Retry`, because it says nothing about the repository.
    fn page(&self, page: usize) -> Result<Cow<'_, [u8]>> {
        let Some((file, checksum)) = self.file.as_ref().zip(self.checksums.get(page)) else {
            let rest = &self.newest[(page - self.checksums.len()) * PAGE_BYTES..];
            return Ok(Cow::Borrowed(&rest[..rest.len().min(PAGE_BYTES)]));
        };
        let failed = |cause: &str| Error::retry(format!("read the temporary index in TMPDIR or /var/tmp: {cause}"));
        let mut bytes = vec![0; PAGE_BYTES];
        file.read_exact_at(&mut bytes, (page * PAGE_BYTES) as u64).map_err(|error| failed(&error.to_string()))?;
        if crc32fast::hash(&bytes) == *checksum { Ok(Cow::Owned(bytes)) } else { Err(failed("wrong checksum")) }
    }

    /// The entries of a page that have this id, with their numbers.
    pub fn search(&self, page: usize, id: Id) -> Result<Vec<(usize, Blob)>> {
        let bytes = self.page(page)?;
        let entries = (page * PAGE_ENTRIES..).zip(bytes.as_chunks::<ENTRY_BYTES>().0);
        Ok(entries.filter(|(_, entry)| entry.starts_with(&id.0)).map(|(at, entry)| (at, decode(entry))).collect())
    }

    /// The entries with these numbers.
    pub fn read(&self, numbers: Range<usize>) -> Result<Vec<(usize, Blob)>> {
        let mut entries = Vec::new();
        for page in numbers.start / PAGE_ENTRIES..numbers.end.div_ceil(PAGE_ENTRIES) {
            entries.extend((page * PAGE_ENTRIES..).zip(self.page(page)?.as_chunks().0.iter().map(decode)));
        }
        entries.retain(|(number, _)| numbers.contains(number));
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_return_from_memory_and_from_the_file_and_rot_is_noticed() {
        let blob = |offset: u32| Blob {
            id: Id::of(&offset.to_le_bytes()),
            kind: BlobKind::Tree,
            offset,
            length: 7,
            uncompressed_length: 9,
        };
        let (mut log, all) = (Log::default(), (0..150).map(blob).enumerate().collect::<Vec<_>>());
        all.iter().for_each(|(_, blob)| log.push(blob));
        assert!(log.newest.len() < MEMORY_BYTES);
        assert_eq!(log.read(3..150).unwrap(), all[3..]);
        log.file.as_ref().unwrap().write_all_at(b"rot", 0).unwrap();
        assert_eq!(log.search(0, blob(0).id).unwrap_err().kind, types::ErrorKind::Retry);
    }
}
