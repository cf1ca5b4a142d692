//! What the manager knows about block images, S3, jobs and managed hosts: their REST endpoints, the names behind their
//! objects, and sign-in with S3 keys and OpenID Connect.

mod alerts;
mod api;
mod backups;
mod deployment;
mod directory;
mod hosts;
mod images;
mod job_records;
mod oidc;
mod owners;
mod pending_snapshots;
mod pools;
mod s3_gateway;

pub use api::{Services, endpoints};
pub use hosts::{serve_disk_requests, serve_disk_requests_with};
pub use pending_snapshots::free_pending_snapshots;
