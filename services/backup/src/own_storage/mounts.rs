//! Reads from the kernel's mount table which mounts may be served by an ika cluster.

use std::path::{Path, PathBuf};

use platform::mount_table::MountEntry;

/// Where the files of a mount come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Served {
    /// The name of a file system, and a path in it.
    Fuse(String, PathBuf),
    /// A path in the pseudo file system of an NFS server.
    Nfs(PathBuf),
}

/// `below` is relative to the mount point.
fn serves(mount: &MountEntry, below: &Path) -> Option<Served> {
    let inside = |base: &str| Some(Path::new("/").join(base).join(mount.root.strip_prefix("/").ok()?).join(below));
    let source = mount.source.to_string_lossy();
    match mount.file_system.as_str() {
        "nfs" | "nfs4" => inside(&source[source.find(":/")? + 1..]).map(Served::Nfs),
        "fuse.ika" | "fuseblk.ika" => {
            let (file_system, base) = source.split_once(':').unwrap_or((&source, "/"));
            Some(Served::Fuse(file_system.to_owned(), inside(base)?))
        }
        _ => None,
    }
}

/// What a canonical path is to its file server, if that may be ika.
pub(super) fn served(table: &[MountEntry], path: &Path) -> Option<Served> {
    // Of mounts on one directory, the last one is visible.
    let above = table.iter().filter(|mount| path.starts_with(&mount.point));
    let mount = above.max_by_key(|mount| mount.point.as_os_str().len())?;
    serves(mount, path.strip_prefix(&mount.point).ok()?)
}

/// The name of the ika file system that is mounted with this device number.
pub(super) fn file_system_of(table: &[MountEntry], device: u64) -> Option<String> {
    let device = format!("{}:{}", nix::libc::major(device), nix::libc::minor(device));
    match serves(table.iter().find(|mount| mount.device == device)?, Path::new(""))? {
        Served::Fuse(name, _) => Some(name),
        Served::Nfs(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_leads_through_its_mount_to_the_servers_path() {
        let table = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n\
            2 1 0:48 / /a\\040b rw shared:5 - fuse.ika home:/volumes/ada rw\n\
            3 1 0:49 /deep /bound rw - fuse.ika home rw\n\
            4 3 8:2 / /bound/disk rw - ext4 /dev/sda2 rw\n\
            5 1 0:50 / /net rw - nfs4 [::1]:/files/sub rw\n";
        let table = &platform::mount_table::parse(table.as_bytes());
        let fuse = |path: &str| Some(Served::Fuse("home".to_owned(), path.into()));
        for (path, expected) in [
            ("/a b/backups", fuse("/volumes/ada/backups")),
            ("/bound/backups", fuse("/deep/backups")),
            ("/net/backups", Some(Served::Nfs("/files/sub/backups".into()))),
            ("/bound/disk/backups", None),
            ("/bounds", None),
        ] {
            assert_eq!(served(table, Path::new(path)), expected, "{path}");
        }
        assert_eq!([49, 50].map(|device| file_system_of(table, device)), [Some("home".to_owned()), None]);
    }
}
