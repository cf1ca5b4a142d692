//! Recognizes a mount point whose file system is missing, which looks like the empty directory of a new server.
//!
//! A degraded start does not use an empty directory on the root file system, on the file system of the first directory,
//! or on an unmounted entry of `/etc/fstab`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, bail};

/// Refuses a directory on or below an empty mount point of `/etc/fstab` that is not mounted.
pub(super) fn check_mounted(directory: &Path) -> Result<()> {
    // Containers often lack either file.
    let (Ok(fstab), Ok(mounts)) = (fs::read_to_string("/etc/fstab"), fs::read_to_string("/proc/self/mounts")) else {
        return Ok(());
    };
    let is_empty = |point: &PathBuf| !fs::read_dir(point).is_ok_and(|mut entries| entries.next().is_some());
    let Some(point) = unmounted(&fstab, &mounts, directory).find(is_empty) else { return Ok(()) };
    bail!(
        "{} is a mount point in /etc/fstab, but is not mounted; mount it, or remove its entry to keep data there",
        point.display()
    )
}

fn unmounted<'a>(fstab: &'a str, mounts: &'a str, directory: &'a Path) -> impl Iterator<Item = PathBuf> + 'a {
    let is_missing = move |point: &PathBuf| !mount_points(mounts).any(|mounted| mounted == *point);
    mount_points(fstab).filter(move |point| directory.starts_with(point)).filter(is_missing)
}

/// The second column of a table in the format of fstab(5).
fn mount_points(table: &str) -> impl Iterator<Item = PathBuf> {
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    entries.filter_map(|line| line.split_whitespace().nth(1)).map(|point| point.replace("\\040", " ").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_mount_point_above_the_directory_counts() {
        let fstab = "UUID=1 / ext4 defaults 0 1\n#UUID=2 /old xfs\nUUID=3 none swap\n\
                     UUID=4 /disk\\0401/ xfs nofail\nUUID=5 /disk2 xfs nofail\n";
        let mounts = "/dev/sda1 / ext4 rw 0 0\n/dev/sdc /disk2 xfs rw 0 0\n";
        let missing = |directory| unmounted(fstab, mounts, Path::new(directory)).collect::<Vec<_>>();
        assert_eq!(missing("/disk 1/ika"), [Path::new("/disk 1")]);
        assert!(["/disk2/ika", "/disk 10", "/old"].map(missing).iter().all(Vec::is_empty));
    }
}
