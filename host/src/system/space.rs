//! Free space for the backing files of OSDs.
//!
//! On btrfs, ZFS and file systems without `fallocate`, a server leaves 1 to 3 GiB more free than elsewhere.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use platform::storage::FreeSpace;

/// Bytes that must stay free beside the backing files, for metadata, logs and monitors.
const SPARE_BYTES: u64 = 1 << 30;
/// The smallest useful backing file: the journal, the metadata reserve and some data.
const OSD_SIZE_BYTES_MIN: u64 = 1 << 30;

pub(crate) fn check_osd_size(bytes: u64) -> Result<()> {
    if bytes < OSD_SIZE_BYTES_MIN {
        bail!("invalid --osd-size of {bytes} bytes: expected at least 1G");
    }
    Ok(())
}

pub(crate) fn free_bytes(directory: &Path) -> Result<u64> {
    let statistics = nix::sys::statvfs::statvfs(directory)
        .with_context(|| format!("get the free space of {}", directory.display()))?;
    Ok(statistics.blocks_available().saturating_mul(statistics.fragment_size()))
}

/// Whether too little is free for a monitor, or for the database of an OSD.
pub(crate) fn is_disk_full(directory: &Path) -> bool {
    free_bytes(directory).is_ok_and(|free| free < types::limits::MONITOR_FREE_BYTES_MIN)
}

/// The directory itself if it exists.
pub(crate) fn existing_ancestor(directory: &Path) -> Result<PathBuf> {
    let directory = std::path::absolute(directory).with_context(|| format!("resolve {}", directory.display()))?;
    directory.ancestors().find(|path| path.exists()).map(Path::to_owned).context("a file system has a root")
}

/// The free bytes of the file systems of some directories, which need not exist yet. Each file system counts once.
pub fn total_free_bytes(directories: &[PathBuf]) -> Result<u64> {
    let groups = by_file_system(directories.iter().map(PathBuf::as_path))?;
    Ok(groups.iter().map(|(free, _)| free.bytes()).fold(0, u64::saturating_add))
}

/// Groups directories, which need not exist yet, by the free space that they share.
pub(crate) fn by_file_system<'p>(
    directories: impl Iterator<Item = &'p Path>,
) -> Result<Vec<(FreeSpace, Vec<&'p Path>)>> {
    let mut groups: Vec<(FreeSpace, Vec<&Path>)> = Vec::new();
    for directory in directories {
        let existing = existing_ancestor(directory)?;
        let free = FreeSpace::of(&existing).with_context(|| format!("examine {}", existing.display()))?;
        match groups.iter_mut().find(|(other, _)| other.is_shared_with(&free)) {
            Some((_, members)) => members.push(directory),
            None => groups.push((free, vec![directory])),
        }
    }
    Ok(groups)
}

/// Refuses if the file system of a directory, which need not exist yet, has no room for backing files of this size.
pub(crate) fn check_room(directory: &Path, bytes: u64) -> Result<()> {
    if bytes == 0 {
        return Ok(());
    }
    let available = free_bytes(&existing_ancestor(directory)?)?;
    let needed = bytes.saturating_add(SPARE_BYTES);
    if needed > available {
        bail!(
            "not enough space in {}: new OSDs and a 1 GiB reserve need {} MiB, and {} MiB are free; use {}",
            directory.display(),
            needed >> 20,
            available >> 20,
            if bytes < OSD_SIZE_BYTES_MIN { "another directory" } else { "a smaller --osd-size or another --data" }
        );
    }
    Ok(())
}
