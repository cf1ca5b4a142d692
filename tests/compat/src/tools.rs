//! Finds the third-party programs that `xtask/install-test-tools` has installed. Tests install nothing.

use std::{
    env,
    ffi::OsStr,
    fs,
    path::PathBuf,
    process::{Command, Output},
};

use anyhow::{Context, Result, ensure};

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

    /// The group in `xtask/install-test-tools` that has it, unless it is installed on the machine.
    fn group(self) -> Option<&'static str> {
        match self {
            Self::Aws | Self::Boto3 => Some("python"),
            Self::Promtool | Self::Prometheus => Some("prometheus"),
            _ => None,
        }
    }
}

/// The installed test tools. If a method returns `None`, the calling test counts as skipped.
#[derive(Debug)]
pub struct Tools {
    folder: PathBuf,
}

impl Tools {
    /// The tools in the cache directory that `./dev` uses.
    pub fn new() -> Result<Self> {
        let directory = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let cache = directory("IKA_CACHE")
            .or_else(|| Some(directory("XDG_CACHE_HOME")?.join("ika")))
            .or_else(|| Some(directory("HOME")?.join(".cache/ika")));
        Ok(Self { folder: cache.context("cannot find the cache: set IKA_CACHE or HOME")?.join("test-tools") })
    }

    /// The path of a program.
    pub fn find(&self, tool: Tool) -> Option<PathBuf> {
        let directories = match tool.group() {
            Some(group) => vec![self.group(group)?.join("bin")],
            None => env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect(),
        };
        let found = directories.iter().map(|directory| directory.join(tool.program())).find(|path| path.is_file());
        or_skip(found, &format!("{tool:?}"))
    }

    /// Node.js, and the value of `NODE_PATH` with which it finds the AWS SDK.
    pub fn javascript_sdk(&self) -> Option<(PathBuf, PathBuf)> {
        Some((self.find(Tool::Node)?, self.group("javascript")?.join("node_modules")))
    }

    /// The directory of an environment that has the named packages from conda-forge.
    pub fn conda(&self, packages: &[&str]) -> Option<PathBuf> {
        let has_packages = |directory: &PathBuf| {
            let pins = fs::read_to_string(directory.join("complete")).unwrap_or_default();
            let names: Vec<_> = pins.split_whitespace().filter_map(|pin| Some(pin.split_once('=')?.0)).collect();
            packages.iter().all(|package| names.contains(package))
        };
        let mut directories = fs::read_dir(&self.folder).into_iter().flatten().flatten().map(|entry| entry.path());
        or_skip(directories.find(has_packages), &packages.join(" with "))
    }

    /// The directory of a group in `xtask/install-test-tools`.
    pub(crate) fn group(&self, name: &str) -> Option<PathBuf> {
        or_skip(Some(self.folder.join(name)).filter(|directory| directory.join("complete").exists()), name)
    }
}

fn or_skip(found: Option<PathBuf>, name: &str) -> Option<PathBuf> {
    if found.is_none() {
        tests_kit::skip(format!("{name} is not installed; `xtask/install-test-tools [--long]` installs it"));
    }
    found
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
