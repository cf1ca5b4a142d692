//! The line `backup` of `ika status`.
//!
//! A reader asks only the monitors, so the line needs neither a pool nor a remote. Two records lead to it:
//!
//! ```text
//! object `newest.REPOSITORY_ID` in the jobs' pool   {"SOURCE": TIME, …}, written after reading the repository's manifests
//! config-key `backup/status`                        `Published`, written after comparing those with the sources
//! ```
//!
//! A worker updates the line after each run, and looks for new sources every 5 minutes.
//!
//! The age is that of the source that has gone longest without a complete backup. Only this cluster's backups count, so
//! after a restore a source can be both `missing` and `restored`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use backup_repository::{Id, Repository};
use client::{Cluster, Error, ErrorKind, Result, records::BACKUP_STATUS};
use jobs::State;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use types::{JOBS_POOL, Release};

use crate::{Backup, Catalog, Remotes, Schedule, Source, limit_to_last_syncs, saver::to_json};

/// The names of each list in the monitors' value, and in the line.
const NAMES_STORED_MAX: usize = 50;
const NAMES_SHOWN_MAX: usize = 3;
/// How long `ika status` waits for this line.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The time of each source's newest complete backup.
type Newest = BTreeMap<Source, u64>;

fn object_name(repository: Id) -> String {
    format!("newest.{repository}")
}

/// Records which sources of the cluster have a complete backup in the repository, if the cluster has jobs.
pub async fn record_newest(cluster: &Cluster, repository: &Repository) -> Result<()> {
    record_catalog(cluster, repository, Catalog::read(repository).await?.backups).await
}

/// `backups` are those of the repository that count, oldest first.
pub(crate) async fn record_catalog(cluster: &Cluster, repository: &Repository, mut backups: Vec<Backup>) -> Result<()> {
    let map = cluster.refresh_map().await?;
    if !map.daemons_support(Release::FIFTH) || !map.pools.values().any(|pool| pool.name == JOBS_POOL) {
        return Ok(());
    }
    let own = map.cluster.to_string();
    backups.retain(|it| it.manifest.hostname == own && !it.is_incomplete() && !it.is_rewritten());
    let mut newest = content_times(&backups);
    Box::pin(limit_to_last_syncs(cluster, &mut newest)).await;
    // Of disks that take turns, the status shows the one that was used last.
    let mut remotes = Remotes(cluster).readable().await?;
    remotes.retain(|remote| remote.repositories().contains(&repository.id()));
    let ids: BTreeSet<Id> = remotes.iter().filter_map(|remote| remote.repository()).chain([repository.id()]).collect();
    for id in ids {
        cluster.pool(JOBS_POOL).await?.using_reserve().object(object_name(id)).write_full(to_json(&newest)).await?;
    }
    Ok(())
}

/// For each source, the latest time that the content of its newest backup can be from, in milliseconds since
/// 1970. `backups` are those of one cluster, oldest first.
///
/// The backups of a stalled mirror's secondary read the same snapshot again and again, so their content is at least as
/// old as the first of them. Any other backup has its own time.
pub fn content_times<'a>(backups: impl IntoIterator<Item = &'a Backup>) -> BTreeMap<Source, u64> {
    let (mut newest, mut first_read) = (Newest::new(), BTreeMap::new());
    for backup in backups {
        let Backup { source, manifest, summary, .. } = backup;
        let mut time_ms = manifest.time.milliseconds();
        if matches!(source, Source::Image(_) | Source::Volume(..)) && !backup.is_rewritten() {
            time_ms = *first_read.entry((&summary.origin, summary.snapshot, summary.token)).or_insert(time_ms);
        }
        newest.insert(source.clone(), time_ms);
    }
    newest
}

/// `None` if no remote of the schedules has a record.
async fn read_newest(cluster: &Cluster, schedules: &[Schedule]) -> Result<Option<Newest>> {
    let mut all: Option<Newest> = None;
    for name in schedules.iter().map(|schedule| &schedule.spec.remote).collect::<BTreeSet<_>>() {
        let read = async {
            let id = Remotes(cluster).get(name).await?.repository();
            let id = id.ok_or_else(|| Error::not_found("the remote has no repository"))?;
            cluster.pool(JOBS_POOL).await?.object(object_name(id)).read_all().await
        };
        let recorded: Newest = match read.await {
            Err(error) if error.kind == ErrorKind::NotFound => continue,
            bytes => serde_json::from_slice(&bytes?)
                .map_err(|error| Error::damaged(format!("invalid record of the remote {name}: {error}")))?,
        };
        let all = all.get_or_insert_default();
        for (source, time_ms) in recorded {
            let newest_ms = all.entry(source).or_default();
            *newest_ms = time_ms.max(*newest_ms);
        }
    }
    Ok(all)
}

/// The value of [`BACKUP_STATUS`]. It has times and no ages, so it changes only with the facts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Published {
    sources: usize,
    /// `None` until a repository has been read.
    backed_up: Option<usize>,
    missing: Vec<String>,
    oldest_ms: Option<u64>,
    verified_ms: Option<u64>,
    failing: Vec<String>,
    paused: Vec<String>,
}

impl Published {
    /// `unlisted` names the parts of the cluster that may have further sources.
    pub async fn gather(
        cluster: &Cluster,
        schedules: &[Schedule],
        sources: &[Source],
        unlisted: Vec<String>,
    ) -> Result<Self> {
        let newest = read_newest(cluster, schedules).await?;
        let time_of = |source: &Source| newest.as_ref()?.get(source).copied();
        let missing = sources.iter().filter(|source| newest.is_some() && time_of(source).is_none());
        let names = |is_named: fn(&Schedule) -> bool| -> Vec<String> {
            schedules.iter().filter(|it| is_named(it)).take(NAMES_STORED_MAX).map(|it| it.name.clone()).collect()
        };
        Ok(Self {
            sources: sources.len() + unlisted.len(),
            backed_up: newest.as_ref().map(|_| sources.iter().filter_map(time_of).count()),
            missing: missing.map(Source::to_string).chain(unlisted).take(NAMES_STORED_MAX).collect(),
            oldest_ms: sources.iter().filter_map(time_of).min(),
            verified_ms: schedules.iter().map(Schedule::verified_ms).min().flatten(),
            failing: names(|schedule| schedule.job.failures() > 0),
            paused: names(|schedule| schedule.job.state(0) == State::Paused),
        })
    }

    fn summary(&self, now_ms: u64) -> String {
        let age = |time_ms: u64| rounded(now_ms.saturating_sub(time_ms));
        let mut line = match self.backed_up {
            Some(count) => format!("{count} of {}", counted(self.sources as u64, "source")),
            None => "unknown until a schedule has run".to_owned(),
        };
        if let Some(oldest_ms) = self.oldest_ms {
            let verified = self.verified_ms.map(|time_ms| format!("verified {} ago", age(time_ms)));
            line += &format!(", {} old, {}", age(oldest_ms), verified.as_deref().unwrap_or("not yet fully verified"));
        }
        let missing = self.backed_up.map_or(0, |count| self.sources.saturating_sub(count));
        for (label, names, count) in [
            ("missing", &self.missing, missing),
            ("failing", &self.failing, self.failing.len()),
            ("paused", &self.paused, self.paused.len()),
        ] {
            if count > 0 {
                line += &format!("; {label}: {}", names[..names.len().min(NAMES_SHOWN_MAX)].join(", "));
            }
            if count > NAMES_SHOWN_MAX {
                line += &format!(" and {} more", count - NAMES_SHOWN_MAX);
            }
        }
        line.replace(char::is_control, " ")
    }
}

fn counted(count: u64, unit: &str) -> String {
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

/// In the largest unit of which it has two.
fn rounded(milliseconds: u64) -> String {
    let units = [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute")];
    let (size, unit) = units.into_iter().find(|(size, _)| milliseconds >= 2 * size).unwrap_or((1000, "second"));
    counted(milliseconds / size, unit)
}

/// What the schedules' remotes hold, as of the last run or change of a schedule, and the last survey of the sources.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Status {
    /// One line, such as `5 of 6 sources, 7 hours old, verified 2 days ago; missing: bucket:logs`.
    pub summary: String,
    /// The sources that a backup of `all` would save.
    pub sources: usize,
    /// The sources that are known to have a complete backup.
    pub backed_up: usize,
    /// The first 50 sources that are known to have none.
    pub missing: Vec<String>,
    /// The time of the oldest among the newest backups of the sources.
    pub oldest_ms: Option<u64>,
    /// Every schedule has finished a verification of all its data since this time.
    pub verified_ms: Option<u64>,
    /// The schedules whose last run has failed.
    pub failing: Vec<String>,
    /// The schedules that are paused.
    pub paused: Vec<String>,
    /// Whether every source has a backup, and no schedule fails or is paused.
    pub is_whole: bool,
}

impl Status {
    /// `None` without a schedule. Asks only the monitors.
    pub async fn read(cluster: &Cluster) -> Result<Option<Self>> {
        let Some(published) = cluster.record(BACKUP_STATUS).get::<Published>().await? else { return Ok(None) };
        let summary = published.summary(cluster.time().await?.now_ms());
        let Published { sources, backed_up, missing, oldest_ms, verified_ms, failing, paused } = published;
        let is_whole = backed_up == Some(sources) && failing.is_empty() && paused.is_empty();
        let backed_up = backed_up.unwrap_or(0);
        Ok(Some(Self { summary, sources, backed_up, missing, oldest_ms, verified_ms, failing, paused, is_whole }))
    }

    /// Adds the key `backup` to the reply of `status`, and returns whether it has. The key stays absent for a client
    /// that may not read the monitors' keys, and if the monitors have not replied after two seconds.
    pub async fn add_to(cluster: &Cluster, status: &mut Value) -> bool {
        let Some(fields) = status.as_object_mut() else { return false };
        let value = match tokio::time::timeout(READ_TIMEOUT, Box::pin(Self::read(cluster))).await {
            Ok(Ok(Some(found))) => json!(found),
            Ok(Err(error)) if error.kind == ErrorKind::Damaged => {
                json!({ "summary": format!("unknown: {error}"), "is_whole": false })
            }
            _ => return false,
        };
        fields.insert("backup".to_owned(), value);
        true
    }
}

#[cfg(test)]
mod tests {
    use backup_repository::{Manifest, Timestamp};

    use super::*;

    #[test]
    fn the_stored_value_is_fixed_and_its_line_names_all_that_is_wrong() {
        let stored = concat!(
            r#"{"sources":6,"backed_up":5,"missing":["bucket:logs"],"oldest_ms":147600000,"verified_ms":0,"#,
            r#""failing":[],"paused":[]}"#
        );
        let mut published: Published = serde_json::from_str(stored).unwrap();
        assert_eq!(to_json(&published), stored.as_bytes());
        let now_ms = 2 * 86_400_000;
        assert_eq!(published.summary(now_ms), "5 of 6 sources, 7 hours old, verified 2 days ago; missing: bucket:logs");
        published.backed_up = Some(1);
        published.missing = ["a", "b\n", "c", "d", "e"].map(str::to_owned).into();
        published.verified_ms = None;
        published.failing = vec!["nightly".to_owned()];
        assert_eq!(
            published.summary(147_601_000),
            "1 of 6 sources, 1 second old, not yet fully verified; missing: a, b , c and 2 more; failing: nightly"
        );
        assert_eq!(to_json(&Newest::from([(Source::Cluster, 7)])), br#"{"cluster":7}"#);
    }

    #[test]
    fn another_backup_of_the_same_snapshot_does_not_make_an_image_younger() {
        let backup = |(source, snapshot, time_ms): (&str, u64, u64)| {
            let (time, tags) = (Timestamp::from_milliseconds(time_ms), vec![format!("ika:{source}")]);
            let (tree, ika) = (Id::of(b""), json!({ "origin": source, "snapshot": snapshot }));
            Backup::of(tree, Manifest { time, tree, paths: Vec::new(), hostname: String::new(), tags, ika }).unwrap()
        };
        let first = [("image:a/stale", 4, 1), ("image:a/live", 4, 2), ("cluster", 0, 3)];
        let second = [("image:a/stale", 4, 11), ("image:a/live", 5, 12), ("cluster", 0, 13)];
        let newest = content_times(&first.into_iter().chain(second).map(backup).collect::<Vec<_>>());
        assert_eq!(json!(newest), json!({ "image:a/stale": 1, "image:a/live": 12, "cluster": 13 }));
    }
}
