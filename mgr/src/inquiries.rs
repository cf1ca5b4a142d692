//! What a manager asks of others from time to time: the monitors' view of health, and buckets.

use std::{convert::Infallible, time::Duration};

use client::{Cluster, Error, Result};
use telemetry::clock::{boot_clock_now, instant_of};

use crate::{
    board::{Board, Role},
    buckets::BucketSource,
    shared_state::ticks,
    standing::Standing,
};

/// How often the monitors are asked.
const INTERVAL: Duration = Duration::from_secs(2);
/// How often a standby asks while nobody watches its dashboard. A new map or a failed query makes it ask sooner.
const STANDBY_INTERVAL: Duration = Duration::from_secs(10);
/// How long one answer may take.
const ANSWER_DEADLINE: Duration = Duration::from_secs(5);
/// How often buckets are looked through while a page or Prometheus needs them: it costs a read for each shard of each.
const BUCKETS_INTERVAL: Duration = Duration::from_secs(15);
/// How long that may take.
const BUCKETS_DEADLINE: Duration = Duration::from_secs(30);
/// Buckets that are looked through: as many as a page can show. It also bounds the series of `/metrics`.
const BUCKETS_MAX: usize = 500;

/// Asks the monitors until the future is dropped. `own_url` is where this manager's dashboard is.
pub(crate) async fn ask_monitors(cluster: &Cluster, board: &Board, own_url: &str) -> Infallible {
    let mut interval = ticks(INTERVAL);
    let (mut was_active, mut pacer) = (false, map::ReportPacer::new(0));
    loop {
        interval.tick().await;
        // A standby asks too: it may be the only manager that is left to report a lost quorum.
        let (now, map) = (boot_clock_now(), cluster.map());
        let pause = match board.role() {
            _ if board.is_watched() => Duration::ZERO,
            Role::Standby => STANDBY_INTERVAL,
            _ => map.idle_scan_interval(),
        };
        if pacer.take_due(now, pause, &map.epoch()) {
            note(within(ANSWER_DEADLINE, ask_status(cluster)).await, |standing| {
                board.set_standing(standing);
                pacer.note_delivered(now, map.epoch());
            });
        }
        let is_active = board.role() == Role::Active;
        if is_active && !was_active {
            // Said again until it is known.
            note(within(ANSWER_DEADLINE, say_where(cluster, own_url)).await, |()| was_active = true);
        }
        was_active &= is_active;
    }
}

/// Looks through the buckets until the future is dropped.
pub(crate) async fn ask_for_buckets(cluster: &Cluster, board: &Board, source: Option<&dyn BucketSource>) -> Infallible {
    let Some(source) = source else { std::future::pending::<!>().await };
    let mut interval = ticks(INTERVAL);
    loop {
        interval.tick().await;
        if board.role() == Role::Standby || !board.needs_buckets() {
            continue;
        }
        let list = within(BUCKETS_DEADLINE, source.list(cluster, BUCKETS_MAX)).await;
        note(list, |list| board.set_buckets(list));
        platform::pause(BUCKETS_INTERVAL).await;
    }
}

async fn ask_status(cluster: &Cluster) -> Result<Standing> {
    let answer = cluster.command("status", client::CommandArguments::new(), Vec::new()).await?;
    let mut standing = Standing::of(boot_clock_now(), &answer)?;
    if map::fs::FsMap::of(&cluster.map()).is_ok_and(|fs_map| !fs_map.file_systems.is_empty()) {
        let status = cluster.command_as("fs status", client::CommandArguments::new()).await;
        note(status, |status| standing.file_systems = Some(status));
    }
    Ok(standing)
}

async fn say_where(cluster: &Cluster, own_url: &str) -> Result<()> {
    if cluster.dashboard_url().await?.as_deref() == Some(own_url) {
        return Ok(());
    }
    cluster.set_dashboard_url(own_url).await
}

/// A manager that cannot ask shows what it knew, with its age.
fn note<T>(answer: Result<T>, use_it: impl FnOnce(T)) {
    match answer {
        Ok(answer) => use_it(answer),
        Err(error) => tracing::info!(%error, "a query for the dashboard failed"),
    }
}

/// An answer, or `Retry` when it took too long.
pub(crate) async fn within<T>(deadline: Duration, asked: impl Future<Output = Result<T>>) -> Result<T> {
    let answer = tokio::time::timeout_at(instant_of(boot_clock_now() + deadline).into(), asked).await;
    answer.unwrap_or_else(|_| Err(Error::retry(format!("no reply within {} s", deadline.as_secs()))))
}
