//! Sample cluster maps for tests and benchmarks.

mod builder;

pub use builder::{MapBuilder, address, replicated_pool};
