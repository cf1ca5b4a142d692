//! Tells the monitors when requests fail or are overdue, for the health check `S3_REQUESTS_FAILING`.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use client::Result;
use futures::future::BoxFuture;
use s3_workers::{Progress, Worker};
use telemetry::clock::boot_clock_now;
use types::{Release, Time};

use crate::gateway::Gateway;

const INTERVAL: Duration = Duration::from_secs(2);
/// In an outage, a single client gets an error every 12 to 24 s.
const WINDOW: Duration = Duration::from_secs(30);
/// SDKs repeat a request twice, which hides fewer failures from the application.
const FAILURES_MIN: u64 = 3;

/// Whether an S3 error code blames the service. A full cluster has health checks of its own.
pub(crate) fn is_failure(code: &str) -> bool {
    matches!(code, "InternalError" | "ServiceUnavailable")
}

#[derive(Debug, Default)]
struct Failures {
    total: u64,
    /// The increases of `total` within [`WINDOW`].
    recent: VecDeque<(Time, u64)>,
}

impl Failures {
    /// Returns the problem to report. `total` counts all failures since the gateway started.
    fn assess(&mut self, now: Time, total: u64, overdue: usize) -> Option<String> {
        self.recent.push_back((now, total - std::mem::replace(&mut self.total, total)));
        self.recent.retain(|(at, _)| now.since(*at) < WINDOW);
        let failed: u64 = self.recent.iter().map(|(_, count)| count).sum();
        (failed >= FAILURES_MIN || overdue > 0)
            .then(|| format!("{failed} requests failed in the last {} s, and {overdue} are overdue", WINDOW.as_secs()))
    }
}

/// Sends nothing while requests succeed.
pub(crate) struct HealthReporter {
    gateway: Arc<Gateway>,
    failures: Failures,
    has_reported: bool,
}

impl HealthReporter {
    pub fn new(gateway: Arc<Gateway>) -> Self {
        Self { gateway, failures: Failures::default(), has_reported: false }
    }

    async fn report(&mut self, now: Time) -> Result<()> {
        let Gateway { storage, metrics, settings, .. } = &*self.gateway;
        metrics.admission_waiting.set(u32::try_from(storage.admission.waiting()).unwrap_or(u32::MAX).into());
        let total = metrics.failures.value() + storage.admission.timed_out();
        let problem = self.failures.assess(now, total, storage.admission.overdue());
        if (problem.is_some() || self.has_reported) && storage.cluster.map().daemons_support(Release::SIXTH) {
            self.has_reported = problem.is_some();
            storage
                .cluster
                .report_condition("S3_REQUESTS_FAILING", &settings.name, &problem.unwrap_or_default())
                .await?;
        }
        Ok(())
    }
}

impl Worker for HealthReporter {
    fn name(&self) -> &'static str {
        "request-health"
    }

    fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
        Box::pin(async move { self.report(boot_clock_now()).await.map(|()| Progress::Idle(INTERVAL)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn health_warns_while_requests_fail() {
        let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
        let s3 = crate::Administration::open(cluster.connect().await.unwrap()).await.unwrap();
        let mut reporter = HealthReporter::new(Arc::clone(&s3.gateway));
        for (second, failures, warns) in [(0, 2, false), (10, 1, true), (29, 0, true), (30, 0, false)] {
            s3.gateway.metrics.failures.add(failures);
            reporter.report(Time::ZERO + Duration::from_secs(second)).await.unwrap();
            let health = s3.gateway.storage.cluster.command_line(&["health"], "").await.unwrap();
            assert_eq!(String::from_utf8_lossy(&health.output).contains("S3_REQUESTS_FAILING"), warns, "{second} s");
        }
    }

    struct Broken;

    impl Worker for Broken {
        fn name(&self) -> &'static str {
            "broken"
        }

        fn work(&mut self) -> BoxFuture<'_, Result<Progress>> {
            Box::pin(async { Err(client::Error::retry("planted")) })
        }
    }

    #[test]
    fn health_warns_of_a_worker_that_keeps_failing() {
        let statuses = s3_workers::Statuses::new(&telemetry::MetricRegistry::new("test"));
        // The minutes of failures pass in virtual time.
        let paused = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let _supervisor = paused.block_on(async { s3_workers::Supervisor::start(vec![Box::new(Broken)], &statuses) });
        paused.block_on(async { platform::pause(Duration::from_mins(6)).await });
        let is_raised = async {
            let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
            let s3 = crate::Administration::open(cluster.connect().await.unwrap()).await.unwrap();
            loop {
                let health = s3.gateway.storage.cluster.command_line(&["health", "detail"], "").await.unwrap();
                if String::from_utf8_lossy(&health.output)
                    .contains("cannot run the background worker `broken`: planted")
                {
                    break;
                }
                platform::pause(Duration::from_millis(200)).await;
            }
        };
        let real = tokio::runtime::Runtime::new().unwrap();
        real.block_on(async { tokio::time::timeout(Duration::from_secs(60), is_raised).await }).unwrap();
    }

    #[test]
    fn an_overdue_request_is_a_problem_and_throttling_is_not() {
        assert!(Failures::default().assess(Time::ZERO, 0, 1).is_some());
        assert!(!["SlowDown", "NoSuchKey", "NotImplemented", "RequestTimeout"].into_iter().any(is_failure));
    }
}
