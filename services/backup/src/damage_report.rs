//! The health check `BACKUP_DAMAGED`. A verification raises it, and each later change of the repository reviews it.

use std::sync::Arc;

use backup_repository::{Id, LockKind, Repository, Verified};
use client::{Cluster, ErrorKind, Result, records::BACKUP_DAMAGED};
use protection::records::DamagedBackups;
use serde_json::json;
use types::Release;

use crate::{Catalog, check_rewritten};

/// Keeps the monitors' value small.
const NAMED_MAX: usize = 20;

/// The damaged backups of a cluster's repositories.
#[derive(Debug, Clone, Copy)]
pub struct DamageReport<'a>(pub &'a Cluster);

impl DamageReport<'_> {
    /// Publishes the result of a verification. `is_whole` says that it has read all data of all backups.
    pub async fn note(self, repository: &Arc<Repository>, verified: &Verified, is_whole: bool) -> Result<()> {
        if verified.damaged_backups.is_empty() && !is_whole {
            return self.review(repository).await;
        }
        let was_unrecorded = !is_whole && self.load(repository).await?.is_some_and(|old| old.is_unrecorded);
        self.store(repository, &verified.damaged_backups, was_unrecorded || verified.unrecorded.is_some()).await
    }

    /// If the repository has had damaged backups, finds out which are neither healed nor removed.
    pub async fn review(self, repository: &Arc<Repository>) -> Result<()> {
        if self.load(repository).await?.is_none_or(|old| old.is_unrecorded) {
            return Ok(());
        }
        repository.disable_cache();
        let lock = repository.lock(LockKind::Shared).await?;
        let damaged = Box::pin(find_damaged(repository)).await;
        self.store(repository, &lock.release_after(damaged).await?, false).await
    }

    /// Enables the repository's cache, unless a verification on any host may have found damage that the cache hides.
    pub async fn choose_cache(self, repository: &Repository) -> Result<()> {
        match self.load(repository).await {
            Ok(None) => repository.enable_cache().await,
            // A backup does not need the right to read the record.
            Ok(Some(_)) | Err(_) => repository.discard_cache().await,
        }
    }

    /// Forgets a repository that no remote has any more.
    pub async fn forget(self, repository: Id) -> Result<()> {
        self.0.record(BACKUP_DAMAGED.of(repository)).publish(None).await
    }

    async fn load(self, repository: &Repository) -> Result<Option<DamagedBackups>> {
        // The next result replaces an invalid record.
        let text = self.0.record(BACKUP_DAMAGED.of(repository.id())).text().await?;
        Ok(text.map(|text| serde_json::from_str(&text).unwrap_or_default()))
    }

    async fn store(self, repository: &Repository, damaged: &[(Id, String)], is_unrecorded: bool) -> Result<()> {
        let (mut record, location) = (DamagedBackups::default(), repository.location());
        for (id, cause) in damaged {
            record.backups.add(format!("the backup {} in {location:.200} is damaged: {cause:.300}", id.short()));
        }
        record.backups.shorten(NAMED_MAX);
        record.is_unrecorded = is_unrecorded;
        let is_raised = !damaged.is_empty() && self.0.map().daemons_support(Release::SIXTH);
        self.0.record(BACKUP_DAMAGED.of(repository.id())).publish(is_raised.then(|| json!(record).to_string())).await
    }
}

/// Reads only trees, and the packs that are recorded as damaged.
async fn find_damaged(repository: &Arc<Repository>) -> Result<Vec<(Id, String)>> {
    let catalog = Catalog::read(repository).await?;
    let manifests: Vec<_> = catalog.backups.iter().map(|backup| (backup.id, backup.manifest.clone())).collect();
    let mut damaged = repository.verify(&manifests, false, &|_, _| {}).await?.damaged_backups;
    for backup in &catalog.backups {
        if backup.is_rewritten() && damaged.iter().all(|(id, _)| *id != backup.id) {
            match check_rewritten(repository, backup).await {
                Err(error) if error.kind == ErrorKind::Damaged => damaged.push((backup.id, error.message)),
                outcome => outcome?,
            }
        }
    }
    damaged.extend(catalog.damaged.into_iter().map(|(id, error)| (id, error.message)));
    Ok(damaged)
}
