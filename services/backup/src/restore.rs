//! What the restores of all sources share.
//!
//! For a source, a restore picks the newest backup, and prefers one that this cluster has made. An image is filled as
//! `NAME.incomplete`, or as `NAME.restored.incomplete` if it replaces another; a user's own image of such a name is
//! never removed. A forced restore takes the old image's place in its group, which then cannot be rolled back to
//! earlier snapshots. In a volume, it renames a directory that stands in the place of a file to `before-restore-*`.

use std::{path::Path, sync::Arc};

use backup_repository::{Id, Node, Repository};
use client::{Cluster, Error, Result};
use futures::future::LocalBoxFuture;
use jobs::Meter;

use crate::{Backup, Source, bucket, cluster_state, contents::Contents, image, objects, volume};

/// A run of zeroes of this length becomes a hole.
pub(crate) const HOLE_BYTES: usize = 4096;

/// Where and how to restore.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RestoreOptions {
    /// A source of the backup's kind. The default is the backup's own.
    pub target: Option<Source>,
    /// Allows a target that exists.
    pub force: bool,
    /// The S3 user that owns a new bucket, instead of the original owner.
    pub owner: Option<String>,
    /// The pool for an image's data, instead of the original one. Empty for the image's own pool.
    pub data_pool: Option<String>,
    /// Restores only this file or directory of a volume, or this key or prefix of a bucket. A prefix ends with `/`.
    pub path: Option<String>,
    /// Keeps the data of a volume's files that have the saved size and modification time.
    pub skips_unchanged: bool,
    pub(crate) is_part_of_all: bool,
}

/// One backup, while it is restored.
pub(crate) struct Restorer<'a> {
    pub repository: &'a Arc<Repository>,
    pub options: &'a RestoreOptions,
    pub meter: &'a Meter,
    pub contents: &'a Contents<'a>,
}

impl Restorer<'_> {
    /// Fails if the backup's files may have been cut, so that they must not replace existing ones.
    pub fn check_may_overwrite(&self) -> Result<()> {
        match self.contents.doubt() {
            Some(doubt) => Err(Error::exists(format!("{doubt}; restore it to a new target with --to"))),
            None => Ok(()),
        }
    }
}

pub(crate) fn subtree(node: &Node) -> Result<Id> {
    node.subtree.ok_or_else(|| Error::damaged(format!("the backup's `{}` is not a directory", node.name)))
}

pub(crate) fn already_exists() -> Error {
    Error::exists("the target already exists; choose another name with --to, or add --force")
}

/// Restores a backup into a cluster, and returns remarks for the operator. The repository's index must be loaded.
///
/// Of a backup that is incomplete, or that another program has cut, it restores the files or objects that are whole,
/// and then fails with `Damaged`. A backup that cannot be checked is restored only to a new target, and fails likewise.
pub async fn restore(
    cluster: &Cluster,
    repository: &Arc<Repository>,
    backup: &Backup,
    options: &RestoreOptions,
    meter: &Meter,
) -> Result<Vec<String>> {
    restore_boxed(cluster, repository, backup, options, meter).await
}

/// The future is boxed so that it is compiled once, with this crate's optimization.
fn restore_boxed<'a>(
    cluster: &'a Cluster,
    repository: &'a Arc<Repository>,
    backup: &'a Backup,
    options: &'a RestoreOptions,
    meter: &'a Meter,
) -> LocalBoxFuture<'a, Result<Vec<String>>> {
    Box::pin(restore_source(cluster, repository, backup, options, meter))
}

async fn restore_source(
    cluster: &Cluster,
    repository: &Arc<Repository>,
    backup: &Backup,
    options: &RestoreOptions,
    meter: &Meter,
) -> Result<Vec<String>> {
    let (target, kind) = (options.target.as_ref().unwrap_or(&backup.source), backup.source.kind());
    if target.kind() != kind {
        return Err(Error::invalid(format!("invalid target `{target}`: expected {kind}:NAME, as for the backup")));
    }
    if (options.owner.is_some() && kind != "bucket") || (options.data_pool.is_some() && kind != "image") {
        return Err(Error::invalid("--owner applies only to a bucket, and --data-pool only to an image"));
    }
    if options.path.is_some() && !matches!(kind, "bucket" | "volume") {
        return Err(Error::invalid("--path applies only to a bucket or a volume"));
    }
    if options.skips_unchanged && kind != "volume" {
        return Err(Error::invalid("--skip-unchanged applies only to a volume"));
    }
    let work = async {
        if options.path.is_none() {
            meter.expect(backup.summary.size);
            // Before the root is read, because its pack has further trees.
            repository.expect_reads(backup.summary.size);
        }
        let mut contents = Contents::open(repository, backup).await?;
        if let Some(path) = &options.path {
            contents.narrow_to(path, kind == "volume");
        }
        let contents = &contents;
        let restorer = Restorer { repository, options, meter, contents };
        let outcome = match target {
            Source::Image(spec) => Box::pin(image::restore(&restorer, cluster, spec)).await,
            Source::Volume(file_system, name) => {
                Box::pin(volume::restore(&restorer, cluster, file_system, name.as_deref())).await
            }
            Source::Bucket(name) => {
                let original = if let Source::Bucket(original) = &backup.source { original } else { name };
                Box::pin(bucket::restore(&restorer, cluster, name, original)).await
            }
            Source::Objects(pool) => Box::pin(objects::restore(&restorer, cluster, pool)).await,
            Source::Cluster => Box::pin(cluster_state::restore(&restorer, cluster, &backup.manifest.hostname)).await,
            Source::All => Err(Error::invalid("`all` is not restored as a single backup")),
            Source::Group(_) => target.check_has_backups().map(|()| Vec::new()),
        };
        contents.conclude(outcome?)
    };
    let outcome = work.await;
    // A restore must also work with a key that can only read.
    if let Err(error) = Box::pin(repository.record_damage()).await {
        tracing::warn!(%error, "cannot record the damage in the repository; run `ika backup verify`");
    }
    outcome.map_err(|error| error.context(format!("restore {target}")))
}

/// Writes the files of a backup of the cluster's state into a new directory. It needs no cluster.
pub async fn restore_state_files(repository: &Arc<Repository>, backup: &Backup, directory: &Path) -> Result<()> {
    if backup.source != Source::Cluster {
        return Err(Error::invalid("only the source `cluster` is restored to a directory; for others, use restic"));
    }
    let contents = Contents::open(repository, backup).await?;
    cluster_state::write_files(&contents, directory).await?;
    contents.conclude(Vec::new()).map(drop)
}
