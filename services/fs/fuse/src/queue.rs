//! Finds out when the requests that wait in the kernel have reached the mount (decision 0531).

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::SeqCst},
};

use tokio::{sync::watch, task::spawn_blocking, time::timeout};

use crate::{
    device::Device,
    replies::Body,
    wakeups::{POLL_INTERVAL, WAIT_MAX},
};

const RETRIEVE: i32 = 5;
/// With fewer unfinished write-backs, the kernel holds back none for its limit of background requests.
const WRITE_BACKS_MAX: u64 = 64;

#[derive(Debug)]
pub(crate) struct Queue {
    device: Arc<Device>,
    /// The highest numbers of the markers that were put into the queue, and that have left it.
    sent_marker: AtomicU64,
    received_marker: watch::Sender<u64>,
    started_write_backs: AtomicU64,
    finished_write_backs: AtomicU64,
}

/// Counts a write-back as finished when it is dropped.
pub(crate) struct WriteBack<'a>(&'a Queue);

impl Drop for WriteBack<'_> {
    fn drop(&mut self) {
        self.0.finished_write_backs.fetch_add(1, SeqCst);
    }
}

impl Queue {
    pub fn new(device: Arc<Device>) -> Self {
        let (sent_marker, started_write_backs, finished_write_backs) = Default::default();
        Self { device, sent_marker, received_marker: watch::Sender::new(0), started_write_backs, finished_write_backs }
    }

    pub fn start_write_back(&self) -> WriteBack<'_> {
        self.started_write_backs.fetch_add(1, SeqCst);
        WriteBack(self)
    }

    /// Ignores the markers of an earlier process of the mount.
    pub fn note_marker(&self, number: u64) {
        if number <= self.sent_marker.load(SeqCst) {
            self.received_marker.send_modify(|highest| *highest = number.max(*highest));
        }
    }

    /// Resolves when the requests that the kernel has now have started. `node` is any regular file that it has.
    pub async fn await_requests(&self, node: u64) {
        let drain = async {
            loop {
                let finished = self.finished_write_backs.load(SeqCst);
                self.pass_marker(node).await;
                // The marker overtakes the background requests beyond the kernel's limit.
                if self.started_write_backs.load(SeqCst) - finished < WRITE_BACKS_MAX {
                    return;
                }
                platform::pause(POLL_INTERVAL).await;
            }
        };
        if timeout(WAIT_MAX, drain).await.is_err() {
            tracing::warn!(node, "the kernel's queue of requests has not drained");
        }
    }

    /// Acts as [`Self::await_requests`], but not for readahead and write-backs beyond the kernel's limit.
    pub async fn await_foreground_requests(&self, node: u64) {
        if timeout(WAIT_MAX, self.pass_marker(node)).await.is_err() {
            tracing::warn!(node, "the kernel's queued requests have not arrived in time");
        }
    }

    /// The kernel queues its response to a retrieval of no bytes behind its other requests.
    async fn pass_marker(&self, node: u64) {
        let number = self.sent_marker.fetch_add(1, SeqCst) + 1;
        let body = Body::default().u64s(&[number, node, 0]).u32s(&[0, 0]);
        let device = Arc::clone(&self.device);
        if spawn_blocking(move || device.notify(RETRIEVE, body)).await.unwrap_or(false) {
            self.received_marker.subscribe().wait_for(|&highest| highest >= number).await.expect("the sender is kept");
        }
    }
}
