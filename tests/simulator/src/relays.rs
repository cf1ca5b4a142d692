//! Counts the messages of relays between rooms, so that a test can tell whether its runs have used any.

use wire::{Message, PgBody, PgMessage};

/// The messages with the mark [`PgMessage::RELAY`] that have arrived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RelayCounts {
    /// Writes to and from a relay.
    pub writes: u64,
    /// Reports of a failed link between neighbours.
    pub broken_links: u64,
}

impl RelayCounts {
    pub(crate) fn count(&mut self, message: &Message) {
        if let Message::Pg(message) = message
            && message.from_shard == PgMessage::RELAY
        {
            self.writes += u64::from(matches!(message.body, PgBody::Replicate(_)));
            self.broken_links += u64::from(matches!(message.body, PgBody::ReplicateGap { .. }));
        }
    }
}
