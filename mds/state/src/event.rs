//! The settings, events and actions of the state machine.

#![allow(missing_docs, reason = "the fields of a variant are described with the variant")]

use std::{ops::Range, time::Duration};

use types::Time;

use crate::{
    Errno, Ino, OBJECT_BYTES, Timestamp,
    format::{Change, Entries, SnapshotIds},
    protocol::{ClientMessage, Context, Hello, ServerMessage},
};

/// Identifies a connection within one MDS process.
pub type ConnectionId = u64;
/// Pairs an [`Io`] with its result.
pub type IoId = u64;

/// Both clocks at the time of an event.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// For timeouts.
    pub time: Time,
    /// For the times of inodes.
    pub wall: Timestamp,
}

/// The settings of one volume.
#[derive(Debug, Clone)]
pub struct Config {
    /// The volume is a file system's root, in which the name `volumes` is reserved.
    pub is_root_volume: bool,
    /// The owner and group of the root directory of a new volume.
    pub root_owner: (u32, u32),
    /// The mode of the root directory of a new volume.
    pub root_mode: u32,
    /// The random seed of the directory hash of a new volume.
    pub seed: u64,
    /// The limit on the sum of the file sizes; zero means none.
    pub quota_bytes: u64,
    /// The memory for cached metadata and leases.
    pub cache_bytes: u64,
    /// The journal size at which changes wait for write-back. Write-back starts at a quarter of it.
    pub journal_bytes_max: u64,
    /// How long a client may trust its cache after a renewal.
    pub session_timeout: Duration,
    /// The granularity of the holes that a sparse file records: a multiple of the object size.
    pub hole_bytes: u64,
    /// The pools are full: only operations that need no new space are allowed.
    pub is_full: bool,
    /// A deliberate fault, with which the simulation proves that it finds such faults. It needs the feature `simulation`.
    #[doc(hidden)]
    pub planted: Option<PlantedBug>,
}

impl Config {
    /// Without the feature `simulation` this is the constant `false`, so the compiler removes the bugs.
    pub(crate) fn is_planted(&self, bug: PlantedBug) -> bool {
        cfg!(feature = "simulation") && self.planted == Some(bug)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            is_root_volume: true,
            root_owner: (0, 0),
            root_mode: 0o755,
            seed: 0,
            quota_bytes: 0,
            cache_bytes: 256 << 20,
            journal_bytes_max: 8 << 20,
            session_timeout: Duration::from_secs(20),
            hole_bytes: OBJECT_BYTES,
            is_full: false,
            planted: None,
        }
    }
}

/// Faults for the simulation to find.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlantedBug {
    /// A change does not recall the leases of other clients.
    SharedLeaseNotRecalled,
    /// A read does not recall the write grant of another client.
    WriterNotRecalled,
    /// A session is evicted before its timeout.
    EvictedEarly,
    /// An evicted writer is not blocklisted.
    WriterNotFenced,
    /// The size is not recovered after a writer is lost.
    SizeNotProbed,
    /// A new MDS serves without waiting for the clients of the old one.
    ReclaimSkipped,
    /// A renewal is confirmed without proof that this MDS still owns the volume.
    RenewalUnconfirmed,
    /// Replies do not wait for the journal.
    ReplyBeforeJournal,
    /// Replay drops the newest batch.
    LastBatchNotReplayed,
    /// A new MDS does not recognize resent requests.
    CompletedRequestsForgotten,
    /// A new MDS does not finish a truncation.
    TrimForgotten,
    /// A volume without a journal and an index counts as new.
    LostVolumeFormatted,
}

/// What the shell reads before the state machine starts. The journal must be read first, with the epoch barrier set.
#[derive(Debug, Clone, Default)]
pub struct Stored {
    /// The newest batch whose changes are all in the index.
    pub checkpoint: u64,
    /// The encoded batches after the checkpoint, oldest first.
    pub batches: Vec<Vec<u8>>,
    /// The index entries under [`RESIDENT_PREFIX`](crate::format::RESIDENT_PREFIX).
    pub resident: Entries,
}

/// What a client's capabilities allow besides reading.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Access {
    /// Changing files.
    pub write: bool,
    /// Creating and removing snapshots.
    pub snapshots: bool,
    /// Checking the volume, and listing and evicting clients.
    pub administer: bool,
}

/// An authenticated client that may read the volume.
#[derive(Debug, Clone)]
pub struct Peer {
    /// The id that an eviction blocklists.
    pub client: u64,
    /// The authenticated name.
    pub entity: String,
    /// What the client may do.
    pub access: Access,
}

/// An input of the state machine.
#[derive(Debug)]
pub enum Event {
    /// A connection has sent its first message.
    Hello { connection: ConnectionId, peer: Peer, hello: Hello },
    /// A connection has sent a later message.
    Message { connection: ConnectionId, message: ClientMessage },
    /// A connection has ended.
    Closed(ConnectionId),
    /// An [`Io`] has finished.
    Done(IoId, IoResult),
    /// Time has passed. Expected about ten times per second.
    Tick,
    /// The volume is being removed: evict every client and remove every snapshot.
    Drain,
}

/// An output of the state machine.
#[derive(Debug)]
pub enum Action {
    /// Sends a message. If that is impossible, the shell closes the connection.
    Send(ConnectionId, ServerMessage),
    /// Closes a connection after the messages sent so far.
    Close(ConnectionId),
    /// Starts an operation on the cluster. Operations run concurrently.
    Start(IoId, Io),
}

/// An operation on the cluster. Only `Get` and `Scan` can fail; the shell repeats the others until they succeed.
#[derive(Debug, Clone)]
pub enum Io {
    /// Reads a key of the index, at a snapshot of the metadata pool unless `snapshot` is zero. Returns `Value`.
    Get { snapshot: u64, key: Vec<u8> },
    /// Reads a page of the index. Returns `Page`.
    Scan { snapshot: u64, prefix: Vec<u8>, from: Vec<u8>, limit: u32 },
    /// Stores a journal batch.
    Append { sequence: u64, batch: Vec<u8> },
    /// Writes the changes to the index, and then drops the batches up to `through` from the journal.
    Checkpoint { through: u64, changes: Vec<Change>, context: Context },
    /// Reads the journal object. Success proves that no newer owner has read it yet.
    Confirm,
    /// Blocklists a client permanently. Returns `Barrier`.
    Blocklist(u64),
    /// Reads the size of every data object in the range. Returns `DataEnd`, which is zero if there is no data.
    /// The range `0..FILE_BYTES_MAX` of a rebuilt inode has no writer to fence, so the shell lists the objects instead.
    Probe { ino: Ino, range: Range<u64> },
    /// Removes the data of a file from the start of each range to the end of that range's last object.
    Trim { ino: Ino, ranges: Vec<Range<u64>>, context: Context },
    /// Allocates a snapshot id in each pool. Returns `Snapshot`.
    AllocateSnapshot,
    /// Removes both pool snapshots.
    RemoveSnapshot(SnapshotIds),
}

/// The result of an [`Io`].
#[derive(Debug, Clone)]
pub enum IoResult {
    Done,
    Value(Option<Vec<u8>>),
    /// `next` is the first key that the page does not cover, and `None` at the end of the prefix.
    Page {
        entries: Entries,
        next: Option<Vec<u8>>,
    },
    Barrier(u32),
    DataEnd(u64),
    Snapshot(SnapshotIds),
    Failed(Errno),
}
