//! The action that each S3 operation needs. An operation that is not in the table is denied.

/// What an operation is authorized against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The caller's own account.
    Account,
    /// The bucket.
    Bucket,
    /// The key, whether or not an object has it.
    Key,
    /// Each key in the request's body.
    EachKey,
    /// The object version, with its owner, ACL and tags.
    Object,
}

/// A row of the table.
#[derive(Debug, PartialEq, Eq)]
pub struct Operation {
    /// AWS's name, such as `HeadObject`.
    pub name: &'static str,
    /// What the action applies to.
    pub scope: Scope,
    action: &'static str,
    version_action: &'static str,
}

impl Operation {
    /// The operation with this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        TABLE.iter().find(|operation| operation.name == name)
    }

    /// The action, which may depend on whether the request names a version.
    pub fn action(&self, version: Option<&str>) -> &'static str {
        if version.is_some() { self.version_action } else { self.action }
    }

    const fn or_version(self, version_action: &'static str) -> Self {
        Self { version_action, ..self }
    }
}

const fn row(name: &'static str, scope: Scope, action: &'static str) -> Operation {
    Operation { name, scope, action, version_action: action }
}

const TABLE: &[Operation] = &[
    row("ListBuckets", Scope::Account, "s3:ListAllMyBuckets"),
    row("CreateBucket", Scope::Account, "s3:CreateBucket"),
    row("DeleteBucket", Scope::Bucket, "s3:DeleteBucket"),
    row("HeadBucket", Scope::Bucket, "s3:ListBucket"),
    row("ListObjects", Scope::Bucket, "s3:ListBucket"),
    row("ListObjectsV2", Scope::Bucket, "s3:ListBucket"),
    row("ListObjectVersions", Scope::Bucket, "s3:ListBucketVersions"),
    row("ListMultipartUploads", Scope::Bucket, "s3:ListBucketMultipartUploads"),
    row("GetBucketAcl", Scope::Bucket, "s3:GetBucketAcl"),
    row("GetBucketLocation", Scope::Bucket, "s3:GetBucketLocation"),
    row("GetBucketLogging", Scope::Bucket, "s3:GetBucketLogging"),
    row("GetBucketOwnershipControls", Scope::Bucket, "s3:GetBucketOwnershipControls"),
    row("GetBucketPolicy", Scope::Bucket, "s3:GetBucketPolicy"),
    row("GetBucketPolicyStatus", Scope::Bucket, "s3:GetBucketPolicyStatus"),
    row("GetBucketRequestPayment", Scope::Bucket, "s3:GetBucketRequestPayment"),
    row("GetBucketTagging", Scope::Bucket, "s3:GetBucketTagging"),
    row("GetBucketVersioning", Scope::Bucket, "s3:GetBucketVersioning"),
    row("GetBucketWebsite", Scope::Bucket, "s3:GetBucketWebsite"),
    row("PutBucketAcl", Scope::Bucket, "s3:PutBucketAcl"),
    row("PutBucketLogging", Scope::Bucket, "s3:PutBucketLogging"),
    row("PutBucketPolicy", Scope::Bucket, "s3:PutBucketPolicy"),
    row("PutBucketRequestPayment", Scope::Bucket, "s3:PutBucketRequestPayment"),
    row("PutBucketVersioning", Scope::Bucket, "s3:PutBucketVersioning"),
    row("PutBucketWebsite", Scope::Bucket, "s3:PutBucketWebsite"),
    row("DeleteBucketPolicy", Scope::Bucket, "s3:DeleteBucketPolicy"),
    row("DeleteBucketWebsite", Scope::Bucket, "s3:DeleteBucketWebsite"),
    row("PutBucketOwnershipControls", Scope::Bucket, "s3:PutBucketOwnershipControls"),
    row("DeleteBucketOwnershipControls", Scope::Bucket, "s3:PutBucketOwnershipControls"),
    row("PutBucketTagging", Scope::Bucket, "s3:PutBucketTagging"),
    row("DeleteBucketTagging", Scope::Bucket, "s3:PutBucketTagging"),
    row("ListTagsForResource", Scope::Bucket, "s3:ListTagsForResource"),
    row("TagResource", Scope::Bucket, "s3:TagResource"),
    row("UntagResource", Scope::Bucket, "s3:UntagResource"),
    row("GetBucketCors", Scope::Bucket, "s3:GetBucketCORS"),
    row("PutBucketCors", Scope::Bucket, "s3:PutBucketCORS"),
    row("DeleteBucketCors", Scope::Bucket, "s3:PutBucketCORS"),
    row("GetBucketEncryption", Scope::Bucket, "s3:GetEncryptionConfiguration"),
    row("PutBucketEncryption", Scope::Bucket, "s3:PutEncryptionConfiguration"),
    row("DeleteBucketEncryption", Scope::Bucket, "s3:PutEncryptionConfiguration"),
    row("GetBucketLifecycleConfiguration", Scope::Bucket, "s3:GetLifecycleConfiguration"),
    row("PutBucketLifecycleConfiguration", Scope::Bucket, "s3:PutLifecycleConfiguration"),
    row("DeleteBucketLifecycle", Scope::Bucket, "s3:PutLifecycleConfiguration"),
    row("GetPublicAccessBlock", Scope::Bucket, "s3:GetBucketPublicAccessBlock"),
    row("PutPublicAccessBlock", Scope::Bucket, "s3:PutBucketPublicAccessBlock"),
    row("DeletePublicAccessBlock", Scope::Bucket, "s3:PutBucketPublicAccessBlock"),
    row("GetBucketNotificationConfiguration", Scope::Bucket, "s3:GetBucketNotification"),
    row("PutBucketNotificationConfiguration", Scope::Bucket, "s3:PutBucketNotification"),
    row("GetObjectLockConfiguration", Scope::Bucket, "s3:GetBucketObjectLockConfiguration"),
    row("PutObjectLockConfiguration", Scope::Bucket, "s3:PutBucketObjectLockConfiguration"),
    row("GetBucketReplication", Scope::Bucket, "s3:GetReplicationConfiguration"),
    row("PutBucketReplication", Scope::Bucket, "s3:PutReplicationConfiguration"),
    row("DeleteBucketReplication", Scope::Bucket, "s3:PutReplicationConfiguration"),
    row("GetBucketAccelerateConfiguration", Scope::Bucket, "s3:GetAccelerateConfiguration"),
    row("PutBucketAccelerateConfiguration", Scope::Bucket, "s3:PutAccelerateConfiguration"),
    row("PutObject", Scope::Key, "s3:PutObject"),
    row("ReplicateObject", Scope::Key, "s3:ReplicateObject"),
    row("CopyObject", Scope::Key, "s3:PutObject"),
    row("CreateMultipartUpload", Scope::Key, "s3:PutObject"),
    row("UploadPart", Scope::Key, "s3:PutObject"),
    row("UploadPartCopy", Scope::Key, "s3:PutObject"),
    row("CompleteMultipartUpload", Scope::Key, "s3:PutObject"),
    row("AbortMultipartUpload", Scope::Key, "s3:AbortMultipartUpload"),
    row("ListParts", Scope::Key, "s3:ListMultipartUploadParts"),
    row("DeleteObject", Scope::Key, "s3:DeleteObject").or_version("s3:DeleteObjectVersion"),
    row("DeleteObjects", Scope::EachKey, "s3:DeleteObject").or_version("s3:DeleteObjectVersion"),
    row("GetObject", Scope::Object, "s3:GetObject").or_version("s3:GetObjectVersion"),
    row("HeadObject", Scope::Object, "s3:GetObject").or_version("s3:GetObjectVersion"),
    row("GetObjectAttributes", Scope::Object, "s3:GetObject").or_version("s3:GetObjectVersion"),
    row("GetObjectAcl", Scope::Object, "s3:GetObjectAcl").or_version("s3:GetObjectVersionAcl"),
    row("PutObjectAcl", Scope::Object, "s3:PutObjectAcl").or_version("s3:PutObjectVersionAcl"),
    row("GetObjectTagging", Scope::Object, "s3:GetObjectTagging").or_version("s3:GetObjectVersionTagging"),
    row("PutObjectTagging", Scope::Object, "s3:PutObjectTagging").or_version("s3:PutObjectVersionTagging"),
    row("DeleteObjectTagging", Scope::Object, "s3:DeleteObjectTagging").or_version("s3:DeleteObjectVersionTagging"),
    row("GetObjectRetention", Scope::Object, "s3:GetObjectRetention"),
    row("PutObjectRetention", Scope::Object, "s3:PutObjectRetention"),
    row("GetObjectLegalHold", Scope::Object, "s3:GetObjectLegalHold"),
    row("PutObjectLegalHold", Scope::Object, "s3:PutObjectLegalHold"),
    row("RestoreObject", Scope::Object, "s3:RestoreObject"),
];

/// The other actions that a bucket policy may name on AWS.
const OTHER_ACTIONS: &str = "BypassGovernanceRetention CreateBucketMetadataTableConfiguration \
    DeleteBucketMetadataTableConfiguration GetAnalyticsConfiguration GetBucketAbac \
    GetBucketMetadataTableConfiguration GetIntelligentTieringConfiguration GetInventoryConfiguration \
    GetMetricsConfiguration GetObjectAttributes GetObjectTorrent GetObjectVersionAttributes \
    GetObjectVersionForReplication GetObjectVersionTorrent InitiateReplication \
    ObjectOwnerOverrideToBucketOwner PauseReplication PutAnalyticsConfiguration PutBucketAbac \
    PutIntelligentTieringConfiguration PutInventoryConfiguration PutMetricsConfiguration ReplicateDelete \
    ReplicateTags";

/// All actions, without the prefix `s3:`.
pub fn s3_actions() -> impl Iterator<Item = &'static str> {
    let actions = TABLE.iter().flat_map(|operation| [operation.action, operation.version_action]);
    actions.map(|action| action.trim_start_matches("s3:")).chain(OTHER_ACTIONS.split(' '))
}

/// Whether an action of [`s3_actions`] applies to objects, and not to buckets.
pub(crate) fn is_object_action(action: &str) -> bool {
    const OTHERS: &str = "AbortMultipartUpload BypassGovernanceRetention InitiateReplication ListMultipartUploadParts \
        ReplicateDelete ReplicateTags";
    (action.contains("Object") && !action.contains("Bucket"))
        || action.starts_with("Object")
        || OTHERS.split(' ').any(|other| other == action)
}
