//! The S3 gateway: serves the Amazon S3 protocol from pools of the cluster.
//!
//! ```text
//! s3           server → pipeline → the protocol library → service; IAM, websites, administration
//! s3_workers   garbage collection, orphan scan, lifecycle, event delivery, replication
//! s3_http      signatures, body framing, XML; knows no cluster
//! s3_store     buckets, versions, data, users, queues; knows no HTTP
//! s3_policy    policies, ACLs, IAM accounts; pure
//! ```
//! Imports point down this list. Large operations return a `BoxFuture`, so that callers do not compile them again.
//!
//! Invariants
//! 1. Every S3 header and query parameter of a request is either implemented or refused.
//! 2. Secrets are shown only by the commands that exist to show them.
//! 3. No operation runs, and no result is returned, unless `s3_policy` has allowed it. Only [`archive`], which no
//!    request from the network reaches, is exempt.

mod access;
mod access_log;
mod admin;
mod administration;
#[doc(hidden)]
pub mod archive;
mod attributes;
mod auth;
mod body;
mod checksum;
mod cors;
mod defaults;
mod encryption;
mod errors;
mod form;
mod freezes;
mod gateway;
mod iam;
mod import;
mod inline_limit;
mod key_refresh;
mod key_usage;
mod lifecycle;
mod limits;
mod lock;
mod metrics;
mod migration;
mod minio_paths;
mod notifications;
mod pipeline;
mod quotas;
mod raw_request;
pub mod replication;
mod request;
mod request_health;
mod root_secret;
mod server;
mod service;
mod signed_request;
#[cfg(test)]
mod tests;
mod trace;
mod user_client;
mod waiting;
mod website;

pub use access::administration::Holder;
pub use administration::keys::{KeyOwner, ListedKey};
pub use administration::layout::StoredVersion;
pub use administration::usage::{UsageFigures, UsageReport};
pub use administration::{Administration, BucketUsage, Collection, SharedOptions};
pub use defaults::check_cors_origin;
pub use gateway::{REGION_DEFAULT, Settings};
#[doc(hidden)]
pub use iam::verify_id_token;
pub use import::{ImportOptions, ImportSource, Imported};
pub use migration::{
    MigrationFinding, MigrationKind, MigrationObserver, MigrationOptions, MigrationReport, MigrationThrottle,
};
#[doc(hidden)]
pub use raw_request::{RawRequest, RawVersion};
pub use s3_policy::{KeyScope, Quota, RateLimit};
pub use s3_store::buckets::Bucket;
pub use s3_store::encryption::{EncryptionKey, vault::VaultKey};
pub use s3_store::garbage::Collected;
pub use s3_store::repair::{Repair as MetadataRepair, UndecidedData, UnreferencedData, UnreferencedScan};
pub use s3_store::users::{GivenKey, Profile, User, UserKey, Users};
pub use s3_workers::{BucketCheck, DamagedVersion, Relocated, Repairs, Swept};
pub use s3_workers::{Destination, Destinations, Purpose};
#[doc(hidden)]
pub use server::serve_metrics;
pub use server::{Certificate, HttpOptions, Relayed, Server, listen};
pub use trace::{Trace, TraceEvent, TraceFilter, TracedRequest};
pub use user_client::{ListedObject, Listing, UserClient, check_bucket_name, is_public_status};
