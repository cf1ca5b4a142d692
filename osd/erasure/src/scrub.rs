//! Checks that parity matches data.
//!
//! A parity shard is the sum of one product per data shard, and a CRC without its initial and final inversion is linear.
//! So each data shard can compute the CRC of its products locally, and the CRCs of all shards must cancel out.

use crate::{
    Layout, ShardSet,
    codec::PARITY_SHARDS_MAX,
    shards::{BLOCK_BYTES, index},
};

/// Bytes that a digest encodes at a time, so that the products stay in the CPU cache.
const WINDOW_BYTES: usize = 32 << 10;

/// The running digest of one shard: a CRC for each parity shard that it contributes to.
#[derive(Debug, Clone)]
pub struct ParityDigest {
    layout: Layout,
    shard: usize,
    length: u64,
    crcs: [u32; PARITY_SHARDS_MAX],
}

/// The result of comparing the same range of several shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The shards agree. At most k shards always do.
    Consistent,
    /// The shards disagree, and more than k of them agree without this one.
    Damaged(usize),
    /// The shards disagree, and the code cannot tell which are wrong.
    Ambiguous,
}

impl ParityDigest {
    /// Adds the shard's next bytes, holes included.
    pub fn update(&mut self, bytes: &[u8]) {
        self.length += bytes.len() as u64;
        if let Some(parity) = self.shard.checked_sub(self.layout.data_shards()) {
            return extend(&mut self.crcs[parity], bytes);
        }
        let mut buffer = Vec::new();
        for window in bytes.chunks(WINDOW_BYTES) {
            buffer.clear();
            buffer.resize(window.len() * self.layout.parity_shards(), 0);
            let mut products: Vec<&mut [u8]> = buffer.chunks_mut(window.len()).collect();
            let mut data = vec![None; self.layout.data_shards()];
            data[self.shard] = Some(window);
            self.layout.codec().encode(&data, &mut products);
            self.crcs.iter_mut().zip(products).for_each(|(crc, product)| extend(crc, product));
        }
    }

    /// The digest, for an object of `object_size` bytes.
    pub fn finish(mut self, object_size: u64) -> [u32; PARITY_SHARDS_MAX] {
        const ZEROES: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];
        let mut missing = self.layout.shard_size(object_size, 0).saturating_sub(self.length);
        while missing > 0 {
            let step = missing.min(BLOCK_BYTES.into());
            self.crcs.iter_mut().for_each(|crc| extend(crc, &ZEROES[..index(step)]));
            missing -= step;
        }
        self.crcs
    }
}

/// Continues a CRC-32 that has no initial and no final inversion.
fn extend(crc: &mut u32, bytes: &[u8]) {
    let mut hasher = crc32fast::Hasher::new_with_initial(!*crc);
    hasher.update(bytes);
    *crc = !hasher.finalize();
}

impl Layout {
    /// Begins the digest of one shard.
    pub fn parity_digest(self, shard: usize) -> ParityDigest {
        ParityDigest { layout: self, shard, length: 0, crcs: [0; PARITY_SHARDS_MAX] }
    }

    /// The parity shards that do not match the data shards, from the digests by position. Parity shards without a
    /// digest are not checked. `None` if a data shard has no digest.
    pub fn mismatched_parity(self, digests: &[Option<[u32; PARITY_SHARDS_MAX]>]) -> Option<ShardSet> {
        let (data, parity) = digests.split_at_checked(self.data_shards())?;
        let data: Vec<_> = data.iter().copied().collect::<Option<_>>()?;
        let differs = |row: &usize| {
            let expected = data.iter().fold(0, |sum, digest| sum ^ digest[*row]);
            parity.get(*row).copied().flatten().is_some_and(|digest| digest[*row] != expected)
        };
        Some((0..self.parity_shards()).filter(differs).map(|row| self.data_shards() + row).collect())
    }

    /// Compares the same range of the shards, by position. A short buffer is filled with zeroes; `None` is a shard that
    /// could not be read. Locating one damaged shard takes k + 2 shards.
    pub fn verify(self, shards: &[Option<&[u8]>]) -> Verdict {
        let length = shards.iter().flatten().map(|bytes| bytes.len()).max().unwrap_or(0);
        let padded = |shard: usize| {
            let mut bytes = shards.get(shard).copied().flatten()?.to_vec();
            bytes.resize(length, 0);
            Some(bytes)
        };
        let shards: Vec<Option<Vec<u8>>> = (0..self.shards()).map(padded).collect();
        let agree = |set: ShardSet| {
            let basis: ShardSet = set.iter().take(self.data_shards()).collect();
            let sources: Vec<Option<&[u8]>> =
                (0..self.shards()).map(|shard| shards[shard].as_deref().filter(|_| basis.contains(shard))).collect();
            let matches = |shard: usize| shards[shard] == Some(self.codec().decode(&sources, shard));
            set.iter().skip(self.data_shards()).all(matches)
        };
        let present: ShardSet = (0..self.shards()).filter(|shard| shards[*shard].is_some()).collect();
        if length == 0 || agree(present) {
            return Verdict::Consistent;
        }
        if present.len() < self.data_shards() + 2 {
            return Verdict::Ambiguous;
        }
        present.iter().find(|shard| agree(present.without(*shard))).map_or(Verdict::Ambiguous, Verdict::Damaged)
    }
}
