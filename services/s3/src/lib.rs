//! The S3 gateway: serves the Amazon S3 protocol from pools of the cluster.
//!
//! ```text
//! server ── pipeline ── the protocol library ── service ── gateway ┬ buckets, users, ledger   .s3.meta
//!           (auth, form, payload, cors)         (parameters)       ├ store, indexes, shards   .s3.index
//!                                                                  └ blobs                    .s3.data
//! ```
//! A PUT writes its data under a unique tag and then updates the bucket index, in one transaction that also records the
//! replaced data as garbage. A GET reads the index and then the data. Data that the index does not reference is either
//! garbage, which is collected, or an orphan of a dead gateway, which is found through the gateway's ledger.
//!
//! Owns: the rules of S3, the layout of object data, users and their keys. Does not know: how the cluster stores
//! objects.
//!
//! Invariants
//! 1. A listed object is complete and equal to what was uploaded.
//! 2. An acknowledged change is durable. Changes of one key are linearizable across all gateways.
//! 3. Memory does not grow with the size of an object, and no request waits for memory that another request holds.
//! 4. Every S3 header and query parameter of a request is either implemented or refused.
//! 5. Secrets are shown only by the commands that exist to show them.
//! 6. No operation runs, and no result is returned, unless `s3_policy` has allowed it.

mod access;
mod access_log;
mod admin;
mod administration;
mod attributes;
mod auth;
mod blobs;
mod body;
mod buckets;
mod checksum;
mod cors;
mod destinations;
mod encryption;
mod errors;
mod form;
mod garbage;
mod gateway;
#[cfg(test)]
mod golden;
mod head;
mod iam;
mod import;
mod indexes;
mod key_locks;
mod ledger;
mod lifecycle;
mod limits;
mod lock;
mod memory;
mod metrics;
#[cfg(test)]
mod mutations;
mod notifications;
mod options;
mod outbound;
mod outbox;
mod parameters;
mod payload;
mod pipeline;
mod pools;
mod queue;
mod request;
mod server;
mod service;
mod shards;
mod storage_classes;
mod store;
mod sweep;
mod tags;
mod times;
mod user_client;
mod users;
mod website;
mod xml;

pub use access::administration::Holder;
pub use administration::{Administration, BucketUsage, Collection, SharedOptions};
pub use buckets::Bucket;
pub use destinations::{Destination, Destinations, Purpose};
pub use encryption::EncryptionKey;
pub use garbage::Collected;
pub use gateway::{REGION_DEFAULT, Settings};
pub use import::{ImportOptions, ImportSource, Imported};
pub use s3_policy::{Quota, RateLimit};
pub use server::{Certificate, HttpOptions, Server, listen};
pub use sweep::Swept;
pub use user_client::{ListedObject, Listing, UserClient};
pub use users::{GivenKey, Profile, User, UserKey, Users};
