//! Authentication: which user signed a request, and whether the signature covers everything that the request asks for.
//!
//! After [`Keys::authenticate`], every `x-amz-*` header of the head is covered by the signature, and the signature's
//! own parameters are gone.

pub(crate) mod sigv2;
pub(crate) mod sigv4;

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use s3s::{S3Error, S3ErrorCode, S3Result};
use telemetry::clock::boot_clock_now;
use types::Time;

use crate::{
    errors::{access_denied, invalid_argument, of_cluster, refuse},
    head::Head,
    users::Users,
};

/// How long a key is cached, and so how long a removed key may still be used.
const CACHE_LIFETIME: Duration = Duration::from_secs(5);
/// Cached keys. The cache is cleared when it is full.
const CACHED_MAX: usize = 10_000;
/// The largest accepted difference between a client's clock and the gateway's.
pub(crate) const SKEW_SECONDS_MAX: i64 = 15 * 60;
/// The longest lifetime of a presigned URL or form: seven days, as on AWS.
pub(crate) const LIFETIME_SECONDS_MAX: i64 = 7 * 24 * 3600;

/// An authenticated user.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    pub name: String,
    pub display_name: String,
}

/// A user with the secret of one access key.
#[derive(Clone)]
pub(crate) struct Credentials {
    pub identity: Identity,
    pub secret: String,
}

/// Looks up access keys.
pub(crate) struct Keys {
    users: Users,
    cache: Mutex<HashMap<String, (Time, Credentials)>>,
}

impl Keys {
    pub fn new(users: Users) -> Self {
        Self { users, cache: Mutex::default() }
    }

    pub async fn credentials(&self, access_key: &str) -> S3Result<Credentials> {
        let now = boot_clock_now();
        let lock = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((at, credentials)) = lock().get(access_key)
            && now.since(*at) < CACHE_LIFETIME
        {
            return Ok(credentials.clone());
        }
        let Some(key) = self.users.key(access_key).await.map_err(of_cluster)? else {
            lock().remove(access_key);
            return Err(refuse(S3ErrorCode::InvalidAccessKeyId, "The access key does not exist."));
        };
        let profile = self.users.profile(&key.user).await.map_err(of_cluster)?;
        let display_name = profile.display_name.unwrap_or_else(|| key.user.clone());
        let credentials = Credentials { identity: Identity { name: key.user, display_name }, secret: key.secret };
        let mut cache = lock();
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        cache.insert(access_key.to_owned(), (now, credentials.clone()));
        Ok(credentials)
    }

    /// Verifies the signature in the query or the `Authorization` header. `now` is in seconds since 1970.
    ///
    /// Returns the user and, for SigV4, the state that verifies the body's chunk signatures.
    pub async fn authenticate(&self, head: &mut Head, now: i64) -> S3Result<(Identity, Option<sigv4::ChunkVerifier>)> {
        let authorization = head.header("authorization").unwrap_or_default();
        let in_header = authorization.starts_with("AWS");
        let (in_query_v4, in_query_v2) =
            (head.query.contains_key("X-Amz-Signature"), head.query.contains_key("Signature"));
        if u8::from(in_header) + u8::from(in_query_v4) + u8::from(in_query_v2) > 1 {
            return Err(invalid_argument(
                "A request may be signed in the query or in the Authorization header, not both.",
            ));
        }
        if in_query_v2 || authorization.starts_with("AWS ") {
            let signed = sigv2::Signed::take(head, now)?;
            let credentials = self.credentials(&signed.access_key).await?;
            signed.verify(head, &credentials.secret)?;
            return Ok((credentials.identity, None));
        }
        let signed = match (in_query_v4, in_header) {
            (true, _) => sigv4::Signed::from_query(head, now)?,
            (_, true) => sigv4::Signed::from_header(head, &authorization, now)?,
            _ => return Err(access_denied("The request is not signed. Anonymous access is not supported.")),
        };
        let credentials = self.credentials(signed.access_key()).await?;
        let verifier = signed.verify(head, &credentials.secret)?;
        Ok((credentials.identity, Some(verifier)))
    }
}

/// Refuses a request whose time differs too much from the gateway's. This bounds how long it can be replayed.
fn check_skew(signed_at: i64, now: i64) -> S3Result<()> {
    let skew = signed_at.abs_diff(now);
    if skew > SKEW_SECONDS_MAX.unsigned_abs() {
        let message = format!("The request time differs from the gateway's by {skew} seconds; the limit is 900.");
        return Err(refuse(S3ErrorCode::RequestTimeTooSkewed, message));
    }
    Ok(())
}

/// Refuses `x-amz-*` headers for which `is_signed` is false.
pub(crate) fn check_signed_headers(head: &Head, is_signed: impl Fn(&str) -> bool) -> S3Result<()> {
    // These cannot change what the request does.
    const EXEMPT: [&str; 3] = ["x-amz-content-sha256", "x-amz-date", "x-amz-user-agent"];
    let names = head.headers.keys().map(hyper::header::HeaderName::as_str);
    let unsigned = |name: &&str| name.starts_with("x-amz-") && !EXEMPT.contains(name) && !is_signed(name);
    let unsigned: Vec<&str> = names.filter(unsigned).collect();
    if unsigned.is_empty() {
        return Ok(());
    }
    Err(access_denied(format!("The request has headers that are not signed: {}.", unsigned.join(", "))))
}

pub(crate) fn expired() -> S3Error {
    access_denied("Request has expired")
}

fn missing_date() -> S3Error {
    access_denied("A signed request needs a valid Date or x-amz-date header.")
}

pub(crate) fn signature_mismatch() -> S3Error {
    let message = "The signature does not match the request. Check the secret key, and that no proxy changes the \
                   Host header or the path.";
    refuse(S3ErrorCode::SignatureDoesNotMatch, message)
}

#[cfg(test)]
mod tests;
