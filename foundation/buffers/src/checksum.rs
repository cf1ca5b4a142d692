//! CRC-32 of bytes of which some parts may have been checksummed before.
//!
//! The checksum of two pieces in a row is that of the first, moved on by the length of the second, and that of the second, added
//! without carry. Moving on is linear, so for one length it takes four looks into tables. All pieces moved over here are units of
//! 4 KiB. The results are those of `crc32fast::hash`, whatever is known.

use std::sync::LazyLock;

use crc32fast::Hasher;

use crate::{aligned::ALIGNMENT, remembered::Known};

/// Bytes of a unit: what the store checksums and places on its own, so its checksums are of use to sessions and stores alike.
pub const UNIT_LENGTH: usize = ALIGNMENT;

/// Bytes from which on it is worth asking whether their checksums are known: that takes a lock, and buffers whose checksums are
/// remembered are larger.
const LOOKED_UP_BYTES_MIN: usize = 32 << 10;

/// Moves a checksum on by one unit, for each value of each of its bytes.
type Tables = [[u32; 256]; 4];

static MOVE_ON: LazyLock<Tables> = LazyLock::new(|| {
    let zeroes = Hasher::new_with_initial_len(0, UNIT_LENGTH as u64);
    let moved_on = |checksum: u32| {
        let mut hasher = Hasher::new_with_initial_len(checksum, 0);
        hasher.combine(&zeroes);
        hasher.finalize()
    };
    let mut tables = [[0; 256]; 4];
    for (table, shift) in tables.iter_mut().zip([0, 8, 16, 24]) {
        for (entry, value) in table.iter_mut().zip(0u32..) {
            *entry = moved_on(value << shift);
        }
    }
    tables
});

/// The checksum of a unit behind bytes with the checksum `before`.
fn combine(tables: &Tables, before: u32, unit: u32) -> u32 {
    let [lowest, low, high, highest] = before.to_le_bytes().map(usize::from);
    unit ^ tables[0][lowest] ^ tables[1][low] ^ tables[2][high] ^ tables[3][highest]
}

fn extend(before: u32, bytes: &[u8]) -> u32 {
    if bytes.is_empty() {
        return before;
    }
    let mut hasher = Hasher::new_with_initial(before);
    hasher.update(bytes);
    hasher.finalize()
}

fn extend_units(before: u32, unit_checksums: &[u32]) -> u32 {
    if unit_checksums.is_empty() {
        return before;
    }
    let tables = &*MOVE_ON;
    unit_checksums.iter().fold(before, |checksum, unit| combine(tables, checksum, *unit))
}

fn extend_around(before: u32, head: &[u8], unit_checksums: &[u32], tail: &[u8]) -> u32 {
    extend(extend_units(extend(before, head), unit_checksums), tail)
}

/// The CRC-32 of `head`, whole units with these checksums, and `tail` in a row.
pub fn checksum_around(head: &[u8], unit_checksums: &[u32], tail: &[u8]) -> u32 {
    extend_around(0, head, unit_checksums, tail)
}

/// The CRC-32 of all pieces in a row. What is known of them is not computed again.
pub fn checksum_of<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> u32 {
    let mut known = Known::default();
    pieces.into_iter().fold(0, |checksum, piece| {
        if piece.len() < LOOKED_UP_BYTES_MIN {
            extend(checksum, piece)
        } else {
            let (head, units, tail) = known.split(piece);
            extend_around(checksum, head, units, tail)
        }
    })
}

/// The CRC-32 of each unit of each piece, counted from the piece's beginning. What is known of them is not computed again.
pub fn checksums_of_units<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Vec<u32> {
    let (mut known, mut checksums) = (Known::default(), Vec::new());
    for piece in pieces {
        let (units, rest) = match known.split(piece) {
            ([], units, tail) => (units, tail),
            _ => (&[][..], piece),
        };
        checksums.extend_from_slice(units);
        checksums.extend(rest.chunks(UNIT_LENGTH).map(crc32fast::hash));
    }
    checksums
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use types::SeededRandom;

    use super::*;
    use crate::AlignedBuffer;

    struct Draw(SeededRandom);

    impl Draw {
        fn below(&mut self, bound: usize) -> usize {
            usize::try_from(self.0.below(bound as u64)).expect("below a length")
        }

        /// Random bytes; the checksums of as many units as chance will are remembered.
        fn buffer(&mut self) -> Bytes {
            let mut buffer = AlignedBuffer::recycled((1 + self.below(40)) * UNIT_LENGTH);
            buffer.chunks_exact_mut(8).for_each(|word| word.copy_from_slice(&self.0.draw().to_le_bytes()));
            let known = self.below(buffer.len() / UNIT_LENGTH + 1);
            let checksums: Vec<u32> = buffer.chunks_exact(UNIT_LENGTH).take(known).map(crc32fast::hash).collect();
            if self.0.chance(1, 4) { buffer.freeze() } else { buffer.freeze_with(checksums) }
        }

        /// A part of the bytes: all of them, whole units, or from any byte to any other.
        fn part(&mut self, bytes: &Bytes) -> Bytes {
            let step = [bytes.len(), UNIT_LENGTH, 1][self.below(3)];
            let places = bytes.len() / step + 1;
            let (one, other) = (self.below(places) * step, self.below(places) * step);
            bytes.slice(one.min(other)..one.max(other))
        }
    }

    #[test]
    fn known_and_unknown_parts_make_the_checksum_of_the_whole() {
        tests_kit::for_each_seed(0..300, |seed| {
            let mut draw = Draw(SeededRandom::new(seed));
            let buffers: Vec<Bytes> = (0..3).map(|_| draw.buffer()).collect();
            let pieces: Vec<Bytes> = (0..draw.below(12))
                .map(|_| {
                    let buffer = draw.below(buffers.len());
                    draw.part(&buffers[buffer])
                })
                .collect();
            let slices = || pieces.iter().map(|piece| &piece[..]);
            assert_eq!(checksum_of(slices()), crc32fast::hash(&pieces.concat()), "seed {seed}");
            let each: Vec<u32> = slices().flat_map(|piece| piece.chunks(UNIT_LENGTH)).map(crc32fast::hash).collect();
            assert_eq!(checksums_of_units(slices()), each, "seed {seed}");
        });
    }

    #[test]
    fn what_is_known_is_not_computed_again() {
        let mut buffer = AlignedBuffer::zeroed(32 * UNIT_LENGTH);
        buffer[5 * UNIT_LENGTH] = 1;
        let mut checksums: Vec<u32> = buffer.chunks_exact(UNIT_LENGTH).map(crc32fast::hash).collect();
        let right = crc32fast::hash(&buffer);
        checksums[7] ^= 1;
        let bytes = buffer.freeze_with(checksums.clone());
        for units in [1, 3] {
            assert_eq!(checksums_of_units(bytes.chunks(units * UNIT_LENGTH)), checksums);
        }
        assert_ne!(checksum_of([&bytes[..]]), right, "only what was remembered tells");
        assert_eq!(checksum_of(bytes.chunks(UNIT_LENGTH)), right, "small pieces are not looked up");
    }
}
