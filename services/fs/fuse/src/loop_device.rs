//! An empty block device for a `fuseblk` mount. Only that type receives `syncfs`, and makes `umount` wait (decision 0532).
//!
//! `sync` and `syncfs` reach such a mount from Linux 6.18 on, and any mount by root if the kernel offers
//! `FUSE_HAS_SYNCFS`. Otherwise the flush of open files starts up to two seconds later.

use std::{
    fs::{self, File},
    io,
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    sys::memfd::{MFdFlags, memfd_create},
};

/// The requests and the flag of `linux/loop.h`.
const CONTROL_GET_FREE: u16 = 0x4c82;
const CONFIGURE: u16 = 0x4c0a;
const AUTOCLEAR: u32 = 4;
/// The 32-bit words of `loop_config`, and the index of `info.lo_flags` among them. The backing file comes first.
const CONFIG_WORDS: usize = 76;
const FLAGS_WORD: usize = 15;
const DEVICE_BYTES: u64 = 1 << 20;
/// Attempts to take a free device before another process does.
const ATTEMPTS_MAX: usize = 16;
/// The kernel's limit for the name of a memory file.
const NAME_BYTES_MAX: usize = 249;

/// The kernel detaches the device when neither this value nor a mount uses it.
#[derive(Debug)]
pub(crate) struct LoopDevice {
    path: PathBuf,
    _open: File,
}

fn open(path: &Path) -> io::Result<File> {
    let file = File::options().read(true).write(true).open(path);
    file.map_err(|error| io::Error::new(error.kind(), format!("cannot open {}: {error}", path.display())))
}

/// The mount table shows only the device, so its backing file carries the source of the mount.
fn backing_name(source: &str) -> String {
    let name = format!("ika:{source}");
    name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}

impl LoopDevice {
    /// Whether a directory is the root of a mount of `source` on such a device.
    pub fn is_mounted(source: &str, directory: &Path) -> bool {
        let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
        let own = device(directory).filter(|&own| Some(own) != directory.parent().and_then(device));
        let backing = own.and_then(|own| {
            platform::mount_table::source_on_loop_device(&format!("{}:{}", libc::major(own), libc::minor(own)))
        });
        backing.is_some_and(|backing| format!("ika:{backing}") == backing_name(source))
    }

    /// Needs root and Linux 5.8.
    pub fn attach(source: &str) -> io::Result<Self> {
        let control = open(Path::new("/dev/loop-control"))?;
        let backing = File::from(memfd_create(&*backing_name(source), MFdFlags::MFD_CLOEXEC)?);
        backing.set_len(DEVICE_BYTES)?;
        let mut config = [0u32; CONFIG_WORDS];
        config[0] = backing.as_raw_fd().cast_unsigned();
        config[FLAGS_WORD] = AUTOCLEAR;
        for _ in 0..ATTEMPTS_MAX {
            // SAFETY: the request has no argument.
            let number = Errno::result(unsafe { libc::ioctl(control.as_raw_fd(), CONTROL_GET_FREE.into()) })?;
            let path = PathBuf::from(format!("/dev/loop{number}"));
            let device = open(&path)?;
            // SAFETY: the kernel only reads `config`, which has the size of `loop_config`.
            match Errno::result(unsafe { libc::ioctl(device.as_raw_fd(), CONFIGURE.into(), config.as_ptr()) }) {
                Err(Errno::EBUSY) => {}
                outcome => return outcome.map(|_| Self { path, _open: device }).map_err(io::Error::from),
            }
        }
        Err(Errno::EBUSY.into())
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}
