//! The bucket settings that concern access, and how they are stored.
//!
//! Each value is a version byte and postcard. Configurations that S3 defines in XML are stored as their document.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;
use client::classes::s3_index::{Tag, decode, decode_with_rest};
use s3_http::{errors::internal_error, xml};
use s3_policy::{BucketAccess, Policy, PrincipalIds, Quota, RateLimit};
use s3_store::buckets::BucketInfo;
use s3s::{S3Result, dto};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub(crate) use client::classes::s3_index::encode;

pub(crate) const ACL: &str = "acl";
pub(crate) const POLICY: &str = "policy";
pub(crate) const OWNERSHIP: &str = "ownership";
/// Present if the bucket's owner owns all uploads while the bucket has no [`OWNERSHIP`].
pub(crate) const OWNS_UPLOADS: &str = "owns-uploads";
pub(crate) const PUBLIC_ACCESS_BLOCK: &str = "public-access-block";
pub(crate) const WEBSITE: &str = "website";
pub(crate) const NOTIFICATION: &str = "notification";
pub(crate) const LOGGING: &str = "logging";
pub(crate) const QUOTA: &str = "quota";
pub(crate) const RATE_LIMIT: &str = "rate-limit";

/// The value of the setting [`POLICY`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredPolicy {
    pub policy: Policy,
    pub binds_root: bool,
}

impl StoredPolicy {
    /// Release 4 appends the ids of the principals. Earlier gateways skip them.
    pub fn to_bytes(&self, ids: &PrincipalIds) -> Bytes {
        if ids.is_empty() { encode(self) } else { [encode(self), encode(ids)].concat().into() }
    }

    fn from_bytes(bytes: &[u8]) -> client::Result<Self> {
        let (stored, rest): (Self, _) = decode_with_rest(bytes)?;
        if rest.is_empty() { Ok(stored) } else { Ok(Self { policy: stored.policy.bound_to(decode(rest)?), ..stored }) }
    }
}

/// Logs a stored policy that would be refused today, once for each bucket.
fn warn_of_mistakes(bucket: &BucketInfo, policy: &Policy) {
    const CHECKED_MAX: usize = 100_000;
    static CHECKED: Mutex<BTreeSet<Tag>> = Mutex::new(BTreeSet::new());
    let mut checked = CHECKED.lock().unwrap_or_else(PoisonError::into_inner);
    if checked.len() < CHECKED_MAX
        && checked.insert(bucket.id)
        && let Err(error) = policy.check_for_bucket(&bucket.name)
    {
        tracing::warn!(bucket = bucket.name, error, "a stored bucket policy has a statement without effect");
    }
}

/// The decoded settings of a bucket.
#[derive(Debug)]
pub(crate) struct Settings {
    pub access: BucketAccess,
    pub owns_uploads: bool,
    pub website: Option<dto::WebsiteConfiguration>,
    pub notification: Option<dto::NotificationConfiguration>,
    pub logging: Option<dto::LoggingEnabled>,
    pub quota: Quota,
    pub rate_limit: RateLimit,
}

fn value<T: DeserializeOwned>(bucket: &BucketInfo, name: &str) -> Result<Option<T>, String> {
    bucket.setting(name).map(|bytes| decode(bytes)).transpose().map_err(|error| format!("{name}: {error}"))
}

fn document<T: for<'xml> s3s::xml::Deserialize<'xml>>(bucket: &BucketInfo, name: &str) -> Result<Option<T>, String> {
    let parse = |text: String| xml::parse(text.as_bytes()).map_err(|error| format!("{name}: {error}"));
    value(bucket, name)?.map(parse).transpose()
}

/// The stored form of an XML configuration.
pub(crate) fn encode_document(configuration: &impl s3s::xml::Serialize) -> S3Result<Bytes> {
    Ok(encode(&xml::format(configuration)?))
}

impl Settings {
    fn decode(bucket: &BucketInfo) -> Result<Self, String> {
        let mut access = BucketAccess::private(&bucket.name, &bucket.owner);
        if let Some(acl) = value(bucket, ACL)? {
            access.acl = acl;
        }
        if let Some(bytes) = bucket.setting(POLICY) {
            let StoredPolicy { policy, binds_root } =
                StoredPolicy::from_bytes(bytes).map_err(|error| format!("{POLICY}: {error}"))?;
            warn_of_mistakes(bucket, &policy);
            (access.policy, access.policy_binds_root) = (Some(policy), binds_root);
        }
        (access.ownership, access.block) = (value(bucket, OWNERSHIP)?, value(bucket, PUBLIC_ACCESS_BLOCK)?);
        let logging: Option<dto::BucketLoggingStatus> = document(bucket, LOGGING)?;
        Ok(Self {
            access,
            owns_uploads: bucket.setting(OWNS_UPLOADS).is_some(),
            website: document(bucket, WEBSITE)?,
            notification: document(bucket, NOTIFICATION)?,
            logging: logging.and_then(|status| status.logging_enabled),
            quota: value(bucket, QUOTA)?.unwrap_or_default(),
            rate_limit: value(bucket, RATE_LIMIT)?.unwrap_or_default(),
        })
    }
}

pub(crate) trait AccessSettings {
    /// Decoded once per cached bucket. A setting that cannot be decoded fails every request, because it might deny it.
    fn access_settings(&self) -> S3Result<Arc<Settings>>;
}

impl AccessSettings for BucketInfo {
    fn access_settings(&self) -> S3Result<Arc<Settings>> {
        let log = |error: &String| tracing::error!(bucket = self.name, error, "a bucket setting cannot be decoded");
        self.derived(|bucket| Settings::decode(bucket).inspect_err(log).ok()).ok_or_else(internal_error)
    }
}

#[cfg(test)]
mod tests {
    use s3_policy::{Acl, Ownership, PublicAccessBlock};

    use super::*;

    #[test]
    fn the_stored_values_are_fixed() {
        let text = r#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"*","Resource":"*"}}"#;
        let policy = StoredPolicy { policy: Policy::try_from(text.to_owned()).unwrap(), binds_root: true };
        assert_eq!(encode(&policy), [b"\x01\x4b", text.as_bytes(), b"\x01"].concat());
        let bound = policy.to_bytes(&[("a".into(), "a:1".into())].into());
        assert_eq!(bound, [&encode(&policy)[..], b"\x01\x01\x01a\x03a:1"].concat());
        let acl = Acl::canned("public-read-write", "a", "b").unwrap();
        assert_eq!(encode(&acl), b"\x01\x01a\x03\x01\x00\x01\x01\x00\x01a\x04"[..]);
        assert_eq!(encode(&Ownership::BucketOwnerEnforced), b"\x01\x02"[..]);
        let block = PublicAccessBlock { ignore_public_acls: true, ..PublicAccessBlock::default() };
        assert_eq!(encode(&block), b"\x01\x00\x01\x00\x00"[..]);
        assert_eq!(encode(&Quota { bytes: Some(5), objects: None }), b"\x01\x01\x05\x00"[..]);
        assert_eq!(encode(&RateLimit { write_ops: Some(5), ..RateLimit::default() }), b"\x01\x00\x01\x05\x00\x00"[..]);
    }

    /// What is accepted can be stored and read again.
    fn fuzz<T>(seed: types::Seed, sample: &str, check: impl Fn(&mut T) -> S3Result<()>)
    where
        T: for<'xml> s3s::xml::Deserialize<'xml> + s3s::xml::Serialize + PartialEq + std::fmt::Debug,
    {
        check(&mut xml::parse(sample.as_bytes()).unwrap()).unwrap();
        for document in tests_kit::mutations(sample.as_bytes(), seed) {
            if let Ok(mut value) = xml::parse::<T>(&document)
                && check(&mut value).is_ok()
            {
                assert_eq!(xml::parse::<T>(xml::format(&value).unwrap().as_bytes()).unwrap(), value);
            }
        }
    }

    #[test]
    fn damaged_documents_are_refused_or_survive_storage() {
        tests_kit::for_each_seed(1..2, fuzz_documents);
    }

    fn fuzz_documents(seed: types::Seed) {
        fuzz(
            seed,
            "<WebsiteConfiguration><IndexDocument><Suffix>i&amp;x</Suffix></IndexDocument><RoutingRules><RoutingRule>\
             <Condition><KeyPrefixEquals>a/</KeyPrefixEquals></Condition><Redirect><HttpRedirectCode>302\
             </HttpRedirectCode></Redirect></RoutingRule></RoutingRules></WebsiteConfiguration>",
            |site| crate::website::check(site),
        );
        fuzz(
            seed,
            "<NotificationConfiguration><TopicConfiguration><Topic>arn:aws:sns:r:a:t</Topic><Event>s3:ObjectCreated:*\
             </Event><Filter><S3Key><FilterRule><Name>prefix</Name><Value>a</Value></FilterRule></S3Key></Filter>\
             </TopicConfiguration></NotificationConfiguration>",
            crate::notifications::complete,
        );
        fuzz::<dto::AccessControlPolicy>(
            seed,
            "<AccessControlPolicy><AccessControlList><Grant><Grantee xsi:type='CanonicalUser'><ID>a</ID></Grantee>\
             <Permission>READ</Permission></Grant></AccessControlList></AccessControlPolicy>",
            |_| Ok(()),
        );
        fuzz::<dto::Delete>(seed, "<Delete><Object><Key>a&#10;</Key><Size>1</Size></Object></Delete>", |_| Ok(()));
    }
}
