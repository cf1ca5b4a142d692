//! The directory of this user's caches and temporary files (decision 0641).

use std::{
    env,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
};

use nix::{sys::statvfs::statvfs, unistd::geteuid};

/// The system disk may also hold a monitor, so this much of it stays free, or a tenth if that is less.
const RESERVE_BYTES: u64 = 4 << 30;

/// Creates the directory if it is missing. Unlike `/tmp`, `/var/tmp` is on a disk.
pub(crate) fn directory() -> io::Result<PathBuf> {
    let parent = env::var_os("TMPDIR").filter(|path| !path.is_empty()).unwrap_or_else(|| "/var/tmp".into());
    let path = Path::new(&parent).join(format!("ika-backup-{}", geteuid()));
    provide_private(&path).map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
    Ok(path)
}

fn provide_private(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let found = fs::symlink_metadata(path)?;
    if !found.is_dir() || found.uid() != geteuid().as_raw() || found.mode() & 0o077 != 0 {
        return Err(io::Error::other("expected a directory that only this user can access"));
    }
    Ok(())
}

/// Fails if `bytes` more would cut into the reserve of the directory's file system.
pub(crate) fn check_room(directory: &Path, bytes: usize) -> io::Result<()> {
    let space = statvfs(directory)?;
    let [free, total] = [space.blocks_available(), space.blocks()].map(|it| it.saturating_mul(space.fragment_size()));
    if free < bytes as u64 + RESERVE_BYTES.min(total / 10) {
        return Err(io::Error::other(format!("{} has only {free} bytes free", directory.display())));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_link_an_open_directory_and_a_lack_of_space_are_refused() {
        let parent = tempfile::tempdir().unwrap();
        let [own, link] = ["own", "link"].map(|name| parent.path().join(name));
        provide_private(&own).unwrap();
        symlink(&own, &link).unwrap();
        provide_private(&link).unwrap_err();
        fs::set_permissions(&own, fs::Permissions::from_mode(0o770)).unwrap();
        provide_private(&own).unwrap_err();
        check_room(&own, 1 << 60).unwrap_err();
    }
}
