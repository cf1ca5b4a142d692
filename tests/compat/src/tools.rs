//! Programs of others: found on this machine, or installed from the registries.

use std::{
    ffi::OsStr,
    fs::{self, File},
    path::PathBuf,
    process::{Command, Output},
};

use anyhow::{Context, Result, ensure};
use nix::fcntl::{Flock, FlockArg};

/// What the Python clients are installed from.
const PYTHON_PACKAGES: [&str; 2] = ["boto3", "awscli"];

/// The packages of the AWS SDK for JavaScript.
const JAVASCRIPT_PACKAGES: [&str; 4] =
    ["@aws-sdk/client-s3", "@aws-sdk/lib-storage", "@aws-sdk/s3-presigned-post", "@aws-sdk/s3-request-presigner"];

/// A program of others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tool {
    /// Amazon's command line.
    Aws,
    /// A Python with Amazon's library.
    Boto3,
    /// Copies trees between stores.
    Rclone,
    /// QEMU's disk image tool.
    QemuImg,
    /// libnbd's copy tool.
    Nbdcopy,
    /// libnbd's inspection tool.
    Nbdinfo,
    /// An I/O load generator.
    Fio,
    /// An HTTP client.
    Curl,
    /// Runs JavaScript.
    Node,
    /// Installs JavaScript packages.
    Npm,
    /// Issues certificates.
    Openssl,
    /// Makes backups.
    Restic,
    /// An S3 command line that does not use an AWS SDK.
    S3cmd,
    /// A browser.
    Chromium,
    /// What drives it.
    Chromedriver,
    /// Judges what Prometheus would read.
    Promtool,
    /// The monitoring server.
    Prometheus,
    /// Ceph's administration command, which is built on `PythonRados`.
    Ceph,
    /// Ceph's monitor.
    CephMon,
    /// Ceph's OSD.
    CephOsd,
    /// Ceph's S3 gateway.
    Radosgw,
    /// Ceph's header file for librados.
    LibradosHeader,
    /// Ceph's header file for libcephfs.
    LibcephfsHeader,
    /// A file of Ceph's Python binding for libcephfs.
    PythonCephfs,
    /// Ceph's header file for librbd.
    LibrbdHeader,
    /// A file of Ceph's Python binding for librbd.
    PythonRbd,
    /// Prints the compiler flags of a library.
    PkgConfig,
    /// A file of Ceph's Python binding for librados.
    PythonRados,
    /// Finds memory errors.
    Valgrind,
}

impl Tool {
    /// Its file's name in `PATH`, or an absolute path.
    fn program(self) -> &'static str {
        match self {
            Self::Aws => "aws",
            Self::Boto3 => "python",
            Self::Rclone => "rclone",
            Self::QemuImg => "qemu-img",
            Self::Nbdcopy => "nbdcopy",
            Self::Nbdinfo => "nbdinfo",
            Self::Fio => "fio",
            Self::Curl => "curl",
            Self::Node => "node",
            Self::Npm => "npm",
            Self::Openssl => "openssl",
            Self::Restic => "restic",
            Self::S3cmd => "s3cmd",
            Self::Chromium => "chromium",
            Self::Chromedriver => "chromedriver",
            Self::Promtool => "promtool",
            Self::Prometheus => "prometheus",
            Self::Ceph => "ceph",
            Self::CephMon => "ceph-mon",
            Self::CephOsd => "ceph-osd",
            Self::Radosgw => "radosgw",
            Self::LibradosHeader => "/usr/include/rados/librados.h",
            Self::LibcephfsHeader => "/usr/include/cephfs/libcephfs.h",
            Self::PythonCephfs => "/usr/share/doc/python3-cephfs/copyright",
            Self::LibrbdHeader => "/usr/include/rbd/librbd.h",
            Self::PythonRbd => "/usr/share/doc/python3-rbd/copyright",
            Self::PkgConfig => "pkg-config",
            Self::PythonRados => "/usr/share/doc/python3-rados/copyright",
            Self::Valgrind => "valgrind",
        }
    }

    /// Debian's package that has it.
    fn package(self) -> &'static str {
        match self {
            Self::QemuImg => "qemu-utils",
            Self::Nbdcopy | Self::Nbdinfo => "libnbd-bin",
            Self::Node => "nodejs",
            Self::Chromedriver => "chromium-driver",
            Self::Promtool => "prometheus",
            Self::Ceph => "ceph-common",
            Self::LibradosHeader => "librados-dev",
            Self::LibcephfsHeader => "libcephfs-dev",
            Self::PythonCephfs => "python3-cephfs",
            Self::LibrbdHeader => "librbd-dev",
            Self::PythonRbd => "python3-rbd",
            Self::PythonRados => "python3-rados",
            other => other.program(),
        }
    }

    /// Whether it comes by `pip` into a folder of its own, or by `apt-get`.
    fn is_python(self) -> bool {
        matches!(self, Self::Aws | Self::Boto3)
    }
}

/// Where programs are looked for and installed.
#[derive(Debug)]
pub struct Tools {
    pub(crate) folder: PathBuf,
}

impl Tools {
    /// The user's cache folder.
    pub fn new() -> Result<Self> {
        let cache = match std::env::var_os("XDG_CACHE_HOME") {
            Some(cache) => PathBuf::from(cache),
            None => PathBuf::from(std::env::var_os("HOME").context("HOME says where the cache is")?).join(".cache"),
        };
        let folder = cache.join("ika");
        fs::create_dir_all(&folder).with_context(|| format!("make {}", folder.display()))?;
        Ok(Self { folder })
    }

    /// The program, installed if need be. `None` if that fails; the test then counts as skipped.
    pub fn find(&self, tool: Tool) -> Option<PathBuf> {
        let found = if tool.is_python() { self.python(tool) } else { self.packaged(tool) };
        match found {
            Ok(program) => Some(program),
            Err(error) => {
                tests_kit::skip(format!("{} cannot be installed: {error:#}", tool.program()));
                None
            }
        }
    }

    /// Node.js, and the value of `NODE_PATH` with which it finds the AWS SDK. `None` as for [`Tools::find`].
    pub fn javascript_sdk(&self) -> Option<(PathBuf, PathBuf)> {
        let (node, npm) = (self.find(Tool::Node)?, self.find(Tool::Npm)?);
        let directory = self.folder.join("s3-javascript");
        let install = || {
            let (complete, _lock) = (directory.join("complete"), self.lock()?);
            if !complete.exists() {
                let options = ["install", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"];
                run(Command::new(npm).args(options).arg(&directory).args(JAVASCRIPT_PACKAGES))?;
                fs::write(&complete, "").with_context(|| format!("write {}", complete.display()))?;
            }
            anyhow::Ok((node, directory.join("node_modules")))
        };
        install().map_err(|error| tests_kit::skip(format!("the JavaScript SDK cannot be installed: {error:#}"))).ok()
    }

    /// The directory of an environment with these packages from conda-forge. `None` as for [`Tools::find`].
    pub fn conda(&self, packages: &[&str]) -> Option<PathBuf> {
        let directory = self.folder.join(packages.join("+"));
        let install = || {
            let (complete, _lock) = (directory.join("complete"), self.lock()?);
            if !complete.exists() {
                let options = ["create", "--quiet", "--yes", "--override-channels", "-c", "conda-forge", "--prefix"];
                run(Command::new("micromamba").args(options).arg(&directory).args(packages))?;
                fs::write(&complete, "").with_context(|| format!("write {}", complete.display()))?;
            }
            anyhow::Ok(directory)
        };
        install().map_err(|error| tests_kit::skip(format!("{packages:?} cannot be installed: {error:#}"))).ok()
    }

    pub(crate) fn lock(&self) -> Result<Flock<File>> {
        let path = self.folder.join("tools.lock");
        let file = File::create(&path).with_context(|| format!("make {}", path.display()))?;
        Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, error)| anyhow::anyhow!("lock the tools: {error}"))
    }

    fn python(&self, tool: Tool) -> Result<PathBuf> {
        let environment = self.folder.join("s3-clients");
        let program = environment.join("bin").join(tool.program());
        let complete = environment.join("complete");
        let _lock = self.lock()?;
        if complete.exists() {
            return Ok(program);
        }
        run(Command::new("python3").args(["-m", "venv"]).arg(&environment))?;
        let pip = environment.join("bin/pip");
        run(Command::new(pip).args(["install", "--quiet"]).args(PYTHON_PACKAGES))?;
        fs::write(&complete, "").with_context(|| format!("write {}", complete.display()))?;
        Ok(program)
    }

    fn packaged(&self, tool: Tool) -> Result<PathBuf> {
        let find = || {
            let folders = std::env::var_os("PATH").unwrap_or_default();
            std::env::split_paths(&folders).map(|folder| folder.join(tool.program())).find(|program| program.is_file())
        };
        let _lock = self.lock()?;
        if let Some(program) = find() {
            return Ok(program);
        }
        let options = ["-o", "DPkg::Lock::Timeout=300", "install", "--yes", "--no-install-recommends"];
        run(Command::new("apt-get").args(options).arg(tool.package()))?;
        find().with_context(|| format!("{} was installed and is not there", tool.program()))
    }
}

/// Runs a command that must succeed.
pub fn run(command: &mut Command) -> Result<Output> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let shown: Vec<String> = words.map(OsStr::to_string_lossy).map(String::from).collect();
    let shown = shown.join(" ");
    let output = command.output().with_context(|| format!("start {shown}"))?;
    ensure!(
        output.status.success(),
        "`{shown}` failed ({}): {}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(output)
}
