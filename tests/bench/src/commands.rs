//! The commands. Most are names for suites of the workload table.

use anyhow::{Context, Result};
use tokio::runtime::Runtime;

use crate::{
    contract::Contract,
    control_plane, crowd, disk, following, idle, map_changes, monitors, old_server,
    options::Options,
    pauses, placement, quality, recovery, scaling,
    suite::{self, Suite},
    three_hosts, tree,
    workloads::{self as table, CEPH, DISKS},
};

pub(crate) struct Command {
    pub name: &'static str,
    /// The usage of the positional arguments, if it has any.
    pub arguments: &'static str,
    /// The defaults of `--seconds` and `--rounds`.
    pub seconds: u32,
    pub rounds: u32,
    /// The long names of the options that it accepts, with spaces between them.
    options: &'static str,
    needs: Option<&'static str>,
    run: Run,
    about: &'static str,
}

enum Run {
    Suites(&'static [Suite]),
    /// Runs suites, and reports them in a way of its own.
    Around(fn(&Options) -> Result<()>),
    /// Does not fit the table: it has no systems that take turns.
    Alone(fn(&Options) -> Result<()>),
}

const fn command(name: &'static str, options: &'static str, run: Run, about: &'static str) -> Command {
    Command { name, arguments: "", seconds: 5, rounds: 5, options, needs: None, run, about }
}

impl Command {
    const fn with(self, arguments: &'static str) -> Self {
        Self { arguments, ..self }
    }

    const fn three_rounds(self, seconds: u32) -> Self {
        Self { seconds, rounds: 3, ..self }
    }

    /// The command measures code in its own process, so `ika-bench` must be built like the program.
    const fn in_process(self) -> Self {
        Self { needs: Some("optimized"), ..self }
    }

    /// The command runs fio on the C libraries.
    const fn with_libraries(self) -> Self {
        Self { needs: Some("libraries"), ..self }
    }

    /// The command runs the clients that are installed with the peers.
    const fn with_tools(self) -> Self {
        Self { needs: Some("peers"), ..self }
    }

    pub fn options(&self) -> Vec<&'static str> {
        let common = if matches!(self.run, Run::Alone(_)) { "" } else { "only json plot" };
        self.options.split_whitespace().chain(common.split_whitespace()).collect()
    }
}

const TIMED: &str = "seconds rounds quick compare";
const SUSTAINED: &str = "seconds rounds quick compare sustained-mib";

#[rustfmt::skip]
static COMMANDS: [Command; 27] = [
    command("all", "seconds rounds quick compare unencrypted keys files image-mib sustained-mib",
        Run::Suites(&[
            table::CLUSTER, table::SERVER, table::ERASURE_HOST, table::NETWORK, table::GROWTH,
            DISKS[0], DISKS[1], DISKS[2], DISKS[3],
        ]),
        "Run services, network, tenfold and disks (needs root and 40 GiB of disk)").with_libraries(),
    command("services", "seconds rounds quick compare unencrypted sustained-mib",
        Run::Suites(&[table::CLUSTER, table::SERVER, table::ERASURE_HOST]),
        "Measure erasure coding, images, files and S3 on seven OSDs, and then one server (needs root and 25 GiB)")
        .with_libraries(),
    command("server", SUSTAINED, Run::Suites(&[table::SERVER, table::ERASURE_HOST]),
        "Measure S3 on `ika server` and on six OSDs of one host, beside MinIO on one drive and on six"),
    command("disks", SUSTAINED, Run::Suites(&DISKS),
        "Measure one server and an image on models of a hard disk and a consumer SSD (needs root)")
        .three_rounds(5).with_libraries(),
    command("disk-model", "", Run::Alone(|options| disk::serve(options.parse_arguments()?)),
        "Mount a disk model until the input ends, and print its counters for each line (needs root)").with("hdd|ssd"),
    command("old-server", "", Run::Alone(|options| old_server::run(options.parse_arguments()?)),
        "Age a server with real tools, and compare its rates with those of the new server (needs root and 25 GiB)")
        .with("[SCALE]").with_tools(),
    command("crowd", "rounds compare", Run::Suites(&[crowd::SUITE]),
        "Measure uploads of new keys by 16 to 1,000 clients of one server, and a light user beside them").three_rounds(5),
    command("tree", "rounds compare files", Run::Suites(&[tree::SUITE]),
        "Copy 100,000 files of /usr to one server and back with s5cmd and rclone, and compare and delete them")
        .three_rounds(5),
    command("idle", "seconds compare", Run::Alone(idle::run),
        "Count the wake-ups, the CPU time and the writes of `ika server` without requests, beside MinIO").three_rounds(30),
    command("network", TIMED, Run::Suites(&[table::NETWORK]),
        "Measure S3 on one server from another network namespace, with a round trip of 1 ms (needs root)"),
    command("three-hosts", "rounds compare", Run::Alone(three_hosts::run),
        "Measure S3 on three hosts with links of 1 Gbit/s and 100 Mbit/s, beside Ceph, MinIO and Garage (needs root)")
        .three_rounds(5),
    command("s3", TIMED, Run::Suites(&[table::GATEWAY]),
        "Measure S3 on three OSDs, beside PEER_ENDPOINT_URL, PEER_ACCESS_KEY_ID, PEER_SECRET_ACCESS_KEY, PEER_NAME \
         and PEER_PROCESSES"),
    command("images", SUSTAINED, Run::Suites(&[table::IMAGES]), "Measure a block image on three OSDs").with_libraries(),
    command("tenfold", "rounds unencrypted keys files image-mib", Run::Suites(&[table::GROWTH]),
        "Measure S3, files and an image at one and at ten times the size, from cold caches (needs root and 40 GiB)")
        .three_rounds(5),
    command("ladder", "seconds rounds quick compare targets layers local-sockets", Run::Around(ladder),
        "Measure the same writes and reads at every layer of three OSDs (needs 21 GiB, and 18 more for Ceph)")
        .in_process(),
    command("client", "seconds rounds quick", Run::Suites(&table::CLIENT),
        "Measure the client library's cost for small writes and reads, a listing and a notification").in_process(),
    command("file-work", "rounds compare files file-bytes mount", Run::Suites(&[table::FILE_WORK]),
        "Measure tar, git, ls, grep and rm on FUSE mounts and on the local file system (needs root)").three_rounds(5),
    command("scaling", "seconds rounds quick objects data", Run::Around(scaling::run),
        "Measure 4 KiB writes and reads against the queue depth, the number of OSDs or the number of objects")
        .with("depth|osds|growth").three_rounds(5).in_process(),
    command("saturation", "seconds rounds depths directory", Run::Suites(&[table::SATURATION]),
        "Measure where the main thread of one OSD saturates on a memory-backed device (needs 5 GiB in /dev/shm)")
        .three_rounds(1).in_process(),
    command("device-reads", "objects data", Run::Suites(&[table::DEVICE_READS]),
        "Count the device reads per random read on an OSD with ten million objects (needs 10 GiB of an idle disk)")
        .three_rounds(5),
    command("pauses", "", Run::Alone(|options| Runtime::new()?.block_on(pauses::run(options.parse_arguments()?))),
        "Measure the longest gap between acknowledged writes when one of three OSDs fails")
        .with("[TRIALS] [killed|frozen|stopped|alone|silent]"),
    command("recovery", "", Run::Alone(|options| Runtime::new()?.block_on(recovery::run(options.parse_arguments()?))),
        "Measure what recovery and backfill move, their speed, and the latency of clients meanwhile")
        .with("[GIB] [absence|idle|busy|OPTION=VALUE]..."),
    command("monitors", "", Run::Alone(|options| Runtime::new()?.block_on(monitors::run(options.parse_arguments()?))),
        "Measure monitor commands per second, the spread of a new map to 10,000 subscribers, or an idle cluster")
        .with("[commands|subscribers|idle] [SECONDS]").in_process(),
    command("control-plane", "",
        Run::Alone(|options| Runtime::new()?.block_on(control_plane::run(options.parse_arguments()?))),
        "Measure three monitors and a manager with stand-ins for many OSDs: when idle, and when a rack fails")
        .with("[HOSTS] [SECONDS]").in_process(),
    command("map-changes", "rounds osds", Run::Alone(map_changes::run),
        "Measure the time to apply map increments, by the number of OSDs").three_rounds(5).in_process(),
    command("placement", "", Run::Alone(|_| placement::run().and_then(|()| following::run())),
        "Compare CRUSH mapping speed with Ceph's crushtool, and measure the cost of adding or removing an OSD")
        .in_process(),
    command("quality", "", Run::Alone(|options| quality::run(options.parse_arguments()?)),
        "Measure how evenly CRUSH distributes data, and how much data a change moves").with("[PLOT]"),
];

pub(crate) fn find(name: &str) -> Result<&'static Command> {
    let names = || COMMANDS.iter().map(|command| command.name).collect::<Vec<_>>().join(", ");
    COMMANDS.iter().find(|command| command.name == name).with_context(|| format!("expected one of {}", names()))
}

pub(crate) fn help() -> String {
    let mut text = "Commands:\n".to_owned();
    for command in &COMMANDS {
        let options: String = command.options().iter().map(|option| format!(" --{option}")).collect();
        text += &format!("  {} {}\n      {}\n     {options}\n", command.name, command.arguments, command.about);
    }
    text + "\n`./dev bench` builds and measures the output of `./dev install`. With --package or --targets it measures \
            that of `./dev package`, with --program FILE that program, with --plain the programs that the tests use, \
            and with --pgo a build with PGO."
}

/// The words by which `./dev bench` learns what to build and install.
pub(crate) fn needs(options: &Options) -> Vec<&'static str> {
    options.command().needs.into_iter().chain(options.compare.then_some("peers")).collect()
}

pub(crate) fn run(options: &Options) -> Result<()> {
    if options.needs {
        println!("{}", needs(options).join(" "));
        return Ok(());
    }
    match options.command().run {
        Run::Suites(suites) => suite::run(suites, options)?.map_or(Ok(()), |report| report.write(options)),
        Run::Around(run) | Run::Alone(run) => run(options),
    }
}

fn ladder(options: &Options) -> Result<()> {
    let contract = options.targets.then(Contract::read).transpose()?;
    let Some(report) = suite::run(&[table::LADDER], options)? else { return Ok(()) };
    suite::print(options, &report.ratio_table(CEPH, table::LADDER.columns));
    report.write(options)?;
    contract.map_or(Ok(()), |contract| contract.check(&report.ratios(CEPH)))
}
