//! Debian 12 packages that `xtask/install-test-tools` unpacks into the cache instead of installing them.
//!
//! Installing a kernel would change how the machine boots, and installing QEMU could replace the machine's own version.

use std::path::PathBuf;

use crate::Tools;

/// A directory with packages and with those of their dependencies that the machine lacks.
#[derive(Debug)]
pub struct Unpacked {
    root: PathBuf,
}

impl Unpacked {
    /// QEMU's x86 emulator, its tools and its `rbd` driver. `None` if they are missing; the test is then skipped.
    pub fn qemu(tools: &Tools) -> Option<Self> {
        Self::find(tools, "qemu")
    }

    /// nfs-ganesha with its Ceph module, rpcbind and libnfs's tools. Installing them would start servers.
    pub fn nfs(tools: &Tools) -> Option<Self> {
        Self::find(tools, "nfs")
    }

    /// keepalived. Installing it would enable its service.
    pub fn keepalived(tools: &Tools) -> Option<Self> {
        Self::find(tools, "keepalived")
    }

    /// cloud-init. Installing it would enable its services.
    pub fn cloud_init(tools: &Tools) -> Option<Self> {
        Self::find(tools, "cloud-init")
    }

    /// containerd, runc and the network plugins. Installing them would start containerd.
    pub fn containerd(tools: &Tools) -> Option<Self> {
        Self::find(tools, "containerd")
    }

    /// Docker's engine with Compose.
    pub fn docker(tools: &Tools) -> Option<Self> {
        Self::find(tools, "docker")
    }

    /// Applications that use S3: a container registry, PostgreSQL with pgBackRest, and two reverse proxies.
    pub fn applications(tools: &Tools) -> Option<Self> {
        Self::find(tools, "applications")
    }

    /// Samba with its Ceph module, and its client.
    pub fn samba(tools: &Tools) -> Option<Self> {
        Self::find(tools, "samba")
    }

    /// OpenStack's drivers for volumes, backups and images.
    pub fn openstack(tools: &Tools) -> Option<Self> {
        Self::find(tools, "openstack")
    }

    pub(crate) fn find(tools: &Tools, group: &str) -> Option<Self> {
        tools.group(group).map(|root| Self { root })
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
