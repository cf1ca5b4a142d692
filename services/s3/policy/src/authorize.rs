//! The access decision. It follows AWS's policy evaluation logic and S3's rules for ACLs and object ownership.
//!
//! Unlike on AWS, the initiator of a multipart upload has no implicit right to list or abort it.

use std::sync::Arc;

use crate::{
    Acl, Caller, CallerKind, Context, Ownership, Permission, Policy, PublicAccessBlock,
    caller::Named,
    policy::{Query, Verdict},
};

/// Everything about a bucket that decides access to it.
#[derive(Debug, Clone)]
pub struct BucketAccess {
    /// The bucket's name.
    pub name: String,
    /// Its owner is the bucket's owner.
    pub acl: Acl,
    /// The bucket policy.
    pub policy: Option<Policy>,
    /// Whether the policy also applies when the owner's root user reads or changes the policy.
    pub policy_binds_root: bool,
    /// `None` behaves as `ObjectWriter`.
    pub ownership: Option<Ownership>,
    /// `None` blocks nothing.
    pub block: Option<PublicAccessBlock>,
}

impl BucketAccess {
    /// A bucket without settings.
    pub fn private(name: &str, owner: &str) -> Self {
        let (name, acl) = (name.to_owned(), Acl::private(owner));
        Self { name, acl, policy: None, policy_binds_root: false, ownership: None, block: None }
    }

    /// Whether ACLs have any effect.
    pub fn has_acls(&self) -> bool {
        self.ownership != Some(Ownership::BucketOwnerEnforced)
    }
}

/// What a request acts on.
#[derive(Debug, Clone, Copy)]
pub enum Resource<'a> {
    /// A resource of an account that is not an existing bucket, with its resource policy.
    Other {
        /// The resource's ARN.
        arn: &'a str,
        /// The account.
        owner: &'a str,
        /// A topic's policy.
        policy: Option<&'a Policy>,
    },
    /// A role that is being assumed. Its trust policy must allow the caller, even within one account.
    Role {
        /// The role's ARN.
        arn: &'a str,
        /// The account.
        owner: &'a str,
        /// The trust policy.
        trust: &'a Policy,
    },
    /// A bucket.
    Bucket(&'a BucketAccess),
    /// A key that is being written or deleted. The bucket's ACL applies.
    Key(&'a BucketAccess, &'a str),
    /// An existing object version with its ACL. `None` stands for the bucket owner's private ACL.
    Object(&'a BucketAccess, &'a str, Option<&'a Acl>),
}

impl Resource<'_> {
    pub(crate) fn arn(self) -> String {
        match self {
            Self::Other { arn, .. } | Self::Role { arn, .. } => arn.to_owned(),
            Self::Bucket(bucket) => format!("arn:aws:s3:::{}", bucket.name),
            Self::Key(bucket, key) | Self::Object(bucket, key, _) => format!("arn:aws:s3:::{}/{key}", bucket.name),
        }
    }
}

/// The result of [`authorize`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Allowed by ownership or by policies.
    Allow,
    /// Allowed only because of an ACL.
    AllowByAcl,
    /// A statement denies the request.
    ExplicitDeny,
    /// Nothing allows the request.
    ImplicitDeny,
}

impl Decision {
    /// Whether the request may proceed.
    pub fn is_allowed(self) -> bool {
        matches!(self, Self::Allow | Self::AllowByAcl)
    }
}

/// The resource's side of a decision.
struct Offer<'a> {
    owner: &'a str,
    verdict: Verdict,
    by_acl: bool,
}

/// Decides whether `caller` may perform `action`, such as `s3:GetObject`. `context` includes the caller's keys.
pub fn authorize(caller: &Caller, action: &str, resource: Resource<'_>, context: &Context) -> Decision {
    let arn = resource.arn();
    let query = Query { caller, action: action.to_ascii_lowercase(), resource: &arn, context };
    let ask = |policies: &Vec<Arc<Policy>>| query.ask(policies.iter().map(Arc::as_ref));
    let (identity, cluster) = (ask(&caller.policies), ask(&caller.cluster_policies));
    let limits = [&caller.boundary, &caller.session].map(|limit| limit.as_ref().map(ask));
    let offer = match resource {
        Resource::Other { owner, policy, .. } => Offer { owner, verdict: query.ask(policy), by_acl: false },
        Resource::Role { owner, trust, .. } => Offer { owner, verdict: query.ask([trust]), by_acl: false },
        Resource::Bucket(bucket) | Resource::Key(bucket, _) | Resource::Object(bucket, ..) => {
            offer_of_bucket(&query, action, bucket, resource)
        }
    };
    if [identity, cluster, offer.verdict].iter().chain(limits.iter().flatten()).any(|verdict| verdict.denies) {
        return Decision::ExplicitDeny;
    }
    if matches!(resource, Resource::Role { .. }) && offer.verdict.allows.is_none() {
        return Decision::ImplicitDeny;
    }
    let is_within_limits = limits.iter().flatten().all(|limit| limit.allows.is_some());
    let needs_policy = matches!(caller.kind, CallerKind::User | CallerKind::Role);
    let account_agrees = (!needs_policy || identity.allows.is_some()) && is_within_limits;
    let is_allowed = if caller.belongs_to(offer.owner) {
        account_agrees
            || offer.verdict.allows == Some(Named::Directly)
            || (offer.verdict.allows == Some(Named::ByRole) && is_within_limits)
    } else {
        account_agrees && (offer.verdict.allows.is_some() || cluster.allows.is_some())
    };
    if is_allowed {
        Decision::Allow
    } else if account_agrees && offer.by_acl {
        Decision::AllowByAcl
    } else {
        Decision::ImplicitDeny
    }
}

fn offer_of_bucket<'a>(query: &Query<'_>, action: &str, bucket: &'a BucketAccess, resource: Resource<'a>) -> Offer<'a> {
    let (caller, block) = (query.caller, bucket.block.unwrap_or_default());
    let mut offer = Offer { owner: &bucket.acl.owner, verdict: query.ask(&bucket.policy), by_acl: false };
    let is_foreign = !caller.belongs_to(offer.owner);
    if matches!(action, "s3:GetBucketPolicy" | "s3:PutBucketPolicy" | "s3:DeleteBucketPolicy") {
        if is_foreign {
            offer.verdict.allows = None;
        } else if caller.kind == CallerKind::Root && !bucket.policy_binds_root {
            // The owner can repair a policy that locks everyone out.
            offer.verdict.denies = false;
        }
    }
    if block.restrict_public_buckets
        && is_foreign
        && caller.kind != CallerKind::Service
        && bucket.policy.as_ref().is_some_and(Policy::is_public)
    {
        offer.verdict.allows = None;
    }
    if !bucket.has_acls() {
        return offer;
    }
    let granted = match resource {
        Resource::Object(_, _, acl) => acl.zip(object_permission(action)),
        Resource::Key(..) => key_permission(action).map(|permission| (&bucket.acl, permission)),
        _ => bucket_permission(action).map(|permission| (&bucket.acl, permission)),
    };
    if let Some((acl, permission)) = granted {
        let id = caller.id_in_acls(offer.owner);
        offer.by_acl = acl.permits(caller, &id, permission, block);
        if acl.owner != offer.owner {
            // A bucket policy can deny access to another account's object, but cannot allow it.
            offer.verdict.allows = None;
            offer.owner = if acl.owner == id { crate::account_name(&acl.owner) } else { "" };
        }
    }
    offer
}

fn bucket_permission(action: &str) -> Option<Permission> {
    match action {
        "s3:ListBucket" | "s3:ListBucketVersions" | "s3:ListBucketMultipartUploads" => Some(Permission::Read),
        "s3:GetBucketAcl" => Some(Permission::ReadAcp),
        "s3:PutBucketAcl" => Some(Permission::WriteAcp),
        _ => None,
    }
}

/// WRITE includes the ACL and the tags of a new object. It does not include deleting a version for good.
fn key_permission(action: &str) -> Option<Permission> {
    const WRITES: [&str; 6] = [
        "s3:PutObject",
        "s3:PutObjectAcl",
        "s3:PutObjectTagging",
        "s3:DeleteObject",
        "s3:AbortMultipartUpload",
        "s3:ListMultipartUploadParts",
    ];
    WRITES.contains(&action).then_some(Permission::Write)
}

fn object_permission(action: &str) -> Option<Permission> {
    match action {
        "s3:GetObject" | "s3:GetObjectVersion" => Some(Permission::Read),
        "s3:GetObjectAcl" | "s3:GetObjectVersionAcl" => Some(Permission::ReadAcp),
        "s3:PutObjectAcl" | "s3:PutObjectVersionAcl" => Some(Permission::WriteAcp),
        _ => None,
    }
}
