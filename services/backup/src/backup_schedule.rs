//! The job that backs up some sources, and expires and prunes its own older backups.

use async_trait::async_trait;
use backup_repository::{Id, LockKind};
use client::{Error, ErrorKind, Result};
use jobs::{Kind, Retention, Run};
use serde::{Deserialize, Serialize};

use crate::{Catalog, Remotes, Session, Source, omitted_subvolumes};

/// The arguments of a [`BackupJob`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupSpec {
    /// The name of a remote.
    pub remote: String,
    /// Each becomes a backup of its own.
    pub sources: Vec<Source>,
    /// `None` keeps all backups.
    pub keep: Option<Retention>,
}

/// Keeps the checkpoint small.
const MESSAGE_CHARACTERS_MAX: usize = 500;

#[derive(Default, Serialize, Deserialize)]
struct Checkpoint {
    occurrence: [u64; 3],
    /// The positions of the sources that are backed up for that due time.
    done: Vec<usize>,
    /// Why one of those backups is incomplete. It fails every attempt for that due time, so that health reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    incomplete: Option<String>,
}

/// The kind of job `backup`.
#[derive(Debug, Clone, Copy)]
pub struct BackupJob;

#[async_trait(?Send)]
impl Kind for BackupJob {
    fn name(&self) -> &'static str {
        "backup"
    }

    async fn run(&self, run: &Run<'_>) -> Result<String> {
        let (spec, cluster) = (run.spec::<BackupSpec>()?, run.cluster());
        let mut checkpoint = run.checkpoint::<Checkpoint>()?;
        if checkpoint.occurrence != run.occurrence() {
            checkpoint = Checkpoint { occurrence: run.occurrence(), ..Checkpoint::default() };
        }
        let repository = Remotes(cluster).get(&spec.remote).await?.open().await?;
        let (session, mut made, mut failure) = (Session::begin(&repository).await?, Vec::<Id>::new(), None);
        for (at, source) in spec.sources.iter().enumerate() {
            if checkpoint.done.contains(&at) {
                continue;
            }
            // One source that fails must not keep the others from their backups.
            match session.back_up(cluster, source, Some(run.name()), run.meter()).await {
                Ok(backup) => {
                    made.push(backup.id);
                    checkpoint.done.push(at);
                    if let Err(error) = backup.check_complete() {
                        checkpoint
                            .incomplete
                            .get_or_insert(error.message.chars().take(MESSAGE_CHARACTERS_MAX).collect());
                    }
                    run.save_checkpoint(&checkpoint).await?;
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        session.end(Ok(())).await?;
        let (count, read, sent) = (checkpoint.done.len(), run.meter().transferred(), repository.bytes_sent());
        let mut summary = format!("sources backed up: {count}; read {read} bytes, sent {sent} bytes");
        for warning in omitted_subvolumes(cluster, &spec.sources).await? {
            summary += &format!("; {warning}");
        }
        let expire = async {
            let Some(keep) = &spec.keep else { return Ok(()) };
            let (catalog, origin) = (Catalog::read(&repository).await?, cluster.map().cluster.to_string());
            let expired = catalog.expired(keep, |backup| {
                backup.job.as_deref() == Some(run.name()) && backup.manifest.hostname == origin
            });
            // Only a run that still has its lease removes anything.
            run.save_checkpoint(&checkpoint).await?;
            for backup in expired.iter().filter(|backup| !made.contains(&backup.id)) {
                repository.remove_manifest(backup.id).await?;
            }
            match repository.lock(LockKind::Exclusive).await {
                // Another program uses the repository. A later run prunes.
                Err(error) if error.kind == ErrorKind::Exists => Ok(()),
                lock => {
                    let lock = lock?;
                    let pruned = lock.prune().await;
                    lock.release_after(pruned).await.map(drop)
                }
            }
        };
        // Also after a failure, because that may be a lack of space.
        let expired = expire.await.map_err(|error| error.context("prune"));
        failure.or(checkpoint.incomplete.map(Error::damaged)).map_or(expired, Err).map(|()| summary)
    }
}
