//! Submits a move of S3 data as a job, and waits for it. The command runs the job itself if no worker takes it.

use std::time::Duration;

use backup::{MoveJob, MoveReport, MoveSpec};
use client::{Cluster, Error, ErrorKind, Result};
use indicatif::{HumanBytes, HumanDuration, ProgressBar};
use jobs::{Job, Jobs, Meter, State, Worker, WorkerSettings};
use serde_json::json;
use tokio::time::{Instant, sleep_until};
use types::Release;

use crate::console::Console;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the job may wait for a worker. An agent starts its worker only when the cluster has a job.
const WORKER_WAIT: Duration = Duration::from_secs(8);

/// Whether the cluster or the client's capabilities allow no job, although they may allow the move.
pub(crate) fn forbids_job(error: &Error) -> bool {
    matches!(error.kind, ErrorKind::Invalid | ErrorKind::Denied | ErrorKind::Full)
}

pub(crate) async fn run(cluster: &Cluster, spec: &MoveSpec, console: Console) -> Result<()> {
    let submitted = if cluster.map().daemons_support(Release::SIXTH) {
        Box::pin(spec.submit(cluster)).await
    } else {
        Err(Error::invalid("a job needs `require_osd_release` 6"))
    };
    let (name, bar) = (spec.job_name(), ProgressBar::new_spinner());
    let ended = match submitted {
        Ok(job) => {
            console.remark(&format!(
                "moving the S3 data while the gateways serve; after an interruption, a worker continues the job {name}"
            ));
            Box::pin(wait(cluster, &name, &job, &bar)).await
        }
        Err(error) if forbids_job(&error) => {
            console.remark(&format!(
                "moving the S3 data without a job ({error}); after an interruption, repeat the command"
            ));
            Ok(Box::pin(perform(cluster, spec, &bar)).await)
        }
        Err(error) => Err(error),
    };
    bar.finish_and_clear();
    let (MoveReport { pool, versions, bytes, changed, failed, uploads, remarks, .. }, outcome) = ended?;
    if let Some(pool) = pool {
        console.show(
            || format!("moved {versions} versions ({bytes} bytes) to pool {pool}; their old space returns in five minutes"),
            || json!({ "versions": versions, "bytes": bytes, "changed": changed, "failed": failed, "uploads": uploads }),
        )?;
    }
    remarks.iter().for_each(|remark| console.remark(remark));
    outcome.map_err(|error| match error.kind {
        ErrorKind::Retry => Error::retry(format!("{}; repeat the command later", error.message)),
        _ => error,
    })
}

async fn perform(cluster: &Cluster, spec: &MoveSpec, bar: &ProgressBar) -> (MoveReport, Result<()>) {
    let (meter, mut report) = (Meter::new(None), MoveReport::default());
    let mut moving = Box::pin(spec.perform(cluster, &meter, &mut report));
    let outcome = loop {
        match tokio::time::timeout(POLL_INTERVAL, &mut moving).await {
            Ok(outcome) => break outcome,
            Err(_) => bar.set_message(format!("moved {}", HumanBytes(meter.progress().done))),
        }
    };
    drop(moving);
    (report, outcome)
}

/// Waits for the end of the job's next run.
async fn wait(cluster: &Cluster, name: &str, submitted: &Job, bar: &ProgressBar) -> Result<(MoveReport, Result<()>)> {
    let jobs = Jobs::new(cluster);
    let follow = async {
        loop {
            sleep_until(Instant::now() + POLL_INTERVAL).await;
            let (job, now_ms) = (jobs.get(name).await?, jobs.now_ms().await?);
            if job.definition() != submitted.definition() || job.state(now_ms) == State::Paused {
                return Err(Error::retry(format!("another command has replaced or paused the job {name}")));
            }
            if let Some(last) = job.last_outcome().filter(|last| submitted.last_outcome() != Some(*last)) {
                let report = MoveJob::report(&job).unwrap_or_default();
                let failure = Error { kind: report.error.unwrap_or(ErrorKind::Retry), message: last.message.clone() };
                return Ok((report, if last.is_success { Ok(()) } else { Err(failure) }));
            }
            if job.state(now_ms) == State::Running {
                let left = MoveJob::time_left(&job, now_ms).map(|left| format!(", about {} left", HumanDuration(left)));
                bar.set_message(format!("moved {}{}", HumanBytes(job.progress().done), left.unwrap_or_default()));
            }
        }
    };
    let mut follow = Box::pin(follow);
    if let Ok(ended) = tokio::time::timeout(WORKER_WAIT, &mut follow).await {
        return ended;
    }
    let mut ended = None;
    let worker = Worker::new(cluster, WorkerSettings::new("command"), vec![Box::new(MoveJob)]);
    Box::pin(worker.run(async { ended = Some(follow.await) })).await?;
    let ended = ended.ok_or_else(|| Error::internal("the worker has stopped before the job"))??;
    // The worker may have stopped before it has withdrawn the job's deadline.
    jobs.control(name, jobs::Event::Resume).await.map(|_| ended)
}
