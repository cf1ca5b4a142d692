//! `ika s3 quota`, `ratelimit`, `destination` and `import`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use crate::{Declare, Effect::Reads};

/// The user or bucket that a limit applies to.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct S3Holder {
    /// A user, with all of its buckets, IAM users and roles
    #[arg(long, value_name = "NAME", alias = "uid")]
    pub user: Option<String>,
    /// A bucket
    #[arg(long, value_name = "NAME")]
    pub bucket: Option<String>,
}

/// A number, or `none` for no limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct S3Limit(pub Option<u64>);

fn parse_bytes(text: &str) -> Result<S3Limit, String> {
    if text == "none" { Ok(S3Limit(None)) } else { crate::arguments::parse_size(text).map(Some).map(S3Limit) }
}

fn parse_count(text: &str) -> Result<S3Limit, String> {
    let count = (text != "none").then(|| text.parse()).transpose();
    count.map(S3Limit).map_err(|_| "expected a whole number or none".to_owned())
}

/// `ika s3 quota`
#[derive(Debug, Subcommand)]
pub(crate) enum S3QuotaCommand {
    /// Set the given limits and keep the others
    Set {
        #[command(flatten)]
        holder: S3Holder,
        /// Bytes of all object versions and uploaded parts, such as 100G, or none
        #[arg(long, value_name = "SIZE", value_parser = parse_bytes, required_unless_present = "max_objects")]
        max_size: Option<S3Limit>,
        /// Number of object versions, or none
        #[arg(long, value_name = "COUNT", value_parser = parse_count)]
        max_objects: Option<S3Limit>,
    },
    /// Show the quota and the usage
    #[command(effect = Reads)]
    Get(S3Holder),
}

/// The limits of `ika s3 ratelimit set`.
#[derive(Debug, Args)]
#[group(required = true)]
pub(crate) struct S3Rates {
    /// GET and HEAD requests per minute, or none
    #[arg(long, value_name = "COUNT", value_parser = parse_count)]
    pub max_read_ops: Option<S3Limit>,
    /// Other requests per minute, or none
    #[arg(long, value_name = "COUNT", value_parser = parse_count)]
    pub max_write_ops: Option<S3Limit>,
    /// Bytes read per minute, or none
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub max_read_bytes: Option<S3Limit>,
    /// Bytes written per minute, or none
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub max_write_bytes: Option<S3Limit>,
}

/// `ika s3 ratelimit`
#[derive(Debug, Subcommand)]
pub(crate) enum S3RateLimitCommand {
    /// Set the given limits and keep the others; each gateway applies them on its own
    Set {
        #[command(flatten)]
        holder: S3Holder,
        #[command(flatten)]
        rates: S3Rates,
    },
    /// Show the rate limits
    #[command(effect = Reads)]
    Get(S3Holder),
}

/// What a destination is used for.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum S3Purpose {
    /// Receives event notifications
    Webhook,
    /// Publishes the keys for AssumeRoleWithWebIdentity
    IdentityProvider,
}

/// `ika s3 destination`
#[derive(Debug, Subcommand)]
pub(crate) enum S3DestinationCommand {
    /// Allow requests to a URL and to the paths below it
    Allow {
        /// What the URL is used for
        purpose: S3Purpose,
        /// The URL, such as `https://hooks.example.com/s3`
        url: String,
        /// Trust only the certificate authorities in this PEM file [default: those of the gateway's host]
        #[arg(long, value_name = "FILE")]
        ca_file: Option<PathBuf>,
    },
    /// List the allowed destinations
    #[command(effect = Reads)]
    Ls,
    /// Remove an allowed destination; gateways stop using it within 5 seconds
    Rm {
        /// What the URL is used for
        purpose: S3Purpose,
        /// The URL
        url: String,
    },
}

/// `ika s3 import`
#[derive(Debug, Args)]
pub(crate) struct S3Import {
    /// URL of the other server, such as `https://s3.example.com`
    pub endpoint: String,
    /// The bucket on the other server
    pub bucket: String,
    /// The user who owns the copy
    #[arg(long, value_name = "NAME")]
    pub user: String,
    /// The bucket to copy into, which is created if needed [default: the source's name]
    #[arg(long, value_name = "BUCKET")]
    pub to: Option<String>,
    /// Copy only the keys that begin with this text
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub prefix: String,
    /// Access key for the other server [default: anonymous requests]
    #[arg(long, value_name = "KEY", requires = "secret_key_file")]
    pub access_key: Option<String>,
    /// Read the secret key from this file, or from standard input if it is -; a second line is a session token
    #[arg(long, value_name = "FILE", requires = "access_key")]
    pub secret_key_file: Option<PathBuf>,
    /// Region of the source bucket
    #[arg(long, value_name = "NAME", default_value = s3::REGION_DEFAULT)]
    pub region: String,
    /// Trust only the certificate authorities in this PEM file [default: those of this host]
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Number of objects to copy at once, 1 to 256
    #[arg(long, value_name = "COUNT", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub concurrency: u16,
    /// Replace objects that differ from the source instead of reporting them
    #[arg(long)]
    pub overwrite: bool,
}
