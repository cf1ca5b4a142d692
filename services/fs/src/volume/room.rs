//! Decides whether a `close` may return before its data is stored (decision 0371).
//!
//! `mv` from another file system removes its source after `close` and never syncs, so the pool must not refuse the data
//! afterwards. The statistics lag by seconds, and a write proves nothing about the next one, so both must agree.

use std::{sync::Arc, time::Duration};

use types::Time;

use super::{State, Volume};

/// The least available space of the data pool: in bytes, and as a share of its capacity.
const AVAILABLE_BYTES_MIN: u64 = 256 << 20;
const AVAILABLE_SHARE_MIN: u64 = 10;
/// How long a stored flush counts, and how often the statistics are requested.
const RECENT: Duration = Duration::from_secs(1);
/// How long the statistics count after their request.
const STATISTICS_VALID_FOR: Duration = Duration::from_secs(3);

/// What is known about the space in the data pool.
#[derive(Debug, Default)]
pub(super) struct Room {
    /// When the newest flush finished, if it has succeeded.
    pub stored_at: Option<Time>,
    /// When the newest statistics were requested, if they show enough space.
    spacious_at: Option<Time>,
    requested_at: Option<Time>,
    is_requesting: bool,
}

impl Volume {
    /// Whether the pool is far from refusing writes. Starts to renew the statistics if they are old.
    pub(super) fn has_room(self: &Arc<Self>, state: &mut State) -> bool {
        // A quota takes effect without a warning.
        let Some(attachment) = state.session.attachment().filter(|attachment| !attachment.has_quota()) else {
            return false;
        };
        let (room, now) = (&mut state.deferring.room, self.backend.now());
        let is_within = |at: Option<Time>, period| at.is_some_and(|at| now.since(at) < period);
        if !room.is_requesting && !is_within(room.requested_at, RECENT) {
            (room.is_requesting, room.requested_at) = (true, Some(now));
            let volume = Arc::clone(self);
            self.runtime.spawn(async move {
                let is_spacious = match attachment.space().await {
                    Ok((stored, available)) => {
                        available >= AVAILABLE_BYTES_MIN.max(stored.saturating_add(available) / AVAILABLE_SHARE_MIN)
                    }
                    Err(error) => {
                        tracing::debug!(volume = volume.id, %error, "cannot read the space of the data pool");
                        false
                    }
                };
                let room = &mut volume.lock().deferring.room;
                (room.is_requesting, room.spacious_at) = (false, is_spacious.then_some(now));
            });
        }
        is_within(room.stored_at, RECENT) && is_within(room.spacious_at, STATISTICS_VALID_FOR)
    }
}
