//! Signing in with a password or an S3 key, signing out, and the state of a session.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header, request::Parts},
    response::Response,
};
use client::{DashboardUser, ErrorKind};
use platform::origin::Origin;
use serde::Deserialize;
use serde_json::json;
use telemetry::clock::{boot_clock_now, instant_of};

use super::{
    oidc,
    routes::{BODY_BYTES_MAX, BODY_TIMEOUT, Site, json_response, read_body, say},
    session::Holder,
};
use crate::{board::Role, sign_in::Credential};

/// How long a wrong password holds up the next one, so that guessing is slow from wherever it comes.
const WRONG_PASSWORD_PAUSE: Duration = Duration::from_secs(1);
const LOGIN_FORM: &str = "expected a JSON body: {\"user\": \"…\", \"password\": \"…\"}";

/// Always replies 200, because browsers log any other status as an error.
pub(super) async fn session(State(site): State<Arc<Site>>, headers: HeaderMap) -> Response {
    let reply = |body| json_response(StatusCode::OK, &body);
    if site.board.role() == Role::Standby {
        return reply(json!({ "state": "standby", "active": site.elsewhere().await }));
    }
    match site.accounts.user(&headers, false).await {
        Ok(Some(account)) => {
            let role = account.role().map_or("s3".to_owned(), |role| role.to_string());
            let has_password = matches!(account.credential, Credential::Password(_));
            reply(json!({ "state": "in", "user": account.name, "role": role, "has_password": has_password }))
        }
        Err(error) if error.kind == ErrorKind::Retry => {
            reply(json!({ "state": "unavailable", "message": error.to_string() }))
        }
        Ok(None) | Err(_) => {
            let has_provider = site.accounts.identity_provider().await.is_ok_and(|provider| provider.is_some());
            let refusal = oidc::refusal(&headers);
            let response = reply(json!({ "state": "out", "oidc": has_provider, "refusal": refusal }));
            if refusal.is_some() { with_cookie(response, &oidc::refusal_cookie(None)) } else { response }
        }
    }
}

#[derive(Deserialize)]
struct Login {
    /// A dashboard user or an S3 access key.
    #[serde(default)]
    user: String,
    password: String,
}

pub(super) async fn login(State(site): State<Arc<Site>>, request: Request) -> Result<Response, Response> {
    let (head, body) = request.into_parts();
    // A form of another site cannot send this type.
    if head.headers.get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        return Err(say(StatusCode::UNSUPPORTED_MEDIA_TYPE, LOGIN_FORM));
    }
    let body = read_body(body, BODY_BYTES_MAX, BODY_TIMEOUT).await?;
    let Login { user, password } =
        serde_json::from_slice(&body).map_err(|_| say(StatusCode::BAD_REQUEST, LOGIN_FORM))?;
    let name = if user.trim().is_empty() { DashboardUser::DEFAULT_NAME } else { user.trim() };
    let busy =
        |_| say(StatusCode::TOO_MANY_REQUESTS, "too many concurrent sign-in attempts; try again in a few seconds");
    let _place = site.logins.try_acquire().map_err(busy)?;
    let _turn = site.comparing.acquire().await.expect("the semaphore is never closed");
    let unavailable = |error: client::Error| {
        tracing::info!(%error, "cannot reach the monitors for a dashboard sign-in");
        say(StatusCode::SERVICE_UNAVAILABLE, "the monitors are not responding")
    };
    let account = match site.accounts.dashboard_user(name).await {
        Ok(None) if user.is_empty() => {
            return Err(say(StatusCode::FORBIDDEN, "no password is set; set one with `ika dashboard password`"));
        }
        Err(error) if error.kind == ErrorKind::Invalid => None,
        account => account.map_err(unavailable)?,
    };
    // A refusal takes the same time whether or not the user exists.
    let refuse_at = instant_of(boot_clock_now() + WRONG_PASSWORD_PAUSE);
    let given = password.clone();
    let compared = tokio::task::spawn_blocking(move || account.filter(|user| user.password.matches(&given))).await;
    let found = match compared {
        Ok(Some(user)) => Ok(Some(Holder::from(user))),
        Ok(None) | Err(_) => site.accounts.check_key(name, &password).await,
    };
    let Ok(Some(holder)) = found else {
        tracing::info!("audit: user {name:?} from {}: sign-in failed", peer(&head));
        tokio::time::sleep_until(refuse_at.into()).await;
        let note = found.err().map(|error| format!("; S3 keys cannot be checked now: {error}")).unwrap_or_default();
        return Err(say(StatusCode::UNAUTHORIZED, &format!("unknown user or incorrect password{note}")));
    };
    let cookie = start_session(&site, &head, &holder).await.map_err(unavailable)?;
    Ok(with_cookie(say(StatusCode::OK, "signed in"), &cookie))
}

/// Writes the audit entry, and returns the session's cookie.
pub(super) async fn start_session(site: &Site, head: &Parts, holder: &Holder) -> client::Result<String> {
    site.audit(&holder.account, &format!("{} from {}: signed in", holder.account, peer(head))).await?;
    Ok(site.accounts.cookie(Some(holder)))
}

pub(super) async fn logout(State(site): State<Arc<Site>>, headers: HeaderMap) -> Response {
    if headers.get(header::CONTENT_TYPE).is_none_or(|kind| kind != "application/json") {
        return say(StatusCode::UNSUPPORTED_MEDIA_TYPE, "expected a JSON request");
    }
    let response = match site.accounts.sign_out(&headers).await {
        Ok(()) => say(StatusCode::OK, "signed out"),
        Err(error) => say(StatusCode::SERVICE_UNAVAILABLE, &format!("signed out on this manager only: {error}")),
    };
    with_cookie(response, &site.accounts.cookie(None))
}

pub(super) fn origin(head: &Parts) -> Origin {
    head.extensions.get().copied().unwrap_or_default()
}

/// The client's IP address, for the audit log.
pub(super) fn peer(head: &Parts) -> String {
    origin(head).address.map(|address| address.to_string()).unwrap_or_default()
}

pub(super) fn with_cookie(mut response: Response, cookie: &str) -> Response {
    let value = HeaderValue::from_str(cookie).expect("subjects and signatures are ASCII");
    response.headers_mut().append(header::SET_COOKIE, value);
    response
}
