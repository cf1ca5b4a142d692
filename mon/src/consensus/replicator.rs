//! The Raft library's calls to one other monitor: append, vote and snapshot.
//!
//! Invariant: each reply comes from a call that was sent for this request. The library takes a reply as proof that the
//! follower accepted this leader after the request was made, and confirms reads with it.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use futures::future::{Either, select};
use openraft::{
    BasicNode, EntryPayload, OptionalSend,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2},
    raft::{AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
};
use types::{Error, Result};

use super::{
    messages::{AppendReply, VoteCall},
    network::{Connection, Network, VOTE},
    raft::{LogEntry, Snapshot, Types, Vote},
    snapshot_transfer,
};

/// Pause after a member could not be reached. Shorter than the minimum election timeout.
pub(super) const PAUSE: Duration = Duration::from_millis(200);
/// An append of this size or more may take longer than a heartbeat interval. Heartbeats are separate calls, and
/// continue meanwhile.
const LARGE_BYTES: u64 = 32 << 10;
/// A large append times out after this long, plus the time that it needs at the slowest supported rate.
const TRANSFER_TIMEOUT_BASE: Duration = Duration::from_secs(2);
const SLOWEST_BYTES_PER_MILLISECOND: u64 = 64;

type RpcResult<T> = std::result::Result<T, RPCError<Types>>;

/// The library's own pre-vote and leadership transfer keep their default methods, which send nothing. Monitors of
/// earlier releases do not know those messages.
pub(super) struct Replicator {
    connection: Connection,
}

fn payload_bytes(entry: &LogEntry) -> u64 {
    match &entry.payload {
        EntryPayload::Normal(payload) => payload.0.len() as u64,
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

impl Replicator {
    async fn append(&self, rpc: &AppendEntriesRequest<Types>, usual_ttl: Duration) -> Result<AppendResult<Types>> {
        let ttl = match rpc.entries.iter().map(payload_bytes).sum() {
            ..LARGE_BYTES => usual_ttl,
            bytes => TRANSFER_TIMEOUT_BASE + Duration::from_millis(bytes / SLOWEST_BYTES_PER_MILLISECOND),
        };
        let reply = tokio::select! {
            biased;
            // The library waits for the call even after a shutdown, and keeps the store open meanwhile.
            () = self.connection.stopped() => return Err(Error::retry("this monitor is stopping")),
            reply = self.connection.append(rpc, ttl) => reply?,
        };
        match (reply, rpc.prev_log_id) {
            (AppendReply::Success, _) => Ok(Ok(rpc.last_log_id())),
            (AppendReply::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote))),
            (AppendReply::Conflict, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            (AppendReply::Conflict, None) | (AppendReply::PartialSuccess(_), _) => {
                Err(Error::internal(format!("unexpected reply from monitor {}: {reply:?}", self.connection.member())))
            }
        }
    }
}

fn unreachable(error: &Error) -> RPCError<Types> {
    tracing::debug!(%error, "a call to another monitor failed");
    // The library waits before it retries this kind of error. It would retry a `NetworkError` at once.
    RPCError::Unreachable(Unreachable::new(error))
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Replicator;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Replicator {
        Replicator { connection: self.connect(target, node) }
    }
}

impl RaftNetworkV2<Types> for Replicator {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<Types>> {
        self.append(&rpc, option.hard_ttl()).await.map_err(|error| unreachable(&error))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> std::result::Result<SnapshotResponse<Types>, StreamingError<Types>> {
        match select(pin!(cancel), pin!(snapshot_transfer::send(&self.connection, vote, snapshot))).await {
            Either::Left((closed, _)) => Err(closed.into()),
            Either::Right((sent, _)) => sent.map(SnapshotResponse::new).map_err(|error| unreachable(&error).into()),
        }
    }

    async fn vote(&mut self, rpc: VoteRequest<Types>, option: RPCOption) -> RpcResult<VoteResponse<Types>> {
        let call = VoteCall { vote: rpc.vote, last_log_id: rpc.last_log_id };
        self.connection.call(VOTE, &call, option.hard_ttl()).await.map_err(|error| unreachable(&error))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(PAUSE)))
    }
}
