//! Pauses and repeating tasks. Both follow tokio's clock, so they take no real time in a simulation.

use std::{
    fmt::Display,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep};
use types::Time;

/// Completes `duration` after this call. For back-off and polling, where no event announces a change.
#[expect(clippy::disallowed_methods, reason = "this is the one place that sleeps")]
pub fn pause(duration: Duration) -> Sleep {
    tokio::time::sleep(duration)
}

/// Ticks at once, and then whenever the host's boot clock, which shows `now`, reaches a multiple of `period`.
///
/// Periodic tasks that use it share one wake-up, also with those that use [`Time::next_beat`]. Missed ticks are skipped.
/// Panics if `period` is zero.
pub fn aligned_interval(now: Time, period: Duration) -> Interval {
    let since_tick = Duration::from_nanos_u128(u128::from(now.as_nanoseconds()) % period.as_nanos());
    let mut interval = tokio::time::interval_at(Instant::now() - since_tick, period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    interval
}

/// A task keeps failing once its failures in a row span this time. An election or a restart takes less.
const FAILING_AFTER: Duration = Duration::from_mins(5);

/// The failures in a row of each task of this process. Like the log, the list belongs to the process.
static FAILURES: Mutex<Vec<Weak<Failures>>> = Mutex::new(Vec::new());

#[derive(Debug)]
struct Failures {
    action: String,
    first: Instant,
    last: Instant,
    error: String,
}

/// The action and the last error of each [`Repeating`] task of this process that keeps failing.
#[doc(hidden)]
pub fn failing_tasks() -> Vec<(String, String)> {
    let all = FAILURES.lock().unwrap_or_else(PoisonError::into_inner);
    let lasting = all.iter().filter_map(Weak::upgrade).filter(|task| task.last - task.first >= FAILING_AFTER);
    lasting.map(|task| (task.action.clone(), task.error.clone())).collect()
}

/// Paces a task that repeats, and logs an error only when it differs from the previous one. A daemon reports a task that
/// keeps failing to the monitors, which raise the health check `BACKGROUND_TASK_FAILING`.
#[derive(Debug)]
#[non_exhaustive]
pub struct Repeating {
    action: String,
    interval: Interval,
    failures: Option<Arc<Failures>>,
}

impl Repeating {
    /// `action` follows "cannot" in the log. The first step is due at once. Panics if `period` is zero.
    pub fn new(action: impl Into<String>, period: Duration) -> Self {
        let mut interval = tokio::time::interval(period);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { action: action.into(), interval, failures: None }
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
        let earlier = self.failures.take();
        if let Err(error) = &outcome {
            let (error, last) = (format!("{error:#}"), Instant::now());
            if earlier.as_ref().is_none_or(|earlier| earlier.error != error) {
                tracing::warn!("cannot {}: {error}; retrying", self.action);
            }
            let first = earlier.map_or(last, |earlier| earlier.first);
            let failures = self.failures.insert(Arc::new(Failures { action: self.action.clone(), first, last, error }));
            let mut all = FAILURES.lock().unwrap_or_else(PoisonError::into_inner);
            all.retain(|task| task.strong_count() > 0);
            all.push(Arc::downgrade(failures));
        }
        outcome.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_aligned_interval_stays_on_the_multiples_of_its_period_after_a_delay() {
        let start = Instant::now();
        let mut interval = aligned_interval(Time::ZERO + Duration::from_secs(27), Duration::from_secs(10));
        for (delay, expected) in [(0, 0), (0, 3), (25, 28), (0, 33), (0, 43)] {
            pause(Duration::from_secs(delay)).await;
            interval.tick().await;
            assert_eq!(start.elapsed().as_secs(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_counts_as_failing_after_five_minutes_and_until_it_succeeds_or_ends() {
        let errors = || Vec::from_iter(failing_tasks().into_iter().filter(|task| task.0 == "fail").map(|task| task.1));
        let mut repeating = Repeating::new("fail", Duration::from_mins(1));
        for minute in 0..14 {
            repeating.tick().await;
            repeating.finish(if minute == 7 { Ok(()) } else { Err(minute) });
            assert_eq!(errors(), Vec::from_iter([5, 6, 13].contains(&minute).then(|| minute.to_string())));
        }
        drop(repeating);
        assert!(errors().is_empty());
    }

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
