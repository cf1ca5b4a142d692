//! Repeats the kernel's permission checks where it may have used an owner or a mode that another host has changed.
//!
//! The kernel checks the ownership of an open file against its cached owner, however old. It also checks against the old
//! mode if it has ignored the reply with the new one (decision 0531). Only callers that are visible in `/proc` and have
//! no capability can be refused here.

use filesystem::{Errno, FileSystem, InodeId, Result, SetAttr, SetTime};

use crate::{
    callers::Caller,
    protocol::{Call, Header},
};

/// The flag of an open for `execve`.
const FMODE_EXEC: i32 = 0x20;

pub(crate) async fn recheck(fs: &FileSystem, id: InodeId, header: &Header, call: &Call) -> Result<()> {
    if header.uid == 0 {
        return Ok(());
    }
    let caller = || Caller::find(header.thread).filter(Caller::is_unprivileged)?.credentials(header);
    if let Some(wanted) = access_for(call).filter(|_| fs.is_changing_elsewhere(id))
        && let Some(caller) = caller()
    {
        fs.peek_for_kernel(id).await?.check_access(&caller, wanted.cast_unsigned())?;
    }
    let is_acl = |name: &[u8]| name.starts_with(b"system.posix_acl_");
    let changes = match call {
        Call::SetAttr { changes, .. } if changes.mode.is_some() || needs_owner(changes, 0) => Some(changes),
        Call::SetXattr { name, .. } | Call::RemoveXattr(name) if is_acl(name) => None,
        _ => return Ok(()),
    };
    let inode = fs.peek_for_kernel(id).await?;
    let is_foreign = inode.uid != header.uid && changes.is_none_or(|changes| needs_owner(changes, inode.mode));
    if is_foreign && caller().is_some() { Err(Errno::EPERM) } else { Ok(()) }
}

/// The access that a call needs, as a combination of `R_OK`, `W_OK` and `X_OK`.
fn access_for(call: &Call) -> Option<i32> {
    match call {
        Call::Open { flags } if flags & FMODE_EXEC != 0 => Some(libc::X_OK),
        Call::Open { flags } => Some(match flags & libc::O_ACCMODE {
            libc::O_RDONLY => libc::R_OK,
            libc::O_WRONLY => libc::W_OK,
            _ => libc::R_OK | libc::W_OK,
        }),
        Call::SetAttr { changes, handle: None, .. } => changes.size.map(|_| libc::W_OK),
        _ => None,
    }
}

/// Whether only the owner may make these changes to a file with this mode. The kernel clears set-id bits for any writer.
fn needs_owner(changes: &SetAttr, mode: u32) -> bool {
    let changes_mode = |new: u32| new & !mode != 0 || mode & !new & !(libc::S_ISUID | libc::S_ISGID) != 0;
    changes.mode.is_some_and(changes_mode)
        || changes.uid.or(changes.gid).is_some()
        || [changes.atime, changes.mtime].iter().any(|time| matches!(time, Some(SetTime::At(_))))
}
