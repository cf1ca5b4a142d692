//! Runs the host's programs that create, mount and grow file systems. No argument passes through a shell.

use std::{ffi::OsStr, path::Path, process::Stdio};

use tokio::process::Command;
use tonic::Code;

use crate::{
    fault::{Fault, Result},
    mount_table::{self, MountEntry},
};

async fn run(program: &str, options: &[&str], paths: &[&OsStr]) -> Result<()> {
    let output = Command::new(program).args(options).args(paths).stdin(Stdio::null()).output().await;
    let output = output.map_err(Fault::io(format!("run {program}")))?;
    if output.status.success() {
        return Ok(());
    }
    let messages = String::from_utf8_lossy(&output.stderr);
    Err(Fault::new(Code::Internal, format!("{program} failed ({}): {:.1000}", output.status, messages.trim())))
}

/// Overwrites whatever the device holds. Images are thin and read as zeroes, so nothing is discarded or zeroed.
pub(crate) async fn format(file_system: &str, device: &str) -> Result<()> {
    match file_system {
        "xfs" => run("mkfs.xfs", &["-q", "-f", "-K"], &[device.as_ref()]).await,
        _ => {
            let options = ["-q", "-F", "-m0", "-b4096", "-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1"];
            run("mkfs.ext4", &options, &[device.as_ref()]).await
        }
    }
}

pub(crate) async fn mount(file_system: &str, device: &str, point: &Path, options: &[String]) -> Result<()> {
    let options = ["--internal-only", "-t", file_system, "-o", &options.join(",")];
    run("mount", &options, &[device.as_ref(), point.as_ref()]).await
}

pub(crate) async fn bind(source: &Path, point: &Path, options: &str) -> Result<()> {
    run("mount", &["--no-canonicalize", "--bind", "-o", options], &[source.as_ref(), point.as_ref()]).await
}

/// Removes every mount on `point`. A lazy unmount succeeds while files are open.
pub(crate) async fn unmount(point: &Path, is_lazy: bool) -> Result<()> {
    let options = ["--no-canonicalize", "--internal-only", "--lazy"];
    while mount_table::find(point)?.is_some() {
        run("umount", &options[..if is_lazy { 3 } else { 2 }], &[point.as_ref()]).await?;
    }
    Ok(())
}

/// Grows a mounted file system to the size of its device. Does nothing if it has that size.
pub(crate) async fn grow(mounted: &MountEntry) -> Result<()> {
    match mounted.file_system.as_str() {
        "xfs" => run("xfs_growfs", &["-d"], &[mounted.point.as_ref()]).await,
        _ => run("resize2fs", &[], &[mounted.source.as_ref()]).await,
    }
}
