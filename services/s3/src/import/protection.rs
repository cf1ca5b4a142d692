//! The locks and encryption that an import keeps, and warnings about the protection that it leaves behind.

use bytes::Bytes;
use client::{Error, ErrorKind, Result};
use futures::future::BoxFuture;
use hyper::{HeaderMap, Method};
use s3_http::{times::milliseconds, xml::Element};
use s3s::dto::{Timestamp, TimestampFormat};

use super::{ImportSource, header, source::Remote, with_retries};
use crate::{
    request::Content,
    user_client::{Call, UserClient},
};

/// A subresource, the text that shows that it is in force, and its name in a warning.
type Setting = (&'static str, &'static str, &'static str);

const LOCK: Setting = ("object-lock", "<ObjectLockEnabled>Enabled", "object lock");
const ENCRYPTION: Setting = ("encryption", "<SSEAlgorithm>", "default encryption");
const NAMED_KEY: Setting = ("encryption", "aws:kms", "a default KMS key");
const SETTINGS: [Setting; 7] = [
    LOCK,
    ("object-lock", "<DefaultRetention>", "a default retention"),
    ENCRYPTION,
    NAMED_KEY,
    ("versioning", "<Status>Enabled", "versioning"),
    ("policy", "Statement", "a bucket policy"),
    ("publicAccessBlock", ">true</", "a public access block"),
];

/// `None` if the caller may not read the setting.
fn is_set(reply: Result<Bytes>, (_, mark, _): Setting) -> Result<Option<bool>> {
    match reply {
        // A server that does not know the subresource may list the bucket instead.
        Ok(document) if Element::parse(&document).is_some_and(|root| root.name == "ListBucketResult") => {
            Ok(Some(false))
        }
        Ok(document) => Ok(Some(memchr::memmem::find(&document, mark.as_bytes()).is_some())),
        Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Invalid) => Ok(Some(false)),
        Err(error) if error.kind == ErrorKind::Denied => Ok(None),
        Err(error) => Err(error),
    }
}

async fn source_has(remote: &Remote, setting: Setting) -> Result<Option<bool>> {
    let query = [(setting.0, "")];
    is_set(with_retries(|| remote.document("", &query)).await, setting)
}

async fn destination_has(client: &UserClient, bucket: &str, setting: Setting) -> Result<bool> {
    let reply = client.document(Call::new(Method::GET, bucket, "", &[(setting.0, "")]), Bytes::new()).await;
    Ok(is_set(reply, setting)? == Some(true))
}

pub(super) struct Destination {
    /// Whether the default encryption gives objects ETags that are not MD5 sums.
    pub hides_etags: bool,
    encrypts: bool,
    has_lock: bool,
}

impl Destination {
    /// Creates the bucket if it is missing, with object lock if the source has that.
    pub fn provide<'a>(client: &'a UserClient, bucket: &'a str, remote: &'a Remote) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            match client.send(Call::new(Method::HEAD, bucket, "", &[]), Content::empty()).await {
                Err(error) if error.kind == ErrorKind::NotFound => {
                    let has_lock = (source_has(remote, LOCK).await? == Some(true)).to_string();
                    let create =
                        Call::new(Method::PUT, bucket, "", &[]).with("x-amz-bucket-object-lock-enabled", &has_lock)?;
                    client.send(create, Content::empty()).await?;
                }
                found => drop(found.map_err(|error| error.context(format!("open the bucket `{bucket}`")))?),
            }
            let has = |setting| destination_has(client, bucket, setting);
            Ok(Self {
                hides_etags: has(NAMED_KEY).await?,
                encrypts: has(ENCRYPTION).await?,
                has_lock: has(LOCK).await?,
            })
        })
    }

    /// Gives a new object the encryption, legal hold and unexpired retention in the `source` headers.
    pub fn protect(&self, mut call: Call, source: &HeaderMap, now_ms: u64) -> Result<Call> {
        if source.contains_key("x-amz-server-side-encryption") && !self.encrypts {
            call = call.with("x-amz-server-side-encryption", "AES256")?;
        }
        if !self.has_lock {
            return Ok(call);
        }
        let mut names = vec!["x-amz-object-lock-legal-hold"];
        if let Some(text) = header(source, "x-amz-object-lock-retain-until-date") {
            let invalid =
                |_| Error::invalid(format!("invalid retention date `{text}` of the source: expected ISO 8601"));
            if milliseconds(Timestamp::parse(TimestampFormat::DateTime, &text).map_err(invalid)?) > now_ms.cast_signed()
            {
                names.extend(["x-amz-object-lock-mode", "x-amz-object-lock-retain-until-date"]);
            }
        }
        for name in names {
            if let Some(value) = header(source, name) {
                call = call.with(name, &value)?;
            }
        }
        Ok(call)
    }
}

impl UserClient {
    /// Describes the protection that the source has and `bucket` lacks after [`UserClient::import`].
    pub fn import_warnings<'a>(&'a self, source: ImportSource, bucket: &'a str) -> BoxFuture<'a, Result<Vec<String>>> {
        Box::pin(async move {
            let (remote, mut warnings, mut unknown) = (Remote::new(source)?, Vec::new(), Vec::new());
            for setting @ (subresource, _, name) in SETTINGS {
                let found = source_has(&remote, setting).await?;
                if found.is_none() {
                    unknown.push(name);
                }
                if found != Some(true) {
                    continue;
                }
                if !destination_has(self, bucket, setting).await? {
                    warnings.push(format!("the source has {name}, and `{bucket}` does not"));
                }
                if subresource == "versioning" {
                    warnings.push("noncurrent versions, and their locks, were not copied".to_owned());
                }
            }
            if !unknown.is_empty() {
                warnings.push(format!("the source refuses to tell whether it has {}", unknown.join(", ")));
            }
            Ok(warnings)
        })
    }
}
