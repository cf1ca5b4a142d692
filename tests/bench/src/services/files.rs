//! Metadata workloads of one process on a mounted file system.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};
use telemetry::clock::boot_clock_now;

use crate::program::output_of;

const FILES: u32 = 1000;
const CONTENT: [u8; 4096] = [7; 4096];

/// The operations that a workload made, and the milliseconds of each if it timed them singly.
pub(super) struct Done {
    pub operations: usize,
    pub latencies: Vec<f64>,
}

/// Takes the mount point.
pub(super) type Work = fn(&Path) -> Result<Done>;

fn for_each_file(root: &Path, work: impl Fn(PathBuf) -> Result<()>) -> Result<Done> {
    let mut latencies = Vec::new();
    for number in 0..FILES {
        let begun = boot_clock_now();
        work(root.join(number.to_string()))?;
        latencies.push(boot_clock_now().since(begun).as_secs_f64() * 1e3);
    }
    Ok(Done { operations: latencies.len(), latencies })
}

pub(super) fn create(root: &Path) -> Result<Done> {
    for_each_file(root, |path| Ok(fs::write(path, CONTENT)?))
}

pub(super) fn stat(root: &Path) -> Result<Done> {
    for_each_file(root, |path| {
        ensure!(fs::metadata(&path)?.len() == CONTENT.len() as u64, "{} has the wrong size", path.display());
        Ok(())
    })
}

pub(super) fn unlink(root: &Path) -> Result<Done> {
    for_each_file(root, |path| Ok(fs::remove_file(path)?))
}

fn archive(root: &Path) -> PathBuf {
    root.with_file_name("source.tar")
}

/// Archives the kernel's C headers, about a thousand files, beside the mount point.
pub(super) fn prepare(root: &Path) -> Result<()> {
    fs::create_dir(root)?;
    output_of(Command::new("tar").arg("-cf").arg(archive(root)).args(["-C", "/usr/include", "linux"])).map(drop)
}

pub(super) fn untar(root: &Path) -> Result<Done> {
    let directory = tempfile::tempdir_in(root)?.keep();
    let names = output_of(Command::new("tar").arg("-xvf").arg(archive(root)).arg("-C").arg(directory))?;
    Ok(Done { operations: names.lines().count(), latencies: Vec::new() })
}
