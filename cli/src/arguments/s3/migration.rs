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
}
