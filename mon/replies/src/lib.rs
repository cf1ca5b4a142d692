//! The JSON replies to monitor commands. The monitors write these types, and the other programs read them.
//!
//! Readers ignore unknown keys, and must understand the monitors of every release: a new key needs an `Option` or
//! `#[serde(default)]`. Some keys that ika does not read have a default too.

#![expect(missing_docs, reason = "the fields are JSON keys, most of them Ceph's")]

pub mod auth;
pub mod cluster;
pub mod commands;
pub mod config;
mod decimal;
pub mod fs;
pub mod health;
pub mod mon;
pub mod osd;
pub mod pg;
pub mod pool;
pub mod status;

pub use decimal::Decimal;
