//! The endpoint list that the manager mounts, and the helpers that build handlers and replies.

use client::{Error, Result};
use mgr::api::{Call, Endpoint, Reply};
use serde_json::Value;

use crate::{alerts, backups, deployment, hosts, images, job_records, oidc, pools, s3_gateway};

/// Supplies the manager with buckets, the owners of objects, and the users that have no dashboard password.
#[derive(Debug, Clone, Copy)]
pub struct Services;

/// The REST endpoints of pool deletion, images, S3, jobs, backups, alerts, managed hosts and the identity provider.
pub fn endpoints() -> Vec<Endpoint> {
    let s3 = s3_gateway::endpoints();
    [
        deployment::ENDPOINTS,
        pools::ENDPOINTS,
        images::ENDPOINTS,
        &s3,
        job_records::ENDPOINTS,
        backups::ENDPOINTS,
        hosts::ENDPOINTS,
        oidc::ENDPOINTS,
        alerts::ENDPOINTS,
    ]
    .concat()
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

/// An optional boolean parameter.
pub(crate) fn flag(call: &Call, name: &str) -> Result<bool> {
    match call.text(name) {
        "" | "false" => Ok(false),
        "true" => Ok(true),
        other => Err(Error::invalid(format!("invalid {name} `{other}`: expected true or false"))),
    }
}
