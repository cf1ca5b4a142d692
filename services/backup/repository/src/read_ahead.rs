//! Serves many small reads of one pack with one request.
//!
//! A backup stores small files and trees in about the order in which later reads need them. The first reads of a block
//! fetch only their own bytes, so scattered reads transfer nothing extra.
//!
//! A restore reads whole packs for as long as it has used most of the earlier ones. Each byte that it needs earns credit
//! for 1.25 bytes, and each byte that it fetches spends one.
//!
//! The blocks stay encrypted, and are dropped whenever the index is loaded. A verification begins with that, so it sees
//! only what the remote has returned since.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use bytes::Bytes;
use tokio::sync::OnceCell;

use crate::Id;

const BLOCK_BYTES: u64 = 1 << 20;
/// A block extends this far into the next one, so that it has every small read that begins in it.
const READ_BYTES_MAX: u64 = 64 << 10;
/// The reads of a block that fetch only their own bytes.
const SINGLE_READS: u32 = 2;
/// The blocks whose reads are counted, and those among them whose bytes are kept.
const COUNTED_MAX: usize = 1024;
const KEPT_MAX: usize = 24;

/// The whole packs that are kept, and their total size. Trees and later backups add many small packs, which must not
/// displace the large ones.
const PACKS_MAX: usize = 256;
const PACKS_BYTES_MAX: u64 = 128 << 20;
/// A larger pack is read in parts.
const PACK_BYTES_MAX: u64 = 25 << 20;
const CREDIT_BYTES_MAX: u64 = 64 << 20;

/// A part of a pack. The first reader fetches it.
pub(crate) struct Block {
    pub range: Range<u64>,
    /// `None` if the block has a bad sector.
    pub bytes: OnceCell<Option<Bytes>>,
}

impl Block {
    /// The bytes of a range of the pack, if the block has them all.
    pub fn get(&self, range: &Range<u64>) -> Option<Bytes> {
        let bytes = self.bytes.get()?.as_ref()?;
        let [start, end] = [range.start, range.end].map(|offset| usize::try_from(offset - self.range.start).ok());
        bytes.get(start?..end?).map(|part| bytes.slice_ref(part))
    }
}

/// The lists have the most recently used block first, by its pack and its offset.
#[derive(Default)]
pub(crate) struct ReadAhead {
    counted: VecDeque<((Id, u64), u32)>,
    kept: VecDeque<((Id, u64), Arc<Block>)>,
    packs: VecDeque<((Id, u64), Arc<Block>)>,
    /// `None` outside a restore.
    credit: Option<u64>,
}

fn remove<T>(list: &mut VecDeque<((Id, u64), T)>, key: (Id, u64)) -> Option<T> {
    list.remove(list.iter().position(|(other, _)| *other == key)?).map(|(_, value)| value)
}

impl ReadAhead {
    pub fn expect_reads(&mut self, bytes: u64) {
        self.packs.clear();
        self.credit = Some(bytes.saturating_add(BLOCK_BYTES));
    }

    /// The block that serves this read. `None` if the read should fetch its own bytes.
    pub fn plan(&mut self, pack: Id, pack_bytes: u64, range: &Range<u64>) -> Option<Arc<Block>> {
        self.plan_pack(pack, pack_bytes, range.end - range.start).or_else(|| self.plan_read(pack, range))
    }

    fn plan_pack(&mut self, pack: Id, pack_bytes: u64, needed: u64) -> Option<Arc<Block>> {
        let credit = self.credit.as_mut()?;
        *credit = CREDIT_BYTES_MAX.min(*credit) + needed + needed / 4;
        let block = match remove(&mut self.packs, (pack, 0)) {
            Some(block) => block,
            None if pack_bytes <= PACK_BYTES_MAX.min(*credit) => {
                *credit -= pack_bytes;
                Arc::new(Block { range: 0..pack_bytes, bytes: OnceCell::new() })
            }
            None => {
                *credit -= needed;
                return None;
            }
        };
        self.packs.push_front(((pack, 0), Arc::clone(&block)));
        while self.packs.len() > PACKS_MAX || self.kept_pack_bytes() > PACKS_BYTES_MAX {
            self.packs.pop_back();
        }
        Some(block)
    }

    fn kept_pack_bytes(&self) -> u64 {
        self.packs.iter().map(|(_, block)| block.range.end).sum()
    }

    fn plan_read(&mut self, pack: Id, range: &Range<u64>) -> Option<Arc<Block>> {
        if range.end - range.start > READ_BYTES_MAX {
            return None;
        }
        let start = range.start - range.start % BLOCK_BYTES;
        let key = (pack, start);
        let kept = remove(&mut self.kept, key);
        if kept.is_none() {
            let reads = remove(&mut self.counted, key).unwrap_or(0);
            if reads < SINGLE_READS {
                self.counted.push_front((key, reads + 1));
                self.counted.truncate(COUNTED_MAX);
                return None;
            }
        }
        let range = start..start + BLOCK_BYTES + READ_BYTES_MAX;
        let block = kept.unwrap_or_else(|| Arc::new(Block { range, bytes: OnceCell::new() }));
        self.kept.push_front((key, Arc::clone(&block)));
        self.kept.truncate(KEPT_MAX);
        Some(block)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_small_reads_fetch_a_block_and_the_lists_are_bounded() {
        let mut ahead = ReadAhead::default();
        let pack = Id::of(b"");
        for start in (0..2 * COUNTED_MAX as u64).map(|number| 2 * number * BLOCK_BYTES) {
            let lengths = [1, 1, READ_BYTES_MAX + 1, READ_BYTES_MAX];
            let plans = lengths.map(|length| ahead.plan_read(pack, &(start..start + length)).is_some());
            assert_eq!(plans, [false, false, false, true]);
            assert!(ahead.plan_read(pack, &(start + BLOCK_BYTES..start + BLOCK_BYTES + 1)).is_none());
        }
        assert_eq!((ahead.counted.len(), ahead.kept.len()), (COUNTED_MAX, KEPT_MAX));
    }

    #[test]
    fn a_restore_reads_whole_packs_only_while_it_needs_most_of_each() {
        const MIB: u64 = 1 << 20;
        for (needed, expected) in [(16, 200..201), (1, 4..9)] {
            let mut ahead = ReadAhead::default();
            ahead.expect_reads(u64::MAX);
            let is_read_whole = |number: &u8| {
                let plan = |at| ahead.plan(Id::of(&[*number]), 16 * MIB, &(at * MIB..(at + 1) * MIB));
                (0..needed).filter_map(plan).count() as u64 == needed
            };
            assert!(expected.contains(&(0..200).filter(is_read_whole).count()));
            assert!(ahead.kept_pack_bytes() <= PACKS_BYTES_MAX);
        }
    }

    #[test]
    fn small_packs_do_not_make_a_restore_fetch_a_large_one_again() {
        let mut ahead = ReadAhead::default();
        ahead.expect_reads(u64::MAX);
        let mut plan = |number: usize, bytes| ahead.plan(Id::of(&number.to_le_bytes()), bytes, &(0..1000)).unwrap();
        let large = plan(0, 16 << 20);
        for (small_packs, is_kept) in [(PACKS_MAX - 1, true), (PACKS_MAX, false)] {
            (1..=small_packs).for_each(|number| drop(plan(number, 1000)));
            assert_eq!(Arc::ptr_eq(&large, &plan(0, 16 << 20)), is_kept);
        }
    }
}
