//! Ends a command that waits for a quorum, with the monitors' reason. Servers and mounts wait instead.

use std::time::Duration;

use client::{Cluster, Config, ErrorKind, Options, Result};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

const PROBE_INTERVAL: Duration = Duration::from_secs(50);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs `work`, but fails if it takes a minute and the monitors then have no quorum. The caller's `timeout`, which
/// `work` must apply itself, replaces that limit.
///
/// # Errors
///
/// The error of `work`, or [`ErrorKind::Retry`] with the reason why the monitors do not reply.
pub async fn unless_quorum_is_lost<T>(
    config: &Config,
    timeout: Option<Duration>,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    unless_lost(|| Some(config), timeout, work).await
}

/// [`unless_quorum_is_lost`] for work that connects later, or never.
pub(crate) async fn unless_lost<'a, T>(
    config: impl Fn() -> Option<&'a Config>,
    timeout: Option<Duration>,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let loss = async {
        let mut probes = interval_at(Instant::now() + PROBE_INTERVAL, PROBE_INTERVAL);
        probes.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            probes.tick().await;
            let options = Options { timeout: Some(PROBE_TIMEOUT), ..Options::default() };
            // Any other error is a reply of the monitors, such as the refusal of a key that `work` has rotated.
            if let Some(config) = config()
                && let Err(error) = Cluster::connect_with(config, options).await
                && error.kind == ErrorKind::Retry
            {
                return error.context("gave up after a minute");
            }
        }
    };
    tokio::select! {
        biased;
        outcome = work => outcome,
        error = loss, if timeout.is_none() => Err(error),
    }
}
