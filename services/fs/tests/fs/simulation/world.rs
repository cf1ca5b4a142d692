//! The simulated cluster: the shell of the MDS, the library's backend, and the network between them.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    panic::AssertUnwindSafe,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use filesystem::backend::{Attachment, Backend, Connection, DataOperation, Subvolume};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use mds_state::{
    Access, Action, Config, Event, FILE_BYTES_MAX, Ino, Io, IoResult, Now, Peer, PlantedBug, Server, Statistics,
    Timestamp,
    format::{SnapshotIds, object_extents},
    protocol::{ClientMessage, ServerMessage},
};
use tokio::{
    sync::mpsc,
    task::AbortHandle,
    time::{Instant, interval, sleep_until},
};
use types::{Error, ErrorCode, Result, SeededRandom, Time};

use super::objects::{Name, Objects};

pub const HOSTS: usize = 3;
pub const SESSION_TIMEOUT_MS: u64 = 2000;
const QUEUE: usize = 1 << 16;

pub async fn pause(milliseconds: u64) {
    platform::pause(Duration::from_millis(milliseconds)).await;
}

/// Something that a fault can hold up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Path {
    HostToMds(usize),
    HostToOsds(usize),
    /// While this is held up, the host does not learn of a new MDS.
    HostToMonitors(usize),
    MdsToOsds(u64),
    MdsProcess(u64),
}

pub struct Mds {
    pub id: u64,
    inbox: mpsc::Sender<Event>,
    pub task: AbortHandle,
}

/// One connection. Removing it from the table resets it and loses the messages in transit.
pub struct Link {
    pub host: usize,
    pub mds: u64,
    inbox: mpsc::Sender<Event>,
    /// `None` closes the connection in order.
    to_client: mpsc::Sender<Option<ServerMessage>>,
}

pub struct State {
    pub random: SeededRandom,
    pub objects: Objects,
    pub owner: Option<Mds>,
    pub links: BTreeMap<u64, Link>,
    pub held_until: BTreeMap<Path, Instant>,
    /// The host of each client id whose process is alive.
    pub clients: BTreeMap<u64, usize>,
    pub failure: Option<String>,
    /// Of the MDS that handled the last event.
    pub statistics: Statistics,
    pub overdue: Option<String>,
    pub index_reads: u64,
    /// The bytes that clients have read from the OSDs, and the objects that truncations and purges have visited.
    pub read_bytes: u64,
    pub trimmed_objects: u64,
    /// The most keys that one scan returns.
    pub page_keys: u32,
    /// Overrides the random cache size for each new MDS.
    pub cache_bytes: Option<u64>,
    /// The stored and the available bytes of the data pool, as the statistics show them.
    pub space: (u64, u64),
    pub has_quota: bool,
    /// The OSDs refuse file data.
    pub is_full: bool,
    newest_id: u64,
    replaced: BTreeSet<u64>,
}

impl State {
    fn new_id(&mut self) -> u64 {
        self.newest_id += 1;
        self.newest_id
    }

    pub fn reset(&mut self, is_affected: impl Fn(&Link) -> bool) {
        for (connection, link) in self.links.extract_if(.., |_, link| is_affected(link)) {
            drop(link.inbox.try_send(Event::Closed(connection)));
        }
    }
}

pub struct World {
    state: Mutex<State>,
    start: Instant,
    config: Config,
    /// A single seed is being replayed.
    is_traced: bool,
    /// The clients verify their invariants after each event.
    pub checks_invariants: AtomicBool,
}

impl World {
    pub fn new(mut random: SeededRandom, planted: Option<PlantedBug>) -> Arc<Self> {
        let config = Config {
            seed: random.draw(),
            cache_bytes: if random.chance(1, 3) { 4 << 10 } else { 1 << 20 },
            journal_bytes_max: if random.chance(1, 2) { 4 << 10 } else { 1 << 20 },
            session_timeout: Duration::from_millis(SESSION_TIMEOUT_MS),
            hole_bytes: mds_state::OBJECT_BYTES,
            planted,
            ..Config::default()
        };
        let state = State {
            random,
            objects: Objects::default(),
            owner: None,
            links: BTreeMap::new(),
            held_until: BTreeMap::new(),
            clients: BTreeMap::new(),
            failure: None,
            statistics: Statistics::default(),
            overdue: None,
            index_reads: 0,
            read_bytes: 0,
            trimmed_objects: 0,
            page_keys: 7,
            cache_bytes: None,
            space: (0, u64::MAX),
            has_quota: false,
            is_full: false,
            newest_id: 0,
            replaced: BTreeSet::new(),
        };
        Arc::new(Self {
            state: Mutex::new(state),
            start: Instant::now(),
            config,
            checks_invariants: AtomicBool::new(true),
            is_traced: std::env::var_os("IKA_SEED").is_some(),
        })
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn now(&self) -> Now {
        let elapsed = self.start.elapsed();
        let wall = Timestamp { seconds: elapsed.as_secs().cast_signed(), nanoseconds: elapsed.subsec_nanos() };
        Now { time: Time::ZERO + elapsed, wall }
    }

    async fn await_path(&self, path: Path) {
        loop {
            let Some(until) = self.lock().held_until.get(&path).copied().filter(|&until| until > Instant::now()) else {
                return;
            };
            sleep_until(until).await;
        }
    }

    /// Takes a few milliseconds, and now and then much longer.
    async fn travel(&self, path: Path) {
        let delay = {
            let random = &mut self.lock().random;
            let most = if random.chance(1, 30) { 60 } else { 4 };
            random.below(most)
        };
        pause(delay).await;
        self.await_path(path).await;
    }

    /// Blocklists the owner, which may keep running, and assigns the volume to a new MDS in the same map change.
    pub fn start_mds(self: &Arc<Self>) {
        let mut state = self.lock();
        if let Some(old) = state.owner.take() {
            state.objects.blocklist(old.id);
            state.replaced.insert(old.id);
        }
        let (id, (inbox, events)) = (state.new_id(), mpsc::channel(QUEUE));
        let shell =
            Arc::new(Shell { world: Arc::clone(self), id, epoch: state.objects.epoch.into(), inbox: inbox.clone() });
        let task = tokio::spawn(async move {
            let outcome = AssertUnwindSafe(Arc::clone(&shell).serve(events)).catch_unwind().await;
            if let Err(error) = outcome.unwrap_or_else(|_| Err(Error::internal("the MDS panicked"))) {
                shell.world.lock().failure.get_or_insert(error.to_string());
            }
        });
        state.owner = Some(Mds { id, inbox, task: task.abort_handle() });
    }
}

struct Shell {
    world: Arc<World>,
    id: u64,
    epoch: AtomicU32,
    inbox: mpsc::Sender<Event>,
}

impl Shell {
    fn trace(&self, direction: &str, what: &impl std::fmt::Debug) {
        if self.world.is_traced {
            println!("{} mds {} {direction} {what:?}", self.world.now().time, self.id);
        }
    }

    /// Runs one operation on an object. An operation of a fenced MDS never finishes.
    async fn access<T>(&self, name: Name, operation: impl FnOnce(&mut Objects) -> T) -> T {
        self.world.travel(Path::MdsToOsds(self.id)).await;
        let value = {
            let objects = &mut self.world.lock().objects;
            objects.admits(self.id, self.epoch.load(Ordering::Relaxed), name).then(|| operation(objects))
        };
        self.world.travel(Path::MdsToOsds(self.id)).await;
        match value {
            Some(value) => value,
            None => pending().await,
        }
    }

    async fn serve(self: Arc<Self>, mut events: mpsc::Receiver<Event>) -> Result<()> {
        let mut stored = self.access(Name::Journal, |objects| objects.open(&self.world.config)).await?;
        stored.resident = self.access(Name::Index, |objects| objects.resident()).await;
        let mut server = match Server::open(self.world.config.clone(), stored, self.world.now()) {
            // The successor may have written the index after this MDS read the journal.
            Err(_) if self.world.lock().replaced.contains(&self.id) => return Ok(()),
            server => server?,
        };
        server.config.cache_bytes = self.world.lock().cache_bytes.unwrap_or(server.config.cache_bytes);
        server.allow_packed_holes();
        server.keep_history(self.id);
        let (mut ticks, mut actions) = (interval(Duration::from_millis(100)), Vec::new());
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // A replaced MDS runs on for a while before it learns of its replacement.
        let mut ticks_left = 100;
        while ticks_left > 0 {
            let event = tokio::select! {
                biased;
                Some(event) = events.recv() => event,
                _ = ticks.tick() => {
                    ticks_left -= u32::from(self.world.lock().replaced.contains(&self.id));
                    Event::Tick
                }
            };
            self.world.await_path(Path::MdsProcess(self.id)).await;
            self.trace("<-", &event);
            server.handle(self.world.now(), event, &mut actions);
            server.assert_invariants();
            self.world.lock().statistics = server.statistics();
            self.world.lock().overdue = server.overdue();
            for action in actions.drain(..) {
                self.trace("->", &action);
                let (connection, message) = match action {
                    Action::Send(_, ServerMessage::Reverted) => {
                        return Err(Error::internal("the MDS has taken a failover for a return to an earlier state"));
                    }
                    Action::Send(connection, message) => (connection, Some(message)),
                    Action::Close(connection) => (connection, None),
                    // The operation goes on even if the MDS crashes.
                    Action::Start(id, io) => {
                        let shell = Arc::clone(&self);
                        tokio::spawn(
                            async move { drop(shell.inbox.try_send(Event::Done(id, shell.perform(io).await))) },
                        );
                        continue;
                    }
                };
                self.world.lock().links.get(&connection).map(|link| link.to_client.try_send(message));
            }
        }
        self.world.lock().reset(|link| link.mds == self.id);
        Ok(())
    }

    async fn perform(&self, io: Io) -> IoResult {
        self.world.lock().index_reads += u64::from(matches!(io, Io::Get { .. } | Io::Scan { .. }));
        match io {
            Io::Get { snapshot, key } => return self.access(Name::Index, |objects| objects.get(snapshot, &key)).await,
            Io::Scan { snapshot, prefix, from, limit } => {
                let limit = limit.min(self.world.lock().page_keys) as usize;
                return self.access(Name::Index, |objects| objects.scan(snapshot, &prefix, &from, limit)).await;
            }
            Io::Append { sequence, batch } => {
                drop(self.access(Name::Journal, |objects| objects.journal.insert(sequence, batch)).await)
            }
            Io::Checkpoint { through, changes, context } => {
                for changes in changes.chunks(8) {
                    self.access(Name::Index, |objects| objects.write_back(changes, &context)).await;
                }
                let trim = |objects: &mut Objects| {
                    objects.checkpoint = through;
                    objects.journal.retain(|&sequence, _| sequence > through);
                };
                self.access(Name::Journal, trim).await;
            }
            Io::Confirm => self.access(Name::Journal, |_| ()).await,
            Io::Blocklist(client) => {
                self.world.travel(Path::MdsToOsds(self.id)).await;
                let epoch = self.world.lock().objects.blocklist(client);
                self.epoch.store(epoch, Ordering::Relaxed);
                return IoResult::Barrier(epoch);
            }
            Io::Probe { ino, range } if range == (0..FILE_BYTES_MAX) => {
                let ends = self.access(Name::Data(ino, 0), |objects| objects.data_ends()).await;
                return IoResult::DataEnd(ends.get(&ino).copied().unwrap_or(0));
            }
            Io::Probe { ino, range } => {
                let mut end = 0;
                for (index, _) in object_extents(range) {
                    end = self.access(Name::Data(ino, index), |objects| objects.data_end(ino, index)).await.max(end);
                }
                return IoResult::DataEnd(end);
            }
            Io::Trim { ino, ranges, context } => {
                // Slow, so that crashes and writes often meet an unfinished removal.
                let delay = self.world.lock().random.below(1000);
                pause(delay).await;
                for extent in ranges.into_iter().flat_map(object_extents).collect::<Vec<_>>() {
                    self.world.lock().trimmed_objects += 1;
                    self.access(Name::Data(ino, extent.0), |objects| objects.trim(ino, extent, &context)).await;
                }
            }
            Io::AllocateSnapshot => {
                self.world.travel(Path::MdsToOsds(self.id)).await;
                let objects = &mut self.world.lock().objects;
                objects.newest_snapshot += 1;
                return IoResult::Snapshot(SnapshotIds {
                    metadata: objects.newest_snapshot,
                    data: objects.newest_snapshot,
                });
            }
            Io::RemoveSnapshot(_) => self.world.travel(Path::MdsToOsds(self.id)).await,
        }
        IoResult::Done
    }
}

/// The backend of one host, and with a client id its attachment.
#[derive(Clone)]
pub struct Host {
    world: Arc<World>,
    host: usize,
    client: u64,
}

impl Host {
    pub fn new(world: &Arc<World>, host: usize) -> Arc<Self> {
        Arc::new(Self { world: Arc::clone(world), host, client: 0 })
    }

    fn is_alive(&self) -> bool {
        self.world.lock().clients.contains_key(&self.client)
    }

    async fn open(&self) -> Result<Connection> {
        self.world.await_path(Path::HostToMonitors(self.host)).await;
        self.world.travel(Path::HostToMds(self.host)).await;
        if !self.is_alive() {
            return Err(Error::denied("the process was killed"));
        }
        let ((to_client, replies), (to_mds, requests)) = (mpsc::channel(QUEUE), mpsc::channel(QUEUE));
        let mut state = self.world.lock();
        let owner = state.owner.as_ref().filter(|owner| !owner.task.is_finished());
        let (mds, inbox) = owner.map(|owner| (owner.id, owner.inbox.clone())).ok_or_else(|| Error::retry("no MDS"))?;
        let connection = state.new_id();
        state.links.insert(connection, Link { host: self.host, mds, inbox, to_client });
        tokio::spawn(self.clone().carry_requests(connection, requests));
        let receiver = stream::unfold((self.clone(), replies), move |(host, mut replies)| async move {
            let message = replies.recv().await.flatten();
            host.world.travel(Path::HostToMds(host.host)).await;
            let is_open = host.world.lock().links.contains_key(&connection);
            Some((message.filter(|_| is_open)?, (host, replies)))
        });
        let host = self.clone();
        let replaced = async move {
            while !host.world.lock().replaced.contains(&mds) {
                pause(200).await;
            }
            host.world.await_path(Path::HostToMonitors(host.host)).await;
        };
        let sender = Arc::new(move |message: &ClientMessage| to_mds.try_send(message.clone()).unwrap_or_default());
        Ok(Connection { sender, receiver: receiver.take_until(replaced).boxed() })
    }

    async fn carry_requests(self, connection: u64, mut requests: mpsc::Receiver<ClientMessage>) {
        loop {
            let message = requests.recv().await;
            self.world.travel(Path::HostToMds(self.host)).await;
            let mut state = self.world.lock();
            let Some(inbox) = state.links.get(&connection).map(|link| link.inbox.clone()) else { return };
            let access = Access { write: true, snapshots: true, administer: true };
            let peer = Peer { client: self.client, entity: "client.admin".to_owned(), access };
            drop(inbox.try_send(match message {
                Some(ClientMessage::Hello(hello)) => Event::Hello { connection, peer, hello },
                Some(message) => Event::Message { connection, message },
                None => {
                    state.links.remove(&connection);
                    return drop(inbox.try_send(Event::Closed(connection)));
                }
            }));
        }
    }
}

impl Backend for Host {
    fn now(&self) -> Time {
        self.world.now().time
    }

    fn wall(&self) -> Timestamp {
        self.world.now().wall
    }

    fn checks_invariants(&self) -> bool {
        self.world.checks_invariants.load(Ordering::Relaxed)
    }

    fn report_violation(&self, violation: String) {
        self.world.lock().failure.get_or_insert(violation);
    }

    fn root_volume(&self) -> u64 {
        1
    }

    fn subvolumes(&self, _: bool) -> BoxFuture<'_, Result<Vec<Subvolume>>> {
        async { Ok(Vec::new()) }.boxed()
    }

    fn attach(&self, _: u64) -> BoxFuture<'_, Result<Arc<dyn Attachment>>> {
        let mut state = self.world.lock();
        let client = state.new_id();
        state.clients.insert(client, self.host);
        async move { Ok(Arc::new(Self { client, ..self.clone() }) as Arc<dyn Attachment>) }.boxed()
    }
}

impl Attachment for Host {
    fn client(&self) -> u64 {
        self.client
    }

    fn connect(&self) -> BoxFuture<'_, Result<Connection>> {
        self.open().boxed()
    }

    fn data(&self, barrier: u32, ino: Ino, index: u64, operation: DataOperation) -> BoxFuture<'_, Result<Bytes>> {
        async move {
            let was_alive = self.is_alive();
            self.world.travel(Path::HostToOsds(self.host)).await;
            let State { objects, is_full, read_bytes, .. } = &mut *self.world.lock();
            if !was_alive || !objects.admits(self.client, barrier, Name::Data(ino, index)) {
                return Err(Error::coded(ErrorCode::Blocklisted, "the client is fenced"));
            }
            if *is_full && matches!(operation, DataOperation::Write(..)) {
                return Err(Error::full("an OSD is full"));
            }
            let data = objects.data(ino, index, operation);
            *read_bytes += data.len() as u64;
            Ok(data)
        }
        .boxed()
    }

    fn has_quota(&self) -> bool {
        self.world.lock().has_quota
    }

    fn space(&self) -> BoxFuture<'_, Result<(u64, u64)>> {
        async { Ok(self.world.lock().space) }.boxed()
    }
}
