//! Which sources the backup schedules cover.

use client::{Cluster, Result};
use jobs::{Job, Jobs, Kind};
use serde::Deserialize;
use serde_json::json;

use crate::{BackupJob, BackupSpec, Source, Survey, backup_schedule::verified_ms};

/// The monitors raise `BACKUP_MISSING` from this key.
const MISSING_KEY: &str = "backup/missing";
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

/// Tells the monitors which sources are in no schedule, if the cluster has a schedule.
pub async fn publish_coverage(cluster: &Cluster) -> Result<()> {
    let schedules = Schedule::list(cluster).await?;
    let is_covered = |source: &Source| schedules.iter().any(|schedule| schedule.covers(source));
    let mut missing = Vec::new();
    if !schedules.is_empty() && !is_covered(&Source::All) {
        missing = Survey::take(cluster).await?.complete()?;
        missing.push(Source::Cluster);
        missing.retain(|source| !is_covered(source));
    }
    let named = &missing[..missing.len().min(NAMED_MAX)];
    let wanted = (!missing.is_empty()).then(|| json!({ "count": missing.len(), "first": named }).to_string());
    if cluster.key_value(MISSING_KEY).await? == wanted {
        return Ok(());
    }
    let verb = if wanted.is_some() { "set" } else { "rm" };
    cluster.command_line(&["config-key", verb, MISSING_KEY], wanted.unwrap_or_default()).await.map(drop)
}
