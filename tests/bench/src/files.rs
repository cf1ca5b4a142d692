//! Workloads of one process on a mounted file system.

use std::{
    fs,
    io::{self, BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use telemetry::clock::boot_clock_now;

use crate::{
    ceph_cluster::CephCluster,
    device::io_counter,
    figures::{Figure, Figures, number},
    own_cluster::OwnCluster,
    processor_time,
    program::output_of,
    system::{Kind, System},
};

const FILES_PER_DIRECTORY: u32 = 100;

/// Unmounts when it is dropped.
pub(crate) struct Mount {
    directory: PathBuf,
    /// The process of ceph-fuse is not known.
    pub process: Option<Child>,
}

impl Mount {
    pub fn own(cluster: &OwnCluster, volume: &str, options: &str, directory: &Path) -> Result<Self> {
        let mut command = cluster.command(&["mount", "--foreground", "-o", options, volume]);
        let mut process = command.arg(directory).stdout(Stdio::piped()).spawn()?;
        let output = process.stdout.as_mut().context("standard output is a pipe")?;
        let is_mounted = BufReader::new(output).read_line(&mut String::new())? > 0;
        ensure!(is_mounted, "cannot mount with the options `{options}`: {}", process.wait()?);
        Ok(Self { directory: directory.to_owned(), process: Some(process) })
    }

    pub fn ceph(cluster: &CephCluster, directory: &Path) -> Result<Self> {
        cluster.mount(directory).map(|()| Self { directory: directory.to_owned(), process: None })
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let unmounted = output_of(Command::new("umount").arg(&self.directory));
        if let Err(error) = unmounted.and_then(|_| Ok(self.process.as_mut().map(Child::wait).transpose()?)) {
            eprintln!("bench: {error:#}");
        }
    }
}

/// Runs the work on a new mount of the volume `bench`, so that no client cache serves it.
pub(crate) fn mounted<T>(system: &System, options: &str, work: impl FnOnce(&Path) -> Result<T>) -> Result<T> {
    let directory = system.directory.join("mnt");
    fs::create_dir_all(&directory)?;
    let _mount = match &system.kind {
        Kind::Ceph(cluster) => Mount::ceph(&cluster.borrow(), &directory)?,
        _ => Mount::own(system.cluster()?, "bench", options, &directory)?,
    };
    work(&directory)
}

/// The time includes an fsync of the directory, which waits for buffered metadata.
pub(crate) fn for_each<T>(
    directory: &Path,
    numbers: impl IntoIterator<Item = u32>,
    work: impl Fn(PathBuf) -> io::Result<T>,
) -> Result<Figures> {
    let begun = boot_clock_now();
    let mut latencies = Vec::new();
    for name in numbers {
        let called = boot_clock_now();
        work(directory.join(format!("{name:08}"))).with_context(|| format!("access file {name:08}"))?;
        latencies.push(boot_clock_now().since(called));
    }
    fs::File::open(directory)?.sync_all()?;
    Ok(Figures::timed(latencies, boot_clock_now().since(begun)))
}

/// Unpacks the kernel's C headers, about a thousand files, into a new directory.
pub(crate) fn untar(root: &Path) -> Result<Figures> {
    let archive = root.with_file_name("source.tar");
    output_of(Command::new("tar").arg("-cf").arg(&archive).args(["-C", "/usr/include", "linux"]))?;
    let begun = boot_clock_now();
    let directory = tempfile::tempdir_in(root)?.keep();
    let entries =
        output_of(Command::new("tar").arg("-xvf").arg(archive).arg("-C").arg(directory))?.lines().count() as f64;
    fs::File::open(root)?.sync_all()?;
    Ok(Figures::counted(entries, entries / boot_clock_now().since(begun).as_secs_f64()))
}

/// `$LOCAL` is the parent of `directory`, and has the archive and the repository of git.
fn shell(directory: &Path, script: &str) -> Result<()> {
    let local = directory.parent().context("the directory has no parent")?;
    let mut command = Command::new("sh");
    command.args(["-ec", &format!("exec >/dev/null; {script}")]).current_dir(directory).env("LOCAL", local);
    output_of(command.env("GIT_DIR", local.join("git")).env("GIT_WORK_TREE", directory)).map(drop)
}

/// Creates `tree.tar` and an empty repository in `local`.
pub(crate) fn archive_tree(local: &Path, files: u32, file_bytes: u16) -> Result<()> {
    for file in 0..files {
        let directory = local.join(format!("source/tree/{}", file / FILES_PER_DIRECTORY));
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(format!("file-{file}")), vec![b'x'; file_bytes.into()])?;
    }
    let git = "git init -q; git config user.name bench; git config user.email bench@localhost; git config gc.auto 0";
    shell(&local.join("source"), &format!("tar --mtime=2020-01-01 -cf ../tree.tar tree; rm -r tree; {git}"))
}

/// Runs an untimed script and a timed one. The CPU time is that of the script, the mount, the MDS and the OSDs.
pub(crate) fn script(system: &System, prepare: &str, timed: &str) -> Result<Figures> {
    shell(&system.directory, prepare)?;
    let mount = system.mount_process();
    let processes: Vec<u32> = system.processes("")?.into_iter().chain(mount).collect();
    let cpu = || anyhow::Ok(processor_time::of_processes(&processes)? + processor_time::of_children()?);
    let requests = || mount.map_or(Ok(f64::NAN), fuse_requests);
    let (cpu_before, requests_before, begun) = (cpu()?, requests()?, boot_clock_now());
    shell(&system.directory, timed)?;
    let figures = Figures::default().with(Figure::MEAN, boot_clock_now().since(begun).as_secs_f64() * 1e3);
    let cpu_ms = if system.is_ceph() { f64::NAN } else { cpu()?.saturating_sub(cpu_before).as_secs_f64() * 1e3 };
    Ok(figures.with(Figure::TOTAL_TIME, cpu_ms).with(Figure::FUSE_REQUESTS, requests()? - requests_before))
}

/// The calls of `read` by the thread that receives the FUSE requests.
fn fuse_requests(mount: u32) -> Result<f64> {
    let mut threads = fs::read_dir(format!("/proc/{mount}/task"))?.flatten().map(|thread| thread.path());
    let thread = threads.find(|thread| fs::read_to_string(thread.join("comm")).is_ok_and(|name| name == "fuse\n"));
    io_counter(&thread.context("the mount has no thread named `fuse`")?, "syscr").map(number)
}
