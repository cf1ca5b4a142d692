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

mod access;
mod admin;
mod administration;
mod attributes;
mod auth;
mod blobs;
mod body;
mod buckets;
mod checksum;
mod cors;
mod encryption;
mod errors;
mod form;
mod garbage;
mod gateway;
#[cfg(test)]
mod golden;
mod head;
mod indexes;
mod key_locks;
mod ledger;
mod lifecycle;
mod lock;
mod memory;
mod metrics;
#[cfg(test)]
mod mutations;
mod options;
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
mod users;

pub use administration::{Administration, BucketUsage, Collection, SharedOptions};
pub use buckets::Bucket;
pub use encryption::EncryptionKey;
pub use garbage::Collected;
pub use gateway::{REGION_DEFAULT, Settings};
pub use server::{Certificate, HttpOptions, Server, listen};
pub use sweep::Swept;
pub use users::{GivenKey, Profile, User, UserKey, Users};
