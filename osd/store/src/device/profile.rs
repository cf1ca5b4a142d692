//! What the system says of a device: the least that it reads and writes, and whether it forgets writes that were not flushed.

use std::{
    fmt, fs,
    fs::File,
    io::{Error, Result},
    os::unix::fs::{FileExt, FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    sys::stat::{major, minor},
};

use super::{AlignedBuffer, DEVICE_ALIGNMENT};

/// Bytes of the largest block that a device may have: the distance of the superblocks, so that no write touches both.
pub(crate) const BLOCK_BYTES_MAX: usize = 64 << 10;

/// What a device does with a write that it has answered. The store flushes whatever this says: the kernel leaves out the flushes that
/// a device does not need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteCache {
    /// It may keep it in memory that a loss of power empties; each commit waits for a flush.
    Volatile,
    /// It says that it keeps it, and gets no flushes: it has no cache, or a protected one.
    WriteThrough,
    /// The system names no device under this file.
    Unknown,
}

impl fmt::Display for WriteCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Volatile => "volatile",
            Self::WriteThrough => "write-through",
            Self::Unknown => "unknown",
        })
    }
}

/// A block device, or the one under a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeviceProfile {
    /// Bytes of the smallest read or write that it gets: 4 KiB, or its logical block where that is larger.
    pub block_bytes: usize,
    /// What it does with writes.
    pub write_cache: WriteCache,
}

impl DeviceProfile {
    pub(super) fn of(file: &File) -> Result<Self> {
        let found = file.metadata()?;
        let device = if found.file_type().is_block_device() { found.rdev() } else { found.dev() };
        let folder = PathBuf::from(format!("/sys/dev/block/{}:{}", major(device), minor(device)));
        Ok(Self { block_bytes: block_bytes(file)?, write_cache: write_cache(&folder) })
    }
}

/// By trying, which works for every device and file system: direct I/O refuses less than a block.
fn block_bytes(file: &File) -> Result<usize> {
    let mut buffer = AlignedBuffer::zeroed(BLOCK_BYTES_MAX);
    let mut bytes = DEVICE_ALIGNMENT;
    // Any other error is for whoever needs these bytes: the other superblock may do.
    while file.read_at(&mut buffer[..bytes], 0).is_err_and(|error| error.raw_os_error() == Some(Errno::EINVAL as i32)) {
        bytes *= 2;
        if bytes > BLOCK_BYTES_MAX {
            return Err(Error::other(format!(
                "its blocks have more than {BLOCK_BYTES_MAX} bytes; format it with smaller ones"
            )));
        }
    }
    Ok(bytes)
}

/// By `queue/write_cache` of sysfs. A partition has no queue of its own; its folder lies in its disk's.
fn write_cache(folder: &Path) -> WriteCache {
    let read = |name| fs::read_to_string(folder.join(name));
    match read("queue/write_cache").or_else(|_| read("../queue/write_cache")).as_deref().map(str::trim) {
        Ok("write back") => WriteCache::Volatile,
        Ok("write through") => WriteCache::WriteThrough,
        _ => WriteCache::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_has_the_cache_of_its_disk() {
        let system = tempfile::tempdir().expect("a folder");
        let (disk, partition) = (system.path().join("sda"), system.path().join("sda/sda1"));
        fs::create_dir_all(&partition).expect("make");
        assert_eq!(write_cache(&partition), WriteCache::Unknown);
        fs::create_dir(disk.join("queue")).expect("make");
        for (word, cache) in [("write back\n", WriteCache::Volatile), ("write through\n", WriteCache::WriteThrough)] {
            fs::write(disk.join("queue/write_cache"), word).expect("write");
            assert_eq!((write_cache(&disk), write_cache(&partition)), (cache, cache));
        }
    }
}
