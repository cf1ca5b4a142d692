//! Reads from the kernel's mount table which mounts may be served by an ika cluster.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// Where the files of a mount come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Served {
    /// The name of a file system, and a path in it.
    Fuse(String, PathBuf),
    /// A path in the pseudo file system of an NFS server.
    Nfs(PathBuf),
}

/// One line of `/proc/self/mountinfo`.
struct Mount<'a> {
    /// `MAJOR:MINOR`
    device: &'a str,
    /// The directory of the mounted file system that a bind mount shows.
    root: PathBuf,
    point: PathBuf,
    kind: &'a str,
    source: String,
}

fn mounts(table: &str) -> impl Iterator<Item = Mount<'_>> {
    let unescape = |text: &str| text.replace("\\040", " ").replace("\\011", "\t").replace("\\134", "\\");
    table.lines().filter_map(move |line| {
        let [_, _, device, root, point, .., kind, source, _] = line.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Mount {
            device,
            root: unescape(root).into(),
            point: unescape(point).into(),
            kind,
            source: unescape(source),
        })
    })
}

impl Mount<'_> {
    /// `below` is relative to the mount point.
    fn serves(&self, below: &Path) -> Option<Served> {
        let inside = |base: &str| Some(Path::new("/").join(base).join(self.root.strip_prefix("/").ok()?).join(below));
        let source = match self.kind {
            "nfs" | "nfs4" => return inside(&self.source[self.source.find(":/")? + 1..]).map(Served::Nfs),
            "fuse.ika" => self.source.clone(),
            // Such a mount has a loop device as its source. The name of that device's file has the real one.
            "fuseblk.ika" => {
                let file = fs::read_to_string(format!("/sys/dev/block/{}/loop/backing_file", self.device)).ok()?;
                file.trim_end().strip_prefix("/memfd:ika:")?.strip_suffix(" (deleted)")?.to_owned()
            }
            _ => return None,
        };
        let (file_system, base) = source.split_once(':').unwrap_or((&source, "/"));
        Some(Served::Fuse(file_system.to_owned(), inside(base)?))
    }
}

/// What a canonical path is to its file server, if that may be ika.
pub(super) fn served(table: &str, path: &Path) -> Option<Served> {
    // Of mounts on one directory, the last one is visible.
    let above = mounts(table).filter(|mount| path.starts_with(&mount.point));
    let mount = above.max_by_key(|mount| mount.point.as_os_str().len())?;
    mount.serves(path.strip_prefix(&mount.point).ok()?)
}

/// The name of the ika file system that is mounted with this device number.
pub(super) fn file_system_of(table: &str, device: u64) -> Option<String> {
    let device = format!("{}:{}", nix::libc::major(device), nix::libc::minor(device));
    match mounts(table).find(|mount| mount.device == device)?.serves(Path::new(""))? {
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
