//! Encodes the messages for other OSDs. All replicas get the same bytes of a write, so a write is encoded once.

use std::sync::Arc;

use osd_state::Action;
use wire::{EncodedMessage, Message, PgBody, encode_padded_message};

/// Must be given every [`Action::Send`] of a list, in order.
#[derive(Debug, Default)]
pub(crate) struct Encoder {
    /// The encoding of the next action's message.
    next: Option<EncodedMessage>,
}

impl Encoder {
    /// `following` are the actions after the one that sends `message`.
    pub fn encode(&mut self, message: &Message, following: &[Action]) -> EncodedMessage {
        let encoded = self.next.take().unwrap_or_else(|| encode_padded_message(message, 0));
        if matches!(following, [Action::Send { message: next, .. }, ..] if is_same_write(message, next)) {
            self.next = Some(encoded.clone());
        }
        encoded
    }
}

fn is_same_write(one: &Message, other: &Message) -> bool {
    let (Message::Pg(one), Message::Pg(other)) = (one, other) else { return false };
    let wire::PgMessage { pg, epoch, interval, body, from_shard, to_shard } = &**one;
    matches!((body, &other.body), (PgBody::Replicate(one), PgBody::Replicate(other)) if Arc::ptr_eq(one, other))
        && (*pg, *epoch, *interval) == (other.pg, other.epoch, other.interval)
        && (*from_shard, *to_shard) == (other.from_shard, other.to_shard)
}

#[cfg(test)]
mod tests {
    use types::{BootNonce, Epoch, LogVersion, OsdId, PgId, PoolId, ShardId, Transaction};
    use wire::{PgMessage, Replicate};

    use super::*;

    fn write(objects: u64) -> PgBody {
        PgBody::Replicate(Arc::new(Replicate {
            version: LogVersion::ZERO,
            previous: LogVersion::ZERO,
            entries: Vec::new(),
            transaction: Transaction::new(),
            trim_to: LogVersion::ZERO,
            committed_to: LogVersion::ZERO,
            lowest_open: 0,
            objects,
            bytes: 0,
            undo: Vec::new(),
        }))
    }

    #[test]
    fn a_write_is_encoded_once_and_every_peer_gets_its_own_message() {
        let first = PgMessage {
            pg: PgId { pool: PoolId(1), seed: 0 },
            epoch: Epoch(5),
            interval: Epoch(4),
            body: write(1),
            from_shard: ShardId::WHOLE,
            to_shard: ShardId::WHOLE,
        };
        let second = PgMessage { body: write(2), ..first.clone() };
        let later = PgMessage { epoch: Epoch(6), ..second.clone() };
        let for_shard = PgMessage { to_shard: ShardId(1), ..later.clone() };
        let messages = [first.clone(), first.clone(), first, second, later, for_shard].map(Box::new).map(Message::Pg);
        let address = ([127, 0, 0, 1], 1).into();
        let actions =
            messages.clone().map(|message| Action::Send { to: OsdId(1), address, nonce: BootNonce(1), message });
        let mut encoder = Encoder::default();
        let mut reused = 0;
        for (index, message) in messages.iter().enumerate() {
            reused += usize::from(encoder.next.is_some());
            assert_eq!(encoder.encode(message, &actions[index + 1..]), encode_padded_message(message, 0));
        }
        assert_eq!((reused, encoder.next), (2, None));
    }
}
