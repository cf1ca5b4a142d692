//! Runs the system's disk tools.

use std::{
    env,
    ffi::OsStr,
    io::Write,
    path::{Path, PathBuf},
    process::Output,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

/// Long enough for `mkfs.ext4` on a large hard disk.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Finds a tool. `PATH` lacks the `sbin` directories after a plain `su`.
pub(crate) fn path_of(tool: &str) -> Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let directories = env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    let package = match tool {
        "sfdisk" => "; Debian has it in the package fdisk",
        "blkid" => "; Debian has it in the package util-linux",
        "mkfs.ext4" | "e2fsck" => "; Debian has it in the package e2fsprogs",
        "cryptsetup" => "; Debian has it in the package cryptsetup-bin",
        "keepalived" => "; Debian has it in the package keepalived",
        _ => "",
    };
    let found = directories.map(|directory| directory.join(tool)).find(|path| path.is_file());
    found.with_context(|| format!("{tool} is not installed{package}"))
}

/// One invocation of a tool.
pub(crate) struct Tool(Command);

impl Tool {
    /// `words` are the tool's name and its first arguments, separated by spaces.
    pub fn new(words: &str) -> Result<Self> {
        let mut words = words.split(' ');
        let mut command = Command::new(path_of(words.next().unwrap_or_default())?);
        command.args(words).env("LC_ALL", "C").kill_on_drop(true);
        Ok(Self(command))
    }

    pub fn arg(mut self, argument: impl AsRef<OsStr>) -> Self {
        self.0.arg(argument);
        self
    }

    pub async fn run(self) -> Result<()> {
        self.exchange("").await.map(drop)
    }

    /// Returns the standard output. `input` must fit a pipe's buffer, and may be a secret: no error quotes it.
    pub async fn exchange(self, input: &str) -> Result<Vec<u8>> {
        let (shown, output) = self.output(input).await?;
        ensure!(output.status.success(), "`{shown}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(output.stdout)
    }

    /// Returns the command line and the output, whatever the exit status.
    async fn output(mut self, input: &str) -> Result<(String, Output)> {
        let words = [self.0.as_std().get_program()].into_iter().chain(self.0.as_std().get_args());
        let shown = words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ");
        // Written before the tool starts, so that the tool never acts on a part of its input.
        let (reader, mut writer) = std::io::pipe().context("create a pipe")?;
        writer.write_all(input.as_bytes()).context("write to a pipe")?;
        drop(writer);
        let output = tokio::time::timeout(TIMEOUT, self.0.stdin(reader).output()).await;
        let output =
            output.with_context(|| format!("wait for `{shown}`"))?.with_context(|| format!("run `{shown}`"))?;
        Ok((shown, output))
    }
}

/// The file systems, RAID members and partition tables that libblkid finds anywhere on a device.
pub(crate) fn signatures(device: &Path) -> Result<Vec<String>> {
    let mut blkid = Tool::new("blkid --probe --output value --match-tag TYPE --match-tag PTTYPE --")?.arg(device);
    let output = blkid.0.as_std_mut().output().context("run blkid")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    // 2 means that nothing was found, or that the device could not be opened.
    let is_certain = output.status.success() || (output.status.code() == Some(2) && errors.is_empty());
    ensure!(
        is_certain,
        "blkid cannot tell whether {} is empty ({}): {}",
        device.display(),
        output.status,
        errors.trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect())
}

/// Makes the repairs to an ext4 file system that are safe without an operator, as at boot. Fails if errors remain.
pub(crate) async fn check_file_system(device: &Path) -> Result<()> {
    const UNCORRECTED: i32 = 4;
    let (shown, output) = Tool::new("e2fsck -p")?.arg(device).output("").await?;
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned();
    ensure!(
        output.status.code().is_some_and(|code| code & UNCORRECTED == 0),
        "`{shown}` left errors; replace the OSD, or run e2fsck by hand: {report}"
    );
    if !output.status.success() {
        tracing::warn!("`{shown}` ({}): {report}", output.status);
    }
    Ok(())
}

/// Waits for udev, which opens a device after each write, and recreates the partitions of a disk that was written.
pub(crate) async fn settle() -> Result<()> {
    if Path::new("/run/udev/control").exists()
        && let Err(error) = Tool::new("udevadm settle --timeout 30")?.run().await
    {
        // Another disk that hangs must not block this one.
        tracing::warn!("udev is still busy: {error:#}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_system_with_errors_that_need_an_operator_is_refused() {
        let device = tempfile::NamedTempFile::new().unwrap();
        device.as_file().set_len(8 << 20).unwrap();
        Tool::new("mkfs.ext4 -q").unwrap().arg(device.path()).run().await.unwrap();
        check_file_system(device.path()).await.unwrap();
        let debugfs = Tool::new("debugfs -w -f -").unwrap().arg(device.path());
        debugfs.exchange("clri <2>\nssv state 2\n").await.unwrap();
        assert!(check_file_system(device.path()).await.unwrap_err().to_string().contains("left errors"));
    }
}
