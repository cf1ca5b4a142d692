//! `ika backup status`, and the updates of the health check `BACKUP_MISSING` and of the line in `ika status`.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use backup::{Backup, Catalog, Remotes, Schedule, Source, Survey};
use backup_repository::Repository;
use client::{Cluster, Error, Result};
use jobs::State;
use platform::Repeating;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    arguments::Place,
    backups::remark,
    invocation::Invocation,
    text::{age, or_dash, table},
};

/// Each update may list all buckets and images.
const PUBLISH_INTERVAL: Duration = Duration::from_mins(5);
/// How often a worker checks whether a schedule has changed or has ended a run.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The status reads only the remotes of schedules, so it cannot say that no backup exists.
const NO_SCHEDULE: &str = "No backup is scheduled; `ika backup schedule nightly REMOTE all` covers everything.\n\
                           `ika backup ls REMOTE` lists the backups that were made without a schedule.";

/// Follows a change of the schedules. A failure is only a warning, because a worker repeats the update.
pub(crate) async fn publish(call: &Invocation<'_>) -> Result<()> {
    if let Err(error) = Box::pin(backup::publish_coverage(call.cluster().await?)).await {
        remark(call, &format!("cannot find the sources without a schedule: {error}"));
    }
    Ok(())
}

/// Follows a command that has added or removed backups. A location may belong to no cluster.
pub(crate) async fn follow_backups(call: &Invocation<'_>, place: &Place, repository: &Arc<Repository>) {
    let follow = async {
        let cluster = call.cluster().await?;
        if Schedule::list(cluster).await?.iter().any(|schedule| schedule.spec.remote == place.remote)
            && backup::own_storage_warning(cluster, repository).await.is_none()
        {
            backup::record_newest(cluster, repository).await?;
            backup::publish_coverage(cluster).await?;
        }
        Ok::<(), Error>(())
    };
    if !place.is_location()
        && let Err(error) = Box::pin(follow).await
    {
        remark(call, &format!("cannot update the backup line of `ika status`: {error}"));
    }
}

pub(crate) async fn keep_publishing(cluster: &Cluster) -> Infallible {
    let mut published = None;
    let mut due = Instant::now();
    let mut ticks = Repeating::new("find the sources without a backup schedule", POLL_INTERVAL);
    loop {
        ticks.tick().await;
        let progress = |it: Schedule| (it.name, it.job.last_outcome().cloned(), it.job.state(0) == State::Paused);
        // The update reports a failure of this listing.
        let seen = Schedule::list(cluster).await.ok().map(|all| all.into_iter().map(progress).collect::<Vec<_>>());
        if seen == published && Instant::now() < due {
            continue;
        }
        published = seen;
        due = Instant::now() + PUBLISH_INTERVAL;
        ticks.finish(Box::pin(backup::publish_coverage(cluster)).await);
    }
}

/// The backups of all clusters in the schedules' remotes, oldest first, each with the name of its remote.
async fn read_backups(call: &Invocation<'_>, schedules: &[Schedule]) -> Result<Vec<(String, Backup)>> {
    let cluster = call.cluster().await?;
    let mut backups = Vec::new();
    for name in schedules.iter().map(|schedule| &schedule.spec.remote).collect::<BTreeSet<_>>() {
        let read = async {
            let repository = Remotes(cluster).get(name).await?.open().await?;
            if let Some(warning) = backup::own_storage_warning(cluster, &repository).await {
                remark(call, &warning);
                return Ok(Vec::new());
            }
            Catalog::read(&repository).await.map(|catalog| catalog.backups)
        };
        let counted = read.await.map_err(|error| error.context(format!("read the remote {name}")))?;
        backups.extend(counted.into_iter().map(|backup| (name.clone(), backup)));
    }
    backups.sort_by_key(|(_, backup)| backup.manifest.time);
    Ok(backups)
}

/// Says how the sources in `restored` get a backup of their own. The earlier one lacks later changes, and the source may
/// be a new one with the same name.
fn restore_note(schedules: &[Schedule], restored: &BTreeMap<Source, (String, Backup)>, now_ms: u64) -> Option<String> {
    let schedule = schedules.iter().find(|it| restored.keys().any(|source| it.covers(source)))?;
    let condition = if schedule.job.state(now_ms) == State::Paused { " after `ika backup resume`" } else { "" };
    Some(format!("\nTo back up the restored sources now, run `ika job run {}`{condition}.", schedule.name))
}

pub(crate) async fn show(call: &Invocation<'_>) -> Result<()> {
    let cluster = call.cluster().await?;
    let schedules = Schedule::list(cluster).await?;
    let now_ms = cluster.time().await?.now_ms();
    let ago = |time_ms: Option<u64>| time_ms.map(|time_ms| format!("{} ago", age(now_ms.saturating_sub(time_ms))));
    let job_row = |it: &Schedule| {
        let [success, verified] = [it.job.last_success_ms(), it.verified_ms()].map(|time_ms| or_dash(ago(time_ms)));
        [it.name.clone(), it.spec.remote.clone(), it.job.state(now_ms).name().to_owned(), success, verified]
    };
    let jobs = table(["SCHEDULE", "REMOTE", "STATE", "LAST SUCCESS", "ALL VERIFIED"], schedules.iter().map(job_row));
    let backups = read_backups(call, &schedules).await.inspect_err(|_| {
        // The schedules need no remote, and show since when it has failed.
        if !call.console.format.is_json() {
            call.console.remark(jobs.trim_end());
        }
    })?;
    let id = cluster.map().cluster.to_string();
    let (own, mut foreign): (Vec<_>, Vec<_>) = backups.into_iter().partition(|entry| entry.1.manifest.hostname == id);
    let mut content_times = backup::content_times(own.iter().map(|(_, backup)| backup));
    Box::pin(backup::limit_to_last_syncs(cluster, &mut content_times)).await;
    let newest: BTreeMap<Source, (String, Backup)> =
        own.into_iter().map(|entry| (entry.1.source.clone(), entry)).collect();
    let mut sources = Survey::take(cluster).await?.complete()?;
    sources.push(Source::Cluster);
    let jobs_of = |source: &Source| -> Vec<&str> {
        schedules.iter().filter(|schedule| schedule.covers(source)).map(|schedule| schedule.name.as_str()).collect()
    };
    let missing: Vec<String> = sources.iter().filter(|it| !newest.contains_key(it)).map(Source::to_string).collect();
    foreign.retain(|(_, backup)| !newest.contains_key(&backup.source) && sources.contains(&backup.source));
    let origins = if foreign.is_empty() { Vec::new() } else { backup::restored_from(cluster).await? };
    foreign.retain(|(_, backup)| origins.contains(&backup.manifest.hostname) && !backup.is_incomplete());
    let restored: BTreeMap<Source, (String, Backup)> =
        foreign.into_iter().map(|entry| (entry.1.source.clone(), entry)).collect();
    let note = restore_note(&schedules, &restored, now_ms).unwrap_or_default();
    let text = || {
        if schedules.is_empty() {
            return NO_SCHEDULE.to_owned();
        }
        let source_row = |source: &Source| {
            let found = newest.get(source).or(restored.get(source));
            let time_ms = found.map(|(_, backup)| backup.manifest.time.milliseconds());
            let stale = ago(content_times.get(source).copied().filter(|&content_ms| Some(content_ms) < time_ms));
            let time = or_dash(ago(time_ms)) + &stale.map(|ago| format!(", no sync since {ago}")).unwrap_or_default();
            let mark = if found.is_some_and(|(_, backup)| backup.is_incomplete()) { ", incomplete" } else { "" };
            let mark = if restored.contains_key(source) { ", before the restore" } else { mark };
            let jobs = Some(jobs_of(source).join(",")).filter(|jobs| !jobs.is_empty());
            [source.to_string(), time + mark, or_dash(found.map(|(remote, _)| remote.clone())), or_dash(jobs)]
        };
        let rows = table(["SOURCE", "NEWEST BACKUP", "REMOTE", "SCHEDULE"], sources.iter().map(source_row));
        let is_incomplete = |source: &&Source| newest.get(source).is_some_and(|(_, backup)| backup.is_incomplete());
        let incomplete: Vec<String> = sources.iter().filter(is_incomplete).map(Source::to_string).collect();
        let earlier: Vec<String> = restored.keys().map(Source::to_string).collect();
        let missing: Vec<String> = missing.iter().filter(|source| !earlier.contains(source)).cloned().collect();
        let gaps = [("incomplete", &incomplete), ("only from before the restore", &earlier), ("missing", &missing)];
        let gaps = gaps.into_iter().filter(|gap| !gap.1.is_empty());
        let lacking = gaps.map(|(label, names)| format!("; {label}: {}", names.join(" "))).collect::<Vec<_>>().concat();
        format!(
            "{jobs}\n{rows}\nSources with a backup: {} of {}{lacking}{note}",
            sources.len() - missing.len(),
            sources.len()
        )
    };
    let job_value = |it: &Schedule| {
        json!({
            "name": it.name, "remote": it.spec.remote, "state": it.job.state(now_ms).name(),
            "last_success_ms": it.job.last_success_ms(), "verified_ms": it.verified_ms(),
        })
    };
    let source_value = |source: &Source| {
        let backup = newest.get(source).map(|(remote, it)| {
            json!({
                "remote": remote, "id": it.id, "time": it.manifest.time, "incomplete": it.is_incomplete(),
                "content_ms": content_times.get(source),
            })
        });
        json!({ "source": source, "schedules": jobs_of(source), "backup": backup })
    };
    let value = || {
        let jobs: Value = schedules.iter().map(job_value).collect();
        let rows: Value = sources.iter().map(source_value).collect();
        json!({ "schedules": jobs, "sources": rows, "missing": missing, "restored": Vec::from_iter(restored.keys()) })
    };
    call.console.show(text, value)
}
