//! The source of the buffers that hold new shards.

use bytes::Bytes;

use crate::shards::concatenate;

/// Computes the content of equally long buffers, which hold zeroes at first.
pub type Fill<'a> = &'a mut dyn FnMut(&mut [&mut [u8]]);

/// A shell supplies functions that reuse aligned memory and keep checksums. The bytes do not depend on them.
#[derive(Debug, Clone, Copy)]
pub struct ShardMemory {
    /// Joins chunks.
    pub concatenate: fn(&[Bytes]) -> Bytes,
    /// Makes `count` buffers of `length` bytes, which is not zero.
    pub build: fn(count: usize, length: usize, fill: Fill<'_>) -> Vec<Bytes>,
}

impl ShardMemory {
    /// Allocates each buffer.
    pub const HEAP: Self = Self { concatenate, build: build_on_heap };
}

fn build_on_heap(count: usize, length: usize, fill: Fill<'_>) -> Vec<Bytes> {
    let mut buffers: Vec<Vec<u8>> = (0..count).map(|_| vec![0; length]).collect();
    fill(&mut buffers.iter_mut().map(Vec::as_mut_slice).collect::<Vec<_>>());
    buffers.into_iter().map(Bytes::from).collect()
}
