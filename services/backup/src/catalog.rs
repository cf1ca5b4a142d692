//! The backups that ika has made in a repository.

use std::collections::{BTreeMap, HashSet};

use backup_repository::{Id, Manifest, ManifestSettings, Manifests, Repository};
use client::{Error, Result};
use jobs::Retention;
use serde::{Deserialize, Serialize};

use crate::{Source, findings::Findings};

pub(crate) const SOURCE_TAG: &str = "ika:";
pub(crate) const JOB_TAG: &str = "ika-job:";
pub(crate) const RUN_TAG: &str = "ika-run:";
pub(crate) const INCOMPLETE_TAG: &str = "ika-incomplete";

/// What a backup cost, and what the next one needs to know. A restore does not depend on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Summary {
    /// The bytes of the source, with its holes.
    pub size: u64,
    /// The bytes that were read from the cluster.
    pub bytes_read: u64,
    /// The bytes of packs and indexes that were sent to the remote.
    pub bytes_sent: u64,
    /// The id of the image or volume. Another one with the same name has another id.
    pub(crate) origin: String,
    /// The id of the snapshot that was read.
    pub(crate) snapshot: u64,
    /// Identifies the state that was read, which the numbers above do not (decision 0710). Since release 7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<u64>,
    /// The bytes of the chunks that are wrong in the preceding backup, which an earlier release has made.
    #[serde(skip_serializing_if = "is_zero")]
    pub bytes_corrected: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// One backup.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Backup {
    /// restic's id of the snapshot.
    pub id: Id,
    /// What was backed up.
    pub source: Source,
    /// The job that made it, if any.
    pub job: Option<String>,
    /// Its time, its root, and the cluster's id as the host name.
    pub manifest: Manifest,
    /// All zero if restic has rewritten the manifest.
    pub summary: Summary,
    /// What the backup could not read. Known only to the process that has made it.
    pub(crate) omissions: Findings,
}

impl Backup {
    /// `None` for a backup of another program.
    pub(crate) fn of(id: Id, manifest: Manifest) -> Option<Self> {
        let tag = |prefix| manifest.tags.iter().find_map(|tag| tag.strip_prefix(prefix));
        let (source, job) = (tag(SOURCE_TAG)?.parse().ok()?, tag(JOB_TAG).map(str::to_owned));
        let summary = Summary::deserialize(&manifest.ika).unwrap_or_default();
        Some(Self { id, source, job, summary, manifest, omissions: Findings::default() })
    }

    /// Whether another program has written the manifest, and possibly changed the files: restic's `repair snapshots`,
    /// `rewrite`, `tag` and `copy` all drop the summary.
    pub fn is_rewritten(&self) -> bool {
        self.manifest.ika.is_null()
    }

    /// The run of `all` that the backup belongs to: the time at which that run began, in milliseconds since 1970.
    pub fn run(&self) -> Option<u64> {
        self.manifest.tags.iter().find_map(|tag| tag.strip_prefix(RUN_TAG)?.parse().ok())
    }

    /// Whether some files or objects of the source could not be read.
    pub fn is_incomplete(&self) -> bool {
        self.manifest.tags.iter().any(|tag| tag == INCOMPLETE_TAG)
    }

    /// A warning if this backup has found wrong bytes in the preceding one.
    pub fn correction_warning(&self) -> Option<String> {
        let (Self { id, source, .. }, bytes) = (self, self.summary.bytes_corrected);
        (bytes > 0).then(|| {
            format!(
                "the last backup of {source} before {} has up to {bytes} wrong bytes, as may all backups since the \
                 server returned to an earlier state; {0} and later backups are right",
                id.short()
            )
        })
    }

    /// Fails if a backup that has just been made is incomplete, and names what it lacks.
    pub fn check_complete(&self) -> Result<()> {
        if self.omissions.is_empty() {
            return Ok(());
        }
        let Self { id, source, omissions, .. } = self;
        Err(Error::damaged(format!("the backup {} of {source} is incomplete: cannot read {omissions}", id.short())))
    }
}

/// The backups of a repository at one moment.
#[derive(Debug)]
#[non_exhaustive]
pub struct Catalog {
    /// Oldest first.
    pub backups: Vec<Backup>,
    /// The manifests that cannot be read.
    pub damaged: Vec<(Id, Error)>,
    /// Whether another program also has backups in the repository.
    pub(crate) has_foreign: bool,
}

fn is_source(text: &str) -> bool {
    text.contains(':') || text == "cluster" || text == "all"
}

impl Catalog {
    /// Reads all manifests.
    pub async fn read(repository: &Repository) -> Result<Self> {
        repository.manifests().await.map(Self::of)
    }

    /// The present catalog of the same repository. Reads only the manifests that are new.
    pub(crate) async fn updated(&self, repository: &Repository) -> Result<Self> {
        let known = self.backups.iter().map(|backup| (backup.id, backup.manifest.clone())).collect();
        repository.manifests_with(ManifestSettings::default().reusing(known)).await.map(Self::of)
    }

    fn of(Manifests { readable, damaged, .. }: Manifests) -> Self {
        let count = readable.len();
        let backups: Vec<_> = readable.into_iter().filter_map(|(id, manifest)| Backup::of(id, manifest)).collect();
        Self { has_foreign: backups.len() < count, backups, damaged }
    }

    /// The selected backups of each source of each cluster, oldest first.
    pub(crate) fn series(&self, is_selected: impl Fn(&Backup) -> bool) -> Vec<Vec<&Backup>> {
        let mut series = BTreeMap::<_, Vec<&Backup>>::new();
        for backup in self.backups.iter().filter(|backup| is_selected(backup)) {
            series.entry((&backup.manifest.hostname, &backup.source)).or_default().push(backup);
        }
        series.into_values().collect()
    }

    /// The one id that begins with `prefix`. Its manifest may be damaged.
    pub fn complete_id(&self, prefix: &str) -> Result<Id> {
        if !(4..=64).contains(&prefix.len()) || !prefix.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(Error::invalid(format!("invalid backup id `{prefix}`: expected 4 to 64 hexadecimal digits")));
        }
        let ids = self.backups.iter().map(|backup| backup.id).chain(self.damaged.iter().map(|(id, _)| *id));
        match ids.filter(|id| id.to_string().starts_with(&prefix.to_ascii_lowercase())).collect::<Vec<_>>()[..] {
            [id] => Ok(id),
            [] => Err(Error::not_found(format!("backup `{prefix}` does not exist; `ika backup ls` lists the backups"))),
            _ => Err(Error::invalid(format!("several backups begin with `{prefix}`; give more digits"))),
        }
    }

    /// The backup with an id that begins with `text`, or the newest backup of the source `text`.
    pub fn select(&self, text: &str) -> Result<&Backup> {
        if is_source(text) {
            let source: Source = text.parse()?;
            if let Some((_, error)) = self.damaged.first() {
                return Err(error.clone().context("the newest backup is unknown; name a backup by its id"));
            }
            let newest = self.backups.iter().rfind(|backup| backup.source == source);
            return newest.ok_or_else(|| Error::not_found(format!("the repository has no backup of {source}")));
        }
        let id = self.complete_id(text)?;
        match self.damaged.iter().find(|(other, _)| *other == id) {
            Some((_, error)) => Err(error.clone()),
            None => Ok(self.backups.iter().find(|backup| backup.id == id).expect("the id is in one of the lists")),
        }
    }

    /// Acts as [`Self::select`] for a restore into the cluster with the id `cluster`. If several clusters have backups of
    /// the source, it selects that cluster's, or else fails. Also returns the newest backup of each other cluster.
    pub fn select_for(&self, text: &str, cluster: Option<&str>) -> Result<(&Backup, Vec<&Backup>)> {
        let selected = self.select(text)?;
        let of_source = self.backups.iter().filter(|backup| is_source(text) && backup.source == selected.source);
        let mut newest: BTreeMap<&str, &Backup> = of_source.map(|it| (it.manifest.hostname.as_str(), it)).collect();
        if newest.len() <= 1 {
            return Ok((selected, Vec::new()));
        }
        let Some(own) = cluster.and_then(|cluster| newest.remove(cluster)) else {
            let ids: Vec<_> = newest.iter().map(|(cluster, it)| format!("{} of {cluster:.8}", it.id.short())).collect();
            return Err(Error::invalid(format!(
                "several clusters have backups of {text}; name one by its id, such as {}",
                ids.join(" or ")
            )));
        };
        Ok((own, newest.into_values().collect()))
    }

    /// The selected backups that `retention` does not keep. It applies to each source of each cluster by itself.
    /// The newest backup that is neither incomplete nor rewritten always stays.
    ///
    /// The backups of a run of `all` stay while that run does. They go with it if a later run is complete, so that
    /// those of a deleted source expire too.
    pub fn expired(&self, retention: &Retention, is_selected: impl Fn(&Backup) -> bool) -> Vec<&Backup> {
        let mut expired = Vec::new();
        for backups in self.series(&is_selected) {
            let times: Vec<u64> = backups.iter().map(|backup| backup.manifest.time.milliseconds()).collect();
            let whole = backups.iter().rfind(|it| !it.is_incomplete() && !it.is_rewritten()).map(|backup| backup.id);
            let unkept = backups.into_iter().zip(retention.keeps(&times)).filter(|(_, kept)| !kept).map(|pair| pair.0);
            expired.extend(unkept.filter(|backup| Some(backup.id) != whole));
        }
        self.follow_runs(&expired, is_selected)
    }

    fn follow_runs(&self, expired: &[&Backup], is_selected: impl Fn(&Backup) -> bool) -> Vec<&Backup> {
        let expired: HashSet<Id> = expired.iter().map(|backup| backup.id).collect();
        let is_kept_run = |backup: &&Backup| backup.source == Source::All && !expired.contains(&backup.id);
        let kept_runs: Vec<&Backup> = self.backups.iter().filter(is_kept_run).collect();
        let goes = |backup: &&Backup| {
            if backup.source == Source::All || backup.run().is_none() {
                return expired.contains(&backup.id);
            }
            let runs = || kept_runs.iter().filter(|run| run.manifest.hostname == backup.manifest.hostname);
            // Another job's run may have overtaken the run of this backup, which is then still in progress.
            let is_superseded = runs().any(|run| {
                run.run() > backup.run() && run.job == backup.job && !run.is_incomplete() && is_selected(run)
            });
            !runs().any(|run| run.run() == backup.run()) && (is_superseded || expired.contains(&backup.id))
        };
        let mut going: Vec<&Backup> = self.backups.iter().filter(|backup| is_selected(backup)).filter(goes).collect();
        // A run goes before its backups, so that an interrupted removal leaves no run without them.
        going.sort_by_key(|backup| (backup.source != Source::All, &backup.manifest.hostname, &backup.source));
        going
    }
}
