//! Reads the bytes of one version from the source, and verifies them.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use client::{Error, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use md5::{Digest, Md5};
use s3_store::timers::pause;

use super::{MigrationThrottle, listing::Listed};
use crate::import::source::Remote;

/// Failures in a row after which a download ends.
const FAILURES_MAX: u32 = 5;

pub(super) type ByteStream = BoxStream<'static, Result<Bytes>>;

struct Download {
    remote: Arc<Remote>,
    key: String,
    id: Option<String>,
    listed: Listed,
    offset: u64,
    body: Option<ByteStream>,
    throttle: Option<MigrationThrottle>,
}

impl Download {
    async fn attempt(&mut self) -> Result<Bytes> {
        let mut body = match self.body.take() {
            Some(body) => body,
            None => {
                let range = (self.offset > 0).then(|| (self.offset, self.listed.size - self.offset));
                self.remote.read(&self.key, self.id.as_deref(), &self.listed.etag, range).await?
            }
        };
        let bytes = body.try_next().await?.ok_or_else(|| Error::retry("the source ended the object early"))?;
        self.offset += bytes.len() as u64;
        self.body = Some(body);
        if let Some(MigrationThrottle(wait)) = &self.throttle {
            wait(bytes.len() as u64).await;
        }
        Ok(bytes)
    }

    async fn next(mut self) -> Result<Option<(Bytes, Self)>> {
        let mut failures = 0;
        while self.offset < self.listed.size {
            match self.attempt().await {
                Err(error) if error.kind == ErrorKind::Retry && failures < FAILURES_MAX => {
                    pause(crate::import::BACKOFF.pause(failures)).await;
                    failures += 1;
                }
                bytes => return Ok(Some((bytes?, self))),
            }
        }
        Ok(None)
    }
}

/// The version's bytes. After a broken connection, the download continues where it stopped.
pub(super) fn download(
    remote: &Arc<Remote>,
    key: &str,
    id: Option<&str>,
    listed: &Listed,
    throttle: Option<MigrationThrottle>,
) -> ByteStream {
    let (remote, key, id, listed) = (Arc::clone(remote), key.to_owned(), id.map(str::to_owned), listed.clone());
    futures::stream::try_unfold(Download { remote, key, id, listed, offset: 0, body: None, throttle }, Download::next)
        .boxed()
}

pub(super) async fn md5_of(mut bytes: ByteStream) -> Result<String> {
    let mut md5 = Md5::new();
    while let Some(chunk) = bytes.try_next().await? {
        md5.update(&chunk);
    }
    Ok(hex::encode(md5.finalize()))
}

/// Computes the ETag of a multipart object from its bytes.
pub(super) struct PartSums {
    /// Of the parts that are not complete, the last one first.
    sizes: Vec<u64>,
    count: usize,
    part: Md5,
    sums: Md5,
}

impl PartSums {
    pub fn new(sizes: &[u64]) -> Self {
        Self { sizes: sizes.iter().rev().copied().collect(), count: sizes.len(), part: Md5::new(), sums: Md5::new() }
    }

    /// The result for an object of one part with this MD5 sum.
    pub fn of_single(md5: [u8; 16]) -> String {
        format!("{}-1", hex::encode(Md5::digest(md5)))
    }

    fn update(&mut self, mut bytes: &[u8]) {
        while let Some(rest) = self.sizes.last_mut() {
            let (now, later) = bytes.split_at(usize::try_from(*rest).unwrap_or(usize::MAX).min(bytes.len()));
            self.part.update(now);
            *rest -= now.len() as u64;
            if *rest > 0 {
                return;
            }
            self.sums.update(self.part.finalize_reset());
            self.sizes.pop();
            bytes = later;
        }
    }

    /// Returns the same bytes, and a function that gives their ETag once they have been read.
    pub fn observe(self, bytes: ByteStream) -> (ByteStream, impl Fn() -> String + Send + use<>) {
        let state = Arc::new(Mutex::new(self));
        let shared = Arc::clone(&state);
        let bytes = bytes.inspect_ok(move |chunk| shared.lock().unwrap_or_else(PoisonError::into_inner).update(chunk));
        (bytes.boxed(), move || {
            let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
            state.update(&[]);
            format!("{}-{}", hex::encode(state.sums.clone().finalize()), state.count)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn part_sums_do_not_depend_on_the_chunks() {
        let sums = [&b"abc"[..], b"de", b""].map(|part| Md5::digest(part).to_vec()).concat();
        for chunks in [&["abcde"][..], &["a", "", "bcd", "e"], &["abc", "de"]] {
            let bytes = futures::stream::iter(chunks.iter().map(|chunk| Ok(Bytes::from(*chunk))).collect::<Vec<_>>());
            let (bytes, etag) = PartSums::new(&[3, 2, 0]).observe(bytes.boxed());
            assert_eq!(md5_of(bytes).await.unwrap(), hex::encode(Md5::digest("abcde")));
            assert_eq!(etag(), format!("{}-3", hex::encode(Md5::digest(&sums))));
        }
    }
}
