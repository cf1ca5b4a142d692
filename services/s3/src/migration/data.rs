//! Reads the bytes of one version from the source, and verifies them.
//!
//! A broken download continues at its last byte. If the version fails all the same, the next pass copies it from its
//! start.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use client::{Error, ErrorKind, Result};
use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use md5::{Digest, Md5};
use s3_store::timers::pause;
use types::Backoff;

use super::{MigrationThrottle, listing::Listed};
use crate::import::source::{Remote, SOURCE_CHANGED};

/// Failures in a row after which a download ends: about six seconds of pauses.
const FAILURES_MAX: u32 = 5;
/// A download that has this many bytes to lose pauses for about five minutes, which outlasts a restart of the source.
const PATIENT_BYTES: u64 = 16 << 20;
const PATIENT_FAILURES_MAX: u32 = 16;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));

/// The pause before the next attempt of a download that has reached `offset`. `None` ends the download.
fn pause_after(error: &Error, failures: u32, offset: u64) -> Option<Duration> {
    let is_patient = offset >= PATIENT_BYTES && error.message != SOURCE_CHANGED;
    let failures_max = if is_patient { PATIENT_FAILURES_MAX } else { FAILURES_MAX };
    (error.kind == ErrorKind::Retry && failures < failures_max).then(|| BACKOFF.pause(failures))
}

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
                Ok(bytes) => return Ok(Some((bytes, self))),
                Err(error) => pause(pause_after(&error, failures, self.offset).ok_or(error)?).await,
            }
            failures += 1;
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

    #[test]
    fn only_a_download_that_has_much_to_lose_and_can_continue_waits_for_minutes() {
        for (error, offset, seconds) in [
            (Error::retry("refused"), PATIENT_BYTES - 1, 6),
            (Error::retry("refused"), PATIENT_BYTES, 291),
            (Error::retry(SOURCE_CHANGED), PATIENT_BYTES, 6),
            (Error::not_found("deleted"), PATIENT_BYTES, 0),
        ] {
            let pauses = (0..100).map_while(|failures| pause_after(&error, failures, offset));
            assert_eq!(pauses.sum::<Duration>().as_secs(), seconds, "{error} at {offset}");
        }
    }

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
