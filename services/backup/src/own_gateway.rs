//! Recognizes a repository that is stored in the cluster which it should protect.
//!
//! An address proves nothing, because gateways have many names and proxies. The test is whether a file that was just
//! written to the remote is in a bucket of this cluster.

use std::sync::Arc;

use backup_repository::{LockKind, Repository};
use client::{Cluster, ErrorKind, Result};
use s3::RawRequest;
use s3_http::outbound::Url;

use crate::{all::impatient, bucket::administration};

/// A warning if the repository is in a bucket of this cluster. Its backups then do not count.
pub async fn own_gateway_warning(cluster: &Cluster, repository: &Arc<Repository>) -> Option<String> {
    let location = repository.location();
    match Box::pin(is_inside(&impatient(cluster), repository, location.strip_prefix("s3:")?)).await {
        Ok(is_inside) => is_inside.then(|| {
            format!("{location} is a bucket of this cluster and is lost with it, so its backups do not count; use another service")
        }),
        // The cluster has no gateway, no such bucket or no such file.
        Err(error) if error.kind == ErrorKind::NotFound => None,
        // A backup of other sources must depend neither on the pools of S3 nor on the right to read them.
        Err(error) => {
            tracing::info!(%error, "cannot tell whether the remote is a bucket of this cluster");
            None
        }
    }
}

async fn is_inside(cluster: &Cluster, repository: &Arc<Repository>, url: &str) -> Result<bool> {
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
    if !has_original(&repository.key_path()).await? {
        return Ok(false);
    }
    // Only a new file tells the repository from a copy of it. In doubt, the backups do not count.
    let Ok(lock) = repository.lock(LockKind::Shared).await else { return Ok(true) };
    let outcome = match lock.path().await {
        Some(file) => has_original(&file).await,
        None => Ok(true),
    };
    lock.release_after(outcome).await
}
