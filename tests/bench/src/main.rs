//! The benchmarks whose results are published in `docs/`: `./dev bench COMMAND`.
//!
//! This is a plain harness instead of a benchmark library, because the baseline is another process. The two sides run
//! interleaved (A B A B) and CPU time is measured, so that a busy machine affects both equally.

mod ceph_cluster;
mod comparison;
mod crushtool;
mod device_reads;
mod device_writes;
mod figures;
mod file_work;
mod fio;
mod following;
mod ladder;
mod library;
mod map_changes;
mod monitors;
mod object_bench;
mod options;
mod own_cluster;
mod pauses;
mod placement;
mod plot;
mod processor_time;
mod program;
mod quality;
mod recovery;
mod s3;
mod sample_cluster;
mod saturation;
mod scaling;
mod services;
mod tenfold;

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;
use tokio::runtime::Runtime;

use options::Options;

const AFTER_HELP: &str = "\
`./dev bench` builds and measures a release with PGO. With --plain, it measures the programs that the tests use. With
--package, it measures the output of `./dev package`; this is the default for all, services, tenfold, file-work,
device-reads, map-changes and saturation. For pauses, recovery and monitors, the default is --plain.
Without a command it runs `ladder`, but `./dev bench --compare` runs `all` unless an option of `ladder` or --only is given.";

/// Run ika's benchmarks
#[derive(Debug, Parser)]
#[command(name = "ika-bench", args_override_self = true, flatten_help = true, after_help = AFTER_HELP)]
enum Command {
    /// Measure the same writes and reads at every layer of a new cluster of three OSDs (needs 21 GiB of disk)
    Ladder(ladder::Options),
    /// Measure the client library's cost for small writes and reads, a listing and a notification
    Client(Options),
    /// Run the S3 workloads of `services` on three OSDs
    ///
    /// With --compare, also measure the S3 service described by PEER_ENDPOINT_URL, PEER_ACCESS_KEY_ID,
    /// PEER_SECRET_ACCESS_KEY, PEER_NAME and PEER_PROCESSES.
    S3(Options),
    /// Run the block workloads of `services` on three OSDs, and with --compare on any release of Ceph
    Images(Options),
    /// Measure erasure coding, block images, files and S3 on seven OSDs, and S3 on one server (needs root and 14 GiB of disk)
    ///
    /// With --compare, also measure Ceph 20 or newer and MinIO (16 GiB more).
    Services(services::Options),
    /// Measure tar, git, ls, grep and rm on FUSE mounts and on the local file system (needs root)
    ///
    /// With --compare, also measure ceph-fuse.
    FileWork(file_work::Options),
    /// Measure the time to apply map increments, by the number of OSDs
    MapChanges(map_changes::Options),
    /// Measure S3, files and an image at one and at ten times the size, from cold caches (needs root and 40 GiB of disk)
    Tenfold(tenfold::Options),
    /// Measure where the main thread of one OSD saturates on a memory-backed device (needs 5 GiB in /dev/shm)
    Saturation(saturation::Options),
    /// Count the device reads per random read on an OSD with ten million objects (needs 10 GiB of an idle disk)
    DeviceReads(device_reads::Options),
    /// Run services and tenfold, and report them in one table
    All {
        #[command(flatten)]
        services: services::Options,
        #[command(flatten)]
        sizes: tenfold::Sizes,
    },
    /// Measure 4 KiB writes and reads against the queue depth, the number of OSDs or the number of objects
    Scaling(scaling::Options),
    /// Measure the longest gap between acknowledged writes when one of three OSDs fails
    Pauses(pauses::Options),
    /// Measure what recovery and backfill move, their speed, and the latency of clients meanwhile
    Recovery(recovery::Options),
    /// Measure monitor commands per second, the spread of a new map to 10,000 subscribers, or an idle cluster
    Monitors(monitors::Options),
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
        Command::Images(options) => services::subsets::images(&options).map(|rows| comparison::print(&rows)),
        Command::Services(options) => comparison::report(&services::measure(&options)?, &options.comparison),
        Command::FileWork(options) => file_work::run(&options),
        Command::MapChanges(options) => map_changes::run(&options),
        Command::Tenfold(options) => comparison::report(&tenfold::measure(&options)?, &options.comparison),
        Command::DeviceReads(options) => device_reads::run(&options),
        Command::Saturation(options) => saturation::run(&options),
        Command::All { services, sizes } => {
            let mut rows = services::measure(&services)?;
            let options = tenfold::Options { sizes, rounds: services.common.rounds, comparison: services.comparison };
            rows.extend(tenfold::measure(&options)?);
            comparison::report(&rows, &options.comparison)
        }
        Command::Pauses(options) => Runtime::new()?.block_on(pauses::run(options)),
        Command::Recovery(options) => Runtime::new()?.block_on(recovery::run(options)),
        Command::Monitors(options) => Runtime::new()?.block_on(monitors::run(options)),
        Command::S3(options) => services::subsets::s3(&options).map(|rows| comparison::print(&rows)),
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
