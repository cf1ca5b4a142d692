//! `ika job worker`: a worker for all kinds of job, and its metrics.

use std::{convert::Infallible, sync::Arc, time::Duration};

use backup::{BackupJob, MigrationJob, MoveJob, SnapshotJob};
use client::{Cluster, Config, Error, Result};
use jobs::{Worker, WorkerSettings};
use platform::Repeating;
use serde_json::json;
use telemetry::admin::{AdminDesk, Question};
use tokio::{net::TcpListener, time::timeout};

use crate::{WorkerOptions, coverage, mirrors::MIRROR_JOB};

/// The time for the removal of repository locks at the end.
const PATIENCE: Duration = Duration::from_secs(5);
/// How soon after an outage the diverted uploads begin to move.
const COLLECT_INTERVAL: Duration = Duration::from_secs(10);
/// The monitors list a worker for 25 seconds after its report.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the worker `id` until `shutdown` completes. Calls `ready` once it has connected.
pub async fn run_worker(
    config: &Config,
    id: &str,
    options: &WorkerOptions,
    desk: &AdminDesk,
    ready: &dyn Fn(),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let bind = async |address| {
        let listener = TcpListener::bind(address).await;
        listener.map_err(|error| Error::invalid(format!("listen on {address} for --metrics: {error}")))
    };
    let listener = match options.metrics {
        Some(address) => Some(bind(address).await?),
        None => None,
    };
    let mut shutdown = Box::pin(shutdown);
    let cluster = tokio::select! {
        cluster = Cluster::connect(config) => cluster?,
        () = &mut shutdown => return Ok(()),
    };
    let mut settings = WorkerSettings::new(id);
    (settings.jobs_max, settings.lease) = (options.jobs.into(), options.lease);
    let worker = Worker::new(
        &cluster,
        settings,
        vec![
            Box::new(BackupJob),
            Box::new(SnapshotJob),
            Box::new(MIRROR_JOB),
            Box::new(MigrationJob),
            Box::new(MoveJob),
        ],
    );
    let (metrics, help) = (worker.metrics(), "Show the metrics since the start");
    let question = Question { words: "perf dump", also: &["perf"], argument: "", help };
    desk.declare(question, move |_| Ok(json!({ "job": metrics.figures() })));
    if let Some(listener) = listener {
        let metrics = worker.metrics();
        tokio::spawn(s3::serve_metrics(listener, Arc::new(move || metrics.render()), None));
    }
    ready();
    let outcome = tokio::select! {
        outcome = Box::pin(worker.run(shutdown)) => outcome,
        never = Box::pin(coverage::keep_publishing(&cluster)) => match never {},
        never = Box::pin(keep_collecting(&cluster)) => match never {},
        never = Box::pin(keep_reporting(&cluster, id)) => match never {},
    };
    if timeout(PATIENCE, backup_repository::finish_unlocking()).await.is_err() {
        tracing::warn!("a repository stays locked until the lock is stale");
    }
    outcome
}

/// Has the uploads moved that were stored as replicas during an outage.
async fn keep_collecting(cluster: &Cluster) -> Infallible {
    let (mut checks, mut s3) = (Repeating::new("check for uploads outside their pool", COLLECT_INTERVAL), None);
    loop {
        checks.tick().await;
        checks.finish(MoveJob::collect_diverted(cluster, &mut s3).await);
    }
}

/// Makes `ika versions` count this worker.
async fn keep_reporting(cluster: &Cluster, id: &str) -> Infallible {
    let mut reports = Repeating::new("report this worker's release", REPORT_INTERVAL);
    loop {
        reports.tick().await;
        reports.finish(cluster.run_command("mon watch", &[("kind", "job"), ("id", id)]).await);
    }
}
