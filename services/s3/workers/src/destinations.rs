//! The URLs that gateways may send requests to. Users choose webhooks and identity providers, but only among the
//! destinations that the operator allows. By default there are none.
//!
//! The list is stored in the users' object: `d<purpose> <prefix>` holds a [`Destination`].
//!
//! The list is checked before every request. Redirects are not followed, and proxies are not used.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use client::{
    Error, Object, OpBuilder, Result,
    classes::s3_index::{decode, encode},
};
use futures::future::BoxFuture;
use hyper::{Method, Request, header::CONTENT_TYPE};
use s3_http::outbound::{Client, Trust, Url, in_time};
use s3_store::pools::all_entries;
use serde::{Deserialize, Serialize};
use telemetry::clock::boot_clock_now;
use types::Time;

/// How long a removed destination may still be used.
const CACHE_LIFETIME: Duration = Duration::from_secs(5);
/// For a whole request, from the name lookup to the end of the reply.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_BYTES_MAX: usize = 256 << 10;
const AUTHORITIES_BYTES_MAX: usize = 64 << 10;
const PREFIX_BYTES_MAX: usize = 2048;

/// What a destination may be used for. The order of the variants is part of the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Purpose {
    /// Receives event notifications.
    Webhook,
    /// Publishes the keys of web identity tokens.
    IdentityProvider,
}

impl Purpose {
    /// The name in commands.
    pub fn name(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            Self::IdentityProvider => "identity-provider",
        }
    }
}

/// An entry of the allow-list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Destination {
    /// What the URLs may be used for.
    pub purpose: Purpose,
    /// A URL. It covers the URLs with the same scheme, host and port whose path is equal to or below its own.
    pub prefix: String,
    /// PEM certificates that replace the operating system's certificate authorities.
    pub authorities: Option<String>,
}

/// The prefix in the form in which it is stored.
fn normalize(prefix: &str) -> Result<String> {
    let url = Url::parse(prefix)?;
    if url.query.is_some() || prefix.len() > PREFIX_BYTES_MAX || !is_plain(&url.path) {
        return Err(Error::invalid("invalid URL prefix: expected at most 2048 bytes without a query or `..`"));
    }
    Ok(format!("{}{}", url.origin(), url.path))
}

/// Whether a server reads the path as it stands. Dot segments could lead out of a prefix, also when they are encoded.
fn is_plain(path: &str) -> bool {
    let decoded = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
    !decoded.contains(['\\', '%']) && !decoded.split(['/', ';']).any(|segment| segment == "..")
}

impl Destination {
    fn covers(&self, url: &Url) -> bool {
        let full = format!("{}{}", url.origin(), url.path);
        let is_below = |rest: &str| rest.is_empty() || rest.starts_with('/') || self.prefix.ends_with('/');
        is_plain(&url.path) && full.strip_prefix(&self.prefix).is_some_and(is_below)
    }
}

fn record_key(purpose: Purpose, prefix: &str) -> Vec<u8> {
    format!("d{} {prefix}", purpose.name()).into_bytes()
}

/// The allow-list of a cluster.
#[derive(Debug)]
pub struct Destinations {
    object: Object,
    cache: Mutex<Option<(Time, Arc<[Destination]>)>>,
}

impl Destinations {
    pub(crate) fn new(object: Object) -> Self {
        Self { object, cache: Mutex::default() }
    }

    /// Allows the URLs at and below `prefix`, or replaces the certificate authorities for them.
    ///
    /// # Errors
    /// `Invalid` for an invalid URL or certificate.
    pub async fn allow(&self, purpose: Purpose, prefix: &str, authorities: Option<String>) -> Result<()> {
        if let Some(pem) = &authorities {
            if pem.len() > AUTHORITIES_BYTES_MAX {
                return Err(Error::invalid("invalid CA file: expected at most 64 KiB"));
            }
            Trust::new(Some(pem))?;
        }
        let destination = Destination { purpose, prefix: normalize(prefix)?, authorities };
        let record = BTreeMap::from([(record_key(purpose, &destination.prefix), encode(&destination))]);
        self.object.operate(OpBuilder::new().omap_set(record).full_try()).await?;
        Ok(())
    }

    /// Removes an entry. Gateways stop using it within 5 seconds.
    ///
    /// # Errors
    /// `NotFound` when the list has no such entry.
    pub async fn remove(&self, purpose: Purpose, prefix: &str) -> Result<()> {
        let key = record_key(purpose, &normalize(prefix)?);
        if self.object.omap_values([key.clone()]).await?.is_empty() {
            return Err(Error::not_found(format!("the {} destination {prefix} does not exist", purpose.name())));
        }
        self.object.omap_remove([key]).await
    }

    /// All entries.
    pub async fn list(&self) -> Result<Vec<Destination>> {
        all_entries(&self.object, b"d").await?.iter().map(|(_, value)| decode(value)).collect()
    }

    /// The most specific entry that allows `url`. `Invalid` when there is none.
    #[doc(hidden)]
    pub async fn check(&self, purpose: Purpose, url: &str) -> Result<(Url, Destination)> {
        let (url, now) = (Url::parse(url)?, boot_clock_now());
        let find = |list: &[Destination]| {
            let covering = list.iter().filter(|entry| entry.purpose == purpose && entry.covers(&url));
            covering.max_by_key(|entry| entry.prefix.len()).cloned()
        };
        let lock = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = lock().clone().filter(|(at, _)| now.since(*at) < CACHE_LIFETIME);
        let mut found = cached.and_then(|(_, list)| find(&list));
        if found.is_none() {
            let list: Arc<[Destination]> = self.list().await?.into();
            found = find(&list);
            *lock() = Some((now, list));
        }
        match found {
            Some(destination) => Ok((url, destination)),
            None => Err(Error::invalid(format!(
                "this URL of {} is not an allowed destination; the operator can run `ika s3 destination allow {} URL`",
                url.origin(),
                purpose.name()
            ))),
        }
    }

    /// Posts `json` to an allowed URL, or else gets the URL. A status other than 2xx is an error.
    #[doc(hidden)]
    pub fn send<'a>(&'a self, purpose: Purpose, url: &'a str, json: Option<Bytes>) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(async move {
            let (url, destination) = self.check(purpose, url).await?;
            let target = url.query.as_ref().map_or_else(|| url.path.clone(), |query| format!("{}?{query}", url.path));
            let mut request = Request::builder().uri(target).header("user-agent", "ika-s3");
            if json.is_some() {
                request = request.method(Method::POST).header(CONTENT_TYPE, "application/json");
            }
            let exchange = async {
                let client = Client::new(&url, destination.authorities.as_deref())?;
                let response = client.send(request, json.clone().unwrap_or_default()).await?;
                match response.status() {
                    status if !status.is_success() => Err(Error::retry(format!("{} replied {status}", url.origin()))),
                    _ if json.is_some() => Ok(Bytes::new()),
                    _ => client.collect(response.into_body(), REPLY_BYTES_MAX).await,
                }
            };
            in_time(&url, REQUEST_TIMEOUT, exchange).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn covers(prefix: &str, url: &str) -> bool {
        let entry = Destination { purpose: Purpose::Webhook, prefix: normalize(prefix).unwrap(), authorities: None };
        Url::parse(url).is_ok_and(|url| entry.covers(&url))
    }

    #[test]
    fn a_prefix_covers_only_its_own_server_and_path() {
        for url in ["https://hooks.test/s3", "https://HOOKS.test:443/s3/a/b?token=1"] {
            assert!(covers("https://hooks.test/s3", url) && covers("https://hooks.test", url), "{url}");
        }
        for url in [
            "http://hooks.test/s3",
            "https://hooks.test:444/s3",
            "https://hooks.test:99999/s3",
            "https://hooks.test.other.test/s3",
            "https://hooks.test@other.test/s3",
            "https://other.test/https://hooks.test/s3",
            "https://hooks.test/s3/../admin",
            "https://hooks.test/s3/%2e%2e/admin",
            "https://hooks.test/s3/%252e%252e/admin",
            "https://hooks.test/s3/..;/admin",
            "/s3",
        ] {
            assert!(!covers("https://hooks.test/s3", url) && !covers("https://hooks.test", url), "{url}");
        }
        assert!(!covers("https://hooks.test/s3", "https://hooks.test/s3-admin"));
    }

    #[test]
    fn the_stored_entry_is_fixed() {
        let entry = Destination { purpose: Purpose::IdentityProvider, prefix: "p".to_owned(), authorities: None };
        assert_eq!(encode(&entry), b"\x01\x01\x01p\x00"[..]);
        assert_eq!(record_key(entry.purpose, "p"), b"didentity-provider p");
    }
}
