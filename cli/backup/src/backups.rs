//! `ika backup`

use std::{path::Path, sync::Arc};

use backup::{
    Backup, BackupJob, BackupSpec, Catalog, DamageReport, Plan, Remote, Remotes, RestoreOptions, Session, Source,
};
use backup_repository::{Id, LockKind, PruneSettings, Repository};
use client::{Error, ErrorKind, Result};
use jobs::{Kind, Meter, Retention};
use serde_json::{Value, json};
use telemetry::clock::wall_clock_milliseconds;
use types::Release;

use crate::{
    arguments::{BackupVerb, Place, Rate, Restore, Timing},
    coverage, files,
    invocation::{Invocation, with_progress, with_progress_lines},
    job_commands::create_job,
    restore_all,
    text::{bytes, or_dash, table, time},
};

pub(crate) async fn run(call: &Invocation<'_>, verb: &BackupVerb) -> Result<()> {
    match verb {
        BackupVerb::Create { place, sources, rate, background: None } => create(call, place, sources, rate).await,
        BackupVerb::Create { place, sources, rate, background: Some(job) } => {
            let spec = BackupSpec {
                remote: place.remote.clone(),
                sources: sources.clone(),
                keep: None,
                verify_within_ms: None,
            };
            schedule(call, job, spec, None, rate).await
        }
        BackupVerb::Schedule { job, remote, sources, timing, keep, verify_within, rate } => {
            let verify_within_ms = verify_within.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
            let spec =
                BackupSpec { remote: remote.clone(), sources: sources.clone(), keep: keep.clone(), verify_within_ms };
            schedule(call, job, spec, Some(timing), rate).await
        }
        BackupVerb::Ls { place, sources } => {
            let catalog = Catalog::read(&*place.open(call).await?).await?;
            let listed: Vec<&Backup> = catalog.backups.iter().filter(|backup| is_among(backup, sources)).collect();
            show(call, &listed)?;
            for backup in listed.iter().filter(|backup| backup.is_incomplete() && !call.console.format.is_json()) {
                remark(call, &format!("the backup {} of {} is incomplete", backup.id.short(), backup.source));
            }
            catalog.damaged.into_iter().next().map_or(Ok(()), |(_, error)| Err(error))
        }
        BackupVerb::Files { place, backup, path } => {
            let repository = place.open(call).await?;
            let path = path.as_deref().unwrap_or_default();
            reading(call, &repository, files::list(call, place, &repository, backup, path)).await
        }
        BackupVerb::Get { place, backup, path, file } => {
            let repository = place.open(call).await?;
            reading(call, &repository, files::get(call, place, &repository, backup, path, file)).await
        }
        BackupVerb::Status => coverage::show(call).await,
        BackupVerb::Resume => restore_all::resume(call).await,
        BackupVerb::Verify { place, backups, quick } => {
            let repository = place.open(call).await?;
            reading(call, &repository, verify(call, place, &repository, backups, !quick)).await
        }
        BackupVerb::Restore(arguments) => {
            let remote = arguments.place.find(call).await?;
            let repository = remote.open().await?;
            reading(call, &repository, restore(call, &remote, &repository, arguments)).await
        }
        BackupVerb::Rm { place, ids } => {
            let repository = place.open(call).await?;
            let catalog = Catalog::read(&repository).await?;
            let ids: Vec<Id> = ids.iter().map(|id| catalog.complete_id(id)).collect::<Result<_>>()?;
            for id in &ids {
                repository.remove_manifest(*id).await?;
            }
            for warning in left_of_runs(&catalog, &ids, &place.remote) {
                remark(call, &warning);
            }
            coverage::follow_backups(call, place, &repository).await;
            review_damage(call, place, &repository).await;
            let text = || ids.iter().map(|id| format!("Removed the backup {}.\n", id.short())).collect();
            call.console.show(text, || json!({ "removed": ids }))
        }
        BackupVerb::Prune { place, sources, keep, keep_unfinished, dry_run } => {
            let repository = place.open(call).await?;
            let sparing_at_ms =
                if *keep_unfinished { Some(cluster_time_ms(call, place, &repository).await?) } else { None };
            let outcome = prune(call, &repository, sources, keep.as_ref(), sparing_at_ms, *dry_run).await;
            if !dry_run {
                review_damage(call, place, &repository).await;
            }
            outcome
        }
        BackupVerb::Unlock { place } => {
            let count = place.open(call).await?.break_locks().await?;
            call.console.show(|| format!("Locks removed: {count}."), || json!({ "removed": count }))
        }
    }
}

/// Names the backups that stay of each removed run of `all`.
fn left_of_runs(catalog: &Catalog, removed: &[Id], remote: &str) -> Vec<String> {
    let (gone, left): (Vec<&Backup>, Vec<_>) = catalog.backups.iter().partition(|it| removed.contains(&it.id));
    let warning = |run: &Backup| {
        let members = left.iter().filter(|it| it.run() == run.run() && it.manifest.hostname == run.manifest.hostname);
        let (id, ids) = (run.id.short(), members.map(|member| member.id.short()).collect::<Vec<_>>().join(" "));
        (!ids.is_empty()).then(|| {
            format!("the backups of the sources of the run {id} stay; `ika backup rm {remote} {ids}` removes them")
        })
    };
    gone.into_iter().filter(|it| it.source == Source::All && it.run().is_some()).filter_map(warning).collect()
}

/// A location may belong to no cluster.
async fn update_health(call: &Invocation<'_>, place: &Place, update: impl AsyncFnOnce(DamageReport<'_>) -> Result<()>) {
    if !place.is_location()
        && let Err(error) = Box::pin(async { update(DamageReport(call.cluster().await?)).await }).await
    {
        remark(call, &format!("cannot update the health check BACKUP_DAMAGED: {error}"));
    }
}

async fn review_damage(call: &Invocation<'_>, place: &Place, repository: &Arc<Repository>) {
    update_health(call, place, async |health| health.review(repository).await).await;
}

fn is_among(backup: &Backup, sources: &[Source]) -> bool {
    sources.is_empty() || sources.contains(&backup.source)
}

fn value_of(backup @ Backup { id, source, job, manifest, summary, .. }: &Backup) -> Value {
    json!({
        "id": id, "time": manifest.time, "source": source, "cluster": manifest.hostname, "job": job,
        "size": summary.size, "bytes_read": summary.bytes_read, "bytes_sent": summary.bytes_sent,
        "incomplete": backup.is_incomplete(), "rewritten": backup.is_rewritten(),
        "bytes_corrected": summary.bytes_corrected,
    })
}

fn show(call: &Invocation<'_>, backups: &[&Backup]) -> Result<()> {
    backups.iter().filter_map(|backup| backup.correction_warning()).for_each(|warning| remark(call, &warning));
    let row = |Backup { id, source, job, manifest, summary, .. }: &Backup| {
        let [size, read, sent] = [summary.size, summary.bytes_read, summary.bytes_sent].map(bytes);
        let (time, cluster) = (time(manifest.time.milliseconds()), format!("{:.8}", manifest.hostname));
        [id.short(), time, source.to_string(), size, read, sent, or_dash(job.clone()), cluster]
    };
    let text =
        || table(["ID", "TIME", "SOURCE", "SIZE", "READ", "SENT", "JOB", "CLUSTER"], backups.iter().copied().map(row));
    call.console.show(text, || backups.iter().copied().map(value_of).collect())
}

async fn check_sources(call: &Invocation<'_>, sources: &[Source]) -> Result<()> {
    for (at, source) in sources.iter().enumerate() {
        if sources[..at].contains(source) {
            return Err(Error::invalid(format!("the source {source} is given twice")));
        }
        if *source == Source::All && sources.len() > 1 {
            return Err(Error::invalid("invalid sources: `all` includes the others, and must be the only one"));
        }
        source.check_has_backups()?;
        source.check_exists(call.cluster().await?).await?;
    }
    for warning in backup::omitted_subvolumes(call.cluster().await?, sources).await? {
        remark(call, &warning);
    }
    Ok(())
}

async fn create(call: &Invocation<'_>, place: &Place, sources: &[Source], rate: &Rate) -> Result<()> {
    check_sources(call, sources).await?;
    let (cluster, meter) = (call.cluster().await?, Meter::new(rate.limit));
    let remote = place.find(call).await?;
    let repository = remote.open().await?;
    backup::own_storage_warning(cluster, &repository).await.inspect(|warning| remark(call, warning));
    DamageReport(cluster).choose_cache(&repository).await?;
    let session = Session::begin(&repository).await?;
    let mut made = Vec::new();
    let mut failure = None::<Error>;
    let now_ms = cluster.time().await?.now_ms();
    let back_up_all = async {
        if sources == [Source::All] {
            let saved = session.back_up_all(cluster, now_ms, None, &meter).await;
            made = saved.made;
            failure = saved.failure;
            return;
        }
        for source in sources {
            let outcome = session.back_up(cluster, source, None, &meter).await.and_then(|backup| {
                let outcome = backup.check_complete();
                made.push(backup);
                outcome
            });
            if let Err(error) = outcome {
                failure = Some(failure.take().map_or(error.clone(), |first| error.context(first)));
            }
        }
    };
    with_progress(&meter, back_up_all).await;
    let extend = session.extend_object_lock(|backup| made.iter().any(|new| new.id == backup.id));
    let (locked, checked) = tokio::join!(extend, remote.check_object_lock(&repository));
    let locked = locked.and(checked).map(|warning| warning.iter().for_each(|text| remark(call, text)));
    let outcome = session.end(failure.map_or(locked, Err)).await;
    if !made.is_empty() {
        coverage::follow_backups(call, place, &repository).await;
        review_damage(call, place, &repository).await;
        show(call, &made.iter().collect::<Vec<_>>())?;
    }
    outcome
}

async fn schedule(
    call: &Invocation<'_>,
    job: &str,
    spec: BackupSpec,
    timing: Option<&Timing>,
    rate: &Rate,
) -> Result<()> {
    Remotes(call.cluster().await?).get(&spec.remote).await?.check_holds_backups()?;
    check_sources(call, &spec.sources).await?;
    if spec.needs_fifth_release() && !call.cluster().await?.refresh_map().await?.daemons_support(Release::FIFTH) {
        return Err(Error::invalid(
            "a job with `all`, `objects:` or --verify-within needs `require_osd_release` 5; finish the upgrade first",
        ));
    }
    create_job(call, job, BackupJob.name(), json!(spec), timing, rate.limit).await?;
    coverage::publish(call).await
}

async fn reading(
    call: &Invocation<'_>,
    repository: &Arc<Repository>,
    work: impl Future<Output = Result<()>>,
) -> Result<()> {
    with_shared_lock(repository, &|warning| remark(call, warning), work).await
}

/// Runs `work` under a shared lock. A remote that is full or read-only takes no lock, and must still be readable.
pub(crate) async fn with_shared_lock<T>(
    repository: &Arc<Repository>,
    warn: &dyn Fn(&str),
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let work = Box::pin(work);
    match repository.lock(LockKind::Shared).await {
        Ok(lock) => {
            let outcome = work.await;
            lock.release_after(outcome).await
        }
        Err(error) if matches!(error.kind, ErrorKind::Full | ErrorKind::Denied) => {
            warn(&format!("continuing without a lock: {error}"));
            work.await
        }
        Err(error) => Err(error),
    }
}

pub(crate) fn remark(call: &Invocation<'_>, text: &str) {
    let line =
        if call.console.format.is_json() { json!({ "warning": text }).to_string() } else { format!("warning: {text}") };
    call.console.remark(&line);
}

async fn verify(
    call: &Invocation<'_>,
    place: &Place,
    repository: &Arc<Repository>,
    names: &[String],
    reads_data: bool,
) -> Result<()> {
    let (catalog, meter) = (Catalog::read(repository).await?, Meter::new(None));
    let (mut selected, unreadable): (Vec<&Backup>, &[_]) = match names {
        [] => (catalog.backups.iter().collect(), &catalog.damaged),
        names => (names.iter().map(|name| catalog.select(name)).collect::<Result<_>>()?, &[]),
    };
    let named_runs = selected.iter().filter(|backup| backup.source == Source::All && !names.is_empty());
    let mut plans = Vec::new();
    for run in named_runs {
        match Box::pin(Plan::read(repository, &run.id.to_string())).await {
            Err(error) if error.kind != ErrorKind::Damaged => return Err(error),
            plan => plans.push((run.id, plan)),
        }
    }
    // The backup of `all` only lists the backups that hold the data.
    for member in plans.iter().flat_map(|(_, plan)| plan).flat_map(Plan::backups) {
        if selected.iter().all(|backup| backup.id != member.id) {
            selected.push(member);
        }
    }
    let manifests: Vec<_> = selected.iter().map(|backup| (backup.id, backup.manifest.clone())).collect();
    let advance = |done: u64, total: u64| {
        meter.expect(total - meter.progress().total);
        meter.advance(done - meter.progress().done);
    };
    let mut report = with_progress(&meter, repository.verify(&manifests, reads_data, &advance)).await?;
    report.damaged_backups.extend(unreadable.iter().map(|(id, error)| (*id, error.to_string())));
    // These have all that ika saved, but are not as ika wrote them, or lack something of their source.
    let mut rewritten = Vec::new();
    let mut incomplete = Vec::new();
    for backup in &selected {
        if report.damaged_backups.iter().any(|(id, _)| *id == backup.id) {
            continue;
        }
        let checked = if backup.is_rewritten() { backup::check_rewritten(repository, backup).await } else { Ok(()) };
        let plan = plans.iter().find(|(run, _)| *run == backup.id).map(|(_, plan)| plan.as_ref());
        match checked.and(plan.transpose().map_err(Error::clone)) {
            Err(error) if error.kind == ErrorKind::Damaged => report.damaged_backups.push((backup.id, error.message)),
            Err(error) => return Err(error),
            Ok(plan) if backup.is_incomplete() || plan.is_some_and(|it| !it.is_whole()) => incomplete.push(backup.id),
            Ok(_) => rewritten.extend(backup.is_rewritten().then_some(backup.id)),
        }
    }
    if !report.problems.is_empty() || !report.damaged_backups.is_empty() {
        repository.discard_cache().await?;
    }
    let is_whole = reads_data && names.is_empty();
    update_health(call, place, async |health| health.note(repository, &report, is_whole).await).await;
    let (count, damaged) = (selected.len() + unreadable.len(), &report.damaged_backups);
    let text = || {
        let backups = damaged.iter().map(|(id, cause)| format!("backup {} is damaged: {cause}", id.short()));
        let intact = count - damaged.len() - rewritten.len() - incomplete.len();
        let rewritten = rewritten
            .iter()
            .map(|id| format!("backup {} was rewritten by another program, and lacks nothing", id.short()));
        let incomplete =
            incomplete.iter().map(|id| format!("backup {} is undamaged, but lacks a part of its source", id.short()));
        let total = format!("Intact backups: {intact} of {count}. Read {}.", bytes(report.bytes_read));
        let lines = report.problems.iter().cloned().chain(backups).chain(rewritten).chain(incomplete).chain([total]);
        lines.collect::<Vec<_>>().join("\n")
    };
    let value = || {
        let damaged: Value = damaged.iter().map(|(id, cause)| json!({ "id": id, "cause": cause })).collect();
        json!({
            "backups": count, "bytes_read": report.bytes_read, "problems": report.problems, "damaged": damaged,
            "rewritten": rewritten, "incomplete": incomplete,
        })
    };
    call.console.show(text, value)?;
    let remedy = match &report.unrecorded {
        Some(error) => format!("backups reuse the damaged data until a verification can record it: {error}"),
        None if report.problems.iter().any(|problem| problem.contains("`index/")) => {
            "run `restic rebuild-index`, and verify again".to_owned()
        }
        None => "back up again, remove the backups that stay damaged, and prune".to_owned(),
    };
    match damaged.first().map(|(_, cause)| cause).or(report.problems.first()) {
        Some(cause) => Err(Error::damaged(format!("the repository is damaged: {cause}; {remedy}"))),
        None => Ok(()),
    }
}

async fn restore(
    call: &Invocation<'_>,
    remote: &Remote,
    repository: &Arc<Repository>,
    arguments: &Restore,
) -> Result<()> {
    let Restore { backup, to, path, force, owner, data_pool, rate, .. } = arguments;
    let catalog = Catalog::read(repository).await?;
    if catalog.select(backup)?.source == Source::All {
        return Box::pin(restore_all::run(call, remote, repository, arguments)).await;
    }
    let is_for_directory = to.is_some() && catalog.select(backup)?.source == Source::Cluster;
    let own = if is_for_directory { None } else { Some(call.cluster().await?.map().cluster.to_string()) };
    let (backup, others) = catalog.select_for(backup, own.as_deref())?;
    for Backup { id, source, manifest, .. } in others {
        remark(
            call,
            &format!("the cluster {:.8} also has backups of {source}, such as {}", manifest.hostname, id.short()),
        );
    }
    repository.load_index().await?;
    let (target, remarks) = if let Some(directory) = to.as_ref().filter(|_| is_for_directory) {
        if *force || owner.is_some() || data_pool.is_some() || rate.limit.is_some() {
            return Err(Error::invalid("--force, --owner, --data-pool and --limit do not apply to a directory"));
        }
        if path.is_some() {
            return Err(Error::invalid("--path applies only to a bucket or a volume"));
        }
        backup::restore_state_files(repository, backup, Path::new(directory)).await?;
        (directory.clone(), Vec::new())
    } else {
        let (mut options, meter) = (RestoreOptions::default(), Meter::new(rate.limit));
        options.target = to.as_deref().map(str::parse).transpose()?;
        (options.force, options.owner, options.data_pool) = (*force, owner.clone(), data_pool.clone());
        options.path.clone_from(path);
        options.skips_unchanged = arguments.skip_unchanged;
        let work = backup::restore(call.cluster().await?, repository, backup, &options, &meter);
        let remarks = match arguments.report_progress {
            true => with_progress_lines(call.console, &meter, work).await?,
            false => with_progress(&meter, work).await?,
        };
        (options.target.as_ref().unwrap_or(&backup.source).to_string(), remarks)
    };
    let text = || {
        let (id, time) = (backup.id.short(), time(backup.manifest.time.milliseconds()));
        let notes: String = remarks.iter().map(|remark| format!("\nNote: {remark}.")).collect();
        let part = path.as_ref().map(|path| format!("`{path}` of ")).unwrap_or_default();
        format!("Restored {part}the backup {id} of {time} to {target}.{notes}")
    };
    call.console.show(text, || json!({ "backup": value_of(backup), "target": target, "notes": remarks }))
}

/// The time by which uploads expire. A location may belong to no cluster, so its newest backup gives the time.
/// The local clock can only make that earlier, in case a cluster with a wrong clock shares the repository.
async fn cluster_time_ms(call: &Invocation<'_>, place: &Place, repository: &Repository) -> Result<u64> {
    if !place.is_location() {
        return Ok(call.cluster().await?.time().await?.now_ms());
    }
    let catalog = Catalog::read(repository).await?;
    Ok(catalog.backups.last().map_or(0, |newest| newest.manifest.time.milliseconds().min(wall_clock_milliseconds())))
}

async fn prune(
    call: &Invocation<'_>,
    repository: &Arc<Repository>,
    sources: &[Source],
    keep: Option<&Retention>,
    sparing_at_ms: Option<u64>,
    is_dry_run: bool,
) -> Result<()> {
    let lock = if is_dry_run { None } else { Some(repository.lock(LockKind::Exclusive).await?) };
    let catalog = Catalog::read(repository).await?;
    let is_selected =
        |backup: &Backup| is_among(backup, sources) || (backup.run().is_some() && sources.contains(&Source::All));
    let expired = keep.map(|keep| catalog.expired(keep, is_selected)).unwrap_or_default();
    let Some(lock) = lock else { return show(call, &expired) };
    let expired: Vec<Id> = expired.iter().map(|backup| backup.id).collect();
    let outcome = lock.prune_with(&PruneSettings::default().expiring(&expired).sparing_unfinished(sparing_at_ms)).await;
    let pruned = lock.release_after(outcome).await?;
    if pruned.is_short_of_space {
        remark(call, "the remote is full, so partly used packs were not rewritten; prune again");
    }
    let text = || {
        let [deleted, retired] = [pruned.deleted_bytes, pruned.retired_bytes].map(bytes);
        format!("Backups removed: {}. Deleted {deleted}; the next prune deletes {retired}.", expired.len())
    };
    let value = || {
        json!({
            "removed": expired, "deleted_bytes": pruned.deleted_bytes,
            "retired_bytes": pruned.retired_bytes, "repacked_bytes": pruned.repacked_bytes,
        })
    };
    call.console.show(text, value)
}

#[cfg(test)]
mod tests {
    use std::{future::pending, process::ExitCode};

    use backup_repository::{BlobKind, Directory, Manifest, Node, NodeKind, Timestamp, Tree, Writer};
    use clap::Parser;

    use super::*;
    use crate::Command;

    #[derive(Parser)]
    struct Line {
        #[command(subcommand)]
        command: Command,
    }

    /// Also returns the repository's location and the path of its passphrase file.
    async fn create_repository(directory: &Path) -> Result<(Arc<Repository>, [String; 2])> {
        let [location, passphrase] = ["safe", "passphrase"].map(|name| format!("{}/{name}", directory.display()));
        std::fs::write(&passphrase, "secret").unwrap();
        Ok((Repository::create(Arc::new(Directory::new(&location)), "secret").await?, [location, passphrase]))
    }

    #[tokio::test]
    async fn the_local_clock_does_not_expire_the_uploads_of_a_failed_backup() -> Result<()> {
        let scratch = tempfile::tempdir().unwrap();
        let (repository, [location, passphrase]) = create_repository(scratch.path()).await?;
        let lock = repository.lock(LockKind::Shared).await?;
        let mut writer = Writer::new(&lock);
        writer.announce(String::new(), "/bucket/a".to_owned(), Timestamp::from_milliseconds(0));
        let uploads = writer.save(BlobKind::Data, vec!["upload".into()]).await?;
        writer.flush().await?;
        drop(writer);
        lock.release_after(Ok(())).await?;
        for (day, is_kept) in [(1, true), (40, false)] {
            let lock = repository.lock(LockKind::Shared).await?;
            let writer = Writer::new(&lock);
            let tree = writer.save_tree(&Tree::new(Vec::new())?).await?;
            let (time, tags) = (Timestamp::from_milliseconds(day * 86_400_000), vec!["ika:cluster".to_owned()]);
            let manifest = Manifest { time, tree, paths: Vec::new(), hostname: String::new(), tags, ika: json!({}) };
            writer.commit(&manifest).await?;
            drop(writer);
            lock.release_after(Ok(())).await?;
            let line = Line::parse_from([
                "ika",
                "backup",
                "prune",
                &location,
                "--keep-unfinished",
                "--passphrase-file",
                &passphrase,
            ]);
            assert_eq!(Box::pin(crate::run(&line.command, pending())).await, ExitCode::SUCCESS);
            repository.load_index().await?;
            assert_eq!(repository.has_all(BlobKind::Data, &uploads), is_kept, "day {day}");
        }
        Ok(())
    }

    #[tokio::test]
    async fn the_verification_of_a_run_covers_the_backups_of_its_sources() -> Result<()> {
        let scratch = tempfile::tempdir().unwrap();
        let (repository, [location, passphrase]) = create_repository(scratch.path()).await?;
        let lock = repository.lock(LockKind::Shared).await?;
        let writer = Writer::new(&lock);
        let setup = json!({ "settings": [], "keys": {}, "pools": {}, "file_systems": {}, "clients": {}, "jobs": {} });
        let inventory = json!({ "version": 1, "sources": ["bucket:a"], "origins": {}, "setup": setup }).to_string();
        let mut file = Node::new("all.json", NodeKind::File, 0o600);
        file.size = inventory.len() as u64;
        file.content = Some(writer.save(BlobKind::Data, vec![inventory.into()]).await?);
        let (intact, lost) = (writer.save_tree(&Tree::new(vec![file])?).await?, Id::of(b"lost"));
        for (run, bucket, code) in [(1, intact, 0), (2, lost, 8), (3, intact, 0)] {
            for (source, tree) in [("bucket:a", bucket), ("cluster", intact), ("all", intact)] {
                let (time, tags) =
                    (Timestamp::from_milliseconds(run), vec![format!("ika:{source}"), format!("ika-run:{run}")]);
                writer
                    .commit(&Manifest { time, tree, paths: Vec::new(), hostname: String::new(), tags, ika: json!({}) })
                    .await?;
            }
            let line =
                Line::parse_from(["ika", "backup", "verify", &location, "all", "--passphrase-file", &passphrase]);
            assert_eq!(Box::pin(crate::run(&line.command, pending())).await, ExitCode::from(code), "run {run}");
        }
        let catalog = Catalog::read(&repository).await?;
        let [run, bucket, state] = ["all", "bucket:a", "cluster"].map(|source| catalog.select(source).unwrap().id);
        let (id, left) = (run.short(), state.short());
        assert_eq!(
            left_of_runs(&catalog, &[run, bucket], "safe"),
            [format!("the backups of the sources of the run {id} stay; `ika backup rm safe {left}` removes them")]
        );
        assert!(left_of_runs(&catalog, &[bucket], "safe").is_empty());
        Ok(())
    }
}
