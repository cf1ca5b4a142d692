//! Exponential back-off between retries. It reads no clock, and its jitter depends only on the caller's seed.

use std::time::Duration;

use crate::{Seed, SeededRandom};

/// Pauses that double up to a limit.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    jitter: Option<Seed>,
    retries: u32,
}

impl Backoff {
    /// Pauses from `first` to `longest`, without jitter.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, jitter: None, retries: 0 }
    }

    /// Shortens each pause by up to a quarter, so that callers with different seeds do not retry in step.
    #[must_use]
    pub const fn with_jitter(self, seed: Seed) -> Self {
        Self { jitter: Some(seed), ..self }
    }

    /// The pause after `retries` earlier pauses, for callers that keep the count themselves.
    pub fn pause(&self, retries: u32) -> Duration {
        let full = self.first.saturating_mul(1 << retries.min(30)).min(self.longest);
        let Some(Seed(seed)) = self.jitter else { return full };
        let [share, ..] = SeededRandom::new(Seed(seed ^ u64::from(retries))).draw().to_le_bytes();
        full - full / 1024 * u32::from(share)
    }

    /// Counts a retry, and returns the pause before it.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.pause(self.retries);
        self.retries = self.retries.saturating_add(1);
        pause
    }

    /// Starts again with the first pause.
    pub fn reset(&mut self) {
        self.retries = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));

    #[test]
    fn pauses_double_up_to_the_limit_until_a_reset() {
        let mut backoff = BACKOFF;
        assert_eq!([(); 5].map(|()| backoff.next_pause()), [1, 2, 4, 5, 5].map(Duration::from_secs));
        backoff.reset();
        assert_eq!([backoff.next_pause(), backoff.pause(u32::MAX)], [1, 5].map(Duration::from_secs));
    }

    #[test]
    fn jitter_follows_the_seed_and_never_lengthens_a_pause() {
        let pauses = |seed| (0..1000).map(move |retries| BACKOFF.with_jitter(Seed(seed)).pause(retries));
        assert!(pauses(1).eq(pauses(1)) && pauses(1).ne(pauses(2)));
        for (pause, full) in pauses(1).zip((0..).map(|retries| BACKOFF.pause(retries))) {
            assert!((full * 3 / 4..=full).contains(&pause));
        }
    }
}
