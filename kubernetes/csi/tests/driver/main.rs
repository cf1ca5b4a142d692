//! The drivers as an orchestrator sees them: over gRPC, on an in-process cluster, with restricted keys.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod container;
mod controller;
mod file_volumes;
mod harness;
mod node;
