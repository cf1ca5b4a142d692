//! The interface of background work, and the supervisor that runs it with status, back-off and shutdown.
//!
//! A worker that keeps failing raises the health check `BACKGROUND_TASK_FAILING`, as every [`Repeating`] task does.

use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use platform::{Repeating, random_number};
use serde::Serialize;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, timeout},
};
use types::{Backoff, Error, Result, Seed};

use crate::{CounterBy, MetricRegistry, clock::wall_clock_milliseconds};

/// The pause after a first failure. It doubles with each further failure in a row.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// How long a shutdown waits for running work before it cancels the work.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// Idle pauses end at multiples of this period, so that all workers of a daemon share their wake-ups.
const BEAT: Duration = Duration::from_millis(500);

/// When a worker needs its next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    /// At once.
    Busy,
    /// After this pause, or up to half a second earlier.
    Idle(Duration),
    /// After the shortest back-off. One of many tasks failed, which must not slow down the others.
    TaskFailed(Error),
    /// Never.
    Done,
}

/// A background job that runs in steps.
pub trait Worker: Send {
    /// The name in the status, the log and the metrics.
    fn name(&self) -> &'static str;

    /// Runs one step. A shutdown may cancel the step at any await point, as a crash would.
    fn work(&mut self) -> BoxFuture<'_, Result<Progress>>;

    /// Called once at an orderly shutdown.
    fn finish(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

/// What `workers` on the admin socket shows of one worker.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Status {
    /// `busy`, `idle`, `backoff`, `done` or `stopped`.
    pub state: &'static str,
    /// Failed steps since the start.
    pub errors: u64,
    /// Failed steps since the last success.
    pub consecutive_errors: u32,
    /// Stays after a success.
    pub last_error: Option<String>,
    /// In milliseconds since 1970.
    pub last_error_ms: Option<u64>,
}

impl Status {
    /// Returns the pause before the next step, or `None` if the worker is done.
    fn record(&mut self, outcome: Result<Progress>) -> Option<Duration> {
        let earlier_errors = std::mem::take(&mut self.consecutive_errors);
        let doublings = if outcome.is_err() { earlier_errors } else { 0 };
        let (state, wait) = match outcome {
            Ok(Progress::Busy) => ("busy", Some(Duration::ZERO)),
            Ok(Progress::Idle(wait)) => ("idle", Some(wait)),
            Ok(Progress::Done) => ("done", None),
            Ok(Progress::TaskFailed(error)) | Err(error) => {
                (self.errors, self.consecutive_errors) = (self.errors + 1, earlier_errors.saturating_add(1));
                (self.last_error, self.last_error_ms) = (Some(error.message), Some(wall_clock_milliseconds()));
                let backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX).with_jitter(Seed(random_number().unwrap_or(0)));
                ("backoff", Some(backoff.pause(doublings)))
            }
        };
        self.state = state;
        wait
    }
}

/// The status of each worker of a daemon. Clones share it.
#[derive(Debug, Clone)]
pub struct Statuses {
    by_name: Arc<Mutex<BTreeMap<&'static str, Status>>>,
    errors: CounterBy,
}

impl Statuses {
    /// Registers the metric `worker_errors`.
    pub fn new(registry: &MetricRegistry) -> Self {
        let errors = registry.counter_by("worker_errors", "", "worker", "Failed steps of background workers.");
        Self { by_name: Arc::default(), errors }
    }

    /// By the workers' names.
    pub fn list(&self) -> BTreeMap<&'static str, Status> {
        self.by_name.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn update<T>(&self, name: &'static str, change: impl FnOnce(&mut Status) -> T) -> T {
        change(self.by_name.lock().unwrap_or_else(PoisonError::into_inner).entry(name).or_default())
    }
}

/// Runs workers. Dropping the supervisor cancels them.
#[derive(Debug)]
pub struct Supervisor {
    tasks: JoinSet<()>,
    running: watch::Sender<()>,
}

impl Supervisor {
    /// Spawns one task for each worker.
    pub fn start(workers: Vec<Box<dyn Worker>>, statuses: &Statuses) -> Self {
        let (running, stop) = watch::channel(());
        let started = Instant::now();
        let tasks = workers.into_iter().map(|worker| supervise(worker, statuses.clone(), stop.clone(), started));
        Self { tasks: tasks.collect(), running }
    }

    /// Lets each worker end its step and finish.
    pub async fn shutdown(self) {
        drop(self.running);
        self.tasks.join_all().await;
    }
}

/// Shortens a pause so that it ends at the last beat within it, if there is one.
fn to_beat(pause: Duration, started: Instant) -> Duration {
    let excess = Duration::from_nanos_u128((started.elapsed() + pause).as_nanos() % BEAT.as_nanos());
    if excess < pause { pause - excess } else { pause }
}

async fn supervise(mut worker: Box<dyn Worker>, statuses: Statuses, mut stop: watch::Receiver<()>, started: Instant) {
    let name = worker.name();
    let mut repeating = Repeating::new(format!("run the background worker `{name}`"), BACKOFF_MIN);
    loop {
        statuses.update(name, |status| status.state = "busy");
        let mut step = AssertUnwindSafe(worker.work()).catch_unwind();
        let outcome = tokio::select! {
            outcome = &mut step => Some(outcome),
            _ = stop.changed() => timeout(SHUTDOWN_GRACE, &mut step).await.ok(),
        };
        let Some(outcome) = outcome else { break };
        let outcome = outcome.unwrap_or_else(|_| Err(Error::internal("the worker panicked")));
        let verdict = match &outcome {
            Ok(Progress::TaskFailed(error)) | Err(error) => Err(error),
            Ok(_) => Ok(()),
        };
        if repeating.finish(verdict).is_none() {
            statuses.errors.with(name).increment();
        }
        let outcome = outcome.map(|progress| match progress {
            Progress::Idle(pause) => Progress::Idle(to_beat(pause, started)),
            other => other,
        });
        let Some(wait) = statuses.update(name, |status| status.record(outcome)) else { return };
        repeating.reschedule(wait);
        tokio::select! {
            biased;
            _ = stop.changed() => break,
            () = repeating.tick() => {}
        }
    }
    worker.finish().await;
    statuses.update(name, |status| status.state = "stopped");
}

#[cfg(test)]
mod tests {
    use platform::pause;

    use super::*;

    /// Fails three times, succeeds once, and then hangs.
    struct Flaky(u32);

    impl Worker for Flaky {
        fn name(&self) -> &'static str {
            "flaky"
        }

        fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
            self.0 += 1;
            Box::pin(async move {
                match self.0 {
                    1..=3 => Err(Error::retry(format!("failure {}", self.0))),
                    4 => Ok(Progress::Idle(Duration::from_secs(60))),
                    _ => std::future::pending().await,
                }
            })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_backs_off_keeps_its_last_error_and_cannot_block_a_shutdown() {
        let statuses = Statuses::new(&MetricRegistry::new("test"));
        let supervisor = Supervisor::start(vec![Box::new(Flaky(0))], &statuses);
        for (seconds, expected) in [(2, ("backoff", 2)), (3, ("backoff", 3)), (3, ("idle", 0)), (60, ("busy", 0))] {
            pause(Duration::from_secs(seconds)).await;
            let status = &statuses.list()["flaky"];
            assert_eq!((status.state, status.consecutive_errors), expected);
        }
        supervisor.shutdown().await;
        let status = &statuses.list()["flaky"];
        assert_eq!((status.state, status.errors, status.last_error.as_deref()), ("stopped", 3, Some("failure 3")));
    }

    /// Records when its steps begin. Each takes the first duration, and requests a pause of the second.
    struct Periodic(Duration, Duration, Arc<Mutex<Vec<Instant>>>);

    impl Worker for Periodic {
        fn name(&self) -> &'static str {
            "periodic"
        }

        fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
            self.2.lock().unwrap().push(Instant::now());
            Box::pin(pause(self.0).map(|()| Ok(Progress::Idle(self.1))))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn idle_workers_wake_together_and_never_late() {
        let steps = Arc::<Mutex<Vec<Instant>>>::default();
        let workers = [(3, 500), (7, 1000), (11, 1000), (130, 2000)].map(|(step, idle)| {
            Box::new(Periodic(Duration::from_millis(step), Duration::from_millis(idle), Arc::clone(&steps))) as _
        });
        let supervisor = Supervisor::start(workers.into(), &Statuses::new(&MetricRegistry::new("test")));
        pause(Duration::from_millis(9900)).await;
        supervisor.shutdown().await;
        let mut steps = steps.lock().unwrap();
        assert_eq!(steps.len(), 20 + 10 + 10 + 5);
        steps.dedup();
        assert_eq!(steps.len(), 20);
    }

    #[test]
    fn failed_tasks_do_not_slow_down_their_queue() {
        let mut status = Status::default();
        for _ in 0..10 {
            assert!(status.record(Ok(Progress::TaskFailed(Error::retry("planted")))).unwrap() < 2 * BACKOFF_MIN);
        }
        assert_eq!(status.errors, 10);
    }
}
