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

/// Makes the repairs to ext4 that are safe without an operator, as at boot. Fails if errors remain.
pub(crate) async fn check_ext4(device: &str) -> Result<()> {
    const UNCORRECTED: i32 = 4;
    let output = Command::new("e2fsck").args(["-p", device]).stdin(Stdio::null()).output().await;
    let output = output.map_err(Fault::io("run e2fsck"))?;
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned();
    if output.status.code().is_none_or(|code| code & UNCORRECTED != 0) {
        return Err(Fault::precondition(format!("{device} has errors; run e2fsck on this node: {report:.1000}")));
    }
    // If the device holds no ext4, the mount fails next.
    if !output.status.success() {
        tracing::warn!(device, status = %output.status, report, "e2fsck did not find a clean file system");
    }
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ext4_with_errors_that_need_an_operator_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(8 << 20).unwrap();
        let device = file.path().to_str().unwrap();
        if let Err(fault) = format("ext4", device).await {
            return tests_kit::skip(fault.message);
        }
        check_ext4(device).await.unwrap();
        for request in ["clri <2>", "ssv state 2"] {
            run("debugfs", &["-w", "-R", request, device], &[]).await.unwrap();
        }
        assert_eq!(check_ext4(device).await.unwrap_err().code, Code::FailedPrecondition);
    }
}
