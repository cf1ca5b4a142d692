//! The job that moves S3 data to the pool of its storage class (decision 0652).
//!
//! Each class has one job, so a new move replaces an unfinished one. The job's arguments name no pool: a repeated run
//! cannot undo a later choice of the operator. A run lists all versions again, and skips those that have moved.

mod stages;

use std::time::Duration;

use async_trait::async_trait;
use client::{Cluster, CommandArguments, Error, ErrorKind, Result};
use jobs::{Definition, Event, Job, Jobs, Kind, Meter, Progress, Run, State};
use protection::{S3_DATA_POOL, Stage};
use replies::pool::Df;
use s3::{Administration, Relocated};
use serde::{Deserialize, Serialize};
use serde_json::json;

const KIND: &str = "s3-move";
const STANDARD: &str = "STANDARD";

/// The arguments of a [`MoveJob`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveSpec {
    class: String,
    /// Whether the class first gets the pool of the protection goal.
    follows_goal: bool,
}

/// What a run has done. It is the job's checkpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct MoveReport {
    started_ms: u64,
    /// The pool that has received the data. `None` unless the run has examined all versions.
    pub pool: Option<String>,
    /// Versions that have moved.
    pub versions: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Versions that clients changed during the last pass.
    pub changed: u64,
    /// Versions that could not be moved.
    pub failed: u64,
    /// Multipart uploads that still write to another pool.
    pub uploads: u64,
    /// Lines for the operator.
    pub remarks: Vec<String>,
    /// The kind of the run's error, whose message is in the job's outcome.
    pub error: Option<ErrorKind>,
}

impl MoveSpec {
    /// Moves the data of a class to the pool that the class has.
    pub fn of_class(class: &str) -> Self {
        Self { class: class.to_owned(), follows_goal: false }
    }

    /// The move that the monitors have recorded for the protection goal, if there is one.
    pub async fn of_goal(cluster: &Cluster) -> Result<Option<Self>> {
        let map = cluster.confirmed_map().await?;
        Ok(stages::target(&map).map(|_| Self { class: STANDARD.to_owned(), follows_goal: true }))
    }

    /// The name of the class's job.
    pub fn job_name(&self) -> String {
        format!("{KIND}-{}", self.class)
    }

    /// Makes the job due now. An unfinished move of the class can change nothing once this returns.
    pub async fn submit(&self, cluster: &Cluster) -> Result<Job> {
        let (jobs, name) = (Jobs::new(cluster), self.job_name());
        let job = jobs.create(&name, Definition::new(KIND, json!(self), jobs.now_ms().await?), true).await?;
        if let Some(lease) = job.lease() {
            cluster.blocklist(client::ClientId(lease.client)).await?;
        }
        if job.state(0) == State::Paused { jobs.control(&name, Event::Resume).await } else { Ok(job) }
    }

    /// Makes the move in this process. `report` also describes a move that fails.
    pub async fn perform(&self, cluster: &Cluster, meter: &Meter, report: &mut MoveReport) -> Result<()> {
        let (s3, map) = (Administration::open(cluster.clone()).await?, cluster.confirmed_map().await?);
        let Some(target) = stages::target(&map).filter(|_| self.follows_goal) else {
            return self.gather(cluster, &s3, meter, report).await;
        };
        match stages::operators_pool(&map, &s3).await? {
            Some(pool) => {
                report.remarks.push(format!("the S3 data stays in pool {pool}, which the operator has chosen"))
            }
            None => {
                s3.set_storage_class(STANDARD, target).await?;
                self.gather(cluster, &s3, meter, report).await?;
            }
        }
        stages::finish(cluster, &s3, &map, &mut report.remarks).await
    }

    async fn gather(
        &self,
        cluster: &Cluster,
        s3: &Administration,
        meter: &Meter,
        report: &mut MoveReport,
    ) -> Result<()> {
        let classes = s3.storage_classes().await?;
        let Some((_, pool)) = classes.iter().find(|(class, _)| *class == self.class) else {
            report.remarks.push(format!("the storage class {} has been removed", self.class));
            return Ok(());
        };
        if self.class == STANDARD {
            s3.forget_diverted_uploads().await?;
        }
        match bytes_outside(cluster, &classes).await {
            Ok(bytes) => meter.expect(bytes),
            Err(error) => tracing::warn!(%error, "cannot estimate the size of the move"),
        }
        let progress = |_, bytes: u64| meter.advance(bytes.saturating_sub(meter.progress().done));
        let Relocated { versions, bytes, changed, failed, first_error, uploads, .. } =
            s3.gather_storage_class(&self.class, &progress).await?;
        *report = MoveReport { pool: Some(pool.clone()), versions, bytes, changed, failed, uploads, ..report.clone() };
        match first_error {
            Some(error) => Err(error.context(format_args!("{failed} versions were not moved"))),
            None if changed + uploads > 0 => Err(Error::retry(format!(
                "{changed} changing versions and {uploads} multipart uploads in progress are left"
            ))),
            None => Ok(()),
        }
    }
}

/// The bytes in the data pools that no class has any more. They include garbage that is yet to be removed.
async fn bytes_outside(cluster: &Cluster, classes: &[(String, String)]) -> Result<u64> {
    let (usage, map): (Df, _) = (cluster.command_as("df", CommandArguments::new()).await?, cluster.map());
    let former = map.pools.values().filter(|pool| {
        let was_of_class = pool.applications.get(Stage::APPLICATION).is_some_and(|tags| tags.contains_key("use"));
        (was_of_class || pool.name == S3_DATA_POOL) && classes.iter().all(|(_, used)| *used != pool.name)
    });
    Ok(former.filter_map(|pool| Some(pool.stored_bytes(usage.pool(pool.id.0)?.bytes_used))).sum())
}

/// The kind `s3-move`.
#[derive(Debug, Clone, Copy)]
pub struct MoveJob;

impl MoveJob {
    /// The report of a job's current or last run. `None` before its first run, and for another kind of job.
    pub fn report(job: &Job) -> Option<MoveReport> {
        MoveReport::deserialize(job.checkpoint()).ok().filter(|_| job.definition().kind == KIND)
    }

    /// How long a running move still takes at its rate so far, if its size is known.
    pub fn time_left(job: &Job, now_ms: u64) -> Option<Duration> {
        let Progress { done, total, .. } = job.progress();
        let elapsed_ms = now_ms.checked_sub(Self::report(job)?.started_ms)?;
        let left_ms = (u128::from(elapsed_ms) * u128::from(total.checked_sub(done)?)).checked_div(done.into())?;
        u64::try_from(left_ms.div_ceil(1000)).ok().map(Duration::from_secs)
    }

    /// The pool of the class STANDARD, if the operator has chosen it.
    pub async fn operators_pool(cluster: &Cluster) -> Result<Option<String>> {
        let Some(s3) = Administration::open_existing(cluster.clone()).await? else { return Ok(None) };
        stages::operators_pool(&*cluster.confirmed_map().await?, &s3).await
    }

    /// Submits a move if uploads have avoided an erasure-coded pool that takes writes again. `s3` keeps the connection
    /// from one call to the next.
    pub async fn collect_diverted(cluster: &Cluster, s3: &mut Option<Administration>) -> Result<()> {
        let map = cluster.map();
        let Some(pool) =
            map.pools.values().find(|pool| Stage::of(pool) == Some(Stage::Active) && map.has_s3_fallback(pool))
        else {
            return Ok(());
        };
        if s3.is_none() {
            *s3 = Administration::open_existing(cluster.clone()).await?;
        }
        let Some(s3) = s3 else { return Ok(()) };
        if !s3.has_diverted_uploads().await? || map.blocks_writes(pool) {
            return Ok(());
        }
        let (jobs, spec) = (Jobs::new(cluster), MoveSpec::of_class(STANDARD));
        let name = spec.job_name();
        // Neither call replaces a move that an operator submits meanwhile.
        let submitted = match jobs.get(&name).await {
            Ok(job) if job.state(0) == State::Done => jobs.control(&name, Event::Trigger).await,
            Err(error) if error.kind == ErrorKind::NotFound => {
                jobs.create(&name, Definition::new(KIND, json!(spec), jobs.now_ms().await?), false).await
            }
            unfinished => unfinished,
        };
        match submitted {
            Err(error) if error.kind == ErrorKind::Exists => Ok(()),
            outcome => outcome.map(drop),
        }
    }
}

#[async_trait(?Send)]
impl Kind for MoveJob {
    fn name(&self) -> &'static str {
        KIND
    }

    async fn run(&self, run: &Run<'_>) -> Result<String> {
        let mut report = MoveReport { started_ms: Jobs::new(run.cluster()).now_ms().await?, ..MoveReport::default() };
        run.save_checkpoint(&report).await?;
        let outcome = Box::pin(run.spec::<MoveSpec>()?.perform(run.cluster(), run.meter(), &mut report)).await;
        report.error = outcome.as_ref().err().map(|error| error.kind);
        run.save_checkpoint(&report).await?;
        outcome.map(|()| format!("moved {} versions ({} bytes)", report.versions, report.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_record_is_fixed_and_gives_the_time_that_is_left() {
        let spec = json!(MoveSpec::of_class("COLD"));
        assert_eq!(spec.to_string(), r#"{"class":"COLD","follows_goal":false}"#);
        let checkpoint = json!({
            "started_ms": 1000, "pool": null, "versions": 0, "bytes": 0, "changed": 0, "failed": 0, "uploads": 0,
            "remarks": [], "error": "full",
        });
        let (mut job, meter) = (Job::new(Definition::new(KIND, spec, 0)), Meter::new(None));
        job.handle(Event::Acquire { client: 1, worker: "w".into(), lease_ms: 1, fenced: None }, 0).unwrap();
        job.handle(Event::Checkpoint { client: 1, checkpoint: checkpoint.clone() }, 0).unwrap();
        assert_eq!(json!(MoveJob::report(&job)), checkpoint);
        meter.expect(400);
        for (more, seconds) in [(0, None), (100, Some(30)), (400, None)] {
            meter.advance(more);
            job.handle(Event::Renew { client: 1, lease_ms: 1, progress: meter.progress() }, 0).unwrap();
            assert_eq!(MoveJob::time_left(&job, 11_000), seconds.map(Duration::from_secs));
        }
    }
}
