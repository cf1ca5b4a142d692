//! `ika-bench file-work`: everyday commands on a tree of small files, locally and on FUSE mounts.
//!
//! The systems take turns in every round, and ratios are computed within a round. Cluster traffic is encrypted.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use telemetry::{ProcessStatistics, clock::boot_clock_now};

use crate::{
    ceph_cluster::{self, CephCluster},
    figures::{number, spread_cell},
    own_cluster::{Devices, OwnCluster, Transport},
    processor_time,
    program::{check_installed, output_of},
};

const FILES_PER_DIRECTORY: u32 = 100;

/// A name, the untimed script that prepares and warms the work, and the timed script. The repository of git is local.
/// The pauses let the names and attributes in the kernel expire, as they do between a user's commands.
const WORKS: [(&str, &str, &str); 6] = [
    ("untar", "", "tar -xf \"$LOCAL/tree.tar\"; sync ."),
    ("warm `ls -lR`", "ls -lR tree; sleep 1.1", "ls -lR tree"),
    ("warm `grep -r`", "! grep -rq needle tree; sleep 1.1", "! grep -rq needle tree"),
    (
        "warm `git status`",
        "rm -f \"$GIT_DIR/index\"; git add tree; git commit -q --allow-empty -m tree; sleep 1.1",
        "git status --short",
    ),
    ("read 64 MiB again", "head -c 64M /dev/urandom >large; cat large", "cat large"),
    ("`rm -r`", "rm large", "rm -r tree; sync ."),
];

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Put this many files into the tree, a hundred per directory
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    files: u32,
    /// Give each file this many bytes
    #[arg(long, default_value_t = 4096)]
    file_bytes: u16,
    /// Measure a mount with these options; may be repeated
    #[arg(long, value_name = "OPTIONS", default_values = ["wsync", "nowsync"])]
    mount: Vec<String>,
    /// Repeat all measurements this many times
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// Also measure ceph-fuse
    #[arg(long)]
    compare: bool,
}

/// One timed script.
struct Sample {
    seconds: f64,
    /// Of the script, the mount, the MDS and the OSDs.
    cpu_seconds: f64,
    /// Not a number without a mount of ika.
    mount_reads: f64,
}

struct System {
    name: String,
    directory: PathBuf,
    is_mounted: bool,
    mount: Option<Child>,
    processes: Vec<u32>,
    samples: [Vec<Sample>; WORKS.len()],
}

impl System {
    fn new(name: &str, directory: PathBuf) -> Result<Self> {
        fs::create_dir(&directory)?;
        Ok(Self {
            name: name.to_owned(),
            directory,
            is_mounted: false,
            mount: None,
            processes: Vec::new(),
            samples: Default::default(),
        })
    }

    /// Each mount has a file system of its own.
    fn own(cluster: &OwnCluster, file_system: &str, options: &str) -> Result<Self> {
        let mut system = Self::new(&format!("ika `{options}`"), cluster.folder().join(file_system))?;
        cluster.ika(&["fs", "volume", "create", file_system])?;
        let mut command = cluster.command(&["mount", "--foreground", "-o", options, file_system]);
        let mount = system.mount.insert(command.arg(&system.directory).stdout(Stdio::piped()).spawn()?);
        let output = mount.stdout.as_mut().context("standard output is a pipe")?;
        system.is_mounted = BufReader::new(output).read_line(&mut String::new())? > 0;
        ensure!(system.is_mounted, "cannot mount with the options `{options}`");
        system.processes = [vec![mount.id()], cluster.processes("mds.")?, cluster.processes("osd.")?].concat();
        Ok(system)
    }

    /// The calls of `read` by the thread that receives the FUSE requests.
    fn mount_reads(&self) -> Result<f64> {
        let Some(mount) = &self.mount else { return Ok(f64::NAN) };
        for thread in fs::read_dir(format!("/proc/{}/task", mount.id()))? {
            let thread = thread?.path();
            if fs::read_to_string(thread.join("comm")).is_ok_and(|name| name == "fuse\n") {
                let counters = fs::read_to_string(thread.join("io"))?;
                return Ok(counters
                    .lines()
                    .find_map(|line| line.strip_prefix("syscr: "))
                    .context("no count of reads")?
                    .parse()?);
            }
        }
        anyhow::bail!("the mount has no thread named `fuse`")
    }

    fn measure(&mut self, local: &Path) -> Result<()> {
        for (row, (name, prepare, timed)) in WORKS.into_iter().enumerate() {
            shell(local, &self.directory, prepare)?;
            let cpu = || {
                Ok::<_, anyhow::Error>(processor_time::of_processes(&self.processes)? + processor_time::of_children()?)
            };
            let (cpu_before, reads_before, begun) = (cpu()?, self.mount_reads()?, boot_clock_now());
            shell(local, &self.directory, timed)?;
            let seconds = boot_clock_now().since(begun).as_secs_f64();
            let (cpu_seconds, mount_reads) =
                (cpu()?.saturating_sub(cpu_before).as_secs_f64(), self.mount_reads()? - reads_before);
            eprintln!("bench: {name}: {}: {seconds:.3} s, {cpu_seconds:.2} CPU s", self.name);
            self.samples[row].push(Sample { seconds, cpu_seconds, mount_reads });
        }
        Ok(())
    }
}

impl Drop for System {
    fn drop(&mut self) {
        let mut unmount = || {
            if self.is_mounted {
                output_of(Command::new("umount").arg(&self.directory))?;
            }
            self.mount.as_mut().map(Child::wait).transpose().context("wait for the mount")
        };
        if let Err(error) = unmount() {
            eprintln!("bench: {error:#}");
        }
    }
}

fn shell(local: &Path, directory: &Path, script: &str) -> Result<()> {
    let mut command = Command::new("sh");
    command.args(["-ec", &format!("exec >/dev/null; {script}")]).current_dir(directory).env("LOCAL", local);
    output_of(command.env("GIT_DIR", local.join("git")).env("GIT_WORK_TREE", directory)).map(drop)
}

fn prepare(local: &Path, options: &Options) -> Result<()> {
    for file in 0..options.files {
        let directory = local.join(format!("tree/{}", file / FILES_PER_DIRECTORY));
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(format!("file-{file}")), vec![b'x'; options.file_bytes.into()])?;
    }
    let git = "git init -q; git config user.name bench; git config user.email bench@localhost; git config gc.auto 0";
    shell(local, local, &format!("tar --mtime=2020-01-01 -cf tree.tar tree; rm -r tree; {git}"))
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let peers = ceph_cluster::PROGRAMS.into_iter().chain(ceph_cluster::FILE_SYSTEM);
    peers.filter(|_| options.compare).try_for_each(check_installed)?;
    let bytes = u64::from(options.files) * u64::from(options.file_bytes).next_multiple_of(4096);
    let devices = Devices { count: 3, gib: 1 + u32::try_from(bytes >> 29)? };
    let cluster = OwnCluster::start_with(devices, None, Transport::Tcp, &["--mons", "1"])?;
    cluster.encrypt_traffic()?;
    let (local, mut _ceph) = (cluster.folder(), None);
    prepare(local, options)?;
    let mut systems = vec![System::new("local", local.join("local"))?];
    for (index, mount) in options.mount.iter().enumerate() {
        systems.push(System::own(&cluster, &format!("files{index}"), mount)?);
    }
    if options.compare {
        let mut ceph = CephCluster::create(&local.join("ceph"), devices)?;
        ceph.encrypt_traffic()?;
        ceph.start()?;
        let (mds, mut system) = (ceph.start_file_system()?, System::new("ceph-fuse", local.join("cephfs"))?);
        ceph.mount(&system.directory)?;
        system.is_mounted = true;
        systems.push(system);
        _ceph = Some((mds, ceph));
    }
    for _ in 0..options.rounds {
        systems.iter_mut().try_for_each(|system| system.measure(local))?;
    }
    report(&systems, cluster.processes("mds.")?)?;
    drop((systems, _ceph));
    cluster.end()
}

fn report(systems: &[System], mds: Vec<u32>) -> Result<()> {
    println!("| Work | System | ms | Times the local time | CPU ms | FUSE requests |\n|{}", " --- |".repeat(6));
    for (row, (work, ..)) in WORKS.into_iter().enumerate() {
        for System { name, samples, is_mounted, mount, .. } in systems {
            let cell = |of: fn(&Sample) -> f64| spread_cell(samples[row].iter().map(of));
            let ratios =
                samples[row].iter().zip(&systems[0].samples[row]).map(|(own, local)| own.seconds / local.seconds);
            // The process of ceph-fuse is not known.
            let cpu =
                if *is_mounted && mount.is_none() { "–".to_owned() } else { cell(|sample| sample.cpu_seconds * 1e3) };
            let (time, requests) = (cell(|sample| sample.seconds * 1e3), cell(|sample| sample.mount_reads));
            println!("| {work} | {name} | {time} | {} | {cpu} | {requests} |", spread_cell(ratios));
        }
    }
    println!("\nLoad average: {}", fs::read_to_string("/proc/loadavg")?.trim());
    let mounts = systems.iter().filter_map(|system| Some((&*system.name, system.mount.as_ref()?.id())));
    for (name, process) in mounts.chain(mds.into_iter().map(|process| ("the MDS", process))) {
        let bytes = ProcessStatistics::of_process(process)?.resident_bytes_peak;
        println!("Peak resident memory of {name}: {:.0} MiB", number(bytes) / number(1 << 20));
    }
    Ok(())
}
