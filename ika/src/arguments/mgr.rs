//! Arguments of `ika mgr run`.

use std::{net::IpAddr, path::PathBuf};

use clap::{Args, Subcommand};

use super::{daemon::Daemon, unless_empty};

/// Manager commands that run on the manager's host.
#[derive(Debug, Subcommand)]
pub enum MgrVerb {
    /// Run a manager until it receives SIGTERM or SIGINT
    Run(RunMgr),
}

/// `ika mgr run`
#[derive(Debug, Args)]
pub struct RunMgr {
    /// Common daemon options
    #[command(flatten)]
    pub daemon: Daemon,
    /// Serve the dashboard and /metrics on this port of the same address
    #[arg(long, value_name = "PORT")]
    pub dashboard_port: Option<u16>,
    /// Serve the dashboard on this address instead, such as 0.0.0.0
    #[arg(long, value_name = "IP", env = unless_empty("IKA_DASHBOARD_LISTEN"), requires = "dashboard_port")]
    pub dashboard_listen: Option<IpAddr>,
    /// Public URL of the dashboard, if it differs from the listening address
    #[arg(long, value_name = "URL", requires = "dashboard_port")]
    pub dashboard_url: Option<String>,
    /// Trust a reverse proxy's X-Forwarded-For and X-Forwarded-Proto headers
    #[arg(long, requires = "dashboard_port")]
    pub behind_proxy: bool,
    /// Turn the dashboard and the REST API off, and serve only /metrics on their port
    #[arg(long, requires = "dashboard_port")]
    pub metrics_only: bool,
    /// Serve the dashboard over HTTPS with this PEM certificate chain; it is reloaded when the file changes
    #[arg(long, value_name = "FILE", requires = "dashboard_port")]
    pub tls_cert: Option<PathBuf>,
    /// The PEM private key of --tls-cert [default: the certificate file]
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
}
