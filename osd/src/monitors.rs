//! Asking monitors and the manager, and hearing of new maps.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};

use auth::ServiceKeys;
use map::{ClusterMap, PublishedMap, ReportPacer};
use net::{Identity, ServiceTickets, control::ControlClient};
use osd_state::Event;
use telemetry::clock::{boot_clock_now, instant_of};
use tokio::sync::{Semaphore, mpsc, watch};
use types::{Epoch, ErrorKind, Result};
use wire::{
    ConditionReport, ControlMessage, ControlReply, ControlRequest, MessageReply, SpaceReport, StatisticsReport,
};

use crate::{boot_hold::BootHold, clock::Clock, home_monitor::HomeMonitor, worker::WorkerEvent};

/// Questions to monitors in flight. What finds no place is dropped: the machine asks again for all it still wants.
const QUESTIONS_MAX: usize = 64;
/// How long the monitors have for an answer; about two elections.
const ANSWER_DEADLINE: Duration = Duration::from_secs(5);
/// When unchanged statistics are sent again. The manager calls a PG stale after 10 s, which leaves time for a retry.
const STATISTICS_REPEATED_AFTER: Duration = Duration::from_secs(5);
/// How long a boot request waits for the end of a [`BootHold`].
const HELD_BOOT_MAX: Duration = Duration::from_secs(1);
/// Between two questions for the keys that open tickets.
const KEYS_AGAIN_AFTER: Duration = Duration::from_millis(200);
/// How long to wait before subscribing again after a subscription broke.
const SUBSCRIBE_AGAIN_AFTER: Duration = Duration::from_millis(200);

type Pacer<T> = Arc<Mutex<ReportPacer<T>>>;

/// A report without what also changes on an idle OSD: the store's counters, and the size of a shared file system.
fn without_noise(report: &StatisticsReport) -> StatisticsReport {
    const STEP_BYTES: u64 = 256 << 20;
    let mut steady = StatisticsReport { store: None, ..report.clone() };
    let usage = &mut steady.osd.usage;
    for bytes in [&mut usage.total_bytes, &mut usage.used_bytes, &mut usage.metadata_bytes] {
        *bytes /= STEP_BYTES;
    }
    steady
}

/// Numbers the statistics reports from 1, so that a caller can wait until a new one has reached the manager.
#[derive(Debug, Default)]
pub(crate) struct ReportSequence {
    sent: AtomicU64,
    acknowledged: AtomicU64,
}

impl ReportSequence {
    /// The number of the latest report.
    pub fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    /// The highest number that a manager has acknowledged.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }
}

/// The OSD's side of the control plane.
#[derive(Clone)]
pub(crate) struct Monitors {
    pub clock: Clock,
    pub reports: Arc<ReportSequence>,
    hold: BootHold,
    client: ControlClient,
    home: Arc<HomeMonitor>,
    managers: ControlClient,
    /// With the epoch of the OSD's last boot.
    beacons: Pacer<Option<Epoch>>,
    /// Both with the manager's address.
    statistics: Pacer<(SocketAddr, StatisticsReport)>,
    space: Pacer<(SocketAddr, SpaceReport)>,
    questions: Arc<Semaphore>,
    events: mpsc::Sender<WorkerEvent>,
    epoch: Arc<AtomicU32>,
    is_stopping: Arc<AtomicBool>,
    has_logged_refusal: Arc<AtomicBool>,
    has_logged_lost_address: Arc<AtomicBool>,
    map: watch::Sender<Option<Arc<PublishedMap>>>,
}

impl Monitors {
    pub fn new(client: ControlClient, identity: Identity, events: mpsc::Sender<WorkerEvent>, hold: BootHold) -> Self {
        let (managers, id) = (client.for_managers(), identity.entity.osd_id().map_or(0, |osd| osd.0));
        Self {
            clock: Clock::new(client.clone()),
            reports: Arc::default(),
            hold,
            client,
            home: Arc::new(HomeMonitor::new(identity)),
            managers,
            beacons: Arc::new(ReportPacer::new(id).into()),
            statistics: Arc::new(ReportPacer::new(id).into()),
            space: Arc::new(ReportPacer::new(id).into()),
            questions: Arc::new(Semaphore::new(QUESTIONS_MAX)),
            events,
            epoch: Arc::default(),
            is_stopping: Arc::default(),
            has_logged_refusal: Arc::default(),
            has_logged_lost_address: Arc::default(),
            map: watch::Sender::new(None),
        }
    }

    /// The worker's newest map.
    pub fn maps(&self) -> watch::Receiver<Option<Arc<PublishedMap>>> {
        self.map.subscribe()
    }

    /// Remembers which maps the worker has, for the next subscription, and where monitors are by the newest.
    pub fn note_map(&self, map: &Arc<PublishedMap>) {
        let epoch = map.epoch().0;
        if self.epoch.swap(epoch, Ordering::Relaxed) != epoch {
            self.client.follow(map.map().monitor_addresses());
            self.home.follow(map);
            self.map.send_replace(Some(map.clone()));
        }
    }

    /// From now on, no PG of this OSD starts a new interval. A peer that stops at the same time may leave first. If this
    /// OSD then became active alone, the peer's copy would no longer be known to be complete.
    pub fn note_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Asks; the answer becomes an event.
    pub fn ask(&self, request: ControlRequest) {
        if matches!(request, ControlRequest::UpThru { .. }) && self.is_stopping.load(Ordering::Relaxed) {
            return;
        }
        let Ok(permit) = self.questions.clone().try_acquire_owned() else {
            tracing::debug!(?request, "too many questions to monitors in flight; this one will be asked again");
            return;
        };
        let this = self.clone();
        tokio::task::spawn_local(async move {
            if matches!(request, ControlRequest::Boot(_))
                && let Err(error) = this.clock.prepare().await
            {
                tracing::debug!(%error, "cannot read the cluster time; the boot request will be repeated");
                return;
            }
            let is_boot = matches!(request, ControlRequest::Boot(_));
            // Its own pings still get replies, so the OSD would come up and be reported again and again.
            if let ControlRequest::Boot(boot) = &request
                && net::lacks_address(boot.address)
            {
                return this.report_lost_address(boot.address).await;
            }
            // The state machine repeats the request.
            if is_boot && tokio::time::timeout(HELD_BOOT_MAX, this.hold.wait()).await.is_err() {
                return;
            }
            if is_boot && let Err(error) = this.present_map().await {
                tracing::debug!(%error, "cannot present the newest map; the boot request will be repeated");
                return;
            }
            let have = if let ControlRequest::GetMaps { have } = request { Some(have) } else { None };
            match this.client.call(request, ANSWER_DEADLINE).await {
                Ok(ControlReply::Failed(error)) if is_boot && error.kind == ErrorKind::Internal => {
                    if !this.has_logged_refusal.swap(true, Ordering::Relaxed) {
                        tracing::warn!("the monitors refuse this OSD: {error}");
                    }
                }
                Ok(ControlReply::Failed(error)) => tracing::debug!(%error, "monitors refused"),
                Ok(reply) => {
                    let event = WorkerEvent::Machine(match (have, reply) {
                        (Some(have), ControlReply::Maps(share)) => Event::RequestedMaps { have, share },
                        (_, reply) => Event::MonitorsAnswered(Box::new(reply)),
                    });
                    // A closed queue is a worker that has ended: nobody is left to hear the answer.
                    drop(this.events.send(event).await);
                }
                Err(error) => tracing::debug!(%error, "monitors did not answer"),
            }
            drop(permit);
        });
    }

    async fn report_lost_address(&self, address: SocketAddr) {
        let address = address.ip();
        if !self.has_logged_lost_address.swap(true, Ordering::Relaxed) {
            tracing::error!("this machine no longer has the address {address}; see `ika host set-address --help`");
        }
        let report = ConditionReport::new("HOST_ADDRESS_LOST", "", address.to_string());
        if let Err(error) = self.report_condition(report).await {
            tracing::debug!(%error, "cannot report the lost address");
        }
    }

    /// Sends a report for a health check.
    pub async fn report_condition(&self, report: ConditionReport) -> Result<()> {
        report_condition(&self.client, report, ANSWER_DEADLINE).await
    }

    /// Gives the leader the checksum that a boot request lacks. Its verdict comes as the reply to the boot request, and
    /// an older leader does not know the command, so any reply will do.
    async fn present_map(&self) -> Result<()> {
        let Some(request) = self.map.borrow().as_deref().map(osd_state::present_map) else { return Ok(()) };
        self.client.call(request, ANSWER_DEADLINE).await.map(drop)
    }

    /// Says farewell and waits until the map shows it, or the deadline has come.
    pub async fn farewell(&self, request: ControlRequest) {
        match self.client.call(request, ANSWER_DEADLINE).await {
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(%error, "no monitor received the shutdown notice; peers will detect the shutdown")
            }
        }
    }

    /// Sends a beacon, unless the monitors have received one in this `interval` and since the OSD's last boot.
    pub fn send_beacon(&self, beacon: ControlRequest, interval: Duration) {
        let ControlRequest::Beacon { osd, .. } = beacon else { return self.ask(beacon) };
        let booted = self.map.borrow().as_ref().and_then(|map| Some(map.osds.get(&osd)?.up_from));
        let Some(client) = self.home.client().0.filter(|_| !interval.is_zero()) else { return self.ask(beacon) };
        let home = Arc::clone(&self.home);
        self.send_paced(&self.beacons, interval, booted, |_| async move {
            client.call(beacon, ANSWER_DEADLINE).await.inspect_err(|_| home.note_failure(&client))
        });
    }

    /// Sends the statistics to the active manager. A large cluster omits them while they are unchanged.
    pub fn report_statistics(&self, manager: SocketAddr, report: StatisticsReport) {
        let interval = self.interval(ClusterMap::idle_interval).max(STATISTICS_REPEATED_AFTER);
        let (managers, reports) = (self.managers.clone(), Arc::clone(&self.reports));
        self.send_paced(&self.statistics, interval, (manager, without_noise(&report)), |_| {
            let request = ControlRequest::Statistics(Box::new(report));
            let number = reports.sent.fetch_add(1, Ordering::Relaxed) + 1;
            async move {
                let reply = managers.poll_at(manager, request, ANSWER_DEADLINE).await?;
                if !matches!(reply, ControlReply::Failed(_)) {
                    reports.acknowledged.fetch_max(number, Ordering::Relaxed);
                }
                Ok(reply)
            }
        });
    }

    /// Sends the space of the PGs to the active manager, if it has changed or is due to be repeated.
    pub fn report_space(&self, manager: SocketAddr, report: SpaceReport) {
        let (managers, interval) = (self.managers.clone(), self.interval(ClusterMap::idle_space_interval));
        self.send_paced(&self.space, interval, (manager, report), |(_, report)| {
            let request = report.to_request();
            async move { managers.poll_at(manager, request, ANSWER_DEADLINE).await }
        });
    }

    fn interval(&self, of: fn(&ClusterMap) -> Duration) -> Duration {
        self.map.borrow().as_ref().map(|map| of(map.map())).unwrap_or_default()
    }

    /// Runs `send` if the report is due. The caller's next report takes the place of a retry.
    fn send_paced<T: PartialEq + 'static, F: Future<Output = Result<ControlReply>> + 'static>(
        &self,
        pacer: &Pacer<T>,
        interval: Duration,
        report: T,
        send: impl FnOnce(&T) -> F,
    ) {
        let (pacer, now) = (Arc::clone(pacer), boot_clock_now());
        if !pacer.lock().unwrap_or_else(PoisonError::into_inner).take_due(now, interval, &report) {
            return;
        }
        let Ok(permit) = self.questions.clone().try_acquire_owned() else { return };
        let sending = send(&report);
        tokio::task::spawn_local(async move {
            match sending.await {
                Ok(ControlReply::Failed(error)) | Err(error) => tracing::debug!(%error, "a report was not accepted"),
                Ok(_) => pacer.lock().unwrap_or_else(PoisonError::into_inner).note_delivered(now, report),
            }
            drop(permit);
        });
    }

    /// Keeps the keys that open clients' tickets as new as the monitors want, for as long as the worker lives.
    pub async fn renew_ticket_keys(self, tickets: ServiceTickets) {
        loop {
            let asked = boot_clock_now();
            let renew_after = match self.client.call(ControlRequest::GetTicketKeys, ANSWER_DEADLINE).await {
                Ok(ControlReply::TicketKeys { keys, renew_after }) => match ServiceKeys::decode(&keys.bytes) {
                    Ok(keys) => {
                        tickets.set_keys(keys);
                        renew_after
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot decode the ticket keys from the monitors");
                        KEYS_AGAIN_AFTER
                    }
                },
                Ok(reply) => {
                    tracing::debug!(?reply, "no keys for tickets yet");
                    KEYS_AGAIN_AFTER
                }
                Err(error) => {
                    tracing::debug!(%error, "monitors did not answer");
                    KEYS_AGAIN_AFTER
                }
            };
            // A ticket with a newer key is a reason to ask sooner, but whoever forges some must not make many questions.
            let soon = instant_of(asked + KEYS_AGAIN_AFTER.min(renew_after));
            tokio::time::sleep_until(soon.into()).await;
            tokio::select! {
                () = tokio::time::sleep_until(instant_of(asked + renew_after).into()) => {}
                () = tickets.keys_wanted() => {}
            }
        }
    }

    /// Hears of every new map for as long as the worker lives.
    pub async fn subscribe(self) {
        loop {
            let have = Epoch(self.epoch.load(Ordering::Relaxed));
            let (home, replaced) = self.home.client();
            tokio::select! {
                () = self.receive_maps(home.as_ref().unwrap_or(&self.client), have) => {
                    home.iter().for_each(|home| self.home.note_failure(home));
                }
                () = replaced => {}
            }
            if self.events.is_closed() {
                return;
            }
            let again = instant_of(boot_clock_now() + SUBSCRIBE_AGAIN_AFTER);
            tokio::time::sleep_until(again.into()).await;
        }
    }

    /// Passes on the maps of one subscription, until it or the worker ends.
    async fn receive_maps(&self, monitors: &ControlClient, have: Epoch) {
        match monitors.subscribe(have).await {
            Ok(mut maps) => {
                while let Some(share) = maps.next().await
                    && self.events.send(WorkerEvent::Machine(Event::Maps(share))).await.is_ok()
                {}
            }
            Err(error) => tracing::debug!(%error, "no monitor takes a subscription yet"),
        }
    }
}

/// Sends a report for a health check. Older monitors get it as a command, if they have one for it.
pub(crate) async fn report_condition(
    monitors: &ControlClient,
    report: ConditionReport,
    timeout: Duration,
) -> Result<()> {
    let command = report.to_command();
    let sent = monitors.send(&ControlMessage::Report(report).into(), timeout).await;
    match (sent.and_then(MessageReply::try_from), command) {
        (Err(error), Some(command)) if wire::is_unknown_message(&error) => {
            monitors.call(command, timeout).await?.into_answer().map(drop)
        }
        (reply, _) => reply.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use types::{BootNonce, ClusterId, EntityName, OsdId, Uuid};

    use super::*;

    #[tokio::test]
    async fn a_stopping_osd_starts_no_interval() {
        let (osd, nonce, credential) = (OsdId(0), BootNonce(1), net::ClusterKey::new([7; 32]).into());
        let cluster = ClusterId(Uuid::from_random([1; 16]));
        let identity = Identity { cluster, entity: EntityName::osd(osd), nonce, credential };
        let client = ControlClient::new(identity.clone(), Vec::new());
        let monitors = Monitors::new(client, identity, mpsc::channel(1).0, BootHold::default());
        let requests_after_one_more = || {
            monitors.ask(ControlRequest::UpThru { osd, nonce, epoch: Epoch(2) });
            QUESTIONS_MAX - monitors.questions.available_permits()
        };
        let count = async {
            let before = requests_after_one_more();
            monitors.note_stopping();
            (before, requests_after_one_more())
        };
        assert_eq!(tokio::task::LocalSet::new().run_until(count).await, (1, 1));
    }
}
