//! Manifests, which restic calls snapshots: one file for each complete backup.

use std::collections::HashMap;

use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use types::{Error, ErrorKind, Result};

use crate::{
    Id, Repository, Timestamp,
    repository::{SMALL_REQUESTS_AT_ONCE, SNAPSHOTS, from_json},
};

/// One backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// When the backup began.
    pub time: Timestamp,
    /// The root directory.
    pub tree: Id,
    /// restic groups backups by `hostname` and these.
    #[serde(default)]
    pub paths: Vec<String>,
    /// Where the data comes from.
    #[serde(default)]
    pub hostname: String,
    /// Labels, by which restic can select backups.
    #[serde(default)]
    pub tags: Vec<String>,
    /// Statistics. restic ignores them, and drops them when it rewrites the manifest.
    #[serde(default)]
    pub ika: serde_json::Value,
}

/// The manifests of a repository.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Manifests {
    /// Oldest first.
    pub readable: Vec<(Id, Manifest)>,
    /// Each with the reason why it cannot be read.
    pub damaged: Vec<(Id, Error)>,
}

/// How manifests are listed. By default, all of them are read.
#[derive(Debug, Clone, Default)]
pub struct ManifestSettings {
    known: HashMap<Id, Manifest>,
}

impl ManifestSettings {
    /// Takes these manifests as they are, if they are still listed. A manifest never changes.
    #[must_use]
    pub fn reusing(mut self, known: HashMap<Id, Manifest>) -> Self {
        self.known = known;
        self
    }
}

impl Repository {
    /// Reads all manifests. Call this before [`Self::load_index`], so that the index covers them.
    pub async fn manifests(&self) -> Result<Manifests> {
        self.manifests_with(ManifestSettings::default()).await
    }

    /// Lists all manifests, and reads those that `settings` lacks.
    pub async fn manifests_with(&self, settings: ManifestSettings) -> Result<Manifests> {
        let ManifestSettings { mut known } = settings;
        let mut listed = self.list_for_cache(SNAPSHOTS).await?;
        known.retain(|id, _| listed.remove(id).is_some());
        let read = |(id, _)| async move { (id, self.read_cached((SNAPSHOTS, id), false, from_json::<Manifest>).await) };
        let mut files = stream::iter(listed).map(read).buffered(SMALL_REQUESTS_AT_ONCE);
        let mut manifests = Manifests { readable: known.into_iter().collect(), damaged: Vec::new() };
        let mut absent = Vec::new();
        while let Some((id, outcome)) = files.next().await {
            match outcome {
                Ok(manifest) => manifests.readable.push((id, manifest)),
                Err(error) if error.kind == ErrorKind::Damaged => manifests.damaged.push((id, error)),
                Err(error) if error.kind == ErrorKind::NotFound => absent.push((id, error)),
                Err(error) => return Err(error),
            }
        }
        // A backup may have been removed after the listing. If it was not, a prune must not go on without it.
        if !absent.is_empty() {
            let listed = self.list(SNAPSHOTS).await?;
            if let Some((_, error)) = absent.iter().find(|(id, _)| listed.contains_key(id)) {
                return Err(Error::retry(format!("the remote lists a backup that it does not return: {error}")));
            }
        }
        manifests.readable.sort_by_key(|(id, manifest)| (manifest.time, *id));
        Ok(manifests)
    }

    /// Reads these manifests from the remote, and returns the damaged ones with the cause.
    pub(crate) async fn verify_manifests(&self, ids: Vec<Id>) -> Result<Vec<(Id, String)>> {
        let read = |id| async move { (id, self.read_cached((SNAPSHOTS, id), true, from_json::<Manifest>).await) };
        let mut files = stream::iter(ids).map(read).buffered(SMALL_REQUESTS_AT_ONCE);
        let mut damaged = Vec::new();
        while let Some((id, outcome)) = files.next().await {
            match outcome {
                Err(error) if error.kind == ErrorKind::Damaged => damaged.push((id, error.message)),
                // The backup was removed meanwhile.
                Err(error) if error.kind == ErrorKind::NotFound && !self.list(SNAPSHOTS).await?.contains_key(&id) => {}
                outcome => drop(outcome?),
            }
        }
        Ok(damaged)
    }

    /// Removes a backup. A prune then frees the data that no other backup has.
    pub async fn remove_manifest(&self, id: Id) -> Result<()> {
        self.remove_file(SNAPSHOTS, id).await
    }
}
