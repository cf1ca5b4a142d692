//! Runs the balancer: when a round may start, and how its plan reaches the monitors.
//!
//! A round starts only when every placement group (PG) is clean, so the plan's bound is a bound on all misplaced data.
//! Until then, the balancer only redirects backfill that waits for space.
//!
//! Rounds are a minute apart, but follow a change of a pool's `size` at once. The pools of a new cluster get their
//! replicas as its hosts join, and are best balanced before users fill them.
//!
//! The balancer pauses while an OSD is down and in, while `pg_num` changes, below release gate 3, and under the flags
//! `norebalance`, `nobackfill`, `norecover` and `pause`.
//!
//! The manager also removes `pg-upmap-items` that break their rule or point to an OSD of CRUSH weight zero, even while
//! the balancer is off.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex},
    time::Duration,
};

use client::{CommandArguments, Result, records::BALANCER};
use futures::{StreamExt, TryStreamExt, stream};
use map::{Change, ClusterFlags, ClusterMap, ConfigOption, Remapper};
use mgr_planning::{Evaluation, Limits, Plan};
use serde::Serialize;
use telemetry::clock::{boot_clock_now, wall_clock_milliseconds};
use tokio::sync::Notify;
use types::{Epoch, Release};

use crate::{
    board::Role,
    inquiries::within,
    shared_state::{MONITORS_DEADLINE, Manager, lock, ticks},
};

/// The name of the record whose value `off` stops the balancer. With any other value or none, it runs.
const SWITCH: &str = "active";
/// The pause after startup, and after a round that found nothing to do.
const IDLE_PAUSE: Duration = Duration::from_secs(60);
/// The pause while a balancing run waits for its PGs to become clean.
const BUSY_PAUSE: Duration = Duration::from_secs(3);
/// How often the map is checked for upmaps that violate their rule.
const REPAIR_INTERVAL: Duration = Duration::from_secs(1);
/// PGs that one round changes, and so sends through peering at once.
const CHANGES_PER_ROUND_MAX: usize = 256;
/// Commands in flight. The monitors put those that arrive together into one epoch.
const COMMANDS_AT_ONCE: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Balancer {
    last: Mutex<Option<Round>>,
    switched_on: Notify,
}

#[derive(Debug, Clone)]
struct Round {
    at_ms: u64,
    result: String,
}

enum Outcome {
    Idle(&'static str),
    Waiting(String),
    Changed(String),
}

/// The reply of `balancer status`. The keys are Ceph's.
#[derive(Debug, Serialize)]
pub(crate) struct Status {
    pub active: bool,
    mode: &'static str,
    last_optimize_started: String,
    pub optimize_result: String,
    no_optimization_needed: bool,
}

const BALANCED: &str = "the distribution is as even as the rules allow";

impl Manager {
    pub async fn switch_balancer(&self, is_on: bool) -> Result<()> {
        self.cluster.record(BALANCER.of(SWITCH)).set_text(if is_on { "on" } else { "off" }).await?;
        *lock(&self.balancer.last) = None;
        if is_on {
            self.balancer.switched_on.notify_one();
        }
        Ok(())
    }

    async fn is_balancer_on(&self) -> Result<bool> {
        Ok(within(MONITORS_DEADLINE, self.cluster.record(BALANCER.of(SWITCH)).text()).await?.as_deref() != Some("off"))
    }

    pub async fn balancer_status(&self) -> Result<Status> {
        let (active, last) = (self.is_balancer_on().await?, lock(&self.balancer.last).clone());
        let (at_ms, result) = last.filter(|_| active).map(|round| (round.at_ms, round.result)).unzip();
        Ok(Status {
            active,
            mode: "upmap",
            last_optimize_started: at_ms.map(map::views::timestamp).unwrap_or_default(),
            no_optimization_needed: result.as_deref() == Some(BALANCED),
            optimize_result: result.unwrap_or_default(),
        })
    }

    fn limits(&self) -> Limits {
        let permille = self.settings().value(ConfigOption::TargetMaxMisplacedRatio);
        Limits { misplaced_ratio: permille as f64 / 1000.0, changes: CHANGES_PER_ROUND_MAX }
    }

    pub async fn evaluate_balance(&self) -> Result<Evaluation> {
        let limits = self.limits();
        let evaluate = move |situation: &_, _: &_| {
            let (distribution, next) = (mgr_planning::distribution(situation), mgr_planning::plan(situation, limits));
            Ok(Evaluation { distribution, next_round_pgs: next.changes.len(), next_round_bytes: next.bytes })
        };
        self.calculate(evaluate).await
    }

    /// Runs rounds while this manager is active.
    pub async fn balance(&self) -> Infallible {
        let mut pause = IDLE_PAUSE;
        loop {
            tokio::select! {
                () = platform::pause(pause) => {}
                () = self.balancer.switched_on.notified() => pause = BUSY_PAUSE,
                Ok(_) = self.cluster.wait_for(detect_new_size()) => {
                    // In this pause, the OSDs report the PGs that they must now fill.
                    pause = BUSY_PAUSE;
                    continue;
                }
            }
            if self.board.role() == Role::Standby {
                continue;
            }
            let at_ms = wall_clock_milliseconds();
            let result;
            (pause, result) = match self.round().await {
                Ok(Outcome::Idle(reason)) => (IDLE_PAUSE, reason.to_owned()),
                Ok(Outcome::Waiting(reason)) => (pause, reason),
                Ok(Outcome::Changed(summary)) => (BUSY_PAUSE, summary),
                Err(error) => {
                    tracing::info!(%error, "a balancer round failed");
                    (pause, format!("the last round failed: {error}"))
                }
            };
            *lock(&self.balancer.last) = Some(Round { at_ms, result });
        }
    }

    async fn round(&self) -> Result<Outcome> {
        if !self.is_balancer_on().await? {
            return Ok(Outcome::Idle(""));
        }
        let map = within(MONITORS_DEADLINE, self.cluster.refresh_map()).await?;
        if let Some(reason) = obstacle(&map) {
            return Ok(Outcome::Idle(reason));
        }
        let (limits, collector) = (self.limits(), Arc::clone(&self.collector));
        let plan = move |situation: &mgr_planning::Situation, _: &_| {
            let unsettled = lock(&collector).unsettled_pgs(boot_clock_now(), &situation.mapping);
            if unsettled == 0 {
                return Ok(Ok(mgr_planning::plan(situation, limits)));
            }
            let relief = mgr_planning::relieve_backfill(situation, limits.changes);
            Ok(if relief.changes.is_empty() { Err(unsettled) } else { Ok(relief) })
        };
        let Plan { changes, bytes } = match self.calculate(plan).await? {
            Err(unsettled) => return Ok(Outcome::Waiting(format!("waiting for {unsettled} PGs to become clean"))),
            Ok(plan) if plan.changes.is_empty() => return Ok(Outcome::Idle(BALANCED)),
            Ok(plan) => plan,
        };
        let summary = match changes[0] {
            Change::PgUpmapPrimary(..) => format!("changing the primary of {} PGs", changes.len()),
            _ => format!("moving {bytes} bytes in {} PGs", changes.len()),
        };
        self.submit(changes, &summary).await.map(|()| Outcome::Changed(summary))
    }

    /// Removes upmaps that a map change has turned against their rule. This also runs while the balancer is off.
    pub async fn repair_upmaps(&self) -> Infallible {
        let mut interval = ticks(REPAIR_INTERVAL);
        let mut checked = Epoch::ZERO;
        loop {
            interval.tick().await;
            let map = self.cluster.map();
            if self.board.role() == Role::Standby || map.epoch() == checked || map.pg_upmap_items.is_empty() {
                continue;
            }
            match self.drop_violations().await {
                Ok(()) => checked = map.epoch(),
                Err(error) => tracing::info!(%error, "cannot check the upmaps"),
            }
        }
    }

    async fn drop_violations(&self) -> Result<()> {
        let find = |situation: &mgr_planning::Situation, _: &_| {
            let mut remapper = Remapper::new(&situation.mapping);
            remapper.drop_violations();
            Ok(remapper.into_changes())
        };
        let changes = self.calculate(find).await?;
        if changes.is_empty() {
            return Ok(());
        }
        let summary = format!("removing the upmaps of {} PGs that violate their CRUSH rule", changes.len());
        self.submit(changes, &summary).await
    }

    async fn submit(&self, changes: Vec<Change>, summary: &str) -> Result<()> {
        let line = vec!["log".to_owned(), format!("balancer: {summary}")];
        let lines = std::iter::once(line).chain(changes.into_iter().map(command_line));
        let run = |words: Vec<String>| async move {
            within(MONITORS_DEADLINE, self.cluster.command(words.join(" "), CommandArguments::new(), ""))
                .await
                .map(drop)
        };
        stream::iter(lines).map(run).buffer_unordered(COMMANDS_AT_ONCE).try_collect().await
    }
}

/// A condition on a series of maps, which holds when a pool's `size` differs from that in an earlier map.
fn detect_new_size() -> impl FnMut(&ClusterMap) -> bool {
    let mut sizes = BTreeMap::new();
    move |map| map.pools.iter().any(|(id, pool)| *sizes.entry(*id).or_insert(pool.size) != pool.size)
}

/// Why no round may start on this map.
fn obstacle(map: &ClusterMap) -> Option<&'static str> {
    let flags = [ClusterFlags::NOREBALANCE, ClusterFlags::NOBACKFILL, ClusterFlags::NORECOVER, ClusterFlags::PAUSE];
    if !map.daemons_support(Release::THIRD) {
        Some("paused until the upgrade is finished with `ika osd require-osd-release`")
    } else if flags.into_iter().any(|flag| map.flags.contains(flag)) {
        Some("paused by the flag norebalance, nobackfill, norecover or pause")
    } else if map.in_osds().any(|(_, osd)| !osd.up) {
        Some("paused while an OSD is down and in")
    } else if map.pools.values().any(|pool| pool.resizing.is_under_way()) {
        Some("paused while a pool changes its number of PGs")
    } else {
        None
    }
}

fn command_line(change: Change) -> Vec<String> {
    let (command, pg, osds) = match change {
        Change::PgUpmapItems(pg, None) => ("osd rm-pg-upmap-items", pg, Vec::new()),
        Change::PgUpmapItems(pg, Some(pairs)) => {
            ("osd pg-upmap-items", pg, pairs.into_iter().flat_map(<[_; 2]>::from).collect())
        }
        Change::PgUpmapPrimary(pg, Some(osd)) => ("osd pg-upmap-primary", pg, vec![osd]),
        other => unreachable!("a plan changes only upmaps, not {other:?}"),
    };
    [command.to_owned(), pg.to_string()].into_iter().chain(osds.iter().map(ToString::to_string)).collect()
}
