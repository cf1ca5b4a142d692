//! Limits on the IOPS and the bandwidth of one open image, configured by image metadata.

use std::{sync::Mutex, time::Duration};

use client::{Error, Result};
use tokio::time::Instant;

use crate::tasks::locked;

/// The prefix of the metadata keys that set limits.
pub(crate) const QOS_PREFIX: &str = "conf_rbd_qos_";

/// Each limit's name, the direction that it applies to, and whether it counts bytes instead of requests.
const LIMITS: [(&str, Option<Direction>, bool); 6] = [
    ("iops", None, false),
    ("bps", None, true),
    ("read_iops", Some(Direction::Read), false),
    ("read_bps", Some(Direction::Read), true),
    ("write_iops", Some(Direction::Write), false),
    ("write_bps", Some(Direction::Write), true),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Read,
    Write,
}

/// A token bucket that gains `rate` tokens per second and holds the larger of `rate` and `burst`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Bucket {
    /// Zero is unlimited.
    rate: u64,
    burst: u64,
}

/// One bucket for each of [`LIMITS`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Limits([Bucket; LIMITS.len()]);

impl Limits {
    /// Applies stored metadata entries to a copy.
    pub fn overridden_by(&self, entries: &[(String, String)]) -> Self {
        let mut limits = self.clone();
        for (key, value) in entries {
            if let Err(error) = limits.set(key, value) {
                tracing::warn!(%error, "ignoring an I/O limit");
            }
        }
        limits
    }

    /// The metadata key and the value of every limit.
    pub fn entries(&self) -> impl Iterator<Item = (String, u64)> {
        LIMITS.iter().zip(self.0).flat_map(|((name, ..), bucket)| {
            [(format!("{QOS_PREFIX}{name}_limit"), bucket.rate), (format!("{QOS_PREFIX}{name}_burst"), bucket.burst)]
        })
    }

    /// Applies a metadata entry. Keys without [`QOS_PREFIX`] are ignored.
    pub fn set(&mut self, key: &str, value: &str) -> Result<()> {
        let Some(setting) = key.strip_prefix(QOS_PREFIX) else { return Ok(()) };
        let (name, field) = setting.rsplit_once('_').unwrap_or_default();
        let index = LIMITS.iter().position(|limit| limit.0 == name).filter(|_| matches!(field, "limit" | "burst"));
        let index = index.ok_or_else(|| {
            Error::invalid(format!(
                "invalid limit `{key}`: expected {QOS_PREFIX}[read_|write_]{{iops|bps}}_{{limit|burst}}"
            ))
        })?;
        let number = if LIMITS[index].2 { types::parse_size(value).ok() } else { value.parse().ok() };
        let number = number.ok_or_else(|| {
            Error::invalid(format!("invalid value `{value}` for `{key}`: expected a number, or 0 for no limit"))
        })?;
        let bucket = &mut self.0[index];
        *(if field == "limit" { &mut bucket.rate } else { &mut bucket.burst }) = number;
        Ok(())
    }
}

#[derive(Debug)]
pub(crate) struct Throttle {
    pub limits: Limits,
    origin: Instant,
    /// When each bucket is full again, counted from `origin`.
    full_at: Mutex<[Duration; LIMITS.len()]>,
}

impl Throttle {
    pub fn new(limits: Limits) -> Self {
        Self { limits, origin: Instant::now(), full_at: Mutex::default() }
    }

    /// Takes the tokens of one request. Returns when the request may start, unless it may start now.
    pub fn reserve(&self, direction: Direction, bytes: u64) -> Option<Instant> {
        if self.limits.0.iter().all(|bucket| bucket.rate == 0) {
            return None;
        }
        let now = self.origin.elapsed();
        let start = self.reserve_at(now, direction, bytes);
        (start > now).then(|| self.origin + start)
    }

    fn reserve_at(&self, now: Duration, direction: Direction, bytes: u64) -> Duration {
        let mut full_at = locked(&self.full_at);
        let mut start = now;
        for (index, (_, only, counts_bytes)) in LIMITS.into_iter().enumerate() {
            let Bucket { rate, burst } = self.limits.0[index];
            let tokens = if counts_bytes { bytes } else { 1 };
            if rate == 0 || tokens == 0 || only.is_some_and(|only| only != direction) {
                continue;
            }
            let time_for = |tokens: u64| {
                Duration::from_nanos(
                    u64::try_from(u128::from(tokens) * 1_000_000_000 / u128::from(rate)).unwrap_or(u64::MAX),
                )
            };
            full_at[index] = full_at[index].max(now).saturating_add(time_for(tokens));
            start = start.max(full_at[index].saturating_sub(time_for(burst.max(rate))));
        }
        start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn throttle(settings: &[(&str, &str)]) -> Throttle {
        let mut limits = Limits::default();
        for (key, value) in settings {
            limits.set(&format!("{QOS_PREFIX}{key}"), value).unwrap();
        }
        Throttle::new(limits)
    }

    #[test]
    fn a_burst_passes_and_later_requests_follow_the_rate() {
        let throttle = throttle(&[("write_iops_limit", "10"), ("write_iops_burst", "20")]);
        for now in [Duration::ZERO, Duration::from_secs(100)] {
            let delay = |_| (throttle.reserve_at(now, Direction::Write, 4096) - now).as_millis();
            let delays: Vec<_> = (0..23).map(delay).collect();
            assert_eq!(delays[18..], [0, 0, 100, 200, 300]);
            assert_eq!(throttle.reserve_at(now, Direction::Read, 4096), now);
        }
    }

    #[test]
    fn bandwidth_counts_both_directions_and_admits_requests_larger_than_the_bucket() {
        let throttle = throttle(&[("bps_limit", "1M")]);
        assert_eq!(throttle.reserve_at(Duration::ZERO, Direction::Read, 3 << 20).as_secs(), 2);
        assert_eq!(throttle.reserve_at(Duration::ZERO, Direction::Write, 1 << 20).as_secs(), 3);
        assert_eq!(throttle.reserve_at(Duration::ZERO, Direction::Write, 0).as_secs(), 0);
    }

    #[test]
    fn misspelled_limits_are_refused() {
        for (key, value) in [("iop_limit", "1"), ("iops_max", "1"), ("", "1"), ("iops_limit", "-1"), ("bps_limit", "x")]
        {
            assert!(Limits::default().set(&format!("{QOS_PREFIX}{key}"), value).is_err(), "{key}={value}");
        }
        assert!(Limits::default().set("color", "blue").is_ok());
    }
}
