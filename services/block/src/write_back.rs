//! The shell of the write cache: sends its batches, and lets requests wait for them.
//!
//! A cached write keeps its [`Writer`]. So snapshots, resizes, lock handovers and closing wait for it as for any write.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use client::Result;
use futures::future::join_all;

use crate::{
    cache::{Batch, Position},
    session::Session,
    writer::{Content, Writer},
};

impl Writer {
    /// Queues a write. Waits until it is durable only if the cache is full, or has been turned off meanwhile.
    pub async fn write_cached(self, range: Range<u64>, data: Bytes) -> Result<()> {
        let (writer, mut batches, mut is_acknowledged) = (Arc::new(self), Vec::new(), false);
        let session = writer.session();
        // A new write ends no wait.
        session.cache.send_if_modified(|cache| {
            batches = cache.write(range.start, &data, &writer);
            is_acknowledged = cache.may_acknowledge(writer.state.cache_bytes_max);
            false
        });
        for batch in batches {
            session.runtime.spawn(write_back(batch));
        }
        if is_acknowledged { Ok(()) } else { session.drain_cache(range).await }
    }
}

/// Sends the batches of one object until it has none.
async fn write_back(first: Batch<Arc<Writer>>) {
    let mut next = Some(first);
    while let Some(batch) = next.take() {
        let (writer, session) = (&batch.guard, batch.guard.session());
        let mut writes = Vec::new();
        for extent in batch.extents() {
            writes.push(writer.write(extent.range(), Content::Data(extent.data)));
        }
        let outcome = join_all(writes).await.into_iter().collect::<Result<()>>();
        let outcome = outcome.map_err(|error| error.context("a cached write failed"));
        if let Err(error) = &outcome {
            // Unlike Ceph: a repeated flush must not succeed, and a read must not return the older data.
            session.abandon(error);
        }
        let mut ended = Vec::new();
        session.cache.send_modify(|cache| (ended, next) = cache.complete(batch.object, outcome));
        // Releasing a permit takes other locks than the cache's.
        drop(ended);
    }
}

impl Session {
    /// Waits for the writes to `range` that are in the cache now. Fails if any cached write has ever failed.
    pub async fn drain_cache(&self, range: Range<u64>) -> Result<()> {
        let position = {
            let cache = self.cache.borrow();
            if let Some(outcome) = cache.outcome(cache.position(), &range) {
                return outcome;
            }
            cache.position()
        };
        Box::pin(self.drain_cache_to(position, range)).await
    }

    async fn drain_cache_to(&self, position: Position, range: Range<u64>) -> Result<()> {
        let mut cache = self.cache.subscribe();
        loop {
            if let Some(outcome) = cache.borrow_and_update().outcome(position, &range) {
                return outcome;
            }
            cache.changed().await.expect("the session owns the sender");
        }
    }
}
