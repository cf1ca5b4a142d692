//! On a slow link, a large payload is sent in parts, and small messages pass between them.
//!
//! A frame of 4 MiB takes several seconds at 10 Mbit/s. Heartbeats, leases and small requests would otherwise wait for
//! it, and for every frame that is queued behind it.
//!
//! Invariants
//! 1. At most one payload of a direction is in parts at a time.
//! 2. A message never passes an earlier one of its [`Flow`].

use std::collections::{BTreeSet, VecDeque};

use bytes::{Buf, Bytes};
use types::PgId;
use wire::Message;

/// The payload bytes in one part, and the bytes of the messages that may pass between two parts.
pub(super) const PART_BYTES: usize = 64 << 10;
/// The number of queued messages among which passing ones are sought.
const SEARCH_MAX: usize = 4096;

/// The messages that keep their order among themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Flow {
    /// The requests to one PG, or the messages between its OSDs.
    Pg(PgId),
    /// A reply names its request, so a small one may pass a large one.
    Reply,
    Other,
}

impl Flow {
    pub fn of(message: &Message) -> Self {
        match message {
            Message::ClientOp(op) | Message::CopyRequest(op) => Self::Pg(op.pg),
            Message::Pg(message) => Self::Pg(message.pg),
            Message::ClientReply(_) | Message::CopyReply(_) | Message::Notification(_) => Self::Reply,
            _ => Self::Other,
        }
    }
}

/// The rest of a payload whose header has been sent.
#[derive(Debug)]
pub(super) struct Parts(VecDeque<Bytes>);

impl Parts {
    pub fn new(payload: Vec<Bytes>) -> Self {
        Self(payload.into_iter().filter(|piece| !piece.is_empty()).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the next part.
    pub fn take(&mut self) -> Vec<u8> {
        let mut part = Vec::with_capacity(PART_BYTES);
        while let Some(piece) = self.0.front_mut().filter(|_| part.len() < PART_BYTES) {
            let length = piece.len().min(PART_BYTES - part.len());
            part.extend_from_slice(&piece[..length]);
            piece.advance(length);
            self.0.pop_front_if(|piece| piece.is_empty());
        }
        part
    }
}

/// The positions of the queued messages that pass the payload in parts now, which is of the flow `passed`. The queue
/// gives the flow of each message, and its size unless it is large.
pub(super) fn passing(passed: Flow, queue: impl Iterator<Item = (Flow, Option<usize>)>) -> Vec<usize> {
    let (mut blocked, mut positions, mut total) = (BTreeSet::from([passed]), Vec::new(), 0);
    for (position, (flow, bytes)) in queue.take(SEARCH_MAX).enumerate() {
        match bytes.filter(|_| flow == Flow::Reply || !blocked.contains(&flow)) {
            Some(_) if total >= PART_BYTES => break,
            Some(bytes) => {
                total += bytes;
                positions.push(position);
            }
            None => _ = blocked.insert(flow),
        }
    }
    positions
}

#[cfg(test)]
mod tests {
    use types::PoolId;

    use super::*;

    #[test]
    fn a_small_message_passes_only_large_ones_of_other_flows() {
        let [a, b, c] = [0, 1, 2].map(|seed| Flow::Pg(PgId { pool: PoolId(1), seed }));
        let (small, large) = (Some(100), None);
        let queue = [(a, small), (b, small), (b, large), (b, small), (c, small), (Flow::Reply, large)];
        let queue = queue.into_iter().chain([(Flow::Reply, small), (c, Some(PART_BYTES)), (c, small)]);
        assert_eq!(passing(a, queue), [1, 4, 6, 7]);
    }

    #[test]
    fn the_parts_are_the_payload() {
        let pieces = [1, 0, PART_BYTES, 7, 2 * PART_BYTES].map(|length| (0..length).map(|at| at.to_le_bytes()[0]));
        let pieces: Vec<Bytes> = pieces.into_iter().map(Iterator::collect).collect();
        let mut parts = Parts::new(pieces.clone());
        let taken: Vec<Vec<u8>> = std::iter::from_fn(|| (!parts.is_empty()).then(|| parts.take())).collect();
        assert_eq!(taken.iter().map(Vec::len).collect::<Vec<_>>(), [PART_BYTES, PART_BYTES, PART_BYTES, 8]);
        assert!(taken.concat() == pieces.concat());
    }
}
