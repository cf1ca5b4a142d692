//! What a manager process is told.

use std::{net::IpAddr, sync::Arc};

use client::Config;
use telemetry::admin::AdminDesk;

use crate::{BucketSource, Certificate, Owners, api::Endpoint, sign_in::Directory};

/// Who it is and how it reaches the cluster.
#[derive(Debug, Clone)]
pub struct ManagerSettings {
    /// How to connect.
    pub config: Config,
    /// Its name: the part behind the dot in `mgr.x`.
    pub name: String,
    /// The address to listen on; the port for reports is the kernel's choice.
    pub listen: IpAddr,
    /// The dashboard and `/metrics`; without it there are none.
    pub dashboard: Option<DashboardSettings>,
    /// Where it declares what it answers its operator.
    pub admin: AdminDesk,
}

/// How the dashboard is served.
#[derive(Debug, Clone)]
pub struct DashboardSettings {
    /// The port, on the manager's address; 0 is the kernel's choice.
    pub port: u16,
    /// Where browsers find it, when that is not the address that it listens on.
    pub url: Option<String>,
    /// Who knows the S3 buckets.
    pub buckets: Option<Arc<dyn BucketSource>>,
}

/// Optional parts of a manager.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Extensions {
    /// The address of the dashboard, if it differs from the manager's.
    pub dashboard_listen: Option<IpAddr>,
    /// Whether the dashboard's port serves only `/metrics`.
    pub metrics_only: bool,
    /// With a certificate, the dashboard's port speaks HTTPS.
    pub certificate: Option<Certificate>,
    /// Whether `X-Forwarded-For` and `X-Forwarded-Proto` name a request's client and its transport.
    pub behind_proxy: bool,
    /// Further endpoints of the REST API.
    pub endpoints: Vec<Endpoint>,
    /// Names the images and buckets in `top`.
    pub owners: Option<Arc<dyn Owners>>,
    /// Lets S3 users and the users of an identity provider sign in.
    pub directory: Option<Arc<dyn Directory>>,
}
