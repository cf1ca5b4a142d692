//! Runs the system's disk tools.

use std::{
    env,
    ffi::OsStr,
    io::Write,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

/// Long enough for `mkfs.ext4` on a large hard disk.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Finds a tool. `PATH` lacks the `sbin` directories after a plain `su`.
pub(super) fn path_of(tool: &str) -> Result<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let directories = env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    let package = match tool {
        "sfdisk" => "; Debian has it in the package fdisk",
        "mkfs.ext4" => "; Debian has it in the package e2fsprogs",
        "cryptsetup" => "; Debian has it in the package cryptsetup-bin",
        _ => "",
    };
    let found = directories.map(|directory| directory.join(tool)).find(|path| path.is_file());
    found.with_context(|| format!("{tool} is not installed{package}"))
}

/// One invocation of a tool.
pub(super) struct Tool(Command);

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
    pub async fn exchange(mut self, input: &str) -> Result<Vec<u8>> {
        let words = [self.0.as_std().get_program()].into_iter().chain(self.0.as_std().get_args());
        let shown = words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ");
        // Written before the tool starts, so that the tool never acts on a part of its input.
        let (reader, mut writer) = std::io::pipe().context("create a pipe")?;
        writer.write_all(input.as_bytes()).context("write to a pipe")?;
        drop(writer);
        let output = tokio::time::timeout(TIMEOUT, self.0.stdin(reader).output()).await;
        let output =
            output.with_context(|| format!("wait for `{shown}`"))?.with_context(|| format!("run `{shown}`"))?;
        ensure!(output.status.success(), "`{shown}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
        Ok(output.stdout)
    }
}

/// Waits for udev, which opens a device after each write, and recreates the partitions of a disk that was written.
pub(super) async fn settle() -> Result<()> {
    if Path::new("/run/udev/control").exists()
        && let Err(error) = Tool::new("udevadm settle --timeout 30")?.run().await
    {
        // Another disk that hangs must not block this one.
        tracing::warn!("udev is still busy: {error:#}");
    }
    Ok(())
}
