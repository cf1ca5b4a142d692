//! `ika job worker`: a worker for all kinds of job, and its metrics.

use std::{convert::Infallible, sync::Arc, time::Duration};

use backup::{BackupJob, MigrationJob, SnapshotJob};
use client::{Cluster, Config, Error, Result};
use http_body_util::Full;
use hyper::{Request, Response, body::Bytes, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use jobs::{Worker, WorkerSettings};
use platform::listener::Acceptor;
use serde_json::json;
use telemetry::{
    MetricRegistry,
    admin::{AdminDesk, Question},
};
use tokio::{net::TcpListener, time::timeout};

use crate::{WorkerOptions, mirrors::MIRROR_JOB};

/// The time for one request for metrics, and for the removal of repository locks at the end.
const PATIENCE: Duration = Duration::from_secs(5);
const SCRAPES_MAX: usize = 16;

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
        vec![Box::new(BackupJob), Box::new(SnapshotJob), Box::new(MIRROR_JOB), Box::new(MigrationJob)],
    );
    let (metrics, help) = (worker.metrics(), "Show the metrics since the start");
    let question = Question { words: "perf dump", also: &["perf"], argument: "", help };
    desk.declare(question, move |_| Ok(json!({ "job": metrics.figures() })));
    if let Some(listener) = listener {
        tokio::spawn(serve_metrics(listener, worker.metrics()));
    }
    ready();
    let outcome = Box::pin(worker.run(shutdown)).await;
    if timeout(PATIENCE, backup_repository::finish_unlocking()).await.is_err() {
        tracing::warn!("a repository stays locked until the lock is stale");
    }
    outcome
}

async fn serve_metrics(listener: TcpListener, metrics: Arc<MetricRegistry>) {
    let acceptor = Acceptor::new(SCRAPES_MAX);
    loop {
        let ((stream, _), slot) = acceptor.next(|| listener.accept()).await;
        let metrics = Arc::clone(&metrics);
        let reply = service_fn(move |request: Request<_>| {
            let (status, body) =
                if request.uri().path() == "/metrics" { (200, metrics.render()) } else { (404, String::new()) };
            let response = Response::builder()
                .status(status)
                .header("content-type", "application/openmetrics-text; version=1.0.0");
            std::future::ready(Ok::<_, Infallible>(
                response.body(Full::new(Bytes::from(body))).expect("the head is fixed"),
            ))
        });
        tokio::spawn(async move {
            let _slot = slot;
            timeout(PATIENCE, http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), reply))
                .await
        });
    }
}
