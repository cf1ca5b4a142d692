//! `ika s3 migrate`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum S3ServerKind {
    /// MinIO, with the key of its root user
    Minio,
    /// Ceph's gateway, with a key that has the capabilities `metadata=read;buckets=read`
    Radosgw,
    /// Any other S3 server: the buckets of one key
    S3,
}

#[derive(Debug, Args)]
pub(crate) struct S3Migrate {
    /// The kind of the other server
    #[arg(ignore_case = true)]
    pub kind: S3ServerKind,
    /// URL of the other server, such as `https://s3.example.com`; use the same one in every pass
    pub endpoint: String,
    /// Access key for the other server
    #[arg(long, value_name = "KEY")]
    pub access_key: String,
    /// Read the secret key from this file, or from standard input if it is -
    #[arg(long, value_name = "FILE")]
    pub secret_key_file: PathBuf,
    /// The user that gets the key and the buckets; not for radosgw [default: named after the access key]
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Migrate only this bucket; may be repeated
    #[arg(long = "bucket", value_name = "NAME")]
    pub buckets: Vec<String>,
    /// Change nothing, and list what cannot be carried over
    #[arg(long, conflicts_with = "cut_over")]
    pub dry_run: bool,
    /// Read the versions that are already here from both sides, and compare them
    #[arg(long)]
    pub verify: bool,
    /// Make the last pass, start the lifecycle rules, and stop following the other server; stop its clients first
    #[arg(long)]
    pub cut_over: bool,
    /// Cut over although some things were not carried over
    #[arg(long, requires = "cut_over")]
    pub accept_omissions: bool,
    /// Region of the other server
    #[arg(long, value_name = "NAME", default_value = s3::REGION_DEFAULT)]
    pub region: String,
    /// Trust only the certificate authorities in this PEM file [default: those of this host]
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Number of keys to copy at once, 1 to 256
    #[arg(long, value_name = "COUNT", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub concurrency: u16,
    /// Read at most this many bytes per second from the other server, such as 50M
    #[arg(long, value_name = "SIZE", value_parser = crate::parse_rate)]
    pub limit: Option<u64>,
    /// Leave the passes to a worker, as a job with this name that repeats them until the cut-over
    #[arg(long, value_name = "JOB", conflicts_with_all = ["dry_run", "cut_over"])]
    pub background: Option<String>,
    /// Start a pass of the job this often: 1s to 366d
    #[arg(long, value_name = "DURATION", default_value = "1h", requires = "background", value_parser = parse_interval)]
    pub every: u64,
    /// Change the job if it exists
    #[arg(long, requires = "background")]
    pub replace: bool,
}

/// In milliseconds.
fn parse_interval(text: &str) -> Result<u64, String> {
    jobs::interval_ms(types::parse_duration(text).map_err(|error| error.message)?).map_err(|error| error.message)
}
