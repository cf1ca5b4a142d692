//! A block device or a file of the operating system, past its page cache.
//!
//! Opened with O_DIRECT, so that a write is one device write and memory is not used twice; where the file system
//! does not know O_DIRECT (tmpfs), through the page cache, which `flush` makes durable all the same.
//! Locked for as long as it is open: two daemons on one device would destroy it
//! (docs/internals/invariants.md#device-identity). A block device is also claimed with O_EXCL, because `mkfs`, `mount`,
//! LVM and `wipefs` ignore the advisory lock but respect the kernel's claim.

use std::{
    fs::{File, OpenOptions, TryLockError},
    io::{ErrorKind, Seek, SeekFrom},
    os::{
        fd::AsRawFd,
        unix::fs::{FileExt, FileTypeExt, OpenOptionsExt},
    },
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::sync_channel,
    },
    time::Duration,
};

use nix::{
    errno::Errno,
    fcntl::{FallocateFlags, OFlag, PosixFadviseAdvice, fallocate, posix_fadvise},
    libc::{RWF_DSYNC, iovec, pwritev2},
    sys::{
        statfs::{BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, FUSE_SUPER_MAGIC, FsType, XFS_SUPER_MAGIC, fstatfs},
        statvfs::fstatvfs,
    },
    unistd::syncfs,
};
use types::{DeviceCounts, Error, Result};

use super::{
    AlignedBuffer, BlockDevice, DEVICE_ALIGNMENT, DeviceProfile, ReadDone, read_at_once,
    read_queue::{ReadQueue, Request},
    read_ring::ReadRing,
    ring,
    tally::Tally,
};

// BLKDISCARD of linux/fs.h: `_IO(0x12, 119)`, with the address of {offset, length}.
nix::ioctl_write_ptr_bad!(block_discard, nix::request_code_none!(0x12, 119), [u64; 2]);

/// How long the lock is waited for: longer than the writes under way of a killed process take, shorter than patience.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(3);

/// The pause between attempts to claim a busy block device.
const CLAIM_RETRY: Duration = Duration::from_millis(50);

/// btrfs, ZFS and bcachefs. They write every block to a new location, so a reservation guarantees nothing.
const COPY_ON_WRITE: [FsType; 3] = [BTRFS_SUPER_MAGIC, FsType(0x2fc1_2fc1), FsType(0xca45_1a4e)];
/// The least and the most free space that a growing file leaves on a file system without reservations.
const MARGIN_BYTES: [u64; 2] = [1 << 30, 3 << 30];
/// What writers of 1 GiB/s can take between two commits of btrfs, which are 30 s apart by default.
const UNCOMMITTED_BYTES_MAX: u64 = 30 << 30;
/// btrfs makes an extent of each reservation, and frees none of it while one of its blocks is in use.
const BTRFS_EXTENT_BYTES: u64 = 4 << 20;

/// A device of the operating system.
pub struct FileDevice {
    path: Arc<Path>,
    file: Arc<File>,
    size_bytes: AtomicU64,
    /// Set once the file system has rejected `fallocate`.
    lacks_fallocate: AtomicBool,
    /// Whether space was reserved since the last flush.
    has_new_reservation: AtomicBool,
    /// Whether the last reservation exceeded the largest file size.
    is_at_size_limit: AtomicBool,
    /// Whether a write may ask to be durable when it returns: the kernel itself sees to it here. Others, such as file systems in
    /// user space, may leave it to somebody who forgets it.
    syncs_writes: bool,
    /// `None` where the kernel has no io_uring, or forbids it.
    reads: Option<ReadRing>,
    tally: Tally,
}

impl FileDevice {
    /// Opens and locks what is there.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let failed = |doing: &str, error: &dyn std::fmt::Display| {
            Error::closed(format!("{doing} device {}: {error}", path.display()))
        };
        let open = |flags: OFlag| open_exclusively(path, flags);
        let mut file = match open(OFlag::O_DIRECT | OFlag::O_CLOEXEC) {
            Err(error) if error.raw_os_error() == Some(Errno::EINVAL as i32) => open(OFlag::O_CLOEXEC),
            Ok(file) if refuses_direct_writes(&file, path) => open(OFlag::O_CLOEXEC),
            opened => opened,
        }
        .map_err(|error| failed("open", &error))?;
        lock(&file).map_err(|error| failed("lock", &error))?;
        // Without O_DIRECT, readahead would make a bad sector fail the reads of its neighbours.
        if let Err(error) = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_RANDOM) {
            tracing::debug!(%error, "cannot turn off the readahead of the device");
        }
        let size = file.seek(SeekFrom::End(0)).map_err(|error| failed("measure", &error))?;
        let (size_bytes, lacks_fallocate) = ((size - size % DEVICE_ALIGNMENT as u64).into(), false.into());
        let file = Arc::new(file);
        let reads = ReadRing::new();
        let reads = reads
            .inspect_err(|error| tracing::info!(%error, "io_uring is unavailable; using synchronous reads and writes"))
            .ok();
        let syncs_writes = syncs_writes(&file).map_err(|error| failed("look at", &error))?;
        Ok(Self {
            path: path.into(),
            file,
            size_bytes,
            has_new_reservation: AtomicBool::new(false),
            lacks_fallocate,
            is_at_size_limit: false.into(),
            syncs_writes,
            reads,
            tally: Tally::default(),
        })
    }

    /// Makes a file of this size with all its blocks allocated, for clusters without spare block devices.
    /// Refuses to touch a file that exists.
    pub fn create_file(path: &Path, size_bytes: u64) -> Result<()> {
        let failed = |error: &dyn std::fmt::Display| {
            Error::invalid(format!("create {} with {size_bytes} bytes: {error}", path.display()))
        };
        let file = OpenOptions::new().write(true).create_new(true).open(path).map_err(|error| failed(&error))?;
        let length = i64::try_from(size_bytes).map_err(|error| failed(&error))?;
        nix::fcntl::posix_fallocate(&file, 0, length).map_err(|error| failed(&error))?;
        file.sync_all().map_err(|error| failed(&error))
    }

    /// What the system says of it.
    pub(super) fn profile(&self) -> Result<DeviceProfile> {
        DeviceProfile::of(&self.file).map_err(|error| self.failed("look at", &error))
    }

    pub(super) fn is_at_size_limit(&self) -> bool {
        self.is_at_size_limit.load(Ordering::Relaxed)
    }

    /// Cuts off what a failed reservation has added to the file, and makes the length durable.
    pub(super) fn fix_length(&self) -> Result<()> {
        let fixed = self.file.set_len(self.size_bytes()).and_then(|()| self.file.sync_all());
        fixed.map_err(|error| self.failed("set the length of", &error))
    }

    fn failed(&self, doing: &str, error: &std::io::Error) -> Error {
        Error::closed(format!("{doing} device {}: {error}", self.path.display()))
    }
}

/// Opens a device for reading and writing, and claims it if it is a block device. The claim of a process that was just
/// killed lasts until the kernel has completed that process's writes, so a busy device is tried again for a while.
#[expect(clippy::disallowed_methods, reason = "the kernel offers no event for the end of a claim")]
fn open_exclusively(path: &Path, flags: OFlag) -> std::io::Result<File> {
    let is_block_device = std::fs::metadata(path)?.file_type().is_block_device();
    let flags = if is_block_device { flags | OFlag::O_EXCL } else { flags };
    for _ in 0..LOCK_WAIT_MAX.as_millis() / CLAIM_RETRY.as_millis() {
        match OpenOptions::new().read(true).write(true).custom_flags(flags.bits()).open(path) {
            Err(error) if error.kind() == ErrorKind::ResourceBusy => std::thread::sleep(CLAIM_RETRY),
            opened => return opened,
        }
    }
    let message = "the device is in use: another process has it open, it is mounted, or it is part of another device";
    Err(std::io::Error::new(ErrorKind::ResourceBusy, message))
}

/// A FUSE file system such as mergerfs may accept O_DIRECT in `open`, and refuse it in `write`. This tries a write to
/// a file beside the device. Any other error is left to the device's own writes.
fn refuses_direct_writes(file: &File, path: &Path) -> bool {
    let write = || {
        if !file.metadata()?.is_file() || fstatfs(file)?.filesystem_type() != FUSE_SUPER_MAGIC {
            return Ok(());
        }
        let (probe, mut options) = (path.canonicalize()?.with_added_extension("ika-probe"), OpenOptions::new());
        let opened = options.write(true).create(true).truncate(false).custom_flags(OFlag::O_DIRECT.bits()).open(&probe);
        let written = opened?.write_all_at(&AlignedBuffer::zeroed(DEVICE_ALIGNMENT), 0);
        written.and(std::fs::remove_file(&probe))
    };
    write().is_err_and(|error: std::io::Error| error.raw_os_error() == Some(Errno::EINVAL as i32))
}

fn syncs_writes(file: &File) -> std::io::Result<bool> {
    Ok(file.metadata()?.file_type().is_block_device()
        || [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC].contains(&fstatfs(file)?.filesystem_type()))
}

fn is_on_btrfs(file: &File) -> nix::Result<bool> {
    Ok(fstatfs(file)?.filesystem_type() == BTRFS_SUPER_MAGIC)
}

fn allocate(file: &File, mut offset: u64, end: u64) -> nix::Result<()> {
    let length_max = if is_on_btrfs(file)? { BTRFS_EXTENT_BYTES } else { u64::MAX };
    while offset < end {
        let length = (end - offset).min(length_max);
        fallocate(file, FallocateFlags::empty(), offset.cast_signed(), length.cast_signed())?;
        offset += length;
    }
    Ok(())
}

/// btrfs can report a reservation as free until its next commit. Forces that commit if the margin is within reach.
fn update_free_space(file: &File) -> nix::Result<()> {
    if !is_on_btrfs(file)? {
        return Ok(());
    }
    let space = fstatvfs(file)?;
    let free = space.blocks_available().saturating_mul(space.fragment_size());
    if free < MARGIN_BYTES[1] + UNCOMMITTED_BYTES_MAX { syncfs(file) } else { Ok(()) }
}

fn failed_read(path: &Path, offset: u64, error: &std::io::Error) -> Error {
    Error::closed(format!("read at {offset} from device {}: {error}", path.display()))
}

/// Locks an open device, and waits for that a little: of a process that was killed, writes under way keep the file open
/// until the kernel has ended them, which may be after the process is gone.
fn lock(file: &File) -> std::io::Result<()> {
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => {}
        Err(TryLockError::Error(error)) => return Err(error),
        Ok(()) => return Ok(()),
    }
    // The lock belongs to the opened file, which both handles share.
    let handle = file.try_clone()?;
    let (locked, waiting) = sync_channel(1);
    std::thread::spawn(move || drop(locked.send(handle.lock())));
    waiting.recv_timeout(LOCK_WAIT_MAX).unwrap_or_else(|_| {
        Err(std::io::Error::new(ErrorKind::WouldBlock, "another process has it open; stop that process first"))
    })
}

impl BlockDevice for FileDevice {
    fn name(&self) -> String {
        self.path.display().to_string()
    }

    fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Ordering::Relaxed)
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()> {
        self.tally.read(buffer.len());
        self.file.read_exact_at(buffer, offset).map_err(|error| failed_read(&self.path, offset, &error))
    }

    fn reads_alone(&self) -> bool {
        self.reads.is_some()
    }

    fn begin_read(&self, offset: u64, buffer: AlignedBuffer, queue: Option<&mut ReadQueue>, done: ReadDone) {
        let Some(ring) = &self.reads else { return read_at_once(self, offset, buffer, done) };
        self.tally.read(buffer.len());
        let path = Arc::clone(&self.path);
        let filled = move |filled: std::io::Result<_>| done(filled.map_err(|error| failed_read(&path, offset, &error)));
        let request = Request { file: Arc::clone(&self.file), offset, buffer, done: Box::new(filled) };
        match queue {
            Some(queue) if queue.has_room() => queue.begin(request),
            _ => ring.begin(request),
        }
    }

    fn write(&self, offset: u64, buffer: &[u8]) -> Result<()> {
        self.tally.write(buffer.len());
        self.file.write_all_at(buffer, offset).map_err(|error| self.failed(&format!("write at {offset} to"), &error))
    }

    fn write_many(&self, writes: &[(u64, &[u8])]) -> Result<()> {
        if let [(offset, buffer)] = writes {
            return self.write(*offset, buffer);
        }
        writes.iter().for_each(|(_, buffer)| self.tally.write(buffer.len()));
        ring::write_all(&self.file, writes).map_err(|error| self.failed("write many pieces to", &error))
    }

    fn discard(&self, offset: u64, length: u64) -> Result<()> {
        let failed = |error: nix::Error| Error::closed(format!("discard from device {}: {error}", self.path.display()));
        let kind = self.file.metadata().map_err(|error| self.failed("look at", &error))?.file_type();
        if kind.is_block_device() {
            let range = [offset, length];
            // SAFETY: the request reads two 64-bit integers at the address, and they live until it returns.
            unsafe { block_discard(self.file.as_raw_fd(), &range) }.map(drop).map_err(failed)
        } else {
            let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
            let (offset, length) = (offset.cast_signed(), length.cast_signed());
            fallocate(&self.file, hole, offset, length).map_err(failed)
        }
    }

    fn reserve(&self, offset: u64, length: u64) -> Result<()> {
        let end = offset + length;
        let reserved = loop {
            match allocate(&self.file, offset, end) {
                Err(Errno::EINTR) => {}
                Err(Errno::EOPNOTSUPP) => {
                    if !self.lacks_fallocate.swap(true, Ordering::Relaxed) {
                        tracing::warn!(device = self.name(), "the file system lacks fallocate; keeping a margin free");
                    }
                    break if end > self.size_bytes() { self.file.set_len(end) } else { Ok(()) };
                }
                reserved => break reserved.map_err(std::io::Error::from),
            }
        };
        let is_too_large = reserved.as_ref().is_err_and(|error| error.kind() == ErrorKind::FileTooLarge);
        self.is_at_size_limit.store(is_too_large, Ordering::Relaxed);
        reserved.map_err(|error| self.failed(&format!("reserve {length} bytes for"), &error))?;
        self.size_bytes.fetch_max(end, Ordering::Relaxed);
        self.has_new_reservation.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn available_bytes(&self) -> Result<u64> {
        let failed = |errno: Errno| self.failed("get the free space for", &errno.into());
        let (space, kind) = (fstatvfs(&self.file).map_err(failed)?, fstatfs(&self.file).map_err(failed)?);
        let is_unreserved =
            COPY_ON_WRITE.contains(&kind.filesystem_type()) || self.lacks_fallocate.load(Ordering::Relaxed);
        let free = space.blocks_available().saturating_mul(space.fragment_size());
        if !is_unreserved {
            return Ok(free);
        }
        // The margin covers the store's spare, which is at most an eighth of the file.
        let [least, most] = MARGIN_BYTES;
        let margin = (least + self.size_bytes() / 8).min(most);
        // Of each nine bytes beyond it, one will go to the margin.
        let beyond = free.saturating_sub(margin);
        Ok(beyond - (beyond / 9).min(most - margin))
    }

    fn flush(&self) -> Result<()> {
        self.tally.flush();
        self.file.sync_data().map_err(|error| self.failed("flush", &error))?;
        // This error can be that of another program's file.
        if self.has_new_reservation.swap(false, Ordering::Relaxed)
            && let Err(error) = update_free_space(&self.file)
        {
            tracing::warn!(device = self.name(), %error, "cannot sync the file system; it may overstate its free space");
        }
        Ok(())
    }

    /// One call of the system instead of two, and one command where the device can write past its cache.
    fn write_durably(&self, offset: u64, buffer: &[u8]) -> Result<()> {
        if self.syncs_writes {
            let piece = iovec { iov_base: buffer.as_ptr().cast_mut().cast(), iov_len: buffer.len() };
            // SAFETY: the call reads the one piece, which is borrowed until it returns.
            let written =
                unsafe { pwritev2(self.file.as_raw_fd(), &raw const piece, 1, offset.cast_signed(), RWF_DSYNC) };
            match Errno::result(written) {
                Ok(written) if written.cast_unsigned() == buffer.len() => {
                    self.tally.write(buffer.len());
                    self.tally.flush();
                    return Ok(());
                }
                // The kernel may write less than asked; then all of it goes again, the plain way.
                Ok(_) | Err(Errno::EINTR) => {}
                // An emulator or a sandbox may lack the call or its flag. Nothing has been written then.
                Err(Errno::EOPNOTSUPP | Errno::ENOSYS) => {}
                Err(errno) => return Err(self.failed(&format!("write at {offset} to"), &errno.into())),
            }
        }
        self.write(offset, buffer)?;
        self.flush()
    }

    fn counts(&self) -> DeviceCounts {
        self.tally.counts()
    }
}

#[cfg(test)]
mod tests {
    use nix::libc::{self, BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, sock_filter, sock_fprog};

    use super::*;

    /// Makes `pwritev2` fail on this thread.
    fn fail_pwritev2(errno: Errno) -> nix::Result<()> {
        let instruction = |code: u32, jf, k| sock_filter { code: code.try_into().unwrap(), jt: 0, jf, k };
        let mut filter = [
            instruction(BPF_LD | BPF_ABS, 0, 0),
            instruction(BPF_JMP | BPF_JEQ, 1, libc::SYS_pwritev2.try_into().unwrap()),
            instruction(BPF_RET, 0, libc::SECCOMP_RET_ERRNO | errno as u32),
            instruction(BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
        ];
        let program = sock_fprog { len: 4, filter: filter.as_mut_ptr() };
        let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
        nix::sys::prctl::set_no_new_privs()?;
        // SAFETY: the kernel copies the program and its four instructions, which live until the call returns.
        Errno::result(unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) }).map(drop)
    }

    #[test]
    fn a_durable_write_needs_no_pwritev2_but_reports_its_io_errors() {
        for (errno, is_written) in [(Errno::ENOSYS, true), (Errno::EOPNOTSUPP, true), (Errno::EIO, false)] {
            let check = move || {
                let file = tempfile::NamedTempFile::new().unwrap();
                std::fs::write(&file, [1; 4096]).unwrap();
                let mut device = FileDevice::open(file.path()).unwrap();
                device.syncs_writes = true;
                if let Err(error) = fail_pwritev2(errno) {
                    return tests_kit::skip(format!("cannot install a seccomp filter: {error}"));
                }
                assert_eq!(device.write_durably(0, &AlignedBuffer::zeroed(4096)).is_ok(), is_written);
                assert_eq!(std::fs::read(&file).unwrap() == [0; 4096], is_written);
                assert_eq!(device.counts().flushes, u64::from(is_written));
            };
            std::thread::spawn(check).join().unwrap();
        }
    }
}
