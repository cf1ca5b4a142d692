//! An S3 service as a client with a key sees it: where it is, and addresses that it accepts.
//!
//! Signature Version 4 in the query, as AWS's "Authenticating Requests: Using Query Parameters" has it, with the body
//! unsigned: what is measured is the service, and both of a comparison verify the same signature.

use std::{
    env,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context, Result};
use hmac::{Hmac, KeyInit, Mac};
use serde_json::Value;
use sha2::{Digest, Sha256};
use telemetry::clock::wall_clock_now;

use crate::{options::peer_processes, own_cluster::OwnCluster, processor_time};

/// Seconds for which addresses are valid: longer than any measurement.
const VALID_SECONDS: u32 = 86_400;

/// A service and a key for it.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    /// What tables call it.
    pub name: String,
    /// `HOST:PORT`.
    pub host: String,
    /// Its processes on this machine, whose processor time is its cost.
    pub processes: Vec<u32>,
    region: String,
    access: String,
    secret: String,
}

impl Service {
    /// A service at an endpoint like `http://127.0.0.1:7480`.
    pub fn new(name: &str, endpoint: &str, region: &str, access: &str, secret: &str) -> Result<Self> {
        let host = endpoint.strip_prefix("http://").context("invalid endpoint: expected http://HOST:PORT")?;
        Ok(Self {
            name: name.to_owned(),
            processes: Vec::new(),
            host: host.trim_end_matches('/').to_owned(),
            region: region.to_owned(),
            access: access.to_owned(),
            secret: secret.to_owned(),
        })
    }

    /// The gateway of a cluster; its cost is that of all daemons.
    pub fn of(cluster: &OwnCluster) -> Result<Self> {
        let exports = cluster.ika_json(&["s3", "env"])?;
        let word = |name: &str| {
            exports.get(name).and_then(Value::as_str).with_context(|| format!("`ika s3 env` did not print {name}"))
        };
        let mut service = Self::new(
            "ika",
            word("AWS_ENDPOINT_URL")?,
            word("AWS_DEFAULT_REGION")?,
            word("AWS_ACCESS_KEY_ID")?,
            word("AWS_SECRET_ACCESS_KEY")?,
        )?;
        service.processes = cluster.processes("")?;
        Ok(service)
    }

    /// The service that the variables `PEER_…` name.
    pub fn peer() -> Result<Self> {
        let variable = |name: &str| {
            env::var(name).with_context(|| format!("{name} is not set; see docs/reference/performance.md"))
        };
        let mut peer = Self::new(
            &env::var("PEER_NAME").unwrap_or_else(|_| "peer".to_owned()),
            &variable("PEER_ENDPOINT_URL")?,
            "us-east-1",
            &variable("PEER_ACCESS_KEY_ID")?,
            &variable("PEER_SECRET_ACCESS_KEY")?,
        )?;
        peer.processes = peer_processes()?;
        Ok(peer)
    }

    /// Processor time of all its processes so far.
    pub fn processor_time(&self) -> Result<Duration> {
        processor_time::of_processes(&self.processes)
    }

    /// A signed path and query for `/BUCKET/KEY` (or the bucket, when the key is empty).
    pub fn presign(&self, method: &str, bucket: &str, key: &str, query: &[(&str, &str)]) -> String {
        let (date, time) = date_and_time();
        let scope = format!("{date}/{}/s3/aws4_request", self.region);
        let path = if key.is_empty() { format!("/{bucket}") } else { format!("/{bucket}/{key}") };
        let mut pairs: Vec<(String, String)> = vec![
            ("X-Amz-Algorithm".into(), "AWS4-HMAC-SHA256".into()),
            ("X-Amz-Credential".into(), encode(&format!("{}/{scope}", self.access))),
            ("X-Amz-Date".into(), format!("{date}T{time}Z")),
            ("X-Amz-Expires".into(), VALID_SECONDS.to_string()),
            ("X-Amz-SignedHeaders".into(), "host".into()),
        ];
        pairs.extend(query.iter().map(|(name, value)| ((*name).to_owned(), encode(value))));
        pairs.sort();
        let query = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&");
        let canonical = format!("{method}\n{path}\n{query}\nhost:{}\n\nhost\nUNSIGNED-PAYLOAD", self.host);
        let digest = hex::encode(Sha256::digest(canonical));
        let text = format!("AWS4-HMAC-SHA256\n{date}T{time}Z\n{scope}\n{digest}");
        let mut key = format!("AWS4{}", self.secret).into_bytes();
        for word in [date.as_str(), &self.region, "s3", "aws4_request", &text] {
            key = keyed(&key, word.as_bytes());
        }
        format!("{path}?{query}&X-Amz-Signature={}", hex::encode(key))
    }
}

fn keyed(key: &[u8], text: &[u8]) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
    mac.update(text);
    mac.finalize().into_bytes().to_vec()
}

fn encode(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte);
    text.bytes().map(|byte| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect()
}

/// `20260102` and `030405`, in UTC.
fn date_and_time() -> (String, String) {
    let now = wall_clock_now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let time = time::OffsetDateTime::UNIX_EPOCH + now;
    let date = format!("{:04}{:02}{:02}", time.year(), u8::from(time.month()), time.day());
    (date, format!("{:02}{:02}{:02}", time.hour(), time.minute(), time.second()))
}
