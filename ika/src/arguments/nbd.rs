//! Arguments of `ika nbd run`.

use std::{net::IpAddr, path::PathBuf};

use clap::{Args, Subcommand};
use types::EntityName;

use super::daemon::Logging;

/// Commands of the NBD server.
#[derive(Debug, Subcommand)]
pub enum NbdVerb {
    /// Serve block images over NBD as POOL/IMAGE[@SNAPSHOT] until SIGTERM or SIGINT
    Run(RunNbd),
}

/// `ika nbd run`
#[derive(Debug, Args)]
pub struct RunNbd {
    /// The cluster configuration file [default: $IKA_CONFIG, or ika.toml in ika-data, /etc/ika or /var/lib/ika]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Use this entity's key, whose capabilities limit the exports [default: the file's `name`]
    #[arg(long, short, value_name = "ENTITY")]
    pub name: Option<EntityName>,
    /// Read the key from this file [default: NAME.keyring beside the configuration file]
    #[arg(long, short, value_name = "FILE")]
    pub keyring: Option<PathBuf>,
    /// The server's id, for `ika daemon nbd.ID` [default: the process id]
    #[arg(long, value_name = "ID")]
    pub id: Option<String>,
    /// Address to listen on; beyond loopback it needs --tls-client-ca or --allow-unauthenticated
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub listen: IpAddr,
    /// Port to listen on; 0 picks a free one
    #[arg(long, value_name = "PORT", default_value_t = nbd::PORT_DEFAULT)]
    pub port: u16,
    /// Listen on this Unix socket instead, accessible to its owner only
    #[arg(long, value_name = "PATH", conflicts_with_all = ["listen", "port"])]
    pub socket: Option<PathBuf>,
    /// Export every image read-only
    #[arg(long)]
    pub read_only: bool,
    /// Require TLS, with this PEM certificate chain
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// The certificate's PEM private key
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// Admit only clients with a certificate signed by an authority in this PEM file
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_client_ca: Option<PathBuf>,
    /// Let every host that reaches the address read and write the images
    #[arg(long)]
    pub allow_unauthenticated: bool,
    #[command(flatten)]
    pub logging: Logging,
}
