//! Arbitrary S3 requests through a [`UserClient`], for backups.

use bytes::Bytes;
use client::{Error, Result};
use futures::{StreamExt, TryStreamExt, future::BoxFuture, stream::BoxStream};
use http_body_util::BodyExt;
use hyper::Method;
use s3_http::{head::header_text, payload::incomplete, s3_client::Failure};
use s3_store::objects::{Store, Version};

use crate::{
    request::Content,
    user_client::{Call, ListedObject, Listing, UserClient},
};

/// A request without its body.
#[derive(Debug, Clone, Copy, Default)]
#[allow(missing_docs, reason = "internal to ika")]
pub struct RawRequest<'a> {
    pub method: &'a str,
    pub bucket: &'a str,
    /// Empty for a request to the bucket.
    pub key: &'a str,
    pub query: &'a [(&'a str, &'a str)],
    pub headers: &'a [(String, String)],
}

/// A version or a delete marker.
#[derive(Debug, Clone)]
#[allow(missing_docs, reason = "internal to ika")]
pub struct RawVersion {
    pub object: ListedObject,
    pub id: String,
    pub is_marker: bool,
    position: u64,
}

impl RawVersion {
    fn new(key: String, version: Version) -> Self {
        let (id, Version { size, modified_ms, etag, is_marker, position, .. }) = (version.shown_id(), version);
        Self { object: ListedObject { key, size, modified_ms, etag }, id, is_marker, position }
    }
}

type Chunks = BoxStream<'static, Result<Bytes>>;
type Headers = Vec<(String, String)>;

impl RawRequest<'_> {
    fn call(self) -> Result<Call> {
        let method: Method = self.method.parse().map_err(|_| Error::invalid("invalid HTTP method"))?;
        let call = Call::new(method, self.bucket, self.key, self.query);
        self.headers.iter().try_fold(call, |call, (name, value)| call.with(name, value))
    }
}

#[doc(hidden)]
impl UserClient {
    /// Sends a document, which may be empty, and returns the reply's document.
    pub fn raw_document<'a>(&'a self, request: RawRequest<'a>, body: Bytes) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(async move { self.document(request.call()?, body).await })
    }

    /// [`Self::raw_document`] with S3's error code.
    pub fn raw_document_or_failure<'a>(
        &'a self,
        request: RawRequest<'a>,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, Failure>> {
        Box::pin(async move { self.document_as(&self.user, request.call()?, body).await })
    }

    /// Executes GetObject or HeadObject.
    pub fn raw_download<'a>(&'a self, request: RawRequest<'a>) -> BoxFuture<'a, Result<(Headers, Chunks)>> {
        Box::pin(async move { Ok(self.raw_download_or_failure(request).await?) })
    }

    /// [`Self::raw_download`] with S3's error code.
    pub fn raw_download_or_failure<'a>(
        &'a self,
        request: RawRequest<'a>,
    ) -> BoxFuture<'a, Result<(Headers, Chunks), Failure>> {
        Box::pin(async move {
            let (head, body) = self.send_as(&self.user, request.call()?, Content::empty()).await?.into_parts();
            let headers = head.headers.iter().map(|(name, value)| (name.to_string(), header_text(value).into_owned()));
            let body = TryStreamExt::map_err(body.into_data_stream(), |error| Error::retry(error.to_string()));
            Ok((headers.collect(), body.boxed()))
        })
    }

    /// Executes PutObject or UploadPart, and returns the ETag. An error of `data` fails it as an incomplete body.
    pub fn raw_upload<'a>(&'a self, request: RawRequest<'a>, size: u64, data: Chunks) -> BoxFuture<'a, Result<String>> {
        Box::pin(async move { self.upload(request.call()?, size, data.map_err(|_| incomplete()).boxed()).await })
    }

    pub(crate) async fn store(&self, bucket: &str) -> Result<Store> {
        let storage = &self.gateway().storage;
        Ok(storage.store(&storage.buckets.find(bucket).await?.ok_or(s3_store::StoreError::NoSuchBucket)?).await?)
    }

    /// The next versions, by key and newest first. Empty at the end. Unlike S3's listing, it keeps the order of versions
    /// and delete markers.
    pub fn raw_versions<'a>(
        &'a self,
        bucket: &'a str,
        after: Option<&'a RawVersion>,
    ) -> BoxFuture<'a, Result<Vec<RawVersion>>> {
        Box::pin(async move {
            let after =
                after.map(|last| (last.object.key.clone(), Version { position: last.position, ..Version::default() }));
            let page = self.store(bucket).await?.versions_after(after.as_ref()).await?;
            Ok(page.into_iter().map(|(key, version)| RawVersion::new(key, version)).collect())
        })
    }

    /// The versions of one key of a versioned bucket, newest first.
    pub fn raw_history<'a>(&'a self, bucket: &'a str, key: &'a str) -> BoxFuture<'a, Result<Vec<RawVersion>>> {
        Box::pin(async move {
            let versions = self.store(bucket).await?.history(key).await?;
            Ok(versions.into_iter().map(|version| RawVersion::new(key.to_owned(), version)).collect())
        })
    }

    /// Lists one page of all keys.
    pub fn raw_list<'a>(&'a self, bucket: &'a str, token: Option<&'a str>) -> BoxFuture<'a, Result<Listing>> {
        Box::pin(async move {
            let mut query = vec![("list-type", "2"), ("encoding-type", "url")];
            query.extend(token.map(|token| ("continuation-token", token)));
            Listing::parse(&self.document(Call::new(Method::GET, bucket, "", &query), Bytes::new()).await?)
        })
    }
}
