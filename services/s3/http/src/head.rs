//! The method, target, query and headers of a request.

use std::{borrow::Cow, collections::BTreeMap, net::IpAddr};

use hyper::{
    HeaderMap, Method,
    header::{HOST, HeaderName, HeaderValue},
    http::request::Parts,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str};
use s3s::{
    S3ErrorCode, S3Result,
    path::{ParseS3PathError, S3Path, check_bucket_name, parse_virtual_hosted_style},
};

use crate::{
    errors::{invalid_argument, refuse},
    parameters::{EVENTS, refuse_listening},
};

/// Everything but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
const RESERVED_IN_PATH: &AsciiSet = &RESERVED.remove(b'/');

/// Percent-encodes a query parameter's name or value.
pub fn encode_component(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, RESERVED).to_string()
}

/// Percent-encodes a path, keeping its slashes.
pub fn encode_path(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, RESERVED_IN_PATH).to_string()
}

/// Splits `a=1&b=2` into decoded pairs. `None` when a name or value is not UTF-8.
pub fn parse_pairs(text: &str) -> Option<Vec<(String, String)>> {
    let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8().ok().map(Cow::into_owned);
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        Some((decode(name)?, decode(value)?))
    };
    text.split('&').filter(|pair| !pair.is_empty()).map(pair).collect()
}

/// A header value as text. Bytes that are not UTF-8 are read as ISO 8859-1, which is what HTTP libraries send.
pub fn header_text(value: &HeaderValue) -> Cow<'_, str> {
    match std::str::from_utf8(value.as_bytes()) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => Cow::Owned(value.as_bytes().iter().copied().map(char::from).collect()),
    }
}

/// What the `Host` header says about addressing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Addressing {
    /// An IP address or a configured domain: the path names the bucket.
    Path,
    /// A subdomain of a configured domain: the host names this bucket.
    VirtualHost(String),
    /// A host name that is not configured. It is treated as path-style.
    UnknownHost(String),
}

impl Addressing {
    fn of(host: &str, domains: &[String]) -> Self {
        let name = host_name(host);
        if name.is_empty() || name.parse::<IpAddr>().is_ok() || domains.contains(&name) {
            return Self::Path;
        }
        let prefixes = domains.iter().filter_map(|domain| name.strip_suffix(domain.as_str())?.strip_suffix('.'));
        // The longest matching domain wins.
        match prefixes.min_by_key(|prefix| prefix.len()) {
            Some(bucket) if check_bucket_name(bucket) => Self::VirtualHost(bucket.to_owned()),
            _ => Self::UnknownHost(name),
        }
    }
}

/// The host of `HOST[:PORT]` in lower case, without brackets or a trailing dot.
pub fn host_name(authority: &str) -> String {
    let name = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    };
    name.unwrap_or_default().trim_end_matches('.').to_ascii_lowercase()
}

/// A request without its body.
#[derive(Debug)]
pub struct Head {
    pub method: Method,
    /// As the client sent it.
    pub raw_path: String,
    /// Percent-decoded.
    pub path: String,
    pub addressing: Addressing,
    /// From radosgw's path `/TENANT:BUCKET`. It must be the tenant of the bucket's owner.
    pub tenant: Option<String>,
    pub query: BTreeMap<String, String>,
    /// The values of `tagKeys` after the first. No other parameter may be repeated.
    pub more_tag_keys: Vec<String>,
    pub headers: HeaderMap,
}

impl Head {
    /// `domains` are the lower-case host names of the gateway.
    pub fn parse(parts: Parts, domains: &[String]) -> S3Result<Self> {
        let not_utf8 = || refuse(S3ErrorCode::InvalidURI, "The URI is not percent-encoded UTF-8.");
        let raw_path = parts.uri.path().to_owned();
        let path = percent_decode_str(&raw_path).decode_utf8().map_err(|_| not_utf8())?.into_owned();
        let (mut query, mut more_tag_keys) = (BTreeMap::new(), Vec::new());
        for (name, value) in parse_pairs(parts.uri.query().unwrap_or_default()).ok_or_else(not_utf8)? {
            if name == "tagKeys" && query.contains_key(&name) {
                more_tag_keys.push(value);
                continue;
            }
            if query.contains_key(&name) {
                if name == EVENTS {
                    return Err(refuse_listening());
                }
                return Err(invalid_argument(format!("The query parameter `{name}` appears more than once.")));
            }
            query.insert(name, value);
        }
        if parts.headers.get_all(HOST).iter().count() > 1 {
            return Err(invalid_argument("The Host header appears more than once."));
        }
        let host = parts.headers.get(HOST).map(header_text).unwrap_or_default();
        let addressing = Addressing::of(&host, domains);
        let first = path.split('/').nth(1).filter(|_| !matches!(addressing, Addressing::VirtualHost(_)));
        let tenant = first.and_then(|bucket| bucket.split_once(':')).map(|(tenant, _)| tenant.to_owned());
        Ok(Self {
            method: parts.method,
            raw_path,
            path,
            addressing,
            tenant,
            query,
            more_tag_keys,
            headers: parts.headers,
        })
    }

    /// The head of a request that the gateway makes itself.
    pub fn internal(method: Method) -> Self {
        let (raw_path, path, query, headers) = Default::default();
        Self {
            method,
            raw_path,
            path,
            addressing: Addressing::Path,
            tenant: None,
            query,
            more_tag_keys: Vec::new(),
            headers,
        }
    }

    /// The bucket that the host name selects.
    pub fn host_bucket(&self) -> Option<&str> {
        match &self.addressing {
            Addressing::VirtualHost(bucket) => Some(bucket),
            Addressing::Path | Addressing::UnknownHost(_) => None,
        }
    }

    /// The bucket and key that the request addresses.
    pub fn target(&self) -> S3Result<S3Path> {
        let path = match &self.tenant {
            Some(tenant) => Cow::Owned(self.path.replacen(&format!("{tenant}:"), "", 1)),
            None => Cow::Borrowed(&self.path),
        };
        parse_virtual_hosted_style(self.host_bucket(), &path).map_err(|error| match error {
            ParseS3PathError::InvalidPath => refuse(S3ErrorCode::InvalidURI, "The path must begin with a slash."),
            ParseS3PathError::InvalidBucketName => refuse(
                S3ErrorCode::InvalidBucketName,
                "A bucket name has 3 to 63 lower-case letters, digits, dots and hyphens, and is not an IP address.",
            ),
            ParseS3PathError::KeyTooLong => refuse(S3ErrorCode::KeyTooLongError, "A key has at most 1024 bytes."),
        })
    }

    /// A header's value, with repeated headers joined by commas. An empty header counts as absent.
    pub fn header(&self, name: &str) -> Option<String> {
        let values: Vec<Cow<'_, str>> = self.headers.get_all(name).iter().map(header_text).collect();
        Some(values.join(",")).filter(|text| !text.is_empty())
    }

    /// A query parameter's value.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }

    /// Sets a header from a query parameter or a form field. A header that is already present must be equal.
    pub fn add_header(&mut self, name: &str, value: &str) -> S3Result<()> {
        let invalid = || invalid_argument(format!("The name or value of `{name}` is not valid in an HTTP header."));
        let header = HeaderName::from_bytes(name.as_bytes()).map_err(|_| invalid())?;
        if self.header(header.as_str()).is_some_and(|present| present != value) {
            return Err(invalid_argument(format!("`{name}` is given twice with different values.")));
        }
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?;
        self.headers.try_insert(header, value).map_err(|_| invalid())?;
        Ok(())
    }

    /// Turns `x-amz-*` query parameters into headers. SDKs move headers into the query when they presign a URL.
    pub fn move_query_to_headers(&mut self) -> S3Result<()> {
        for (name, value) in std::mem::take(&mut self.query) {
            let header = name.to_ascii_lowercase();
            match (header.as_str(), value.as_str()) {
                // The JavaScript SDK presigns uploads with the checksum of an empty body, as it has no body yet.
                ("x-amz-checksum-crc32", "AAAAAA==") => {}
                // The default, which must not conflict with a hash that the uploader sends in the header.
                ("x-amz-content-sha256", "UNSIGNED-PAYLOAD") => {}
                _ if header.starts_with("x-amz-") => self.add_header(&header, &value)?,
                _ => drop(self.query.insert(name, value)),
            }
        }
        Ok(())
    }

    /// A request to the domain `s3.test`.
    #[doc(hidden)]
    pub fn for_test(method: &str, uri: &str, headers: &[(&str, &str)]) -> Self {
        let request = hyper::Request::builder().method(method).uri(uri);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, value.as_bytes()));
        let domains = ["s3.test".to_owned(), "s3.amazonaws.com".to_owned()];
        Self::parse(request.body(()).expect("a test request is valid").into_parts().0, &domains)
            .expect("a test request is valid")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_selects_a_bucket_only_below_a_configured_domain() {
        let domains = ["localhost", "example.com", "eu.example.com"].map(str::to_owned);
        let bucket = |name: &str| Addressing::VirtualHost(name.to_owned());
        for (host, expected) in [
            ("127.0.0.1:7480", Addressing::Path),
            ("[::1]:7480", Addressing::Path),
            ("EU.example.com.:443", Addressing::Path),
            ("photos.localhost:7480", bucket("photos")),
            ("a.b.eu.example.com", bucket("a.b")),
            ("s3.localhost", Addressing::UnknownHost("s3.localhost".to_owned())),
            ("notexample.com", Addressing::UnknownHost("notexample.com".to_owned())),
        ] {
            assert_eq!(Addressing::of(host, &domains), expected, "{host}");
        }
        let head = Head::for_test("GET", "/a/%C3%BC+b", &[("host", "photos.s3.test")]);
        assert_eq!(head.target().unwrap(), S3Path::object("photos", "a/ü+b"));
    }

    #[test]
    fn query_parameters_become_headers_unless_they_conflict() {
        let mut head = Head::for_test("PUT", "/bucket/k?X-Amz-Meta-Album=%C3%BC+1&partNumber=1", &[]);
        head.move_query_to_headers().unwrap();
        assert_eq!(head.header("x-amz-meta-album").as_deref(), Some("ü 1"));
        assert_eq!(head.query.keys().collect::<Vec<_>>(), ["partNumber"]);
        assert!(Head::for_test("PUT", "/b?x-amz-acl=a", &[("x-amz-acl", "b")]).move_query_to_headers().is_err());
        assert!(Head::for_test("PUT", "/b?x-amz-meta-a=1%0D%0A2", &[]).move_query_to_headers().is_err());
    }

    #[test]
    fn header_bytes_that_are_not_utf8_are_latin1() {
        assert_eq!(header_text(&HeaderValue::from_bytes(b"caf\xe9").unwrap()), "café");
        assert_eq!(header_text(&HeaderValue::from_bytes("café".as_bytes()).unwrap()), "café");
    }
}
