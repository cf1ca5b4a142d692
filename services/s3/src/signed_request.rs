//! Signed requests from within this process, for the dashboard. They are authenticated and authorized like requests from
//! the network.

use std::{net::IpAddr, sync::Arc};

use bytes::Bytes;
use client::{Error, Result};
use futures::{StreamExt, TryStreamExt, future::BoxFuture};
use http_body_util::BodyExt;
use hyper::{HeaderMap, Method, Response};
use s3_http::s3_client::{Chunks, Failure};
use s3_http::xml::Element;
use s3s::S3ErrorCode;

use crate::{Administration, UserClient, auth::Credentials, pipeline::error_response, request::Exchange};

#[doc(hidden)]
impl Administration {
    /// The ARN behind a permanent access key, and the key's secret. `None` if the key cannot be used.
    pub fn key_holder<'a>(&'a self, access_key: &'a str) -> BoxFuture<'a, Result<Option<(String, String)>>> {
        Box::pin(async move {
            let credentials = self.usable_credentials(access_key).await?;
            Ok(credentials.map(|credentials| (credentials.holder().caller.arn.clone(), credentials.secret)))
        })
    }

    /// `None` if the permanent key does not exist, is inactive, or belongs to a suspended user.
    pub(crate) async fn usable_credentials(&self, access_key: &str) -> Result<Option<Credentials>> {
        match self.gateway.access.keys.credentials(access_key, None).await {
            Ok(credentials) => Ok(Some(credentials).filter(|credentials| !credentials.holder().is_suspended)),
            Err(error) if *error.code() == S3ErrorCode::InvalidAccessKeyId => Ok(None),
            Err(error) => Err(Error::retry(format!("look up an access key: {error}"))),
        }
    }

    /// A client for [`UserClient::serve_signed`].
    pub fn for_signed_requests(&self) -> BoxFuture<'_, Result<UserClient>> {
        UserClient::open(&self.gateway.storage.cluster, None)
    }
}

#[doc(hidden)]
impl UserClient {
    /// Executes an S3 or IAM request of the client at `address`. A status of 400 or more is an error.
    pub fn serve_signed(
        &self,
        request: hyper::Request<Bytes>,
        address: Option<IpAddr>,
        is_secure: bool,
    ) -> BoxFuture<'_, Result<Response<Chunks>>> {
        Box::pin(async move { Ok(self.serve_signed_or_failure(request, address, is_secure).await?) })
    }

    /// [`Self::serve_signed`] with S3's error code.
    pub fn serve_signed_or_failure(
        &self,
        request: hyper::Request<Bytes>,
        address: Option<IpAddr>,
        is_secure: bool,
    ) -> BoxFuture<'_, Result<Response<Chunks>, Failure>> {
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            if !matches!(parts.method, Method::GET | Method::HEAD) {
                self.keep_alive();
            }
            let (id, now_ms) = (self.pipeline.next_id(), self.time().latest_ms());
            let exchange = Arc::new(Exchange { address, is_secure, ..Exchange::new(id, now_ms, self.origin) });
            let body = futures::stream::iter(Some(body).filter(|body| !body.is_empty()).map(Ok)).boxed();
            let response = self.pipeline.handle(parts, body, &exchange, &mut HeaderMap::new()).await;
            let response = response.unwrap_or_else(error_response);
            if response.status().as_u16() >= 400 {
                let document = response.body().bytes().unwrap_or_default();
                // IAM wraps the element that S3 has as its root.
                let inner = Element::parse(&document).and_then(|root| Some(root.all("Error").next()?.to_string()));
                return Err(Failure::of(response.status(), inner.as_ref().map_or(&document, String::as_bytes)));
            }
            let failed = |error: s3s::StdError| Error::retry(error.to_string());
            Ok(response.map(|body| TryStreamExt::map_err(body.into_data_stream(), failed).boxed()))
        })
    }
}
