//! A set of keys that may take a stranger for a member, but never a member for a stranger.
//!
//! A Bloom filter in blocks (Putze, Sanders and Singler, "Cache-, Hash- and Space-Efficient Bloom Filters", 2007): all bits of a key lie in
//! one line of the processor's cache, one in each word of its block.

use std::{
    hash::BuildHasher,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use foldhash::quality::FixedState;

/// Words of a block, and so bits of a key.
const WORDS: usize = 8;
/// Bits of a key's hash that choose its bit of a word.
const CHOICE_BITS: u32 = u32::BITS.ilog2();
/// With so many bits for each member, a little more than one stranger of a hundred is taken for one.
const BITS_PER_KEY: usize = 10;

#[derive(Default)]
#[repr(align(32))]
struct Block([AtomicU32; WORDS]);

/// Many may ask while one adds.
pub(super) struct Bloom {
    blocks: Box<[Block]>,
}

impl Bloom {
    /// An empty one of at most so many bytes, or of one block.
    pub fn new(bytes: usize) -> Self {
        let count = (bytes / size_of::<Block>()).max(1);
        Self { blocks: std::iter::repeat_with(Block::default).take(count).collect() }
    }

    /// Members with which one of so many bytes is full. It takes more, and then errs more often.
    pub fn capacity_of(bytes: usize) -> usize {
        bytes * 8 / BITS_PER_KEY
    }

    /// The words of a key, each with the key's bit. Whoever chooses keys to collide gains nothing but a wrong "perhaps".
    fn bits(&self, key: &[u8]) -> impl Iterator<Item = (&AtomicU32, u32)> {
        let hash = FixedState::default().hash_one(key);
        let index = usize::try_from((u128::from(hash) * self.blocks.len() as u128) >> u64::BITS);
        let Block(words) = &self.blocks[index.expect("it is below the number of blocks")];
        words.iter().zip(0..).map(move |(word, number)| (word, 1 << (hash >> (number * CHOICE_BITS) & 31)))
    }

    pub fn may_have(&self, key: &[u8]) -> bool {
        self.bits(key).all(|(word, bit)| word.load(Relaxed) & bit != 0)
    }

    /// Says whether the key was a stranger for certain. Two at once would lose each other's bits.
    pub fn add(&self, key: &[u8]) -> bool {
        let mut missing = 0;
        for (word, bit) in self.bits(key) {
            let before = word.load(Relaxed);
            word.store(before | bit, Relaxed);
            missing |= bit & !before;
        }
        missing != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_one_knows_its_members_and_most_strangers() {
        let (bloom, count) = (Bloom::new(100_000), Bloom::capacity_of(100_000));
        let key = |number: usize| format!("rbd_data.1f2e3d4c.{number:016x}").into_bytes();
        let new = (0..count).filter(|number| bloom.add(&key(*number))).count();
        assert!(new > count * 99 / 100, "{new} of {count}");
        assert!((0..count).all(|number| bloom.may_have(&key(number)) && !bloom.add(&key(number))));
        let mistaken = (count..2 * count).filter(|number| bloom.may_have(&key(*number))).count();
        assert!(mistaken < count / 60, "{mistaken} of {count}");
    }
}
