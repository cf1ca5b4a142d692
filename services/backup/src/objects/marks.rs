//! Shows that the cluster's history includes a backup of a pool, which has no snapshot to show that (decision 0710).
//!
//! The config-key `backup/base/REPOSITORY/POOL_ID` has the tokens of the newest backup and of its base, in hexadecimal
//! and separated by a space. A backup sets it after its last read and before its manifest.
//!
//! With a key that may not set it, each backup reads all objects.

use std::collections::BTreeSet;

use backup_repository::Id;
use client::{Cluster, ErrorKind, Pool, Record, Result, records::BACKUP_BASE};

/// The mark of one pool for one repository. A client that may not use it reads every object in each backup.
pub(super) struct Mark<'a>(Record<'a>);

impl<'a> Mark<'a> {
    pub fn new(pool: &'a Pool, repository: Id) -> Self {
        Self(pool.cluster().record(BACKUP_BASE.of(repository.short()).join(pool.id().0)))
    }

    /// A word that is no token matches no backup.
    pub async fn tokens(&self) -> Result<Vec<u64>> {
        let text = match self.0.text().await {
            Err(error) if error.kind == ErrorKind::Denied => None,
            text => text?,
        };
        Ok(text.unwrap_or_default().split(' ').filter_map(|word| u64::from_str_radix(word, 16).ok()).collect())
    }

    /// The base stays valid in case the new backup gets no manifest.
    pub async fn set(&self, token: u64, base: Option<u64>) -> Result<()> {
        let words: Vec<String> = [token].into_iter().chain(base).map(|token| format!("{token:016x}")).collect();
        match self.0.set_text(words.join(" ")).await {
            Err(error) if matches!(error.kind, ErrorKind::Denied | ErrorKind::Full) => {
                tracing::warn!(%error, "cannot set a config-key below `backup/base/`; the next backup reads more objects");
                Ok(())
            }
            outcome => outcome,
        }
    }
}

/// Removes the marks that backups into these repositories have left.
pub(crate) async fn remove_marks(cluster: &Cluster, repositories: &BTreeSet<Id>) -> Result<()> {
    let is_left = |name: &&String| repositories.iter().any(|id| name.starts_with(&format!("{}/", id.short())));
    for name in cluster.record_names(BACKUP_BASE).await?.iter().filter(is_left) {
        cluster.record(BACKUP_BASE.of(name)).remove().await?;
    }
    Ok(())
}
