//! The replication configuration of a bucket.

use std::collections::BTreeMap;

use client::classes::s3_index::encode;
use s3_http::{
    errors::{access_denied, busy, invalid_request, refuse},
    xml,
};
use s3_store::{
    buckets::{SettingsChange, VERSIONING, Versioning},
    objects::records::random,
    replication::{Configuration, SETTING, backlog::Stream},
    storage::BEGINNINGS_MAX,
};
use s3_workers::replication::remotes;
use s3s::{S3ErrorCode, S3Result, dto};

use super::Service;
use crate::{
    errors::{of_cluster, of_store},
    replication::document,
    request::Request,
};

/// Bytes of an encoded configuration. Gateways read it with the bucket.
const STORED_BYTES_MAX: usize = 512 << 10;

impl Service {
    /// Replaces or removes the configuration, and wakes the streams of its old and new destinations.
    async fn set_replication(&self, request: &Request, new: Option<&Configuration>) -> S3Result<()> {
        let (storage, bucket) = (&self.gateway.storage, self.bucket(request).await?);
        for _ in 0..BEGINNINGS_MAX {
            let bucket = storage.bucket_now(&bucket).await.map_err(of_store)?;
            if new.is_some() && bucket.versioning() != Versioning::Enabled {
                return Err(invalid_request("Replication needs a bucket with versioning enabled."));
            }
            let values = vec![(SETTING, new.map(encode))];
            let change = SettingsChange { values, unchanged: &[SETTING, VERSIONING], task: None };
            if (new.is_none() && bucket.setting(SETTING).is_none())
                || storage.buckets.change_settings(&bucket, change, request).await.map_err(of_cluster)?
            {
                for destination in new.map(Configuration::destinations).unwrap_or_default() {
                    storage.backlogs.wake(&Stream::new(&bucket, destination)).await.map_err(of_cluster)?;
                }
                return storage.backlogs.wake_bucket(&bucket).await.map_err(of_cluster);
            }
        }
        Err(busy())
    }

    pub(super) async fn read_replication(
        &self,
        request: &Request,
        _: dto::GetBucketReplicationInput,
    ) -> S3Result<dto::GetBucketReplicationOutput> {
        let bucket = self.bucket(request).await?;
        let code = S3ErrorCode::ReplicationConfigurationNotFoundError;
        let stored = bucket.replication().map_err(of_cluster)?;
        let stored = stored.ok_or_else(|| refuse(code, "The bucket has no replication configuration."))?;
        Ok(dto::GetBucketReplicationOutput { replication_configuration: Some(xml::parse(stored.document.as_bytes())?) })
    }

    pub(super) async fn write_replication(
        &self,
        request: &Request,
        _: dto::PutBucketReplicationInput,
    ) -> S3Result<dto::PutBucketReplicationOutput> {
        let (storage, bucket) = (&self.gateway.storage, self.bucket(request).await?);
        let configuration = document::parse(xml::validate(&request.document())?, random().map_err(of_cluster)?)?;
        if encode(&configuration).len() > STORED_BYTES_MAX {
            return Err(refuse(S3ErrorCode::MaxMessageLengthExceeded, "The replication rules have more than 512 KiB."));
        }
        storage.require_replication().await.map_err(of_cluster)?;
        let destinations: BTreeMap<_, _> =
            configuration.rules.iter().map(|rule| (rule.destination.id(), &rule.destination)).collect();
        for destination in destinations.into_values() {
            if remotes::access(storage, &bucket.owner, destination).await.map_err(of_cluster)?.is_none() {
                return Err(access_denied(format!("{}.", remotes::refusal(&bucket.owner, destination).message)));
            }
        }
        self.set_replication(request, Some(&configuration)).await.map(|()| dto::PutBucketReplicationOutput {})
    }

    pub(super) async fn remove_replication(
        &self,
        request: &Request,
        _: dto::DeleteBucketReplicationInput,
    ) -> S3Result<dto::DeleteBucketReplicationOutput> {
        self.set_replication(request, None).await.map(|()| dto::DeleteBucketReplicationOutput {})
    }
}
