//! What the restores of all sources share.

use std::{path::Path, sync::Arc};

use backup_repository::{Id, Node, Repository, Tree};
use client::{Cluster, Error, Result};
use jobs::Meter;
use serde::de::DeserializeOwned;

use crate::{Backup, Source, bucket, cluster_state, image, volume};

/// The version of the JSON documents in a backup's root.
pub(crate) const DOCUMENT_VERSION: u32 = 1;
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
}

/// One backup, while it is restored.
pub(crate) struct Restorer<'a> {
    pub repository: &'a Arc<Repository>,
    pub options: &'a RestoreOptions,
    pub meter: &'a Meter,
    pub root: Tree,
}

impl Restorer<'_> {
    pub fn entry(&self, name: &str) -> Result<&Node> {
        self.root.find(name.as_bytes()).ok_or_else(|| Error::damaged(format!("the backup has no `{name}`")))
    }

    pub async fn document<T: DeserializeOwned>(&self, name: &str) -> Result<T> {
        let invalid = |error| Error::damaged(format!("the backup's `{name}` is invalid: {error}"));
        let bytes = self.repository.read_all(self.entry(name)?).await?;
        let document: serde_json::Value = serde_json::from_slice(&bytes).map_err(invalid)?;
        if document["version"] != DOCUMENT_VERSION {
            return Err(Error::invalid("a later release of ika has made this backup"));
        }
        T::deserialize(document).map_err(invalid)
    }
}

pub(crate) fn subtree(node: &Node) -> Result<Id> {
    node.subtree.ok_or_else(|| Error::damaged(format!("the backup's `{}` is not a directory", node.name)))
}

pub(crate) fn already_exists() -> Error {
    Error::exists("the target already exists; choose another name with --to, or add --force")
}

/// Restores a backup into a cluster, and returns remarks for the operator. The repository's index must be loaded.
pub async fn restore(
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
    let work = async {
        let restorer = Restorer { repository, options, meter, root: repository.tree(backup.manifest.tree).await? };
        meter.expect(backup.summary.size);
        match target {
            Source::Image(spec) => Box::pin(image::restore(&restorer, cluster, spec)).await,
            Source::Volume(file_system, name) => {
                Box::pin(volume::restore(&restorer, cluster, file_system, name.as_deref())).await
            }
            Source::Bucket(name) => Box::pin(bucket::restore(&restorer, cluster, name)).await,
            Source::Cluster => Box::pin(cluster_state::restore(&restorer, cluster)).await,
            Source::Group(_) => target.check_has_backups().map(|()| Vec::new()),
        }
    };
    work.await.map_err(|error| error.context(format!("restore {target}")))
}

/// Writes the files of a backup of the cluster's state into a new directory. It needs no cluster.
pub async fn restore_state_files(repository: &Arc<Repository>, backup: &Backup, directory: &Path) -> Result<()> {
    if backup.source != Source::Cluster {
        return Err(Error::invalid("only the source `cluster` is restored to a directory; for others, use restic"));
    }
    cluster_state::write_files(repository, repository.tree(backup.manifest.tree).await?, directory).await
}
