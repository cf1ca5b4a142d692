//! The browser's side of OpenID Connect's authorization code flow.
//!
//! The manager stores nothing for an attempt. The browser keeps a signed random seed in a cookie, from which every manager
//! derives the state, the nonce and the PKCE verifier. Both routes end in a redirect; a cookie carries a refusal to the page.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    extract::{Request, State},
    http::{HeaderMap, header, request::Parts},
    response::{IntoResponse, Redirect, Response},
};
use client::{Error, Result};

use super::{
    login::{peer, start_session, with_cookie},
    routes::Site,
    session::{Holder, cookie_values},
};
use crate::sign_in::{Attempt, IdentityProvider};

const ATTEMPT_COOKIE: &str = "ika_oidc";
const REFUSAL_COOKIE: &str = "ika_refusal";
/// How long a user may take at the provider.
const ATTEMPT_SECONDS: u64 = 600;
const REFUSAL_CHARACTERS_MAX: usize = 400;
/// The dashboard's page, relative to both routes.
const PAGE: &str = "../../";

pub(super) async fn begin(State(site): State<Arc<Site>>) -> Response {
    let begun = async {
        let _place = site.provider_requests.try_acquire().map_err(|_| busy())?;
        let seed = format!("{}.{}", site.accounts.now_ms() + ATTEMPT_SECONDS * 1000, client::generate_password()?);
        let url = provider(&site).await?.authorization_url(&attempt(&site, &seed)).await?;
        let location = header::HeaderValue::from_str(&url).map_err(|_| Error::invalid("invalid authorization URL"))?;
        let redirect = (axum::http::StatusCode::SEE_OTHER, [(header::LOCATION, location)]).into_response();
        Ok(with_cookie(redirect, &attempt_cookie(&site, Some(&seed))))
    };
    begun.await.unwrap_or_else(|error| refuse(&error))
}

pub(super) async fn finish(State(site): State<Arc<Site>>, request: Request) -> Response {
    let (head, _) = request.into_parts();
    let response = match redeem(&site, &head).await {
        Ok(cookie) => with_cookie(Redirect::to(PAGE).into_response(), &cookie),
        Err(error) => {
            tracing::info!("audit: OIDC sign-in from {} failed: {:?}", peer(&head), error.message);
            refuse(&error)
        }
    };
    with_cookie(response, &attempt_cookie(&site, None))
}

/// Returns the session's cookie.
async fn redeem(site: &Site, head: &Parts) -> Result<String> {
    let query: BTreeMap<String, String> =
        url::form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).into_owned().collect();
    let (now_ms, state) = (site.accounts.now_ms(), query.get("state").map_or("", String::as_str));
    let is_current = |seed: &&str| {
        let expires_ms = seed.split('.').next().and_then(|expiry| expiry.parse::<u64>().ok());
        // The state is the seed's signature.
        site.accounts.is_derived(&format!("state {seed}"), state) && expires_ms > Some(now_ms)
    };
    let seed = cookie_values(&head.headers, ATTEMPT_COOKIE).find(is_current).ok_or_else(|| {
        Error::denied("this sign-in has expired, or began in another browser or at another address; try again")
    })?;
    let Some(code) = query.get("code") else {
        let cause = query.get("error_description").or(query.get("error")).map_or("it sent no code", String::as_str);
        return Err(Error::denied(format!("the identity provider refused the sign-in: {cause}")));
    };
    let _place = site.provider_requests.try_acquire().map_err(|_| busy())?;
    let provider = provider(site).await?;
    let (name, role) = provider.redeem(&attempt(site, seed), code, now_ms).await?;
    start_session(site, head, &Holder::federated(role, name, &*provider)).await
}

fn busy() -> Error {
    Error::retry("too many concurrent sign-in attempts; try again in a few seconds")
}

async fn provider(site: &Site) -> Result<Arc<dyn IdentityProvider>> {
    site.accounts.identity_provider().await?.ok_or_else(|| Error::not_found("no identity provider is configured"))
}

fn attempt(site: &Site, seed: &str) -> Attempt {
    let derive = |purpose: &str| site.accounts.derive(&format!("{purpose} {seed}"));
    let redirect_uri = format!("{}/api/oidc/callback", site.own_url.trim_end_matches('/'));
    Attempt { state: derive("state"), nonce: derive("nonce"), verifier: derive("verifier"), redirect_uri }
}

/// `SameSite=Strict` would withhold the cookie from the provider's redirect.
fn attempt_cookie(site: &Site, seed: Option<&str>) -> String {
    let (age, secure) = (seed.map_or(0, |_| ATTEMPT_SECONDS), if site.is_https() { "; Secure" } else { "" });
    format!("{ATTEMPT_COOKIE}={}; Path=/; HttpOnly; SameSite=Lax; Max-Age={age}{secure}", seed.unwrap_or_default())
}

fn refuse(error: &Error) -> Response {
    with_cookie(Redirect::to(PAGE).into_response(), &refusal_cookie(Some(&error.message)))
}

pub(super) fn refusal_cookie(message: Option<&str>) -> String {
    let text: String = message.unwrap_or_default().chars().take(REFUSAL_CHARACTERS_MAX).collect();
    format!(
        "{REFUSAL_COOKIE}={}; Path=/; HttpOnly; SameSite=Lax; Max-Age={}",
        hex::encode(text),
        message.map_or(0, |_| 60)
    )
}

/// Why the browser's last attempt has failed.
pub(super) fn refusal(headers: &HeaderMap) -> Option<String> {
    cookie_values(headers, REFUSAL_COOKIE).find_map(|value| String::from_utf8(hex::decode(value).ok()?).ok())
}
