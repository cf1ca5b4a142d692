//! The endpoint list that the manager mounts, and the helpers that build handlers and replies.

use client::Result;
use mgr::api::{Endpoint, Reply};
use serde_json::Value;

use crate::{images, job_records, s3_gateway};

/// Supplies the manager with buckets and with the owners of objects.
#[derive(Debug, Clone, Copy)]
pub struct Services;

/// The REST endpoints of images, S3 users, buckets, objects and jobs.
pub fn endpoints() -> Vec<Endpoint> {
    [images::ENDPOINTS, s3_gateway::ENDPOINTS, job_records::ENDPOINTS].concat()
}

/// A handler from an `async fn(Call) -> Result<Reply>`.
macro_rules! function {
    ($function:path) => {
        mgr::api::Handler::Function(|call| Box::pin($function(call)))
    };
}
pub(crate) use function;

pub(crate) fn data(value: Value) -> Result<Reply> {
    Ok(Reply::Json(String::new(), value))
}

pub(crate) fn done(message: String) -> Result<Reply> {
    Ok(Reply::Json(message, Value::Null))
}
