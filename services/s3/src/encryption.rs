//! Server-side encryption in requests and replies: which key a request asks for.
//!
//! SSE-S3 uses the named key `aws/s3`, which is created on first use. SSE-KMS without a key id uses the bucket's
//! default key, or else `aws/s3`. With SSE-C, every read and every part needs the key, and so does
//! CompleteMultipartUpload if a part has a checksum.

use md5::{Digest, Md5};
use s3_http::{
    errors::{access_denied, invalid_argument, invalid_request, refuse},
    head::Head,
};
use s3_store::{
    buckets::BucketInfo,
    checksum::{base64, from_base64},
    encryption::{
        BLOCKS_CUSTOMER_KEYS, BlocksCustomerKeys, BucketDefault, Choice, DEFAULT_KEY, Envelope, KeySource, Keys,
        ObjectKey, SETTING, Secret,
    },
};
use s3s::{S3ErrorCode, S3Result};

use crate::{
    errors::{of_cluster, of_store},
    request::Request,
};

pub(crate) const AES256: &str = "AES256";
pub(crate) const KMS: &str = "aws:kms";
const ALGORITHM: &str = "x-amz-server-side-encryption";
const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const CONTEXT: &str = "x-amz-server-side-encryption-context";
/// Bytes of an encryption context in Base64.
const CONTEXT_BYTES_MAX: usize = 2048;

/// Which headers hold a customer's key.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Headers {
    Target,
    CopySource,
}

/// The key in the SSE-C headers, if there are any.
fn customer_key(head: &Head, headers: Headers) -> S3Result<Option<Secret>> {
    let prefix = match headers {
        Headers::Target => "x-amz-server-side-encryption-customer",
        Headers::CopySource => "x-amz-copy-source-server-side-encryption-customer",
    };
    let [algorithm, key, digest] = ["algorithm", "key", "key-md5"].map(|name| head.header(&format!("{prefix}-{name}")));
    let (algorithm, key, digest) = match (algorithm, key, digest) {
        (None, None, None) => return Ok(None),
        (Some(algorithm), Some(key), Some(digest)) => (algorithm, key, digest),
        _ => return Err(invalid_argument(format!("SSE-C needs the headers {prefix}-algorithm, -key and -key-md5."))),
    };
    if algorithm != AES256 {
        let message = format!("Invalid {prefix}-algorithm `{algorithm}`: expected AES256.");
        return Err(refuse(S3ErrorCode::InvalidEncryptionAlgorithmError, message));
    }
    let key = from_base64(&key).and_then(|key| key.try_into().ok()).map(Secret);
    let key = key.ok_or_else(|| invalid_argument(format!("Invalid {prefix}-key: expected 32 bytes in Base64.")))?;
    if base64(Md5::digest(key.0)) != digest {
        return Err(invalid_argument(format!("{prefix}-key-md5 is not the MD5 digest of the key.")));
    }
    Ok(Some(key))
}

/// Whether the request states how the new object is encrypted.
pub(crate) fn is_requested(head: &Head) -> bool {
    [ALGORITHM, "x-amz-server-side-encryption-customer-algorithm"].iter().any(|name| head.header(name).is_some())
}

/// Refuses the headers that only a write may have.
pub(crate) fn check_read(head: &Head) -> S3Result<()> {
    match [ALGORITHM, KEY_ID].iter().find(|name| head.header(name).is_some()) {
        Some(name) => Err(invalid_argument(format!("The header {name} is not valid in a read."))),
        None => Ok(()),
    }
}

fn context_of(head: &Head) -> S3Result<Option<String>> {
    let Some(context) = head.header(CONTEXT) else { return Ok(None) };
    let pairs = from_base64(&context).filter(|_| context.len() <= CONTEXT_BYTES_MAX);
    match pairs.map(|json| serde_json::from_slice::<std::collections::BTreeMap<String, String>>(&json)) {
        Some(Ok(_)) => Ok(Some(context)),
        _ => Err(invalid_argument(format!(
            "Invalid {CONTEXT}: expected a JSON object of strings in at most {CONTEXT_BYTES_MAX} characters of Base64."
        ))),
    }
}

/// What the request's headers, or else the bucket's default, ask for.
pub(crate) fn choose(head: Option<&Head>, bucket: &BucketInfo) -> S3Result<Option<Choice>> {
    let default = bucket.decoded::<BucketDefault>(SETTING).map_err(of_cluster)?;
    let named = |key_id: Option<String>, context| {
        let key_id = key_id.or_else(|| default.as_ref()?.key_id.clone()).unwrap_or_else(|| DEFAULT_KEY.to_owned());
        Choice::Named { key_id, context }
    };
    let by_default = default.as_ref().map(|default| if default.uses_kms { named(None, None) } else { Choice::Server });
    let Some(head) = head else { return Ok(by_default) };
    let (algorithm, key_id, context) = (head.header(ALGORITHM), head.header(KEY_ID), context_of(head)?);
    match (customer_key(head, Headers::Target)?, algorithm.as_deref()) {
        (None, Some(KMS)) => Ok(Some(named(key_id, context))),
        (Some(_), Some(_)) => Err(invalid_argument(format!("SSE-C cannot be combined with {ALGORITHM}."))),
        _ if key_id.is_some() || context.is_some() => {
            Err(invalid_argument(format!("A KMS key id or context needs the header `{ALGORITHM}: aws:kms`.")))
        }
        (Some(_), None)
            if bucket.decoded(BLOCKS_CUSTOMER_KEYS).map_err(of_cluster)? == Some(BlocksCustomerKeys(true)) =>
        {
            Err(access_denied("The bucket blocks encryption with customer-provided keys (SSE-C)."))
        }
        (Some(key), None) => Ok(Some(Choice::Customer(key))),
        (None, Some(AES256)) => Ok(Some(Choice::Server)),
        (None, Some(other)) => {
            Err(invalid_argument(format!("Invalid {ALGORITHM} `{other}`: expected AES256 or aws:kms.")))
        }
        (None, None) => Ok(by_default),
    }
}

/// Checks that the request has the customer's key exactly if the object needs one, and returns the object's key.
pub(crate) fn check_customer(
    envelope: Option<&Envelope>,
    head: &Head,
    headers: Headers,
) -> S3Result<Option<ObjectKey>> {
    match (envelope.filter(|envelope| envelope.source == KeySource::Customer), customer_key(head, headers)?) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(invalid_request("The object is not encrypted with a customer-provided key.")),
        (Some(_), None) => {
            Err(invalid_request("The object is encrypted with a customer-provided key, which the request lacks."))
        }
        (Some(envelope), Some(key)) => match envelope.unwrap_with(&key) {
            Some(key) => Ok(Some(key)),
            None => Err(invalid_request("The provided key is not the one that the object is encrypted with.")),
        },
    }
}

/// The key of an object or upload, or `None` if it is not encrypted.
pub(crate) async fn open(
    envelope: Option<&Envelope>,
    keys: &Keys,
    head: &Head,
    headers: Headers,
) -> S3Result<Option<ObjectKey>> {
    let customer = check_customer(envelope, head, headers)?;
    let Some(envelope) = envelope else { return Ok(None) };
    Ok(envelope.open(keys).await.map_err(of_store)?.or(customer))
}

/// Sets the reply headers that describe the encryption.
pub(crate) fn show(envelope: Option<&Envelope>, request: &Request) -> S3Result<()> {
    match envelope.map(|envelope| &envelope.source) {
        None => Ok(()),
        Some(KeySource::Customer) => {
            const DIGEST: &str = "x-amz-server-side-encryption-customer-key-md5";
            request.set_reply_header("x-amz-server-side-encryption-customer-algorithm", AES256)?;
            request.head.header(DIGEST).map_or(Ok(()), |digest| request.set_reply_header(DIGEST, &digest))
        }
        Some(KeySource::Server { .. }) => request.set_reply_header(ALGORITHM, AES256),
        Some(KeySource::Named { key_id, context, .. }) => {
            request.set_reply_header(ALGORITHM, KMS)?;
            request.set_reply_header(KEY_ID, key_id)?;
            let context = context.as_ref().filter(|_| request.head.header(CONTEXT).is_some());
            context.map_or(Ok(()), |context| request.set_reply_header(CONTEXT, context))
        }
    }
}
