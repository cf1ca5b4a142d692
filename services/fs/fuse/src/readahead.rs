//! The readahead of a mount. INIT can only lower the kernel's default of 128 KiB, so the mount raises it through sysfs.

use std::{fs, io, path::Path};

use platform::mount_table::{self, MountEntry};

/// Keeps several reads of the largest size in flight. A page fault also reads this much around its page.
const READAHEAD_KIB: &str = "2048";

/// Needs root, and must follow the reply to INIT. `directory` is canonical.
pub(crate) fn enlarge(directory: &Path) -> io::Result<()> {
    // A `stat` of the directory would wait for this process.
    let name = backing_device(&mount_table::read()?, directory).ok_or(io::ErrorKind::NotFound)?;
    fs::write(format!("/sys/class/bdi/{name}/read_ahead_kb"), READAHEAD_KIB)
}

/// The name in `/sys/class/bdi` of the newest FUSE mount on a directory.
fn backing_device(mounts: &[MountEntry], directory: &Path) -> Option<String> {
    mounts.iter().rev().filter(|mount| mount.point == directory).find_map(|mount| match mount.file_system.as_str() {
        "fuse.ika" => Some(mount.device.clone()),
        "fuseblk.ika" => Some(format!("{}-fuseblk", mount.device)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_mount_on_the_directory_names_the_device() {
        let table = b"30 1 0:48 / /a\\040b rw - fuse.ika home rw\n\
            31 30 7:0 / /a\\040b rw shared:5 - fuseblk.ika /dev/loop0 rw\n\
            32 1 0:49 / /c rw - fuse.ika home rw\n\
            33 1 8:1 / /d rw - ext4 /dev/sda1 rw\n";
        let name = |directory: &str| backing_device(&mount_table::parse(table), Path::new(directory));
        assert_eq!(name("/a b").as_deref(), Some("7:0-fuseblk"));
        assert_eq!(name("/c").as_deref(), Some("0:49"));
        assert_eq!(name("/d"), None);
    }
}
