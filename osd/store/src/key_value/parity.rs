//! Checksums and XOR parity for the start of a file whose bytes never change (decision 0610).
//!
//! ```text
//! 0   version:1 oldest_reader:1
//! 2   length:8      the covered bytes of the file; its last page is padded with zeros
//! 10  stripes:4     page N of the file belongs to stripe N % stripes
//! 14  crc:4         for each page of 4 KiB
//!     crc:4         of all the above
//!     parity:4096   for each stripe: the XOR of its pages
//! ```
//!
//! Integers are little-endian. Each stripe can lose one page, so as many adjacent pages as there are stripes can be lost.
//! A rebuilt page counts only if it has its original checksum.
//!
//! The parity repairs a run of up to 128 KiB, or 1/32 of a table if that is more. If a compaction meets such damage
//! before the weekly check, the OSD repairs the file and exits; its next start succeeds. Larger damage needs the
//! salvage. Until then, a scrub that cannot list its objects is postponed by an hour.

use std::io;

use super::pages::PAGE_BYTES;

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 14;
/// The parity of a large file takes one part in this many of its size.
const STRIPE_PAGES_MAX: usize = 32;

/// Fills a buffer from an offset of the file.
pub(super) type ReadAt<'a> = &'a dyn Fn(&mut [u8], u64) -> io::Result<()>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Parity {
    length: usize,
    crcs: Vec<u32>,
    stripes: Vec<[u8; PAGE_BYTES]>,
}

/// The result of comparing a file with its parity.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Comparison {
    /// The offset and the original bytes of each damaged page that could be rebuilt.
    pub rebuilt: Vec<(u64, Vec<u8>)>,
    pub lost_pages: usize,
    /// Whether the parity of a stripe is wrong although all its pages are intact.
    pub is_parity_damaged: bool,
}

fn xor(target: &mut [u8; PAGE_BYTES], page: &[u8; PAGE_BYTES]) {
    for (target, word) in target.as_chunks_mut().0.iter_mut().zip(page.as_chunks().0) {
        *target = (u128::from_ne_bytes(*target) ^ u128::from_ne_bytes(*word)).to_ne_bytes();
    }
}

impl Parity {
    /// Covers `length` bytes, so that the loss of any `run_bytes` in adjacent pages can be repaired.
    pub fn compute(read: ReadAt<'_>, length: usize, run_bytes: usize) -> io::Result<Self> {
        let pages = length.div_ceil(PAGE_BYTES);
        let stripes = pages.div_ceil(STRIPE_PAGES_MAX).max(pages.min(run_bytes / PAGE_BYTES)).max(1);
        let mut parity = Self { length, crcs: Vec::with_capacity(pages), stripes: vec![[0; PAGE_BYTES]; stripes] };
        for index in 0..pages {
            let page = parity.read_page(read, index)?;
            parity.crcs.push(crc32fast::hash(&page));
            xor(&mut parity.stripes[index % stripes], &page);
        }
        Ok(parity)
    }

    /// Computes the parity, and checks it against a second read after `drop_cache`. Returns `None` if they differ: the
    /// parity of a wrong read would later overwrite the intact page.
    pub fn verified(
        read: ReadAt<'_>,
        drop_cache: impl FnOnce() -> io::Result<()>,
        length: usize,
        run_bytes: usize,
    ) -> io::Result<Option<Self>> {
        let first = Self::compute(read, length, run_bytes)?;
        drop_cache()?;
        Ok((first == Self::compute(read, length, run_bytes)?).then_some(first))
    }

    /// The covered bytes of the file.
    pub fn length(&self) -> usize {
        self.length
    }

    fn page_bytes(&self, index: usize) -> usize {
        PAGE_BYTES.min(self.length - index * PAGE_BYTES)
    }

    fn read_page(&self, read: ReadAt<'_>, index: usize) -> io::Result<[u8; PAGE_BYTES]> {
        let mut page = [0; PAGE_BYTES];
        read(&mut page[..self.page_bytes(index)], (index * PAGE_BYTES) as u64).map(|()| page)
    }

    /// A page that cannot be read counts as damaged.
    pub fn compare(mut self, read: ReadAt<'_>) -> Comparison {
        let count = self.stripes.len();
        let mut damaged = Vec::new();
        for index in 0..self.crcs.len() {
            match self.read_page(read, index) {
                Ok(page) if crc32fast::hash(&page) == self.crcs[index] => xor(&mut self.stripes[index % count], &page),
                _ => damaged.push(index),
            }
        }
        let is_parity_damaged = damaged.is_empty() && self.stripes.iter().any(|stripe| *stripe != [0; PAGE_BYTES]);
        let mut comparison = Comparison { is_parity_damaged, ..Comparison::default() };
        for index in damaged {
            let page = &self.stripes[index % count];
            if crc32fast::hash(page) == self.crcs[index] {
                comparison.rebuilt.push(((index * PAGE_BYTES) as u64, page[..self.page_bytes(index)].to_vec()));
            } else {
                comparison.lost_pages += 1;
            }
        }
        comparison
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION, VERSION];
        out.extend((self.length as u64).to_le_bytes());
        out.extend(u32::try_from(self.stripes.len()).expect("the stripes fit in memory").to_le_bytes());
        out.extend(self.crcs.iter().flat_map(|crc| crc.to_le_bytes()));
        out.extend(crc32fast::hash(&out).to_le_bytes());
        out.extend_from_slice(self.stripes.as_flattened());
        out
    }

    /// Returns `None` if the bytes are damaged or of a later format.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let [_, VERSION, rest @ ..] = bytes else { return None };
        let (length, rest) = rest.split_first_chunk()?;
        let length = usize::try_from(u64::from_le_bytes(*length)).ok()?;
        let count = u32::from_le_bytes(*rest.first_chunk()?) as usize;
        let (checked, rest) = bytes.split_at_checked(HEADER_BYTES + 4 * length.div_ceil(PAGE_BYTES))?;
        let (crc, rest) = rest.split_first_chunk()?;
        let stripes = rest.as_chunks().0;
        if u32::from_le_bytes(*crc) != crc32fast::hash(checked) || count == 0 || stripes.len() != count {
            return None;
        }
        let crcs = checked[HEADER_BYTES..].as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
        Some(Self { length, crcs, stripes: stripes.to_vec() })
    }
}

#[cfg(test)]
mod tests {
    use types::{Seed, SeededRandom};

    use super::*;

    /// Reads a file in which these pages are unreadable.
    fn reader(file: &[u8], bad: std::ops::Range<u64>) -> impl Fn(&mut [u8], u64) -> io::Result<()> {
        move |buffer, offset| {
            buffer.copy_from_slice(&file[usize::try_from(offset).unwrap()..][..buffer.len()]);
            if bad.contains(&(offset / 4096)) { Err(io::Error::other("a bad sector")) } else { Ok(()) }
        }
    }

    #[test]
    fn a_run_of_unreadable_pages_is_rebuilt_up_to_the_limit() {
        let mut random = SeededRandom::new(Seed(1));
        let file: Vec<u8> = (0..20_000).flat_map(|_| random.draw().to_le_bytes()).collect();
        let parity = Parity::compute(&reader(&file, 0..0), file.len(), 4 * PAGE_BYTES).unwrap();
        assert_eq!(parity.clone().compare(&reader(&file, 0..0)), Comparison::default());
        for (bad, rebuilt, lost) in [(0..4, 4, 0), (36..40, 4, 0), (7..12, 3, 2)] {
            let found = parity.clone().compare(&reader(&file, bad));
            assert_eq!((found.rebuilt.len(), found.lost_pages), (rebuilt, lost));
            assert!(found.rebuilt.iter().all(|(at, page)| file[usize::try_from(*at).unwrap()..].starts_with(page)));
        }
    }

    #[test]
    fn the_format_is_fixed_and_damaged_parity_rebuilds_nothing() {
        let parity = Parity::compute(&reader(b"abc", 0..0), 3, PAGE_BYTES).unwrap();
        let bytes = parity.encode();
        assert_eq!(bytes[..25], *b"\x01\x01\x03\0\0\0\0\0\0\0\x01\0\0\0\xa4\x72\xde\xbb\x7a\xb6\xf9\x3cabc");
        assert_eq!(Parity::decode(&bytes), Some(parity));
        for at in 0..bytes.len() {
            assert_eq!(Parity::decode(&bytes[..at]), None);
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x80;
            if let Some(parity) = Parity::decode(&damaged) {
                assert!(parity.clone().compare(&reader(b"abc", 0..0)).is_parity_damaged);
                assert_eq!(parity.compare(&reader(b"abd", 0..0)).lost_pages, 1);
            }
        }
    }

    #[test]
    fn a_wrong_page_in_the_cache_yields_no_parity() {
        let cached = std::cell::Cell::new(1);
        let read = |page: &mut [u8], _| {
            page.fill(cached.get());
            Ok(())
        };
        let drop_cache = || {
            cached.set(0);
            Ok(())
        };
        assert_eq!(Parity::verified(&read, drop_cache, 5000, 0).unwrap(), None);
        assert!(Parity::verified(&read, drop_cache, 5000, 0).unwrap().is_some());
    }
}
