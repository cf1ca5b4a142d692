//! Jobs: long or repeated work that outlives a terminal and a host (decision 0421).
//!
//! A [`Job`] is a record in the cluster. A [`Worker`] leases a job that is due and runs it with the [`Kind`] that the
//! record names. To add a kind of job, implement that trait and pass it to the worker.
//!
//! Owns: the records, their leases and deadlines, rate limits and retention. Does not know: what a job does.
//!
//! Invariants
//! 1. A lease is replaced, and a leased job removed, only after its holder is fenced.
//! 2. Only the holder of the lease changes the checkpoint and the result.
//! 3. All times in a record are confirmed cluster time.
//! 4. A job uses a remote only with arguments that the monitors have as well.
//!
//! A crash leaves a lease that expires. The next worker runs the job again, from its checkpoint.

mod approval;
mod job;
mod meter;
mod retention;
mod store;
#[cfg(test)]
mod tests;
mod worker;

pub use job::{Definition, Event, Job, Lease, Outcome, Progress, State};
pub use meter::Meter;
pub use retention::Retention;
pub use store::{Jobs, check_name, interval_ms};
pub use worker::{Kind, Run, Worker, WorkerSettings};
