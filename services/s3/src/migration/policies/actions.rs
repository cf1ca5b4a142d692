//! Which of the gateway's actions a statement of another server covers.

use s3_policy::{covers_action, s3_actions};

use super::{Dialect, EVERY_ACTION, Selection, Texts};

/// The actions that MinIO checks for the same requests as the gateway.
const MINIO_ACTIONS: &str = "AbortMultipartUpload BypassGovernanceRetention CreateBucket DeleteBucket DeleteBucketPolicy \
    DeleteObject DeleteObjectTagging GetBucketLocation GetBucketNotification GetBucketObjectLockConfiguration \
    GetBucketPolicy GetBucketPolicyStatus GetBucketTagging GetBucketVersioning GetEncryptionConfiguration \
    GetLifecycleConfiguration GetObject GetObjectAttributes GetObjectLegalHold GetObjectRetention GetObjectTagging \
    GetObjectVersionAttributes GetReplicationConfiguration ListAllMyBuckets ListBucket ListBucketMultipartUploads \
    ListBucketVersions ListMultipartUploadParts PutBucketNotification PutBucketObjectLockConfiguration PutBucketPolicy \
    PutBucketTagging PutBucketVersioning PutEncryptionConfiguration PutLifecycleConfiguration PutObject \
    PutObjectLegalHold PutObjectRetention PutObjectTagging PutReplicationConfiguration ReplicateDelete ReplicateObject \
    ReplicateTags RestoreObject";

/// An action of MinIO, and the further actions of the gateway that it decides. MinIO lacks ACLs and several settings;
/// they go with the bucket's policy.
const MINIO_DECIDES: [(&str, &str); 13] = [
    ("GetObject", "GetObjectVersion"),
    ("GetObjectVersion", "GetObject GetObjectVersion"),
    ("DeleteObject", "DeleteObjectVersion"),
    ("ListBucket", "ListBucketVersions"),
    ("GetObjectTagging", "GetObjectVersionTagging"),
    ("PutObjectTagging", "PutObjectVersionTagging"),
    ("DeleteObjectTagging", "DeleteObjectVersionTagging"),
    ("GetBucketTagging", "ListTagsForResource"),
    ("PutBucketTagging", "TagResource UntagResource"),
    ("GetBucketCors", "GetBucketCORS"),
    ("PutBucketCors", "PutBucketCORS"),
    (
        "GetBucketPolicy",
        "GetAccelerateConfiguration GetBucketAcl GetBucketLogging GetBucketOwnershipControls GetBucketPublicAccessBlock \
         GetBucketRequestPayment GetBucketWebsite GetObjectAcl GetObjectVersionAcl",
    ),
    (
        "PutBucketPolicy",
        "DeleteBucketWebsite PutAccelerateConfiguration PutBucketAcl PutBucketLogging PutBucketOwnershipControls \
         PutBucketPublicAccessBlock PutBucketRequestPayment PutBucketWebsite PutObjectAcl PutObjectVersionAcl",
    ),
];

/// An action of MinIO that grants none of these actions of the gateway, but denies them.
const MINIO_DENIES: [(&str, &str); 5] = [
    ("DeleteObjectVersion", "DeleteObjectVersion"),
    ("GetObjectVersionTagging", "GetObjectVersionTagging"),
    ("PutObjectVersionTagging", "PutObjectVersionTagging"),
    ("DeleteObjectVersionTagging", "DeleteObjectVersionTagging"),
    ("DeleteBucketCors", "PutBucketCORS"),
];

/// radosgw's own names.
const RADOSGW_DECIDES: [(&str, &str); 2] =
    [("GetBucketEncryption", "GetEncryptionConfiguration"), ("PutBucketEncryption", "PutEncryptionConfiguration")];

const RADOSGW_DENIES: [(&str, &str); 5] = [
    ("DeleteReplicationConfiguration", "PutReplicationConfiguration"),
    ("DeleteBucketPublicAccessBlock", "PutBucketPublicAccessBlock"),
    ("DeletePublicAccessBlock", "PutBucketPublicAccessBlock"),
    ("GetPublicAccessBlock", "GetBucketPublicAccessBlock"),
    ("PutPublicAccessBlock", "PutBucketPublicAccessBlock"),
];

type Table = Vec<(&'static str, &'static str)>;

/// The rows for every statement, and the further rows for a Deny.
fn tables(dialect: Dialect<'_>) -> (Table, Table) {
    let same = |action| (action, action);
    match dialect {
        Dialect::MinioIdentity | Dialect::MinioBucket(_) => {
            (MINIO_ACTIONS.split(' ').map(same).chain(MINIO_DECIDES).collect(), MINIO_DENIES.into())
        }
        Dialect::Radosgw(..) => (s3_actions().map(same).chain(RADOSGW_DECIDES).collect(), RADOSGW_DENIES.into()),
        Dialect::Aws(_) => (s3_actions().map(same).collect(), Table::new()),
    }
}

/// The gateway's actions, and the patterns of an Allow that grant something of S3 only on the source.
pub(super) fn translate(selection: &Selection, dialect: Dialect<'_>, allows: bool) -> (Texts, Vec<String>) {
    let Selection { items, is_negated } = selection;
    if !is_negated && (items.contains("*") || items.contains(EVERY_ACTION)) {
        return ([EVERY_ACTION.to_owned()].into(), Vec::new());
    }
    let covers = |pattern: &String, action: &str| covers_action(pattern, &format!("s3:{action}"));
    let is_listed = |action: &str| items.iter().any(|pattern| covers(pattern, action));
    let targets = |table: &Table, is_listed_too: bool| -> Texts {
        let rows = table.iter().filter(|(action, _)| is_listed(action) == is_listed_too);
        rows.flat_map(|(_, targets)| targets.split(' ')).map(|action| format!("s3:{action}")).collect()
    };
    let (decides, denies) = tables(dialect);
    let mut actions = targets(&decides, !is_negated);
    if !allows && !is_negated {
        actions.extend(targets(&denies, true));
    } else if allows && *is_negated {
        // Several rows can lead to one action, and an exception by any of them holds.
        actions = &(&actions - &targets(&decides, true)) - &targets(&denies, true);
    } else if *is_negated && dialect.is_minio() && is_listed("GetObject") {
        // MinIO never asks for GetObjectVersion, so its absence from the exceptions denies nothing.
        actions.retain(|action| action != "s3:GetObject" && action != "s3:GetObjectVersion");
    }
    let is_lost = |pattern: &&String| {
        pattern.starts_with("s3:") && !decides.iter().chain(&denies).any(|(action, _)| covers(pattern, action))
    };
    (actions, items.iter().filter(|_| allows && !is_negated).filter(is_lost).cloned().collect())
}
