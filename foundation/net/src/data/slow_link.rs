//! Detection of a slow link, by the end that receives.
//!
//! Only the receiver can tell that bytes are moving: a sender's bytes may sit in its kernel for seconds. So the receiver
//! measures, and tells its peer in a keep-alive. Both ends then know that late replies are no sign of a failure, and
//! the peer sends its large payloads in parts (`parts.rs`).
//!
//! That notice comes too late for the first payloads of a transfer. A distant link therefore counts as slow at the start
//! of each transfer, until the receiver has had time to measure it.

use std::time::Duration;

use tokio::time::Instant;

/// A bit in the body of a keep-alive: "your frames arrive slowly, and I can read parts". Older programs ignore the body.
pub(super) const NOTICE_SLOW: u8 = 1;
/// A bit in the body of a keep-alive: "my replies wait for a slow link to another host".
pub(super) const NOTICE_DELAYED: u8 = 2;
/// A bit in the body of a keep-alive: "we are far apart, and I can read parts".
pub(super) const NOTICE_DISTANT: u8 = 4;

/// A link with this round trip leaves the site. One more copy of a payload adds little to its latency.
pub(super) const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(2);
/// How long a distant link counts as slow without a notice, and the pause after which a new transfer begins.
const PROBATION: Duration = Duration::from_secs(1);

/// The receiver judges the link whenever it has waited this long inside frames.
const WAIT_MIN: Duration = Duration::from_millis(250);
/// A link that delivers this much within [`WAIT_MIN`] is fast: a frame with a stripe object delays nothing for long.
const FAST_BYTES: usize = 4 << 20;
/// Below this rate, a link counts as broken and excuses nothing. A link that loses large packets still trickles.
const BYTES_PER_SECOND_MIN: u128 = 8 << 10;

/// Finds the start of each transfer over a distant link.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    last_payload: Option<Instant>,
}

impl Transfers {
    /// Records a large payload. If it begins a transfer, returns until when the link counts as slow.
    pub fn note_payload(&mut self, now: Instant) -> Option<Instant> {
        self.last_payload.replace(now).is_none_or(|last| now.duration_since(last) >= PROBATION).then(|| now + PROBATION)
    }
}

/// Measures how fast the rest of a frame arrives once the frame has begun.
#[derive(Debug)]
pub(super) struct Meter {
    began: Instant,
    waited: Duration,
    bytes: usize,
}

impl Meter {
    pub fn new(now: Instant) -> Self {
        Self { began: now, waited: Duration::ZERO, bytes: 0 }
    }

    /// Records a read inside a frame, which has lasted from `from` to `now`. Returns whether the link is slow.
    pub fn note(&mut self, from: Instant, now: Instant, bytes: usize) -> bool {
        // Occasional short waits of a fast link must not add up.
        if from.duration_since(self.began) > self.waited + WAIT_MIN {
            *self = Self::new(from);
        }
        self.waited += now.duration_since(from);
        self.bytes += bytes;
        let is_fast = self.bytes >= FAST_BYTES;
        if !is_fast && self.waited < WAIT_MIN {
            return false;
        }
        let is_moving = self.bytes as u128 * 1000 >= BYTES_PER_SECOND_MIN * self.waited.as_millis();
        *self = Self::new(now);
        !is_fast && is_moving
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether ten seconds of such reads, each after an idle time, show a slow link.
    fn is_slow(idle_us: u64, wait_us: u64, bytes: usize) -> bool {
        let start = Instant::now();
        let (mut meter, mut now) = (Meter::new(start), start);
        while now < start + Duration::from_secs(10) {
            let from = now + Duration::from_micros(idle_us);
            now = from + Duration::from_micros(wait_us);
            if meter.note(from, now, bytes) {
                return true;
            }
        }
        false
    }

    #[test]
    fn only_a_link_that_is_busy_and_moves_slowly_is_slow() {
        assert!(is_slow(0, 1200, 1500), "10 Mbit/s");
        assert!(is_slow(0, 5000, 60_000), "100 Mbit/s");
        assert!(!is_slow(0, 500, 60_000), "1 Gbit/s");
        assert!(!is_slow(10_000, 500, 1500), "small requests on an idle link");
        assert!(!is_slow(0, 1_000_000, 1500), "a trickle");
    }
}
