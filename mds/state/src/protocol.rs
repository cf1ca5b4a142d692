//! The messages between a client and the MDS of one volume. They are encoded like stored values.
//!
//! A client sends the messages of release 4 only when the release gate allows that. It sends an
//! [extension](Operation::is_extension) only to an MDS that has announced the extensions.

#![allow(missing_docs, reason = "the fields of a variant are described with the variant")]

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{Credentials, Errno, FileKind, Ino, Inode, Lock, Timestamp, deferred::LogEntry, format::Entry};

/// Requests that one session may have in flight.
pub const SLOTS: u8 = 64;
/// Bytes in one read or write.
pub const IO_BYTES_MAX: u64 = 64 << 20;
/// Bytes in the value of an xattr.
pub const XATTR_BYTES_MAX: usize = 64 << 10;
/// Bytes in the target of a symbolic link.
pub const TARGET_BYTES_MAX: usize = 4095;
/// Inodes on which one session may hold leases.
pub const LEASES_MAX: usize = 1 << 20;
/// `RENAME_NOREPLACE`.
pub const RENAME_NO_REPLACE: u32 = 1;
/// `RENAME_EXCHANGE`.
pub const RENAME_EXCHANGE: u32 = 2;
/// `RENAME_WHITEOUT`.
pub const RENAME_WHITEOUT: u32 = 4;
/// The request has changed nothing, and the client must send it again later. Only identified sessions receive it.
pub const TRY_LATER: Errno = Errno(85);
/// `XATTR_CREATE`.
pub const XATTR_CREATE: i32 = 1;
/// `XATTR_REPLACE`.
pub const XATTR_REPLACE: i32 = 2;

/// What a client holds on an inode, apart from a write grant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    /// Nothing.
    #[default]
    None,
    /// The file is open, and is not purged if it loses its last name.
    Pin,
    /// The client may also read the data, and cache the attributes and the directory entries.
    Shared,
}

/// A message from a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientMessage {
    /// The first message of every connection.
    Hello(Hello),
    /// Renews the session. The number comes back in the reply.
    Renew(u64),
    /// Starts an operation.
    Request(Box<Request>),
    /// Returns leases.
    Release(Vec<Release>),
    /// Ends the session. The client no longer uses any of its leases.
    Goodbye,
    /// Follows each `Hello` of a session that began under release 4.
    Identify(Identity),
    /// Ends a session and keeps its locks for a successor. Since release 4.
    Retire,
    /// The only message of a connection that looks for lost objects, and rebuilds them with `repair`. Since release 4.
    Salvage { volume: u64, repair: bool },
}

/// How a session relates to earlier and later sessions of the same entity. An empty name matches no session.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The name of this session, of at most 255 bytes.
    pub name: String,
    /// The name of the sessions that end now.
    pub predecessor: String,
    /// How long this session's locks wait for a successor. Zero releases them; other values count as 100 to 300 s.
    pub retention_ms: u64,
}

/// Opens or resumes a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The volume's id in the file system map.
    pub volume: u64,
    /// The client id. If the connection proves an id, the MDS accepts only a child of that id instead.
    pub client: u64,
    /// The number from the first `Welcome`; `None` before it.
    pub session: Option<u64>,
    /// Increases with each connection, so that a delayed `Hello` cannot replace a newer one.
    pub attempt: u64,
    /// The leases that the client keeps. It has dropped all others, and all cached metadata.
    pub claims: Vec<Claim>,
}

/// A lease that a client keeps across a reconnect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub ino: Ino,
    pub level: Level,
    /// The write grant, if the client holds one.
    pub grant: Option<u64>,
}

impl Claim {
    /// Requests [`ServerMessage::Extensions`]. An MDS without the extensions ignores every claim of `Level::None`.
    pub const EXTENSIONS: Self = Self { ino: 0, level: Level::None, grant: Some(0) };
    /// Requests a second [`ServerMessage::Extensions`], which says that the MDS applies deferred renames and xattrs.
    /// Since release 5.
    pub const MORE_CHANGES: Self = Self { ino: 0, level: Level::None, grant: None };
    /// Says that the client decodes packed [`Holes`](crate::Holes). Since release 6.
    pub const PACKED_HOLES: Self = Self { ino: Ino::MAX, level: Level::None, grant: None };
    /// Requests [`ServerMessage::Position`]. Since release 7.
    pub const POSITIONS: Self = Self { ino: Ino::MAX - 1, level: Level::None, grant: None };

    /// Keeps an exclusive lease, unless the MDS has already applied the log entry with this number.
    pub fn exclusive(ino: Ino, entry: u64) -> Self {
        Self { ino, level: Level::None, grant: Some(entry) }
    }
}

/// A durable batch of a volume's journal. Since release 7.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Position {
    pub batch: u64,
    /// Tells the batch from one that gets the same number after a return to an earlier state.
    pub token: u64,
}

impl Position {
    /// In place of inode numbers, for the claims that carry the batch and the token.
    pub(crate) const INOS: [Ino; 2] = [Ino::MAX - 2, Ino::MAX - 3];

    /// The claims with which a `Hello` names the newest position that the client has received.
    pub fn to_claims(self) -> [Claim; 2] {
        let claim = |ino, number| Claim { ino, level: Level::None, grant: Some(number) };
        [claim(Self::INOS[0], self.batch), claim(Self::INOS[1], self.token)]
    }

    pub(crate) fn from_claims(claims: &[Claim]) -> Option<Self> {
        let [batch, token] = Self::INOS.map(|ino| claims.iter().rfind(|claim| claim.ino == ino)?.grant);
        Some(Self { batch: batch?, token: token? })
    }
}

/// Lowers a lease and ends the write grant, if there is one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub ino: Ino,
    /// The newest serial that the client has received. The MDS ignores `level` if a newer grant is on its way.
    pub serial: u64,
    /// What the client keeps.
    pub level: Level,
    /// The final state of the write grant. All its writes have finished.
    pub flush: Option<Flush>,
}

/// What the holder of a write grant has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flush {
    pub grant: u64,
    /// `None` if nothing was written.
    pub written: Option<Written>,
}

/// The effect of writes on an inode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Written {
    /// The end of the highest write.
    pub data_end: u64,
    /// The time of the last write.
    pub mtime: Timestamp,
}

impl Written {
    /// Updates the size and the times. Applying it again changes nothing.
    pub fn apply(self, inode: &mut Inode) {
        inode.data_end = inode.data_end.max(self.data_end);
        inode.size = inode.size.max(inode.data_end);
        inode.mtime = self.mtime;
        inode.ctime = inode.ctime.max(self.mtime);
    }
}

/// An operation in a slot. A resent request has the same slot and sequence number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Less than [`SLOTS`]. The client reuses a slot only after its reply.
    pub slot: u8,
    /// Unique within the session.
    pub sequence: u64,
    /// The snapshot that a read refers to, or zero for the live volume.
    pub snapshot: u64,
    pub caller: Credentials,
    pub operation: Operation,
}

/// A new time for `utimensat`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetTime {
    /// The current time.
    Now,
    /// An explicit time, which only the owner may set.
    At(Timestamp),
}

/// Changes of attributes. A field that is `None` stays as it is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAttr {
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub size: Option<u64>,
    pub atime: Option<SetTime>,
    pub mtime: Option<SetTime>,
}

/// The description of a new inode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewInode {
    pub kind: FileKind,
    pub mode: u32,
    /// Applies unless the directory has a default ACL.
    pub umask: u32,
    pub rdev: u64,
    /// The target of a symbolic link.
    pub target: Vec<u8>,
}

/// The write for which a client needs a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteIntent {
    /// `None` appends.
    pub offset: Option<u64>,
    /// At most [`IO_BYTES_MAX`].
    pub length: u64,
}

/// A name in a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Name {
    pub directory: Ino,
    pub name: Vec<u8>,
}

/// What a request asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Returns the inode of a name, or zero if the name does not exist.
    Lookup(Name),
    /// Returns an inode.
    GetAttr(Ino),
    /// Returns the entries from a position on.
    ReadDir { directory: Ino, position: u64 },
    /// Returns the value of an xattr.
    GetXattr { ino: Ino, name: Vec<u8> },
    /// Waits for a shared lease, and for a write grant if `write` is set.
    Acquire { ino: Ino, write: Option<WriteIntent> },
    /// Replies when `flush` and all earlier releases of the inode are durable.
    Sync { ino: Ino, flush: Option<Flush> },
    /// Creates an inode. `open` also leases it, and `write` adds a write grant.
    Create { name: Name, inode: NewInode, open: bool, write: bool },
    /// Adds a name to an inode.
    Link { ino: Ino, name: Name },
    /// Removes a name.
    Remove { name: Name, is_directory: bool },
    /// Renames atomically.
    Rename { from: Name, to: Name, flags: u32 },
    /// Changes attributes. `is_open` means that the caller has the file open for writing.
    SetAttr { ino: Ino, changes: SetAttr, is_open: bool },
    /// Makes a file at least `size` bytes long.
    Extend { ino: Ino, size: u64 },
    /// Sets an xattr, or removes it if there is no value.
    SetXattr { ino: Ino, name: Vec<u8>, value: Option<Vec<u8>>, flags: i32 },
    /// Returns an `fcntl` lock that conflicts with `lock`.
    TestLock { ino: Ino, lock: Lock },
    /// Takes or removes a lock without waiting.
    SetLock { ino: Ino, lock: Lock, is_flock: bool },
    /// Lists the snapshots.
    ListSnapshots,
    /// Takes a snapshot and returns its number.
    CreateSnapshot(String),
    /// Removes a snapshot.
    RemoveSnapshot(String),
    /// Returns the volume's usage and sessions.
    Status,
    /// Verifies the metadata.
    Check { repair: bool },
    /// Ends the session of a client.
    Evict(u64),
    /// Waits for a write grant for the dirty pages that keep the client from returning its lease. Since release 4.
    WriteBack { ino: Ino, write: WriteIntent },
    /// Creates and leases a regular file without a name. Since release 4.
    CreateUnnamed { directory: Ino, mode: u32, umask: u32 },
    /// Gives a file from `CreateUnnamed` its first name. Since release 4.
    LinkUnnamed { ino: Ino, name: Name },
    /// Waits for a write grant. If another client writes the file, the grant covers only the encoded range in
    /// `Outcome::Value`, and the lease is a pin. That range starts at `lowest` if no other range is in between.
    AcquireRange { ino: Ino, write: Range<u64>, lowest: u64 },
    /// Acts as `GetAttr`, but recalls no write grant. If there is one, `Outcome::Value` has the encoded inode.
    Peek(Ino),
    /// Acts as `SetAttr` with a size, but leaves the requester its shared lease. Fails with `EOPNOTSUPP` if that could
    /// deadlock. Since release 5, it also removes the file's capabilities.
    Resize { ino: Ino, changes: SetAttr, is_open: bool },
    /// Makes those of the requester's shared leases exclusive that no other client needs. `Outcome::Value` has the
    /// encoded `Delegation`.
    Delegate { inos: Vec<Ino>, needs_numbers: bool },
    /// Applies log entries in order. The slot is [`SLOTS`], and the sequence number is that of the last entry.
    Apply(Vec<LogEntry>),
}

impl Operation {
    /// Whether the operation needs an MDS that has sent [`ServerMessage::Extensions`].
    pub fn is_extension(&self) -> bool {
        matches!(
            self,
            Self::AcquireRange { .. } | Self::Peek(_) | Self::Resize { .. } | Self::Delegate { .. } | Self::Apply(_)
        )
    }
}

/// A message from the MDS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerMessage {
    /// The session is durable. The client resends its requests now.
    Welcome { session: u64, timeout_ms: u64, may_write: bool },
    /// The client may trust its cache for the timeout, counted from when it sent this renewal.
    Renewed(u64),
    /// The result of a request.
    Reply(Box<Reply>),
    /// The client must end its write grant and lower its lease to `keep`.
    Recall { ino: Ino, serial: u64, keep: Level },
    /// The session is over, and its leases and locks are lost.
    Ended,
    /// The client's capabilities do not allow access to the volume.
    Denied(String),
    /// The findings of `Salvage`, or why it failed.
    Salvaged(Result<CheckReport, String>),
    /// Precedes `Welcome` on request: the MDS accepts child ids and the extension operations.
    Extensions,
    /// The MDS is short of memory: the client should keep only this many unused leases. Sent only after `Extensions`.
    Shrink(u64),
    /// Precedes a reply on request, if the journal has advanced. Since release 7.
    Position(Position),
    /// The volume has lost the position that the `Hello` has named, and the session is over. Since release 7.
    Reverted,
}

/// The result of a request, with the metadata that it read or changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    pub slot: u8,
    pub sequence: u64,
    /// The map epoch that the client must have before it accesses data.
    pub barrier: u32,
    pub result: Result<Outcome, Errno>,
    /// The reply to a resent request that was already applied has no updates.
    pub inodes: Vec<InodeUpdate>,
    /// Names with their inodes; zero for a name that does not exist.
    pub entries: Vec<(Name, Ino)>,
    pub write: Option<WriteGrant>,
}

/// The current state of an inode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InodeUpdate {
    pub ino: Ino,
    pub inode: Inode,
    /// The serial of a shared lease that this update grants.
    pub lease: Option<u64>,
    /// The receiver is the inode's writer, so `inode` may lack the receiver's own writes.
    pub is_writer: bool,
}

/// The exclusive right to write a file's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteGrant {
    pub ino: Ino,
    pub grant: u64,
    /// Writes that end here or earlier are allowed, except in the inode's holes.
    pub data_end: u64,
    /// Writes within this range are allowed too.
    pub window: Range<u64>,
    /// The snapshots of the data pool that the writes must preserve.
    pub context: Context,
}

/// The snapshot context of one pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    /// The highest id that the volume has ever used.
    pub newest: u64,
    /// The ids of the existing snapshots.
    pub snapshots: Vec<u64>,
}

/// The value in a successful reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// An inode number or a snapshot number; zero if the operation has neither.
    Done(u64),
    /// Entries with their positions. `next` is where the listing continues, and `None` at the end.
    Entries { entries: Vec<(u64, Entry)>, next: Option<u64> },
    /// The value of an xattr.
    Value(Vec<u8>),
    /// A conflicting lock.
    Lock(Option<Lock>),
    /// The snapshots, oldest first.
    Snapshots(Vec<SnapshotInfo>),
    /// The state of the volume.
    Status(VolumeStatus),
    /// The findings of a check.
    Report(CheckReport),
}

/// A snapshot of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// Counts the volume's snapshots from one, with gaps while an NFS server exports the volume. Never reused.
    pub number: u64,
    pub name: String,
    pub created: Timestamp,
    /// The self-managed snapshot id in the data pool.
    pub data_snapshot: u64,
}

/// The usage and the clients of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeStatus {
    /// The sum of the file sizes.
    pub bytes: u64,
    /// The inodes that have a name.
    pub files: u64,
    /// Zero means no quota.
    pub quota_bytes: u64,
    pub snapshots: u64,
    /// Empty unless the caller may administer the file system.
    pub sessions: Vec<SessionInfo>,
    /// The estimated memory of the MDS's cache and leases for this volume.
    pub cache_bytes: u64,
    /// The changes that a failover would replay.
    pub journal_bytes: u64,
    pub leases: u64,
}

/// A client of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionInfo {
    pub client: u64,
    pub entity: String,
    pub is_connected: bool,
    pub leases: u64,
    pub write_grants: u64,
}

/// The findings of a consistency check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckReport {
    /// The inodes that were checked.
    pub inodes: u64,
    /// The directory entries that were checked.
    pub entries: u64,
    pub problem_count: u64,
    /// The first 1,000 problems.
    pub problems: Vec<String>,
    /// There were problems, and they were repaired.
    pub is_repaired: bool,
}

impl CheckReport {
    const PROBLEMS_MAX: usize = 1000;

    /// Counts a problem, and lists it if there is room.
    #[doc(hidden)]
    pub fn add_problem(&mut self, problem: String) {
        self.problem_count += 1;
        if self.problems.len() < Self::PROBLEMS_MAX {
            self.problems.push(problem);
        }
    }
}
