//! The connection to the kernel: mounting, and messages through `/dev/fuse`.

use std::{
    fs::File,
    io::{self, IoSlice, IoSliceMut, Read, Write},
    os::{
        fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd},
        unix::net::UnixStream,
    },
    path::Path,
    process::Command,
};

use bytes::Bytes;
use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::socket::{ControlMessageOwned, MsgFlags, recvmsg},
    unistd::{getgid, getuid},
};

use crate::{
    Options,
    loop_device::LoopDevice,
    replies::{Body, count},
};

/// The size of `fuse_out_header`.
const HEADER_BYTES: usize = 16;
/// The block size of a `fuseblk` mount.
const BLOCK_BYTES: usize = 4096;

fn settings(options: &Options) -> String {
    format!("default_permissions{}", if options.allow_other { ",allow_other" } else { "" })
}

fn mount_data(device: &File, options: &Options) -> String {
    format!("fd={},rootmode=40000,user_id={},group_id={},{}", device.as_raw_fd(), getuid(), getgid(), settings(options))
}

#[derive(Debug)]
pub(crate) struct Device(pub File);

impl Device {
    fn open() -> io::Result<File> {
        let file = File::options().read(true).write(true).open("/dev/fuse");
        file.map_err(|error| io::Error::new(error.kind(), format!("cannot open /dev/fuse: {error}")))
    }

    /// Mounts the type `fuseblk`. Also returns the mount namespace, which must stay open while the mount is served.
    /// Otherwise a process that is killed as the last one in its namespace would wait for its own reply to DESTROY.
    pub fn mount_on_block_device(source: &str, directory: &Path, options: &Options) -> io::Result<(Self, File)> {
        let namespace = File::open("/proc/self/ns/mnt")?;
        let block_device = LoopDevice::attach(source)?;
        let file = Self::open()?;
        let data = format!("{},blksize={BLOCK_BYTES}", mount_data(&file, options));
        let flags = options.kernel_flags();
        nix::mount::mount(Some(block_device.path()), directory, Some("fuseblk.ika"), flags, Some(&*data))?;
        Ok((Self(file), namespace))
    }

    /// Mounts directly, or through `fusermount3` if this process lacks the privilege.
    pub fn mount(source: &str, directory: &Path, options: &Options) -> io::Result<Self> {
        // A comma would begin another option.
        let source = source.replace([',', '\\'], "_");
        let settings = settings(options);
        let file = Self::open()?;
        let data = mount_data(&file, options);
        match nix::mount::mount(Some(&*source), directory, Some("fuse.ika"), options.kernel_flags(), Some(&*data)) {
            Ok(()) => Ok(Self(file)),
            Err(Errno::EPERM) => {
                let flags: String = options.flag_names().flat_map(|flag| [flag, ","]).collect();
                Self::mount_with_helper(directory, &format!("fsname={source},subtype=ika,{flags}{settings}"))
            }
            Err(errno) => Err(errno.into()),
        }
    }

    /// The helper returns the device through a socket, which it gets as its standard input.
    fn mount_with_helper(directory: &Path, options: &str) -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        let output = Command::new("fusermount3")
            .args(["-o", options, "--"])
            .arg(directory)
            .env("_FUSE_COMMFD", "0")
            .stdin(OwnedFd::from(theirs))
            .output()
            .map_err(|error| {
                io::Error::other(format!("cannot run fusermount3 ({error}); install fuse3 or mount as root"))
            })?;
        let (mut byte, mut space) = ([0], nix::cmsg_space!(RawFd));
        let mut data = [IoSliceMut::new(&mut byte)];
        let message = recvmsg::<()>(ours.as_raw_fd(), &mut data, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC)?;
        match message.cmsgs()?.next() {
            Some(ControlMessageOwned::ScmRights(files)) if files.len() == 1 => {
                // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
                Ok(Self(unsafe { File::from_raw_fd(files[0]) }))
            }
            _ => {
                Err(io::Error::other(format!("{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status)))
            }
        }
    }

    /// Waits for a request. Returns `None` after the unmount.
    pub fn receive(&self, buffer: &mut [u8]) -> io::Result<Option<Bytes>> {
        loop {
            match (&self.0).read(buffer) {
                Ok(length) => return Ok(Some(Bytes::copy_from_slice(&buffer[..length]))),
                Err(error) => match error.raw_os_error() {
                    Some(libc::ENODEV | libc::ECONNABORTED) => return Ok(None),
                    Some(libc::EINTR | libc::EAGAIN | libc::ENOENT) => {}
                    _ => return Err(error),
                },
            }
        }
    }

    pub fn reply(&self, unique: u64, outcome: filesystem::Result<Bytes>) {
        match outcome {
            Ok(body) => self.send(unique, 0, &body),
            Err(errno) => self.send(unique, -errno.0, &[]),
        };
    }

    /// Returns false if the kernel does not have the subject of the notice. Blocks while the kernel acts on it.
    pub fn notify(&self, code: i32, body: Body) -> bool {
        self.send(0, code, &Bytes::from(body))
    }

    /// Whether the kernel accepts a notice that older kernels do not know.
    pub fn accepts_notice(&self, code: i32, body: Body) -> bool {
        self.write(0, code, &Bytes::from(body)).is_ok()
    }

    /// Sends a notice that ends with one byte at the null address, so that the kernel fails to copy that byte.
    pub fn notify_with_unreadable_byte(&self, code: i32, body: Body) {
        let body = Bytes::from(body);
        let header = Body::default().u32s(&[count(HEADER_BYTES + body.len() + 1), code.cast_unsigned()]).u64s(&[0]);
        let notice = Bytes::from(header.bytes(&body));
        let parts = [
            libc::iovec { iov_base: notice.as_ptr().cast_mut().cast(), iov_len: notice.len() },
            libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 1 },
        ];
        // SAFETY: `writev` only reads, `notice` outlives the call, and the kernel checks the other address.
        match Errno::result(unsafe { libc::writev(self.0.as_raw_fd(), parts.as_ptr(), 2) }) {
            Err(Errno::EFAULT | Errno::ENOENT | Errno::ENODEV) => {}
            _ if !self.is_connected() => {}
            outcome => tracing::error!(?outcome, code, "the kernel has not handled a notice as expected"),
        }
    }

    fn write(&self, unique: u64, code: i32, body: &[u8]) -> io::Result<usize> {
        let header = Body::default().u32s(&[count(HEADER_BYTES + body.len()), code.cast_unsigned()]).u64s(&[unique]);
        (&self.0).write_vectored(&[IoSlice::new(&Bytes::from(header)), IoSlice::new(body)])
    }

    fn send(&self, unique: u64, code: i32, body: &[u8]) -> bool {
        let sent = self.write(unique, code, body);
        if let Err(error) = &sent
            && !matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV))
            && self.is_connected()
        {
            tracing::error!(%error, unique, code, "the kernel has refused a message");
        }
        sent.is_ok()
    }

    pub fn is_connected(&self) -> bool {
        // Only the error condition of an unmounted device ends a poll for no events.
        poll(&mut [PollFd::new(self.0.as_fd(), PollFlags::empty())], PollTimeout::ZERO) != Ok(1)
    }
}
