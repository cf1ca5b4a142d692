//! What the library needs from a cluster. The simulation provides its own implementation. Not a stable interface.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use futures::{future::BoxFuture, stream::BoxStream};
use mds_state::{
    Ino, Timestamp,
    protocol::{ClientMessage, Context, ServerMessage},
};
use types::{Result, Time};

/// A subvolume of the file system.
#[derive(Debug, Clone)]
pub struct Subvolume {
    /// The id in the file system map, or an alias that [`Backend::id_in_map`] translates.
    pub id: u64,
    /// The name under `/volumes`.
    pub name: String,
}

/// One file system.
pub trait Backend: Send + Sync + 'static {
    /// A monotonic clock that keeps running while the host is suspended.
    fn now(&self) -> Time;
    /// The time for stamps.
    fn wall(&self) -> Timestamp;
    /// The id of the root volume.
    fn root_volume(&self) -> u64;
    /// The subvolumes in the order of their ids. `refresh` first fetches the newest map.
    fn subvolumes(&self, refresh: bool) -> BoxFuture<'_, Result<Vec<Subvolume>>>;
    /// The id by which the monitors and the MDS know a volume.
    fn id_in_map(&self, volume: u64) -> u64 {
        volume
    }
    /// A text that differs between clusters, file systems and subvolumes, and is the same in every mount. The volume
    /// must have been attached.
    fn identity(&self, _volume: u64) -> String {
        String::new()
    }
    /// The setting `nowsync` of a volume.
    fn defers_metadata(&self, _volume: u64) -> Result<bool> {
        Ok(false)
    }
    /// How often the cluster has returned to an earlier state since the mount began.
    fn reverts(&self) -> u64 {
        0
    }
    /// Whether the client verifies the invariants of its recalls after each event, which visits every cached inode.
    fn checks_invariants(&self) -> bool {
        false
    }
    /// Receives the description of an invariant that does not hold.
    fn report_violation(&self, violation: String) {
        tracing::error!(violation, "an invariant of the file system client does not hold");
    }
    /// Connects to the cluster with a new client id. Fails with `NotFound` if the volume no longer exists.
    fn attach(&self, volume: u64) -> BoxFuture<'_, Result<Arc<dyn Attachment>>>;
}

/// The access of one client id to one volume.
pub trait Attachment: Send + Sync + 'static {
    /// The id that an eviction blocklists.
    fn client(&self) -> u64;
    /// Whether the release gate allows the messages of release 4.
    fn has_release_4(&self) -> bool {
        true
    }
    /// Whether the release gate allows the delegation of locks.
    fn has_release_5(&self) -> bool {
        true
    }
    /// Whether the release gate allows the flags of `chattr`.
    fn has_release_7(&self) -> bool {
        true
    }
    /// Makes later attachments use ids that the monitors assign. Returns whether this attachment has a child id.
    fn give_up_child_ids(&self) -> bool {
        false
    }
    /// Waits until the volume has an owner, and connects to it. `NotFound` and `Denied` are final.
    fn connect(&self) -> BoxFuture<'_, Result<Connection>>;
    /// Runs an operation on a data object, with at least this epoch. A missing object reads as empty.
    fn data(&self, barrier: u32, ino: Ino, index: u64, operation: DataOperation) -> BoxFuture<'_, Result<Bytes>>;
    /// Runs an operation on an object that may hold data of a file with the creation time `created`. Fails with
    /// `Damaged` if the object is missing and its PG has been lost since then.
    fn stored_data(
        &self,
        barrier: u32,
        ino: Ino,
        index: u64,
        operation: DataOperation,
        _created: Timestamp,
    ) -> BoxFuture<'_, Result<Bytes>> {
        self.data(barrier, ino, index, operation)
    }
    /// Whether the monitors have removed this snapshot from the data pool.
    fn is_snapshot_removed(&self, _data_snapshot: u64) -> BoxFuture<'_, Result<bool>> {
        Box::pin(async { Ok(false) })
    }
    /// Whether the newest map gives the data pool a quota.
    fn has_quota(&self) -> bool {
        false
    }
    /// The stored and the available bytes of the data pool.
    fn space(&self) -> BoxFuture<'_, Result<(u64, u64)>>;
}

/// Queues a message without waiting. If that is impossible, the connection ends.
pub type Sender = Arc<dyn Fn(&ClientMessage) + Send + Sync>;

/// A connection to an MDS.
pub struct Connection {
    /// Messages to the MDS.
    pub sender: Sender,
    /// Ends when the connection breaks or the volume gets another owner.
    pub receiver: BoxStream<'static, ServerMessage>,
}

/// An atomic operation on one data object.
#[derive(Debug, Clone)]
pub enum DataOperation {
    /// Reads a range at a snapshot id of the data pool, or from the live object if the id is zero.
    Read(Range<u64>, u64),
    /// Writes bytes at offsets.
    Write(Vec<(u64, Bytes)>, Arc<Context>),
    /// Zeroes a range without growing the object.
    Zero(Range<u64>, Arc<Context>),
}
