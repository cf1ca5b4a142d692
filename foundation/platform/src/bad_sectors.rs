//! The errors with which a disk fails a read.

use std::io;

/// `EIO`, then `EBADE` (a wrong checksum on ZFS), `ENODATA` (a medium error), `EBADMSG` (a wrong checksum on ext4 and
/// XFS) and `EILSEQ` (failed protection information), as Linux numbers them on x86, ARM and RISC-V.
const ERRNOS: [i32; 5] = [5, 52, 61, 74, 84];

/// Whether the disk has failed a read. That may be temporary.
pub fn is_bad_sector(error: &io::Error) -> bool {
    error.raw_os_error().is_some_and(|errno| ERRNOS.contains(&errno))
}

/// Whether a message of a C library, which has no errno, describes such a failure.
pub fn names_bad_sector(message: &str) -> bool {
    ERRNOS.iter().any(|errno| {
        let description = io::Error::from_raw_os_error(*errno).to_string();
        description.split(" (os error").next().is_some_and(|cause| message.contains(cause))
    })
}

#[cfg(test)]
#[test]
fn a_medium_error_is_a_bad_sector_and_a_full_disk_is_not() {
    assert_eq!([61, 28].map(|errno| is_bad_sector(&io::Error::from_raw_os_error(errno))), [true, false]);
    let messages = ["pread 7.sst: No data available", "Input/output error", "7.sst: No space left on device"];
    assert_eq!(messages.map(names_bad_sector), [true, true, false]);
}
