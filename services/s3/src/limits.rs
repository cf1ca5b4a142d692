//! Rate limits of accounts and buckets.
//!
//! GET and HEAD are reads. An idle client can use a minute's allowance at once. A running transfer is never slowed
//! down; its bytes delay later requests. An account's limit covers its IAM users and roles, and a bucket's limit covers
//! all callers, but no denied requests.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use hyper::{Method, StatusCode};
use s3_http::errors::{custom, refuse};
use s3_policy::RateLimit;
use s3_store::buckets::BucketInfo;
use s3s::{S3ErrorCode, S3Result};
use telemetry::clock::boot_clock_now;
use types::Time;

use crate::auth::Identity;

/// The period of a rate limit. An idle client can use a whole period's allowance at once.
const PERIOD: Duration = Duration::from_secs(60);
/// Tracked accounts and buckets, above which idle ones are forgotten.
const TRACKED_MAX: usize = 10_000;

/// A leaky bucket: what was used drains at the limit's rate.
#[derive(Debug, Clone, Copy)]
struct Meter {
    /// In units times milliseconds of the period, so that draining needs no division.
    level: u128,
    at: Time,
}

impl Meter {
    fn drain(&mut self, limit: u64, now: Time) {
        let elapsed = now.since(self.at).as_millis();
        if elapsed > 0 {
            (self.level, self.at) = (self.level.saturating_sub(elapsed * u128::from(limit)), now);
        }
    }

    fn has_room(self, limit: u64) -> bool {
        self.level + PERIOD.as_millis() <= u128::from(limit) * PERIOD.as_millis()
    }

    fn add(&mut self, amount: u64) {
        self.level += u128::from(amount) * PERIOD.as_millis();
    }
}

/// Which meter: whether it is of a bucket, the name, whether it counts reads, and whether it counts bytes.
type MeterKey = (bool, String, bool, bool);

/// This gateway's meters.
#[derive(Debug, Default)]
pub(crate) struct Throttle(Mutex<HashMap<MeterKey, Meter>>);

/// The limits that apply to a request.
fn limits(caller: &Identity, bucket: Option<(&BucketInfo, RateLimit)>, method: &Method) -> Vec<(MeterKey, u64)> {
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    let holders = [(false, &caller.caller.account, caller.settings.rate_limit)];
    let mut limits = Vec::new();
    for (is_bucket, name, limit) in holders.into_iter().chain(bucket.map(|(bucket, limit)| (true, &bucket.name, limit)))
    {
        let (requests, bytes) =
            if is_read { (limit.read_ops, limit.read_bytes) } else { (limit.write_ops, limit.write_bytes) };
        for (is_bytes, limit) in [(false, requests), (true, bytes)] {
            limits.extend(limit.map(|limit| ((is_bucket, name.clone(), is_read, is_bytes), limit)));
        }
    }
    limits
}

fn exhausted() -> s3s::S3Error {
    refuse(S3ErrorCode::SlowDown, "The rate limit of the user or bucket is exhausted. Try again later.")
}

impl Throttle {
    /// Counts a request, or refuses it while its user is suspended or one of its limits is exhausted.
    pub fn admit(&self, caller: &Identity, bucket: Option<(&BucketInfo, RateLimit)>, method: &Method) -> S3Result<()> {
        if caller.is_suspended {
            return Err(custom("UserSuspended", StatusCode::FORBIDDEN, "The operator has suspended this user."));
        }
        let limits = limits(caller, bucket, method);
        if limits.is_empty() || self.try_admit(&limits, boot_clock_now()) {
            return Ok(());
        }
        Err(exhausted())
    }

    fn try_admit(&self, limits: &[(MeterKey, u64)], now: Time) -> bool {
        let mut meters = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if meters.len() >= TRACKED_MAX {
            meters.retain(|_, meter| now.since(meter.at) < PERIOD);
        }
        for (key, limit) in limits {
            let meter = meters.entry(key.clone()).or_insert(Meter { level: 0, at: now });
            meter.drain(*limit, now);
            if !meter.has_room(*limit) {
                return false;
            }
        }
        for (key @ (.., is_bytes), _) in limits {
            meters.entry(key.clone()).and_modify(|meter| meter.add(u64::from(!is_bytes)));
        }
        true
    }

    /// Charges a write before its bytes move. Refuses it if concurrent writes have exhausted a limit.
    pub fn charge(
        &self,
        caller: &Identity,
        bucket: Option<(&BucketInfo, RateLimit)>,
        method: &Method,
        bytes: u64,
    ) -> S3Result<()> {
        let mut limits = limits(caller, bucket, method);
        limits.retain(|((.., is_bytes), _)| *is_bytes);
        if !limits.is_empty() && !self.try_admit(&limits, boot_clock_now()) {
            return Err(exhausted());
        }
        self.settle(caller, bucket, method, Some(bytes));
        Ok(())
    }

    /// Charges the bytes of an admitted request. `None` means that the request was denied: it then does not count for
    /// the bucket, so that strangers cannot exhaust a bucket's limit.
    pub fn settle(
        &self,
        caller: &Identity,
        bucket: Option<(&BucketInfo, RateLimit)>,
        method: &Method,
        bytes: Option<u64>,
    ) {
        for (key @ (is_bucket, _, _, is_bytes), _) in limits(caller, bucket, method).iter() {
            let mut meters = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            match (meters.get_mut(key), bytes) {
                (Some(meter), Some(bytes)) if *is_bytes => meter.add(bytes),
                (Some(meter), None) if *is_bucket && !is_bytes => {
                    meter.level = meter.level.saturating_sub(PERIOD.as_millis())
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_allowance_refills_evenly_and_a_large_transfer_is_paid_off() {
        let (throttle, start) = (Throttle::default(), boot_clock_now());
        let (requests, bytes) =
            ([((false, "a".to_owned(), true, false), 3)], [((false, "a".to_owned(), true, true), 100)]);
        let admits =
            |limits: &[(MeterKey, u64)], seconds| throttle.try_admit(limits, start + Duration::from_secs(seconds));
        let outcomes = [0, 0, 0, 0, 19, 20, 20, 3600, 3600, 3600, 3600].map(|at| u8::from(admits(&requests, at)));
        assert_eq!(outcomes, [1, 1, 1, 0, 0, 1, 0, 1, 1, 1, 0]);
        assert!(admits(&bytes, 0));
        throttle.0.lock().unwrap().get_mut(&bytes[0].0).unwrap().add(300);
        assert!(!admits(&bytes, 120) && admits(&bytes, 121));
    }
}
