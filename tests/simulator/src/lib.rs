//! A whole cluster in one thread: the machines of monitors, OSDs and clients over a simulated network, simulated
//! disks and virtual time, from one seed.
//!
//! Owns: the world (what happens when), the simple model of consensus that stands in for the library's, the faults,
//! the clients' workload, and the judgement: histories, replicas, invariants, convergence. Does not know: anything
//! that the shells do; those are tested with real processes.
//!
//! What a run judges
//! 1. Every answer to every client is explained by one order of the operations on its object: registers, attributes
//!    set together, logs, compare-and-swap, listings, watches, and objects of one client whose every answer is known
//!    beforehand, now and at each snapshot.
//! 2. No request takes effect twice.
//! 3. When faults have stopped, all placement groups become active and clean within a bound of virtual time, and
//!    everything that was acknowledged can be read.
//! 4. All replicas are identical, and parity shards match their data; an auditor reads the stores directly.
//! 5. The machines' own invariants hold after every event, and each promise holds at the moment it is given
//!    (`promises.rs`).
//! 6. All monitors have the same state, and each of the operator's commands took effect once.
//! 7. No device overflows, and replicas take the same space. The map settles during a partition. A wrong clock changes
//!    no expiry. No write of a fenced client follows one of its successor.
//! 8. An OSD whose device hangs goes down in time, and neither that nor a wrong MTU makes an OSD flap (`gray.rs`).
//!
//! How to add: an operation, `workload.rs`; a fault, `faults.rs`; a kind of world, `profile.rs`; a bug to plant,
//! `foundation/types/src/simulation.rs`. A new action of a machine is carried out in `osds/actions.rs`.
//! A test of one particular sequence of events uses [`Script`].

mod ageing;
mod audit;
mod campaign;
mod clients;
mod device;
pub mod directed;
mod faults;
mod fencing;
mod figures;
mod full_links;
mod gray;
mod limits;
mod monitors;
mod operator;
mod osds;
mod profile;
mod promises;
mod recorder;
mod relays;
mod run;
mod scenario;
mod script;
mod situations;
mod stale_reads;
mod unchecked;
mod workload;
mod world;

pub use campaign::{Campaign, Progress};
pub use gray::DeviceFault;
pub use limits::Crossing;
pub use profile::{Clocks, DirectReads, Fault, Links, PROFILES, Profile};
pub use recorder::{Coverage, Recorder};
pub use relays::RelayCounts;
pub use run::{Failure, Report, describe_at, run, run_script, run_silently, run_until};
pub use scenario::{ERASURE_SEEDS_FROM, Place, Scenario, Snapshots};
pub use script::{Script, Sent};
pub use world::Node;
