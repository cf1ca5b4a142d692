//! Packs: up to 64 KiB of an object, compressed into fewer units than it has.
//!
//! A pack is written once and never changed. Overwriting a part of its data only makes the segment refer to less of
//! it; its units are free when nothing refers to it any more, and the segment counts as one reference however many
//! units it takes from it. Clones share packs as they share units.
//!
//! Owns: compressing and decompressing, within sizes that are known beforehand: whatever bytes a device returns,
//! decompressing them fills at most the pack's own data. Does not know: when that is worth the time.

use std::ops::Range;

use bytes::Bytes;
use types::{Compression, CompressionAlgorithm, Error, Result};

use super::staging::UNIT_LENGTH;
use crate::{
    device::{AlignedBuffer, BlockDevice},
    object_store::UNIT_BYTES,
};

/// Units of data in the largest pack: 64 KiB. More would compress little better, and a read of 4 KiB has to decompress
/// all of it.
pub(crate) const PACK_UNITS_MAX: usize = 16;

/// Ceph's default too. Higher levels cost several times the processor time for some per cent of space.
const ZSTD_LEVEL: i32 = 1;

/// A unit of the device with compressed data in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredUnit {
    pub place: u64,
    /// CRC-32 of its bytes as they are stored.
    pub crc: u32,
}

/// Where compressed data is and what it is of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pack {
    /// The first unit of the segment whose data was put in.
    pub first: usize,
    /// Units of data that were put in.
    pub count: usize,
    pub algorithm: CompressionAlgorithm,
    /// Bytes of compressed data; what is left of the last stored unit is zero.
    pub length: usize,
    /// At least one; fewer than `count`.
    pub stored: Vec<StoredUnit>,
}

impl Pack {
    /// The place by which units refer to it.
    pub fn place(&self) -> u64 {
        self.stored[0].place
    }

    /// Reads what is stored of it. The checksums are not compared yet.
    pub fn read(&self, device: &dyn BlockDevice) -> Result<AlignedBuffer> {
        let mut buffer = AlignedBuffer::zeroed(self.stored.len() * UNIT_LENGTH);
        let mut from = 0;
        while from < self.stored.len() {
            let first = self.stored[from].place;
            let count = (first..).zip(&self.stored[from..]).take_while(|(place, unit)| unit.place == *place).count();
            device.read(first * UNIT_BYTES, &mut buffer[bytes_of(from..from + count)])?;
            from += count;
        }
        Ok(buffer)
    }

    /// The first stored unit whose checksum is wrong: what it should be, and what it is.
    pub fn find_damage(&self, stored: &[u8]) -> Option<(u32, u32)> {
        let found = stored.chunks_exact(UNIT_LENGTH).map(crc32fast::hash);
        self.stored.iter().map(|unit| unit.crc).zip(found).find(|(expected, found)| expected != found)
    }

    /// The data, from stored bytes whose checksums are right.
    pub fn unpack(&self, stored: &[u8]) -> Result<Bytes> {
        let mut data = AlignedBuffer::recycled(self.count * UNIT_LENGTH);
        let compressed = stored.get(..self.length).unwrap_or_default();
        match decompress(self.algorithm, compressed, &mut data) {
            Ok(length) if length == data.len() => Ok(data.freeze()),
            Ok(length) => Err(Error::damaged(format!("compressed data holds {length} bytes and not {}", data.len()))),
            Err(error) => Err(Error::damaged(format!("cannot decompress data: {error}"))),
        }
    }
}

fn bytes_of(units: Range<usize>) -> Range<usize> {
    units.start * UNIT_LENGTH..units.end * UNIT_LENGTH
}

/// Data that became small enough.
#[derive(Debug, Clone)]
pub(crate) struct Packed {
    /// Whole units, the last filled up with zeroes.
    pub bytes: Bytes,
    /// Bytes of them that count.
    pub length: usize,
    /// One for each unit.
    pub crcs: Vec<u32>,
}

/// Compresses; keeps its tables from one piece of data to the next.
#[derive(Default)]
pub(crate) struct Packer {
    zstd: Option<zstd::bulk::Compressor<'static>>,
}

impl Packer {
    /// The data of some units in fewer of them; `None` where too little is saved.
    ///
    /// What comes out is decompressed and compared before it counts: every copy of an object is compressed by the same
    /// program, so an error in it would take them all.
    pub fn pack(&mut self, data: &[Bytes], how: Compression) -> Option<Packed> {
        let allowed = data.len() * usize::try_from(how.required_permille).unwrap_or(usize::MAX).min(1000) / 1000;
        let units_max = allowed.min(data.len().saturating_sub(1));
        if units_max == 0 {
            return None;
        }
        let plain = data.concat();
        let mut bytes = AlignedBuffer::zeroed(units_max * UNIT_LENGTH);
        let length = self.compress(how.algorithm, &plain, &mut bytes)?;
        let mut again = vec![0; plain.len()];
        let same = decompress(how.algorithm, &bytes[..length], &mut again).is_ok_and(|count| count == plain.len());
        if !same || again != plain {
            tracing::error!(algorithm = ?how.algorithm, "compressed data failed verification; storing it uncompressed");
            return None;
        }
        // A compressor may use what lies behind its result as it likes.
        bytes[length..].fill(0);
        let units = length.div_ceil(UNIT_LENGTH);
        let bytes = bytes.freeze().slice(..units * UNIT_LENGTH);
        Some(Packed { length, crcs: bytes.chunks_exact(UNIT_LENGTH).map(crc32fast::hash).collect(), bytes })
    }

    /// The length of the result; `None` when it does not fit.
    fn compress(&mut self, algorithm: CompressionAlgorithm, plain: &[u8], target: &mut [u8]) -> Option<usize> {
        match algorithm {
            CompressionAlgorithm::Lz4 => lz4::block::compress_to_buffer(plain, None, false, target).ok(),
            CompressionAlgorithm::Zstd => {
                let compressor = match &mut self.zstd {
                    Some(compressor) => compressor,
                    empty => empty.insert(zstd::bulk::Compressor::new(ZSTD_LEVEL).ok()?),
                };
                compressor.compress_to_buffer(plain, target).ok()
            }
        }
        .filter(|length| *length > 0)
    }
}

/// Fills at most the target; the length of what was in it.
fn decompress(algorithm: CompressionAlgorithm, compressed: &[u8], target: &mut [u8]) -> std::io::Result<usize> {
    match algorithm {
        CompressionAlgorithm::Lz4 => {
            let length = i32::try_from(target.len()).map_err(std::io::Error::other)?;
            lz4::block::decompress_to_buffer(compressed, Some(length), target)
        }
        CompressionAlgorithm::Zstd => zstd::bulk::decompress_to_buffer(compressed, target),
    }
}

#[cfg(test)]
mod tests {
    use types::{Seed, SeededRandom};

    use super::*;

    const ALGORITHMS: [CompressionAlgorithm; 2] = [CompressionAlgorithm::Lz4, CompressionAlgorithm::Zstd];

    fn text(units: usize) -> Vec<Bytes> {
        let line: Vec<u8> = (0..units * UNIT_LENGTH)
            .map(|at| b"compressible "[at % 13] ^ u8::try_from(at / 900 % 7).expect("below 7"))
            .collect();
        let line = Bytes::from(line);
        (0..units).map(|unit| line.slice(bytes_of(unit..unit + 1))).collect()
    }

    fn pack_of(packed: &Packed, count: usize, algorithm: CompressionAlgorithm) -> Pack {
        let stored = (9..).zip(&packed.crcs).map(|(place, crc)| StoredUnit { place, crc: *crc }).collect();
        Pack { first: 0, count, algorithm, length: packed.length, stored }
    }

    #[test]
    fn what_saves_enough_is_packed_and_comes_back() {
        for algorithm in ALGORITHMS {
            for count in [2, 5, PACK_UNITS_MAX] {
                let data = text(count);
                let how = Compression { algorithm, required_permille: 500 };
                let packed = Packer::default().pack(&data, how).expect("it is compressible");
                assert!(packed.crcs.len() * 2 <= count && packed.bytes.len() == packed.crcs.len() * UNIT_LENGTH);
                let pack = pack_of(&packed, count, algorithm);
                assert_eq!(pack.find_damage(&packed.bytes), None);
                assert_eq!(pack.unpack(&packed.bytes).expect("whole"), data.concat());
            }
        }
    }

    #[test]
    fn what_saves_too_little_is_left_as_it_is() {
        let mut random = SeededRandom::new(Seed(1));
        let noise: Vec<u8> = (0..8 * UNIT_LENGTH / 8).flat_map(|_| random.draw().to_le_bytes()).collect();
        let noise: Vec<Bytes> = noise.chunks(UNIT_LENGTH).map(Bytes::copy_from_slice).collect();
        for algorithm in ALGORITHMS {
            let how = |required_permille| Compression { algorithm, required_permille };
            let mut packer = Packer::default();
            assert!(packer.pack(&noise, how(1000)).is_none());
            assert!(packer.pack(&text(1), how(1000)).is_none(), "one unit cannot become fewer");
            assert!(packer.pack(&text(8), how(100)).is_none(), "less than one unit is asked for");
        }
    }

    #[test]
    fn no_bytes_make_more_than_the_pack_has() {
        tests_kit::for_each_seed(2..3, |seed| {
            for algorithm in ALGORITHMS {
                let how = Compression { algorithm, required_permille: 1000 };
                let packed = Packer::default().pack(&text(PACK_UNITS_MAX), how).expect("it is compressible");
                let too_small = pack_of(&packed, 2, algorithm);
                assert!(too_small.unpack(&packed.bytes).is_err());
                let too_large = pack_of(&packed, PACK_UNITS_MAX + 1, algorithm);
                assert!(too_large.unpack(&packed.bytes).is_err());
                let mut random = SeededRandom::new(seed);
                for _ in 0..500 {
                    let mut bytes = packed.bytes.to_vec();
                    let at = usize::try_from(random.below(packed.length as u64)).expect("small");
                    bytes[at] ^= 1 << random.below(8);
                    // Any answer but a panic: the checksums are what tells damage.
                    drop(pack_of(&packed, PACK_UNITS_MAX, algorithm).unpack(&bytes));
                }
            }
        });
    }
}
