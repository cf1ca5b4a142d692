//! The cluster time that class methods see (decision 0340).

use std::sync::Arc;

use map::{PublishedMap, ReportPacer};
use net::control::ControlClient;
use telemetry::clock::{boot_clock_now, instant_of, wall_clock_milliseconds};
use tokio::sync::watch;
use types::{Error, ErrorKind, OsdId, Result, TimeReading};
use wire::{CommandId, ConditionReport};

use crate::monitors::report_condition;

/// The last reading from the monitors. Clones share it.
#[derive(Clone)]
pub(crate) struct Clock {
    monitors: ControlClient,
    reading: watch::Sender<Option<TimeReading>>,
}

impl Clock {
    pub fn new(monitors: ControlClient) -> Self {
        Self { monitors, reading: watch::Sender::new(None) }
    }

    /// The confirmed cluster time, by which locks and tokens last for their duration. With monitors before release 4
    /// it is the local wall clock.
    pub fn now_ms(&self) -> u64 {
        let wall_ms = wall_clock_milliseconds();
        self.reading.borrow().map_or(wall_ms, |reading| reading.estimate(boot_clock_now(), wall_ms).confirmed_ms())
    }

    /// Takes the first reading, unless there is one. The OSD must not boot before this succeeds.
    pub async fn prepare(&self) -> Result<()> {
        if self.reading.borrow().is_some() { Ok(()) } else { self.read().await }
    }

    /// Takes readings for ever, and reports a wrong local clock and the failing tasks of this process.
    pub async fn follow(self, osd: OsdId, host: String, maps: watch::Receiver<Option<Arc<PublishedMap>>>) {
        let mut pacer = ReportPacer::new(osd.0);
        loop {
            tokio::time::sleep_until(instant_of(boot_clock_now().next_beat(TimeReading::INTERVAL)).into()).await;
            let (now, interval) = (boot_clock_now(), maps.borrow().as_ref().map(|map| map.idle_interval()));
            if pacer.take_due(now, interval.unwrap_or_default(), &()) {
                match self.read().await {
                    Ok(()) => pacer.note_delivered(now, ()),
                    Err(error) => {
                        tracing::debug!(%error, "cannot read the cluster time; continuing from the last reading");
                    }
                }
            }
            let last = *self.reading.borrow();
            let skew_ms =
                last.and_then(|reading| reading.excessive_skew_ms(boot_clock_now(), wall_clock_milliseconds()));
            for report in ConditionReport::of_process(&host, skew_ms, platform::failing_tasks()) {
                if let Err(error) = report_condition(&self.monitors, report, TimeReading::ROUND_TRIP_MAX).await {
                    tracing::debug!(%error, "cannot report a problem of this process");
                }
            }
        }
    }

    async fn read(&self) -> Result<()> {
        let sent = boot_clock_now();
        let request = CommandId::UNRECORDED.request(TimeReading::COMMAND, &[], "");
        let output = match self.monitors.call(request, TimeReading::ROUND_TRIP_MAX).await?.into_answer() {
            // The leader is too old to know the command.
            Err(error) if error.kind == ErrorKind::Invalid => return Ok(()),
            reply => reply?.output,
        };
        let received = boot_clock_now();
        if received.since(sent) > TimeReading::ROUND_TRIP_MAX {
            return Err(Error::retry("the cluster time arrived too late to be used"));
        }
        let time = serde_json::from_slice(&output)
            .map_err(|error| Error::internal(format!("cannot parse the cluster time: {error}")))?;
        self.reading.send_replace(Some(TimeReading::new(time, sent, received)));
        Ok(())
    }
}
