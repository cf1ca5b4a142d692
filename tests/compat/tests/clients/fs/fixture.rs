//! A file system `home` on a test cluster, with metadata servers and mounts as child processes.

use std::{
    fs::{self, OpenOptions},
    io::{BufRead, BufReader},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, geteuid},
};
use serde_json::Value;
use tests_daemons::TestCluster;
pub use tests_daemons::wait_until;

use crate::libraries::{output, source};

/// Whether this process can mount. Otherwise the test counts as skipped.
pub fn can_mount() -> bool {
    let can = geteuid().is_root() && OpenOptions::new().read(true).write(true).open("/dev/fuse").is_ok();
    if !can {
        tests_kit::skip("mounting needs root and /dev/fuse");
    }
    can
}

pub async fn start_cluster() -> Result<TestCluster> {
    TestCluster::start_sized(1, 3, 1 << 30).await
}

/// One OSD, for a test of the file system's semantics: every write costs a third.
pub async fn start_unreplicated() -> Result<TestCluster> {
    TestCluster::start_sized(1, 1, 1 << 30).await
}

/// A child process. Dropping it is a kill -9.
pub struct Process(pub Child);

impl Process {
    /// Starts a daemon and waits for the line by which it says that it serves.
    pub fn serving(command: &mut Command) -> Result<Self> {
        let mut process = Self(command.stdout(Stdio::piped()).spawn()?);
        let mut line = String::new();
        BufReader::new(process.0.stdout.as_mut().context("stdout is a pipe")?).read_line(&mut line)?;
        ensure!(!line.is_empty(), "{command:?} did not start");
        Ok(process)
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill(Pid::from_raw(self.0.id().cast_signed()), signal)?)
    }

    pub async fn freeze(&self) -> Result<()> {
        tests_daemons::freeze(self.0.id().cast_signed()).await
    }

    /// Sends SIGTERM and expects success.
    pub fn stop(&mut self) -> Result<()> {
        self.signal(Signal::SIGTERM)?;
        let status = self.0.wait()?;
        ensure!(status.success(), "the process ended with {status}");
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            eprintln!("failed to end a process: {error}");
        }
    }
}

/// A mount point. Dropping it detaches whatever is mounted there.
pub struct MountPoint(pub PathBuf);

impl MountPoint {
    pub fn is_mounted(&self) -> bool {
        let table = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        table.lines().any(|line| line.split(' ').nth(1).map(Path::new) == Some(&self.0))
    }
}

impl Drop for MountPoint {
    fn drop(&mut self) {
        if self.is_mounted()
            && let Err(error) = output(Command::new("umount").args(["--lazy", "--no-canonicalize"]).arg(&self.0))
        {
            eprintln!("failed to unmount: {error}");
        }
    }
}

pub struct Mounted {
    pub process: Process,
    point: MountPoint,
}

impl Mounted {
    pub fn path(&self) -> &Path {
        &self.point.0
    }

    pub fn unmount(mut self) -> Result<()> {
        output(Command::new("umount").arg(self.path()))?;
        let status = self.process.0.wait()?;
        ensure!(status.success(), "the mount ended with {status}");
        Ok(())
    }
}

#[derive(Clone, Copy)]
pub struct Site<'c> {
    pub cluster: &'c TestCluster,
}

impl<'c> Site<'c> {
    /// Creates the file system `home`, and starts `mds.a`.
    pub fn new(cluster: &'c TestCluster) -> Result<(Self, Process)> {
        // Tests act as other users, who must reach the mount points.
        fs::set_permissions(cluster.scratch(), fs::Permissions::from_mode(0o755))?;
        let site = Self { cluster };
        site.ika("config set global osd_pool_default_pg_num 4")?;
        site.ika("fs volume create home")?;
        Ok((site, site.mds("a")?))
    }

    /// `ika` with the arguments of `line`, which are separated by blanks.
    pub fn command(self, line: &str) -> Command {
        let mut command = Command::new(self.cluster.program());
        command.args(line.split_whitespace()).current_dir(self.cluster.scratch());
        command.env("IKA_CONFIG", self.cluster.path().join("ika.toml"));
        command
    }

    pub fn ika(self, line: &str) -> Result<String> {
        output(&mut self.command(line))
    }

    pub fn json(self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.ika(&format!("{line} --format json"))?)?)
    }

    /// Runs `ika`, which must fail with `cause` in its message.
    pub fn refused(self, line: &str, cause: &str) -> Result<()> {
        let output = self.command(line).output()?;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && message.contains(cause), "ika {line}: {}: {message}", output.status);
        Ok(())
    }

    pub fn mds(self, id: &str) -> Result<Process> {
        self.mds_with(id, "")
    }

    pub fn mds_with(self, id: &str, arguments: &str) -> Result<Process> {
        let mut command = self.command(&format!("mds run --id {id} {arguments}"));
        Process::serving(command.arg("--log").arg(self.cluster.path().join(format!("log/mds.{id}.log"))))
    }

    pub fn mount_point(self, name: &str) -> Result<MountPoint> {
        let path = self.cluster.scratch().join(name);
        fs::create_dir_all(&path)?;
        Ok(MountPoint(path.canonicalize()?))
    }

    /// Runs `ika mount ARGUMENTS NAME` in the foreground.
    pub fn mount(self, arguments: &str, name: &str) -> Result<Mounted> {
        let point = self.mount_point(name)?;
        let process = Process::serving(&mut self.command(&format!("mount --foreground {arguments} {name}")))?;
        Ok(Mounted { process, point })
    }

    /// The row of `fs status` for the volume at `path`.
    pub fn volume(self, path: &str) -> Result<Value> {
        let status = self.json("fs status home")?;
        let found = status["volumes"].as_array().into_iter().flatten().find(|volume| volume["path"] == path);
        Ok(found.cloned().unwrap_or_default())
    }

    /// Runs a script with `bash -eu -o pipefail` in the scratch directory, where `$IKA` is the program.
    pub fn shell(self, script: &str) -> Result<String> {
        let mut command = Command::new("bash");
        command.args(["-eux", "-o", "pipefail", "-c", script]).current_dir(self.cluster.scratch());
        output(command.env("IKA", self.cluster.program()).env("IKA_CONFIG", self.cluster.path().join("ika.toml")))
    }

    /// Checks the metadata and the daemons' logs.
    pub fn finish(self) -> Result<()> {
        self.ika("fs check home")?;
        let errors = self.cluster.error_lines()?;
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(())
    }
}

/// A command that runs a script of `python/`.
pub fn python(script: &str) -> Command {
    let mut command = Command::new("python3");
    command.arg("-B").arg(source("python").join(script));
    command
}
