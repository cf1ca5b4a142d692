//! The network between monitors and clients: late, lossy, and cut where the run wants it.
//!
//! What befalls a message is drawn from the seed, the moment, its ends and its content, not from a common sequence: so two
//! messages that change places do not change the fate of all later ones.
//!
//! Invariants
//! 1. What was sent may arrive after its sender has given up, and after what was sent later.
//! 2. Nothing comes to or from a process whose power is gone.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use net::control::{ControlHandler, ControlPeer};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until, timeout_at},
};
use types::{EntityName, Error, ErrorKind, Result, Seed, SeededRandom};
use wire::{ControlReply, ControlRequest};

use super::story::Story;
use crate::{calls::Calls, service::Service};

/// As long as the control client tries one monitor while it has others to ask.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// After all of them failed.
const PAUSE: Duration = Duration::from_millis(200);

/// How the network is at present.
#[derive(Debug, Clone, Copy)]
pub(super) struct Weather {
    /// The usual delay is up to so long.
    pub delay_ms_max: u64,
    /// Of a thousand messages so many are lost.
    pub lost: u64,
    /// And so many come up to four seconds late.
    pub late: u64,
}

impl Weather {
    pub const FAIR: Self = Self { delay_ms_max: 4, lost: 0, late: 0 };
}

/// A process that listens.
#[derive(Clone)]
struct Door {
    place: usize,
    service: Arc<Service>,
    is_alive: Arc<AtomicBool>,
}

/// All lines between places. Monitors are at the first ones, clients behind them.
pub(super) struct Lines {
    seed: Seed,
    story: Arc<Story>,
    state: Mutex<State>,
}

struct State {
    doors: BTreeMap<SocketAddr, Door>,
    /// From the one nothing comes to the other.
    cut: BTreeSet<(usize, usize)>,
    weather: Weather,
}

fn mark_of(bytes: &[u8]) -> u64 {
    bytes.iter().fold(1, |mark: u64, byte| mark.wrapping_mul(31).wrapping_add(u64::from(*byte)))
}

/// A number that is the same for the same content.
fn mark(request: &ControlRequest) -> u64 {
    match request {
        ControlRequest::Consensus { body, .. } => mark_of(body),
        ControlRequest::Command(command) => mark_of(command.prefix.as_bytes()),
        ControlRequest::Forwarded { request, .. } => mark(request) + 1,
        _ => 0,
    }
}

impl Lines {
    pub fn new(seed: Seed, story: Arc<Story>) -> Self {
        let state = State { doors: BTreeMap::new(), cut: BTreeSet::new(), weather: Weather::FAIR };
        Self { seed, story, state: Mutex::new(state) }
    }

    fn with<T>(&self, look: impl FnOnce(&mut State) -> T) -> T {
        look(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub fn open_door(&self, address: SocketAddr, place: usize, service: Service, is_alive: Arc<AtomicBool>) {
        let door = Door { place, service: Arc::new(service), is_alive };
        self.with(|state| state.doors.insert(address, door));
    }

    pub fn close_door(&self, address: SocketAddr) {
        self.with(|state| state.doors.remove(&address));
    }

    pub fn set_weather(&self, weather: Weather) {
        self.with(|state| state.weather = weather);
    }

    pub fn cut(&self, from: usize, to: usize) {
        self.with(|state| state.cut.insert((from, to)));
    }

    pub fn mend(&self, from: usize, to: usize) {
        self.with(|state| state.cut.remove(&(from, to)));
    }

    /// Everything is as it should be.
    pub fn mend_all(&self) {
        self.with(|state| {
            state.cut.clear();
            state.weather = Weather::FAIR;
        });
    }

    /// Lets a message travel. Says whether it arrives.
    async fn travel(&self, from: usize, to: usize, mark: u64) -> bool {
        let now_ms = self.story.now().as_nanoseconds() / 1_000_000;
        let mut random = SeededRandom::new(self.seed);
        for part in [now_ms, from as u64, to as u64, mark] {
            random = SeededRandom::new(Seed(random.draw() ^ part));
        }
        let (weather, is_cut) = self.with(|state| (state.weather, state.cut.contains(&(from, to))));
        if is_cut || random.chance(weather.lost, 1000) {
            return false;
        }
        let delay_ms_max = if random.chance(weather.late, 1000) { 4000 } else { weather.delay_ms_max };
        let delay = Duration::from_micros(random.below(delay_ms_max * 1000 + 1));
        platform::pause(delay).await;
        !self.with(|state| state.cut.contains(&(from, to)))
    }

    /// Carries a request there and its answer back; never ends when one of them is lost.
    async fn carry(
        self: Arc<Self>,
        from: usize,
        asker: EntityName,
        to: SocketAddr,
        request: ControlRequest,
    ) -> Result<ControlReply> {
        let (mut answer, answered) = oneshot::channel();
        // What is on its way arrives, whether or not somebody still waits for the answer.
        tokio::spawn(async move {
            let mark = mark(&request);
            let Some(place) = self.with(|state| state.doors.get(&to).map(|door| door.place)) else {
                let _ = answer.send(Err(Error::retry(format!("{to} refuses connections"))));
                return;
            };
            if !self.travel(from, place, mark).await {
                return answer.closed().await;
            }
            let Some(door) = self.with(|state| state.doors.get(&to).cloned()) else {
                let _ = answer.send(Err(Error::retry(format!("{to} refuses connections"))));
                return;
            };
            let peer = ControlPeer { entity: asker, release: types::Release::CURRENT };
            let reply = door.service.handle(peer, request).await;
            if door.is_alive.load(Ordering::Relaxed) && self.travel(place, from, mark).await {
                let _ = answer.send(Ok(reply));
            } else {
                answer.closed().await;
            }
        });
        answered.await.unwrap_or_else(|_| Err(Error::retry("the connection broke")))
    }
}

/// What somebody calls monitors with.
pub(super) struct Telephone {
    pub lines: Arc<Lines>,
    pub place: usize,
    pub entity: EntityName,
    pub is_alive: Arc<AtomicBool>,
    /// Whom it asks, one after the other.
    pub monitors: Vec<SocketAddr>,
    pub preferred: AtomicUsize,
}

#[async_trait::async_trait]
impl Calls for Telephone {
    async fn call(&self, request: ControlRequest, deadline: Duration) -> Result<ControlReply> {
        let until = Instant::now() + deadline;
        let mut failed = 0;
        loop {
            let address = self.monitors[self.preferred.load(Ordering::Relaxed) % self.monitors.len()];
            let left = until.saturating_duration_since(Instant::now()).min(ATTEMPT_TIMEOUT);
            let error = match self.call_at(address, request.clone(), left).await {
                Ok(ControlReply::Failed(error)) if error.kind == ErrorKind::Closed => error,
                Err(error) => error,
                Ok(reply) => return Ok(reply),
            };
            self.preferred.fetch_add(1, Ordering::Relaxed);
            failed += 1;
            if Instant::now() >= until {
                return Err(error);
            }
            if failed % self.monitors.len() == 0 {
                sleep_until(until.min(Instant::now() + PAUSE)).await;
            }
        }
    }

    async fn call_at(&self, address: SocketAddr, request: ControlRequest, deadline: Duration) -> Result<ControlReply> {
        let call = async {
            if !self.is_alive.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
            Arc::clone(&self.lines).carry(self.place, self.entity.clone(), address, request).await
        };
        let outcome = timeout_at(Instant::now() + deadline, call).await;
        outcome.unwrap_or_else(|_| Err(Error::retry(format!("{address} did not answer in time"))))
    }
}
