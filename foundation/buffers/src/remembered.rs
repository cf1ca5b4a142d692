//! What is remembered of a buffer for as long as it lives: the checksums of its bytes, and whether it was lent.
//!
//! Whoever fills a buffer and checksums its units while they are in the processor's cache freezes it with what was found. The
//! bytes are then passed on as `Bytes`, cut and put together by crates that know nothing of this, and whoever needs a checksum
//! again asks by address.
//!
//! Why an address is enough
//! 1. A buffer's range of addresses belongs to it alone while it lives, and its bytes never change once it is frozen: `Bytes`
//!    gives out shared references only, and copies an owner's memory for whoever wants to write to it.
//! 2. An entry is made when a buffer is frozen and removed before its memory is given back. So bytes that somebody can read and
//!    that begin within an entry's range are a part of that very buffer.
//! 3. [`Known`] keeps what it has found while it goes from one piece to the next. All these pieces are borrowed for longer than
//!    it lives, so the buffer found lives too and its range belongs to nobody else. Empty pieces are not looked up: they may
//!    have the address at which another buffer begins.
//!
//! What is remembered is what the bytes were when they were checksummed. Should memory change by itself after that, whoever
//! checks the bytes later finds that out; with a checksum computed anew the change would count as right.

use std::{
    collections::BTreeMap,
    marker::PhantomData,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;

use crate::{aligned::AlignedBuffer, checksum::UNIT_LENGTH};

/// How far the pages of a buffer have gone (`loan.rs`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lent {
    Never,
    Once,
    /// Nobody will tell when they are read for the last time.
    ForGood,
}

struct Entry {
    length: usize,
    /// Of its first units.
    checksums: Arc<[u32]>,
    lent: Lent,
}

/// By the address of the buffer. As many entries as there are such buffers.
static REMEMBERED: Mutex<BTreeMap<usize, Entry>> = Mutex::new(BTreeMap::new());

fn remembered() -> MutexGuard<'static, BTreeMap<usize, Entry>> {
    REMEMBERED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Notes it of the buffer in which these bytes lie, which are not empty, and says how long that is; `None` when it has no entry.
pub(crate) fn note_lent(bytes: &[u8], lent: Lent) -> Option<usize> {
    let address = bytes.as_ptr().addr();
    let mut remembered = remembered();
    let (_, entry) =
        remembered.range_mut(..=address).next_back().filter(|(begin, entry)| address < **begin + entry.length)?;
    entry.lent = entry.lent.max(lent);
    Some(entry.length)
}

/// A frozen buffer with an entry. The buffer is taken out only when this is dropped.
struct Checksummed(Option<AlignedBuffer>);

impl AsRef<[u8]> for Checksummed {
    fn as_ref(&self) -> &[u8] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl Drop for Checksummed {
    fn drop(&mut self) {
        let Some(mut buffer) = self.0.take() else { return };
        let entry = remembered().remove(&buffer.as_ptr().addr()).expect("it was made with the buffer");
        if entry.lent != Lent::Never {
            buffer.note_lent();
        }
        if entry.lent == Lent::ForGood {
            buffer.release();
        }
    }
}

impl AlignedBuffer {
    /// The buffer as shared bytes, of whose first units the CRC-32 is known. Whoever sends or stores these bytes
    /// passes the checksums on, and whoever compares the two then calls the bytes damaged if they differ.
    pub fn freeze_with(self, unit_checksums: Vec<u32>) -> Bytes {
        assert!(unit_checksums.len() * UNIT_LENGTH <= self.len(), "there are no more checksums than units");
        let entry = Entry { length: self.len(), checksums: unit_checksums.into(), lent: Lent::Never };
        remembered().insert(self.as_ptr().addr(), entry);
        Bytes::from_owner(Checksummed(Some(self)))
    }
}

/// What is known around the bytes looked up last, so that many pieces of one buffer are looked up once.
#[derive(Default)]
pub(crate) struct Known<'a> {
    /// The addresses of units whose checksums are remembered, or of memory of which nothing was when it was looked up.
    addresses: Range<usize>,
    checksums: Option<Arc<[u32]>>,
    pieces: PhantomData<&'a [u8]>,
}

impl<'a> Known<'a> {
    /// The bytes before the first unit whose checksum is remembered, the checksums of that one and those behind it, and the
    /// bytes behind these. All bytes are the first part where nothing is remembered.
    pub fn split(&mut self, bytes: &'a [u8]) -> (&'a [u8], &[u32], &'a [u8]) {
        if bytes.len() < UNIT_LENGTH {
            return (bytes, &[], &[]);
        }
        let address = bytes.as_ptr().addr();
        if !self.addresses.contains(&address) {
            self.look_up(address);
        }
        let Some(checksums) = &self.checksums else { return (bytes, &[], &[]) };
        let unit = (address - self.addresses.start).div_ceil(UNIT_LENGTH);
        let before = self.addresses.start + unit * UNIT_LENGTH - address;
        let count = ((bytes.len() - before) / UNIT_LENGTH).min(checksums.len() - unit);
        let (before, rest) = bytes.split_at(before);
        (before, &checksums[unit..unit + count], &rest[count * UNIT_LENGTH..])
    }

    fn look_up(&mut self, address: usize) {
        let remembered = remembered();
        let mut free_from = 0;
        if let Some((begin, Entry { checksums, .. })) = remembered.range(..=address).next_back() {
            free_from = begin + checksums.len() * UNIT_LENGTH;
            if address < free_from {
                self.addresses = *begin..free_from;
                self.checksums = Some(Arc::clone(checksums));
                return;
            }
        }
        let free_until = remembered.range(address..).next().map_or(usize::MAX, |(begin, _)| *begin);
        self.addresses = free_from..free_until;
        self.checksums = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_remembered(address: usize) -> bool {
        remembered().contains_key(&address)
    }

    #[test]
    fn checksums_go_with_their_memory_and_never_answer_for_its_next_user() {
        // A length that no other test uses, since they share what is free.
        let length = 7 << 20;
        let checksums: Vec<u32> = (0..).take(length / UNIT_LENGTH).collect();
        let bytes = AlignedBuffer::recycled(length).freeze_with(checksums.clone());
        let address = bytes.as_ptr().addr();
        let part = bytes.slice(5 * UNIT_LENGTH..7 * UNIT_LENGTH);
        drop(bytes);
        assert_eq!(Known::default().split(&part).1, [5, 6], "a part keeps what is known of it");
        drop(part);
        assert!(!is_remembered(address));
        let again = AlignedBuffer::recycled(length).freeze();
        assert_eq!(again.as_ptr().addr(), address, "the same memory");
        assert_eq!(Known::default().split(&again).0.len(), length, "nothing is known of it");
    }

    #[test]
    fn parts_of_units_have_no_checksum() {
        let bytes = AlignedBuffer::recycled(5 * UNIT_LENGTH).freeze_with(vec![10, 11, 12]);
        let mut known = Known::default();
        let mut split = |range: Range<usize>| {
            let (before, checksums, after) = known.split(&bytes[range]);
            (before.len(), checksums.to_vec(), after.len())
        };
        assert_eq!(split(0..bytes.len()), (0, vec![10, 11, 12], 2 * UNIT_LENGTH));
        assert_eq!(split(1..bytes.len()), (4095, vec![11, 12], 2 * UNIT_LENGTH));
        assert_eq!(split(1..2 * UNIT_LENGTH - 1), (4095, vec![], 4095));
        assert_eq!(split(4096..8192 + 5), (0, vec![11], 5));
        assert_eq!(split(4097..8192 + 5), (4095, vec![], 5));
        assert_eq!(split(8193..5 * UNIT_LENGTH), (4095, vec![], 2 * UNIT_LENGTH), "behind the last that is known");
        assert_eq!(split(3 * UNIT_LENGTH..5 * UNIT_LENGTH), (2 * UNIT_LENGTH, vec![], 0));
        assert_eq!(split(0..0), (0, vec![], 0));
        assert_eq!(split(0..4095), (4095, vec![], 0));
    }

    #[test]
    #[should_panic(expected = "no more checksums than units")]
    fn more_checksums_than_units_are_refused() {
        AlignedBuffer::recycled(UNIT_LENGTH).freeze_with(vec![1, 2]);
    }
}
