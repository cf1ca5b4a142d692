//! How a schedule spreads the verification of its data over its runs.
//!
//! The verification of a run of `all` covers the backups that its restore would read, so a run with a removed backup is
//! not intact.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// The default for the time in which a schedule reads all of its data once.
pub(crate) const PASS_MS_DEFAULT: u64 = 30 * 86_400_000;
/// As `Repository::verify_shares` divides the packs.
const SHARES: u64 = 1 << 16;

/// A schedule's place in its pass over the shares.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Verification {
    next: u16,
    /// When the last pass ended.
    completed_ms: Option<u64>,
}

impl Verification {
    /// The shares that the next run reads.
    pub fn shares(self, interval_ms: u64, pass_ms: u64) -> RangeInclusive<u16> {
        let count = SHARES.saturating_mul(interval_ms).div_ceil(pass_ms.max(1));
        self.next..=self.next.saturating_add(u16::try_from(count.saturating_sub(1)).unwrap_or(u16::MAX))
    }

    /// Records that the shares up to `last` are intact.
    pub fn advance(&mut self, last: u16, now_ms: u64) {
        self.pass_over(last);
        if self.next == 0 {
            self.completed_ms = Some(now_ms);
        }
    }

    /// Goes on after `last` while a backup is damaged. That completes no pass.
    pub fn pass_over(&mut self, last: u16) {
        self.next = last.wrapping_add(1);
    }

    pub fn completed_ms(self) -> Option<u64> {
        self.completed_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_reads_each_share_once_within_its_time() {
        for (interval_ms, runs) in [(3_600_000, 713), (86_400_000, 30), (PASS_MS_DEFAULT, 1), (u64::MAX, 1)] {
            let mut verification = Verification::default();
            let mut read = Vec::new();
            for run in 1..=runs {
                assert_eq!(verification.completed_ms(), None);
                let shares = verification.shares(interval_ms, PASS_MS_DEFAULT);
                verification.advance(*shares.end(), run);
                read.extend(shares);
            }
            assert!(read.into_iter().eq(0..=u16::MAX));
            assert_eq!(verification, Verification { next: 0, completed_ms: Some(runs) });
        }
    }
}
