//! An ordered key-value map that spans many omap objects (docs/internals/index.md).
//!
//! Owns: routing, and the client's side of splits, leaf removal and destruction. The stored formats and every atomic
//! step belong to the `index` object class. The protocol does its I/O through [`Transport`] and has no clock or
//! randomness, so the simulation runs the same code as a cluster's clients.
//!
//! Invariants
//! 1. Exactly one leaf accepts writes for a key at any time.
//! 2. Reads never write, whatever state a crashed client has left.
//! 3. Cached routes affect only the number of operations, never a result.
//! 4. At most one task of a handle changes the structure of a leaf. That too affects no result.

mod cluster;
mod extended;
mod guesses;
mod handle;
mod objects;
mod read_groups;
mod routes;
mod single_flight;
mod structure;

pub use client::classes::index::{
    ATTACHMENT_BYTES_MAX, BATCH_BYTES_MAX, BATCH_ITEMS_MAX, Batch, Condition, Counters, Expectation, Filter, Grouping,
    KEY_BYTES_MAX, LeafId, Settings, Update, VALUE_BYTES_MAX, common_prefix,
};
pub use extended::{Attached, ExtendedIndex, FullLeaf, Updated};
pub use guesses::Guessed;
pub use handle::{Index, Outcome, Page};
pub use objects::{NAME_BYTES_MAX, Request, Transport};
