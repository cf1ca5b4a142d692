//! Operations on the settings that decide access: policies, ACLs, ownership controls and public access blocks.

use std::sync::Arc;

use bytes::Bytes;
use hyper::StatusCode;
use s3_http::errors::{access_denied, busy, custom, not_implemented, refuse};
use s3_policy::{Acl, Ownership, Policy, PolicyKind, PublicAccessBlock};
use s3s::{S3Error, S3ErrorCode, S3Result, dto};

use super::Service;
use crate::{
    access::{
        Subject,
        acls::{check_public, conflicts_with_ownership, effective_acl, encode_object_acl, parse_ownership},
        acls_are_disabled, principals,
        settings::{self, AccessSettings, Settings, StoredPolicy, encode},
    },
    errors::{of_cluster, of_store},
    request::Request,
};

fn missing_acl() -> S3Error {
    refuse(S3ErrorCode::MissingSecurityHeader, "Give a canned ACL, grant headers or an ACL document.")
}

impl Service {
    pub(super) async fn access_settings(&self, request: &Request) -> S3Result<Arc<Settings>> {
        self.bucket(request).await?.access_settings()
    }

    /// Sets or removes a setting of the request's bucket, and returns the operation's empty output.
    pub(super) async fn store_setting<O: Default>(
        &self,
        request: &Request,
        name: &str,
        value: Option<Bytes>,
    ) -> S3Result<O> {
        let bucket = self.bucket(request).await?;
        self.gateway.storage.set_setting(&bucket, name, value, request).await.map_err(of_store)?;
        Ok(O::default())
    }

    pub(super) async fn read_policy(
        &self,
        request: &Request,
        _: dto::GetBucketPolicyInput,
    ) -> S3Result<dto::GetBucketPolicyOutput> {
        match &self.access_settings(request).await?.access.policy {
            Some(policy) => Ok(dto::GetBucketPolicyOutput { policy: Some(policy.text().to_owned()) }),
            None => Err(refuse(S3ErrorCode::NoSuchBucketPolicy, "The bucket has no policy.")),
        }
    }

    pub(super) async fn write_policy(
        &self,
        request: &Request,
        input: dto::PutBucketPolicyInput,
    ) -> S3Result<dto::PutBucketPolicyOutput> {
        let malformed = |error: String| refuse(S3ErrorCode::MalformedPolicy, format!("Invalid policy: {error}."));
        let policy = Policy::parse(&input.policy, PolicyKind::Bucket).map_err(malformed)?;
        policy.check_for_bucket(&input.bucket).map_err(malformed)?;
        // A restore or a migration must keep a policy that its source has accepted.
        if request.exchange.address.is_some() {
            policy.check_allows_for_bucket(&input.bucket).map_err(malformed)?;
        }
        let ids = principals::resolve(&self.gateway.storage, &policy).await.map_err(of_cluster)?.map_err(malformed)?;
        let block = self.access_settings(request).await?.access.block.unwrap_or_default();
        if block.block_public_policy && policy.is_public() {
            return Err(access_denied("The policy is public, and the bucket has BlockPublicPolicy."));
        }
        let binds_root = input.confirm_remove_self_bucket_access == Some(true);
        self.store_setting(request, settings::POLICY, Some(StoredPolicy { policy, binds_root }.to_bytes(&ids))).await
    }

    pub(super) async fn remove_policy(
        &self,
        request: &Request,
        _: dto::DeleteBucketPolicyInput,
    ) -> S3Result<dto::DeleteBucketPolicyOutput> {
        self.store_setting(request, settings::POLICY, None).await
    }

    pub(super) async fn policy_status(
        &self,
        request: &Request,
        _: dto::GetBucketPolicyStatusInput,
    ) -> S3Result<dto::GetBucketPolicyStatusOutput> {
        let access = &self.access_settings(request).await?.access;
        let is_public = Some(access.acl.is_public() || access.policy.as_ref().is_some_and(Policy::is_public));
        Ok(dto::GetBucketPolicyStatusOutput { policy_status: Some(dto::PolicyStatus { is_public }) })
    }

    pub(super) async fn read_bucket_acl(
        &self,
        request: &Request,
        _: dto::GetBucketAclInput,
    ) -> S3Result<dto::GetBucketAclOutput> {
        let (owner, grants) = self.show_acl(&self.access_settings(request).await?.access.acl).await?;
        Ok(dto::GetBucketAclOutput { grants, owner })
    }

    pub(super) async fn write_bucket_acl(
        &self,
        request: &Request,
        input: dto::PutBucketAclInput,
    ) -> S3Result<dto::PutBucketAclOutput> {
        let access = &self.access_settings(request).await?.access;
        if !access.has_acls() {
            return Err(acls_are_disabled());
        }
        let owner = &access.acl.owner;
        let acl = self
            .requested_acl(&request.head, input.access_control_policy, owner, owner)
            .await?
            .ok_or_else(missing_acl)?;
        check_public(access, &acl)?;
        self.store_setting(request, settings::ACL, (acl != Acl::private(owner)).then(|| encode(&acl))).await
    }

    pub(super) async fn read_object_acl(
        &self,
        request: &Request,
        input: dto::GetObjectAclInput,
    ) -> S3Result<dto::GetObjectAclOutput> {
        let found = self.find(request, Subject::Target, &input.key, input.version_id.as_deref()).await?;
        let acl = effective_acl(&found.bucket.access_settings()?.access, &found.version.access)?;
        let (owner, grants) = self.show_acl(&acl).await?;
        found.shown_version().map(|id| request.set_reply_header("x-amz-version-id", &id)).transpose()?;
        Ok(dto::GetObjectAclOutput { grants, owner, request_charged: None })
    }

    pub(super) async fn write_object_acl(
        &self,
        request: &Request,
        input: dto::PutObjectAclInput,
    ) -> S3Result<dto::PutObjectAclOutput> {
        let (key, version) = (&input.key, input.version_id.as_deref());
        let found = self.find(request, Subject::Target, key, version).await?;
        let access = &found.bucket.access_settings()?.access;
        if !access.has_acls() {
            return Err(acls_are_disabled());
        }
        let (owner, bucket_owner) = (effective_acl(access, &found.version.access)?.owner, &access.acl.owner);
        let acl = self.requested_acl(&request.head, input.access_control_policy, &owner, bucket_owner).await?;
        let acl = acl.ok_or_else(missing_acl)?;
        check_public(access, &acl)?;
        let updating = self.update_object(request, key, version, Some("ObjectAcl:Put"), |version| {
            // Another account may have replaced the object meanwhile.
            if effective_acl(access, &version.access)?.owner != owner {
                return Err(busy());
            }
            version.access = encode_object_acl(&acl, bucket_owner);
            Ok(())
        });
        updating.await?.shown_version().map(|id| request.set_reply_header("x-amz-version-id", &id)).transpose()?;
        Ok(dto::PutObjectAclOutput::default())
    }

    pub(super) async fn read_ownership(
        &self,
        request: &Request,
        _: dto::GetBucketOwnershipControlsInput,
    ) -> S3Result<dto::GetBucketOwnershipControlsOutput> {
        let missing =
            || custom("OwnershipControlsNotFoundError", StatusCode::NOT_FOUND, "The bucket has no ownership controls.");
        let ownership = self.access_settings(request).await?.access.ownership.ok_or_else(missing)?;
        let rules =
            vec![dto::OwnershipControlsRule { object_ownership: dto::ObjectOwnership::from_static(ownership.name()) }];
        Ok(dto::GetBucketOwnershipControlsOutput { ownership_controls: Some(dto::OwnershipControls { rules }) })
    }

    pub(super) async fn write_ownership(
        &self,
        request: &Request,
        input: dto::PutBucketOwnershipControlsInput,
    ) -> S3Result<dto::PutBucketOwnershipControlsOutput> {
        let [rule] = &input.ownership_controls.rules[..] else {
            return Err(refuse(S3ErrorCode::MalformedXML, "Ownership controls have exactly one rule."));
        };
        let ownership = parse_ownership(rule.object_ownership.as_str())?;
        let acl = &self.access_settings(request).await?.access.acl;
        if ownership == Ownership::BucketOwnerEnforced && !acl.is_limited_to(&[&acl.owner]) {
            return Err(conflicts_with_ownership());
        }
        self.store_setting(request, settings::OWNERSHIP, Some(encode(&ownership))).await
    }

    pub(super) async fn remove_ownership(
        &self,
        request: &Request,
        _: dto::DeleteBucketOwnershipControlsInput,
    ) -> S3Result<dto::DeleteBucketOwnershipControlsOutput> {
        self.store_setting(request, settings::OWNERSHIP, None).await
    }

    pub(super) async fn read_access_block(
        &self,
        request: &Request,
        _: dto::GetPublicAccessBlockInput,
    ) -> S3Result<dto::GetPublicAccessBlockOutput> {
        let missing = || {
            custom(
                "NoSuchPublicAccessBlockConfiguration",
                StatusCode::NOT_FOUND,
                "The bucket has no public access block.",
            )
        };
        let block = self.access_settings(request).await?.access.block.ok_or_else(missing)?;
        let shown = dto::PublicAccessBlockConfiguration {
            block_public_acls: Some(block.block_public_acls),
            block_public_policy: Some(block.block_public_policy),
            ignore_public_acls: Some(block.ignore_public_acls),
            restrict_public_buckets: Some(block.restrict_public_buckets),
        };
        Ok(dto::GetPublicAccessBlockOutput { public_access_block_configuration: Some(shown) })
    }

    pub(super) async fn write_access_block(
        &self,
        request: &Request,
        input: dto::PutPublicAccessBlockInput,
    ) -> S3Result<dto::PutPublicAccessBlockOutput> {
        let given = input.public_access_block_configuration;
        let block = PublicAccessBlock {
            block_public_acls: given.block_public_acls == Some(true),
            ignore_public_acls: given.ignore_public_acls == Some(true),
            block_public_policy: given.block_public_policy == Some(true),
            restrict_public_buckets: given.restrict_public_buckets == Some(true),
        };
        self.store_setting(request, settings::PUBLIC_ACCESS_BLOCK, Some(encode(&block))).await
    }

    pub(super) async fn remove_access_block(
        &self,
        request: &Request,
        _: dto::DeletePublicAccessBlockInput,
    ) -> S3Result<dto::DeletePublicAccessBlockOutput> {
        self.store_setting(request, settings::PUBLIC_ACCESS_BLOCK, None).await
    }

    /// Nothing is billed, so the bucket's owner always pays. Tools that describe a bucket ask for this.
    pub(super) async fn read_payer(
        &self,
        _: &Request,
        _: dto::GetBucketRequestPaymentInput,
    ) -> S3Result<dto::GetBucketRequestPaymentOutput> {
        Ok(dto::GetBucketRequestPaymentOutput { payer: Some(dto::Payer::from_static(dto::Payer::BUCKET_OWNER)) })
    }

    pub(super) async fn write_payer(
        &self,
        _: &Request,
        input: dto::PutBucketRequestPaymentInput,
    ) -> S3Result<dto::PutBucketRequestPaymentOutput> {
        match input.request_payment_configuration.payer.as_str() {
            dto::Payer::BUCKET_OWNER => Ok(dto::PutBucketRequestPaymentOutput::default()),
            _ => Err(not_implemented("Requester Pays is not implemented.")),
        }
    }
}
