//! Serves the endpoints of the REST API: authentication, role, origin, parameters, audit log, and the call itself.
//!
//! A change is audited before it runs, and is refused if it cannot be audited; a second line records a failure. The
//! cluster log omits refused requests. A batch of objects has one entry there, and the manager's log names every
//! object. A batch replies with status 200 even if some objects fail, and `result.errors` has `null` or a reason for
//! each.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::{FromRequestParts, RawPathParams, Request, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
    routing::{MethodFilter, get, on},
};
use bytes::Bytes;
use client::{DashboardRole, Error, ErrorKind, Result};
use platform::origin::Origin;
use serde_json::{Value, json};

use super::{
    login::{origin, peer},
    routes::{BODY_BYTES_MAX, BODY_TIMEOUT, Site, json_response, read_body, say},
};
use crate::{
    api::{self, Access, Call, Endpoint, Handler, Reply, Verb},
    inquiries::within,
};

/// Bytes of one upload or part, which the manager holds in memory.
const UPLOAD_BYTES_MAX: usize = 64 << 20;
/// Bytes of a request with a bucket policy, certificates, or the ETags of 10,000 parts.
const LARGE_BODY_BYTES_MAX: usize = 512 << 10;
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a call may take. Its effect can still occur afterwards.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Characters of one parameter that the audit log keeps.
const AUDITED_CHARACTERS_MAX: usize = 100;

type Parameters = BTreeMap<String, String>;

pub(super) fn routes(extra: &[Endpoint]) -> Router<Arc<Site>> {
    let endpoints = api::endpoints(extra);
    let description = api::describe(&endpoints);
    let router = Router::new().route("/openapi.json", get(async move || json_response(StatusCode::OK, &description)));
    endpoints.into_iter().fold(router, |router, endpoint| {
        let method = match endpoint.verb {
            Verb::Get => MethodFilter::GET,
            Verb::Post => MethodFilter::POST,
            Verb::Upload => MethodFilter::PUT,
            Verb::Delete => MethodFilter::DELETE,
        };
        let handler = move |State(site): State<Arc<Site>>, request| async move {
            serve(&site, &endpoint, request).await.unwrap_or_else(|refusal| refusal)
        };
        router.route(endpoint.path, on(method, handler))
    })
}

/// Browsers send the cookie to and from other ports of the same host, where a bucket may serve a website. Such a page
/// cannot set a custom header, because the manager grants no CORS preflight.
fn is_cross_site(verb: Verb, headers: &HeaderMap) -> bool {
    let is_foreign = headers.get("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none");
    is_foreign || verb != Verb::Get && !headers.contains_key("x-requested-with")
}

/// Why a user may not call the endpoint. An S3 user has no role.
fn refusal(endpoint: &Endpoint, role: Option<DashboardRole>) -> Option<&'static str> {
    match (role, endpoint.access) {
        (None, _) => (!endpoint.is_for_s3_users).then_some("has access only to S3"),
        (Some(DashboardRole::Admin), _) | (Some(_), Access::View | Access::Personal) => None,
        (Some(_), _) => Some("is read-only"),
    }
}

async fn serve(site: &Site, endpoint: &Endpoint, request: Request) -> Result<Response, Response> {
    let (mut head, body) = request.into_parts();
    if is_cross_site(endpoint.verb, &head.headers) {
        return Err(say(
            StatusCode::FORBIDDEN,
            "cross-site request refused; scripts must send the header X-Requested-With",
        ));
    }
    let is_fresh = endpoint.access != Access::View;
    let account = site.accounts.user(&head.headers, is_fresh).await.map_err(|error| failure(&error))?;
    let account = account.ok_or_else(|| say(StatusCode::UNAUTHORIZED, "not signed in"))?;
    let action = format!("{account} from {}: {} {}{}", peer(&head), head.method, api::BASE, endpoint.path);
    if let Some(cause) = refusal(endpoint, account.role()) {
        tracing::info!("audit: {action}: denied");
        return Err(say(StatusCode::FORBIDDEN, &format!("user {} {cause}", account.name)));
    }
    let (_permit, body) = if endpoint.verb == Verb::Upload {
        let busy = |_| say(StatusCode::TOO_MANY_REQUESTS, "too many concurrent uploads; try again later");
        (Some(site.uploads.try_acquire().map_err(busy)?), read_body(body, UPLOAD_BYTES_MAX, UPLOAD_TIMEOUT).await?)
    } else {
        let bytes_max = if endpoint.has_large_body { LARGE_BODY_BYTES_MAX } else { BODY_BYTES_MAX };
        (None, read_body(body, bytes_max, BODY_TIMEOUT).await?)
    };
    let mut parameters = parameters(endpoint, head.uri.query(), &body).map_err(|error| failure(&error))?;
    let in_path = RawPathParams::from_request_parts(&mut head, &()).await;
    let in_path = in_path.map_err(|_| say(StatusCode::BAD_REQUEST, "invalid path: expected UTF-8"))?;
    parameters.extend(in_path.iter().map(|(name, value)| (name.to_owned(), value.to_owned())));

    let is_audited = matches!(endpoint.access, Access::Audited | Access::Personal)
        && parameters.get("dry_run").is_none_or(|flag| flag != "true");
    let entry = format!("{action} {}", abridged(&parameters));
    if is_audited {
        site.audit(&account, &entry).await.map_err(|error| failure(&error.context("write the audit log")))?;
    }
    let (cluster, gateways, origin) = (site.cluster.clone(), Arc::clone(&site.gateways), origin(&head));
    let Origin { address, is_secure, .. } = origin;
    let call = Call { cluster, parameters, body, account: account.clone(), origin, address, is_secure, gateways };
    let result = within(CALL_TIMEOUT, execute(endpoint.handler, call)).await;
    if let Some(error) = result.as_ref().err().filter(|_| is_audited)
        && let Err(error) = site.audit(&account, &format!("{entry}: failed ({})", error.kind)).await
    {
        tracing::warn!(%error, "cannot write a failure to the audit log");
    }
    Ok(match result.map_err(|error| failure(&error))? {
        Reply::Json(message, result) => json_response(StatusCode::OK, &json!({ "message": message, "result": result })),
        Reply::Download(size, data) => {
            let headers = [
                (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
                (header::CONTENT_DISPOSITION, "attachment".to_owned()),
                (header::CONTENT_LENGTH, size.to_string()),
            ];
            (headers, Body::from_stream(data)).into_response()
        }
    })
}

fn parameters(endpoint: &Endpoint, query: Option<&str>, body: &Bytes) -> Result<Parameters> {
    let mut given: Parameters =
        url::form_urlencoded::parse(query.unwrap_or_default().as_bytes()).into_owned().collect();
    if endpoint.verb == Verb::Post && !body.is_empty() {
        let fields: BTreeMap<String, Value> = serde_json::from_slice(body)
            .map_err(|error| Error::invalid(format!("invalid body: expected a JSON object: {error}")))?;
        for (name, value) in fields {
            let text = match value {
                Value::Null => continue,
                Value::String(text) => text,
                Value::Bool(_) | Value::Number(_) => value.to_string(),
                _ => return Err(Error::invalid(format!("invalid `{name}`: expected a string, number or boolean"))),
            };
            given.insert(name, text);
        }
    }
    endpoint.check(&given).map(|()| given)
}

/// The parameters as JSON, so that no value can forge a log line, and without passwords and secrets.
fn abridged(parameters: &Parameters) -> Value {
    let shown = |name: &str, value: &str| match name.ends_with("password") || name.ends_with("secret") {
        true => "(hidden)".to_owned(),
        false => value.chars().take(AUDITED_CHARACTERS_MAX).collect(),
    };
    parameters.iter().map(|(name, value)| (name.clone(), shown(name, value))).collect()
}

async fn execute(handler: Handler, call: Call) -> Result<Reply> {
    match handler {
        Handler::Function(function) => function(call).await,
        Handler::Command(command) => {
            let reply = call.cluster.command(command, call.parameters, "").await?;
            let result = if reply.output.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(&reply.output) };
            let result =
                result.map_err(|error| Error::internal(format!("cannot parse the reply to `{command}`: {error}")))?;
            Ok(Reply::Json(reply.status, result))
        }
    }
}

fn failure(error: &Error) -> Response {
    let status = match error.kind {
        ErrorKind::Invalid => StatusCode::BAD_REQUEST,
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Exists => StatusCode::CONFLICT,
        ErrorKind::Denied => StatusCode::FORBIDDEN,
        ErrorKind::Full => StatusCode::INSUFFICIENT_STORAGE,
        ErrorKind::Retry | ErrorKind::RefreshMap | ErrorKind::Closed => StatusCode::SERVICE_UNAVAILABLE,
        ErrorKind::Damaged | ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
    };
    say(status, &error.to_string())
}
