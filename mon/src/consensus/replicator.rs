//! The Raft library's calls to one other monitor: append, vote and snapshot.
//!
//! The library cancels every append after one heartbeat interval and then sends it again from the start, so a large entry
//! would never cross a slow link. A large append therefore runs in its own task. While it is under way, each retry by
//! the library sends a heartbeat and reports that nothing new has arrived yet.

use std::time::Duration;

use openraft::{
    BasicNode, EntryPayload, LogId, Vote,
    error::{InstallSnapshotError, RPCError, RaftError, RemoteError, Unreachable},
    network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, VoteRequest,
        VoteResponse,
    },
};
use tokio::{task::JoinHandle, time::timeout};
use types::{Error, Result};

use super::{
    network::{Connection, Network, SNAPSHOT, SnapshotReply, VOTE},
    raft::{LogEntry, Types},
};

/// Pause after a member could not be reached. Shorter than the minimum election timeout.
const PAUSE: Duration = Duration::from_millis(200);
/// An append of this size or more may take longer than a heartbeat interval.
const LARGE_BYTES: usize = 32 << 10;
/// A large append times out after this long, plus the time that it needs at the slowest supported rate.
const TRANSFER_TIMEOUT_BASE: Duration = Duration::from_secs(2);
const SLOWEST_BYTES_PER_MILLISECOND: u64 = 64;

type RpcResult<T, E = RaftError<u64>> = std::result::Result<T, RPCError<u64, BasicNode, E>>;

pub(super) struct Replicator {
    connection: Connection,
    transfer: Option<Transfer>,
}

/// A large append that is under way.
struct Transfer {
    vote: Vote<u64>,
    previous: Option<LogId<u64>>,
    last: LogId<u64>,
    task: JoinHandle<Result<AppendEntriesResponse<u64>>>,
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn payload_bytes(entry: &LogEntry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(payload) => payload.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

impl Replicator {
    /// Cancelling this future leaves a large transfer running.
    async fn append(&mut self, rpc: AppendEntriesRequest<Types>, ttl: Duration) -> Result<AppendEntriesResponse<u64>> {
        let bytes: usize = rpc.entries.iter().map(payload_bytes).sum();
        let Some(last) = rpc.entries.last().map(|entry| entry.log_id).filter(|_| bytes >= LARGE_BYTES) else {
            return self.connection.append(&rpc, ttl).await;
        };
        let (vote, previous) = (rpc.vote, rpc.prev_log_id);
        let heartbeat =
            AppendEntriesRequest { vote, prev_log_id: previous, entries: Vec::new(), leader_commit: rpc.leader_commit };
        self.transfer.take_if(|old| old.vote != vote || old.previous != previous || old.last > last);
        let transfer = self.transfer.get_or_insert_with(|| {
            let connection = self.connection.clone();
            let limit = TRANSFER_TIMEOUT_BASE + Duration::from_millis(bytes as u64 / SLOWEST_BYTES_PER_MILLISECOND);
            Transfer { vote, previous, last, task: tokio::spawn(async move { connection.append(&rpc, limit).await }) }
        });
        let (outcome, matching) = match timeout(ttl / 2, &mut transfer.task).await {
            Ok(joined) => {
                let sent = transfer.last;
                self.transfer = None;
                (joined.map_err(|error| Error::internal(format!("the append task failed: {error}")))?, Some(sent))
            }
            Err(_) => (self.connection.append(&heartbeat, ttl).await, previous),
        };
        Ok(match outcome? {
            // The library does not accept a partial success that matches nothing.
            AppendEntriesResponse::Success if matching.is_none() => {
                return Err(Error::retry("the first entries are still being sent"));
            }
            AppendEntriesResponse::Success if matching < Some(last) => AppendEntriesResponse::PartialSuccess(matching),
            response => response,
        })
    }
}

fn unreachable<E: std::error::Error>(error: &Error) -> RPCError<u64, BasicNode, E> {
    tracing::debug!(%error, "a call to another monitor failed");
    // The library waits before it retries this kind of error. It would retry a `NetworkError` at once.
    RPCError::Unreachable(Unreachable::new(error))
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Replicator;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Replicator {
        Replicator { connection: self.connect(target, node), transfer: None }
    }
}

impl RaftNetwork<Types> for Replicator {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<u64>> {
        self.append(rpc, option.hard_ttl()).await.map_err(|error| unreachable(&error))
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        match self.connection.call(SNAPSHOT, &rpc, option.hard_ttl()).await.map_err(|error| unreachable(&error))? {
            SnapshotReply::Taken(response) => Ok(response),
            SnapshotReply::Mismatch(mismatch) => {
                let error = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch));
                Err(RPCError::RemoteError(RemoteError::new(self.connection.member(), error)))
            }
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, option: RPCOption) -> RpcResult<VoteResponse<u64>> {
        self.connection.call(VOTE, &rpc, option.hard_ttl()).await.map_err(|error| unreachable(&error))
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(PAUSE))
    }
}
