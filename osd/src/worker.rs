//! The one thread of a worker: hears events, lets the machine decide, carries out what it says.

use std::{collections::VecDeque, fmt, future::poll_fn, sync::Arc, task::Poll};

use anyhow::{Context, Result, anyhow, bail, ensure};
use map::ConfigOption;
use net::{Visitors, data::EncryptionRules};
use osd_state::{Action, Event, Osd, PlacementJob, heartbeat_padding_bytes};
use store::{ObjectStore, Then};
use telemetry::clock::{boot_clock_now, instant_of};
use tokio::sync::mpsc;
use types::{Error, Time};
use wire::{Message, encode_padded_message};

use crate::{
    completions::{Completion, Completions, Look},
    cpu_wait::CpuWait,
    encoding::Encoder,
    monitors::Monitors,
    peers::Peers,
    postponed::Postponed,
    reads::{Asked, OwnReads},
    sessions::SessionEvent,
};

/// Events between the sessions' tasks and the worker. Senders wait when it is full: that is the back-pressure which
/// reaches the sockets.
pub(crate) const EVENTS_MAX: usize = 1024;
/// Events taken before completions and the deadline are looked at again.
const EVENTS_PER_TURN: usize = 64;
/// Committed bytes between two checks of the store's capacity: a quarter of a growing store's smallest spare.
const CAPACITY_CHECK_BYTES: usize = 8 << 20;

/// What the worker's thread hears.
#[derive(Debug)]
pub(crate) enum WorkerEvent {
    /// For the machine.
    Machine(Event),
    /// For those who keep the sessions.
    Session(SessionEvent),
    /// No sessions can be taken any more.
    ListenerFailed(Error),
    /// A placement job has panicked, so no further map can take effect.
    PlacementFailed(tokio::task::JoinError),
}

/// Why an OSD ended that could not write any more. Everything that it acknowledged is with the other members.
#[derive(Debug)]
pub struct DeviceFailed(pub Error);

impl fmt::Display for DeviceFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the store failed: {}", self.0)
    }
}

impl std::error::Error for DeviceFailed {}

/// The door at which sessions come in, as the worker sees it.
pub(crate) struct Door {
    /// Where it counts who came.
    pub visitors: Visitors,
    /// Who must come encrypted.
    pub encryption: EncryptionRules,
}

/// The worker: the machine and its means.
pub(crate) struct Worker {
    pub machine: Osd,
    pub store: Arc<dyn ObjectStore>,
    pub completions: Completions,
    pub peers: Peers,
    pub monitors: Monitors,
    pub events: mpsc::Sender<WorkerEvent>,
    pub door: Door,
    /// Answers that were there at once, heard before anything else.
    pub ready: VecDeque<Event>,
    pub actions: Vec<Action>,
    /// Reads that wait for the turn's end; bounded by its events.
    pub asked: Vec<Asked>,
    pub own_reads: OwnReads,
    pub postponed: Postponed,
    /// The capacity that the machine knows, and the bytes that were committed since it was last checked.
    capacity_bytes: u64,
    unchecked_bytes: usize,
    cpu_wait: CpuWait,
}

/// Unlike tokio's `yield_now` without a system call that looks at all sockets.
async fn let_ready_tasks_run() {
    let mut have_run = false;
    poll_fn(|context| {
        if std::mem::replace(&mut have_run, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

type Boxed<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + 'a>>;

impl Worker {
    /// Runs until the shutdown future ends, or something makes going on unsafe.
    pub async fn run(&mut self, inbox: mpsc::Receiver<WorkerEvent>, shutdown: impl Future<Output = ()>) -> Result<()> {
        self.run_boxed(inbox, Box::pin(shutdown)).await
    }

    /// Not generic, so the loop is compiled with this crate's optimization and not with the caller's.
    fn run_boxed<'a>(
        &'a mut self,
        inbox: mpsc::Receiver<WorkerEvent>,
        shutdown: Boxed<'a, ()>,
    ) -> Boxed<'a, Result<()>> {
        Box::pin(self.run_loop(inbox, shutdown))
    }

    async fn run_loop(&mut self, mut inbox: mpsc::Receiver<WorkerEvent>, mut shutdown: Boxed<'_, ()>) -> Result<()> {
        let completions = self.completions.clone();
        let (mut events, mut completed) = (Vec::with_capacity(EVENTS_PER_TURN), VecDeque::new());
        self.carry_out(boot_clock_now())?;
        self.turn(&mut events, &mut completed)?;
        // Set anew only when it would ring too late: events come much faster than deadlines, and a ring that is early does nothing.
        let mut alarm = std::pin::pin!(tokio::time::sleep_until(instant_of(boot_clock_now()).into()));
        let mut alarm_at = None;
        loop {
            self.own_reads.submit();
            if !self.postponed.is_empty() {
                // The other members begin with their copies while this one prepares its own.
                let_ready_tasks_run().await;
                let then = if inbox.is_empty() && completions.is_empty() { Then::Wait } else { Then::GoOn };
                self.submit_postponed(then);
            }
            let deadline = self.machine.deadline().unwrap_or(Time::FAR_FUTURE);
            if alarm_at.is_none_or(|at| deadline < at) {
                alarm.as_mut().reset(instant_of(deadline).into());
                alarm_at = Some(deadline);
            }
            tokio::select! {
                () = &mut shutdown => return Ok(()),
                () = completions.arrived() => {}
                ended = self.own_reads.ended() => ended.context("wait for the device")?,
                count = inbox.recv_many(&mut events, EVENTS_PER_TURN) => ensure!(count > 0, "the worker's queue closed"),
                () = &mut alarm => alarm_at = None,
            }
            self.turn(&mut events, &mut completed)?;
        }
    }

    /// Hears these events and what has ended, and answers the reads that follow from them.
    fn turn(&mut self, events: &mut Vec<WorkerEvent>, ended: &mut VecDeque<Completion>) -> Result<()> {
        self.completions.take(ended);
        // Later than all of them came: a lease that holds at this time held while each read of the turn was open.
        let now = boot_clock_now();
        events.drain(..).try_for_each(|event| self.hear(now, event))?;
        self.hear_completions(now, ended)?;
        if self.machine.deadline().is_some_and(|deadline| deadline <= now) {
            if let Some(wait) = self.cpu_wait.take(now) {
                self.give(now, Event::CpuWait(wait))?;
            }
            for (osd, moved) in self.peers.take_slow_links(now) {
                self.machine.note_slow_link(osd, moved);
            }
            self.give(now, Event::Tick)?;
        }
        while !self.asked.is_empty() {
            self.read_asked();
            self.hear_ready(now)?;
        }
        if let Some(map) = self.machine.map() {
            self.monitors.note_map(map);
        }
        Ok(())
    }

    fn hear(&mut self, now: Time, event: WorkerEvent) -> Result<()> {
        match event {
            WorkerEvent::Machine(event) => self.give(now, event),
            WorkerEvent::Session(event) => {
                self.peers.hear(now, event, &mut self.ready);
                self.hear_ready(now)
            }
            WorkerEvent::ListenerFailed(error) => bail!("listen for sessions: {error}"),
            WorkerEvent::PlacementFailed(error) => bail!("compute the placement of PGs: {error}"),
        }
    }

    /// The machine gets all commits in one event, so that it can acknowledge them together.
    fn hear_completions(&mut self, now: Time, ended: &mut VecDeque<Completion>) -> Result<()> {
        let mut commits = Vec::with_capacity(ended.len());
        for completion in ended.drain(..) {
            match completion {
                Completion::Read { owner, ticket, results } => {
                    self.give(now, Event::ReadDone { owner, ticket, results })?
                }
                Completion::Look(Look(look)) => look(&self.machine),
                Completion::Commit { whose, result } => {
                    // A store that could not write is not to be trusted with anything more: the OSD goes down.
                    result.map_err(DeviceFailed)?;
                    commits.extend(whose);
                }
            }
        }
        if commits.is_empty() { Ok(()) } else { self.give(now, Event::Committed(commits)) }
    }

    /// Gives the machine an event and carries out what it says, with everything that follows at once.
    fn give(&mut self, now: Time, event: Event) -> Result<()> {
        self.machine.handle(now, event, &mut self.actions);
        self.carry_out(now)?;
        self.hear_ready(now)
    }

    fn hear_ready(&mut self, now: Time) -> Result<()> {
        while let Some(event) = self.ready.pop_front() {
            self.machine.handle(now, event, &mut self.actions);
            self.carry_out(now)?;
        }
        Ok(())
    }

    fn carry_out(&mut self, now: Time) -> Result<()> {
        if self.actions.is_empty() {
            return Ok(());
        }
        let mut actions = std::mem::take(&mut self.actions);
        let mut following = actions.drain(..);
        let mut encoder = Encoder::default();
        while let Some(action) = following.next() {
            match action {
                Action::Reply { session, message } => self.peers.reply(session, &message, &mut self.ready),
                Action::Send { to, address, nonce, message } => {
                    let encoded = encoder.encode(&message, following.as_slice());
                    self.peers.send(now, (to, nonce), address, (message, encoded), &mut self.ready);
                }
                Action::PaddedPing { to, address, nonce, ping } => {
                    let message = Message::Ping(ping);
                    // One full packet tests the link. Without a route, the send fails and reports the cause.
                    let packet_bytes = net::mtu_towards(address).unwrap_or(usize::MAX);
                    let encoded = encode_padded_message(&message, heartbeat_padding_bytes().min(packet_bytes));
                    self.peers.send(now, (to, nonce), address, (message, encoded), &mut self.ready);
                }
                Action::PaddedPong { session, pong } => {
                    self.peers.reply_padded(session, &Message::Pong(pong), heartbeat_padding_bytes(), &mut self.ready);
                }
                Action::Disconnect(osd) => self.peers.disconnect(osd),
                Action::Commit { owner, ticket, transaction } => {
                    self.unchecked_bytes += transaction.data_bytes();
                    self.postponed.push(owner, ticket, transaction);
                }
                Action::StoreConfig(changes) => {
                    self.submit_postponed(Then::GoOn);
                    let completions = self.completions.clone();
                    let done = move |result| completions.push(Completion::Commit { whose: None, result });
                    self.store.submit_config(changes, Box::new(done));
                }
                Action::Read { owner, ticket, reads } => self.asked.push(Asked { owner, ticket, reads }),
                Action::Call { pg, ticket, reads, calls } => {
                    self.submit_postponed(Then::GoOn);
                    self.call(pg, ticket, reads, calls);
                }
                Action::Place(job) => self.place(job),
                Action::AskMonitors(request) if matches!(*request, wire::ControlRequest::Beacon { .. }) => {
                    self.monitors.send_beacon(*request, self.machine.idle_beacon_interval(boot_clock_now()));
                }
                Action::AskMonitors(request) => self.monitors.ask(*request),
                Action::Report { manager, mut report } => {
                    report.osd.refused_connections = self.door.visitors.counts().refused_in_all();
                    report.store = Some(self.store.counts());
                    self.monitors.report_statistics(manager, *report);
                }
                Action::MeasureUsage => {
                    self.submit_postponed(Then::GoOn);
                    if let Some(map) = self.machine.map() {
                        self.store.set_full_ratio(map.full_ratios.full_permille);
                    }
                    let usage = self.store.usage().map_err(|error| anyhow!("measure the store: {error}"))?;
                    (self.capacity_bytes, self.unchecked_bytes) = (usage.total_bytes, 0);
                    self.ready.push_back(Event::Usage(usage));
                }
                Action::Settings(settings) => {
                    telemetry::logging::follow_level(settings.word(ConfigOption::LogLevel));
                    let is_secure = |option| settings.word(option) == "secure";
                    self.door
                        .encryption
                        .require(is_secure(ConfigOption::ServiceMode), is_secure(ConfigOption::ClusterMode));
                }
                Action::Stop { reason } => bail!("{reason}"),
            }
        }
        drop(following);
        self.actions = actions;
        if self.unchecked_bytes >= CAPACITY_CHECK_BYTES { self.check_capacity() } else { Ok(()) }
    }

    fn place(&self, job: Box<PlacementJob>) {
        let events = self.events.clone();
        tokio::spawn(async move {
            let event = match tokio::task::spawn_blocking(move || job.run()).await {
                Ok(placed) => WorkerEvent::Machine(Event::Placed(Box::new(placed))),
                Err(error) => WorkerEvent::PlacementFailed(error),
            };
            // The queue is closed only when the OSD has stopped.
            let _ = events.send(event).await;
        });
    }

    /// The machine accounts for its own writes. A growing store also loses capacity to other users of its file system.
    fn check_capacity(&mut self) -> Result<()> {
        self.unchecked_bytes = 0;
        let usage = self.store.usage().map_err(|error| anyhow!("measure the store: {error}"))?;
        if usage.total_bytes + (CAPACITY_CHECK_BYTES as u64) < self.capacity_bytes {
            self.capacity_bytes = usage.total_bytes;
            self.ready.push_back(Event::Usage(usage));
        }
        Ok(())
    }
}

impl Worker {
    pub fn submit_postponed(&mut self, then: Then) {
        self.postponed.submit(&*self.store, &self.completions, then);
    }

    /// The means of a worker around its machine.
    pub fn new(
        machine: Osd,
        actions: Vec<Action>,
        store: Arc<dyn ObjectStore>,
        peers: Peers,
        monitors: Monitors,
        events: mpsc::Sender<WorkerEvent>,
        door: Door,
    ) -> Self {
        Self {
            machine,
            store,
            completions: Completions::default(),
            peers,
            monitors,
            events,
            door,
            ready: VecDeque::new(),
            actions,
            asked: Vec::new(),
            own_reads: OwnReads::new(),
            postponed: Postponed::default(),
            capacity_bytes: 0,
            unchecked_bytes: 0,
            cpu_wait: CpuWait::of_this_thread(),
        }
    }
}
