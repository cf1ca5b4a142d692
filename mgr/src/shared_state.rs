//! The state that the manager's tasks and commands share once it has reached the monitors.

use std::{
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use client::{Cluster, CommandArguments, Error, ErrorKind, Result, records::USAGE_HISTORY};
use map::{ConfigOption, ConfigSubject, EffectiveSettings, Mapping};
use mgr_planning::{Assumptions, Durability, History, Situation};
use protection::Topology;
use telemetry::clock::{boot_clock_now, wall_clock_milliseconds};
use tokio::time::Interval;
use types::Release;
use wire::ClusterDigest;

use crate::{
    Collector, Owners,
    balancer::Balancer,
    board::{Board, Role},
    inquiries::within,
    metrics::planning::Outlook,
    tell::Exchange,
};

/// Seconds between two writes of the history. A failover loses at most this much of the recovery measurements.
const HISTORY_STORED_EVERY: u64 = 600;
/// Seconds for which a newly active manager waits for all PGs to report before it plans with what it has.
const WARM_UP_SECONDS: u64 = 10;
const OUTLOOK_INTERVAL: Duration = Duration::from_secs(15);
/// The forecasts skip one interval for each so many PGs, because their cost grows with the PGs.
const OUTLOOK_PGS: u32 = 15_000;
/// The yearly disk failure rate, in percent, that is assumed unless the operator gives one.
pub(crate) const FAILURE_PERCENT_DEFAULT: f64 = 2.0;
pub(crate) const MONITORS_DEADLINE: Duration = Duration::from_secs(5);
/// OSDs report at whole seconds of their boot clock. Those on this host have done so after this delay.
const TICK_DELAY: Duration = Duration::from_millis(100);

/// Paces a periodic task, with a period of whole seconds. All such tasks share one wake-up.
pub(crate) fn ticks(period: Duration) -> Interval {
    platform::aligned_interval(boot_clock_now() + (period - TICK_DELAY), period)
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) struct Manager {
    pub cluster: Cluster,
    pub subject: ConfigSubject,
    pub collector: Arc<Mutex<Collector>>,
    pub board: Arc<Board>,
    pub balancer: Balancer,
    pub tells: Arc<Exchange>,
    pub owners: Option<Arc<dyn Owners>>,
    /// The history, and the seconds for which this manager has added to it. `None` on a standby.
    pub history: Mutex<Option<(History, u64)>>,
    /// The mapping of the last calculation. Its lock lets one calculation run at a time.
    pub mapping: Arc<tokio::sync::Mutex<Option<Mapping>>>,
}

impl Manager {
    pub fn settings(&self) -> EffectiveSettings {
        self.cluster.map().configuration.effective(&self.subject)
    }

    /// Runs a calculation on the current situation, off the thread that receives reports.
    pub async fn calculate<T: Send + 'static>(
        &self,
        calculation: impl FnOnce(&Situation, &History) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.calculate_on(Topology::default(), calculation).await
    }

    /// Runs a calculation about failures, which also needs the disks of the OSDs and the places of the services.
    pub async fn calculate_failures<T: Send + 'static>(
        &self,
        calculation: impl FnOnce(&Situation, &History) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let request = self.cluster.command_as("protection topology", CommandArguments::new());
        let topology = match within(MONITORS_DEADLINE, request).await {
            // Monitors before release 5 do not have the command.
            Err(error) if error.kind == ErrorKind::Invalid && !self.cluster.map().daemons_support(Release::FIFTH) => {
                Topology::default()
            }
            topology => topology?,
        };
        self.calculate_on(topology, calculation).await
    }

    async fn calculate_on<T: Send + 'static>(
        &self,
        topology: Topology,
        calculation: impl FnOnce(&Situation, &History) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let mut cached = Arc::clone(&self.mapping).lock_owned().await;
        let (map, collector) = (self.cluster.map(), Arc::clone(&self.collector));
        let is_warm = |seconds: u64| seconds >= WARM_UP_SECONDS || lock(&collector).knows_all_pgs(&map);
        let Some((history, _)) = lock(&self.history).clone().filter(|(_, seconds)| is_warm(*seconds)) else {
            return Err(Error::retry("the manager is still collecting PG statistics"));
        };
        let task = tokio::task::spawn_blocking(move || {
            let mapping = cached.get_or_insert_with(|| Mapping::of(&map));
            mapping.follow(&map);
            let situation = Situation { topology, ..lock(&collector).situation(mapping.clone()) };
            calculation(&situation, &history)
        });
        task.await.map_err(|error| Error::internal(format!("the calculation failed: {error}")))?
    }

    /// Computes durability for a yearly disk failure rate in percent.
    pub async fn durability(&self, failure_percent: f64) -> Result<Durability> {
        let down_out_interval = self.settings().duration(ConfigOption::OsdDownOutInterval);
        let report = self.calculate_failures(move |situation, history| {
            let (annual_failure_rate, recovery_speed) = (failure_percent / 100.0, history.recovery_speed());
            Ok(mgr_planning::durability(
                situation,
                Assumptions { annual_failure_rate, down_out_interval, recovery_speed },
            ))
        });
        report.await
    }

    /// Recomputes the forecasts that `/metrics` exports.
    pub async fn update_outlook(&self) -> Infallible {
        let mut interval = ticks(OUTLOOK_INTERVAL);
        loop {
            interval.tick().await;
            let outlook = async {
                let durability = self.durability(FAILURE_PERCENT_DEFAULT).await?;
                let rest = |situation: &_, history: &_| {
                    let excess = mgr_planning::distribution(situation).excess;
                    Ok(Outlook { forecast: mgr_planning::forecast(situation, history), durability, excess })
                };
                self.calculate(rest).await
            };
            match outlook.await {
                Ok(outlook) => {
                    self.board.set_outlook(outlook);
                    for _ in 0..self.cluster.map().pools.values().map(|pool| pool.pg_num).sum::<u32>() / OUTLOOK_PGS {
                        interval.tick().await;
                    }
                }
                // The usual cause: this manager is a standby, or has just become active.
                Err(error) => tracing::debug!(%error, "cannot compute the forecasts"),
            }
        }
    }

    pub fn add_overdue_scrubs(&self, digest: &mut ClusterDigest) {
        let (settings, now_ms, collector) = (self.settings(), wall_clock_milliseconds(), lock(&self.collector));
        let overdue = |interval, times| collector.overdue(now_ms, settings.duration(interval), times);
        digest.not_scrubbed =
            overdue(ConfigOption::OsdScrubInterval, |scrub| (scrub.scrub_due_ms, scrub.scrub_stamp_ms));
        digest.not_deep_scrubbed =
            overdue(ConfigOption::OsdDeepScrubInterval, |scrub| (scrub.deep_due_ms, scrub.deep_stamp_ms));
    }

    /// Adds an observation to the history every second while this manager is active, and stores it periodically.
    pub async fn record_history(&self) -> Infallible {
        let mut interval = ticks(Duration::from_secs(1));
        let mut recovered = 0;
        loop {
            interval.tick().await;
            let before = std::mem::replace(&mut recovered, lock(&self.collector).recovered_bytes());
            if self.board.role() == Role::Standby {
                *lock(&self.history) = None;
            } else if let Err(error) = self.observe(recovered.saturating_sub(before)).await {
                tracing::info!(%error, "cannot read or store the growth history");
            }
        }
    }

    async fn observe(&self, recovered_bytes: u64) -> Result<()> {
        let known = lock(&self.history).clone();
        let (mut history, seconds) = match known {
            Some((history, seconds)) => (history, seconds + 1),
            None => (self.load_history().await?, 1),
        };
        let map = self.cluster.map();
        // An observation scans all PGs, and only recovery needs one each second.
        let (now, period) = (boot_clock_now(), map.idle_scan_interval().as_secs().max(1));
        if seconds.is_multiple_of(period) || !lock(&self.collector).is_idle_since(now, now, &map) {
            history.observe(&lock(&self.collector).observation(wall_clock_milliseconds(), &map, recovered_bytes));
        }
        let stored = seconds.is_multiple_of(HISTORY_STORED_EVERY).then(|| history.clone());
        *lock(&self.history) = Some((history, seconds));
        let Some(stored) = stored else { return Ok(()) };
        if stored.is_idle_since(&self.load_history().await?) {
            return Ok(());
        }
        within(MONITORS_DEADLINE, self.cluster.record(USAGE_HISTORY).set_text(stored.encode())).await
    }

    async fn load_history(&self) -> Result<History> {
        let stored = within(MONITORS_DEADLINE, self.cluster.record(USAGE_HISTORY).text()).await?;
        let decoded = stored.map(|text| History::decode(&text)).transpose();
        let decoded = decoded.inspect_err(|error| tracing::warn!(%error, "starting a new growth history"));
        Ok(decoded.ok().flatten().unwrap_or_default())
    }
}
