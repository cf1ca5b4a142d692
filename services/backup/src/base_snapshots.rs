//! The snapshots that images and volumes keep as the base of their next backup, one for each repository.
//!
//! Such a snapshot holds on to overwritten data. Without it, the next backup reads more, but sends no more.
//!
//! The removal of an image or a subvolume removes its base snapshots. `ika remote rm` removes those of its
//! repositories, and so does `--replace` with another repository elsewhere. A backup removes the unused ones that
//! belong to no remote, or to one of several disks that take turns. A backup that is killed leaves its snapshot until
//! the next one succeeds, so killed attempts leave at most five.

use std::{collections::BTreeSet, time::Duration};

use backup_repository::Id;
use block::{BACKUP_SNAPSHOT_PREFIX, Image, OpenOptions, is_backup_snapshot};
use client::{Cluster, Error, Result};

use crate::{Remotes, Source, Survey, findings::Findings, objects, volume::Volume};

/// A disk or a location that has had no backup for this long loses its snapshot.
const UNUSED_MS_MAX: u64 = 60 * 86_400_000;
/// The random digits after the time in a name, as a factor. Earlier programs accept only one 64-bit number there.
const RANDOM_FACTOR: u64 = 1_000_000;
/// The oldest snapshots of a repository, and the newest ones, that a backup leaves alone when it begins.
const SPARED_AT_EACH_END: usize = 2;
/// A source whose PGs or metadata server are down would keep the command waiting.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(60);

/// Begins the names of the snapshots that backups into a repository take. The time of the backup follows.
pub(crate) fn prefix(repository: Id) -> String {
    format!("{BACKUP_SNAPSHOT_PREFIX}{}-", repository.short())
}

/// The name of a new snapshot: the time in milliseconds, and six random digits.
pub(crate) fn name(repository: Id, time_ms: u64, random: u64) -> String {
    format!("{}{time_ms}{:06}", prefix(repository), random % RANDOM_FACTOR)
}

/// When a backup took a snapshot. Before release 7, the name has no random digits.
pub(crate) fn time_ms(name: &str) -> Option<u64> {
    let digits = name.rsplit('-').next().filter(|_| is_backup_snapshot(name))?;
    Some(digits.parse::<u64>().ok()? / if digits.len() > 13 { RANDOM_FACTOR } else { 1 })
}

/// The snapshots that a backup removes before it takes its own, so that killed attempts cannot use up the source's
/// limit. `names` are in the order of creation. The oldest may be the base, and those at both ends may be in use.
pub(crate) fn surplus(repository: Id, names: impl Iterator<Item = String>) -> Vec<String> {
    let prefix = prefix(repository);
    let own = names.filter(|name| is_backup_snapshot(name) && name.starts_with(&prefix));
    let mut surplus: Vec<String> = own.skip(SPARED_AT_EACH_END).collect();
    surplus.truncate(surplus.len().saturating_sub(SPARED_AT_EACH_END));
    surplus
}

/// Whether a backup took this snapshot long ago, for a repository that is not the only one of a remote.
pub(crate) async fn is_abandoned(cluster: &Cluster, name: &str, now_ms: u64) -> Result<bool> {
    if time_ms(name).is_none_or(|time_ms| now_ms.saturating_sub(time_ms) <= UNUSED_MS_MAX) {
        return Ok(false);
    }
    let remotes = Remotes(cluster).readable().await?;
    Ok(!remotes.iter().any(|remote| matches!(remote.repositories()[..], [only] if name.starts_with(&prefix(only)))))
}

/// Removes the snapshots that backups into these repositories have left in all images and volumes, and their marks.
pub async fn remove_base_snapshots(cluster: &Cluster, repositories: &BTreeSet<Id>) -> Result<()> {
    if repositories.is_empty() {
        return Ok(());
    }
    let goes = |name: &str| is_backup_snapshot(name) && repositories.iter().any(|id| name.starts_with(&prefix(*id)));
    let Survey { sources, unlisted } = Survey::take(cluster).await?;
    let mut failures = Findings::default();
    unlisted.into_iter().for_each(|(_, error)| failures.add(error));
    if let Err(error) = objects::remove_marks(cluster, repositories).await {
        failures.add(error);
    }
    for source in sources {
        match tokio::time::timeout(SOURCE_TIMEOUT, Box::pin(remove_from(cluster, &source, &goes))).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => failures.add(error.context(source)),
            Err(_) => {
                failures.add(format!("{source} does not reply, so the sources after it were skipped"));
                break;
            }
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(Error::retry(failures.to_string())) }
}

async fn remove_from(cluster: &Cluster, source: &Source, goes: &dyn Fn(&str) -> bool) -> Result<()> {
    match source {
        Source::Image(spec) => {
            let image = Image::open(cluster, spec, &OpenOptions::default()).await?;
            let remove = async {
                for snapshot in image.snapshots().await?.iter().filter(|snapshot| goes(&snapshot.name)) {
                    image.snapshot_remove(&snapshot.name).await?;
                }
                Ok(())
            };
            remove.await.and(image.close().await)
        }
        Source::Volume(file_system, name) => {
            let admin = Volume::find(cluster, file_system, name.as_deref()).await?.admin(cluster).await?;
            let remove = async {
                for snapshot in admin.snapshots().await?.iter().filter(|snapshot| goes(&snapshot.name)) {
                    admin.remove_snapshot(&snapshot.name).await?;
                }
                Ok(())
            };
            let outcome = remove.await;
            admin.close().await;
            outcome
        }
        _ => Ok(()),
    }
}
