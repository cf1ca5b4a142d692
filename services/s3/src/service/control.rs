//! The part of the S3 Control API that reads and changes the tags of a bucket.

use std::sync::Arc;

use client::classes::s3_index::encode;
use hyper::{
    Method, StatusCode,
    header::{CONTENT_TYPE, HeaderValue},
};
use s3_http::{
    errors::{access_denied, busy, invalid_argument, not_implemented, refuse},
    head::Head,
    parameters::{RESOURCE_TAGS, UNTAG_RESOURCE},
    tags::{self, Tags},
    xml,
};
use s3_policy::{element, root_element, text_element};
use s3_store::{buckets::SettingsChange, storage::BEGINNINGS_MAX};
use s3s::{
    HttpResponse, S3ErrorCode, S3Result,
    path::{S3Path, check_bucket_name},
};

use super::{Output, Service, tagging::SETTING};
use crate::{
    errors::{of_cluster, of_store},
    request::Request,
};

const PREFIX: &str = "/v20180820/";

/// No operation of S3 itself has this header.
pub(crate) fn is_call(head: &Head) -> bool {
    head.path.starts_with(PREFIX) && head.headers.contains_key("x-amz-account-id")
}

/// The bucket that a call addresses. SDKs put the account into the host name, so the host names no bucket.
pub(crate) fn target(head: &Head) -> S3Result<S3Path> {
    let bucket = head.path[PREFIX.len()..].strip_prefix("tags/arn:aws:s3:::").filter(|name| check_bucket_name(name));
    bucket
        .map(S3Path::bucket)
        .ok_or_else(|| not_implemented("Of S3 Control, only the tags of buckets are implemented."))
}

impl Service {
    pub(crate) async fn control(&self, request: Arc<Request>) -> S3Result<HttpResponse> {
        let (operation, accepted) = match request.head.method {
            Method::GET => ("ListTagsForResource", &RESOURCE_TAGS),
            Method::POST => ("TagResource", &RESOURCE_TAGS),
            Method::DELETE => ("UntagResource", &UNTAG_RESOURCE),
            _ => return Err(refuse(S3ErrorCode::MethodNotAllowed, "Tags support GET, POST and DELETE.")),
        };
        // SigV2 would not cover the keys of the tags to remove.
        if !request.user.signature.is_some_and(|signature| signature.is_v4) {
            return Err(access_denied("The call must be signed with Signature Version 4."));
        }
        let (service, own) = (self.clone(), Arc::clone(&request));
        let execution = Box::pin(async move { Ok(Box::new(service.resource_tags(&own).await?) as Output) });
        let output = self.run(operation, accepted, request, execution).await?;
        Ok(*output.downcast().expect("an operation returns its own output type"))
    }

    async fn resource_tags(&self, request: &Request) -> S3Result<HttpResponse> {
        let (storage, head, bucket) = (&self.gateway.storage, &request.head, self.bucket(request).await?);
        if head.method == Method::GET {
            return Ok(show(bucket.decoded(SETTING).map_err(of_cluster)?.unwrap_or_default()));
        }
        for _ in 0..BEGINNINGS_MAX {
            let bucket = storage.converted(&bucket).await.map_err(of_store)?;
            let mut tags: Tags = bucket.decoded(SETTING).map_err(of_cluster)?.unwrap_or_default();
            if head.method == Method::DELETE {
                let first =
                    head.parameter("tagKeys").ok_or_else(|| invalid_argument("The parameter tagKeys is required."))?;
                tags.retain(|key, _| key != first && !head.more_tag_keys.contains(key));
            } else if xml::validate(&request.document())?.name == "TagResourceRequest" {
                tags = tags::add_to_bucket(tags, &request.document())?;
            } else {
                return Err(refuse(S3ErrorCode::MalformedXML, "The body must be a TagResourceRequest."));
            }
            let values = vec![(SETTING, (!tags.is_empty()).then(|| encode(&tags)))];
            let change = SettingsChange { values, unchanged: &[SETTING], task: None };
            if storage.buckets.change_settings(&bucket, change, request).await.map_err(of_cluster)? {
                let mut response = HttpResponse::default();
                *response.status_mut() = StatusCode::NO_CONTENT;
                return Ok(response);
            }
        }
        Err(busy())
    }
}

fn show(tags: Tags) -> HttpResponse {
    let tags =
        tags.into_iter().map(|(key, value)| element("Tag", text_element("Key", key) + &text_element("Value", value)));
    let (tags, namespace) =
        (element("Tags", tags.collect::<String>()), "http://awss3control.amazonaws.com/doc/2018-08-20/");
    let document = root_element("ListTagsForResourceResult", namespace, &tags);
    let mut response = HttpResponse::new(document.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    response
}

/// Unlike S3, S3 Control wraps its errors in `ErrorResponse`.
pub(crate) fn wrap_error(response: &mut HttpResponse) {
    let root = response.body().bytes().and_then(|document| xml::Element::parse(&document));
    if let Some(error) = root.filter(|root| root.name == "Error") {
        *response.body_mut() = element("ErrorResponse", error).into();
    }
}
