//! Systematic Reed-Solomon coding over GF(2^8).
//!
//! `reed-solomon-erasure` defines the matrix and runs on every CPU. Where the CPU has SIMD instructions that
//! `rusty_erasure` can use, that library computes with the same matrix instead. All buffers of one call have the same
//! length, which is not zero.

use std::sync::OnceLock;

use reed_solomon_erasure::galois_8::ReedSolomon;
use rusty_erasure::{Coder, compat::reed_solomon_erasure_matrix, kernel::Kernels};
use types::limits;

const DATA_SHARDS_MAX: usize = *limits::ERASURE_DATA_SHARDS.end() as usize;
pub(crate) const PARITY_SHARDS_MAX: usize = *limits::ERASURE_PARITY_SHARDS.end() as usize;

const SHAPE: &str = "the layout fixes the number of shards, and all buffers have one length";

pub(crate) enum Codec {
    Portable(Box<ReedSolomon>),
    Simd(Coder),
}

impl Codec {
    /// The fastest codec for this CPU. Its tables are built once per process.
    pub fn shared(data_shards: usize, parity_shards: usize) -> &'static Self {
        static CODECS: [[OnceLock<Codec>; PARITY_SHARDS_MAX]; DATA_SHARDS_MAX] =
            [const { [const { OnceLock::new() }; PARITY_SHARDS_MAX] }; DATA_SHARDS_MAX];
        CODECS[data_shards - 1][parity_shards - 1].get_or_init(|| match rusty_erasure::best_kernels() {
            kernels if kernels.name == Kernels::scalar().name => Self::portable(data_shards, parity_shards),
            kernels => Self::simd(data_shards, parity_shards, kernels),
        })
    }

    pub fn portable(data_shards: usize, parity_shards: usize) -> Self {
        Self::Portable(Box::new(ReedSolomon::new(data_shards, parity_shards).expect(SHAPE)))
    }

    pub fn simd(data_shards: usize, parity_shards: usize, kernels: Kernels) -> Self {
        let matrix = reed_solomon_erasure_matrix(data_shards, parity_shards).expect(SHAPE);
        Self::Simd(Coder::with_kernels(matrix, kernels).expect(SHAPE))
    }

    /// Computes parity into buffers that hold zeroes. A data shard that is `None` counts as all zeroes. The code is
    /// linear, so the parity of a change to the data is the change to the parity.
    pub fn encode(&self, data: &[Option<&[u8]>], parity: &mut [&mut [u8]]) {
        if let Some(data) = data.iter().copied().collect::<Option<Vec<&[u8]>>>() {
            return match self {
                Self::Portable(code) => code.encode_sep(&data, parity).expect(SHAPE),
                Self::Simd(code) => code.encode(&data, parity).expect(SHAPE),
            };
        }
        // In ascending order: the portable codec overwrites the parity for shard 0 and adds to it for the others.
        for (shard, bytes) in data.iter().enumerate().filter_map(|(shard, bytes)| Some((shard, (*bytes)?))) {
            match self {
                Self::Portable(code) => code.encode_single_sep(shard, bytes, parity).expect(SHAPE),
                Self::Simd(code) => code.update(shard, bytes, parity).expect(SHAPE),
            }
        }
    }

    /// Computes one absent shard from at least k others.
    pub fn decode(&self, shards: &[Option<&[u8]>], wanted: usize) -> Vec<u8> {
        match self {
            Self::Portable(code) => {
                let mut shards: Vec<Option<Vec<u8>>> = shards.iter().map(|shard| shard.map(<[u8]>::to_vec)).collect();
                code.reconstruct(&mut shards).expect(SHAPE);
                shards.swap_remove(wanted).expect("reconstruction fills every shard")
            }
            Self::Simd(code) => {
                let mut decoded = vec![0; shards.iter().flatten().next().map_or(0, |shard| shard.len())];
                code.recover(shards, &[wanted], &mut [&mut decoded]).expect(SHAPE);
                decoded
            }
        }
    }
}
