//! What every operation on objects does, as one list that any cluster can be held to: successes, each error, both sides of
//! each limit, and that nothing is left of an operation whose last step fails.
//!
//! Most are rows of a table ([`Case`]): an object, some steps, their results, what the object is afterwards. From each row that
//! succeeds two more follow: the same steps with a guard behind them that does not hold must leave the object as it was; and
//! from each row that fails, that the step may fail without the others. What needs several objects, sessions or placement
//! groups is a function in `alone.rs`.
//!
//! Owns: the list, and the proof that no step is forgotten ([`uncovered`]). Does not know: which kind of cluster it runs on.

mod alone;
mod case;
mod run;
mod steps;
mod table;

pub use alone::{Alone, alone};
pub use case::Case;
pub use run::{run, run_erasure_coded, uncovered};
pub use steps::{STEPS, step_name};
pub use table::table;
