//! The benchmarks whose results are published in `docs/`: `./dev bench`.
//!
//! `commands` names the suites, `workloads` is the table of what each suite measures, `setups` starts the systems, and
//! `suite` runs every workload on every system. The other modules generate load or read counters.
//!
//! This is a plain harness instead of a benchmark library, because the baseline is another process. The systems take
//! turns in every round, so that a busy machine affects all of them equally.

mod ceph_cluster;
mod commands;
mod contract;
mod control_plane;
mod crowd;
mod crushtool;
mod device;
mod disk;
mod figures;
mod files;
mod fio;
mod following;
mod harness;
mod idle;
mod link;
mod load;
mod map_changes;
mod monitors;
mod objects;
mod old_server;
mod options;
mod own_cluster;
mod pauses;
mod placement;
mod plot;
mod processor_time;
mod program;
mod quality;
mod recovery;
mod report;
mod s3;
mod sample_cluster;
mod scaling;
mod setups;
mod suite;
mod system;
mod three_hosts;
mod traffic;
mod tree;
mod workloads;

use std::process::ExitCode;

fn main() -> ExitCode {
    match options::Options::read(std::env::args_os()).and_then(|options| commands::run(&options)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => match error.downcast::<clap::Error>() {
            Ok(usage) => usage.exit(),
            Err(error) => {
                eprintln!("ika-bench: {error:#}");
                ExitCode::FAILURE
            }
        },
    }
}
