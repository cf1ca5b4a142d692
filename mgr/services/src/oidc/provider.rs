//! The manager's requests to an OpenID Connect provider, and the checks of its tokens.
//!
//! The provider needs HTTPS unless it is on loopback, and must sign with RSA or ECDSA. If the ID token lacks the claim
//! with the groups, the manager takes it from a signed access token for this client, where Keycloak puts it by default,
//! or else from the UserInfo endpoint.

use std::{net::IpAddr, time::Duration};

use async_trait::async_trait;
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use client::{DashboardRole, Error, Result};
use hyper::{Method, Request, header, http::request::Builder};
use mgr::sign_in::{Attempt, IdentityProvider};
use s3_http::{
    head::encode_component,
    outbound::{Client, Url, in_time},
};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::Settings;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_BYTES_MAX: usize = 256 << 10;
/// Keeps the session's cookie small.
const NAME_CHARACTERS_MAX: usize = 128;

/// The provider's metadata (OpenID Connect Discovery 1.0, section 3).
#[derive(Deserialize)]
pub(super) struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// The reply of the token endpoint.
#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

/// Refuses a URL to which codes, secrets or keys would travel in clear text.
fn protected_url(text: &str) -> Result<Url> {
    let url = Url::parse(text)?;
    let is_loopback = url.host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    if url.is_secure || is_loopback || url.host == "localhost" {
        return Ok(url);
    }
    Err(Error::invalid(format!("invalid provider address {}: expected https, except on this host", url.origin())))
}

fn form(fields: &[(&str, &str)]) -> String {
    fields.iter().map(|(name, value)| format!("{name}={}", encode_component(value))).collect::<Vec<_>>().join("&")
}

/// A string, or the strings of a list.
fn strings(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str)
}

impl Settings {
    async fn request(&self, url: &str, request: Builder, body: String) -> Result<Value> {
        let url = protected_url(url)?;
        let client = Client::new(&url, self.ca_certificates.as_deref())?;
        let target = url.query.as_ref().map_or_else(|| url.path.clone(), |query| format!("{}?{query}", url.path));
        let request = request.uri(target).header(header::ACCEPT, "application/json").header(header::USER_AGENT, "ika");
        let exchange = async {
            let (head, body) = client.send(request, body.into()).await?.into_parts();
            let reply = serde_json::from_slice::<Value>(&client.collect(body, REPLY_BYTES_MAX).await?).ok();
            let place = format!("{}{}", url.origin(), url.path);
            match reply {
                Some(reply) if head.status.is_success() => Ok(reply),
                Some(reply) => Err(Error::denied(format!(
                    "{place} replied {}: {:.100}",
                    head.status,
                    reply["error"].as_str().unwrap_or("no cause")
                ))),
                None => Err(Error::invalid(format!("{place} replied {} without JSON", head.status))),
            }
        };
        in_time(&url, REQUEST_TIMEOUT, exchange).await
    }

    pub(super) async fn discover(&self) -> Result<Discovery> {
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let discovery: Discovery = serde_json::from_value(self.request(&url, Request::builder(), String::new()).await?)
            .map_err(|error| Error::invalid(format!("invalid discovery document {url}: {error}")))?;
        if discovery.issuer != self.issuer {
            return Err(Error::invalid(format!(
                "invalid issuer `{}`: the provider calls itself `{:.200}`",
                self.issuer, discovery.issuer
            )));
        }
        for url in [&discovery.authorization_endpoint, &discovery.token_endpoint, &discovery.jwks_uri] {
            protected_url(url)?;
        }
        Ok(discovery)
    }

    fn redirect_uri<'a>(&'a self, attempt: &'a Attempt) -> &'a str {
        self.redirect_uri.as_deref().unwrap_or(&attempt.redirect_uri)
    }

    async fn tokens(&self, discovery: &Discovery, attempt: &Attempt, code: &str) -> Result<Tokens> {
        let mut request =
            Request::builder().method(Method::POST).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", self.redirect_uri(attempt)),
            ("code_verifier", &attempt.verifier),
        ];
        let methods = discovery.token_endpoint_auth_methods_supported.as_ref();
        match &self.client_secret {
            Some(secret)
                if methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic")) =>
            {
                // RFC 6749, section 2.3.1: both parts are encoded before they are joined.
                let pair = format!("{}:{}", encode_component(&self.client_id), encode_component(secret));
                request = request.header(header::AUTHORIZATION, format!("Basic {}", STANDARD.encode(pair)));
            }
            Some(secret) => fields.extend([("client_id", &*self.client_id), ("client_secret", secret)]),
            None => fields.push(("client_id", &self.client_id)),
        }
        let reply = self.request(&discovery.token_endpoint, request, form(&fields)).await?;
        serde_json::from_value(reply).map_err(|_| Error::denied("the provider sent no ID token"))
    }

    /// Checks that the claims of a verified ID token belong to this client and this sign-in.
    fn check_recipient(&self, claims: &Value, nonce: &str) -> Result<()> {
        // The gateway also accepts access tokens, in which only one of the two claims names the client.
        let is_for_client = strings(&claims["aud"]).any(|audience| audience == self.client_id)
            && (claims["azp"].is_null() || claims["azp"] == *self.client_id);
        if !is_for_client || claims["nonce"] != nonce {
            return Err(Error::denied("the ID token was issued for another client or another sign-in"));
        }
        Ok(())
    }

    /// The value of the claim that grants roles, or null.
    fn groups<'a>(&self, claims: &'a Value) -> &'a Value {
        // Some providers name claims by URLs, which contain dots.
        let nested = || self.roles_claim.split('.').fold(claims, |value, name| &value[name]);
        claims.get(&self.roles_claim).unwrap_or_else(nested)
    }

    /// The claims for an ID token without groups. Keycloak has them only in the access token, and other providers only
    /// at the UserInfo endpoint.
    async fn further_claims(
        &self,
        discovery: &Discovery,
        access_token: &str,
        verify: impl Fn(&str) -> Result<Value>,
    ) -> Result<Value> {
        // An access token may be opaque, or meant for another audience.
        let signed = verify(access_token).ok().filter(|claims| !self.groups(claims).is_null());
        match (signed, &discovery.userinfo_endpoint) {
            (Some(claims), _) => Ok(claims),
            (None, Some(url)) => {
                let request = Request::builder().header(header::AUTHORIZATION, format!("Bearer {access_token}"));
                self.request(url, request, String::new()).await
            }
            (None, None) => Ok(Value::Null),
        }
    }

    /// The name and role in the claims of the ID token, or else in further claims about the same subject.
    fn user(&self, claims: &Value, further: &Value) -> Result<(String, DashboardRole)> {
        // OpenID Connect Core 1.0, section 5.3.2.
        if !further.is_null() && (further["sub"].is_null() || further["sub"] != claims["sub"]) {
            return Err(Error::denied("the provider's claims are about another user than its ID token"));
        }
        let names = [claims, further].map(|claims| [&claims["preferred_username"], &claims["email"]]);
        let mut names = names.into_iter().flatten().chain([&claims["sub"]]).filter_map(Value::as_str);
        let name = names.find(|name| !name.is_empty()).unwrap_or_default();
        let name: String = name.chars().take(NAME_CHARACTERS_MAX).collect();
        let values = Some(self.groups(claims)).filter(|values| !values.is_null()).unwrap_or(self.groups(further));
        let has_one_of = |wanted: &[String]| strings(values).any(|value| wanted.iter().any(|other| other == value));
        if has_one_of(&self.admin_values) {
            Ok((name, DashboardRole::Admin))
        } else if has_one_of(&self.read_only_values) {
            Ok((name, DashboardRole::ReadOnly))
        } else {
            Err(Error::denied(format!(
                "user {name} has no role: no value of the claim `{}` grants one",
                self.roles_claim
            )))
        }
    }
}

#[async_trait]
impl IdentityProvider for Settings {
    fn fingerprint(&self) -> Vec<u8> {
        self.revision.clone().into_bytes()
    }

    async fn authorization_url(&self, attempt: &Attempt) -> Result<String> {
        let endpoint = self.discover().await?.authorization_endpoint;
        let query = form(&[
            ("response_type", "code"),
            ("client_id", &self.client_id),
            ("redirect_uri", self.redirect_uri(attempt)),
            ("scope", &self.scopes),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &URL_SAFE_NO_PAD.encode(Sha256::digest(&attempt.verifier))),
            ("code_challenge_method", "S256"),
        ]);
        Ok(format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' }))
    }

    async fn redeem(&self, attempt: &Attempt, code: &str, now_ms: u64) -> Result<(String, DashboardRole)> {
        let discovery = self.discover().await?;
        let tokens = self.tokens(&discovery, attempt, code).await?;
        let keys = self.request(&discovery.jwks_uri, Request::builder(), String::new()).await?;
        let keys = keys["keys"].as_array().map(Vec::as_slice).unwrap_or_default();
        let verify = |token: &str| s3::verify_id_token(token, keys, &self.issuer, &self.client_id, now_ms / 1000);
        let claims = verify(&tokens.id_token)?;
        self.check_recipient(&claims, &attempt.nonce)?;
        let further = match tokens.access_token.filter(|_| self.groups(&claims).is_null()) {
            Some(access_token) => self.further_claims(&discovery, &access_token, verify).await?,
            None => Value::Null,
        };
        self.user(&claims, &further)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::oidc::tests::STORED;

    #[test]
    fn the_role_follows_from_the_claim_of_a_token_for_this_client_and_attempt() {
        let settings: Settings = serde_json::from_str(STORED).unwrap();
        for (changed, expected) in [
            (json!({}), Some(DashboardRole::Admin)),
            (json!({ "realm": { "roles": "dev" } }), Some(DashboardRole::ReadOnly)),
            (json!({ "realm.roles": ["dev"] }), Some(DashboardRole::ReadOnly)),
            (json!({ "aud": ["other", "ika"], "azp": "ika" }), Some(DashboardRole::Admin)),
            (json!({ "realm": { "roles": ["devops"] } }), None),
            (json!({ "realm": "ops" }), None),
            (json!({ "aud": "other", "azp": "ika" }), None),
            (json!({ "azp": "other" }), None),
            (json!({ "nonce": null }), None),
        ] {
            let mut claims = json!({ "sub": "7", "aud": "ika", "nonce": "n", "realm": { "roles": ["dev", "ops"] } });
            claims.as_object_mut().unwrap().extend(changed.as_object().unwrap().clone());
            let user = settings.check_recipient(&claims, "n").and_then(|()| settings.user(&claims, &Value::Null));
            assert_eq!(user.ok(), expected.map(|role| ("7".to_owned(), role)), "{changed}");
        }
    }

    #[test]
    fn further_claims_count_only_for_the_same_subject_and_an_id_token_without_groups() {
        let settings: Settings = serde_json::from_str(STORED).unwrap();
        let user = |claims: Value, subject: Value| {
            let further = json!({ "sub": subject, "email": "a@example.test", "realm": { "roles": ["ops"] } });
            settings.user(&claims, &further).ok()
        };
        assert_eq!(user(json!({ "sub": "7" }), json!("7")), Some(("a@example.test".to_owned(), DashboardRole::Admin)));
        assert_eq!(user(json!({ "sub": "7" }), json!("8")), None);
        assert_eq!(user(json!({}), Value::Null), None);
        assert_eq!(user(json!({ "sub": "7", "realm": { "roles": [] } }), json!("7")), None);
    }

    #[test]
    fn only_loopback_addresses_may_use_plain_http() {
        let urls =
            ["https://id.test", "http://127.0.0.1:1", "http://[::1]/a", "http://id.test", "http://localhost.test"];
        assert_eq!(urls.map(|url| protected_url(url).is_ok()), [true, true, true, false, false]);
    }
}
