//! Whether the gateways' recent deletions are about to free space. A full cluster is then a temporary condition.
//!
//! Deleted data is freed after 20 s instead of five minutes while a pool has used 80 % of its space or quota. For a
//! minute after a gateway has deleted 16 MiB or more, all gateways hold a request that finds no space for 18 s, and
//! then reply `SlowDown` (503). An SDK's retries thus outlast the wait for the space.
//!
//! On a full pool, these can still be changed, because they can free space: lifecycle rules, policies, ACLs,
//! versioning, quotas, storage classes, and the tags and locks of existing objects.

use std::{collections::BTreeMap, time::Duration};

use types::Time;

/// Covers the short grace period of garbage, its removal, and the OSDs' reports of their space.
const FREEING_TIME: Duration = Duration::from_secs(60);
/// Fewer bytes, such as the lock files of a backup program, make no room for an upload.
const BYTES_MIN: u64 = 16 << 20;

#[derive(Debug, Default)]
pub(crate) struct FreedSpace {
    /// The recently deleted bytes, less those that have been stored since.
    bytes: u64,
    /// When the first of these bytes was deleted.
    since: Time,
    /// When the last [`BYTES_MIN`] were complete, and the bytes up to then that no upload has replaced.
    expected: (Time, u64),
}

impl FreedSpace {
    /// Notes that the bytes in a bucket have changed by `delta`.
    pub fn note(&mut self, now: Time, delta: i64) {
        let expected = if self.is_expected(now) { self.expected.1 } else { 0 };
        if delta >= 0 {
            self.expected.1 = expected.saturating_sub(delta.unsigned_abs());
            self.bytes = self.bytes.saturating_sub(delta.unsigned_abs());
            return;
        }
        if now.since(self.since) >= FREEING_TIME {
            (self.bytes, self.since) = (0, now);
        }
        self.bytes += delta.unsigned_abs();
        if self.bytes >= BYTES_MIN {
            *self = Self { bytes: 0, since: now, expected: (now, expected.saturating_add(self.bytes)) };
        }
    }

    pub fn is_expected(&self, now: Time) -> bool {
        self.expected.1 > 0 && now.since(self.expected.0) < FREEING_TIME
    }
}

/// The records of other writers that expect space. A dead writer cannot withdraw its notice, so notices expire.
#[derive(Debug, Default)]
pub(crate) struct Notices {
    /// By writer and heartbeat.
    first_seen: BTreeMap<(u64, u64), Time>,
}

impl Notices {
    /// `stored` has the writer and the heartbeat of each record with a notice.
    pub fn has_current(&mut self, now: Time, stored: impl IntoIterator<Item = (u64, u64)>) -> bool {
        let dated = |notice: (u64, u64)| (notice, self.first_seen.get(&notice).copied().unwrap_or(now));
        self.first_seen = stored.into_iter().map(dated).collect();
        self.first_seen.values().any(|seen| now.since(*seen) < FREEING_TIME)
    }
}

#[cfg(test)]
#[test]
fn a_notice_expires_unless_its_writer_renews_it() {
    let mut notices = Notices::default();
    for (second, beat, is_current) in [(0, 1, true), (59, 1, true), (60, 1, false), (999, 1, false), (999, 2, true)] {
        let now = Time::ZERO + Duration::from_secs(second);
        assert_eq!(notices.has_current(now, [(7, beat)]), is_current, "after {second} s");
    }
}

#[cfg(test)]
#[test]
fn only_large_recent_deletions_promise_space() {
    let mut freed = FreedSpace::default();
    for (second, mebibytes, is_expected) in [
        (0, -15, false),
        (1, -1, true),
        (60, -1, true),
        (61, -1, false),
        (200, -100, true),
        (201, 99, true),
        (202, 1, false),
    ] {
        let now = Time::ZERO + Duration::from_secs(second);
        freed.note(now, mebibytes << 20);
        assert_eq!(freed.is_expected(now), is_expected, "after {second} s");
    }
}
