//! The recent episodes in which a device or a link stood still (decision 0560).
//!
//! Owns: their number and lengths within [`FaultReport::WINDOW`]. Does not know: whether they are unusual. The monitors
//! compare them with those of other OSDs.
//!
//! Invariants
//! 1. Episodes do not overlap, so one standstill counts once however many requests waited for it.
//! 2. The window and the minimum length bound the number of episodes.

use std::{collections::VecDeque, time::Duration};

use types::Time;
use wire::FaultReport;

/// Waits of a minimum length.
#[derive(Debug, Clone)]
pub(crate) struct Episodes {
    length_min: Duration,
    /// The end and the length of each, oldest first.
    recent: VecDeque<(Time, Duration)>,
}

/// The episodes within the window. There is at least one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Summary {
    pub count: u32,
    pub total: Duration,
    pub longest: Duration,
    pub since_last: Duration,
}

impl Episodes {
    pub fn new(length_min: Duration) -> Self {
        Self { length_min, recent: VecDeque::new() }
    }

    /// Records a wait that ends now, without the part that an earlier episode covers.
    pub fn note_wait(&mut self, now: Time, began: Time) {
        let length = now.since(self.recent.back().map_or(began, |(end, _)| began.max(*end)));
        if length >= self.length_min {
            self.recent.retain(|(end, _)| now.since(*end) < FaultReport::WINDOW);
            self.recent.push_back((now, length));
        }
    }

    pub fn summary(&self, now: Time) -> Option<Summary> {
        let (last_end, _) = self.recent.back()?;
        let recent = self.recent.iter().filter(|(end, _)| now.since(*end) < FaultReport::WINDOW);
        let lengths = recent.map(|(_, length)| *length);
        Some(Summary {
            longest: lengths.clone().max()?,
            count: u32::try_from(lengths.clone().count()).unwrap_or(u32::MAX),
            total: lengths.sum(),
            since_last: now.since(*last_end),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_standstill_counts_once_and_leaves_the_window() {
        let at = Time::from_milliseconds;
        let mut episodes = Episodes::new(SECOND);
        episodes.note_wait(at(999), at(0));
        assert_eq!(episodes.summary(at(999)), None);
        for began in [1_000, 2_000, 3_000] {
            episodes.note_wait(at(4_000), at(began));
        }
        episodes.note_wait(at(11_000), at(10_000));
        let both = Summary { count: 2, total: 4 * SECOND, longest: 3 * SECOND, since_last: SECOND };
        assert_eq!(episodes.summary(at(12_000)), Some(both));
        assert_eq!(episodes.summary(at(64_000)).map(|summary| summary.longest), Some(SECOND));
        assert_eq!(episodes.summary(at(71_000)), None);
    }
}
