//! Cluster time: the last reading from the monitors, advanced by the local monotonic clock (decision 0340).

use telemetry::clock::{boot_clock_now, instant_of, wall_clock_milliseconds};
use tokio::sync::watch;
use types::{Error, ErrorKind, Result, Time, TimeReading};
use wire::{CommandId, ConditionReport};

use crate::{Cluster, messages, monitors::Monitors};

/// A time that does not depend on the wall clock of this host.
///
/// ```
/// # testing::run(async |pool| {
/// let keep_until_ms = pool.cluster().time().await?.now_ms() + 3_600_000;
/// let may_delete = pool.cluster().time().await?.earliest_ms() >= keep_until_ms;
/// assert!(!may_delete);
/// # Ok(())
/// # });
/// ```
#[doc(inline)]
pub use types::ClusterTime;

/// A handle that shows the cluster time without waiting. It keeps running while the monitors are unreachable.
///
/// Monitors before release 4 have no cluster time. Until they are upgraded, the handle shows the local wall clock.
///
/// ```
/// # testing::run(async |pool| {
/// let clock = pool.cluster().clock().await?;
/// let time = clock.now();
/// assert!(time.earliest_ms() <= time.latest_ms());
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone)]
pub struct ClusterClock {
    reading: watch::Receiver<Option<TimeReading>>,
}

impl ClusterClock {
    /// A clock that shows the local wall clock, for tests that have no cluster.
    pub fn local() -> Self {
        Self { reading: watch::channel(None).1 }
    }

    /// The current cluster time.
    pub fn now(&self) -> ClusterTime {
        let (reading, wall_ms) = (*self.reading.borrow(), wall_clock_milliseconds());
        reading.map_or(ClusterTime::exact(wall_ms), |reading| reading.estimate(boot_clock_now(), wall_ms))
    }

    async fn start(monitors: Monitors, deadline: Option<Time>) -> Result<Self> {
        let (sender, reading) = watch::channel(read(&monitors, deadline).await?);
        tokio::spawn(async move {
            tokio::select! {
                () = sender.closed() => {}
                () = follow(&monitors, &sender) => {}
            }
        });
        Ok(Self { reading })
    }
}

impl Cluster {
    /// The current cluster time. Only the first call on a connection waits for the monitors.
    pub async fn time(&self) -> Result<ClusterTime> {
        Ok(self.clock().await?.now())
    }

    /// A handle that stays current. Only the first call on a connection waits for the monitors, so a service that must
    /// outlast a lost quorum makes that call when it starts.
    pub async fn clock(&self) -> Result<ClusterClock> {
        let monitors = self.monitors();
        let start = || {
            let deadline = self.monitor_timeout().map(|timeout| boot_clock_now() + timeout);
            Box::pin(ClusterClock::start(monitors.detached(), deadline))
        };
        monitors.clock.get_or_try_init(start).await.cloned()
    }
}

/// Takes readings for ever, and reports a wrong local clock and the failing tasks of this process.
async fn follow(monitors: &Monitors, latest: &watch::Sender<Option<TimeReading>>) {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let host = host.split_whitespace().next().unwrap_or("unknown");
    loop {
        tokio::time::sleep_until(instant_of(boot_clock_now().next_beat(TimeReading::INTERVAL)).into()).await;
        let (now, last) = (boot_clock_now(), *latest.borrow());
        let deadline = Some(now + TimeReading::ROUND_TRIP_MAX);
        match read(monitors, deadline).await {
            Ok(reading) => _ = latest.send_replace(reading.or(last)),
            Err(error) => tracing::debug!(%error, "cannot read the cluster time; continuing from the last reading"),
        }
        let skew_ms =
            latest.borrow().and_then(|reading| reading.excessive_skew_ms(boot_clock_now(), wall_clock_milliseconds()));
        for report in ConditionReport::of_process(host, skew_ms, platform::failing_tasks()) {
            if let Err(error) = messages::report(monitors, report, deadline).await {
                tracing::debug!(%error, "cannot report a problem of this process");
            }
        }
    }
}

/// Returns `None` if the leader is too old to know the command.
async fn read(monitors: &Monitors, deadline: Option<Time>) -> Result<Option<TimeReading>> {
    loop {
        let sent = boot_clock_now();
        let output = match monitors.ask(CommandId::UNRECORDED.request(TimeReading::COMMAND, &[], ""), deadline).await {
            Ok(reply) => reply.into_answer()?.output,
            Err(error) if error.kind == ErrorKind::Invalid => return Ok(None),
            Err(error) => return Err(error.context("read the cluster time")),
        };
        let received = boot_clock_now();
        if received.since(sent) <= TimeReading::ROUND_TRIP_MAX {
            let time = serde_json::from_slice(&output)
                .map_err(|error| Error::internal(format!("cannot parse the cluster time: {error}")))?;
            return Ok(Some(TimeReading::new(time, sent, received)));
        }
    }
}
