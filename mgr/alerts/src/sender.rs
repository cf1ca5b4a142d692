//! The task beside a manager: it polls the monitors, and delivers what the outboxes plan.
//!
//! Each manager reports a lost quorum, also one that has started since. A manager that restarts afterwards does not
//! report its end.
//!
//! The active manager sends a ping while it reaches a quorum, whatever the health. A failed delivery is repeated at
//! least every 5 minutes, and three failures in a row raise `ALERT_DELIVERY_FAILING`.

use std::{collections::BTreeMap, convert::Infallible, path::Path, time::Duration};

use client::{Cluster, Config, Error, Result};
use futures::future::{LocalBoxFuture, join_all};
use platform::Repeating;
use telemetry::clock::boot_clock_now;
use tokio::{task::JoinSet, time::timeout};
use types::{EntityKind, EntityName, Time};

use crate::{
    Alerts, Destination, Kind,
    health::{self, Explanations},
    local_copy::LocalCopy,
    mail,
    message::{Message, Origin},
    outbox::Outbox,
    store::{Progress, Records},
    tracker::Checks,
    webhook,
};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// While the cluster has no destination.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(6);
const MONITOR_TIMEOUT: Duration = Duration::from_secs(8);
/// For the records of all destinations, which take up to 50 requests. Slow monitors must not count as a lost quorum.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(60);
/// Several times the duration of an election.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(20);
/// A delivery that takes longer continues beside the next polls.
const OUTCOME_WAIT: Duration = Duration::from_secs(1);

/// One reading of the monitors.
#[derive(Default)]
struct Poll {
    /// Empty while a restored cluster is paused.
    records: BTreeMap<String, Records>,
    /// `None` in a standby.
    checks: Option<Checks>,
}

/// An outbox, and the task that delivers its current message. Dropping it ends the task.
struct Channel {
    outbox: Outbox,
    delivery: JoinSet<Result<Option<String>>>,
}

impl Channel {
    fn new(outbox: Outbox) -> Self {
        Self { outbox, delivery: JoinSet::new() }
    }

    async fn serve(&mut self, name: &str, origin: &Origin) {
        if let Some(events) = self.outbox.begin_message(boot_clock_now()) {
            let (destination, origin) = (self.outbox.destination().clone(), origin.clone());
            self.delivery.spawn(async move { deliver(&destination, &Message::new(&origin, events)).await });
        }
        let Ok(Some(joined)) = timeout(OUTCOME_WAIT, self.delivery.join_next()).await else { return };
        let outcome = joined.unwrap_or_else(|error| Err(Error::internal(format!("deliver a message: {error}"))));
        if let Err(error) = &outcome {
            tracing::warn!(destination = name, %error, "cannot deliver an alert or a ping");
        }
        self.outbox.handle_outcome(&outcome);
    }
}

struct Sender {
    config: Config,
    origin: Origin,
    cluster: Option<Cluster>,
    explanations: Explanations,
    /// When the first of the polls began that have all failed.
    silent_since: Option<Time>,
    channels: BTreeMap<String, Channel>,
    copy: LocalCopy,
}

/// Sends alerts and pings for the manager `name`, which has its data in `directory` on `host`.
pub fn run(config: &Config, name: &str, host: &str, directory: &Path) -> LocalBoxFuture<'static, Infallible> {
    let origin = Origin { cluster: config.cluster.to_string(), host: host.to_owned() };
    let config = Config { name: EntityName::new(EntityKind::Mgr, name), ..config.clone() };
    let copy = LocalCopy::new(directory, &origin.cluster);
    let (cluster, explanations, silent_since, channels) = Default::default();
    Box::pin(Sender { config, origin, cluster, explanations, silent_since, channels, copy }.run())
}

async fn within<T>(limit: Duration, server: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(limit, Box::pin(work))
        .await
        .map_err(|_| Error::retry(format!("no reply from {server} within {limit:?}")))?
}

async fn deliver(destination: &Destination, message: &Message<'_>) -> Result<Option<String>> {
    match destination.kind {
        Kind::Mail => within(DELIVERY_TIMEOUT, &destination.server(), mail::send(destination, message)).await,
        _ => within(DELIVERY_TIMEOUT, &destination.server(), webhook::send(destination, message)).await.map(|()| None),
    }
}

impl Sender {
    async fn run(mut self) -> Infallible {
        let mut ticks = Repeating::new("keep the state of alerts", POLL_INTERVAL);
        for (name, destination) in ticks.finish(self.copy.load().await).unwrap_or_default() {
            self.channels.insert(name, Channel::new(Outbox::new(destination, boot_clock_now())));
        }
        loop {
            ticks.tick().await;
            let began = boot_clock_now();
            let poll = self.poll().await;
            match &poll {
                Ok(poll) => self.handle_poll(poll),
                Err(error) => self.handle_silence(began, error),
            }
            join_all(self.channels.iter_mut().map(|(name, channel)| channel.serve(name, &self.origin))).await;
            if let Ok(poll) = &poll {
                let published = within(MONITOR_TIMEOUT, "the monitors", self.publish(poll)).await;
                let destinations =
                    self.channels.iter().map(|(name, it)| (name.clone(), it.outbox.destination().clone()));
                ticks.finish(self.copy.store(destinations.collect()).await.and(published));
            }
            if self.channels.is_empty() {
                ticks.reschedule(IDLE_POLL_INTERVAL);
            }
        }
    }

    async fn poll(&mut self) -> Result<Poll> {
        let cluster = match &self.cluster {
            Some(cluster) => cluster,
            None => self.cluster.insert(within(MONITOR_TIMEOUT, "the monitors", Cluster::connect(&self.config)).await?),
        };
        // A standby reads the checks too, because only that proves a quorum. They come first, so that its loss shows soon.
        let mut read_checks =
            async || within(MONITOR_TIMEOUT, "the monitors", health::read(cluster, &mut self.explanations)).await;
        let checks = if self.channels.is_empty() { None } else { Some(read_checks().await?) };
        // A restore writes its record before the destinations, so they are read in the other order.
        let records = within(RECORDS_TIMEOUT, "the monitors", Alerts(cluster).read()).await?;
        if records.is_empty() || within(MONITOR_TIMEOUT, "the monitors", Alerts(cluster).is_paused()).await? {
            return Ok(Poll::default());
        }
        let checks = if let Some(checks) = checks { checks } else { read_checks().await? };
        let is_active = cluster.map().managers.active.as_ref().is_some_and(|active| active.name == self.config.name.id);
        Ok(Poll { records, checks: is_active.then_some(checks) })
    }

    fn handle_poll(&mut self, Poll { records, checks }: &Poll) {
        let (now, mut before) = (boot_clock_now(), std::mem::take(&mut self.channels));
        self.silent_since = None;
        for (name, Records { destination, progress, test }) in records {
            let Ok(destination) = destination else { continue };
            let mut channel = match before.remove(name) {
                Some(known) if known.outbox.destination() == destination => known,
                Some(replaced) => Channel::new(replaced.outbox.replace(destination.clone(), now)),
                None => Channel::new(Outbox::new(destination.clone(), now)),
            };
            channel.outbox.handle_poll(now, checks.as_ref(), progress.as_ref(), test.as_ref());
            self.channels.insert(name.clone(), channel);
        }
    }

    fn handle_silence(&mut self, began: Time, error: &Error) {
        // The manager's key may have been rotated. Otherwise the connection stays, because it knows the newest monitors.
        self.cluster.take_if(|_| error.kind != client::ErrorKind::Retry);
        let now = boot_clock_now();
        let has_lasted = now.since(*self.silent_since.get_or_insert(began)) >= SILENCE_MAX;
        let checks =
            if has_lasted { health::no_quorum(format!("{}: {error}", self.config.name)) } else { Checks::new() };
        self.channels.values_mut().for_each(|channel| channel.outbox.handle_silence(now, &checks));
    }

    /// The active manager stores the progress that has changed.
    async fn publish(&self, poll: &Poll) -> Result<()> {
        let Some(cluster) = self.cluster.as_ref().filter(|_| poll.checks.is_some()) else { return Ok(()) };
        for (name, records) in &poll.records {
            let mut progress: Progress =
                self.channels.get(name).and_then(|it| it.outbox.progress()).cloned().unwrap_or_default();
            if let Err(error) = &records.destination {
                progress.delivery.error = Some(error.message.clone());
            }
            if records.progress.as_ref() != Some(&progress) {
                Alerts(cluster).store_progress(name, &progress).await?;
            }
        }
        Ok(())
    }
}
