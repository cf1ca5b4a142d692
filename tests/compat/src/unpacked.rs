//! Debian 12 packages that are unpacked into the cache instead of being installed.
//!
//! Installing a kernel would change how the machine boots, and installing QEMU could replace the machine's own version.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};

use crate::{Tools, run};

/// A directory with packages and with those of their dependencies that the machine lacks.
#[derive(Debug)]
pub struct Unpacked {
    root: PathBuf,
}

impl Unpacked {
    /// QEMU's x86 emulator, its tools and its `rbd` driver. `None` if they cannot be had; the test is then skipped.
    pub fn qemu(tools: &Tools) -> Option<Self> {
        let packages = ["qemu-system-x86", "qemu-system-common", "qemu-system-data", "seabios", "qemu-block-extra"];
        let packages = packages.into_iter().chain(["qemu-utils"]).map(|package| format!("{package}/bookworm"));
        Self::find(tools, "qemu", &packages.collect::<Vec<_>>(), |_| Ok(()))
    }

    /// nfs-ganesha with its Ceph module, rpcbind and libnfs's tools. Installing them would start servers.
    pub fn nfs(tools: &Tools) -> Option<Self> {
        Self::find(tools, "nfs", &["nfs-ganesha", "nfs-ganesha-ceph", "rpcbind", "libnfs-utils"], |_| Ok(()))
    }

    /// keepalived. Installing it would enable its service.
    pub fn keepalived(tools: &Tools) -> Option<Self> {
        Self::find(tools, "keepalived", &["keepalived"], |_| Ok(()))
    }

    /// containerd, runc and the network plugins. Installing them would start containerd.
    pub fn containerd(tools: &Tools) -> Option<Self> {
        Self::find(tools, "containerd", &["containerd", "runc", "containernetworking-plugins"], |_| Ok(()))
    }

    /// Samba with its Ceph module, and its client.
    pub fn samba(tools: &Tools) -> Option<Self> {
        Self::find(tools, "samba", &["samba", "samba-vfs-modules", "smbclient"], |_| Ok(()))
    }

    /// OpenStack's drivers for volumes, backups and images.
    pub fn openstack(tools: &Tools) -> Option<Self> {
        Self::find(tools, "openstack", &["python3-cinder", "python3-glance-store"], |_| Ok(()))
    }

    /// Unpacks `packages` and runs `prepare` on the result, once for each `name`.
    pub(crate) fn find(
        tools: &Tools,
        name: &str,
        packages: &[impl AsRef<str>],
        prepare: impl FnOnce(&Self) -> Result<()>,
    ) -> Option<Self> {
        let unpacked = Self { root: tools.folder.join(name) };
        let complete = unpacked.path("complete");
        let provided = tools.lock().and_then(|_lock| {
            if !complete.exists() {
                unpacked.unpack(packages)?;
                prepare(&unpacked)?;
                fs::write(&complete, "")?;
            }
            Ok(())
        });
        provided.map(|()| unpacked).map_err(|error| tests_kit::skip(format!("{name} is unavailable: {error:#}"))).ok()
    }

    fn unpack(&self, packages: &[impl AsRef<str>]) -> Result<()> {
        if self.root.exists() {
            fs::remove_dir_all(&self.root)?;
        }
        let archives = self.path("archives");
        fs::create_dir_all(archives.join("partial"))?;
        for directory in ["bin", "sbin", "lib"] {
            fs::create_dir_all(self.path("usr").join(directory))?;
            symlink(Path::new("usr").join(directory), self.path(directory))?;
        }
        let mut apt = Command::new("apt-get");
        apt.args(["-o", "Debug::NoLocking=true", "-o"]).arg(format!("Dir::Cache::archives={}", archives.display()));
        apt.args([
            "install",
            "--download-only",
            "--reinstall",
            "--allow-downgrades",
            "--no-install-recommends",
            "--yes",
        ]);
        run(apt.args(packages.iter().map(AsRef::as_ref)))?;
        let script = r#"for package in "$0"/*.deb; do
            dpkg-deb --fsys-tarfile "$package" | tar --extract --keep-directory-symlink --directory "$1"
        done"#;
        run(Command::new("bash").args(["-e", "-o", "pipefail", "-c", script]).arg(&archives).arg(&self.root))?;
        fs::remove_dir_all(&archives).context("remove the downloaded packages")
    }

    /// A path below the directory.
    pub fn path(&self, relative: &str) -> PathBuf {
        self.root.join(relative)
    }

    /// The variables with which the programs find their libraries and modules, after the directory `first`.
    pub fn environment(&self, first: Option<&str>) -> [(&'static str, String); 2] {
        let libraries = self.path("usr/lib/x86_64-linux-gnu").display().to_string();
        let search_path = first.map_or_else(|| libraries.clone(), |first| format!("{first}:{libraries}"));
        [("LD_LIBRARY_PATH", search_path), ("QEMU_MODULE_DIR", format!("{libraries}/qemu"))]
    }
}
