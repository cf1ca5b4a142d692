//! Tests with real processes: a cluster of its own for each test, its binary, and a load that knows what was
//! acknowledged.
//!
//! Owns: finding the binary, clusters in temporary folders that are stopped when the test ends, the load. Does not
//! know: what any single test does to the processes.

mod evidence;
mod freezing;
mod hosted_cluster;
mod hosts;
mod load;
mod memory;
mod pause;
mod releases;
mod samples;
mod test_cluster;
mod wait;

pub use evidence::temporary_folder;
pub use freezing::freeze;
pub use hosted_cluster::HostedCluster;
pub use hosts::{Hosts, OwnNetwork, again_in_own_network, test_in_own_network};
pub use load::{Load, LoadReport};
pub use memory::anonymous_bytes;
pub use pause::PauseMeter;
pub use releases::released_program;
pub use test_cluster::{Processes, TestCluster, built_program, program};
pub use wait::{PATIENCE, eventually, eventually_within, wait_until};
