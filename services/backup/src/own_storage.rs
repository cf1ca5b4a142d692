//! Recognizes a repository that is stored in the cluster which it should protect.
//!
//! An address or a name proves nothing, because gateways have many names and proxies, and clusters have file systems
//! with equal names. The test is whether a file that was just written to the remote is in this cluster.
//!
//! The test covers buckets, the cluster's data directories, FUSE and NFS mounts, and images that `ika image map` has
//! mapped. It misses a disk that another NBD client or a hypervisor provides from an image.

mod directory;
mod mounts;

use std::sync::Arc;

use backup_repository::{LockKind, Repository};
use client::{Cluster, ErrorKind, Result};
use s3::RawRequest;
use s3_http::outbound::Url;

use crate::{all::impatient, bucket::administration};

/// A warning if the repository is lost with this cluster. Its backups then do not count.
pub async fn own_storage_warning(cluster: &Cluster, repository: &Arc<Repository>) -> Option<String> {
    let (cluster, location) = (&impatient(cluster), repository.location());
    let found = match location.strip_prefix("s3:") {
        Some(url) => Box::pin(find_in_bucket(cluster, repository, url)).await,
        None => Box::pin(directory::find(cluster, repository)).await,
    };
    match found {
        Ok(place) => place.map(|place| {
            format!("{location} is {place} of this cluster and is lost with it, so its backups do not count; use other storage")
        }),
        // The cluster has no gateway, no such bucket or file system, or no such file.
        Err(error) if error.kind == ErrorKind::NotFound => None,
        // A backup of other sources must depend neither on those services nor on the right to read their data.
        Err(error) => {
            tracing::info!(%error, "cannot tell whether the remote is stored in this cluster");
            None
        }
    }
}

async fn find_in_bucket(cluster: &Cluster, repository: &Arc<Repository>, url: &str) -> Result<Option<String>> {
    let path = Url::parse(url)?.path.trim_matches('/').to_owned() + "/";
    let (bucket, prefix) = path.split_once('/').expect("the path ends with a slash");
    let s3 = administration(cluster).await?;
    let client = s3.as_privileged_user(&s3.bucket_owner(bucket).await?).await?;
    let has_original = async |file: &str| -> Result<bool> {
        let key = &format!("{prefix}{file}");
        let (headers, _) =
            client.raw_download(RawRequest { method: "HEAD", bucket, key, ..RawRequest::default() }).await?;
        Ok(!headers.into_iter().any(|(name, value)| name == "x-amz-replication-status" && value == "REPLICA"))
    };
    Ok(is_stored_in(repository, has_original).await?.then(|| "a bucket".to_owned()))
}

/// `has_file` looks for a file of the repository in one place of the cluster.
async fn is_stored_in(repository: &Arc<Repository>, has_file: impl AsyncFn(&str) -> Result<bool>) -> Result<bool> {
    if !has_file(&repository.key_path()).await? {
        return Ok(false);
    }
    // Only a new file tells the repository from a copy of it. In doubt, the backups do not count.
    let Ok(lock) = repository.lock(LockKind::Shared).await else { return Ok(true) };
    let outcome = match lock.path().await {
        Some(file) => has_file(&file).await,
        None => Ok(true),
    };
    lock.release_after(outcome).await
}
