//! An HTTP/1.1 client for webhooks, identity providers and S3 servers. It follows no redirects.

#[cfg(test)]
mod tests;
mod verifier;

use std::{
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures::{TryStreamExt, future::BoxFuture, stream::BoxStream};
use http_body_util::{
    BodyExt, Full, LengthLimitError, Limited, StreamBody,
    combinators::{BoxBody, UnsyncBoxBody},
};
use hyper::{
    Response, Uri,
    body::{Body as _, Frame, Incoming},
    header::{HOST, PROXY_AUTHORIZATION},
    http::request::Builder,
};
use hyper_rustls::HttpsConnector;
use hyper_util::{
    client::{legacy, proxy::matcher::Matcher},
    rt::TokioExecutor,
};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier, crypto::CryptoProvider};
use types::{Error, Result};
use verifier::Verifier;
pub use verifier::describe_failure;

use crate::proxy::Route;

/// Where Linux distributions keep the certificates of the trusted authorities.
const SYSTEM_BUNDLES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem"];

/// An absolute HTTP or HTTPS URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    pub is_secure: bool,
    /// In lower case. An IPv6 address is in brackets.
    pub host: String,
    pub port: u16,
    /// Begins with a slash.
    pub path: String,
    pub query: Option<String>,
}

impl Url {
    pub fn parse(text: &str) -> Result<Self> {
        let invalid =
            || Error::invalid("invalid URL: expected http[s]://HOST[:PORT][/PATH] without a user name or fragment");
        let uri: Uri = text.parse().map_err(|_| invalid())?;
        let (is_secure, default_port) = match uri.scheme_str() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => return Err(invalid()),
        };
        let authority = uri.authority().filter(|authority| !authority.host().is_empty()).ok_or_else(invalid)?;
        let port = match authority.as_str().strip_prefix(authority.host()).ok_or_else(invalid)? {
            "" => default_port,
            port => port.strip_prefix(':').and_then(|port| port.parse().ok()).ok_or_else(invalid)?,
        };
        if text.contains('#') || authority.as_str().contains('@') {
            return Err(invalid());
        }
        let (host, path) = (authority.host().to_ascii_lowercase(), uri.path().to_owned());
        Ok(Self { is_secure, host, port, path, query: uri.query().map(str::to_owned) })
    }

    /// The value of the `Host` header.
    pub fn authority(&self) -> String {
        if self.port == if self.is_secure { 443 } else { 80 } {
            self.host.clone()
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// The scheme and the authority. Paths and queries may hold secrets, so messages show only this.
    pub fn origin(&self) -> String {
        format!("{}://{}", if self.is_secure { "https" } else { "http" }, self.authority())
    }
}

/// The trusted certificates. A server's certificate must be one of them, or have a chain to one of them.
#[derive(Debug, Clone)]
pub struct Trust(Arc<ClientConfig>);

impl Trust {
    /// Only the certificates in `pem`, or else those of `SSL_CERT_FILE` or the operating system.
    pub fn new(pem: Option<&str>) -> Result<Self> {
        static SYSTEM: OnceLock<Result<Trust>> = OnceLock::new();
        let Some(pem) = pem else {
            let load = || {
                let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
                let path = named.or_else(|| SYSTEM_BUNDLES.iter().map(PathBuf::from).find(|path| path.exists()));
                let path =
                    path.ok_or_else(|| Error::invalid("no CA certificates were found; install ca-certificates"))?;
                Self::from_file(&path)
            };
            return SYSTEM.get_or_init(load).clone();
        };
        let verifier = Verifier::new(pem, provider())
            .ok_or_else(|| Error::invalid("invalid CA file: expected at least one certificate in PEM format"))?;
        let builder = config_builder()?.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        Ok(Self(Arc::new(builder.with_no_client_auth())))
    }

    fn from_file(path: &Path) -> Result<Self> {
        let bytes = std::fs::read(path).map_err(|error| Error::invalid(format!("read {}: {error}", path.display())))?;
        // `decode_text` alone would refuse the NUL byte with which some tools end a PEM file.
        let text = String::from_utf8(bytes).or_else(|error| types::decode_text(error.as_bytes()));
        text.and_then(|text| Self::new(Some(&text))).map_err(|error| error.context(path.display()))
    }

    /// The TLS settings, for a protocol other than HTTP.
    pub fn into_config(self) -> Arc<ClientConfig> {
        self.0
    }

    /// Trusts no server.
    pub(crate) fn none() -> Result<Self> {
        Ok(Self(Arc::new(config_builder()?.with_root_certificates(RootCertStore::empty()).with_no_client_auth())))
    }

    fn for_server(url: &Url, authorities: Option<&str>) -> Result<Self> {
        if url.is_secure { Self::new(authorities) } else { Self::none() }
    }
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange: decision 0122")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn config_builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>> {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::internal(format!("configure TLS: {error}")))
}

type Body = UnsyncBoxBody<Bytes, Error>;

/// A pool of connections to one server.
pub struct Client {
    pool: legacy::Client<HttpsConnector<Route>, Body>,
    route: Route,
    url: Url,
}

fn failed(url: &Url, error: impl std::fmt::Display) -> Error {
    Error::retry(format!("request to {}: {error}", url.origin()))
}

/// Fails with `Retry` when `future` takes longer than `limit`.
pub async fn in_time<T>(url: &Url, limit: Duration, future: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(limit, future).await.map_err(|_| failed(url, format!("no reply within {limit:?}")))?
}

impl Client {
    /// Connects directly. `authorities` is as for [`Trust::new`].
    pub fn new(url: &Url, authorities: Option<&str>) -> Result<Self> {
        Ok(Self::on_route(url, Trust::for_server(url, authorities)?, Route::direct()))
    }

    /// Follows the variables `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`, in upper or lower case.
    pub fn with_proxy(url: &Url, authorities: Option<&str>) -> Result<Self> {
        Ok(Self::on_route(url, Trust::for_server(url, authorities)?, Route::to(url, &Matcher::from_env())?))
    }

    pub(crate) fn on_route(url: &Url, trust: Trust, route: Route) -> Self {
        let pool = legacy::Client::builder(TokioExecutor::new()).build((route.clone(), trust.0).into());
        Self { pool, route, url: url.clone() }
    }

    /// Sends a request whose URI is a path and a query.
    pub fn send(&self, request: Builder, body: Bytes) -> BoxFuture<'_, Result<Response<Incoming>>> {
        self.send_to(&self.url, request, body)
    }

    /// Sends a request to `server`, which is this client's server under another name.
    pub(crate) fn send_to<'a>(
        &'a self,
        server: &'a Url,
        request: Builder,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Response<Incoming>>> {
        self.exchange(server, request, Full::new(body).map_err(|never| match never {}).boxed_unsync())
    }

    /// Sends a body as it is produced. An error of the body breaks the request off.
    pub fn send_stream(
        &self,
        request: Builder,
        body: BoxStream<'static, Result<Bytes>>,
    ) -> BoxFuture<'_, Result<Response<Incoming>>> {
        self.stream_to(&self.url, request, body)
    }

    /// Acts as [`Self::send_stream`], with a `server` as for [`Self::send_to`].
    pub(crate) fn stream_to<'a>(
        &'a self,
        server: &'a Url,
        request: Builder,
        body: BoxStream<'static, Result<Bytes>>,
    ) -> BoxFuture<'a, Result<Response<Incoming>>> {
        self.exchange(server, request, StreamBody::new(body.map_ok(Frame::data)).boxed_unsync())
    }

    fn exchange<'a>(
        &'a self,
        server: &'a Url,
        mut request: Builder,
        body: Body,
    ) -> BoxFuture<'a, Result<Response<Incoming>>> {
        Box::pin(async move {
            let target = request.uri_ref().and_then(Uri::path_and_query).map_or("/", |target| target.as_str());
            let uri = server.origin() + target;
            // A request in a tunnel goes to the server, which must not see the proxy's credentials.
            if let Some(authorization) = self.route.authorization().filter(|_| !self.url.is_secure) {
                request = request.header(PROXY_AUTHORIZATION, authorization);
            }
            let request = (request.uri(uri).header(HOST, server.authority()).body(body))
                .map_err(|error| Error::invalid(format!("invalid request to {}: {error}", server.origin())))?;
            self.pool.request(request).await.map_err(|error| {
                // The outer errors name only the stage that failed.
                let outer: &(dyn std::error::Error + 'static) = &error;
                let causes = std::iter::successors(Some(outer), |&error| error.source());
                let cause = describe_failure(causes.last().unwrap_or(outer));
                match self.route.proxy() {
                    Some(proxy) => failed(server, format_args!("through the proxy {proxy}: {cause}")),
                    None => failed(server, cause),
                }
            })
        })
    }

    /// Reads a body. Fails with `Invalid` if it exceeds `limit` bytes.
    pub fn collect(&self, body: Incoming, limit: usize) -> BoxFuture<'_, Result<Bytes>> {
        Box::pin(collect(&self.url, body.boxed(), limit))
    }
}

pub(crate) async fn collect(url: &Url, body: BoxBody<Bytes, hyper::Error>, limit: usize) -> Result<Bytes> {
    let too_large = || Error::invalid(format!("the reply of {} exceeds the limit of {limit} bytes", url.origin()));
    if body.size_hint().lower() > limit as u64 {
        return Err(too_large());
    }
    match Limited::new(body, limit).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(too_large()),
        Err(error) => Err(failed(url, error)),
    }
}
