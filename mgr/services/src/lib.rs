//! What the manager knows about block images and S3: their REST endpoints, and the names behind their objects.

mod images;
mod owners;
mod s3_gateway;

use client::Result;
use mgr::api::{Endpoint, Reply};
use serde_json::Value;

/// Supplies the manager with buckets and with the owners of objects.
#[derive(Debug, Clone, Copy)]
pub struct Services;

/// The REST endpoints of images, S3 users, buckets and objects.
pub fn endpoints() -> Vec<Endpoint> {
    [images::ENDPOINTS, s3_gateway::ENDPOINTS].concat()
}

/// A handler from an `async fn(Call) -> Result<Reply>`.
macro_rules! function {
    ($function:path) => {
        mgr::api::Handler::Function(|call| Box::pin($function(call)))
    };
}
pub(crate) use function;

fn data(value: Value) -> Result<Reply> {
    Ok(Reply::Json(String::new(), value))
}

fn done(message: String) -> Result<Reply> {
    Ok(Reply::Json(message, Value::Null))
}
