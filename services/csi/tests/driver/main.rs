//! The drivers as an orchestrator sees them: over gRPC, on an in-process cluster, with a restricted key.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod controller;
mod harness;
mod node;
