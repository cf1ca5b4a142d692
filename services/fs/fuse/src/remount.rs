//! `mount -o remount`: changes the kernel's flags of a mount that another process serves.

use std::{io, os::unix::fs::chown, path::Path};

use nix::{
    errno::Errno,
    mount::{MsFlags, mount},
    sys::statvfs::{FsFlags, statvfs},
};

use crate::Options;

fn set_flags(directory: &Path, flags: MsFlags) -> io::Result<()> {
    mount(None::<&str>, directory, None::<&str>, flags | MsFlags::MS_REMOUNT, None::<&str>).map_err(|errno| match errno
    {
        Errno::EBUSY => io::Error::other("a file is open for writing"),
        Errno::EPERM => io::Error::other("only root can remount"),
        errno => errno.into(),
    })
}

/// Applies the flags in `options`, such as `ro`, to the ika mount on the canonical path `directory`.
pub fn remount(directory: &Path, options: &Options) -> io::Result<()> {
    let mounts = platform::mount_table::read()?;
    let top = mounts.iter().rfind(|mount| mount.point == directory);
    if !top.is_some_and(|mount| matches!(&*mount.file_system, "fuse.ika" | "fuseblk.ika")) {
        return Err(io::Error::other("no file system of ika is mounted there"));
    }
    let was_read_only = statvfs(directory)?.flags().contains(FsFlags::ST_RDONLY);
    set_flags(directory, options.kernel_flags())?;
    // A process that was started with `ro` refuses every change, also one that would have no effect.
    let is_refusal = |error: io::Error| error.kind() == io::ErrorKind::ReadOnlyFilesystem;
    if was_read_only && !options.is_read_only() && chown(directory, None, None).is_err_and(is_refusal) {
        set_flags(directory, options.kernel_flags() | MsFlags::MS_RDONLY)?;
        return Err(io::Error::other("it was mounted read-only; unmount it, and mount it without `ro`"));
    }
    Ok(())
}
