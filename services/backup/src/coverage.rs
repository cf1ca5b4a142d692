//! Which sources the backup schedules cover.

use client::{
    Cluster, Result,
    records::{BACKUP_MISSING, BACKUP_STATUS},
};
use jobs::{Job, Jobs, Kind};
use protection::records::Findings;
use serde::Deserialize;
use serde_json::json;
use types::Release;

use crate::{BackupJob, BackupSpec, Source, Survey, all::impatient, backup_schedule::verified_ms, status::Published};

/// Keeps the monitors' value small.
const NAMED_MAX: usize = 50;

/// A backup job that repeats.
#[derive(Debug)]
#[non_exhaustive]
pub struct Schedule {
    /// The job's name.
    pub name: String,
    /// The job's arguments.
    pub spec: BackupSpec,
    /// The job's record.
    pub job: Job,
}

impl Schedule {
    /// The schedules of a cluster. `JOB_OVERDUE` reports the jobs that cannot be read.
    pub async fn list(cluster: &Cluster) -> Result<Vec<Self>> {
        let schedule = |(name, job): (String, Result<Job>)| {
            let job = job.ok().filter(|job| job.definition().kind == BackupJob.name())?;
            job.definition().interval_ms?;
            Some(Self { name, spec: BackupSpec::deserialize(&job.definition().spec).ok()?, job })
        };
        Ok(Jobs::new(cluster).list().await?.into_iter().filter_map(schedule).collect())
    }

    /// Whether each run backs up the source.
    pub fn covers(&self, source: &Source) -> bool {
        self.spec.sources.iter().any(|own| own == source || *own == Source::All)
    }

    /// When the job last finished a pass over all its data without finding damage.
    pub fn verified_ms(&self) -> Option<u64> {
        verified_ms(&self.job)
    }
}

/// Tells the monitors which sources are in no schedule and which have a backup, if the cluster has a schedule.
pub async fn publish_coverage(cluster: &Cluster) -> Result<()> {
    let cluster = &impatient(cluster);
    let schedules = Schedule::list(cluster).await?;
    if schedules.is_empty() {
        cluster.record(BACKUP_MISSING).publish(None).await?;
        return cluster.record(BACKUP_STATUS).publish(None).await;
    }
    let is_covered = |source: &Source| schedules.iter().any(|schedule| schedule.covers(source));
    let Survey { mut sources, unlisted } = Survey::take(cluster).await?;
    sources.push(Source::Cluster);
    if unlisted.is_empty() || is_covered(&Source::All) {
        let mut missing = Findings::default();
        sources.iter().filter(|source| !is_covered(source)).for_each(|source| missing.add(source));
        missing.shorten(NAMED_MAX);
        let value = (!missing.is_empty()).then(|| json!(missing).to_string());
        cluster.record(BACKUP_MISSING).publish(value).await?;
    }
    if cluster.map().daemons_support(Release::FIFTH) {
        // What cannot be listed counts as one source without a backup, so that the status assures nothing about it.
        let unknown = unlisted.iter().map(|(prefix, _)| format!("{prefix}*")).collect();
        let status = Box::pin(Published::gather(cluster, &schedules, &sources, unknown)).await?;
        cluster.record(BACKUP_STATUS).publish(Some(json!(status).to_string())).await?;
    }
    unlisted.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
}
