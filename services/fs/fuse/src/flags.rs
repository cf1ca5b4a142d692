//! The ioctls of `chattr` and `lsattr`. The kernel passes the flags on, but does not enforce them for a FUSE mount.

use bytes::{Buf, Bytes};
use filesystem::{Credentials, Errno, FileSystem, Flag, InodeId, Result};

use crate::{protocol::Ioctl, replies::Body};

/// The ioctls' numbers without their direction and size, which depend on the architecture.
const GET_FLAGS: u32 = 0x6601;
const SET_FLAGS: u32 = 0x6602;
const GET_EXTENDED: u32 = 0x581f;
const SET_EXTENDED: u32 = 0x5820;

/// The bits of the flags for `FS_IOC_GETFLAGS`, and in the first field of `struct fsxattr`.
const BITS: [(Flag, u32); 2] = [(Flag::Immutable, 0x10), (Flag::AppendOnly, 0x20)];
const EXTENDED_BITS: [(Flag, u32); 2] = [(Flag::Immutable, 0x08), (Flag::AppendOnly, 0x10)];
/// The size of `struct fsxattr`, the largest result.
const OUTPUT_BYTES_MAX: usize = 28;

pub(crate) async fn serve(fs: &FileSystem, id: InodeId, ioctl: Ioctl, uid: u32) -> Result<Bytes> {
    let Ioctl { command, mut input, capacity } = ioctl;
    let (bits, is_change) = match command & 0xffff {
        GET_FLAGS => (BITS, false),
        SET_FLAGS => (BITS, true),
        GET_EXTENDED => (EXTENDED_BITS, false),
        SET_EXTENDED => (EXTENDED_BITS, true),
        _ => return Err(Errno(libc::ENOTTY)),
    };
    let inode = fs.peek_for_kernel(id).await?;
    let (mut output, result) = ([0; OUTPUT_BYTES_MAX], Body::default().u32s(&[0; 4]));
    if !is_change {
        let word: u32 = bits.iter().filter(|(flag, _)| inode.has_flag(*flag)).map(|(_, bit)| bit).sum();
        output[..4].copy_from_slice(&word.to_ne_bytes());
        return Ok(result.bytes(output.get(..capacity as usize).ok_or(Errno::EINVAL)?).into());
    }
    let word = input.try_get_u32_ne().map_err(|_| Errno::EINVAL)?;
    // The other fields of `struct fsxattr` are extent sizes and a project id.
    let has_other_fields = bits == EXTENDED_BITS && input.iter().any(|&byte| byte != 0);
    if bits.iter().fold(word, |rest, (_, bit)| rest & !bit) != 0 || has_other_fields {
        return Err(Errno::EOPNOTSUPP);
    }
    // Before Linux 5.13, and for other sizes of the argument, the kernel has not checked the caller.
    let caller = Credentials::new(uid, 0, Vec::new());
    for (flag, bit) in bits {
        fs.set_flag(id, flag, word & bit != 0, &caller).await?;
    }
    Ok(result.into())
}
