//! A gateway's side of request traces: a bounded queue, and the task that sends it to the followers.
//!
//! A gateway joins a trace within about two seconds, and does no work for traces while none runs.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use client::{
    ErrorKind, NotifyOutcome,
    classes::s3_index::{decode, encode},
};
use s3_store::timers::pause;
use tokio::sync::Notify;

use super::{Acknowledgement, Batch, TraceFilter, TracedRequest};
use crate::{
    access_log::Summary,
    gateway::Gateway,
    request::{Exchange, Notes},
};

/// Requests that wait to be sent. Further ones are dropped.
const QUEUE_REQUESTS_MAX: usize = 8192;
/// Encoded bytes of those requests.
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// Encoded bytes of a batch's requests. A notification may have 64 KiB.
const BATCH_BYTES_MAX: usize = 60 << 10;
const FOLLOWERS_MAX: usize = 32;
/// The pause after a batch that has emptied the queue.
const INTERVAL: Duration = Duration::from_millis(200);
/// A follower that takes longer to acknowledge may miss the batch.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
struct Queue {
    followers: BTreeMap<u64, TraceFilter>,
    /// Each with its encoded size.
    requests: VecDeque<(TracedRequest, usize)>,
    bytes: usize,
    /// Requests that have left the queue, or have found it full.
    earlier: u64,
}

impl Queue {
    fn push(&mut self, request: TracedRequest) {
        if !self.followers.values().any(|filter| filter.selects(&request)) {
            return;
        }
        let bytes = encode(&request).len();
        if self.requests.len() < QUEUE_REQUESTS_MAX && self.bytes + bytes <= QUEUE_BYTES_MAX {
            self.bytes += bytes;
            self.requests.push_back((request, bytes));
        } else {
            self.earlier += 1;
        }
    }

    fn take(&mut self, gateway: &str, client: u64) -> Batch {
        let followers = self.followers.keys().copied().collect();
        let mut batch =
            Batch { gateway: gateway.to_owned(), client, followers, earlier: self.earlier, requests: Vec::new() };
        let mut room = BATCH_BYTES_MAX;
        while let Some((request, bytes)) = self.requests.pop_front_if(|(_, bytes)| *bytes <= room) {
            room -= bytes;
            self.bytes -= bytes;
            self.earlier += 1;
            batch.requests.push(request);
        }
        batch
    }

    /// A follower that has missed a batch keeps its filter until its watch ends.
    fn follow(&mut self, outcome: &NotifyOutcome) {
        if outcome.missed.is_empty() {
            self.followers.clear();
        }
        for answer in &outcome.answers {
            match decode::<Acknowledgement>(&answer.payload) {
                Ok((id, filter)) if self.followers.len() < FOLLOWERS_MAX => _ = self.followers.insert(id, filter),
                Ok(_) => {}
                Err(error) => tracing::debug!(%error, "a follower of the trace sent an invalid filter"),
            }
        }
        if self.followers.is_empty() {
            self.earlier += std::mem::take(&mut self.requests).len() as u64;
            self.bytes = 0;
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Tracer {
    /// Whether the queue has a follower. This is all that a request reads while it has none.
    is_followed: AtomicBool,
    queue: Mutex<Queue>,
    /// The stored id of the newest follower, as it was last read.
    newest: Mutex<Option<Bytes>>,
    announced: Notify,
}

impl Tracer {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_followed(&self) -> bool {
        self.is_followed.load(Ordering::Relaxed)
    }

    /// Takes the value of [`super::FOLLOWER_KEY`].
    pub fn note_follower(&self, stored: Option<Bytes>) {
        let mut newest = self.newest.lock().unwrap_or_else(PoisonError::into_inner);
        if *newest != stored {
            *newest = stored;
            self.announced.notify_one();
        }
    }

    /// `document` is the body of an error reply.
    pub fn record(&self, exchange: &Exchange, notes: &Notes, summary: &Summary<'_>, document: &[u8], received: u64) {
        // Only health probes succeed without a target.
        if notes.target.is_some() || summary.status >= 400 {
            let request = TracedRequest::of(exchange, notes, summary, document, received);
            self.queue().push(request);
        }
    }
}

impl Gateway {
    /// Sends batches whenever the trace has followers. Never returns.
    pub(crate) async fn send_traces(self: Arc<Self>) {
        loop {
            self.tracer.announced.notified().await;
            while self.send_batch().await {
                if self.tracer.queue().requests.is_empty() {
                    pause(INTERVAL).await;
                }
            }
        }
    }

    /// Returns whether the trace may still have a follower.
    async fn send_batch(&self) -> bool {
        let batch = self.tracer.queue().take(&self.settings.name, self.storage.client_id());
        let outcome = match super::object(&self.storage).notify(encode(&batch), NOTIFY_TIMEOUT).await {
            Ok(outcome) => outcome,
            // Without the object there is no follower.
            Err(error) if error.kind == ErrorKind::NotFound => {
                NotifyOutcome { answers: Vec::new(), missed: Vec::new() }
            }
            Err(error) => {
                // The next batch tells the followers how many requests they have missed.
                tracing::warn!(%error, "cannot send a batch of the request trace");
                pause(NOTIFY_TIMEOUT).await;
                return true;
            }
        };
        let mut queue = self.tracer.queue();
        queue.follow(&outcome);
        self.tracer.is_followed.store(!queue.followers.is_empty(), Ordering::Relaxed);
        !outcome.answers.is_empty() || !outcome.missed.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queue_is_bounded_and_counts_what_it_drops() {
        for key_bytes in [1, 1024] {
            let filter = TraceFilter { only_errors: true, ..TraceFilter::default() };
            let mut queue = Queue { followers: [(1, filter)].into(), ..Queue::default() };
            for status in [200, 403].repeat(10_000) {
                queue.push(TracedRequest { status, key: Some("k".repeat(key_bytes)), ..TracedRequest::default() });
            }
            assert!(queue.requests.len() <= QUEUE_REQUESTS_MAX && queue.bytes <= QUEUE_BYTES_MAX);
            let dropped = queue.earlier;
            let mut sent = 0;
            while !queue.requests.is_empty() {
                let batch = queue.take("s3.a", 1);
                assert!(encode(&batch).len() <= types::limits::NOTIFY_PAYLOAD_BYTES_MAX);
                assert_eq!(batch.earlier, dropped + sent);
                sent += batch.requests.len() as u64;
            }
            assert!(dropped > 0);
            assert_eq!((dropped + sent, queue.bytes), (10_000, 0));
        }
    }
}
