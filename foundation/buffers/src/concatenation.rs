//! Joins buffers with one copy and no checksum pass.

use bytes::Bytes;

use crate::{aligned::AlignedBuffer, checksum::UNIT_LENGTH, remembered::Known};

/// Smaller results come from the allocator, and their checksums are cheap to compute again.
const POOLED_BYTES_MIN: usize = 128 << 10;

/// The pieces in a row. A single piece is not copied.
///
/// A large result lies in recycled memory, and keeps the known checksums of the pieces up to the first unit without
/// one. A receiver that verifies those checksums therefore also verifies the copy.
pub fn concatenate(pieces: &[Bytes]) -> Bytes {
    if let [piece] = pieces {
        return piece.clone();
    }
    let length = pieces.iter().map(Bytes::len).sum();
    if length < POOLED_BYTES_MIN {
        return pieces.concat().into();
    }
    let mut buffer = AlignedBuffer::recycled(length);
    let (mut known, mut checksums, mut at) = (Known::default(), Vec::with_capacity(length / UNIT_LENGTH), 0);
    for piece in pieces {
        buffer[at..at + piece.len()].copy_from_slice(piece);
        if checksums.len() * UNIT_LENGTH == at
            && let ([], units, _) = known.split(piece)
        {
            checksums.extend_from_slice(units);
        }
        at += piece.len();
    }
    buffer.freeze_with(checksums).slice(..length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checksum_of;

    fn checksummed(step: usize) -> Bytes {
        let mut buffer = AlignedBuffer::recycled(64 * UNIT_LENGTH);
        buffer.iter_mut().enumerate().for_each(|(at, byte)| *byte = (at / step).to_le_bytes()[0]);
        let checksums = buffer.chunks_exact(UNIT_LENGTH).map(crc32fast::hash).collect();
        buffer.freeze_with(checksums)
    }

    #[test]
    fn checksums_are_kept_up_to_the_first_unit_without_one() {
        const HALF: usize = 32 * UNIT_LENGTH;
        let (one, other) = (checksummed(251), checksummed(509));
        let plain = Bytes::from(vec![7; 2 * UNIT_LENGTH]);
        for (pieces, known_units) in [
            (vec![one.slice(..HALF), other.clone(), one.slice(HALF..)], 128),
            (vec![one.slice(..HALF + 1), other.clone()], 32),
            (vec![one.clone(), plain, other.clone()], 64),
            (vec![one.slice(1..), other.clone()], 0),
            (vec![one.slice(..UNIT_LENGTH), other.slice(..UNIT_LENGTH)], 0),
            (Vec::new(), 0),
        ] {
            let (joined, expected) = (concatenate(&pieces), pieces.concat());
            assert!(joined == expected);
            assert_eq!(checksum_of([&joined[..]]), crc32fast::hash(&expected));
            assert_eq!(Known::default().split(&joined).1.len(), known_units);
        }
        assert_eq!(concatenate(std::slice::from_ref(&one)).as_ptr(), one.as_ptr());
    }
}
