//! Arbitrary S3 requests through a [`UserClient`], for backups.

use bytes::Bytes;
use client::{Error, Result};
use futures::{StreamExt, TryStreamExt, future::BoxFuture, stream::BoxStream};
use http_body_util::BodyExt;
use hyper::Method;
use s3_http::{head::header_text, payload::incomplete};

use crate::{
    request::Content,
    user_client::{Call, Listing, UserClient},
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

    /// Executes GetObject or HeadObject.
    pub fn raw_download<'a>(&'a self, request: RawRequest<'a>) -> BoxFuture<'a, Result<(Headers, Chunks)>> {
        Box::pin(async move {
            let (head, body) = self.send(request.call()?, Content::empty()).await?.into_parts();
            let headers = head.headers.iter().map(|(name, value)| (name.to_string(), header_text(value).into_owned()));
            let body = TryStreamExt::map_err(body.into_data_stream(), |error| Error::retry(error.to_string()));
            Ok((headers.collect(), body.boxed()))
        })
    }

    /// Executes PutObject or UploadPart, and returns the ETag. An error of `data` fails it as an incomplete body.
    pub fn raw_upload<'a>(&'a self, request: RawRequest<'a>, size: u64, data: Chunks) -> BoxFuture<'a, Result<String>> {
        Box::pin(async move { self.upload(request.call()?, size, data.map_err(|_| incomplete()).boxed()).await })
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
