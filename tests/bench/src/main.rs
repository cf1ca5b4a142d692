//! Measurements whose figures stand in `docs/`, beside an outside tool where there is one: `./dev bench WORD`.
//!
//! Owns: the words. A plain harness instead of a benchmark library, because the yardstick is another process: both sides run in
//! turn, A B A B, and what counts is processor time, so that a busy machine slows both or neither.

mod ceph_cluster;
mod crushtool;
mod device_writes;
mod figures;
mod following;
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
mod spread;

use std::process::ExitCode;

use anyhow::{Result, bail};

use options::Options;

const USAGE: &str = "\
usage: ika-bench WORD
  ladder [OPTIONS]   the same writes and reads at every layer of a fresh cluster of three OSDs; needs 21 GiB of disk
              --compare        brings up Debian's Ceph on the same disk, with 18 GiB more, and loads both in turns
              --contract       compares, and fails when a ratio of tests/bench/contract.toml is missed
              --rungs A,B      only these of device, store, one-copy, floor, three-copies, s3
              --local-sockets  as within one host, instead of TCP
              --json FILE      writes the figures of every round there
  client [OPTIONS]   what the library costs a program for small writes and reads, a listing and a notification, at fresh clusters
  s3 [OPTIONS]   PUT, GET and LIST at the gateway of a fresh cluster; with --compare in turns with the S3 service that
              PEER_ENDPOINT_URL, PEER_ACCESS_KEY_ID, PEER_SECRET_ACCESS_KEY, PEER_NAME and PEER_PROCESSES describe
  scaling depth|osds|growth [OPTIONS]   4 KiB writes and reads with 1 to 128 in flight, on 1 to 8 OSDs, or in pools that hold
              more and more objects, at a fresh cluster. --json prints that instead of a table, --plot FILE draws. For growth:
              --objects N,N,… says how many, --data DIR keeps the cluster there, so that the next run fills on; else it is
              removed
  placement   mappings per second beside Ceph's crushtool, and what one OSD more or less costs
  quality     how evenly placement spreads and how much it moves; with a file's name, a plot goes there
options: --seconds N, --rounds N, --quick; of ladder and s3 also --compare, --only TEXT
./dev bench measures a release, which it builds first; with --plain the programs that the tests use";

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match run(&words) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ika-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(words: &[String]) -> Result<()> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    if words.contains(&"--help") {
        println!("{USAGE}");
        return Ok(());
    }
    match words[..] {
        ["placement"] => {
            placement::run()?;
            println!();
            following::run()
        }
        ["quality"] => quality::run(None),
        ["quality", plot] => quality::run(Some(plot)),
        ["ladder", ref options @ ..] => ladder::run(&ladder::Options::parse(options)?),
        ["client", ref options @ ..] => library::run(&Options::parse(options)?),
        ["s3", ref options @ ..] => s3::run(Options::parse(options)?),
        ["scaling", ref options @ ..] => scaling::run(&scaling::Options::parse(options)?),
        _ => bail!("{USAGE}"),
    }
}
