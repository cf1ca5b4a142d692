//! The storage layer of the S3 gateway (docs/internals/s3.md): buckets, object versions, data, users, keys and queues.
//!
//! A write stores its data under a unique tag and then updates the bucket index, in one transaction that also records
//! the replaced data as garbage. Data that no index references is either garbage or an orphan of a dead gateway.
//! The data of a small object is part of that transaction.
//!
//! Owns: the stored formats, and the rules of versions, conditions and object lock. Does not know: HTTP, XML, or who
//! may make a request.
//!
//! Large operations return a `BoxFuture`, because every crate that awaits an `async fn` compiles its body again.
//!
//! Invariants
//! 1. A listed object is complete and equal to what was uploaded.
//! 2. An acknowledged change is durable. Changes of one key are linearizable across all gateways.
//! 3. Memory does not grow with the size of an object, and a transfer that has begun never waits for memory.

#![allow(missing_docs, reason = "internal to the gateway, whose public API is `ika-s3`")]

pub mod accounts;
pub mod admission;
pub mod attributes;
pub mod blobs;
pub mod body;
pub mod buckets;
pub mod checksum;
pub mod cors;
mod directory;
mod diversion;
pub mod encryption;
mod error;
mod fills;
mod freed_space;
pub mod garbage;
#[cfg(test)]
mod golden;
mod hashing;
pub mod indexes;
pub mod inline;
mod key_locks;
pub mod legacy;
pub mod lifecycle;
pub mod lock;
pub mod memory;
pub mod objects;
mod observers;
pub mod options;
pub mod outbox;
mod partitioning;
pub mod pools;
pub mod queue;
mod references;
pub mod repair;
pub mod replication;
pub mod storage;
pub mod storage_classes;
mod table;
pub mod timers;
pub mod usage;
mod user_export;
pub mod users;
pub mod write_intents;

pub use error::{StoreError, StoreResult};
pub use storage::Storage;
