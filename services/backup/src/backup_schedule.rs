//! The job that backs up some sources, verifies a share of its backups, and expires and prunes the older ones.
//!
//! A schedule does not prune while another program uses the repository. After a failure, it prunes at once; after
//! damage, only once those backups are healed or removed.
//!
//! A prune reads the directories of all backups, so with more than 8 backups of a source it does not follow every run.
//! If one source fails, the others still get their backups, and only the failed one is retried.

use std::{collections::BTreeMap, mem::take, sync::Arc};

use async_trait::async_trait;
use backup_repository::{Id, LockKind, PruneSettings, Repository, Routine};
use client::{Error, ErrorKind, Result};
use jobs::{Job, Kind, Retention, Run};
use serde::{Deserialize, Serialize};

use crate::{
    Backup, Catalog, DamageReport, Remotes, Session, Source, omitted_subvolumes, own_storage_warning,
    sandbox::with_remedy,
    status::record_catalog,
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
/// A prune reads the trees of all backups. A schedule prunes so rarely that each run pays for this many of a source.
const PRUNED_BACKUPS_PER_RUN: usize = 8;

/// What a job remembers about one repository from one due time to the next.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
struct Upkeep {
    verification: Verification,
    /// As [`Routine::baseline`].
    baseline: Option<Id>,
    runs_since_prune: usize,
}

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
    /// The repository to which the other fields apply. Absent before release 6.
    repository: Option<Id>,
    #[serde(flatten)]
    upkeep: Upkeep,
    /// For the other disks that take turns at the remote's location.
    #[serde(default)]
    absent: BTreeMap<Id, Upkeep>,
}

impl Checkpoint {
    /// Forgets which backups are made, so that the next attempt makes all of them.
    fn begin_again(&mut self) {
        let Self { occurrence, began_ms, repository, upkeep, absent, .. } = take(self);
        *self = Self { occurrence, began_ms, repository, upkeep, absent, ..Self::default() };
    }

    /// What was backed up and verified in one repository says nothing about another.
    fn turn_to(&mut self, repository: Id, accepted: &[Id]) {
        if let Some(former) = self.repository.replace(repository).filter(|former| *former != repository) {
            self.absent.insert(former, self.upkeep);
            self.upkeep = self.absent.remove(&repository).unwrap_or_default();
            self.absent.retain(|id, _| accepted.contains(id));
            self.begin_again();
        }
    }

    fn note_failure(&mut self, error: &Error) {
        self.incomplete.get_or_insert(error.message.chars().take(MESSAGE_CHARACTERS_MAX).collect());
    }
}

/// When the job's last pass of verification ended.
pub(crate) fn verified_ms(job: &Job) -> Option<u64> {
    Checkpoint::deserialize(job.checkpoint()).ok()?.upkeep.verification.completed_ms()
}

fn is_of_job(backup: &Backup, run: &Run<'_>) -> bool {
    backup.job.as_deref() == Some(run.name()) && backup.manifest.hostname == run.cluster().map().cluster.to_string()
}

/// Checks that the job's new backups have all their data, and reads the next share. The caller holds a lock.
async fn verify_share(
    run: &Run<'_>,
    spec: &BackupSpec,
    repository: &Repository,
    catalog: &Catalog,
    checkpoint: &mut Checkpoint,
) -> Result<()> {
    let pass_ms = spec.verify_within_ms.unwrap_or(PASS_MS_DEFAULT);
    let interval_ms = run.interval_ms().filter(|_| pass_ms > 0);
    if checkpoint.has_verified || (interval_ms.is_none() && !repository.has_recorded_damage()) {
        return Ok(());
    }
    let own = catalog.backups.iter().filter(|backup| is_of_job(backup, run));
    let manifests: Vec<_> = own.map(|backup| (backup.id, backup.manifest.clone())).collect();
    // With a baseline, the job would also read the data of other sources.
    let is_shared =
        catalog.has_foreign || catalog.series(|_| true).len() > catalog.series(|it| is_of_job(it, run)).len();
    let fresh = manifests.iter().filter(|(_, manifest)| manifest.time.milliseconds() >= checkpoint.began_ms);
    let mut routine = Routine::default();
    routine.shares = interval_ms.map(|interval_ms| checkpoint.upkeep.verification.shares(interval_ms, pass_ms));
    routine.baseline = checkpoint.upkeep.baseline.filter(|_| !is_shared);
    routine.fresh = fresh.map(|(id, _)| *id).collect();
    let verified = repository.verify_routinely(&manifests, &routine).await?;
    // The owner of a damaged manifest is unknown, and such a manifest hides which backup is the newest.
    let unreadable = catalog.damaged.iter().map(|(id, error)| (*id, error.message.clone()));
    let damage = verified.damaged_backups.into_iter().chain(unreadable).next();
    let damage = damage.map(|(id, cause)| Error::damaged(format!("the backup {} is damaged: {cause}", id.short())));
    checkpoint.upkeep.baseline = verified.baseline;
    if let Some(damage) = damage.as_ref().filter(|_| verified.has_new_damage) {
        checkpoint.begin_again();
        checkpoint.has_damage = true;
        run.save_checkpoint(checkpoint).await?;
        return Err(Error::damaged(format!("{damage}; the next attempt stores that data again if the source has it")));
    }
    match (routine.shares, &damage) {
        (Some(shares), None) => {
            checkpoint.upkeep.verification.advance(*shares.end(), run.cluster().time().await?.now_ms())
        }
        (Some(shares), Some(_)) if verified.unrecorded.is_none() => {
            checkpoint.upkeep.verification.pass_over(*shares.end())
        }
        _ => {}
    }
    checkpoint.has_damage = damage.is_some();
    damage.inspect(|damage| checkpoint.note_failure(damage));
    checkpoint.has_verified = true;
    run.save_checkpoint(checkpoint).await
}

/// Returns `false` if another program uses the repository. A later run then prunes.
async fn prune(run: &Run<'_>, repository: &Arc<Repository>, expired: &[Id]) -> Result<bool> {
    let now_ms = run.cluster().time().await?.earliest_ms();
    let lock = match repository.lock(LockKind::Exclusive).await {
        Err(error) if error.kind == ErrorKind::Exists => return Ok(false),
        lock => lock?,
    };
    let pruned = lock.prune_with(&PruneSettings::default().expiring(expired).sparing_unfinished(Some(now_ms))).await;
    lock.release_after(pruned).await.map(|_| true)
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
            checkpoint.occurrence = run.occurrence();
            checkpoint.began_ms = cluster.time().await?.earliest_ms();
            checkpoint.begin_again();
        }
        let remote = Remotes(cluster).get(&spec.remote).await?;
        let explain = |error| with_remedy(error, remote.location());
        let repository = remote.open().await.map_err(explain)?;
        checkpoint.turn_to(repository.id(), &remote.repositories());
        DamageReport(cluster).choose_cache(&repository).await?;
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
        let catalog = match session.catalog().updated(&repository).await {
            Ok(catalog) => catalog,
            Err(error) => return session.end(Err(failure.unwrap_or(error))).await,
        };
        let verified = Box::pin(verify_share(run, &spec, &repository, &catalog, &mut checkpoint)).await;
        failure = failure.or(verified.err().map(|error| error.context("verify")));
        session.end(Ok(())).await?;
        let count = if checkpoint.run.is_some() { Source::All.to_string() } else { checkpoint.done.len().to_string() };
        let (read, sent) = (run.meter().transferred(), repository.bytes_sent());
        let mut summary = format!("sources backed up: {count}; read {read} bytes, sent {sent} bytes");
        let own_storage = own_storage_warning(cluster, &repository).await;
        let corrections =
            catalog.backups.iter().filter(|it| made.contains(&it.id)).filter_map(Backup::correction_warning);
        let warnings = omitted_subvolumes(cluster, &spec.sources).await?.into_iter().chain(corrections.take(1));
        for warning in warnings.chain(lock_warning).chain(own_storage.clone()) {
            summary += &format!("; {warning}");
        }
        let expire = async {
            let Some(keep) = spec.keep.as_ref().filter(|_| !checkpoint.has_damage) else { return Ok(()) };
            let catalog = catalog.updated(&repository).await?;
            let expired = catalog.expired(keep, |backup| is_of_job(backup, run));
            let mut going: Vec<Id> = expired.iter().map(|backup| backup.id).filter(|id| !made.contains(id)).collect();
            checkpoint.upkeep.runs_since_prune += 1;
            // Only a run that still has its lease removes anything.
            run.save_checkpoint(&checkpoint).await?;
            // Without a new complete backup, the prune first checks on the remote that the remaining ones are whole.
            if failure.is_none() && checkpoint.incomplete.is_none() {
                for id in take(&mut going) {
                    repository.remove_manifest(id).await?;
                }
            } else if !going.is_empty() {
                repository.disable_cache();
            }
            let kept = catalog.series(|backup| expired.iter().all(|gone| gone.id != backup.id));
            let is_due =
                kept.iter().all(|series| series.len() <= checkpoint.upkeep.runs_since_prune * PRUNED_BACKUPS_PER_RUN);
            // Providers report a lack of space in many ways.
            let is_urgent = failure.is_some() || !going.is_empty() || repository.has_recorded_damage();
            if (is_due || is_urgent) && prune(run, &repository, &going).await? {
                checkpoint.upkeep.runs_since_prune = 0;
                run.save_checkpoint(&checkpoint).await?;
            }
            Ok::<(), Error>(())
        };
        // Also after a failure, because that may be a lack of space.
        let expired = expire.await.map_err(|error| match error.kind {
            ErrorKind::Denied => {
                error.context("prune; with a key that cannot delete, omit --keep and prune with another")
            }
            _ => error.context("prune"),
        });
        let record = async {
            let counted = if own_storage.is_some() { Vec::new() } else { catalog.updated(&repository).await?.backups };
            record_catalog(cluster, &repository, counted).await?;
            DamageReport(cluster).review(&repository).await
        };
        let expired = expired.and(Box::pin(record).await);
        failure.or(checkpoint.incomplete.map(Error::damaged)).map_or(expired, Err).map(|()| summary)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_checkpoint_of_release_5_continues_and_each_repository_has_its_own_progress() {
        let verification = json!({ "next": 7, "completed_ms": 9 });
        let fifth = json!({ "occurrence": [1, 2, 3], "began_ms": 4, "done": [0], "verification": verification });
        let mut checkpoint = Checkpoint::deserialize(fifth).unwrap();
        let ids = [Id::of(b"first"), Id::of(b"second")];
        for (id, expected) in [(ids[0], (1, Some(9))), (ids[1], (0, None)), (ids[0], (0, Some(9)))] {
            checkpoint.turn_to(id, &ids);
            checkpoint = Checkpoint::deserialize(json!(checkpoint)).unwrap();
            assert_eq!((checkpoint.done.len(), checkpoint.upkeep.verification.completed_ms()), expected);
        }
        let unused = json!({ "verification": Verification::default(), "baseline": null, "runs_since_prune": 0 });
        let sixth = json!({
            "occurrence": [1, 2, 3], "began_ms": 4, "done": [], "has_verified": false, "has_damage": false,
            "repository": ids[0], "verification": verification, "baseline": null, "runs_since_prune": 0,
            "absent": { ids[1].to_string(): unused },
        });
        assert_eq!(json!(checkpoint), sixth);
    }
}
