//! The data of an upload or copy: cut into extents, counted, and hashed as it passes.

use std::sync::Arc;

use buffers::AlignedBuffer;
use bytes::{BufMut, Bytes, BytesMut};
use futures::{StreamExt, future::BoxFuture, stream::BoxStream};

use crate::{
    StoreError, StoreResult,
    checksum::{Algorithm, Checksum, Hasher, Scope},
    encryption::{Encryptor, stored_size},
    hashing::{Lanes, Md5Stream},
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
    md5: Md5Stream,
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
            md5: Md5Stream::new(),
            checksum,
            encryptor: None,
        }
    }

    /// Call before the first extent.
    pub fn encrypt(&mut self, encryptor: Encryptor) {
        self.encryptor = Some(encryptor);
    }

    /// Lets the MD5 of large extents be computed in the background. [`Self::catch_up`] must then precede the end.
    pub(crate) fn use_lanes(&mut self, lanes: &Arc<Lanes>) {
        self.md5.use_lanes(lanes);
    }

    /// Waits until every extent is hashed.
    pub(crate) async fn catch_up(&mut self) -> StoreResult<()> {
        Ok(self.md5.catch_up().await?)
    }

    /// Asserts that the body has ended, and that its extents had `stored` bytes in all.
    pub(crate) fn assert_complete(&self, stored: u64) {
        let expected = if self.encryptor.is_some() { stored_size(self.received) } else { self.received };
        assert!(self.is_at_end() && stored == expected, "a blob has every byte of its body");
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
    /// when `budget` is exhausted, and when the client stalls or is slow beside many others.
    pub async fn extent(&mut self, limit: usize, budget: &Budget) -> StoreResult<Option<Extent>> {
        let stored = |rest: u64| self.encryptor.as_ref().map_or(rest, |encryptor| encryptor.output_for(rest));
        let remaining = self.length.and_then(|length| usize::try_from(stored(length - self.received)).ok());
        let expected = remaining.map_or(limit, |remaining| limit.min(remaining.saturating_add(self.rest.len())));
        let mut private = BytesMut::with_capacity(expected.min(PRIVATE_BYTES)).limit(limit.min(PRIVATE_BYTES));
        self.fill(&mut private).await?;
        let mut bytes = private.into_inner().freeze();
        if bytes.is_empty() {
            return Ok(None);
        }
        let share = if bytes.len() < expected && !self.is_at_end() { budget.try_take(expected) } else { None };
        if share.is_some() {
            let mut buffer = AlignedBuffer::recycled(expected);
            let mut unfilled = &mut buffer[..expected];
            unfilled.put_slice(&bytes);
            loop {
                let before = self.received;
                let is_filled = within(HOLD_MAX, self.fill(&mut unfilled)).await.transpose()?.is_some();
                if is_filled || self.received == before || !budget.is_within(1) {
                    break;
                }
            }
            // The rest of a recycled buffer has the data of other requests.
            let filled = expected - unfilled.len();
            bytes = buffer.freeze().slice(..filled);
        }
        let extent = Extent { bytes, share: share.map(Arc::new) };
        if self.encryptor.is_none() {
            self.md5.absorb(&extent).await?;
        }
        Ok(Some(extent))
    }

    /// Appends until `buffer` is full or the body ends. Cancellation-safe.
    async fn fill<B: BufMut + Send>(&mut self, buffer: &mut B) -> StoreResult<()> {
        loop {
            let taken = self.rest.len().min(buffer.remaining_mut());
            buffer.put_slice(&self.rest.split_to(taken));
            // After the last announced byte, the hashes and signatures are still to be verified.
            let only_end_is_left = self.rest.is_empty() && self.length == Some(self.received);
            if self.is_at_end() || (!buffer.has_remaining_mut() && !only_end_is_left) {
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
            if let Some(hasher) = &mut self.checksum {
                hasher.update(&self.rest);
            }
            if let Some(encryptor) = &mut self.encryptor {
                self.md5.update(&self.rest);
                self.rest = encryptor.update(&self.rest, self.ended)?;
            }
        }
    }

    /// Call at the end of the body. Fails if the source refuses the digests.
    pub fn finish(self) -> StoreResult<Digests> {
        assert!(self.is_at_end(), "only a body that has ended has digests");
        let checksum = (self.checksum).map(|hasher| Checksum {
            algorithm: hasher.algorithm(),
            scope: Scope::Whole,
            value: hasher.finish(),
        });
        let digests = Digests { size: self.received, md5: self.md5.finish(), checksum };
        self.source.verify(&digests)?;
        Ok(digests)
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use md5::{Digest, Md5};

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
    async fn a_slow_client_keeps_its_buffer_only_while_it_sends_and_the_budget_has_room() {
        let (slow, stalling) = (HOLD_MAX * 3 / 4, HOLD_MAX * 2);
        for (budget, gap, extents) in [(4 * LIMIT, slow, 2), (3 * LIMIT, slow, 4), (4 * LIMIT, stalling, 8)] {
            let source = chunks(&[PRIVATE_BYTES; 8]).then(move |chunk| async move {
                crate::timers::pause(gap).await;
                chunk
            });
            let mut body = Body::of_object(source.boxed(), 2 * LIMIT as u64, None);
            assert_eq!(extent_sizes(&mut body, &Budget::new(budget)).await.unwrap().len(), extents, "{budget} {gap:?}");
        }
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

    #[tokio::test(start_paused = true)]
    async fn a_buffer_is_reused_and_shows_none_of_its_earlier_bytes() {
        // No other test uses buffers of this size.
        const SIZE: usize = 11 * PRIVATE_BYTES;
        let mut earlier = AlignedBuffer::recycled(SIZE);
        earlier.fill(9);
        let address = earlier.as_ptr().addr();
        drop(earlier);
        for sent in [SIZE, PRIVATE_BYTES + 9, SIZE] {
            let mut body = Body::new(Box::new(chunks(&[sent]).chain(stream::pending()).boxed()), None, None);
            let bytes = body.extent(SIZE, &Budget::new(SIZE)).await.unwrap().unwrap().bytes;
            assert!(bytes == vec![7; sent]);
            assert_eq!(bytes.as_ptr().addr(), address);
        }
    }

    #[tokio::test]
    async fn an_encrypted_body_has_the_md5_of_its_plaintext() {
        let size = LIMIT + 3 * PRIVATE_BYTES;
        let mut body = Body::of_object(chunks(&[5, size - 5]), size as u64, None);
        let key = crate::encryption::ObjectKey(crate::encryption::Secret([7; 32]));
        body.encrypt(key.encryptor(0).unwrap().1);
        let sizes = extent_sizes(&mut body, &Budget::new(LIMIT)).await.unwrap();
        body.assert_complete(sizes.iter().sum::<usize>() as u64);
        assert_eq!(body.finish().unwrap().md5, <[u8; 16]>::from(Md5::digest(vec![7; size])));
    }

    #[tokio::test]
    async fn a_body_of_another_length_is_refused() {
        for size in [3, 5] {
            let refused = extent_sizes(&mut Body::of_object(chunks(&[size]), 4, None), &Budget::new(0)).await;
            assert!(matches!(&refused, Err(StoreError::WrongLength)), "{refused:?}");
        }
    }
}
