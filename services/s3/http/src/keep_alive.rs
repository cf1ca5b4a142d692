//! Keeps a client waiting during a long copy, as AWS does: the status 200, white space, and then the result or error.
//!
//! The headers name the new version, so such a copy fails with `SlowDown` if the key gets a newer version first.

use std::{convert::Infallible, time::Duration};

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream};
use http_body_util::StreamBody;
use hyper::{
    body::Frame,
    header::{CONTENT_TYPE, HeaderValue},
};
use s3s::HttpResponse;

const INTERVAL: Duration = Duration::from_secs(2);
const DECLARATION: &[u8] = br#"<?xml version="1.0" encoding="UTF-8"?>"#;

/// A reply that begins now and ends with the document of `pending`. The status and headers of `pending` are lost.
pub fn early_reply(pending: BoxFuture<'static, HttpResponse>) -> HttpResponse {
    let rest = stream::unfold(Some(pending), |pending| async move {
        let mut pending = pending?;
        let Ok(response) = tokio::time::timeout(INTERVAL, &mut pending).await else {
            return Some((Bytes::from(" "), Some(pending)));
        };
        let document = response.body().bytes().unwrap_or_default();
        Some((document.slice_ref(document.strip_prefix(DECLARATION).unwrap_or(&document)), None))
    });
    let frames = stream::iter([Bytes::from(DECLARATION)])
        .chain(rest.boxed())
        .map(|bytes| Ok::<_, Infallible>(Frame::data(bytes)));
    let mut response = HttpResponse::new(s3s::Body::http_body_unsync(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn white_space_comes_between_the_declaration_and_the_outcome() {
        let response = early_reply(Box::pin(async {
            tokio::time::timeout(INTERVAL * 7 / 2, std::future::pending::<()>()).await.unwrap_err();
            crate::errors::no_such_key().to_http_response().unwrap()
        }));
        let body = http_body_util::BodyExt::collect(response.into_body()).await.unwrap().to_bytes();
        assert!(body.starts_with(&[DECLARATION, b"   <Error><Code>NoSuchKey"].concat()), "{body:?}");
    }
}
