//! The default encryption of a bucket.

use client::classes::s3_index::encode;
use s3_http::{
    errors::{invalid_argument, refuse},
    xml,
};
use s3_policy::{element, root_element, text_element};
use s3_store::encryption::{BLOCKS_CUSTOMER_KEYS, BlocksCustomerKeys, BucketDefault, SETTING};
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
        let bucket = self.bucket(request).await?;
        let stored: Option<BucketDefault> = bucket.decoded(SETTING).map_err(of_cluster)?;
        let blocks: Option<BlocksCustomerKeys> = bucket.decoded(BLOCKS_CUSTOMER_KEYS).map_err(of_cluster)?;
        if stored.is_none() && blocks.is_none() {
            let code = S3ErrorCode::ServerSideEncryptionConfigurationNotFoundError;
            let mut error = refuse(code, "The bucket has no default encryption.");
            // As for every other missing configuration. The protocol library would reply 400.
            error.set_status_code(hyper::StatusCode::NOT_FOUND);
            return Err(error);
        }
        let mut rule = String::new();
        if let Some(BucketDefault { uses_kms, key_id, bucket_key }) = stored {
            let mut default = text_element("SSEAlgorithm", if uses_kms { KMS } else { AES256 });
            default.extend(key_id.map(|id| text_element("KMSMasterKeyID", id)));
            rule += &element("ApplyServerSideEncryptionByDefault", default);
            rule.extend(bucket_key.map(|is_enabled| text_element("BucketKeyEnabled", is_enabled)));
        }
        let blocked = blocks.map(|blocks| text_element("EncryptionType", if blocks.0 { "SSE-C" } else { "NONE" }));
        rule.extend(blocked.map(|blocked| element("BlockedEncryptionTypes", blocked)));
        let document = root_element("ServerSideEncryptionConfiguration", xml::NAMESPACE, &element("Rule", rule));
        request.reply_document.get_or_init(|| document.into());
        let empty = dto::ServerSideEncryptionConfiguration { rules: Vec::new() };
        Ok(dto::GetBucketEncryptionOutput { server_side_encryption_configuration: Some(empty) })
    }

    /// As on AWS, the key need not exist yet.
    pub(super) async fn write_encryption(
        &self,
        request: &Request,
        input: dto::PutBucketEncryptionInput,
    ) -> S3Result<dto::PutBucketEncryptionOutput> {
        let [rule] = &input.server_side_encryption_configuration.rules[..] else {
            return Err(malformed("An encryption configuration has exactly one rule."));
        };
        let (storage, blocks) = (&self.gateway.storage, blocks_customer_keys(&request.document())?);
        let default = match &rule.apply_server_side_encryption_by_default {
            Some(default) => Some(encode(&bucket_default(default, rule.bucket_key_enabled)?)),
            None if blocks.is_some() && rule.bucket_key_enabled != Some(true) => None,
            None => return Err(malformed("The rule needs ApplyServerSideEncryptionByDefault.")),
        };
        if blocks.is_some() {
            storage.require_release_4().await.map_err(of_cluster)?;
        }
        let values = vec![(SETTING, default), (BLOCKS_CUSTOMER_KEYS, blocks.as_ref().map(encode))];
        storage.set_settings(&*self.bucket(request).await?, values, request).await.map_err(of_store)?;
        Ok(dto::PutBucketEncryptionOutput {})
    }

    pub(super) async fn remove_encryption(
        &self,
        request: &Request,
        _: dto::DeleteBucketEncryptionInput,
    ) -> S3Result<dto::DeleteBucketEncryptionOutput> {
        let values = vec![(SETTING, None), (BLOCKS_CUSTOMER_KEYS, None)];
        self.gateway.storage.set_settings(&*self.bucket(request).await?, values, request).await.map_err(of_store)?;
        Ok(dto::DeleteBucketEncryptionOutput {})
    }
}

fn malformed(message: &'static str) -> s3s::S3Error {
    refuse(S3ErrorCode::MalformedXML, message)
}

fn bucket_default(default: &dto::ServerSideEncryptionByDefault, bucket_key: Option<bool>) -> S3Result<BucketDefault> {
    let key_id = default.kms_master_key_id.clone().filter(|id| !id.is_empty());
    let uses_kms = match default.sse_algorithm.as_str() {
        KMS => true,
        AES256 if key_id.is_none() => false,
        AES256 => return Err(invalid_argument("A KMSMasterKeyID needs the algorithm aws:kms.")),
        _ => return Err(malformed("The SSEAlgorithm is AES256 or aws:kms.")),
    };
    if key_id.as_ref().is_some_and(|id| id.len() > KEY_ID_BYTES_MAX || !id.bytes().all(|byte| byte.is_ascii_graphic()))
    {
        return Err(invalid_argument("A KMSMasterKeyID has at most 2048 printable ASCII characters."));
    }
    Ok(BucketDefault { uses_kms, key_id, bucket_key })
}

/// `None` if the document has no blocked encryption types.
fn blocks_customer_keys(document: &[u8]) -> S3Result<Option<BlocksCustomerKeys>> {
    let root = xml::validate(document)?;
    let types = root.all("Rule").flat_map(|rule| rule.all("BlockedEncryptionTypes")).flat_map(|list| &list.children);
    match types.map(|blocked| blocked.text.as_str()).collect::<Vec<_>>()[..] {
        [] => Ok(None),
        ["NONE"] => Ok(Some(BlocksCustomerKeys(false))),
        ["SSE-C"] => Ok(Some(BlocksCustomerKeys(true))),
        _ => Err(malformed("The blocked EncryptionType is either SSE-C or NONE.")),
    }
}
