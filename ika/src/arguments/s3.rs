//! Arguments of `ika s3 run`.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};

use super::{daemon::Logging, parse_size, unless_empty};

/// Gateway commands that run on the gateway's host.
#[derive(Debug, Subcommand)]
pub enum S3Verb {
    /// Run an S3 gateway until it receives SIGTERM or SIGINT
    Run(RunS3),
}

/// `ika s3 run`
#[derive(Debug, Args)]
pub struct RunS3 {
    /// The cluster configuration file
    #[arg(long, value_name = "FILE", env = unless_empty("IKA_CONFIG"))]
    pub config: PathBuf,
    /// The gateway's id, unique among running gateways; a newer gateway with the same id takes over
    #[arg(long, value_name = "ID")]
    pub id: String,
    #[command(flatten)]
    pub logging: Logging,
    /// Address to listen on
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub listen: IpAddr,
    /// Port to listen on
    #[arg(long, value_name = "PORT", default_value_t = 7480)]
    pub port: u16,
    /// Public URL of the gateway, if it differs from the listening address
    #[arg(long, value_name = "URL")]
    pub endpoint: Option<String>,
    /// Region name reported to clients
    #[arg(long, value_name = "NAME", default_value = s3::REGION_DEFAULT)]
    pub region: String,
    /// Serve /metrics on this port of the same address
    #[arg(long, value_name = "PORT")]
    pub metrics_port: Option<u16>,
    /// Serve HTTPS with this PEM certificate chain; the file is reloaded when it changes
    #[arg(long, value_name = "FILE")]
    pub tls_cert: Option<PathBuf>,
    /// PEM private key of the certificate [default: the certificate's file]
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// Host name of the gateway, under which BUCKET.NAME addresses a bucket; may be repeated
    #[arg(long, value_name = "NAME", value_parser = parse_domain)]
    pub domain: Vec<String>,
    /// Host name under which BUCKET.NAME serves a bucket as a static website; may be repeated
    #[arg(long, value_name = "NAME", value_parser = parse_domain)]
    pub website_domain: Vec<String>,
    /// Trust a reverse proxy's X-Forwarded-Host, X-Forwarded-For and X-Forwarded-Proto headers
    #[arg(long)]
    pub behind_proxy: bool,
    /// Disconnect a client that neither sends nor receives for this long
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_idle_timeout)]
    pub idle_timeout: Duration,
    /// Maximum number of open connections; further clients wait
    #[arg(long, value_name = "COUNT", default_value_t = 2048, value_parser = clap::value_parser!(u16).range(1..))]
    pub max_connections: u16,
    /// Memory for objects that are downloaded repeatedly; 0 for none [default: 512M, or an eighth of the memory]
    #[arg(long, value_name = "SIZE", env = unless_empty("IKA_S3_CACHE_SIZE"), value_parser = parse_size)]
    pub cache_size: Option<u64>,
    /// Memory for uploads and downloads; further transfers wait [default: 1536M, or less on a small host]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    pub memory: Option<u64>,
}

fn parse_domain(text: &str) -> Result<String, String> {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    if text.len() <= 253 && text.split('.').all(is_label) {
        return Ok(text.to_owned());
    }
    Err("expected a host name without a scheme or port, such as s3.example.com".to_owned())
}

fn parse_memory(text: &str) -> Result<u64, String> {
    let (bytes, least) = (parse_size(text)?, s3::HttpOptions::MEMORY_BYTES_MIN as u64);
    if bytes >= least { Ok(bytes) } else { Err(format!("expected at least {}M", least >> 20)) }
}

fn parse_idle_timeout(text: &str) -> Result<Duration, String> {
    let timeout = types::parse_duration(text).map_err(|error| error.to_string())?;
    if (Duration::from_secs(1)..=Duration::from_secs(86_400)).contains(&timeout) {
        return Ok(timeout);
    }
    Err("expected a duration between 1s and 1d".to_owned())
}
