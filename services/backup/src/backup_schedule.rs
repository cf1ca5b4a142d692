//! The job that backs up some sources, verifies a share of its backups, and expires and prunes the older ones.

use async_trait::async_trait;
use backup_repository::{Id, LockKind, Repository};
use client::{Error, ErrorKind, Result};
use jobs::{Job, Kind, Retention, Run};
use serde::{Deserialize, Serialize};

use crate::{
    Backup, Catalog, Remotes, Session, Source, omitted_subvolumes, record_newest,
    sandbox::with_remedy,
    verification::{PASS_MS_DEFAULT, Verification},
};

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
    /// The time in which the runs of a schedule read all its data once. The default is 30 days, and zero is never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_within_ms: Option<u64>,
}

impl BackupSpec {
    /// Whether a worker of release 4 would refuse these arguments.
    pub fn needs_fifth_release(&self) -> bool {
        self.sources.iter().any(|source| matches!(source, Source::All | Source::Objects(_)))
            || self.verify_within_ms.is_some()
    }
}

/// Keeps the checkpoint small.
const MESSAGE_CHARACTERS_MAX: usize = 500;

#[derive(Default, Serialize, Deserialize)]
struct Checkpoint {
    occurrence: [u64; 3],
    /// When the first attempt for that due time began.
    #[serde(default)]
    began_ms: u64,
    /// The positions of the sources that are backed up for that due time.
    done: Vec<usize>,
    /// Why one of those backups is incomplete. It fails every attempt for that due time, so that health reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    incomplete: Option<String>,
    /// The run of `all` for that due time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    run: Option<u64>,
    /// Whether a share was verified for that due time. Damage fails every attempt, as an incomplete backup does.
    #[serde(default)]
    has_verified: bool,
    /// Whether that verification has found damage. No backup expires then, because it may be the last intact one.
    #[serde(default)]
    has_damage: bool,
    /// Kept from one due time to the next.
    #[serde(default)]
    verification: Verification,
}

impl Checkpoint {
    fn note_failure(&mut self, error: &Error) {
        self.incomplete.get_or_insert(error.message.chars().take(MESSAGE_CHARACTERS_MAX).collect());
    }
}

/// When the job's last pass of verification ended.
pub(crate) fn verified_ms(job: &Job) -> Option<u64> {
    Checkpoint::deserialize(job.checkpoint()).ok()?.verification.completed_ms()
}

fn is_of_job(backup: &Backup, run: &Run<'_>) -> bool {
    backup.job.as_deref() == Some(run.name()) && backup.manifest.hostname == run.cluster().map().cluster.to_string()
}

/// Checks that the job's backups have all their data, and reads the next share of it. The caller holds a lock.
async fn verify_share(
    run: &Run<'_>,
    spec: &BackupSpec,
    repository: &Repository,
    checkpoint: &mut Checkpoint,
) -> Result<()> {
    let pass_ms = spec.verify_within_ms.unwrap_or(PASS_MS_DEFAULT);
    let Some(interval_ms) = run.interval_ms().filter(|_| pass_ms > 0 && !checkpoint.has_verified) else {
        return Ok(());
    };
    let shares = checkpoint.verification.shares(interval_ms, pass_ms);
    let Catalog { mut backups, damaged } = Catalog::read(repository).await?;
    backups.retain(|backup| is_of_job(backup, run));
    let manifests: Vec<_> = backups.into_iter().map(|backup| (backup.id, backup.manifest)).collect();
    let verified = repository.verify_shares(&manifests, shares.clone()).await?;
    // The owner of a damaged manifest is unknown, and such a manifest hides which backup is the newest.
    let unreadable = damaged.into_iter().map(|(id, error)| (id, error.message));
    match verified.damaged_backups.into_iter().chain(unreadable).next() {
        Some((id, cause)) => {
            checkpoint.has_damage = true;
            checkpoint.note_failure(&Error::damaged(format!("the backup {} is damaged: {cause}", id.short())));
        }
        None => checkpoint.verification.advance(*shares.end(), run.cluster().time().await?.now_ms()),
    }
    checkpoint.has_verified = true;
    run.save_checkpoint(checkpoint).await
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
            let verification = checkpoint.verification;
            let began_ms = cluster.time().await?.earliest_ms();
            checkpoint = Checkpoint { occurrence: run.occurrence(), began_ms, verification, ..Checkpoint::default() };
        }
        let remote = Remotes(cluster).get(&spec.remote).await?;
        let explain = |error| with_remedy(error, remote.location());
        let repository = remote.open().await.map_err(explain)?;
        let session = Session::begin(&repository).await.map_err(explain)?;
        let mut made = Vec::<Id>::new();
        let mut failure = None;
        for (at, source) in spec.sources.iter().enumerate() {
            if checkpoint.done.contains(&at) {
                continue;
            }
            if *source == Source::All {
                let id = *checkpoint.run.get_or_insert(cluster.time().await?.now_ms());
                run.save_checkpoint(&checkpoint).await?;
                let saved = session.back_up_all(cluster, id, Some(run.name()), run.meter()).await;
                made.extend(saved.made.iter().map(|backup| backup.id));
                checkpoint.done.extend(saved.failure.is_none().then_some(at));
                run.save_checkpoint(&checkpoint).await?;
                failure = failure.or(saved.failure);
                continue;
            }
            // One source that fails must not keep the others from their backups.
            match session.back_up(cluster, source, Some(run.name()), run.meter()).await {
                Ok(backup) => {
                    made.push(backup.id);
                    checkpoint.done.push(at);
                    if let Err(error) = backup.check_complete() {
                        checkpoint.note_failure(&error);
                    }
                    run.save_checkpoint(&checkpoint).await?;
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        // An earlier attempt may have ended before this step.
        let is_new =
            |backup: &Backup| is_of_job(backup, run) && backup.manifest.time.milliseconds() >= checkpoint.began_ms;
        failure = failure.or(session.extend_object_lock(is_new).await.err());
        let lock_warning = remote.check_object_lock(&repository).await.unwrap_or_else(|error| {
            failure.get_or_insert(error);
            None
        });
        let verified = Box::pin(verify_share(run, &spec, &repository, &mut checkpoint)).await;
        failure = failure.or(verified.err().map(|error| error.context("verify")));
        session.end(Ok(())).await?;
        let count = if checkpoint.run.is_some() { Source::All.to_string() } else { checkpoint.done.len().to_string() };
        let (read, sent) = (run.meter().transferred(), repository.bytes_sent());
        let mut summary = format!("sources backed up: {count}; read {read} bytes, sent {sent} bytes");
        for warning in omitted_subvolumes(cluster, &spec.sources).await?.into_iter().chain(lock_warning) {
            summary += &format!("; {warning}");
        }
        let expire = async {
            let Some(keep) = spec.keep.as_ref().filter(|_| !checkpoint.has_damage) else { return Ok(()) };
            let catalog = Catalog::read(&repository).await?;
            let expired = catalog.expired(keep, |backup| is_of_job(backup, run));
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
        let expired = expire.await.map_err(|error| match error.kind {
            ErrorKind::Denied => {
                error.context("prune; with a key that cannot delete, omit --keep and prune with another")
            }
            _ => error.context("prune"),
        });
        let expired = expired.and(Box::pin(record_newest(cluster, &repository)).await);
        failure.or(checkpoint.incomplete.map(Error::damaged)).map_or(expired, Err).map(|()| summary)
    }
}
