//! Arguments of `ika s3 run`.

use std::{net::IpAddr, path::PathBuf};

use clap::{Args, Subcommand};

use super::daemon::LogFormat;

/// `ika s3 run`
#[derive(Debug, Args)]
pub struct S3 {
    /// The subcommand
    #[command(subcommand)]
    pub verb: S3Verb,
}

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
    #[arg(long, value_name = "FILE", env = "IKA_CONFIG")]
    pub config: PathBuf,
    /// The gateway's id, unique among running gateways; a newer gateway with the same id takes over
    #[arg(long, value_name = "ID")]
    pub id: String,
    /// Append log lines to this file; SIGHUP reopens it [default: standard error]
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// Format of log lines
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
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
}
