//! Shows that the cluster's history includes a backup of a pool, which has no snapshot to show that (decision 0710).
//!
//! The config-key `backup/base/REPOSITORY/POOL_ID` has the tokens of the newest backup and of its base, in hexadecimal
//! and separated by a space. A backup sets it after its last read and before its manifest.

use std::collections::BTreeSet;

use backup_repository::Id;
use client::{Cluster, CommandArguments, ErrorKind, Pool, Result};

fn prefix(repository: Id) -> String {
    format!("backup/base/{}/", repository.short())
}

/// The mark of one pool for one repository. A client that may not use it reads every object in each backup.
pub(super) struct Mark<'a> {
    cluster: &'a Cluster,
    key: String,
}

impl<'a> Mark<'a> {
    pub fn new(pool: &'a Pool, repository: Id) -> Self {
        Self { cluster: pool.cluster(), key: format!("{}{}", prefix(repository), pool.id().0) }
    }

    /// A word that is no token matches no backup.
    pub async fn tokens(&self) -> Result<Vec<u64>> {
        let text = match self.cluster.key_value(&self.key).await {
            Err(error) if error.kind == ErrorKind::Denied => None,
            text => text?,
        };
        Ok(text.unwrap_or_default().split(' ').filter_map(|word| u64::from_str_radix(word, 16).ok()).collect())
    }

    /// The base stays valid in case the new backup gets no manifest.
    pub async fn set(&self, token: u64, base: Option<u64>) -> Result<()> {
        let words: Vec<String> = [token].into_iter().chain(base).map(|token| format!("{token:016x}")).collect();
        match self.cluster.set_key_value(&self.key, words.join(" ")).await {
            Err(error) if matches!(error.kind, ErrorKind::Denied | ErrorKind::Full) => {
                tracing::warn!(%error, key = self.key, "cannot set a config-key; the next backup reads more objects");
                Ok(())
            }
            outcome => outcome,
        }
    }
}

/// Removes the marks that backups into these repositories have left.
pub(crate) async fn remove_marks(cluster: &Cluster, repositories: &BTreeSet<Id>) -> Result<()> {
    let keys: Vec<String> = cluster.command_as("config-key ls", CommandArguments::new()).await?;
    for key in keys.iter().filter(|key| repositories.iter().any(|id| key.starts_with(&prefix(*id)))) {
        cluster.command_line(&["config-key", "rm", key], "").await?;
    }
    Ok(())
}
