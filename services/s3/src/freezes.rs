//! Finds the requests that may have waited, unread, through a freeze of the gateway.
//!
//! The client of such a request may since have changed the same key through another gateway.
//!
//! The gateway starts no commit, except that of CreateMultipartUpload, for a request whose client has disconnected.
//!
//! Nor does it start one for a request that was in progress while the gateway was frozen for more than 5 s. A client
//! that still waits gets `SlowDown` (503), or `Throttling` for an IAM call.
//!
//! If there are other gateways, the next change on each connection from before a long freeze gets `SlowDown` too.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use telemetry::clock::boot_clock_now;
use types::Time;

/// A gateway that has not run for this long was frozen. SDKs give up after 30 to 60 s.
const FREEZE_MAX: Duration = Duration::from_secs(15);
/// How long a resumed gateway may take to accept the connections that have waited.
const BACKLOG_FOR: Duration = Duration::from_secs(2);
/// How long after a freeze TCP can still deliver a request: its longest pause between retransmissions.
const LATE_FOR: Duration = Duration::from_secs(120);
const TICK: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct State {
    ran_at: Option<Time>,
    resumed_at: Option<Time>,
}

impl State {
    fn is_late(&mut self, accepted: Time, now: Time) -> bool {
        if self.ran_at.replace(now).is_some_and(|ran_at| now.since(ran_at) > FREEZE_MAX) {
            self.resumed_at = Some(now);
        }
        self.resumed_at.is_some_and(|resumed| accepted < resumed + BACKLOG_FOR && now < resumed + LATE_FOR)
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Freezes(Arc<Mutex<State>>);

impl Freezes {
    /// Whether a request that is read now, on a connection from that time, may have waited through a freeze.
    pub fn is_late(&self, accepted: Time) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_late(accepted, boot_clock_now())
    }

    /// Time in which this future does not run counts as a freeze.
    pub async fn tick(self) {
        let mut ticks = platform::aligned_interval(boot_clock_now(), TICK);
        loop {
            ticks.tick().await;
            self.is_late(Time::ZERO);
        }
    }
}

#[cfg(test)]
#[test]
fn only_the_connections_from_before_a_recent_freeze_are_late() {
    let (mut state, at) = (State::default(), |seconds| Time::ZERO + Duration::from_secs(seconds));
    assert_eq!([100, 115, 131].map(|now| state.is_late(at(0), at(now))), [false, false, true]);
    assert_eq!([132, 133].map(|accepted| state.is_late(at(accepted), at(133))), [true, false]);
    assert_eq!((134..300).find(|&now| !state.is_late(at(0), at(now))), Some(251));
}
