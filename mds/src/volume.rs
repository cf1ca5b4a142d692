//! The task of one volume: feeds its state machine and performs the actions.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use client::{
    Cluster, ClusterClock,
    mds::{Volume, VolumeReport, VolumeState},
};
use mds_state::{
    Action, Config, ConnectionId, Event, Now, Peer, Server, Statistics, Timestamp, format,
    protocol::{CheckReport, Hello},
};
use net::data::SessionSender;
use platform::random_number;
use telemetry::clock::{boot_clock_now, wall_clock_now};
use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    task::{AbortHandle, JoinSet},
    time::{MissedTickBehavior, interval},
};
use types::{Error, Release, Result};
use wire::Message;

use crate::{
    salvage,
    storage::{Pools, Storage, is_loss},
};

const TICK: Duration = Duration::from_millis(100);
/// Client messages that wait for the state machine. Connections wait when the queue is full.
const INPUTS_MAX: usize = 1024;
/// The bounds of a volume's journal. Between them it is a sixteenth of the volume's share of the cache.
const JOURNAL_BYTES_MIN: u64 = 256 << 10;
const JOURNAL_BYTES_MAX: u64 = 8 << 20;
/// A journaled change takes several times its size in memory until it is written back.
const JOURNAL_MEMORY_FACTOR: u64 = 4;

/// What the daemon tells a volume's task.
#[derive(Debug, Clone)]
pub(crate) struct Assignment {
    pub volume: Volume,
    pub cache_bytes: u64,
    pub session_timeout: Duration,
}

pub(crate) enum Input {
    Connected { connection: ConnectionId, sender: SessionSender, peer: Peer, hello: Hello },
    Event(Event),
    Salvage(SalvageRequest),
}

/// An administrator's request to look for lost objects. If it is dropped, the client sends it again.
pub(crate) struct SalvageRequest {
    pub repair: bool,
    pub reply: oneshot::Sender<Result<CheckReport>>,
}

impl SalvageRequest {
    /// Replies without a repair.
    fn report(self, damage: Result<Option<String>>) {
        let report = |damage: Option<String>| {
            let mut report = CheckReport::default();
            damage.into_iter().for_each(|damage| report.add_problem(damage));
            report
        };
        drop(self.reply.send(damage.map(report)));
    }
}

/// What a volume's task tells the daemon.
#[derive(Debug, Clone)]
pub(crate) struct Status {
    pub state: VolumeState,
    pub statistics: Statistics,
    /// Why the volume is damaged, or what delays an active volume.
    pub message: String,
}

/// The daemon's end of a volume's task. Dropping it ends the task.
#[derive(Debug)]
pub(crate) struct VolumeHandle {
    assignment: watch::Sender<Assignment>,
    inputs: mpsc::Sender<Input>,
    status: watch::Receiver<Status>,
    task: AbortHandle,
}

impl Drop for VolumeHandle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl VolumeHandle {
    /// `news` is notified when the volume's state or its number of snapshots has changed.
    pub fn start(cluster: Cluster, assignment: Assignment, news: Arc<Notify>, tasks: &mut JoinSet<()>) -> Self {
        let (assignment, assigned) = watch::channel(assignment);
        let (inputs, received) = mpsc::channel(INPUTS_MAX);
        let status = Status { state: VolumeState::Replay, statistics: Statistics::default(), message: String::new() };
        let (reported, status) = watch::channel(status);
        let clock = ClusterClock::local();
        let task = Task { cluster, clock, assignment: assigned, status: reported, news, is_salvaged: false };
        let task = tasks.spawn(task.run(received));
        Self { assignment, inputs, status, task }
    }

    pub fn reassign(&self, assignment: Assignment) {
        self.assignment.send_replace(assignment);
    }

    pub fn limit_cache(&self, bytes: u64) {
        self.assignment.send_modify(|assignment| assignment.cache_bytes = bytes);
    }

    /// The memory that counts against [`Assignment::cache_bytes`].
    pub fn memory_bytes(&self) -> u64 {
        let statistics = self.status.borrow().statistics;
        statistics.cache_bytes + JOURNAL_MEMORY_FACTOR * statistics.journal_bytes
    }

    pub fn route(&self) -> (Volume, mpsc::Sender<Input>) {
        (self.volume(), self.inputs.clone())
    }

    pub fn volume(&self) -> Volume {
        self.assignment.borrow().volume.clone()
    }

    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    pub fn report(&self) -> VolumeReport {
        let Status { state, statistics, message } = self.status();
        let Statistics { sessions, files, bytes, snapshots, requests, .. } = statistics;
        let volume = self.assignment.borrow().volume.id;
        VolumeReport {
            volume,
            state,
            clients: sessions,
            inodes: files,
            used_bytes: bytes,
            snapshots,
            requests,
            message,
        }
    }
}

struct Task {
    cluster: Cluster,
    clock: ClusterClock,
    assignment: watch::Receiver<Assignment>,
    status: watch::Sender<Status>,
    news: Arc<Notify>,
    /// The last damage ended with a complete salvage.
    is_salvaged: bool,
}

fn now(clock: &ClusterClock) -> Now {
    let wall = wall_clock_now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let wall = Timestamp { seconds: wall.as_secs().cast_signed(), nanoseconds: wall.subsec_nanos() };
    Now { time: boot_clock_now(), wall: wall.corrected(clock.now()) }
}

fn configure(config: &mut Config, assignment: &Assignment) {
    config.journal_bytes_max = (assignment.cache_bytes / 16).clamp(JOURNAL_BYTES_MIN, JOURNAL_BYTES_MAX);
    config.cache_bytes =
        assignment.cache_bytes.saturating_sub(JOURNAL_MEMORY_FACTOR * config.journal_bytes_max).max(JOURNAL_BYTES_MIN);
    (config.quota_bytes, config.session_timeout) = (assignment.volume.quota_bytes, assignment.session_timeout);
}

impl Task {
    async fn run(mut self, mut inputs: mpsc::Receiver<Input>) {
        match self.cluster.clock().await {
            Ok(clock) => self.clock = clock,
            Err(error) => tracing::warn!(%error, "cannot read the cluster time; files get the time of this host"),
        }
        let volume = self.assignment.borrow().volume.clone();
        let pools = match Pools::open(&self.cluster, &volume).await {
            Ok(pools) => pools,
            Err(error) => return self.report_damage(&volume, &error),
        };
        // The objects of a removed volume may already be partly deleted. A dropped handle closes the status.
        while let Err(error) = self.serve(&volume, pools.clone(), &mut inputs).await
            && !self.assignment.borrow().volume.is_removed
            && !self.status.is_closed()
        {
            self.report_damage(&volume, &error);
            self.is_salvaged = false;
            self.await_repair(&pools, &error, &mut inputs).await;
        }
        drop(inputs);
        if self.assignment.wait_for(|assignment| assignment.volume.is_removed).await.is_ok() {
            self.status.send_modify(|status| status.state = VolumeState::Purging);
            pools.purge().await;
            self.status.send_modify(|status| status.state = VolumeState::Purged);
        }
    }

    /// Turns clients away until it is worth opening the volume again.
    async fn await_repair(&mut self, pools: &Pools, damage: &Error, inputs: &mut mpsc::Receiver<Input>) {
        loop {
            let input = tokio::select! {
                Some(input) = inputs.recv() => input,
                _ = self.assignment.wait_for(|assignment| assignment.volume.is_removed) => return,
            };
            match input {
                Input::Connected { sender, .. } => sender.close("the volume is damaged"),
                Input::Event(_) => {}
                Input::Salvage(request) if !is_loss(damage) => return request.report(Err(damage.clone())),
                Input::Salvage(request) if !request.repair => request.report(Ok(Some(damage.message.clone()))),
                Input::Salvage(request) => {
                    // A second salvage would no longer find what the first has lost.
                    let pools = &pools.repeating_forgotten_writes();
                    let outcome = salvage::run(pools, &damage.message, now(&self.clock).wall).await;
                    tracing::warn!(?outcome, "the salvage of a volume has ended");
                    self.is_salvaged = outcome.is_ok();
                    return drop(request.reply.send(outcome));
                }
            }
        }
    }

    fn report_damage(&self, volume: &Volume, error: &Error) {
        tracing::error!(volume = %volume.id, %error, "cannot serve a volume");
        self.status
            .send_modify(|status| (status.state, status.message) = (VolumeState::Damaged, error.message.clone()));
    }

    /// Serves the volume until it has been removed and its clients and snapshots are gone.
    async fn serve(&self, volume: &Volume, pools: Pools, inputs: &mut mpsc::Receiver<Input>) -> Result<()> {
        let mut config = Config {
            is_root_volume: volume.subvolume.is_none(),
            root_owner: (volume.uid, volume.gid),
            root_mode: volume.mode,
            seed: random_number()?,
            ..Config::default()
        };
        let (storage, stored) = Storage::open(pools, volume, &config).await?;
        configure(&mut config, &self.assignment.borrow());
        let batches = stored.batches.len();
        let (storage, mut server) = (Arc::new(storage), Server::open(config, stored, now(&self.clock))?);
        server.skip_inode_numbers_by(random_number()?);
        let tokens = random_number()?;
        let follow_gate = |server: &mut Server| {
            let map = self.cluster.map();
            if map.daemons_support(Release::SIXTH) {
                server.allow_packed_holes();
            }
            if map.daemons_support(Release::SEVENTH) {
                server.keep_history(tokens);
            }
        };
        follow_gate(&mut server);
        if self.is_salvaged {
            server.note_salvaged();
        }
        storage.set_context(&server.metadata_context()).await?;
        tracing::info!(volume = %volume.id, path = volume.path(), batches, "replayed the journal of a volume");
        let (mut senders, mut operations, mut actions) =
            (BTreeMap::<_, SessionSender>::new(), JoinSet::new(), Vec::new());
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut is_draining, mut inspections) = (false, JoinSet::<(SalvageRequest, _)>::new());
        // The write-back to a damaged index never finishes.
        while !(server.is_drained() || (server.is_vacated() && storage.damage().is_some())) {
            let event = tokio::select! {
                _ = ticks.tick() => {
                    let assignment = self.assignment.borrow();
                    configure(&mut server.config, &assignment);
                    server.config.is_full = storage.is_full();
                    server.config.cache_bytes -= storage.memory_bytes().min(server.config.cache_bytes / 2);
                    storage.tick(&server.config);
                    follow_gate(&mut server);
                    // The check visits every session and grant, which is too much for each event.
                    server.assert_invariants();
                    self.publish(&server, &storage, is_draining);
                    if assignment.volume.is_removed && !std::mem::replace(&mut is_draining, true) { Event::Drain } else { Event::Tick }
                }
                Some(done) = operations.join_next() => {
                    done.map_err(|error| Error::internal(format!("an operation on the cluster has failed: {error}")))?
                }
                Some(Ok((request, damage))) = inspections.join_next() => match damage {
                    Ok(Some(damage)) if request.repair => {
                        senders.values().for_each(|sender| sender.close("the volume is damaged"));
                        operations.shutdown().await;
                        return Err(Error::damaged(damage));
                    }
                    damage => {
                        request.report(damage);
                        continue;
                    }
                },
                Some(input) = inputs.recv() => match input {
                    Input::Connected { connection, sender, peer, hello } => {
                        senders.insert(connection, sender);
                        Event::Hello { connection, peer, hello }
                    }
                    Input::Salvage(request) => {
                        let storage = Arc::clone(&storage);
                        inspections.spawn(async move { (request, storage.inspect().await) });
                        continue;
                    }
                    Input::Event(event) => event,
                },
            };
            if let Event::Closed(connection) = &event {
                senders.remove(connection);
            }
            server.handle(now(&self.clock), event, &mut actions);
            for action in actions.drain(..) {
                match action {
                    Action::Send(connection, message) => {
                        let message = Message::Mds(format::encode(&message).into());
                        if senders.get(&connection).is_some_and(|sender| sender.try_send(&message).is_err()) {
                            senders.remove(&connection).inspect(|sender| sender.close("the client does not read"));
                        }
                    }
                    Action::Close(connection) => {
                        senders.remove(&connection).inspect(|sender| sender.close("the session has ended"));
                    }
                    Action::Start(id, io) => {
                        let storage = Arc::clone(&storage);
                        operations.spawn(async move { Event::Done(id, storage.perform(&io).await) });
                    }
                }
            }
        }
        operations.shutdown().await;
        Ok(())
    }

    /// The lines of [`VolumeReport::message`].
    fn describe_delays(&self, server: &Server, storage: &Storage) -> String {
        let late = server.late_releases().join("; ");
        match (server.overdue().filter(|_| self.cluster.map().daemons_support(Release::SIXTH)), storage.refusal()) {
            (Some(overdue), Some(error)) => format!("{late}\n{overdue}: {error}"),
            (Some(overdue), None) => format!("{late}\n{overdue}"),
            (None, _) => late,
        }
    }

    fn publish(&self, server: &Server, storage: &Storage, is_draining: bool) {
        let (mut statistics, damage) = (server.statistics(), storage.damage());
        statistics.cache_bytes += storage.memory_bytes();
        let state = match statistics.is_reclaiming {
            _ if is_draining => VolumeState::Purging,
            _ if damage.is_some() => VolumeState::Damaged,
            true => VolumeState::Reconnect,
            false => VolumeState::Active,
        };
        let message = damage.unwrap_or_else(|| self.describe_delays(server, storage));
        let before = self.status.send_replace(Status { state, statistics, message });
        if (before.state, before.statistics.snapshots) != (state, statistics.snapshots) {
            self.news.notify_one();
        }
    }
}
