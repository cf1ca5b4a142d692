//! Pauses and repeating tasks. Both follow tokio's clock, so they take no real time in a simulation.

use std::{fmt::Display, time::Duration};

use tokio::time::{Interval, MissedTickBehavior, Sleep};

/// Completes `duration` after this call. For back-off and polling, where no event announces a change.
#[expect(clippy::disallowed_methods, reason = "this is the one place that sleeps")]
pub fn pause(duration: Duration) -> Sleep {
    tokio::time::sleep(duration)
}

/// Paces a task that repeats, and logs an error only when it differs from the previous one.
#[derive(Debug)]
#[non_exhaustive]
pub struct Repeating {
    action: String,
    interval: Interval,
    last_error: Option<String>,
}

impl Repeating {
    /// `action` follows "cannot" in the log. The first step is due at once. Panics if `period` is zero.
    pub fn new(action: impl Into<String>, period: Duration) -> Self {
        let mut interval = tokio::time::interval(period);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { action: action.into(), interval, last_error: None }
    }

    /// Waits until the next step is due. Dropping the future loses no step.
    pub async fn tick(&mut self) {
        self.interval.tick().await;
    }

    /// Makes the next step due after `wait`, instead of at the end of the period.
    pub fn reschedule(&mut self, wait: Duration) {
        self.interval.reset_after(wait);
    }

    /// Records the outcome of a step, and returns its value.
    pub fn finish<T, E: Display>(&mut self, outcome: Result<T, E>) -> Option<T> {
        let error = outcome.as_ref().err().map(|error| format!("{error:#}"));
        if let Some(error) = error.as_ref().filter(|_| error != self.last_error) {
            tracing::warn!("cannot {}: {error}; retrying", self.action);
        }
        self.last_error = error;
        outcome.ok()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rescheduling_moves_only_the_next_step() {
        let start = Instant::now();
        let mut repeating = Repeating::new("count", Duration::from_secs(10));
        repeating.tick().await;
        repeating.reschedule(Duration::from_secs(3));
        for expected in [3, 13] {
            repeating.tick().await;
            assert_eq!(start.elapsed().as_secs(), expected);
        }
    }
}
