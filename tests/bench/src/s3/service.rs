//! An S3 service as a client with a key sees it: where it is, and addresses that it accepts.
//!
//! Signature Version 4 in the query, as AWS's "Authenticating Requests: Using Query Parameters" has it, with the body
//! unsigned: what is measured is the service, and both of a comparison verify the same signature.

use std::{env, time::Duration};

use anyhow::{Context, Result};
use s3_http::{
    head::encode_component,
    signature::sigv4,
    times::{format_amz_date, seconds},
};
use serde_json::Value;
use telemetry::clock::wall_clock_milliseconds;

use crate::{options::peer_processes, own_cluster::OwnCluster, processor_time};

/// Seconds for which addresses are valid: longer than any measurement.
const VALID_SECONDS: &str = "86400";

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
            env::var(name).with_context(|| format!("{name} is not set; `./dev bench --help` lists the variables"))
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
        let timestamp = format_amz_date(seconds(wall_clock_milliseconds())).unwrap_or_default();
        let scope = format!("{timestamp:.8}/{}/s3/aws4_request", self.region);
        let path = if key.is_empty() { format!("/{bucket}") } else { format!("/{bucket}/{key}") };
        let credential = format!("{}/{scope}", self.access);
        let mut pairs = vec![
            ("X-Amz-Algorithm", sigv4::ALGORITHM),
            ("X-Amz-Credential", &credential),
            ("X-Amz-Date", &timestamp),
            ("X-Amz-Expires", VALID_SECONDS),
            ("X-Amz-SignedHeaders", "host"),
        ];
        pairs.extend(query);
        pairs.sort_unstable();
        let pairs: Vec<_> = pairs.iter().map(|(name, value)| format!("{name}={}", encode_component(value))).collect();
        let query = pairs.join("&");
        let request = format!("{method}\n{path}\n{query}\nhost:{}\n\nhost\nUNSIGNED-PAYLOAD", self.host);
        format!("{path}?{query}&X-Amz-Signature={}", sigv4::signature(&self.secret, &scope, &timestamp, &request))
    }
}
