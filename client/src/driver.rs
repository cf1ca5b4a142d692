//! Where operations, sessions, maps and time meet.
//!
//! Owns: the table, the sessions, the callers who wait. Does not know: why anything is sent or sent again.
//!
//! Callers and sessions come in by themselves, one at a time, and what they cause is done before they leave: handing it to a task
//! cost as much as doing it. A task of its own have only time and maps.
//!
//! Invariants
//! 1. Every caller in `callers` has its operation in the table or in the backlog, and the other way round. The table has no room for the
//!    first of any queue of the backlog.
//! 2. Maps reach the table in epoch order, every one that came.
//! 3. Whoever holds the state waits for nothing.

use std::{
    collections::HashMap,
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use client_ops::{Action, DirectReadCounts, Event, Settings, Table};
use map::{ClusterMap, MapFollower, PublishedMap};
use rustc_hash::FxHashMap;
use telemetry::clock::{boot_clock_now, instant_of};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use types::{ClientId, Error, ErrorCode, OsdId, Result, Time, limits::SLOW_LINK_PATIENCE};
use wire::{DIRECT_READ_BYTES_MIN, MapShare, Message, OpFailure, VerifyPage, VerifyRequest};

use crate::{
    backlog::{Backlog, Queued},
    monitors::MapWanted,
    sessions::{Listener, Place, Sessions},
    submit::Completion,
    tickets::Tickets,
    watch::WatchSignal,
};

/// What whoever waits for a closed connection hears.
pub(crate) fn closed() -> Error {
    Error::closed("the connection to the cluster was closed")
}

/// The cluster has issued this client's id, and every number that the client knows, again. It counts as fenced,
/// because every service then gives up its locks and caches.
fn other_history() -> Error {
    Error::coded(
        ErrorCode::Blocklisted,
        "the cluster has returned to an earlier state, for example from a snapshot of its machine, and does not know \
         this connection; connect again",
    )
}

/// Who waits for which handle.
type Callers = FxHashMap<u64, oneshot::Sender<Completion>>;

/// How the driver speaks to the rest of the client.
pub(crate) struct Channels {
    /// Begins with the newest map there is.
    pub maps: watch::Sender<Arc<PublishedMap>>,
    pub shares: mpsc::Sender<MapShare>,
    pub map_wanted: Arc<MapWanted>,
    /// Counts sessions that ended.
    pub resets: watch::Sender<u64>,
}

/// One client's driver.
pub(crate) struct Driver {
    /// Gone when the connection is closed, and with it all whose other end somebody waits at.
    state: Mutex<Option<State>>,
    /// The alarm is to ring earlier than it was set to.
    earlier: Notify,
    next_handle: AtomicU64,
}

struct State {
    table: Table,
    sessions: Sessions,
    channels: Channels,
    callers: Callers,
    backlog: Backlog,
    verifiers: HashMap<u64, (OsdId, oneshot::Sender<Result<VerifyPage>>)>,
    next_verify: u64,
    listeners: HashMap<u64, mpsc::Sender<WatchSignal>>,
    actions: Vec<Action>,
    /// When the alarm rings. Operations come and go much faster than their deadlines, so it is set anew only when it would ring
    /// too late; when it rings early nothing happens.
    alarm_at: Option<Time>,
    /// Whether the cluster has another history than this connection. No operation is sent any more.
    is_fenced: bool,
    /// Set by tests: messages from OSDs are dropped.
    is_cut_off: bool,
}

impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Driver").finish_non_exhaustive()
    }
}

impl Driver {
    /// A driver that begins with the newest map of `channels.maps`. Must be called within the runtime in which sessions shall run.
    pub fn new(client: ClientId, settings: Settings, tickets: Arc<Tickets>, channels: Channels) -> Arc<Self> {
        let driver = Arc::new_cyclic(|driver: &Weak<Self>| {
            let state = State {
                table: Table::new(client, settings),
                sessions: Sessions::new(tickets, driver.clone()),
                channels,
                callers: FxHashMap::default(),
                backlog: Backlog::default(),
                verifiers: HashMap::new(),
                next_verify: 1,
                listeners: HashMap::new(),
                actions: Vec::new(),
                alarm_at: None,
                is_fenced: false,
                is_cut_off: false,
            };
            Self { state: Mutex::new(Some(state)), earlier: Notify::new(), next_handle: AtomicU64::new(1) }
        });
        driver.enter(|state| {
            let first = state.map();
            state.handle(Event::NewMap(first));
        });
        driver
    }

    pub fn longest_wait(&self) -> Option<(std::time::Duration, String)> {
        self.enter(|state| state.table.longest_wait(boot_clock_now()))?
    }

    /// A handle that is higher than all earlier ones.
    pub fn new_handle(&self) -> u64 {
        self.next_handle.fetch_add(1, Ordering::Relaxed)
    }

    /// Begins an operation as soon as there is room for it and those before it. Its caller hears how it
    /// ended, or that the connection was closed when `answer` is dropped.
    pub fn submit(&self, queued: Queued, answer: oneshot::Sender<Completion>) {
        self.enter(|state| {
            state.callers.insert(queued.submission.handle, answer);
            if state.is_fenced {
                return state.refuse(queued.submission.handle);
            }
            let budget = queued.budget();
            if !state.backlog.has_queue(budget) && state.table.has_room_in(budget, queued.payload_bytes) {
                state.submit(queued);
            } else {
                state.backlog.push(queued);
            }
        });
    }

    /// The caller of this operation no longer waits.
    pub fn cancel(&self, handle: u64) {
        self.enter(|state| {
            if state.callers.remove(&handle).is_some() && state.backlog.remove(handle).is_none() {
                state.handle(Event::Cancel { handle });
            }
        });
    }

    pub fn set_direct_reads(&self, is_enabled: bool) {
        self.enter(|state| state.table.set_direct_reads(is_enabled.then_some(DIRECT_READ_BYTES_MIN)));
    }

    pub fn set_own_address(&self, address: std::net::IpAddr) {
        self.enter(|state| state.table.set_own_address(address));
    }

    pub fn has_other_history(&self) -> bool {
        self.lock().as_ref().is_some_and(|state| state.is_fenced)
    }

    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.enter(|state| {
            if std::mem::replace(&mut state.is_cut_off, is_cut_off) && !is_cut_off {
                state.sessions.keep_only(|_| None);
                state.map().osds.keys().for_each(|osd| state.handle_reset(*osd, "the link was cut"));
            }
        });
    }

    pub fn direct_read_counts(&self) -> DirectReadCounts {
        self.enter(|state| state.table.direct_read_counts()).unwrap_or_default()
    }

    /// Notifications to this watch of ours go there.
    pub fn listen(&self, cookie: u64, listener: mpsc::Sender<WatchSignal>) {
        self.enter(|state| state.listeners.insert(cookie, listener));
    }

    /// Nobody listens to this watch any more.
    pub fn ignore(&self, cookie: u64) {
        self.enter(|state| state.listeners.remove(&cookie));
    }

    /// Asks one OSD for one page of digests. Fails with `Retry` when the session breaks.
    pub fn verify(&self, osd: OsdId, request: VerifyRequest) -> oneshot::Receiver<Result<VerifyPage>> {
        let (answer, page) = oneshot::channel();
        self.enter(|state| state.verify(osd, request, answer));
        page
    }

    /// Tells the time and brings the maps, until it is dropped; then the connection is closed.
    pub async fn run(self: Arc<Self>, shares: mpsc::Receiver<MapShare>) {
        struct Close<'a>(&'a Driver);
        impl Drop for Close<'_> {
            fn drop(&mut self) {
                *self.0.lock() = None;
            }
        }
        let _close = Close(&self);
        tokio::join!(self.tell_time(), self.take_maps(shares));
    }

    async fn tell_time(&self) {
        let mut alarm = std::pin::pin!(tokio::time::sleep_until(instant_of(boot_clock_now()).into()));
        loop {
            let alarm_at = self.enter(|state| state.alarm_at).flatten();
            if let Some(at) = alarm_at {
                alarm.as_mut().reset(instant_of(at).into());
            }
            tokio::select! {
                () = self.earlier.notified() => {}
                () = &mut alarm, if alarm_at.is_some() => {
                    self.enter(State::handle_alarm);
                }
            }
        }
    }

    async fn take_maps(&self, mut shares: mpsc::Receiver<MapShare>) {
        let mut follower = MapFollower::default();
        while let Some(share) = shares.recv().await {
            let Some(before) = self.enter(|state| state.map()) else { return };
            // Only this task brings maps, so nothing is lost by doing the long part outside.
            let maps = advance(&mut follower, &before, &share);
            self.enter(|state| state.take_maps(&before, maps));
        }
    }

    /// The only way in. `None` when the connection was closed: then nothing is done any more.
    fn enter<T>(&self, act: impl FnOnce(&mut State) -> T) -> Option<T> {
        let mut guard = self.lock();
        let state = guard.as_mut()?;
        let answer = act(state);
        state.submit_backlog();
        let deadline = state.table.deadline().into_iter().chain(state.backlog.deadline()).min();
        if deadline.is_some_and(|deadline| state.alarm_at.is_none_or(|at| deadline < at)) {
            state.alarm_at = deadline;
            drop(guard);
            self.earlier.notify_one();
        }
        Some(answer)
    }

    fn lock(&self) -> MutexGuard<'_, Option<State>> {
        self.state.lock().unwrap_or_else(|poisoned| {
            // Somebody panicked halfway: nobody may believe what is in here.
            let mut guard = poisoned.into_inner();
            *guard = None;
            guard
        })
    }
}

impl Listener for Driver {
    fn hear(&self, osd: OsdId, message: Message) {
        self.enter(|state| state.handle_message(osd, message));
    }

    fn hear_end(&self, osd: OsdId, session: u64, reason: &str) {
        self.enter(|state| {
            if state.sessions.ended(osd, session) {
                state.handle_reset(osd, reason);
            }
        });
    }
}

impl State {
    fn map(&self) -> Arc<PublishedMap> {
        Arc::clone(&self.channels.maps.borrow())
    }

    fn refuse(&mut self, handle: u64) {
        complete(&mut self.callers, handle, Completion::Reply(Err(OpFailure { error: other_history(), step: None })));
    }

    fn submit_backlog(&mut self) {
        while let Some(queued) = self.backlog.pop_if(|budget, bytes| self.table.has_room_in(budget, bytes)) {
            self.submit(queued);
        }
    }

    fn handle_alarm(&mut self) {
        self.alarm_at = None;
        while let Some(late) = self.backlog.pop_late(boot_clock_now()) {
            let error = Error::coded(
                ErrorCode::TimedOut,
                "timed out behind the limit on operations in flight; the operation was not sent",
            );
            complete(
                &mut self.callers,
                late.submission.handle,
                Completion::Reply(Err(OpFailure { error, step: None })),
            );
        }
        let now = boot_clock_now();
        for (osd, age) in self.sessions.delayed().filter(|(_, age)| *age < SLOW_LINK_PATIENCE) {
            self.table.note_slow_link(osd, now.earlier_by(age));
        }
        self.handle(Event::Tick);
    }

    fn verify(&mut self, osd: OsdId, mut request: VerifyRequest, answer: oneshot::Sender<Result<VerifyPage>>) {
        let Some(place) = place_of(self.map().map(), osd) else {
            // A caller that went away needs no answer.
            let _ = answer.send(Err(Error::retry(format!("osd.{osd} is down"))));
            return;
        };
        request.sequence = self.next_verify;
        self.next_verify += 1;
        self.verifiers.insert(request.sequence, (osd, answer));
        if self.sessions.send(osd, || place, Message::VerifyRequest(Box::new(request))).is_err() {
            self.handle_reset(osd, "the OSD does not read");
        }
    }

    fn handle_message(&mut self, osd: OsdId, message: Message) {
        match message {
            _ if self.is_cut_off => {}
            Message::ClientReply(reply) => self.handle(Event::Reply { from: osd, reply }),
            Message::MapShare(share) => {
                if self.channels.shares.try_send(share).is_err() {
                    // There are many under way already; what they do not bring is asked for.
                    self.channels.map_wanted.changed.notify_one();
                }
            }
            Message::MapRequest { have } => {
                let map = self.map();
                if map.epoch() > have
                    && let Some(place) = place_of(map.map(), osd)
                {
                    let full = Some((map.epoch(), map::encode_map(map.map())));
                    let share = MapShare { newest: map.epoch(), full, increments: Vec::new() };
                    if self.sessions.send(osd, || place, Message::MapShare(share)).is_err() {
                        self.handle_reset(osd, "the OSD does not read");
                    }
                }
            }
            Message::Notification(notification) => {
                let Some(listener) = self.listeners.get(&notification.cookie) else { return };
                if listener.try_send(WatchSignal::Notification(notification)).is_err() {
                    // Its notifier hears that this watch missed it.
                    tracing::warn!("dropped a notification, because its watch has too many unread ones");
                }
            }
            Message::VerifyPage(page) => {
                if let Some((_, answer)) = self.verifiers.remove(&page.sequence) {
                    // A caller that went away needs no answer.
                    let _ = answer.send(page.refusal.clone().map_or(Ok(*page), Err));
                }
            }
            other => tracing::warn!(%osd, message = ?other, "an OSD says what is not for clients"),
        }
    }

    fn handle_reset(&mut self, osd: OsdId, reason: &str) {
        tracing::debug!(%osd, reason, "operations under way to an OSD are sent again");
        self.refuse_verifiers(&format!("has no session any more: {reason}"), |asked| asked == osd);
        self.channels.resets.send_modify(|resets| *resets += 1);
        self.handle(Event::SessionReset(osd));
    }

    fn refuse_verifiers(&mut self, why: &str, is_refused: impl Fn(OsdId) -> bool) {
        for (_, (osd, answer)) in self.verifiers.extract_if(|_, (osd, _)| is_refused(*osd)) {
            // A caller that went away needs no answer.
            let _ = answer.send(Err(Error::retry(format!("osd.{osd} {why}"))));
        }
    }

    fn take_maps(&mut self, before: &PublishedMap, maps: Result<Vec<Arc<PublishedMap>>>) {
        let maps = match maps {
            Ok(maps) => maps,
            Err(error) => {
                tracing::warn!(%error, have = %before.epoch(), "maps that came cannot be used; asking for a whole one");
                self.channels.map_wanted.whole.store(true, Ordering::Relaxed);
                self.channels.map_wanted.changed.notify_one();
                return;
            }
        };
        if self.channels.map_wanted.is_other_history.load(Ordering::Relaxed) && !self.is_fenced {
            tracing::error!("{}", other_history());
            self.is_fenced = true;
            for handle in self.callers.keys().copied().collect::<Vec<_>>() {
                self.refuse(handle);
                if self.backlog.remove(handle).is_none() {
                    self.handle(Event::Cancel { handle });
                }
            }
        }
        for map in maps {
            self.channels.maps.send_replace(Arc::clone(&map));
            self.sessions.keep_only(|osd| place_of(map.map(), osd));
            self.handle(Event::NewMap(map));
        }
        let map = self.map();
        self.refuse_verifiers("went down", |osd| place_of(map.map(), osd).is_none());
    }

    /// Select, handle, execute: this is the second and the third.
    fn handle(&mut self, event: Event) {
        self.table.handle(boot_clock_now(), event, &mut self.actions);
        self.perform_actions();
    }

    fn submit(&mut self, queued: Queued) {
        self.table.submit_as(boot_clock_now(), queued.client, queued.submission, &mut self.actions);
        self.perform_actions();
    }

    fn perform_actions(&mut self) {
        self.sessions.note_in_flight(self.table.len());
        let mut broken = Vec::new();
        for action in self.actions.drain(..) {
            match action {
                Action::Send { op, .. } if self.is_cut_off && op.retried_since().is_some() => {}
                Action::Send { to, op } => {
                    let maps = &self.channels.maps;
                    let place =
                        || place_of(maps.borrow().map(), to).expect("the table sends to OSDs that its map has up");
                    if self.sessions.send(to, place, Message::ClientOp(op)).is_err() {
                        broken.push(to);
                    }
                }
                Action::Complete { handle, outcome } => complete(&mut self.callers, handle, Completion::Reply(outcome)),
                Action::WantMap { have } => {
                    tracing::debug!(%have, "a newer map is needed");
                    self.channels.map_wanted.changed.notify_one();
                }
                Action::Warn { handle, waiting_ms } => {
                    tracing::warn!(operation = handle, waiting_ms, "an operation waits for the cluster");
                }
            }
        }
        while let Some((handle, read)) = self.table.next_direct_read() {
            complete(&mut self.callers, handle, Completion::Direct(read));
        }
        for osd in broken {
            self.handle_reset(osd, "the OSD does not read");
        }
    }
}

fn complete(callers: &mut Callers, handle: u64, completion: Completion) {
    if let Some(answer) = callers.remove(&handle) {
        // A caller that just went away needs no answer.
        let _ = answer.send(completion);
    }
}

/// Where the map says that an OSD listens.
fn place_of(map: &ClusterMap, osd: OsdId) -> Option<Place> {
    let state = map.osds.get(&osd).filter(|state| state.up)?;
    Some(Place { address: state.address?, nonce: state.nonce })
}

/// The maps that a share adds, in epoch order.
fn advance(
    follower: &mut MapFollower,
    current: &Arc<PublishedMap>,
    share: &MapShare,
) -> Result<Vec<Arc<PublishedMap>>> {
    let mut maps: Vec<Arc<PublishedMap>> = Vec::new();
    let mut last = Arc::clone(current);
    if let Some((epoch, bytes)) = &share.full
        && *epoch > last.epoch()
    {
        last = first_map(bytes, *epoch, current.map())?;
        maps.push(Arc::clone(&last));
    }
    for (epoch, bytes) in &share.increments {
        if *epoch <= last.epoch() {
            continue;
        }
        if *epoch != last.epoch().next() {
            return Err(Error::refresh_map(format!("epoch {} is followed by {epoch}", last.epoch())));
        }
        last = follower.apply(&last, map::decode_increment(bytes)?)?;
        maps.push(Arc::clone(&last));
    }
    Ok(maps)
}

fn first_map(bytes: &[u8], epoch: types::Epoch, current: &ClusterMap) -> Result<Arc<PublishedMap>> {
    let map = map::decode_map(bytes)?;
    if map.cluster != current.cluster || map.epoch != epoch {
        return Err(Error::invalid(format!(
            "a map of cluster {} epoch {} came for epoch {epoch} of cluster {}",
            map.cluster, map.epoch, current.cluster
        )));
    }
    PublishedMap::new(map)
}
