//! What changed between two strings of bytes that are much alike.
//!
//! For the placement hierarchy: of ten thousand OSDs it has hundreds of kilobytes, and moving one of them changes a few
//! dozen bytes at some twenty places. Everybody has the old one, so only these places are sent.
//!
//! Owns: finding the places, and putting them into the old bytes. Does not know: what the bytes mean.

use std::collections::BTreeMap;

use types::{Error, Result};

/// Bytes that must agree for a place in the old string to count as found again.
const BLOCK_BYTES: usize = 16;

/// How new bytes are made from old ones, from front to back.
///
/// Old bytes are used once at most and in order, so what comes out is never longer than the old bytes and `inserted` together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Difference {
    /// In threes: how many old bytes to keep, then how many to leave out, then how many of `inserted` to put there.
    pub(crate) lengths: Vec<u32>,
    /// The new bytes of all places, one behind the other.
    pub(crate) inserted: Vec<u8>,
}

impl Difference {
    /// What makes `new` of `old`. Short when they are alike, never much longer than `new`.
    ///
    /// # Errors
    /// `Invalid` when one of them has 4 GiB or more.
    pub fn between(old: &[u8], new: &[u8]) -> Result<Self> {
        let blocks = blocks_of(old);
        let mut difference = Self::default();
        let (mut old_at, mut new_at) = (0, 0);
        while old_at < old.len() || new_at < new.len() {
            let kept = common_start(&old[old_at..], &new[new_at..]);
            (old_at, new_at) = (old_at + kept, new_at + kept);
            let (old_next, new_next) = next_match(old, new, old_at, new_at, &blocks);
            for length in [kept, old_next - old_at, new_next - new_at] {
                let length = u32::try_from(length)
                    .map_err(|_| Error::invalid("cannot compute a difference of more than 4 GiB"))?;
                difference.lengths.push(length);
            }
            difference.inserted.extend_from_slice(&new[new_at..new_next]);
            (old_at, new_at) = (old_next, new_next);
        }
        Ok(difference)
    }

    /// The new bytes.
    ///
    /// # Errors
    /// `Invalid` when this is not a difference from `old`.
    pub fn apply(&self, old: &[u8]) -> Result<Vec<u8>> {
        let mismatch = || Error::invalid("the difference does not match its base");
        let (steps, []) = self.lengths.as_chunks::<3>() else { return Err(mismatch()) };
        let (mut old, mut inserted) = (old, self.inserted.as_slice());
        let mut new = Vec::with_capacity(old.len() + inserted.len());
        for lengths in steps {
            let [keep, leave_out, insert] = lengths.map(|length| length as usize);
            new.extend_from_slice(old.split_off(..keep).ok_or_else(mismatch)?);
            old.split_off(..leave_out).ok_or_else(mismatch)?;
            new.extend_from_slice(inserted.split_off(..insert).ok_or_else(mismatch)?);
        }
        if old.is_empty() && inserted.is_empty() { Ok(new) } else { Err(mismatch()) }
    }
}

/// Where each block of the old bytes lies, in ascending order.
fn blocks_of(old: &[u8]) -> BTreeMap<&[u8; BLOCK_BYTES], Vec<usize>> {
    let mut blocks: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (number, block) in old.as_chunks::<BLOCK_BYTES>().0.iter().enumerate() {
        blocks.entry(block).or_default().push(number * BLOCK_BYTES);
    }
    blocks
}

/// The next places, at or behind these two, from which old and new bytes agree again; both ends when they never do.
fn next_match(
    old: &[u8],
    new: &[u8],
    old_at: usize,
    new_at: usize,
    blocks: &BTreeMap<&[u8; BLOCK_BYTES], Vec<usize>>,
) -> (usize, usize) {
    for new_next in new_at..new.len() {
        let Some(block) = new[new_next..].first_chunk::<BLOCK_BYTES>() else { break };
        // Most often numbers changed and nothing moved.
        let in_place = old_at + (new_next - new_at);
        let is_in_place = old.get(in_place..).is_some_and(|rest| rest.starts_with(block));
        let moved = || {
            let places = blocks.get(block)?;
            places.get(places.partition_point(|place| *place < old_at)).copied()
        };
        if let Some(old_next) = is_in_place.then_some(in_place).or_else(moved) {
            let before = common_end(&old[old_at..old_next], &new[new_at..new_next]);
            return (old_next - before, new_next - before);
        }
    }
    let before = common_end(&old[old_at..], &new[new_at..]);
    (old.len() - before, new.len() - before)
}

fn common_start(left: &[u8], right: &[u8]) -> usize {
    left.iter().zip(right).take_while(|(left, right)| left == right).count()
}

fn common_end(left: &[u8], right: &[u8]) -> usize {
    left.iter().rev().zip(right.iter().rev()).take_while(|(left, right)| left == right).count()
}

#[cfg(test)]
mod tests {
    use types::SeededRandom;

    use super::*;

    /// Few letters, so that the same blocks are found at many places.
    fn letters(random: &mut SeededRandom, count: u64) -> Vec<u8> {
        let letters = 1 + random.below(4);
        (0..count).map(|_| u8::try_from(random.below(letters)).unwrap()).collect()
    }

    #[test]
    fn whatever_changed_comes_out() {
        tests_kit::for_each_seed(0..3000, |seed| {
            let mut random = SeededRandom::new(seed);
            let length = random.below(600);
            let old = letters(&mut random, length);
            let mut new = old.clone();
            for _ in 0..random.below(5) {
                let mut place = || usize::try_from(random.below(new.len() as u64 + 1)).unwrap();
                let (first, second) = (place(), place());
                let length = random.below(40);
                new.splice(
                    first.min(second)..first.max(second).min(first.min(second) + 30),
                    letters(&mut random, length),
                );
            }
            let difference = Difference::between(&old, &new).unwrap();
            assert_eq!(difference.apply(&old).unwrap(), new);
            assert!(difference.inserted.len() <= new.len());
        });
    }

    #[test]
    fn other_bytes_are_refused() {
        let old: Vec<u8> = (0..200).collect();
        let new = [&old[..50], b"new", &old[60..]].concat();
        let difference = Difference::between(&old, &new).unwrap();
        assert_eq!(difference.inserted, b"new");
        assert_eq!(difference.lengths, [50, 10, 3, 140, 0, 0]);
        for other in [&old[1..], &[old.as_slice(), b"x"].concat(), b""] {
            assert_eq!(difference.apply(other).unwrap_err().kind, types::ErrorKind::Invalid);
        }
        let cut = Difference { lengths: difference.lengths[1..].to_vec(), ..difference };
        assert_eq!(cut.apply(&old).unwrap_err().kind, types::ErrorKind::Invalid);
    }
}
