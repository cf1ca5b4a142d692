//! Sends the S3 requests of one call through the gateway's pipeline, which authorizes them.
//!
//! An administrator acts as the bucket's owner. An S3 user's requests are signed with the key of the session. Both
//! carry the browser's address and transport for the conditions of policies.
//!
//! Rate limits and access logs do not cover these requests.

use bytes::Bytes;
use client::{Error, Result};
use futures::{StreamExt, TryStreamExt, stream, stream::BoxStream};
use mgr::{
    api::Call,
    sign_in::{AccessKey, Credential},
};
use platform::origin::Origin;
use s3::{Administration, REGION_DEFAULT, RawRequest, UserClient};
use s3_http::{
    head::{encode_component, encode_path, header_text},
    s3_client::Failure,
    signature::sigv4,
    times::{format_amz_date, parse_amz_date, seconds},
    xml::Element,
};

/// The `Host` of signed requests, which never leave this process.
const HOST: &str = "localhost";
const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
const KEY_BYTES_MAX: usize = 1024;

type Headers = Vec<(String, String)>;
type Chunks = BoxStream<'static, Result<Bytes>>;

pub(super) async fn administration(call: &Call) -> Result<Administration> {
    let s3 = Administration::open_existing(call.cluster.clone()).await?;
    s3.ok_or_else(|| Error::not_found("no S3 gateway has run in this cluster; start one with `ika s3 run`"))
}

/// The key of the caller, if that is an S3 user.
pub(super) fn own_key(call: &Call) -> Option<&AccessKey> {
    if let Credential::AccessKey(key) = &call.account.credential { Some(key) } else { None }
}

/// A request to the bucket that the call names.
pub(super) fn on_bucket<'a>(
    call: &'a Call,
    method: &'a str,
    query: &'a [(&'a str, &'a str)],
) -> Result<RawRequest<'a>> {
    let bucket = call.text("bucket");
    // A valid name is one segment of the path.
    s3::check_bucket_name(bucket)?;
    Ok(RawRequest { method, bucket, query, ..RawRequest::default() })
}

/// A request to an object of the bucket that the call names. With an empty key, it would address the bucket.
pub(super) fn on_key<'a>(call: &'a Call, method: &'a str, key: &'a str) -> Result<RawRequest<'a>> {
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Err(Error::invalid(format!("invalid key of {} bytes: expected 1 to {KEY_BYTES_MAX} bytes", key.len())));
    }
    Ok(RawRequest { key, ..on_bucket(call, method, &[])? })
}

/// A request to the object that the call names.
pub(super) fn on_object<'a>(
    call: &'a Call,
    method: &'a str,
    query: &'a [(&'a str, &'a str)],
) -> Result<RawRequest<'a>> {
    Ok(RawRequest { query, ..on_key(call, method, call.text("key"))? })
}

/// Turns the S3 error with this code into `None`.
pub(super) fn unless<T>(code: &str, outcome: Result<T, Failure>) -> Result<Option<T>> {
    match outcome {
        Err(failure) if failure.is_any_of(&[code]) => Ok(None),
        outcome => Ok(Some(outcome?)),
    }
}

pub(super) fn leaf(name: &str, text: &str) -> Element {
    Element { name: name.to_owned(), text: text.to_owned(), ..Element::default() }
}

pub(super) fn parent(name: &str, children: impl IntoIterator<Item = Element>) -> Element {
    Element { name: name.to_owned(), children: children.into_iter().collect(), ..Element::default() }
}

pub(super) fn parse(document: &[u8]) -> Result<Element> {
    Element::parse(document).ok_or_else(|| Error::internal("the reply of S3 is not an XML document"))
}

/// The time in a child of `element`, in milliseconds since 1970.
pub(super) fn time_ms(element: &Element, name: &str) -> Option<i64> {
    let text = element.text(name)?.strip_suffix('Z')?;
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let whole_seconds = parse_amz_date(&format!("{}Z", whole.replace(['-', ':'], "")))?;
    Some(whole_seconds * 1000 + format!("{fraction:0<3.3}").parse::<i64>().ok()?)
}

pub(super) fn header<'a>(headers: &'a Headers, name: &str) -> Option<&'a str> {
    headers.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
}

pub(super) async fn collect(chunks: Chunks) -> Result<Bytes> {
    Ok(chunks.try_collect::<Vec<_>>().await?.concat().into())
}

fn path_of(request: &RawRequest<'_>) -> String {
    let separator = if request.key.is_empty() { "" } else { "/" };
    format!("/{}{separator}{}", request.bucket, encode_path(request.key))
}

fn canonical_query(query: &[(&str, &str)]) -> String {
    let mut pairs: Vec<_> = query.iter().map(|(name, value)| (name, encode_component(value))).collect();
    pairs.sort();
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
}

/// Signs requests at one cluster time.
pub(super) struct Signer {
    access: String,
    secret: String,
    timestamp: String,
}

impl Signer {
    pub fn new(access: &str, secret: &str, now_ms: u64) -> Result<Self> {
        let timestamp = format_amz_date(seconds(now_ms)).ok_or_else(|| Error::internal("invalid cluster time"))?;
        Ok(Self { access: access.to_owned(), secret: secret.to_owned(), timestamp })
    }

    /// The path and query of a presigned GET. `service` is `s3` or `iam`.
    pub fn presign(&self, service: &str, host: &str, request: &RawRequest<'_>, lifetime_seconds: u64) -> String {
        let scope = format!("{:.8}/{REGION_DEFAULT}/{service}/aws4_request", self.timestamp);
        let (credential, lifetime) = (format!("{}/{scope}", self.access), lifetime_seconds.to_string());
        let signing = [
            ("X-Amz-Algorithm", sigv4::ALGORITHM),
            ("X-Amz-Credential", &credential),
            ("X-Amz-Date", &self.timestamp),
            ("X-Amz-Expires", &lifetime),
            ("X-Amz-SignedHeaders", "host"),
        ];
        let (path, query) = (path_of(request), canonical_query(&[&signing, request.query].concat()));
        let canonical = format!("GET\n{path}\n{query}\nhost:{host}\n\nhost\n{UNSIGNED_PAYLOAD}");
        format!(
            "{path}?{query}&X-Amz-Signature={}",
            sigv4::signature(&self.secret, &scope, &self.timestamp, &canonical)
        )
    }

    fn sign(&self, request: &RawRequest<'_>) -> hyper::http::request::Builder {
        let mut headers =
            vec![("host", HOST), ("x-amz-content-sha256", UNSIGNED_PAYLOAD), ("x-amz-date", &self.timestamp)];
        headers.extend(request.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        headers.sort_unstable();
        let (path, query) = (path_of(request), canonical_query(request.query));
        let line = format!("{}\n{path}\n{query}", request.method);
        let authorization = sigv4::sign(&self.access, &self.secret, REGION_DEFAULT, &self.timestamp, &line, &headers);
        let builder = hyper::Request::builder().method(request.method).uri(format!("{path}?{query}"));
        headers
            .iter()
            .fold(builder, |builder, (name, value)| builder.header(*name, *value))
            .header("authorization", authorization)
    }
}

pub(super) struct Requester {
    client: UserClient,
    /// `None` for an administrator.
    signer: Option<Signer>,
    origin: Origin,
}

impl Requester {
    pub async fn open(call: &Call) -> Result<Self> {
        Self::for_bucket(call, &administration(call).await?, call.text("bucket")).await
    }

    pub async fn for_bucket(call: &Call, s3: &Administration, bucket: &str) -> Result<Self> {
        let (client, signer) = match own_key(call) {
            Some(key) => {
                let signer = Signer::new(&key.id, &key.secret, call.cluster.time().await?.now_ms())?;
                (s3.for_signed_requests().await?, Some(signer))
            }
            None => (s3.as_user(&s3.bucket_owner(bucket).await?).await?, None),
        };
        Ok(Self { client: client.on_behalf_of(call.origin), signer, origin: call.origin })
    }

    async fn serve(&self, request: hyper::http::request::Builder, body: Bytes) -> Result<(Headers, Chunks), Failure> {
        let request = request.header("content-length", body.len()).body(body);
        let request = request.map_err(|error| Error::invalid(format!("invalid S3 request: {error}")))?;
        let (head, body) = self
            .client
            .serve_signed_or_failure(request, self.origin.address, self.origin.is_secure)
            .await?
            .into_parts();
        let headers = head.headers.iter().map(|(name, value)| (name.to_string(), header_text(value).into_owned()));
        Ok((headers.collect(), body))
    }

    /// Sends a document, which may be empty, and returns the reply's document.
    pub async fn document(&self, request: RawRequest<'_>, body: impl Into<Bytes>) -> Result<Bytes, Failure> {
        match &self.signer {
            Some(signer) => Ok(collect(self.serve(signer.sign(&request), body.into()).await?.1).await?),
            None => self.client.raw_document_or_failure(request, body.into()).await,
        }
    }

    /// Sends a request without a body, and parses the reply.
    pub async fn element(&self, request: RawRequest<'_>) -> Result<Element> {
        parse(&self.document(request, Bytes::new()).await?)
    }

    /// Sends a request without a body. The stream needs this requester's connection.
    pub async fn download(&self, request: RawRequest<'_>) -> Result<(Headers, Chunks), Failure> {
        match &self.signer {
            Some(signer) => self.serve(signer.sign(&request), Bytes::new()).await,
            None => self.client.raw_download_or_failure(request).await,
        }
    }

    /// Stores an object or a part, and returns its ETag.
    pub async fn upload(&self, request: RawRequest<'_>, data: Bytes) -> Result<String> {
        let Some(signer) = &self.signer else {
            return self.client.raw_upload(request, data.len() as u64, stream::iter([Ok(data)]).boxed()).await;
        };
        let (headers, _) = self.serve(signer.sign(&request), data).await?;
        Ok(header(&headers, "etag").unwrap_or_default().trim_matches('"').to_owned())
    }

    /// Calls an action of IAM as the S3 user, and returns its result.
    pub async fn iam(&self, action: &str, parameters: &[(&str, &str)]) -> Result<Element> {
        let signer = self.signer.as_ref().ok_or_else(|| Error::internal("only S3 users call IAM"))?;
        let query = [&[("Action", action)], parameters].concat();
        let target = signer.presign("iam", HOST, &RawRequest { query: &query, ..RawRequest::default() }, 60);
        let (_, body) = self.serve(hyper::Request::builder().uri(target).header("host", HOST), Bytes::new()).await?;
        Ok(parse(&collect(body).await?)?.children.into_iter().next().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_keep_their_milliseconds() {
        let parsed = |text| time_ms(&parent("Object", [leaf("Time", text)]), "Time");
        let times = ["1970-01-01T00:01:02Z", "1970-01-01T00:01:02.05Z", "soon"].map(parsed);
        assert_eq!(times, [Some(62_000), Some(62_050), None]);
    }

    /// The example of "Authenticating Requests: Using Query Parameters" in the S3 API reference.
    #[test]
    fn a_presigned_url_has_the_signature_of_aws() {
        let signer = Signer::new("AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY", 1_369_353_600_000);
        // The bucket is in the host name, so the key takes its place in the path.
        let request = RawRequest { bucket: "test.txt", ..RawRequest::default() };
        let url = signer.unwrap().presign("s3", "examplebucket.s3.amazonaws.com", &request, 86_400);
        assert!(url.ends_with("=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404"), "{url}");
    }
}
