//! How long a primary waits for a reply before it resends a message.
//!
//! An open session loses nothing, so these timeouts only cover a peer that has dropped a message. On a slow link, the
//! usual timeouts would resend what is still queued, and each repetition would lengthen that queue.

use std::time::Duration;

use types::{Time, limits::SLOW_LINK_PATIENCE, simulation::SituationBug};

use crate::PgConfig;

/// The timeout of messages without object data on a slow link. It stays short, because a peer that is not ready drops
/// such messages, and clients may wait for the result.
const SLOW_CONTROL_RETRY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Patience {
    /// When bytes to or from a peer last moved over a slow link.
    moved: Option<Time>,
    peering_resent: Time,
}

impl Patience {
    pub fn note_slow_link(&mut self, moved: Time) {
        if !SituationBug::WriteResentInTransit.is_planted() {
            self.moved = self.moved.max(Some(moved));
        }
    }

    fn has_moved_within(&self, now: Time, time: Duration) -> bool {
        self.moved.is_some_and(|moved| now.since(moved) < time)
    }

    /// A message without object data is overdue if it was sent by this time.
    pub fn control_overdue(&self, now: Time, config: &PgConfig) -> Time {
        let is_slow = self.has_moved_within(now, SLOW_CONTROL_RETRY / 2);
        now.earlier_by(if is_slow { SLOW_CONTROL_RETRY } else { config.retry })
    }

    /// A write, or a part of a copied object, is overdue if it was sent by this time.
    pub fn data_overdue(&self, now: Time, config: &PgConfig) -> Time {
        let is_slow = self.has_moved_within(now, config.replicate_retry);
        now.earlier_by(if is_slow { SLOW_LINK_PATIENCE } else { config.replicate_retry })
    }

    /// Whether to resend the messages of peering now. They do not record when they were sent.
    pub fn take_peering_resend(&mut self, now: Time) -> bool {
        let is_slow = self.has_moved_within(now, SLOW_CONTROL_RETRY / 2);
        let is_due = !is_slow || now.since(self.peering_resent) >= SLOW_CONTROL_RETRY;
        if is_due {
            self.peering_resent = now;
        }
        is_due
    }
}
