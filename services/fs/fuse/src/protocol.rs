//! Parses the requests of the kernel. The layouts are those of `linux/fuse.h`, in the host's byte order.

#![allow(missing_docs, reason = "the names are those of the kernel's interface")]

use bytes::{Buf, Bytes};
use filesystem::{Errno, Lock, LockKind, Result, SetAttr, SetTime, Timestamp, kernel::Route};

/// The flags of INIT.
pub mod feature {
    pub const ASYNC_READ: u64 = 1;
    pub const POSIX_LOCKS: u64 = 1 << 1;
    pub const EXPORT_SUPPORT: u64 = 1 << 4;
    pub const BIG_WRITES: u64 = 1 << 5;
    pub const DONT_MASK: u64 = 1 << 6;
    pub const FLOCK_LOCKS: u64 = 1 << 10;
    pub const AUTO_INVAL_DATA: u64 = 1 << 12;
    pub const READDIRPLUS: u64 = 1 << 13;
    pub const ASYNC_DIO: u64 = 1 << 15;
    pub const PARALLEL_DIROPS: u64 = 1 << 18;
    pub const POSIX_ACL: u64 = 1 << 20;
    pub const MAX_PAGES: u64 = 1 << 22;
    pub const CACHE_SYMLINKS: u64 = 1 << 23;
    pub const HANDLE_KILLPRIV_V2: u64 = 1 << 28;
    pub const SETXATTR_EXT: u64 = 1 << 29;
    pub const INIT_EXT: u64 = 1 << 30;
    pub const EXPIRE_ONLY: u64 = 1 << 35;
    pub const DIRECT_IO_ALLOW_MMAP: u64 = 1 << 36;
    pub const RESEND: u64 = 1 << 39;
    pub const SYNCFS: u64 = 1 << 44;
    /// The mount option `nocache`. It is recorded with the flags, and never sent to the kernel.
    pub const NO_CACHE: u64 = 1 << 62;
    /// The mount option `intr`. It is recorded with the flags, and never sent to the kernel.
    pub const INTERRUPTIBLE: u64 = 1 << 63;
}

/// The bits of `fuse_setattr_in::valid`.
mod valid {
    pub const MODE: u32 = 1;
    pub const UID: u32 = 1 << 1;
    pub const GID: u32 = 1 << 2;
    pub const SIZE: u32 = 1 << 3;
    pub const ATIME: u32 = 1 << 4;
    pub const MTIME: u32 = 1 << 5;
    pub const HANDLE: u32 = 1 << 6;
    pub const ATIME_NOW: u32 = 1 << 7;
    pub const MTIME_NOW: u32 = 1 << 8;
    pub const KILL_SUIDGID: u32 = 1 << 11;
}

const WRITE_CACHE: u32 = 1;
/// The kernel names a lock owner only in the reads and writes that bypass the page cache.
const HAS_LOCK_OWNER: u32 = 1 << 1;
const WRITE_KILL_SUIDGID: u32 = 1 << 2;
const LK_FLOCK: u32 = 1;
const ACL_KILL_SGID: u32 = 1;

#[derive(Debug, Clone, Copy)]
pub struct Header {
    pub unique: u64,
    pub node: u64,
    pub uid: u32,
    pub gid: u32,
    /// The calling thread, or zero if it is not in the mount's PID namespace.
    pub thread: u32,
}

#[derive(Debug)]
pub enum Message {
    Init {
        major: u32,
        readahead_bytes: u32,
        features: u64,
    },
    /// Nodes with the number of references that the kernel drops.
    Forget(Vec<(u64, u64)>),
    /// The caller of this request has received a signal.
    Interrupt(u64),
    /// The kernel's response to the `NOTIFY_RETRIEVE` whose number is in the header.
    Retrieved,
    Call(Call),
}

/// A request that the file system replies to.
#[derive(Debug)]
pub enum Call {
    Lookup(Bytes),
    GetAttr,
    SetAttr {
        changes: SetAttr,
        handle: Option<u64>,
        clears_set_id: bool,
    },
    ReadLink,
    Symlink {
        name: Bytes,
        target: Bytes,
    },
    MakeNode {
        mode: u32,
        device: u32,
        umask: u32,
        name: Bytes,
    },
    MakeDirectory {
        mode: u32,
        umask: u32,
        name: Bytes,
    },
    Unlink(Bytes),
    RemoveDirectory(Bytes),
    Rename {
        new_parent: u64,
        flags: u32,
        name: Bytes,
        new_name: Bytes,
    },
    Link {
        target: u64,
        name: Bytes,
    },
    Open {
        flags: i32,
    },
    /// Without a name, this is `O_TMPFILE`.
    Create {
        flags: i32,
        mode: u32,
        umask: u32,
        name: Option<Bytes>,
    },
    File(u64, FileCall),
    StatFs,
    SyncFs,
    SetXattr {
        flags: i32,
        clears_set_gid: bool,
        name: Bytes,
        value: Bytes,
    },
    GetXattr {
        capacity: u32,
        name: Bytes,
    },
    ListXattrs {
        capacity: u32,
    },
    RemoveXattr(Bytes),
    OpenDirectory {
        flags: i32,
    },
    ReadDirectory {
        handle: u64,
        position: u64,
        capacity: u32,
    },
    ReleaseDirectory(u64),
    SyncDirectory,
    Ioctl(Ioctl),
    /// An unmount of the type `fuseblk` waits for the reply.
    Destroy,
}

#[derive(Debug)]
pub struct Ioctl {
    pub command: u32,
    pub input: Bytes,
    /// The size of the result.
    pub capacity: u32,
}

/// A request on an open file.
#[derive(Debug)]
pub enum FileCall {
    Read {
        offset: u64,
        length: u32,
        route: Route,
    },
    Write {
        offset: u64,
        data: Bytes,
        route: Route,
        flags: i32,
        clears_set_id: bool,
    },
    Allocate {
        offset: u64,
        length: u64,
        mode: i32,
    },
    Seek {
        offset: u64,
        whence: i32,
    },
    Flush {
        owner: u64,
    },
    Sync,
    /// `fdatasync`.
    SyncData,
    Release,
    GetLock(Lock),
    SetLock {
        lock: Lock,
        is_flock: bool,
        waits: bool,
    },
}

impl Header {
    /// Whether the previous process of the mount had received the request.
    pub fn is_resent(&self) -> bool {
        self.unique >> 63 != 0
    }
}

impl Call {
    /// Whether serving the request twice could change the file system twice.
    pub fn is_change(&self) -> bool {
        match self {
            Self::File(_, call) => matches!(call, FileCall::Write { .. } | FileCall::Allocate { .. }),
            Self::SetAttr { .. }
            | Self::Symlink { .. }
            | Self::MakeNode { .. }
            | Self::MakeDirectory { .. }
            | Self::Unlink(_)
            | Self::RemoveDirectory(_)
            | Self::Rename { .. }
            | Self::Link { .. }
            | Self::Create { .. }
            | Self::SetXattr { .. }
            | Self::RemoveXattr(_) => true,
            _ => false,
        }
    }
}

struct Fields(Bytes);

impl Fields {
    fn u32(&mut self) -> Result<u32> {
        self.0.try_get_u32_ne().map_err(|_| Errno::EINVAL)
    }

    fn i32(&mut self) -> Result<i32> {
        self.u32().map(u32::cast_signed)
    }

    fn u64(&mut self) -> Result<u64> {
        self.0.try_get_u64_ne().map_err(|_| Errno::EINVAL)
    }

    fn bytes(&mut self, length: usize) -> Result<Bytes> {
        (length <= self.0.len()).then(|| self.0.split_to(length)).ok_or(Errno::EINVAL)
    }

    fn skip(&mut self, length: usize) -> Result<&mut Self> {
        self.bytes(length).map(|_| self)
    }

    fn name(&mut self) -> Result<Bytes> {
        let name = self.bytes(self.0.iter().position(|&byte| byte == 0).ok_or(Errno::EINVAL)?)?;
        self.skip(1).map(|_| name)
    }

    fn lock(&mut self) -> Result<Lock> {
        let (owner, start, end) = (self.u64()?, self.u64()?, self.u64()?);
        let kind = match self.i32()? {
            libc::F_RDLCK => LockKind::Read,
            libc::F_WRLCK => LockKind::Write,
            libc::F_UNLCK => LockKind::Unlock,
            _ => return Err(Errno::EINVAL),
        };
        Ok(Lock { kind, start, end, owner, pid: self.u32()? })
    }

    fn set_attr(&mut self) -> Result<Call> {
        let (bits, handle, size) = (self.u32()?, self.skip(4)?.u64()?, self.u64()?);
        let seconds = [self.skip(8)?.u64()?, self.u64()?].map(u64::cast_signed);
        let nanoseconds = [self.skip(8)?.u32()?, self.u32()?];
        let (mode, uid, gid) = (self.skip(4)?.u32()?, self.skip(4)?.u32()?, self.u32()?);
        let has = |bit: u32| bits & bit != 0;
        let time = |which: usize, now| match has(now) {
            true => SetTime::Now,
            false => SetTime::At(Timestamp { seconds: seconds[which], nanoseconds: nanoseconds[which] }),
        };
        let changes = SetAttr {
            mode: has(valid::MODE).then_some(mode & 0o7777),
            uid: has(valid::UID).then_some(uid),
            gid: has(valid::GID).then_some(gid),
            size: has(valid::SIZE).then_some(size),
            atime: has(valid::ATIME).then(|| time(0, valid::ATIME_NOW)),
            mtime: has(valid::MTIME).then(|| time(1, valid::MTIME_NOW)),
        };
        // Only ftruncate passes a handle with a size. Other calls may pass that of a directory.
        let handle = (has(valid::HANDLE) && has(valid::SIZE)).then_some(handle);
        Ok(Call::SetAttr { changes, handle, clears_set_id: has(valid::KILL_SUIDGID) })
    }

    fn transfer(&mut self, is_write: bool) -> Result<FileCall> {
        let (offset, length, bits, flags) = (self.u64()?, self.u32()?, self.u32()?, self.skip(8)?.i32()?);
        let route = if bits & HAS_LOCK_OWNER == 0 { Route::Cached } else { Route::Direct };
        if !is_write {
            return Ok(FileCall::Read { offset, length, route });
        }
        // A dirty page goes back to its own offset, whatever the mode of the handle that the kernel picks.
        let (route, flags) = if bits & WRITE_CACHE == 0 { (route, flags) } else { (Route::WriteBack, 0) };
        let data = self.skip(4)?.bytes(length as usize)?;
        Ok(FileCall::Write { offset, data, route, flags, clears_set_id: bits & WRITE_KILL_SUIDGID != 0 })
    }

    fn on_file(&mut self, rest: impl FnOnce(&mut Self) -> Result<FileCall>) -> Result<Call> {
        Ok(Call::File(self.u64()?, rest(self)?))
    }
}

/// Parses a request under the features of INIT. If only the header is valid, the inner error is the reply.
pub fn parse(bytes: Bytes, features: u64) -> Result<(Header, Result<Message>)> {
    let mut fields = Fields(bytes);
    let opcode = fields.skip(4)?.u32()?;
    let header = Header {
        unique: fields.u64()?,
        node: fields.u64()?,
        uid: fields.u32()?,
        gid: fields.u32()?,
        thread: fields.u32()?,
    };
    Ok((header, parse_message(opcode, header.node, fields.skip(4)?, features)))
}

fn parse_message(opcode: u32, node: u64, body: &mut Fields, features: u64) -> Result<Message> {
    Ok(match opcode {
        2 => Message::Forget(vec![(node, body.u64()?)]),
        26 => {
            let (major, readahead_bytes, low) = (body.u32()?, body.skip(4)?.u32()?, u64::from(body.u32()?));
            let high = if low & feature::INIT_EXT == 0 { 0 } else { body.u32()? };
            Message::Init { major, readahead_bytes, features: u64::from(high) << 32 | low }
        }
        36 => Message::Interrupt(body.u64()?),
        41 => Message::Retrieved,
        42 => {
            let (count, body) = (body.u32()?, body.skip(4)?);
            Message::Forget((0..count).map(|_| Ok((body.u64()?, body.u64()?))).collect::<Result<_>>()?)
        }
        _ => Message::Call(parse_call(opcode, body, features)?),
    })
}

/// The fields are evaluated in the order in which they are written.
fn parse_call(opcode: u32, body: &mut Fields, features: u64) -> Result<Call> {
    Ok(match opcode {
        1 => Call::Lookup(body.name()?),
        3 => Call::GetAttr,
        4 => body.set_attr()?,
        5 => Call::ReadLink,
        6 => Call::Symlink { name: body.name()?, target: body.name()? },
        8 => Call::MakeNode { mode: body.u32()?, device: body.u32()?, umask: body.u32()?, name: body.skip(4)?.name()? },
        9 => Call::MakeDirectory { mode: body.u32()? & 0o7777, umask: body.u32()?, name: body.name()? },
        10 => Call::Unlink(body.name()?),
        11 => Call::RemoveDirectory(body.name()?),
        12 => Call::Rename { new_parent: body.u64()?, flags: 0, name: body.name()?, new_name: body.name()? },
        13 => Call::Link { target: body.u64()?, name: body.name()? },
        14 => Call::Open { flags: body.i32()? },
        15 | 16 => body.on_file(|body| body.transfer(opcode == 16))?,
        17 => Call::StatFs,
        18 => body.on_file(|_| Ok(FileCall::Release))?,
        20 => body.on_file(|body| Ok(if body.u32()? & 1 == 0 { FileCall::Sync } else { FileCall::SyncData }))?,
        21 => {
            let (length, flags) = (body.u32()?, body.i32()?);
            let bits = if features & feature::SETXATTR_EXT == 0 { 0 } else { Fields(body.bytes(8)?).u32()? };
            Call::SetXattr {
                flags,
                clears_set_gid: bits & ACL_KILL_SGID != 0,
                name: body.name()?,
                value: body.bytes(length as usize)?,
            }
        }
        22 => Call::GetXattr { capacity: body.u32()?, name: body.skip(4)?.name()? },
        23 => Call::ListXattrs { capacity: body.u32()? },
        24 => Call::RemoveXattr(body.name()?),
        25 => body.on_file(|body| Ok(FileCall::Flush { owner: body.skip(8)?.u64()? }))?,
        27 => Call::OpenDirectory { flags: body.i32()? },
        29 => Call::ReleaseDirectory(body.u64()?),
        30 => Call::SyncDirectory,
        31 => body.on_file(|body| body.lock().map(FileCall::GetLock))?,
        32 | 33 => body.on_file(|body| {
            Ok(FileCall::SetLock { lock: body.lock()?, is_flock: body.u32()? & LK_FLOCK != 0, waits: opcode == 33 })
        })?,
        35 | 51 => Call::Create {
            flags: body.i32()?,
            mode: body.u32()? & 0o7777,
            umask: body.u32()?,
            name: (opcode == 35).then_some(body.skip(4)?.name()?),
        },
        38 => Call::Destroy,
        39 => {
            let command = body.skip(12)?.u32()?;
            let (length, capacity) = (body.skip(8)?.u32()?, body.u32()?);
            Call::Ioctl(Ioctl { command, input: body.bytes(length as usize)?, capacity })
        }
        43 => {
            body.on_file(|body| Ok(FileCall::Allocate { offset: body.u64()?, length: body.u64()?, mode: body.i32()? }))?
        }
        44 => Call::ReadDirectory { handle: body.u64()?, position: body.u64()?, capacity: body.u32()? },
        45 => Call::Rename {
            new_parent: body.u64()?,
            flags: body.u32()?,
            name: body.skip(4)?.name()?,
            new_name: body.name()?,
        },
        46 => body.on_file(|body| Ok(FileCall::Seek { offset: body.u64()?, whence: body.i32()? }))?,
        50 => Call::SyncFs,
        // The kernel then uses its generic code, for example for `poll`, `statx` and `copy_file_range`.
        _ => return Err(Errno(libc::ENOSYS)),
    })
}
