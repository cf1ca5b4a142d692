//! The data of an upload or copy: cut into extents, counted, and hashed as it passes.

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, future::BoxFuture, stream::BoxStream};
use md5::{Digest, Md5};

use crate::{
    StoreError, StoreResult,
    checksum::{Algorithm, Checksum, Hasher, Scope},
    encryption::Encryptor,
    memory::{Budget, Extent, HOLD_MAX, PRIVATE_BYTES},
    timers::within,
};

/// Bytes of one PUT, form upload, copy or part, as on AWS.
pub const SINGLE_BYTES_MAX: u64 = 5 << 30;

/// Where the bytes of a body come from.
pub trait Source: Send {
    /// The next bytes, or `None` at the end. Must be cancellation-safe.
    fn next_chunk(&mut self) -> BoxFuture<'_, StoreResult<Option<Bytes>>>;

    /// Called after the end. An error keeps the body from being stored.
    fn verify(&self, _digests: &Digests) -> StoreResult<()> {
        Ok(())
    }
}

impl Source for BoxStream<'static, client::Result<Bytes>> {
    fn next_chunk(&mut self) -> BoxFuture<'_, StoreResult<Option<Bytes>>> {
        Box::pin(async move { Ok(self.next().await.transpose()?) })
    }
}

/// A body that is being received.
pub struct Body {
    source: Box<dyn Source>,
    /// Received, and not yet part of an extent.
    rest: Bytes,
    length: Option<u64>,
    received: u64,
    room: u64,
    ended: bool,
    md5: Md5,
    checksum: Option<Hasher>,
    /// With it, extents hold ciphertext. The size and the hashes always describe the plaintext.
    encryptor: Option<Encryptor>,
}

/// The size and hashes of a complete body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Digests {
    pub size: u64,
    pub md5: [u8; 16],
    pub checksum: Option<Checksum>,
}

impl Body {
    /// The source of a copy.
    pub fn of_object(
        stream: BoxStream<'static, client::Result<Bytes>>,
        length: u64,
        checksum: Option<Algorithm>,
    ) -> Self {
        Self::new(Box::new(stream), Some(length), checksum)
    }

    pub fn new(source: Box<dyn Source>, length: Option<u64>, checksum: Option<Algorithm>) -> Self {
        let checksum = checksum.map(Hasher::new);
        Self {
            source,
            rest: Bytes::new(),
            length,
            received: 0,
            room: u64::MAX,
            ended: false,
            md5: Md5::new(),
            checksum,
            encryptor: None,
        }
    }

    /// Call before the first extent.
    pub fn encrypt(&mut self, encryptor: Encryptor) {
        self.encryptor = Some(encryptor);
    }

    /// Makes the body fail as soon as it has more bytes than a quota has left.
    pub fn limit(&mut self, room: u64) {
        self.room = room;
    }

    /// The size that the client has announced.
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    /// The bytes that have arrived, before encryption.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// Whether every byte has been returned and the end of the body has been verified.
    pub fn is_at_end(&self) -> bool {
        self.rest.is_empty() && self.ended
    }

    /// The next bytes, at most `limit`, or `None` at the end. An extent is shorter than `limit` at the end of the body,
    /// when `budget` is exhausted, and when the client is slow.
    pub async fn extent(&mut self, limit: usize, budget: &Budget) -> StoreResult<Option<Extent>> {
        let stored = |rest: u64| self.encryptor.as_ref().map_or(rest, |encryptor| encryptor.output_for(rest));
        let remaining = self.length.and_then(|length| usize::try_from(stored(length - self.received)).ok());
        let expected = remaining.map_or(limit, |remaining| limit.min(remaining.saturating_add(self.rest.len())));
        let mut buffer = BytesMut::with_capacity(expected.min(PRIVATE_BYTES));
        self.fill(&mut buffer, limit.min(PRIVATE_BYTES)).await?;
        let share = if buffer.len() < expected && !self.is_at_end() { budget.try_take(expected) } else { None };
        if share.is_some() {
            buffer.reserve(expected - buffer.len());
            within(HOLD_MAX, self.fill(&mut buffer, limit)).await.transpose()?;
        }
        Ok((!buffer.is_empty()).then(|| Extent { bytes: buffer.freeze(), share }))
    }

    /// Appends until `buffer` has `limit` bytes or the body ends. Cancellation-safe.
    async fn fill(&mut self, buffer: &mut BytesMut, limit: usize) -> StoreResult<()> {
        loop {
            buffer.extend_from_slice(&self.rest.split_to(self.rest.len().min(limit - buffer.len())));
            // After the last announced byte, the hashes and signatures are still to be verified.
            let only_end_is_left = self.rest.is_empty() && self.length == Some(self.received);
            if self.is_at_end() || (buffer.len() == limit && !only_end_is_left) {
                return Ok(());
            }
            let chunk = self.source.next_chunk().await?;
            self.ended = chunk.is_none();
            self.rest = chunk.unwrap_or_default();
            self.received += self.rest.len() as u64;
            if self.length.is_some_and(|length| self.received > length || (self.ended && self.received < length)) {
                return Err(StoreError::WrongLength);
            }
            if self.received > self.length.unwrap_or(SINGLE_BYTES_MAX) {
                return Err(StoreError::TooLarge);
            }
            if self.received > self.room {
                return Err(StoreError::OverQuota);
            }
            self.md5.update(&self.rest);
            if let Some(hasher) = &mut self.checksum {
                hasher.update(&self.rest);
            }
            if let Some(encryptor) = &mut self.encryptor {
                self.rest = encryptor.update(&self.rest, self.ended)?;
            }
        }
    }

    /// Call at the end of the body. Fails if the source refuses the digests.
    pub fn finish(self) -> StoreResult<Digests> {
        let checksum = (self.checksum).map(|hasher| Checksum {
            algorithm: hasher.algorithm(),
            scope: Scope::Whole,
            value: hasher.finish(),
        });
        let digests = Digests { size: self.received, md5: self.md5.finalize().into(), checksum };
        self.source.verify(&digests)?;
        Ok(digests)
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    const LIMIT: usize = 4 * PRIVATE_BYTES;

    fn chunks(sizes: &[usize]) -> BoxStream<'static, client::Result<Bytes>> {
        stream::iter(sizes.iter().map(|size| Ok(Bytes::from(vec![7; *size]))).collect::<Vec<_>>()).boxed()
    }

    async fn extent_sizes(body: &mut Body, budget: &Budget) -> StoreResult<Vec<usize>> {
        let mut sizes = Vec::new();
        while let Some(extent) = body.extent(LIMIT, budget).await? {
            sizes.push(extent.bytes.len());
        }
        Ok(sizes)
    }

    #[tokio::test(start_paused = true)]
    async fn extents_are_large_with_a_budget_and_small_without() {
        let sizes = [3, 0, LIMIT, 2];
        let mut digests = Vec::new();
        for length in [None, Some(LIMIT as u64 + 5)] {
            for (budget, expected) in [(LIMIT, vec![LIMIT, 5]), (0, [[PRIVATE_BYTES; 4].as_slice(), &[5]].concat())] {
                let mut body = Body::new(Box::new(chunks(&sizes)), length, Some(Algorithm::Crc32));
                assert_eq!(extent_sizes(&mut body, &Budget::new(budget)).await.unwrap(), expected);
                digests.push(body.finish().unwrap());
            }
        }
        assert_eq!(digests[0].md5, <[u8; 16]>::from(Md5::digest(vec![7; LIMIT + 5])));
        assert!(digests.iter().all(|other| *other == digests[0]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_client_holds_none_of_the_budget() {
        let budget = Budget::new(LIMIT);
        let stalled = chunks(&[PRIVATE_BYTES + 9]).chain(stream::pending()).boxed();
        let mut body = Body::of_object(stalled, LIMIT as u64, None);
        assert_eq!(body.extent(LIMIT, &budget).await.unwrap().unwrap().bytes.len(), PRIVATE_BYTES + 9);
        let mut waiting = std::pin::pin!(body.extent(LIMIT, &budget));
        assert!(within(10 * HOLD_MAX, &mut waiting).await.is_none());
        assert!(budget.try_take(LIMIT).is_some());
    }

    #[tokio::test]
    async fn a_body_of_another_length_is_refused() {
        for size in [3, 5] {
            let refused = extent_sizes(&mut Body::of_object(chunks(&[size]), 4, None), &Budget::new(0)).await;
            assert!(matches!(&refused, Err(StoreError::WrongLength)), "{refused:?}");
        }
    }
}
