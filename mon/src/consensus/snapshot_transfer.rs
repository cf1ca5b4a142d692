//! Sends and receives a snapshot in chunks. The library only handles complete snapshots.
//!
//! Invariant: a received snapshot consists of the chunks of one leader and one snapshot ID, without a gap.

use std::{
    sync::{Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use openraft::errors::Fatal;
use types::{Error, Result};

use super::{
    messages::{SnapshotChunk, SnapshotOffset, SnapshotReply},
    network::{Connection, SNAPSHOT},
    raft::{Raft, Snapshot, Types, Vote},
    replicator::PAUSE,
    state_machine::Meta,
};

/// Small enough to cross a slow link within [`CHUNK_TIMEOUT`].
const CHUNK_BYTES: usize = 512 << 10;
/// For one chunk to arrive and, if it is the last one, for the snapshot to be synced.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// After this many failed calls for one chunk, the library starts again with its newest snapshot.
const ATTEMPTS_MAX: u32 = 5;

/// Returns the follower's vote. The follower has synced the snapshot unless that vote is higher than `vote`.
pub(super) async fn send(connection: &Connection, vote: Vote, snapshot: Snapshot) -> Result<Vote> {
    let bytes = snapshot.snapshot;
    let meta = Meta::new(&snapshot.meta, &bytes);
    let mut offset = 0;
    loop {
        let end = bytes.len().min(offset + CHUNK_BYTES);
        let (data, is_last) = (bytes[offset..end].to_vec(), end == bytes.len());
        let chunk = SnapshotChunk { vote, meta: meta.clone(), offset: offset as u64, data, is_last };
        match send_chunk(connection, &chunk).await? {
            SnapshotReply::Taken(followers) if is_last || followers > vote => return Ok(followers),
            SnapshotReply::Taken(_) => offset = end,
            SnapshotReply::Mismatch { .. } => {
                return Err(Error::retry(format!("monitor {} lacks the start of the snapshot", connection.member())));
            }
        }
    }
}

async fn send_chunk(connection: &Connection, chunk: &SnapshotChunk) -> Result<SnapshotReply> {
    for _ in 1..ATTEMPTS_MAX {
        match connection.call(SNAPSHOT, chunk, CHUNK_TIMEOUT).await {
            Ok(reply) => return Ok(reply),
            Err(error) => tracing::debug!(%error, offset = chunk.offset, "cannot send a snapshot chunk; retrying"),
        }
        platform::pause(PAUSE).await;
    }
    connection.call(SNAPSHOT, chunk, CHUNK_TIMEOUT).await
}

/// Collects the chunks of one snapshot at a time.
#[derive(Debug, Default)]
pub(super) struct SnapshotReceiver(Mutex<Option<Partial>>);

#[derive(Debug)]
struct Partial {
    vote: Vote,
    id: String,
    bytes: Vec<u8>,
}

#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Incomplete,
    Complete(Bytes),
    /// Earlier chunks are missing.
    Gap,
}

impl SnapshotReceiver {
    /// Replies to the last chunk only after the snapshot is synced.
    pub async fn receive(&self, raft: &Raft, chunk: SnapshotChunk) -> std::result::Result<SnapshotReply, Fatal<Types>> {
        let own = raft.with_raft_state(|state| *state.vote_ref()).await?;
        if chunk.vote < own {
            return Ok(SnapshotReply::Taken(own));
        }
        Ok(match self.add(&chunk) {
            Progress::Incomplete => SnapshotReply::Taken(own),
            Progress::Complete(bytes) => {
                let snapshot = Snapshot { meta: chunk.meta.into(), snapshot: bytes };
                SnapshotReply::Taken(raft.install_full_snapshot(chunk.vote, snapshot).await?.vote)
            }
            Progress::Gap => {
                let at = |offset| SnapshotOffset { id: chunk.meta.snapshot_id.clone(), offset };
                SnapshotReply::Mismatch { expected: at(0), received: at(chunk.offset) }
            }
        })
    }

    fn add(&self, chunk: &SnapshotChunk) -> Progress {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_same = |partial: &Partial| partial.vote == chunk.vote && partial.id == chunk.meta.snapshot_id;
        if chunk.offset == 0 && !current.as_ref().is_some_and(is_same) {
            *current = Some(Partial { vote: chunk.vote, id: chunk.meta.snapshot_id.clone(), bytes: Vec::new() });
        }
        let Some(partial) = current.as_mut().filter(|partial| is_same(partial)) else { return Progress::Gap };
        let offset = usize::try_from(chunk.offset).unwrap_or(usize::MAX);
        let Some(repeated) = partial.bytes.len().checked_sub(offset) else { return Progress::Gap };
        // A retry or a late call repeats bytes that are already here.
        partial.bytes.extend_from_slice(chunk.data.get(repeated..).unwrap_or_default());
        current.take_if(|_| chunk.is_last).map_or(Progress::Incomplete, |all| Progress::Complete(all.bytes.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::raft::StoredMembership, *};

    fn chunk(term: u64, id: &str, offset: u64, data: &[u8], is_last: bool) -> SnapshotChunk {
        let meta = Meta { last_log_id: None, last_membership: StoredMembership::default(), snapshot_id: id.to_owned() };
        SnapshotChunk { vote: Vote::new_committed(term, 1), meta, offset, data: data.to_vec(), is_last }
    }

    #[test]
    fn repeated_and_late_chunks_do_not_change_the_snapshot() {
        let receiver = SnapshotReceiver::default();
        for (offset, data) in [(0, b"ab"), (2, b"cd"), (2, b"cd"), (0, b"ab")] {
            assert_eq!(receiver.add(&chunk(1, "x", offset, data, false)), Progress::Incomplete);
        }
        let last = chunk(1, "x", 4, b"e", true);
        assert_eq!(receiver.add(&last), Progress::Complete(Bytes::from_static(b"abcde")));
        assert_eq!(receiver.add(&last), Progress::Gap);
    }

    #[test]
    fn chunks_of_different_transfers_are_never_combined() {
        let receiver = SnapshotReceiver::default();
        assert_eq!(receiver.add(&chunk(1, "x", 0, b"ab", false)), Progress::Incomplete);
        for (term, id, offset) in [(1, "x", 3), (1, "x", u64::MAX), (1, "y", 2), (2, "x", 2)] {
            assert_eq!(receiver.add(&chunk(term, id, offset, b"z", true)), Progress::Gap);
        }
        assert_eq!(receiver.add(&chunk(2, "x", 0, b"z", true)), Progress::Complete(Bytes::from_static(b"z")));
    }
}
