//! The state machine that mirrors images and file volumes by snapshots (decision 0440).
//!
//! A mirror has two [`Replica`]s, and all its state is in their keys and snapshot names. A [`Machine`] runs one
//! [`Operation`]: its shell observes the replicas, performs the returned [`Action`]s in order, and observes again.
//!
//! Owns: roles, generations, the hand-over, divergence, and the stored keys. Does not know: how data is copied.
//!
//! Invariants
//! 1. Mirror snapshots with the same name have the same content.
//! 2. A sync changes only a replica that is not writable and has the source's mirror id.
//! 3. A secondary equals its newest mirror snapshot, unless it has the key [`key::PROGRESS`] or [`key::CHANGED`].
//! 4. Writes that the other replica never received are discarded only on the operator's request. So are writes that
//!    the other replica has lost by a return to an earlier state.
//! 5. A secondary keeps its newest mirror snapshot until a newer one is complete, also during a resync.
//! 6. Of the replicas that have a demotion's snapshot, at most one can be promoted without force.
//!
//! A crash leaves an operation unfinished. Repeating the operation finishes it.

mod failed_syncs;
mod history;
pub mod key;
mod machine;
mod replica;
mod sent;
#[cfg(test)]
mod simulation;

pub use failed_syncs::FailedSyncs;
pub use history::{SNAPSHOT_PREFIX, snapshot_time_ms};
pub use machine::{Action, Machine, Operation, Step};
pub use replica::{Checkpoint, Replica, Role};
