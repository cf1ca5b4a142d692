//! The flags of `chattr`: immutable and append-only (decision 0840).
//!
//! Each flag is an empty xattr, so an inode's list of names shows it, and backups and mirrors copy it.

use std::sync::LazyLock;

use crate::{
    Credentials, Errno, Inode, SET_GID, SET_UID,
    protocol::{SetAttr, SetTime},
};

/// Linux has no group with this id, so no user has it by accident.
const COPIER_GROUP: u32 = u32::MAX;

/// The superuser for programs that copy a whole tree. It sees the flags among the xattrs, and they do not restrict it.
pub static COPIER: LazyLock<Credentials> = LazyLock::new(|| Credentials::new(0, 0, vec![COPIER_GROUP]));

impl Credentials {
    /// Whether this is the [`COPIER`].
    pub fn is_copier(&self) -> bool {
        self.uid == 0 && self.groups == [COPIER_GROUP]
    }
}

/// A restriction of a file or directory that also binds the superuser.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Flag {
    /// Nothing can change.
    Immutable,
    /// A file can only grow at its end, and a directory can only get new entries.
    AppendOnly,
}

impl Flag {
    /// All flags.
    pub const ALL: &[Self] = &[Self::Immutable, Self::AppendOnly];

    /// The name of the xattr that stores the flag.
    pub fn xattr(self) -> &'static [u8] {
        match self {
            Self::Immutable => b"trusted.ika.immutable",
            Self::AppendOnly => b"trusted.ika.append_only",
        }
    }

    /// Whether an xattr of this name stores a flag.
    pub fn is_xattr(name: &[u8]) -> bool {
        Self::ALL.iter().any(|flag| flag.xattr() == name)
    }
}

impl Inode {
    /// Whether the flag is set.
    pub fn has_flag(&self, flag: Flag) -> bool {
        self.xattrs.iter().any(|name| name == flag.xattr())
    }

    /// Fails with `EPERM` if one of these flags is set and restricts the caller.
    pub fn check_flags(&self, flags: &[Flag], caller: &Credentials) -> Result<(), Errno> {
        let is_restricted = flags.iter().any(|&flag| self.has_flag(flag)) && !caller.is_copier();
        if is_restricted { Err(Errno::EPERM) } else { Ok(()) }
    }

    /// An append-only inode allows what an append or `touch` changes: the times to now, and fewer set-id bits.
    pub(crate) fn check_flags_for(&self, changes: &SetAttr, caller: &Credentials) -> Result<(), Errno> {
        if *changes == SetAttr::default() {
            return Ok(());
        }
        let is_like_append = changes.uid.or(changes.gid).is_none()
            && changes.size.is_none()
            && changes.mode.map(|mode| mode & 0o7777).is_none_or(|mode| {
                mode != self.mode && mode & !self.mode == 0 && self.mode & !mode & !(SET_UID | SET_GID) == 0
            })
            && [changes.atime, changes.mtime].iter().all(|time| !matches!(time, Some(SetTime::At(_))));
        self.check_flags(if is_like_append { &[Flag::Immutable] } else { Flag::ALL }, caller)
    }
}
