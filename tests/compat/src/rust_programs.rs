//! The programs of the manual's page for Rust, as doctests. They only compile, because each needs a cluster's file.
#![doc = include_str!("../../../docs/using/rust.md")]
