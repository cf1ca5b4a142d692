//! Changes that a client makes under exclusive leases and sends later (decision 0371). Not a stable interface.

#![allow(missing_docs, reason = "the fields of a variant are described with the variant")]

use std::{collections::BTreeSet, ops::Range};

use serde::{Deserialize, Serialize};

use crate::{
    Credentials, Ino, OBJECT_BYTES, Timestamp,
    protocol::{Context, Flush, Name, NewInode, SetAttr},
};

/// The inode number in a recall of all exclusive leases of a client.
pub const ALL_EXCLUSIVE: Ino = 0;
/// The id of the write grant that comes with a deferred creation.
pub const FIRST_GRANT: u64 = 0;
/// The window of [`FIRST_GRANT`].
pub const FIRST_WINDOW: Range<u64> = 0..OBJECT_BYTES;
/// Log entries in one request.
pub const BATCH_ENTRIES_MAX: usize = 512;

/// What a client may do without a request, until it logs [`LogEntry::ReturnLeases`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delegation {
    /// The last log entry that the MDS had applied. A later `ReturnLeases` voids everything here but `numbers`.
    pub applied: u64,
    /// The inodes whose leases are now exclusive.
    pub inos: Vec<Ino>,
    /// Numbers for new inodes, valid for this connection; empty if none were reserved.
    pub numbers: Range<Ino>,
    /// The bytes by which new files may grow in total.
    pub bytes: u64,
    /// The snapshot context for the data of new files.
    pub context: Context,
}

/// An entry of a client's log. The entries of a session are numbered from one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogEntry {
    Change(Box<Change>),
    /// Ends a write grant. Unlike a release it is resent, so no size recovery replaces a time that a program has set.
    EndGrant(Ino, Flush),
    /// Turns all exclusive leases into shared ones.
    ReturnLeases,
}

/// A change that has already returned to its caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The inode that is created, unlinked, renamed or changed.
    pub ino: Ino,
    /// Later than the change times of all inodes that change.
    pub time: Timestamp,
    pub caller: Credentials,
    pub kind: ChangeKind,
}

/// The operations that can be deferred.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    /// The creator gets an exclusive lease, and with `write` also [`FIRST_GRANT`].
    Create {
        name: Name,
        inode: NewInode,
        write: bool,
    },
    Remove {
        name: Name,
        is_directory: bool,
    },
    /// Never changes the size.
    SetAttr(SetAttr),
    /// Never moves a directory. `replaced` is the inode that `to` has named, or zero. Since release 5.
    Rename {
        from: Name,
        to: Name,
        flags: u32,
        replaced: Ino,
    },
    /// Removes the xattr if there is no value. Since release 5.
    SetXattr {
        name: Vec<u8>,
        value: Option<Vec<u8>>,
        flags: i32,
    },
}

impl ChangeKind {
    /// The names that are added or removed.
    pub fn names(&self) -> Vec<&Name> {
        match self {
            Self::Create { name, .. } | Self::Remove { name, .. } => vec![name],
            Self::Rename { from, to, .. } => vec![from, to],
            Self::SetAttr(_) | Self::SetXattr { .. } => Vec::new(),
        }
    }

    /// Whether only an MDS that has confirmed [`Claim::MORE_CHANGES`](crate::protocol::Claim::MORE_CHANGES) knows it.
    pub fn needs_release_5(&self) -> bool {
        matches!(self, Self::Rename { .. } | Self::SetXattr { .. })
    }
}

impl Change {
    /// The inodes that change.
    pub fn inos(&self) -> BTreeSet<Ino> {
        let mut inos: BTreeSet<Ino> = self.kind.names().iter().map(|name| name.directory).chain([self.ino]).collect();
        if let ChangeKind::Rename { replaced: replaced @ 1.., .. } = self.kind {
            inos.insert(replaced);
        }
        inos
    }
}
