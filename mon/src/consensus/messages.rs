//! The Raft messages whose layout the library does not keep. Monitors of every release exchange these bytes.

use openraft::raft::{AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use super::{
    raft::{LogId, Types, Vote},
    state_machine::Meta,
};

/// A candidate's request for a vote.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct VoteCall {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
}

/// A follower's reply to an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AppendReply {
    /// All entries of the call are synced.
    Success,
    /// No release sends this. It keeps the numbers of the later variants.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry that precedes those of the call.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for AppendReply {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// A part of a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SnapshotChunk {
    pub vote: Vote,
    pub meta: Meta,
    pub offset: u64,
    pub data: Vec<u8>,
    pub is_last: bool,
}

/// A follower's reply to a [`SnapshotChunk`].
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SnapshotReply {
    /// The follower's vote. The chunk was accepted unless this vote is higher than the sender's.
    Taken(Vote),
    /// The follower lacks earlier chunks, so the sender must start again.
    Mismatch { expected: SnapshotOffset, received: SnapshotOffset },
}

/// A byte position in the snapshot with this ID.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotOffset {
    pub id: String,
    pub offset: u64,
}
