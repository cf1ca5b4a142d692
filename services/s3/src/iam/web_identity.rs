//! Verification of OpenID Connect ID tokens (JWTs) against the keys that their issuer publishes.
//!
//! Keys are cached for 5 minutes. A token with an unknown key causes a new fetch, at most once in 10 s. Session tags
//! come from the claim `https://aws.amazon.com/tags`.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, Header};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use s3_policy::{Account, Fault, WebIdentity};
use s3_workers::{Destinations, Purpose};
use serde_json::Value;
use telemetry::clock::boot_clock_now;
use types::Time;

/// Bytes of a web identity token, as on AWS.
const TOKEN_BYTES_MAX: usize = 20_000;
/// How long an issuer's keys are used before they are fetched again.
const KEYS_LIFETIME: Duration = Duration::from_secs(300);
/// The least time between two fetches. Tokens are unauthenticated input, and must not flood the issuer.
const REFETCH_AFTER: Duration = Duration::from_secs(10);
const CACHED_MAX: usize = 1000;
/// The accepted difference between the issuer's clock and the gateway's for the start of a token's lifetime.
const SKEW_SECONDS: u64 = 300;
/// The claim in which a token carries session tags.
const TAGS_CLAIM: &str = "https://aws.amazon.com/tags";
/// The first byte of an elliptic curve point that has both coordinates (SEC 1, section 2.3.3).
const UNCOMPRESSED_POINT: u8 = 4;

fn invalid(message: impl Into<String>) -> Fault {
    Fault::new(400, "InvalidIdentityToken", message)
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

/// A string, or the strings of a list.
fn strings(value: &Value) -> Vec<&str> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str).collect()
}

/// A parsed token that has not been verified.
struct Token<'a> {
    text: &'a str,
    header: Header,
    claims: Value,
}

impl<'a> Token<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let text = (text.len() <= TOKEN_BYTES_MAX).then(|| text.trim_end_matches('='))?;
        // The claims name the issuer, whose keys then verify them.
        let token = jsonwebtoken::dangerous::insecure_decode::<Value>(text).ok()?;
        // RFC 7515 forbids ignoring a critical extension, and none is supported.
        token.header.crit.is_none().then_some(Self { text, header: token.header, claims: token.claims })
    }

    /// `key` is a JSON Web Key. Only asymmetric algorithms are accepted.
    fn is_signed_by(&self, key: &Value) -> Option<()> {
        let Header { alg, kid, .. } = &self.header;
        if key["kid"].as_str().zip(kid.as_ref()).is_some_and(|(own, named)| own != named)
            || key["alg"].as_str().is_some_and(|own| own.parse() != Ok(*alg))
            || key["use"] == "enc"
        {
            return None;
        }
        // Some providers pad their keys, with `=` or with leading zeros.
        let field = |name: &str| key[name].as_str().map(|text| text.trim_end_matches('='));
        let number = |name| Some(decode(field(name)?)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>());
        // jsonwebtoken would need a second cryptography library to verify the signature.
        let (message, proof) = self.text.rsplit_once('.')?;
        let (message, proof) = (message.as_bytes(), decode(proof)?);
        let rsa =
            |scheme| RsaPublicKeyComponents { n: number("n")?, e: number("e")? }.verify(scheme, message, &proof).ok();
        let ecdsa = |scheme| {
            let point = [vec![UNCOMPRESSED_POINT], decode(field("x")?)?, decode(field("y")?)?].concat();
            UnparsedPublicKey::new(scheme, point).verify(message, &proof).ok()
        };
        match alg {
            Algorithm::RS256 => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&signature::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => ecdsa(&signature::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => ecdsa(&signature::ECDSA_P384_SHA384_FIXED),
            _ => None,
        }
    }

    /// Checks the lifetime and the audience of a token with a valid signature. `now` is in seconds since 1970.
    fn identity(&self, issuer: &str, clients: &[String], now: u64) -> Result<WebIdentity, Fault> {
        let claims = &self.claims;
        if claims["exp"].as_u64().ok_or_else(|| invalid("The token has no exp claim."))? <= now {
            return Err(Fault::new(400, "ExpiredTokenException", "The web identity token has expired."));
        }
        if !claims["nbf"].is_null() && claims["nbf"].as_u64().is_none_or(|start| start > now + SKEW_SECONDS) {
            return Err(invalid("The token is not valid yet."));
        }
        let mut candidates = strings(&claims["azp"]).into_iter().chain(strings(&claims["aud"]));
        let audience = candidates.find(|audience| clients.iter().any(|client| client == audience));
        let audience = audience.ok_or_else(|| invalid("The token's audience is not a client id of the provider."))?;
        let subject = claims["sub"].as_str().ok_or_else(|| invalid("The token has no sub claim."))?;
        let mut pairs = vec![("sub", subject), ("aud", audience), ("app_id", audience)];
        for name in ["amr", "azp", "email", "groups"] {
            pairs.extend(strings(&claims[name]).into_iter().map(|value| (name, value)));
        }
        // Keycloak wraps the claim in a list.
        let tags = claims[TAGS_CLAIM].get(0).unwrap_or(&claims[TAGS_CLAIM])["principal_tags"].as_object();
        let tags = tags
            .into_iter()
            .flatten()
            .flat_map(|(key, values)| strings(values).into_iter().map(move |value| (&**key, value)));
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Ok(WebIdentity {
            issuer: issuer.to_owned(),
            claims: pairs.into_iter().map(owned).collect(),
            tags: tags.map(owned).collect(),
        })
    }
}

/// The claims of a token that `issuer` has signed for `client` with one of `keys`. `now` is in seconds since 1970.
pub fn verify_id_token(text: &str, keys: &[Value], issuer: &str, client: &str, now: u64) -> client::Result<Value> {
    let token = Token::parse(text).filter(|token| keys.iter().any(|key| token.is_signed_by(key).is_some()));
    let token = token.ok_or_else(|| client::Error::denied("The token is not signed with a key of the provider."))?;
    if token.claims["iss"] != issuer {
        return Err(client::Error::denied("The token has another issuer."));
    }
    token.identity(issuer, &[client.to_owned()], now).map_err(|fault| client::Error::denied(fault.message))?;
    Ok(token.claims)
}

/// The outcome of the last fetch from one issuer.
type Fetched = Option<(Time, Result<Vec<Value>, String>)>;

/// The published keys of identity providers.
#[derive(Default)]
pub(crate) struct SigningKeys(Mutex<HashMap<String, Arc<tokio::sync::Mutex<Fetched>>>>);

impl SigningKeys {
    /// Verifies a token of one of the account's providers. `now` is in seconds since 1970.
    pub async fn verify(
        &self,
        destinations: &Destinations,
        account: &Account,
        text: &str,
        now: u64,
    ) -> Result<WebIdentity, Fault> {
        let token =
            Token::parse(text.trim()).ok_or_else(|| invalid("The token is not a JWT of at most 20,000 bytes."))?;
        let issuer = token.claims["iss"].as_str().unwrap_or_default();
        let provider = account
            .provider(issuer)
            .ok_or_else(|| invalid(format!("The role's account has no provider `{issuer}`.")))?;
        let unreachable =
            |cause| Fault::new(400, "IDPCommunicationError", format!("The provider's keys are unavailable: {cause}."));
        // Before the cache, so that a change of the allowed destinations applies at once.
        let allowed = destinations.check(Purpose::IdentityProvider, &discovery_url(issuer)).await;
        allowed.map_err(|error| unreachable(error.message))?;
        let slot = {
            let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if slots.len() >= CACHED_MAX {
                slots.clear();
            }
            Arc::clone(slots.entry(issuer.to_owned()).or_default())
        };
        let is_signed = |keys: &Vec<Value>| keys.iter().any(|key| token.is_signed_by(key).is_some());
        let mut fetched = slot.lock().await;
        let is_usable = |(at, keys): &(Time, Result<Vec<Value>, String>)| {
            let age = boot_clock_now().since(*at);
            age < REFETCH_AFTER || (age < KEYS_LIFETIME && keys.as_ref().is_ok_and(is_signed))
        };
        let (at, keys) = match fetched.clone().filter(is_usable) {
            Some(usable) => usable,
            None => {
                let keys = fetch_keys(destinations, issuer).await.map_err(|error| error.message);
                (boot_clock_now(), keys)
            }
        };
        *fetched = Some((at, keys.clone()));
        drop(fetched);
        if !is_signed(&keys.map_err(unreachable)?) {
            return Err(invalid("The token's signature does not match a key of the provider."));
        }
        token.identity(issuer, &provider.clients, now)
    }
}

fn discovery_url(issuer: &str) -> String {
    format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))
}

async fn fetch_keys(destinations: &Destinations, issuer: &str) -> client::Result<Vec<Value>> {
    let fetch = async |url: &str| {
        let body = destinations.send(Purpose::IdentityProvider, url, None).await?;
        serde_json::from_slice::<Value>(&body).map_err(|_| client::Error::invalid(format!("{url} is not JSON")))
    };
    let discovery = fetch(&discovery_url(issuer)).await?;
    let url = discovery["jwks_uri"].as_str().filter(|_| discovery["issuer"] == issuer);
    let url = url.ok_or_else(|| client::Error::invalid("the discovery document has another issuer or no jwks_uri"))?;
    Ok(fetch(url).await?["keys"].as_array().into_iter().flatten().take(100).cloned().collect())
}

#[cfg(test)]
mod tests {
    use ring::{
        rand::SystemRandom,
        signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
    };
    use serde_json::json;

    use super::*;
    use tests_kit::{for_each_seed, mutations};

    /// A token and the key that verifies it.
    fn issue(algorithm: &str, claims: &Value) -> (String, Value) {
        let (random, signing) = (SystemRandom::new(), &ECDSA_P256_SHA256_FIXED_SIGNING);
        let pair = EcdsaKeyPair::from_pkcs8(
            signing,
            EcdsaKeyPair::generate_pkcs8(signing, &random).unwrap().as_ref(),
            &random,
        )
        .unwrap();
        let signed =
            [&json!({ "alg": algorithm }), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = URL_SAFE_NO_PAD.encode(pair.sign(&random, signed.as_bytes()).unwrap());
        let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
        (format!("{signed}.{signature}"), json!({ "x": URL_SAFE_NO_PAD.encode(x), "y": URL_SAFE_NO_PAD.encode(y) }))
    }

    #[test]
    fn only_the_issuers_signature_counts() {
        let claims = json!({ "sub": "job", "aud": "app", "exp": 1001 });
        let verifies = |text: &str, key: &Value| Token::parse(text).and_then(|token| token.is_signed_by(key)).is_some();
        let ((token, key), (_, other_key)) = (issue("ES256", &claims), issue("ES256", &claims));
        assert!(verifies(&token, &key) && !verifies(&token, &other_key));
        for algorithm in ["none", "HS256", "RS256"] {
            let (token, key) = issue(algorithm, &claims);
            assert!(!verifies(&token, &key), "{algorithm}");
        }
        for_each_seed(1..2, |seed| {
            for changed in mutations(token.as_bytes(), seed) {
                let changed = String::from_utf8_lossy(&changed);
                assert!(changed.trim_end_matches('=') == token || !verifies(&changed, &key), "{changed}");
            }
        });
    }

    #[test]
    fn an_unknown_header_is_ignored_unless_it_is_critical() {
        let parses = |header: Value| {
            let parts = [header, json!({ "sub": "job" })].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
            Token::parse(&format!("{}.AAAA", parts.join("."))).is_some()
        };
        assert!(parses(json!({ "alg": "ES256", "ver": 2, "vendor": { "region": "a" } })));
        for critical in [json!(["ver"]), json!(["b64"]), json!([]), json!("ver")] {
            assert!(!parses(json!({ "alg": "ES256", "ver": 2, "b64": true, "crit": critical })), "{critical}");
        }
    }

    #[test]
    fn a_token_that_openssl_signed_with_ps256_is_accepted() {
        let sample: Value = serde_json::from_str(include_str!("../tests/ps256.json")).unwrap();
        let mut key = sample["key"].clone();
        let verify = |key: &Value| {
            verify_id_token(
                sample["token"].as_str().unwrap(),
                std::slice::from_ref(key),
                "https://idp.test",
                "app",
                1000,
            )
        };
        assert_eq!(verify(&key).unwrap()["sub"], "job");
        key["alg"] = "RS256".into();
        assert!(verify(&key).is_err());
    }

    #[test]
    fn a_token_needs_a_lifetime_a_subject_and_a_known_audience() {
        for (claims, expected) in [
            (json!({ "sub": "job", "aud": ["other", "app"], "exp": 1001 }), None),
            (json!({ "sub": "job", "aud": "app", "exp": 1000 }), Some("ExpiredTokenException")),
            (json!({ "sub": "job", "aud": "app" }), Some("InvalidIdentityToken")),
            (json!({ "sub": "job", "aud": "app", "exp": 9000, "nbf": 2000 }), Some("InvalidIdentityToken")),
            (json!({ "sub": "job", "aud": "other", "exp": 1001 }), Some("InvalidIdentityToken")),
            (json!({ "aud": "app", "exp": 1001 }), Some("InvalidIdentityToken")),
        ] {
            let (text, _) = issue("ES256", &claims);
            let identity = Token::parse(&text).unwrap().identity("https://idp.test", &["app".to_owned()], 1000);
            assert_eq!(identity.err().map(|fault| fault.code), expected, "{claims}");
        }
    }
}
