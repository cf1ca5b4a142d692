//! The S3 protocol over HTTP: request heads, signatures, body framing, XML documents, errors and outgoing requests.
//!
//! Owns: the syntax and the limits of everything that a client sends. Does not know: the cluster, users or buckets.

#![allow(missing_docs, reason = "internal to the gateway, whose public API is `ika-s3`")]

pub mod credential_chain;
pub mod errors;
pub mod head;
pub mod keep_alive;
pub mod multipart;
pub mod outbound;
pub mod parameters;
pub mod payload;
mod proxy;
pub mod s3_client;
#[cfg(test)]
mod scripted_server;
pub mod signature;
pub mod socket;
pub mod tags;
pub mod times;
pub mod xml;
