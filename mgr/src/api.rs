//! The REST API as a table of endpoints. The router, the access checks and the OpenAPI description all follow from it.

mod cluster;
mod gateways;
mod log;
mod openapi;
mod users;

use std::{collections::BTreeMap, fmt, net::IpAddr, sync::Arc};

use bytes::Bytes;
use client::{Cluster, Error, Result};
use futures::{future::BoxFuture, stream::BoxStream};
use platform::origin::Origin;
use serde_json::Value;

pub(crate) use self::{gateways::Gateways, openapi::describe};
use crate::sign_in::Account;

/// The path under which all endpoints are served.
pub(crate) const BASE: &str = "/api/v1";

/// The manager's own endpoints, followed by `extra`.
pub(crate) fn endpoints(extra: &[Endpoint]) -> Vec<Endpoint> {
    [cluster::ENDPOINTS, gateways::ENDPOINTS, log::ENDPOINTS, users::ENDPOINTS, extra].concat()
}

/// The HTTP method of an endpoint, which also decides where its parameters are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verb {
    /// `GET`, with parameters in the query.
    Get,
    /// `POST`, with parameters in a JSON object.
    Post,
    /// `PUT`, with parameters in the query and data in the body.
    Upload,
    /// `DELETE`, with parameters in the query.
    Delete,
}

/// Who may call an endpoint. S3 users may call only the endpoints that are [for them](Endpoint::for_s3_users).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Access {
    /// Users with any role.
    View,
    /// Users with the admin role.
    Inspect,
    /// Users with the admin role. The call is written to the audit log before it runs.
    Audited,
    /// Users with any role, for a change of their own account. The call is written to the audit log before it runs.
    Personal,
}

/// What executes an endpoint.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Handler {
    /// This monitor command, with the parameters as its arguments.
    Command(&'static str),
    /// A function.
    Function(fn(Call) -> BoxFuture<'static, Result<Reply>>),
}

/// One endpoint.
#[derive(Debug, Clone, Copy)]
pub struct Endpoint {
    pub(crate) verb: Verb,
    pub(crate) path: &'static str,
    pub(crate) parameters: &'static [&'static str],
    pub(crate) access: Access,
    pub(crate) summary: &'static str,
    pub(crate) handler: Handler,
    pub(crate) is_for_s3_users: bool,
    pub(crate) has_large_body: bool,
}

impl Endpoint {
    /// `path` names its parameters as `{name}`. `parameters` are the others; a trailing `?` marks an optional one.
    pub const fn new(
        (verb, path): (Verb, &'static str),
        parameters: &'static [&'static str],
        access: Access,
        summary: &'static str,
        handler: Handler,
    ) -> Self {
        Self { verb, path, parameters, access, summary, handler, is_for_s3_users: false, has_large_body: false }
    }

    /// Also admits S3 users. The handler must act with [their key](crate::sign_in::Credential::AccessKey).
    #[must_use]
    pub const fn for_s3_users(self) -> Self {
        Self { is_for_s3_users: true, ..self }
    }

    /// Raises the limit of the JSON body from 4 KiB to 512 KiB.
    #[must_use]
    pub const fn with_large_body(self) -> Self {
        Self { has_large_body: true, ..self }
    }

    /// The parameters outside the path, and whether each is required.
    pub(crate) fn declared(&self) -> impl Iterator<Item = (&'static str, bool)> {
        self.parameters.iter().map(|name| (name.trim_end_matches('?'), !name.ends_with('?')))
    }

    /// Refuses parameters that are unknown or missing.
    pub(crate) fn check(&self, given: &BTreeMap<String, String>) -> Result<()> {
        if let Some(unknown) = given.keys().find(|given| self.declared().all(|(name, _)| name != *given)) {
            let names: Vec<&str> = self.declared().map(|(name, _)| name).collect();
            let expected = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            return Err(Error::invalid(format!("unknown parameter `{unknown}`: expected {expected}")));
        }
        match self.declared().find(|(name, is_required)| *is_required && !given.contains_key(*name)) {
            Some((missing, _)) => Err(Error::invalid(format!("missing parameter `{missing}`"))),
            None => Ok(()),
        }
    }
}

/// An authorized request.
#[derive(Debug)]
#[non_exhaustive]
pub struct Call {
    /// The manager's connection.
    pub cluster: Cluster,
    /// All parameters, as text.
    pub parameters: BTreeMap<String, String>,
    /// The data of an upload.
    pub body: Bytes,
    /// The caller.
    pub account: Account,
    /// Where the caller is. Every request to a service on the caller's behalf must carry it.
    pub origin: Origin,
    /// The address of `origin`.
    pub address: Option<IpAddr>,
    /// Whether `origin` uses TLS.
    pub is_secure: bool,
    pub(crate) gateways: Arc<Gateways>,
}

impl Call {
    /// A parameter; empty if it is optional and was not given.
    pub fn text(&self, name: &str) -> &str {
        self.parameters.get(name).map_or("", String::as_str)
    }

    /// An optional parameter; `None` if it is empty or was not given.
    pub fn given(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }
}

/// The result of a call.
#[non_exhaustive]
pub enum Reply {
    /// Sent as `{"message": …, "result": …}`.
    Json(String, Value),
    /// A file of this many bytes, which browsers save instead of showing.
    Download(u64, BoxStream<'static, Result<Bytes>>),
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reply(…)")
    }
}
