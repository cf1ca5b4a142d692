//! What a restore of all sources will do. It follows from the repository alone.

use std::{fmt, sync::Arc};

use backup_repository::Repository;
use client::{Error, Result};

use super::{INVENTORY, Inventory};
use crate::{Backup, Catalog, Source, contents::Contents};

/// One run of the source `all`, with the backup of each of its sources.
pub struct Plan {
    pub(super) run: Backup,
    pub(super) inventory: Inventory,
    pub(super) state: Backup,
    /// For each source of the inventory: the run's backup, or else the last one before the run.
    pub(super) members: Vec<Option<Backup>>,
    /// What the run lacks.
    pub(super) gaps: Vec<String>,
}

impl fmt::Debug for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Plan({})", self.run.id.short())
    }
}

impl Plan {
    /// `text` is `all` for the newest run, or the id of a backup of `all`. Loads the repository's index.
    ///
    /// If several clusters have runs, `all` selects the cluster that has replaced the others, or else fails.
    pub async fn read(repository: &Arc<Repository>, text: &str) -> Result<Self> {
        let catalog = Catalog::read(repository).await?;
        let run = catalog.select(text)?;
        if run.source != Source::All {
            return Err(Error::invalid(format!("invalid backup `{text}` of {}: expected one of `all`", run.source)));
        }
        repository.load_index().await?;
        let contents = Contents::open(repository, run).await?;
        let inventory: Inventory = contents.document(INVENTORY).await?;
        let is_rival = |other: &Backup| {
            let replaced_ms = inventory.origins.get(&other.manifest.hostname).copied().unwrap_or(0);
            other.source == Source::All
                && other.manifest.hostname != run.manifest.hostname
                && other.manifest.time.milliseconds() > replaced_ms
        };
        if catalog.backups.iter().any(is_rival) {
            catalog.select_for(text, None)?;
        }
        let mut gaps: Vec<String> = contents.omissions().iter().map(|line| format!("the run failed: {line}")).collect();
        let mut member_for = |source: &Source| {
            let found = member(&catalog, run, source);
            match found {
                None => gaps.push(format!("the repository has no backup of {source}")),
                Some(backup) if backup.run() != run.run() => {
                    gaps.push(format!("{source} has the state of an earlier backup, of {}", backup.manifest.time));
                }
                Some(_) => {}
            }
            found.cloned()
        };
        let members = inventory.sources.iter().map(&mut member_for).collect();
        let state = member_for(&Source::Cluster)
            .ok_or_else(|| Error::not_found(format!("the run {} has no backup of `cluster`", run.id.short())))?;
        Ok(Self { run: run.clone(), inventory, state, members, gaps })
    }

    /// The backup of `all`.
    pub fn run(&self) -> &Backup {
        &self.run
    }

    /// The backups from which the restore takes the sources and `cluster`.
    pub fn backups(&self) -> impl Iterator<Item = &Backup> {
        self.members.iter().flatten().chain([&self.state])
    }

    /// Whether the repository has the run's own backup of every source.
    pub fn is_whole(&self) -> bool {
        self.gaps.is_empty()
    }

    /// Whether the restore needs a metadata server.
    pub fn has_file_systems(&self) -> bool {
        !self.inventory.setup.file_systems.is_empty()
    }

    /// Fails if the buckets alone exceed `free_bytes`. Returns a warning if the other sources, whose sizes include
    /// their holes, may exceed it.
    pub fn check_space(&self, free_bytes: u64) -> Result<Option<String>> {
        let sum = |is_counted: fn(&Source) -> bool| {
            let counted = self.members.iter().flatten().filter(|backup| is_counted(&backup.source));
            counted.fold(0, |sum: u64, backup| sum.saturating_add(backup.summary.size))
        };
        let buckets = sum(|source| matches!(source, Source::Bucket(_)));
        if buckets > free_bytes {
            return Err(Error::full(format!("the buckets have {buckets} bytes, and only {free_bytes} are free")));
        }
        let total = sum(|_| true);
        Ok((total > free_bytes)
            .then(|| format!("the sources have {total} bytes with their holes, and only {free_bytes} are free")))
    }
}

fn member<'a>(catalog: &'a Catalog, run: &Backup, source: &Source) -> Option<&'a Backup> {
    let is_of_source = |it: &&Backup| it.source == *source && it.manifest.hostname == run.manifest.hostname;
    let of_source = || catalog.backups.iter().filter(is_of_source);
    let own = of_source().rfind(|backup| backup.run() == run.run());
    own.or_else(|| of_source().rfind(|backup| backup.manifest.time <= run.manifest.time))
}
