//! The default encryption of a bucket.

use client::classes::s3_index::encode;
use s3_http::errors::{invalid_argument, not_implemented, refuse};
use s3_store::encryption::{BucketDefault, SETTING};
use s3s::{S3ErrorCode, S3Result, dto};

use super::Service;
use crate::{
    encryption::{AES256, KMS},
    errors::{of_cluster, of_store},
    request::Request,
};

const KEY_ID_BYTES_MAX: usize = 2048;

impl Service {
    pub(super) async fn read_encryption(
        &self,
        request: &Request,
        _: dto::GetBucketEncryptionInput,
    ) -> S3Result<dto::GetBucketEncryptionOutput> {
        let stored: Option<BucketDefault> = self.bucket(request).await?.decoded(SETTING).map_err(of_cluster)?;
        let missing = || {
            let code = S3ErrorCode::ServerSideEncryptionConfigurationNotFoundError;
            let mut error = refuse(code, "The bucket has no default encryption.");
            // As for every other missing configuration. The protocol library would reply 400.
            error.set_status_code(hyper::StatusCode::NOT_FOUND);
            error
        };
        let BucketDefault { uses_kms, key_id, bucket_key } = stored.ok_or_else(missing)?;
        let sse_algorithm = dto::ServerSideEncryption::from_static(if uses_kms { KMS } else { AES256 });
        let default = dto::ServerSideEncryptionByDefault { kms_master_key_id: key_id, sse_algorithm };
        let rule = dto::ServerSideEncryptionRule {
            apply_server_side_encryption_by_default: Some(default),
            bucket_key_enabled: bucket_key,
        };
        let configuration = dto::ServerSideEncryptionConfiguration { rules: vec![rule] };
        Ok(dto::GetBucketEncryptionOutput { server_side_encryption_configuration: Some(configuration) })
    }

    /// As on AWS, the key need not exist yet.
    pub(super) async fn write_encryption(
        &self,
        request: &Request,
        input: dto::PutBucketEncryptionInput,
    ) -> S3Result<dto::PutBucketEncryptionOutput> {
        let malformed = |message| refuse(S3ErrorCode::MalformedXML, message);
        // The protocol library skips elements that it does not know.
        if memchr::memmem::find(&request.document(), b"<EncryptionType>SSE-C").is_some() {
            return Err(not_implemented("BlockedEncryptionTypes is not supported. Use a bucket policy."));
        }
        let [rule] = &input.server_side_encryption_configuration.rules[..] else {
            return Err(malformed("An encryption configuration has exactly one rule."));
        };
        let default = rule.apply_server_side_encryption_by_default.as_ref();
        let default = default.ok_or_else(|| malformed("The rule needs ApplyServerSideEncryptionByDefault."))?;
        let key_id = default.kms_master_key_id.clone().filter(|id| !id.is_empty());
        let uses_kms = match default.sse_algorithm.as_str() {
            KMS => true,
            AES256 if key_id.is_none() => false,
            AES256 => return Err(invalid_argument("A KMSMasterKeyID needs the algorithm aws:kms.")),
            _ => return Err(malformed("The SSEAlgorithm is AES256 or aws:kms.")),
        };
        if key_id
            .as_ref()
            .is_some_and(|id| id.len() > KEY_ID_BYTES_MAX || !id.bytes().all(|byte| byte.is_ascii_graphic()))
        {
            return Err(invalid_argument("A KMSMasterKeyID has at most 2048 printable ASCII characters."));
        }
        let stored = encode(&BucketDefault { uses_kms, key_id, bucket_key: rule.bucket_key_enabled });
        self.gateway
            .storage
            .set_setting(&*self.bucket(request).await?, SETTING, Some(stored))
            .await
            .map_err(of_store)?;
        Ok(dto::PutBucketEncryptionOutput {})
    }

    pub(super) async fn remove_encryption(
        &self,
        request: &Request,
        _: dto::DeleteBucketEncryptionInput,
    ) -> S3Result<dto::DeleteBucketEncryptionOutput> {
        self.gateway.storage.set_setting(&*self.bucket(request).await?, SETTING, None).await.map_err(of_store)?;
        Ok(dto::DeleteBucketEncryptionOutput {})
    }
}
