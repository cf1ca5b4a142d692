//! The job that repeats the passes of an S3 migration until its cut-over. The source's key is in a remote of its own.

use std::sync::{Mutex, PoisonError};

use async_trait::async_trait;
use client::{Cluster, Error, ErrorKind, Result};
use jobs::{Definition, Event, Job, Jobs, Kind, Meter, Run, State, check_name};
use s3::{Administration, ImportSource, MigrationFinding, MigrationKind, MigrationOptions, MigrationThrottle};
use s3_http::outbound::Url;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{Remote, Remotes};

const KIND: &str = "migration";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Spec {
    remote: String,
    /// Identifies the source, as the migrated buckets do.
    origin: String,
    kind: MigrationKind,
    user: Option<String>,
    buckets: Vec<String>,
    concurrency: usize,
    verify: bool,
}

/// Applies a meter's rate to the bytes that a migration reads from its source, and counts them as its progress.
pub fn migration_throttle(meter: &Meter) -> MigrationThrottle {
    let meter = meter.clone();
    MigrationThrottle::new(move |bytes| {
        let meter = meter.clone();
        Box::pin(async move {
            meter.transfer(bytes).await;
            meter.advance(bytes);
        })
    })
}

/// The kind of job `migration`.
#[derive(Debug, Clone, Copy)]
pub struct MigrationJob;

impl MigrationJob {
    /// Checks that the source accepts the key, stores the key as the remote `migration-NAME`, and creates the job.
    pub async fn create(
        (cluster, s3): (&Cluster, &Administration),
        name: &str,
        (source, options): (&ImportSource, &MigrationOptions),
        (interval_ms, bytes_per_second): (u64, Option<u64>),
        replaces: bool,
    ) -> Result<Job> {
        let (jobs, remote_name) = (Jobs::new(cluster), format!("{KIND}-{name}"));
        check_name("job", name)?;
        check_name("remote", &remote_name)?;
        if options.dry_run || options.cut_over {
            return Err(Error::invalid("a job neither makes a dry run nor cuts over"));
        }
        match jobs.get(name).await {
            Err(error) if error.kind == ErrorKind::NotFound => {}
            Ok(job) if replaces && job.definition().kind == KIND => {}
            Ok(_) => return Err(Error::exists(format!("job `{name}` already exists; --replace changes a migration"))),
            Err(error) => return Err(error),
        }
        let MigrationOptions { kind, user, buckets, concurrency, verify, .. } = options.clone();
        let origin = Url::parse(&source.endpoint)?.origin();
        for (other, _, spec) in following(&jobs, &origin).await? {
            let overlaps =
                buckets.is_empty() || spec.buckets.is_empty() || buckets.iter().any(|it| spec.buckets.contains(it));
            if other != name && overlaps {
                return Err(Error::exists(format!("the job {other} already migrates buckets of {origin}")));
            }
        }
        s3.check_migration(source, options).await?;
        let mut remote = Remote::new(&format!("s3:{}", source.endpoint), "");
        (remote.access_key, remote.secret_key) = source.credentials.clone().unzip();
        (remote.region, remote.authorities) = (Some(source.region.clone()), source.authorities.clone());
        Remotes(cluster).add(&remote_name, remote, replaces).await?;
        let spec = Spec { remote: remote_name, origin, kind, user, buckets, concurrency, verify };
        let mut definition = Definition::new(KIND, json!(spec), jobs.now_ms().await?);
        (definition.interval_ms, definition.bytes_per_second) = (Some(interval_ms), bytes_per_second);
        jobs.create(name, definition, replaces).await
    }

    /// Runs `cut_over` while the jobs that follow the source are fenced, because a late pass would undo what clients do
    /// in the cluster. If it `is_complete`, the jobs for no other `buckets` are removed with their keys, and returned.
    /// `on_pause` gets the name of each job, which stays paused if this future is dropped.
    pub async fn suspended_for<T>(
        cluster: &Cluster,
        (source, buckets): (&ImportSource, &[String]),
        cut_over: impl Future<Output = Result<T>>,
        is_complete: impl FnOnce(&T) -> bool,
        on_pause: impl Fn(&str),
    ) -> Result<(T, Vec<String>)> {
        let jobs = Jobs::new(cluster);
        let suspended = following(&jobs, &Url::parse(&source.endpoint)?.origin()).await?;
        for (name, ..) in &suspended {
            on_pause(name);
            jobs.pause_and_fence(name).await?;
        }
        let outcome = cut_over.await;
        let (is_complete, mut removed) = (outcome.as_ref().is_ok_and(is_complete), Vec::new());
        for (name, before, spec) in suspended {
            let is_covered = !spec.buckets.is_empty() && spec.buckets.iter().all(|it| buckets.contains(it));
            if is_complete && (buckets.is_empty() || is_covered) {
                jobs.cancel(&name).await?;
                Remotes(cluster).remove(&spec.remote).await?;
                removed.push(name);
            } else if before.state(0) != State::Paused {
                jobs.control(&name, Event::Resume).await?;
            }
        }
        outcome.map(|value| (value, removed))
    }
}

/// The jobs that migrate from a source.
async fn following(jobs: &Jobs, origin: &str) -> Result<Vec<(String, Job, Spec)>> {
    let mut found = Vec::new();
    // No worker runs an unreadable record.
    for (name, job) in jobs.list().await? {
        if let Some(job) = job.ok().filter(|job| job.definition().kind == KIND) {
            let invalid = |error| Error::damaged(format!("job `{name}` has invalid arguments: {error}"));
            let spec = Spec::deserialize(&job.definition().spec).map_err(invalid)?;
            found.extend((spec.origin == origin).then_some((name, job, spec)));
        }
    }
    Ok(found)
}

#[async_trait(?Send)]
impl Kind for MigrationJob {
    fn name(&self) -> &'static str {
        KIND
    }

    async fn run(&self, run: &Run<'_>) -> Result<String> {
        let (spec, mut source, mut options) =
            (run.spec::<Spec>()?, ImportSource::default(), MigrationOptions::default());
        let remote = Remotes(run.cluster()).get(&spec.remote).await?;
        source.endpoint = remote.location().trim_start_matches("s3:").to_owned();
        if Url::parse(&source.endpoint)?.origin() != spec.origin {
            return Err(Error::exists(format!("the remote `{}` is no longer {}", spec.remote, spec.origin)));
        }
        (source.credentials, source.authorities) = (remote.access_key.zip(remote.secret_key), remote.authorities);
        source.region = remote.region.unwrap_or_else(|| s3::REGION_DEFAULT.to_owned());
        (options.kind, options.user, options.buckets) = (spec.kind, spec.user, spec.buckets);
        (options.concurrency, options.verify) = (spec.concurrency, spec.verify);
        options.throttle = Some(migration_throttle(run.meter()));

        let shown = Mutex::new(None::<MigrationFinding>);
        let observe = |_: &_, finding: Option<MigrationFinding>| {
            let Some(finding) = finding else { return };
            tracing::info!(%finding, "a migration has left something out");
            let mut shown = shown.lock().unwrap_or_else(PoisonError::into_inner);
            if shown.as_ref().is_none_or(|first| finding.is_failure && !first.is_failure) {
                *shown = Some(finding);
            }
        };
        let s3 = crate::bucket::administration(run.cluster()).await?;
        let Some(report) = s3.migrate_remaining(&source, &options, &observe).await? else {
            run.conclude().await?;
            return Ok(format!("all buckets are cut over; `ika remote rm {}` removes the source's key", spec.remote));
        };
        let shown = shown.into_inner().unwrap_or_else(PoisonError::into_inner);
        let summary = format!(
            "versions: {} copied ({} bytes), {} present, {} removed, {} changing; {} not carried over, {} failed{}",
            report.copied,
            report.bytes,
            report.present,
            report.removed,
            report.changing,
            report.omitted,
            report.failed,
            // Health shows the error of a job without what it quotes.
            shown.map_or_else(String::new, |finding| match report.failed {
                0 => format!("; {finding}"),
                _ => format!("; {:?}", finding.to_string()),
            }),
        );
        if report.failed == 0 { Ok(summary) } else { Err(Error::retry(summary)) }
    }
}
