//! The benchmarks whose results are published in `docs/`: `./dev bench COMMAND`.
//!
//! This is a plain harness instead of a benchmark library, because the baseline is another process. The two sides run
//! interleaved (A B A B) and CPU time is measured, so that a busy machine affects both equally.

mod ceph_cluster;
mod crushtool;
mod device_writes;
mod figures;
mod fio;
mod following;
mod images;
mod ladder;
mod library;
mod object_bench;
mod options;
mod own_cluster;
mod placement;
mod plot;
mod processor_time;
mod program;
mod quality;
mod s3;
mod sample_cluster;
mod scaling;
mod services;
mod spread;

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;

use options::Options;

const AFTER_HELP: &str = "\
`./dev bench` builds and measures a release. With --plain, it measures the programs that the tests use.";

/// Run ika's benchmarks
#[derive(Debug, Parser)]
#[command(name = "ika-bench", args_override_self = true, flatten_help = true, after_help = AFTER_HELP)]
enum Command {
    /// Measure the same writes and reads at every layer of a new cluster of three OSDs (needs 21 GiB of disk)
    Ladder(ladder::Options),
    /// Measure the client library's cost for small writes and reads, a listing and a notification
    Client(Options),
    /// Measure PUT, GET and LIST at the S3 gateway of a new cluster
    ///
    /// With --compare, also measure the S3 service described by PEER_ENDPOINT_URL, PEER_ACCESS_KEY_ID,
    /// PEER_SECRET_ACCESS_KEY, PEER_NAME and PEER_PROCESSES.
    S3(Options),
    /// Measure a block image with fio's rbd engine, on our librbd and with --compare on Ceph's
    Images(Options),
    /// Measure erasure coding, block images, files and S3 on a new cluster of seven OSDs (needs root and 14 GiB of disk)
    ///
    /// With --compare, also measure Ceph 20 or newer and MinIO (16 GiB more).
    Services(services::Options),
    /// Measure 4 KiB writes and reads against the queue depth, the number of OSDs or the number of objects
    Scaling(scaling::Options),
    /// Compare CRUSH mapping speed with Ceph's crushtool, and measure the cost of adding or removing an OSD
    Placement,
    /// Measure how evenly CRUSH distributes data, and how much data a change moves
    Quality {
        /// Write an SVG plot to this file
        plot: Option<String>,
    },
}

fn main() -> ExitCode {
    match run(Command::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ika-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<()> {
    match command {
        Command::Placement => {
            placement::run()?;
            println!();
            following::run()
        }
        Command::Quality { plot } => quality::run(plot.as_deref()),
        Command::Ladder(options) => ladder::run(&options.resolved()),
        Command::Client(options) => library::run(&options),
        Command::Images(options) => images::run(&options),
        Command::Services(options) => services::run(&options),
        Command::S3(options) => s3::run(options),
        Command::Scaling(options) => scaling::run(&options.validated()?),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent_and_the_last_value_of_an_option_wins() {
        Command::command().debug_assert();
        let command = Command::try_parse_from(["ika-bench", "s3", "--rounds", "2", "--rounds", "3"]).unwrap();
        assert!(matches!(command, Command::S3(Options { rounds: 3, .. })), "{command:?}");
    }
}
