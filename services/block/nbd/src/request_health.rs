//! Tells the monitors when the requests of an export fail or are overdue, for the health check `NBD_REQUESTS_FAILING`.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use block::{Image, ImageSpec};
use client::{Cluster, Error, ErrorCode, ErrorKind};

const INTERVAL: Duration = Duration::from_secs(2);
/// For so many intervals a failure is reported, and a request may wait. Linux times a request out after these 30 s.
const WINDOW_INTERVALS: usize = 15;

/// Counts as a running request until it is dropped. The requests of one interval share one allocation.
pub(crate) type Running = Arc<()>;

#[derive(Debug, Default)]
struct Intervals {
    running: Running,
    failed: usize,
    /// The requests and the failures of the earlier intervals within the window.
    recent: VecDeque<(Weak<()>, usize)>,
    overdue: Vec<Weak<()>>,
}

impl Intervals {
    /// Begins the next interval, and returns the problem to report.
    fn advance(&mut self) -> Option<String> {
        self.recent.push_back((Arc::downgrade(&std::mem::take(&mut self.running)), std::mem::take(&mut self.failed)));
        if self.recent.len() > WINDOW_INTERVALS {
            self.overdue.extend(self.recent.pop_front().map(|(running, _)| running));
        }
        self.overdue.retain(|running| running.strong_count() > 0);
        let failed: usize = self.recent.iter().map(|(_, failed)| failed).sum();
        let overdue: usize = self.overdue.iter().map(Weak::strong_count).sum();
        (failed + overdue > 0).then(|| format!("{failed} requests failed in the last 30 s, and {overdue} are overdue"))
    }
}

#[derive(Debug, Default)]
pub(crate) struct RequestHealth(Mutex<Intervals>);

impl RequestHealth {
    /// Starts a task that sends nothing while requests succeed. It ends once the result is dropped and has no problem.
    pub fn start(image: &Image) -> Arc<Self> {
        let health = Arc::<Self>::default();
        tokio::spawn(Arc::clone(&health).report(image.cluster().clone(), image.spec().clone()));
        health
    }

    fn intervals(&self) -> MutexGuard<'_, Intervals> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn begin(&self) -> Running {
        Arc::clone(&self.intervals().running)
    }

    /// A client's own errors, a fenced client and a removed image do not count. A full cluster has its own checks.
    pub fn note_error(&self, error: &Error) {
        use ErrorKind::{Closed, Denied, Full, Invalid, NotFound};
        let is_expected = matches!(error.kind, Closed | Denied | Full | Invalid | NotFound)
            || matches!(error.code(), Some(ErrorCode::Blocklisted | ErrorCode::ReadOnly));
        self.intervals().failed += usize::from(!is_expected);
    }

    async fn report(self: Arc<Self>, cluster: Cluster, image: ImageSpec) {
        let mut has_problem = false;
        loop {
            platform::pause(INTERVAL).await;
            let is_closed = Arc::strong_count(&self) == 1;
            let problem = self.intervals().advance();
            if std::mem::replace(&mut has_problem, problem.is_some()) || has_problem {
                let (subject, detail) = (image.to_string(), problem.unwrap_or_default());
                // Monitors before release 6 refuse the report.
                if let Err(error) = cluster.report_condition("NBD_REQUESTS_FAILING", &subject, &detail).await {
                    tracing::debug!(%image, %error, "cannot report failing requests");
                }
            }
            if is_closed && !has_problem {
                return;
            }
        }
    }
}

#[cfg(test)]
#[test]
fn only_io_errors_and_overdue_requests_are_reported() {
    let health = RequestHealth::default();
    let reports = |intervals| (0..intervals).filter_map(|_| health.intervals().advance()).count();
    for error in [Error::invalid("range"), Error::denied("key"), Error::full("quota")] {
        health.note_error(&error);
    }
    let running = health.begin();
    assert_eq!([reports(WINDOW_INTERVALS), reports(100)], [0, 100]);
    drop(running);
    assert_eq!(reports(1), 0);
    health.note_error(&Error::damaged("checksum"));
    assert_eq!(reports(100), WINDOW_INTERVALS);
}
