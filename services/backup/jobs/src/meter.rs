//! The progress and the rate limit of one run.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep_until};

use crate::Progress;

/// Counts progress, and delays transfers that exceed a rate. Clones share the counts.
#[derive(Debug, Clone)]
pub struct Meter {
    bytes_per_second: Option<u64>,
    counts: Arc<Mutex<Counts>>,
}

#[derive(Debug)]
struct Counts {
    progress: Progress,
    transferred: u64,
    /// When the transfers so far are paid for.
    free_at: Instant,
}

impl Meter {
    /// `None` is no limit.
    pub fn new(bytes_per_second: Option<u64>) -> Self {
        let counts = Counts { progress: Progress::default(), transferred: 0, free_at: Instant::now() };
        Self { bytes_per_second, counts: Arc::new(counts.into()) }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a transfer, and waits until the rate allows it.
    pub async fn transfer(&self, bytes: u64) {
        let free_at = {
            let mut counts = self.counts();
            counts.transferred += bytes;
            let Some(rate) = self.bytes_per_second else { return };
            let cost = Duration::from_micros(bytes.saturating_mul(1_000_000) / rate.max(1));
            // Unused time of up to a second is credited, so that coarse timers do not lower the rate.
            let now = Instant::now();
            counts.free_at = counts.free_at.max(now.checked_sub(Duration::from_secs(1)).unwrap_or(now)) + cost;
            counts.free_at
        };
        sleep_until(free_at).await;
    }

    /// The bytes of all transfers.
    pub fn transferred(&self) -> u64 {
        self.counts().transferred
    }

    /// Adds to the total of the progress.
    pub fn expect(&self, bytes: u64) {
        let total = &mut self.counts().progress.total;
        *total = total.saturating_add(bytes);
    }

    /// Adds to the progress.
    pub fn advance(&self, bytes: u64) {
        let done = &mut self.counts().progress.done;
        *done = done.saturating_add(bytes);
    }

    /// The progress so far.
    pub fn progress(&self) -> Progress {
        self.counts().progress
    }
}
