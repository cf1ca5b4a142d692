//! MinIO's paths below `/minio/`: health probes, and a refusal of its administration API.
//!
//! `minio` is a valid bucket name here. If that bucket exists, it gets every request except the probes that it refuses.

use std::{sync::Arc, time::Duration};

use hyper::{
    HeaderMap, Method, StatusCode,
    header::{CONTENT_TYPE, HeaderValue},
};
use s3_http::head::Head;
use s3_store::timers::within;
use s3s::{HttpResponse, S3Result};
use serde_json::json;

use crate::{
    auth::Identity,
    errors::of_cluster,
    pipeline::{Pipeline, error_response, health_response},
    request::{Content, Exchange, Request},
};

const BUCKET: &str = "minio";
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Path {
    /// Whether the process runs.
    Live,
    /// Whether the gateway reaches the cluster.
    Ready,
    /// Whether all PGs of S3 also have enough OSDs.
    Cluster,
    Administration,
}

impl Path {
    pub fn of(head: &Head) -> Option<Self> {
        let rest = head.path.strip_prefix("/minio/").filter(|_| head.host_bucket().is_none())?;
        if rest.starts_with("admin/v") {
            return Some(Self::Administration);
        }
        // `?maintenance=true` asks whether the server may be stopped, which this reply does not tell.
        let is_plain = head.query.is_empty() && !head.headers.contains_key("authorization");
        match rest.strip_prefix("health/").filter(|_| is_plain && matches!(head.method, Method::GET | Method::HEAD))? {
            "live" => Some(Self::Live),
            "ready" => Some(Self::Ready),
            "cluster" | "cluster/read" => Some(Self::Cluster),
            _ => None,
        }
    }

    pub fn is_probe(self) -> bool {
        self != Self::Administration
    }

    pub fn reply(self, pipeline: &Pipeline) -> HttpResponse {
        match self {
            Self::Live => health_response(None),
            Self::Ready => pipeline.health(),
            Self::Cluster => health_response(pipeline.gateway.storage.outage()),
            Self::Administration => not_implemented(),
        }
    }
}

/// `mc admin` expects its errors as JSON.
fn not_implemented() -> HttpResponse {
    let message = "ika does not implement `mc admin`; use `ika s3 key`, `ika status` or the IAM API of the AWS CLI";
    let mut response = HttpResponse::new(json!({ "Code": "NotImplemented", "Message": message }).to_string().into());
    *response.status_mut() = StatusCode::NOT_IMPLEMENTED;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

impl Pipeline {
    /// A probe must not depend on the bucket table, so it gets `false` if the table does not reply in time.
    pub async fn has_minio_bucket(&self, path: Path) -> S3Result<bool> {
        let storage = &self.gateway.storage;
        let lookup = storage.buckets.find(BUCKET);
        if !path.is_probe() {
            return Ok(lookup.await.map_err(of_cluster)?.is_some());
        }
        Ok(storage.intents.reaches_cluster() && matches!(within(LOOKUP_TIMEOUT, lookup).await, Some(Ok(Some(_)))))
    }

    /// The public object at a probe's path, or else the reply to the probe.
    pub async fn object_or_probe(
        &self,
        head: Head,
        path: Path,
        exchange: &Arc<Exchange>,
        cors: &mut HeaderMap,
    ) -> S3Result<HttpResponse> {
        *cors = self.cors_headers(&head, Some(BUCKET)).await?;
        let target = head.target()?;
        let request = Request::new(head, target, Identity::default(), Content::empty(), exchange);
        let response = self.execute(request).await.unwrap_or_else(error_response);
        let is_refused = matches!(response.status(), StatusCode::FORBIDDEN | StatusCode::NOT_FOUND);
        Ok(if is_refused { path.reply(self) } else { response })
    }
}
