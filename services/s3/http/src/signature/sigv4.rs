//! AWS Signature Version 4: in the `Authorization` header, in presigned URLs, in forms and in body chunks.

use ring::{digest, hmac};
use s3s::{S3Error, S3ErrorCode, S3Result};

use super::{
    LIFETIME_SECONDS_MAX, SKEW_SECONDS_MAX, check_signed_headers, check_skew, expired, missing_date, signature_mismatch,
};
use crate::{
    errors::{access_denied, not_implemented, refuse},
    head::{Head, encode_component, encode_path, header_text},
    times::{format_amz_date, parse_amz_date, parse_http_date},
};

pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";
pub const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
const QUERY_PARAMETERS: [&str; 6] =
    ["X-Amz-Algorithm", "X-Amz-Credential", "X-Amz-Date", "X-Amz-Expires", "X-Amz-SignedHeaders", "X-Amz-Signature"];

/// `ACCESS_KEY/DATE/REGION/SERVICE/aws4_request`. Any region is accepted.
#[derive(Debug)]
pub struct Credential {
    pub access_key: String,
    /// Everything after the access key.
    scope: String,
}

impl Credential {
    /// `timestamp` is the request's `YYYYMMDDTHHMMSSZ`. `code` is the error code for a malformed credential.
    pub fn parse(text: &str, timestamp: &str, code: S3ErrorCode) -> S3Result<Self> {
        match text.split('/').collect::<Vec<_>>()[..] {
            [access_key, date, _, "s3" | "iam" | "sts" | "sns", "aws4_request"] if timestamp.get(..8) == Some(date) => {
                Ok(Self { access_key: access_key.to_owned(), scope: text[access_key.len() + 1..].to_owned() })
            }
            _ => Err(refuse(
                code,
                format!(
                    "Invalid credential `{text}`: expected KEY/DATE/REGION/s3/aws4_request with the request's date."
                ),
            )),
        }
    }

    /// Refuses a signature that was made for another of the gateway's APIs.
    pub fn check_service(&self, service: &str) -> S3Result<()> {
        if self.scope.split('/').nth(2) == Some(service) {
            return Ok(());
        }
        Err(refuse(
            S3ErrorCode::SignatureDoesNotMatch,
            format!("The credential must be scoped to the service {service}."),
        ))
    }

    /// Verifies the signature of a form's base64 policy.
    pub fn verify_policy(&self, secret: &str, policy: &str, signature: &str) -> S3Result<()> {
        if matches(&signing_key(secret, &self.scope), policy, signature) { Ok(()) } else { Err(signature_mismatch()) }
    }
}

/// Compares in constant time.
fn matches(key: &hmac::Key, text: &str, signature: &str) -> bool {
    hex::decode(signature).is_ok_and(|signature| hmac::verify(key, text.as_bytes(), &signature).is_ok())
}

pub fn sha256_hex(bytes: &[u8]) -> String {
    hex::encode(digest::digest(&digest::SHA256, bytes))
}

/// A signature that has been parsed and is within its lifetime, but has not been verified.
#[derive(Debug)]
pub struct Signed {
    pub credential: Credential,
    /// In seconds since 1970.
    pub signed_at: i64,
    timestamp: String,
    /// Sorted.
    headers: Vec<String>,
    signature: String,
    /// The payload hashes that the client may have signed.
    payloads: Vec<String>,
}

impl Signed {
    pub fn from_header(head: &Head, authorization: &str, now: i64) -> S3Result<Self> {
        const CODE: S3ErrorCode = S3ErrorCode::AuthorizationHeaderMalformed;
        let (algorithm, fields) = authorization.split_once(' ').unwrap_or((authorization, ""));
        check_algorithm(algorithm)?;
        let field = |name: &str| {
            let value = fields.split(',').find_map(|field| field.trim().strip_prefix(name)?.strip_prefix('='));
            value.ok_or_else(|| refuse(CODE, format!("The Authorization header has no {name}.")))
        };
        let signed_at = match head.header("x-amz-date") {
            Some(date) => parse_amz_date(&date),
            None => head.header("date").and_then(|date| parse_http_date(&date).or_else(|| parse_amz_date(&date))),
        };
        let signed_at = signed_at.ok_or_else(missing_date)?;
        check_skew(signed_at, now)?;
        let timestamp = format_amz_date(signed_at).ok_or_else(missing_date)?;
        let no_hash = || refuse(S3ErrorCode::InvalidRequest, "The x-amz-content-sha256 header is required.");
        Ok(Self {
            credential: Credential::parse(field("Credential")?, &timestamp, CODE)?,
            signed_at,
            timestamp,
            headers: header_names(field("SignedHeaders")?),
            signature: field("Signature")?.to_owned(),
            payloads: vec![head.header("x-amz-content-sha256").ok_or_else(no_hash)?],
        })
    }

    pub fn from_query(head: &Head, now: i64) -> S3Result<Self> {
        const CODE: S3ErrorCode = S3ErrorCode::AuthorizationQueryParametersError;
        let parameter =
            |name: &str| head.parameter(name).ok_or_else(|| refuse(CODE, format!("The presigned URL has no {name}.")));
        check_algorithm(parameter("X-Amz-Algorithm")?)?;
        let timestamp = parameter("X-Amz-Date")?;
        let signed_at = parse_amz_date(timestamp)
            .ok_or_else(|| refuse(CODE, format!("Invalid X-Amz-Date `{timestamp}`: expected YYYYMMDDTHHMMSSZ.")))?;
        let expires = parameter("X-Amz-Expires")?;
        let lifetime = expires.parse().ok().filter(|seconds| (0..=LIFETIME_SECONDS_MAX).contains(seconds));
        let lifetime: i64 = lifetime.ok_or_else(|| {
            refuse(CODE, format!("Invalid X-Amz-Expires `{expires}`: expected at most 604800 seconds (7 days)."))
        })?;
        if signed_at > now + SKEW_SECONDS_MAX {
            return Err(access_denied("Request is not valid yet"));
        }
        if lifetime == 0 || now > signed_at + lifetime {
            return Err(expired());
        }
        let stated = head.parameter("X-Amz-Content-Sha256").map(str::to_owned);
        let stated = stated.or_else(|| head.header("x-amz-content-sha256"));
        Ok(Self {
            credential: Credential::parse(parameter("X-Amz-Credential")?, timestamp, CODE)?,
            signed_at,
            timestamp: timestamp.to_owned(),
            headers: header_names(parameter("X-Amz-SignedHeaders")?),
            signature: parameter("X-Amz-Signature")?.to_owned(),
            payloads: std::iter::once("UNSIGNED-PAYLOAD".to_owned()).chain(stated).collect(),
        })
    }

    /// Verifies the signature, then removes its parameters from the query and moves `x-amz-*` parameters to headers.
    pub fn verify(self, head: &mut Head, secret: &str) -> S3Result<ChunkVerifier> {
        let is_signed = |name: &str| self.headers.iter().any(|signed| signed == name);
        if !is_signed("host") {
            return Err(access_denied("The signature must cover the Host header."));
        }
        check_signed_headers(head, is_signed)?;
        let key = signing_key(secret, &self.credential.scope);
        let context = format!("{}\n{}", self.timestamp, self.credential.scope);
        let is_match = |request: Vec<u8>| {
            matches(&key, &format!("{ALGORITHM}\n{context}\n{}", sha256_hex(&request)), &self.signature)
        };
        if !self.canonical_requests(head).any(is_match) {
            return Err(signature_mismatch());
        }
        head.query.retain(|name, _| !QUERY_PARAMETERS.contains(&name.as_str()));
        head.move_query_to_headers()?;
        Ok(ChunkVerifier { key, context, previous: self.signature })
    }

    /// Clients differ in how they sign unusual path characters and non-ASCII headers. Each variant is a complete
    /// description of the same request, and the first is the standard one.
    fn canonical_requests<'a>(&'a self, head: &'a Head) -> impl Iterator<Item = Vec<u8>> + 'a {
        let parameters = head.query.iter().filter(|(name, _)| *name != "X-Amz-Signature");
        let mut query: Vec<_> =
            parameters.map(|(name, value)| (encode_component(name), encode_component(value))).collect();
        query.extend(head.more_tag_keys.iter().map(|key| ("tagKeys".to_owned(), encode_component(key))));
        query.sort();
        let query = query.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&");
        let paths = [encode_path(&head.path), head.raw_path.clone()];
        let variants = self.payloads.iter().flat_map(|payload| {
            [(0, Folding::Bytes), (1, Folding::Bytes), (0, Folding::Text), (1, Folding::Text)].map(|how| (payload, how))
        });
        variants.map(move |(payload, (path, folding))| {
            let mut request = format!("{}\n{}\n{query}\n", head.method, paths[path]).into_bytes();
            for name in &self.headers {
                request.extend([name.as_bytes(), b":", &canonical_value(head, name, folding), b"\n"].concat());
            }
            request.extend(format!("\n{}\n{payload}", self.headers.join(";")).bytes());
            request
        })
    }
}

/// The `Authorization` header for an S3 request. `line` is the method, the encoded path and the canonical query, on three
/// lines. `headers` are sorted by their lower-case names. A request with a body has its hash in `x-amz-content-sha256`.
pub fn sign(access: &str, secret: &str, region: &str, timestamp: &str, line: &str, headers: &[(&str, &str)]) -> String {
    let scope = format!("{timestamp:.8}/{region}/s3/aws4_request");
    let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
    let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
    let hash = headers.iter().find(|(name, _)| *name == "x-amz-content-sha256").map_or(EMPTY_SHA256, |(_, hash)| hash);
    let signature = signature(secret, &scope, timestamp, &format!("{line}\n{lines}\n{names}\n{hash}"));
    format!("{ALGORITHM} Credential={access}/{scope}, SignedHeaders={names}, Signature={signature}")
}

/// The signature of a canonical request. `scope` is `DATE/REGION/SERVICE/aws4_request`.
pub fn signature(secret: &str, scope: &str, timestamp: &str, request: &str) -> String {
    let text = format!("{ALGORITHM}\n{timestamp}\n{scope}\n{}", sha256_hex(request.as_bytes()));
    hex::encode(hmac::sign(&signing_key(secret, scope), text.as_bytes()))
}

fn signing_key(secret: &str, scope: &str) -> hmac::Key {
    let first = hmac::Key::new(hmac::HMAC_SHA256, format!("AWS4{secret}").as_bytes());
    let derive = |key, part: &str| hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, part.as_bytes()).as_ref());
    scope.split('/').fold(first, derive)
}

fn check_algorithm(algorithm: &str) -> Result<(), S3Error> {
    if algorithm == ALGORITHM {
        return Ok(());
    }
    Err(not_implemented(format!("The signature algorithm `{algorithm}` is not supported; use {ALGORITHM}.")))
}

fn header_names(list: &str) -> Vec<String> {
    let mut names: Vec<String> = list.split(';').map(str::to_ascii_lowercase).collect();
    names.sort();
    names.dedup();
    names
}

/// How a client collapses the white space of a header value before signing it.
#[derive(Clone, Copy)]
enum Folding {
    /// The bytes on the wire, with ASCII white space.
    Bytes,
    /// The value as UTF-8 text, with Unicode white space.
    Text,
}

fn canonical_value(head: &Head, name: &str, folding: Folding) -> Vec<u8> {
    let fold = |value: &hyper::header::HeaderValue| match folding {
        Folding::Bytes => {
            let words = value.as_bytes().split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
            words.collect::<Vec<_>>().join(&b' ')
        }
        Folding::Text => header_text(value).split_whitespace().collect::<Vec<_>>().join(" ").into_bytes(),
    };
    let values: Vec<Vec<u8>> = head.headers.get_all(name).iter().map(fold).collect();
    if values.is_empty() && name == "expect" {
        // Reverse proxies handle this header themselves and remove it.
        return b"100-continue".to_vec();
    }
    values.join(&b',')
}

/// Verifies the chain of signatures in an `aws-chunked` body.
pub struct ChunkVerifier {
    key: hmac::Key,
    /// The timestamp and the scope, on two lines.
    context: String,
    previous: String,
}

impl ChunkVerifier {
    pub fn verify_chunk(&mut self, hash: digest::Digest, signature: &str) -> S3Result<()> {
        self.verify("PAYLOAD", &format!("{EMPTY_SHA256}\n{}", hex::encode(hash)), signature)
    }

    /// `trailers` has one `name:value\n` line for each trailer.
    pub fn verify_trailers(&mut self, trailers: &str, signature: &str) -> S3Result<()> {
        self.verify("TRAILER", &sha256_hex(trailers.as_bytes()), signature)
    }

    fn verify(&mut self, kind: &str, hashes: &str, signature: &str) -> S3Result<()> {
        let text = format!("{ALGORITHM}-{kind}\n{}\n{}\n{hashes}", self.context, self.previous);
        if !matches(&self.key, &text, signature) {
            return Err(signature_mismatch());
        }
        signature.clone_into(&mut self.previous);
        Ok(())
    }
}
