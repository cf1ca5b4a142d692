//! The schemas of all request documents that the gateway implements.
//!
//! The protocol library skips unknown elements, attributes and stray text, and reads only the leading digits of a
//! number. It does check the root's name, required elements, booleans and dates, so those are not repeated here.
//!
//! An unknown, misplaced or repeated element, an attribute, stray text or a number such as `3,650` returns
//! `MalformedXML`.

use self::Content::{Group, Integer, Refused, Text};
use super::Element;

enum Content {
    Text,
    Integer,
    Group(&'static [Member]),
    /// The operation refuses this element, whatever it contains.
    Refused,
}

struct Member {
    name: &'static str,
    content: Content,
    repeats: bool,
}

const fn one(name: &'static str, content: Content) -> Member {
    Member { name, content, repeats: false }
}

const fn many(name: &'static str, content: Content) -> Member {
    Member { name, content, repeats: true }
}

const TAG: Content = Group(&[one("Key", Text), one("Value", Text)]);
const TAGS: Content = Group(&[many("Tag", TAG)]);
const GRANTEE: Content =
    Group(&[one("ID", Text), one("DisplayName", Text), one("EmailAddress", Text), one("URI", Text)]);
const GRANTS: Content = Group(&[many("Grant", Group(&[one("Grantee", GRANTEE), one("Permission", Text)]))]);
const PART: Content = Group(&[
    one("PartNumber", Integer),
    one("ETag", Text),
    one("ChecksumCRC32", Text),
    one("ChecksumCRC32C", Text),
    one("ChecksumCRC64NVME", Text),
    one("ChecksumSHA1", Text),
    one("ChecksumSHA256", Text),
]);
const CORS_RULE: Content = Group(&[
    one("ID", Text),
    many("AllowedOrigin", Text),
    many("AllowedMethod", Text),
    many("AllowedHeader", Text),
    many("ExposeHeader", Text),
    one("MaxAgeSeconds", Integer),
]);
const DELETED_OBJECT: Content = Group(&[
    one("Key", Text),
    one("VersionId", Text),
    one("ETag", Text),
    one("LastModifiedTime", Text),
    one("Size", Integer),
]);
const LIFECYCLE_AND: Content = Group(&[
    one("Prefix", Text),
    one("ObjectSizeGreaterThan", Integer),
    one("ObjectSizeLessThan", Integer),
    many("Tag", TAG),
]);
const LIFECYCLE_FILTER: Content = Group(&[
    one("Prefix", Text),
    one("ObjectSizeGreaterThan", Integer),
    one("ObjectSizeLessThan", Integer),
    one("Tag", TAG),
    one("And", LIFECYCLE_AND),
]);
const LIFECYCLE_RULE: Content = Group(&[
    one("ID", Text),
    one("Status", Text),
    one("Prefix", Text),
    one("Filter", LIFECYCLE_FILTER),
    one("Expiration", Group(&[one("Date", Text), one("Days", Integer), one("ExpiredObjectDeleteMarker", Text)])),
    many("Transition", Group(&[one("Date", Text), one("Days", Integer), one("StorageClass", Text)])),
    one(
        "NoncurrentVersionExpiration",
        Group(&[one("NoncurrentDays", Integer), one("NewerNoncurrentVersions", Integer)]),
    ),
    many(
        "NoncurrentVersionTransition",
        Group(&[one("NoncurrentDays", Integer), one("NewerNoncurrentVersions", Integer), one("StorageClass", Text)]),
    ),
    one("AbortIncompleteMultipartUpload", Group(&[one("DaysAfterInitiation", Integer)])),
]);
const LOGGING: Content = Group(&[
    one("TargetBucket", Text),
    one("TargetPrefix", Text),
    one("TargetGrants", GRANTS),
    one(
        "TargetObjectKeyFormat",
        Group(&[one("SimplePrefix", Group(&[])), one("PartitionedPrefix", Group(&[one("PartitionDateSource", Text)]))]),
    ),
]);
const TOPIC_RULE: Content = Group(&[
    one("Id", Text),
    one("Topic", Text),
    many("Event", Text),
    one(
        "Filter",
        Group(&[one("S3Key", Group(&[many("FilterRule", Group(&[one("Name", Text), one("Value", Text)]))]))]),
    ),
]);
const LOCK_RULE: Content =
    Group(&[one("DefaultRetention", Group(&[one("Mode", Text), one("Days", Integer), one("Years", Integer)]))]);
const ENCRYPTION_RULE: Content = Group(&[
    one("ApplyServerSideEncryptionByDefault", Group(&[one("SSEAlgorithm", Text), one("KMSMasterKeyID", Text)])),
    one("BucketKeyEnabled", Text),
    one("BlockedEncryptionTypes", Group(&[many("EncryptionType", Text)])),
]);
const REDIRECT: Content = Group(&[
    one("HostName", Text),
    one("HttpRedirectCode", Integer),
    one("Protocol", Text),
    one("ReplaceKeyPrefixWith", Text),
    one("ReplaceKeyWith", Text),
]);
const STATUS: Content = Group(&[one("Status", Text)]);
const MINUTES: Content = Group(&[one("Minutes", Integer)]);
const REPLICATION_DESTINATION: Content = Group(&[
    one("Bucket", Text),
    one("Account", Text),
    one("StorageClass", Text),
    one("AccessControlTranslation", Group(&[one("Owner", Text)])),
    one("EncryptionConfiguration", Group(&[one("ReplicaKmsKeyID", Text)])),
    one("ReplicationTime", Group(&[one("Status", Text), one("Time", MINUTES)])),
    one("Metrics", Group(&[one("Status", Text), one("EventThreshold", MINUTES)])),
]);
const REPLICATION_RULE: Content = Group(&[
    one("ID", Text),
    one("Priority", Integer),
    one("Status", Text),
    one("Prefix", Text),
    one(
        "Filter",
        Group(&[one("Prefix", Text), one("Tag", TAG), one("And", Group(&[one("Prefix", Text), many("Tag", TAG)]))]),
    ),
    one(
        "SourceSelectionCriteria",
        Group(&[one("SseKmsEncryptedObjects", STATUS), one("ReplicaModifications", STATUS)]),
    ),
    one("ExistingObjectReplication", STATUS),
    one("DeleteMarkerReplication", STATUS),
    one("Destination", REPLICATION_DESTINATION),
]);
const ROUTING_RULE: Content = Group(&[
    one("Condition", Group(&[one("HttpErrorCodeReturnedEquals", Integer), one("KeyPrefixEquals", Text)])),
    one("Redirect", REDIRECT),
]);

const DOCUMENTS: &[Member] = &[
    one(
        "AccessControlPolicy",
        Group(&[one("Owner", Group(&[one("ID", Text), one("DisplayName", Text)])), one("AccessControlList", GRANTS)]),
    ),
    one("BucketLoggingStatus", Group(&[one("LoggingEnabled", LOGGING)])),
    one("CompleteMultipartUpload", Group(&[many("Part", PART)])),
    one("CORSConfiguration", Group(&[many("CORSRule", CORS_RULE)])),
    one(
        "CreateBucketConfiguration",
        Group(&[one("LocationConstraint", Text), one("Tags", TAGS), one("Bucket", Refused), one("Location", Refused)]),
    ),
    one("Delete", Group(&[many("Object", DELETED_OBJECT), one("Quiet", Text)])),
    one("LegalHold", Group(&[one("Status", Text)])),
    one("LifecycleConfiguration", Group(&[many("Rule", LIFECYCLE_RULE)])),
    one(
        "NotificationConfiguration",
        Group(&[
            many("TopicConfiguration", TOPIC_RULE),
            many("QueueConfiguration", Refused),
            many("CloudFunctionConfiguration", Refused),
            one("EventBridgeConfiguration", Refused),
        ]),
    ),
    one("ObjectLockConfiguration", Group(&[one("ObjectLockEnabled", Text), one("Rule", LOCK_RULE)])),
    one("OwnershipControls", Group(&[many("Rule", Group(&[one("ObjectOwnership", Text)]))])),
    one(
        "PublicAccessBlockConfiguration",
        Group(&[
            one("BlockPublicAcls", Text),
            one("IgnorePublicAcls", Text),
            one("BlockPublicPolicy", Text),
            one("RestrictPublicBuckets", Text),
        ]),
    ),
    one("ReplicationConfiguration", Group(&[one("Role", Text), many("Rule", REPLICATION_RULE)])),
    one("RequestPaymentConfiguration", Group(&[one("Payer", Text)])),
    one("Retention", Group(&[one("Mode", Text), one("RetainUntilDate", Text)])),
    one("ServerSideEncryptionConfiguration", Group(&[many("Rule", ENCRYPTION_RULE)])),
    one("Tagging", Group(&[one("TagSet", TAGS)])),
    one("TagResourceRequest", Group(&[one("Tags", TAGS)])),
    one("VersioningConfiguration", Group(&[one("Status", Text), one("MfaDelete", Text)])),
    one(
        "WebsiteConfiguration",
        Group(&[
            one("IndexDocument", Group(&[one("Suffix", Text)])),
            one("ErrorDocument", Group(&[one("Key", Text)])),
            one("RedirectAllRequestsTo", Group(&[one("HostName", Text), one("Protocol", Text)])),
            one("RoutingRules", Group(&[many("RoutingRule", ROUTING_RULE)])),
        ]),
    ),
];

/// A document with another root passes. No implemented operation reads it.
pub(super) fn check(root: &Element) -> Result<(), String> {
    DOCUMENTS
        .iter()
        .find(|document| document.name == root.name)
        .map_or(Ok(()), |document| check_element(root, &document.content))
}

fn check_element(element: &Element, content: &Content) -> Result<(), String> {
    let Element { name, attributes, text, children } = element;
    let is_known = |key: &str| key == "xmlns" || key.starts_with("xmlns:") || (name == "Grantee" && key == "xsi:type");
    if let Some((key, _)) = attributes.iter().find(|(key, _)| !is_known(key)) {
        return Err(format!("The element {name} cannot have the attribute `{key}`."));
    }
    let members: &[Member] = match content {
        Refused => return Ok(()),
        Integer if text.trim_ascii_end().parse::<i64>().is_err() => {
            return Err(format!("Invalid {name} `{text}`: expected a whole number."));
        }
        Group(_) if !text.trim_ascii().is_empty() => {
            return Err(format!("Invalid text `{}` in {name}: expected only elements.", text.trim_ascii()));
        }
        Group(members) => members,
        Text | Integer => &[],
    };
    if let Some(member) = members.iter().find(|member| !member.repeats && element.all(member.name).count() > 1) {
        return Err(format!("The element {} appears more than once in {name}.", member.name));
    }
    for child in children {
        let Some(member) = members.iter().find(|member| member.name == child.name) else {
            let names: Vec<&str> = members.iter().map(|member| member.name).collect();
            let expected = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            return Err(format!("Invalid element `{}` in {name}: expected {expected}.", child.name));
        };
        check_element(child, &member.content)?;
    }
    Ok(())
}
