//! Encodes the bodies of replies and notices, in the layouts of `linux/fuse.h`.

use std::time::Duration;

use bytes::Bytes;
use filesystem::{
    Attr, DirEntry, Errno, Lock, LockKind, NAME_BYTES_MAX, Result, StatFs,
    kernel::{SentSize, WRITE_BYTES_MAX},
};

pub(crate) const MAJOR: u32 = 7;
const MINOR: u32 = 39;
/// Readahead and write-back requests that the kernel may have outstanding. Those that wait for one file must not use
/// up the number. Optional readahead stops at `CONGESTION`.
const BACKGROUND_REQUESTS_MAX: u16 = 4096;
const CONGESTION: u16 = 48;
const PAGES_MAX: u16 = 256;
/// The I/O size that `stat` recommends.
const BLOCK_BYTES: u32 = 1 << 20;
/// The unit of `statfs`.
const FRAGMENT_BYTES: u32 = 4096;
/// The sizes of `fuse_attr`, and of `fuse_direntplus` without its name.
const ATTR_BYTES: usize = 88;
const LISTED_BYTES: usize = 152;

/// An inode as the kernel sees it.
pub(crate) struct Described {
    pub node: u64,
    /// The inode number of `stat`.
    pub number: u64,
    pub attr: Attr,
    pub validity: Duration,
    pub sent: SentSize,
}

#[derive(Default)]
pub(crate) struct Body {
    bytes: Vec<u8>,
    /// The sizes that the kernel takes from this body. They last as long as its bytes.
    sizes: Vec<SentSize>,
}

impl AsRef<[u8]> for Body {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl From<Body> for Bytes {
    fn from(body: Body) -> Self {
        if body.sizes.is_empty() { body.bytes.into() } else { Self::from_owner(body) }
    }
}

/// Converts a length that is bounded by the size of a request.
pub(crate) fn count(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

impl Body {
    pub fn u64s(self, values: &[u64]) -> Self {
        values.iter().fold(self, |body, value| body.bytes(&value.to_ne_bytes()))
    }

    pub fn u32s(self, values: &[u32]) -> Self {
        values.iter().fold(self, |body, value| body.bytes(&value.to_ne_bytes()))
    }

    fn u16s(self, values: &[u16]) -> Self {
        values.iter().fold(self, |body, value| body.bytes(&value.to_ne_bytes()))
    }

    pub fn bytes(mut self, bytes: &[u8]) -> Self {
        self.bytes.extend_from_slice(bytes);
        self
    }

    pub fn with_size(mut self, size: SentSize) -> Self {
        self.sizes.push(size);
        self
    }

    fn attr(self, Described { number, attr, sent, .. }: &Described) -> Self {
        let times = [attr.atime, attr.mtime, attr.ctime];
        // The kernel has no larger device numbers.
        let device = attr.rdev.try_into().unwrap_or(0);
        self.with_size(sent.clone())
            .u64s(&[*number, attr.size, attr.blocks])
            .u64s(&times.map(|time| time.seconds.cast_unsigned()))
            .u32s(&times.map(|time| time.nanoseconds))
            .u32s(&[attr.kind.mode_bits() | attr.mode, attr.nlink, attr.uid, attr.gid, device, BLOCK_BYTES, 0])
    }

    /// `fuse_entry_out`. An inode comes with its generation.
    pub fn entry(self, inode: Option<&(Described, u32)>, name_validity: Duration) -> Self {
        let (node, generation, validity) =
            inode.map_or((0, 0, Duration::ZERO), |(inode, generation)| (inode.node, *generation, inode.validity));
        let body = self.u64s(&[node, generation.into(), name_validity.as_secs(), validity.as_secs()]);
        let body = body.u32s(&[name_validity.subsec_nanos(), validity.subsec_nanos()]);
        match inode {
            Some((inode, _)) => body.attr(inode),
            None => body.bytes(&[0; ATTR_BYTES]),
        }
    }

    /// `fuse_open_out`.
    pub fn opened(self, handle: u64, flags: u32) -> Self {
        self.u64s(&[handle]).u32s(&[flags, 0])
    }

    /// Whether a listing has room for an entry with its attributes.
    pub fn has_room(&self, entry: &DirEntry, capacity: u32) -> bool {
        count(self.bytes.len() + LISTED_BYTES + entry.name.len().next_multiple_of(8)) <= capacity
    }

    /// `fuse_dirent`.
    pub fn listed(self, number: u64, DirEntry { name, kind, next, .. }: &DirEntry) -> Self {
        let body = self.u64s(&[number, *next]).u32s(&[count(name.len()), kind.mode_bits() >> 12]);
        body.bytes(name).bytes(&[0; 8][..name.len().next_multiple_of(8) - name.len()])
    }
}

pub(crate) fn init(readahead_bytes: u32, features: u64) -> Bytes {
    let body = Body::default().u32s(&[MAJOR, MINOR, readahead_bytes, (features & 0xffff_ffff) as u32]);
    // Times have a granularity of one nanosecond.
    let body = body.u16s(&[BACKGROUND_REQUESTS_MAX, CONGESTION]).u32s(&[WRITE_BYTES_MAX, 1]).u16s(&[PAGES_MAX, 0]);
    body.u32s(&[(features >> 32) as u32]).u32s(&[0; 7]).into()
}

pub(crate) fn attributes(inode: &Described) -> Body {
    Body::default().u64s(&[inode.validity.as_secs()]).u32s(&[inode.validity.subsec_nanos(), 0]).attr(inode)
}

/// `fuse_write_out`.
pub(crate) fn written(length: usize, sent: SentSize) -> Bytes {
    Body::default().u32s(&[count(length), 0]).with_size(sent).into()
}

/// `fuse_getxattr_out`.
fn size(length: usize) -> Bytes {
    Body::default().u32s(&[count(length), 0]).into()
}

/// A `capacity` of zero requests the size alone.
pub(crate) fn sized(capacity: u32, bytes: Vec<u8>) -> Result<Bytes> {
    match capacity {
        0 => Ok(size(bytes.len())),
        _ if count(bytes.len()) <= capacity => Ok(bytes.into()),
        _ => Err(Errno::ERANGE),
    }
}

pub(crate) fn space(space: &StatFs, unused_bytes: u64) -> Bytes {
    let [total, unused, free] =
        [space.total_bytes, unused_bytes, space.free_bytes].map(|bytes| bytes / u64::from(FRAGMENT_BYTES));
    let body = Body::default().u64s(&[total, unused, free, space.files, space.free_files]);
    body.u32s(&[FRAGMENT_BYTES, count(NAME_BYTES_MAX), FRAGMENT_BYTES]).u32s(&[0; 7]).into()
}

pub(crate) fn lock(lock: &Lock) -> Bytes {
    let kind = match lock.kind {
        LockKind::Read => libc::F_RDLCK,
        LockKind::Write => libc::F_WRLCK,
        LockKind::Unlock => libc::F_UNLCK,
    };
    Body::default()
        .u64s(&[lock.start, lock.end.min(i64::MAX.unsigned_abs())])
        .u32s(&[kind.cast_unsigned(), lock.pid])
        .into()
}
