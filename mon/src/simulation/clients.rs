//! Clients that command, and remember what was acknowledged.
//!
//! What must hold for them: an acknowledged command is never lost; no command takes effect twice, however often it was
//! repeated; reads and writes of one key have an order that explains all answers; no client's number is given twice.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use mon_state::State;
use tests_kit::RegisterHistory;
use tokio::time::Instant;
use types::{ClientId, EntityKind, EntityName, Error, ErrorKind, SeededRandom};
use wire::{CommandAnswer, CommandId, CommandRequest, ControlReply, ControlRequest};

use super::{
    lines::Telephone,
    world::{PLACES, World},
};
use crate::calls::Calls;

/// A client asks this long, then it does not know.
const PATIENCE: Duration = Duration::from_secs(40);
/// One call of the control client, which asks one monitor after the other meanwhile.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Keys that all clients read and write.
const REGISTERS: u64 = 3;

/// What clients know.
#[derive(Default)]
pub(super) struct Accounts(Mutex<Known>);

struct Known {
    keys: BTreeSet<String>,
    pools: BTreeSet<String>,
    /// Lines of the cluster log, and whether each was acknowledged.
    lines: BTreeMap<String, bool>,
    numbers: BTreeSet<ClientId>,
    registers: RegisterHistory<String, String>,
    acknowledged: u64,
}

impl Default for Known {
    fn default() -> Self {
        let (keys, pools, lines, numbers, acknowledged) = Default::default();
        Self { keys, pools, lines, numbers, registers: RegisterHistory::new(String::new()), acknowledged }
    }
}

impl Accounts {
    fn with<T>(&self, look: impl FnOnce(&mut Known) -> T) -> T {
        look(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Compares with what the monitors hold in the end; gives how many commands were acknowledged.
    pub fn check(&self, state: &State) -> Result<u64, String> {
        self.with(|known| {
            let lost: Vec<_> = known.keys.iter().filter(|key| !state.keys().contains_key(*key)).collect();
            let map = state.map().ok_or("the cluster was never founded")?.map();
            let pools: BTreeSet<&str> = map.pools.values().map(|pool| pool.name.as_str()).collect();
            let lost_pools: Vec<_> = known.pools.iter().filter(|pool| !pools.contains(pool.as_str())).collect();
            if !lost.is_empty() || !lost_pools.is_empty() {
                return Err(format!("acknowledged commands are lost: keys {lost:?}, pools {lost_pools:?}"));
            }
            let mut written: BTreeMap<&str, usize> = BTreeMap::new();
            for line in state.log() {
                *written.entry(line.text.as_str()).or_default() += 1;
            }
            for (line, is_acknowledged) in &known.lines {
                let times = written.get(line.as_str()).copied().unwrap_or(0);
                if times > 1 || times == 0 && *is_acknowledged {
                    return Err(format!("`{line}` was written {times} times"));
                }
            }
            known.registers.check().map_err(|violations| violations[0].to_string())?;
            Ok(known.acknowledged)
        })
    }
}

/// A client.
pub(super) struct Client {
    world: Arc<World>,
    telephone: Telephone,
    number: usize,
    sequence: u64,
    random: SeededRandom,
}

impl Client {
    /// A client that asks those monitors first that the map lists at present.
    pub fn new(world: &Arc<World>, number: usize, random: SeededRandom) -> Self {
        let mut monitors: Vec<_> = world.listed().values().map(|monitor| monitor.address).collect();
        let first = monitors.len().max(1);
        let others = world.places.iter().map(|place| place.own.address).filter(|address| !monitors.contains(address));
        monitors.extend(others.collect::<Vec<_>>());
        let telephone = Telephone {
            lines: Arc::clone(&world.lines),
            place: PLACES + number,
            entity: EntityName::new(EntityKind::Client, "admin"),
            is_alive: Arc::new(AtomicBool::new(true)),
            monitors,
            preferred: AtomicUsize::new(number % first),
        };
        Self { world: Arc::clone(world), telephone, number, sequence: 0, random }
    }

    /// Works until the run closes.
    pub async fn work(mut self) {
        while !self.world.is_closing.load(Ordering::Relaxed) {
            platform::pause(Duration::from_millis(self.random.below(1500))).await;
            match self.random.below(20) {
                0..7 => self.set_key().await,
                7..10 => self.write_register().await,
                10..14 => self.read_register().await,
                14..18 => self.write_line().await,
                18 => self.create_pool().await,
                _ => self.take_number().await,
            }
        }
    }

    fn next_id(&mut self) -> CommandId {
        self.sequence += 1;
        CommandId { asker: 1 + self.number as u64, sequence: self.sequence }
    }

    /// Asks until somebody answers. Nothing when patience ends: then nobody knows what became of it.
    async fn ask(&self, request: ControlRequest) -> Option<Result<ControlReply, Error>> {
        let until = Instant::now() + PATIENCE;
        while Instant::now() < until {
            match self.telephone.call(request.clone(), CALL_TIMEOUT).await {
                Ok(ControlReply::Failed(error)) | Err(error)
                    if matches!(error.kind, ErrorKind::Retry | ErrorKind::Closed) => {}
                Ok(ControlReply::Failed(error)) | Err(error) => return Some(Err(error)),
                Ok(reply) => return Some(Ok(reply)),
            }
            platform::pause(Duration::from_millis(100)).await;
        }
        None
    }

    /// The answer to a command that must be carried out.
    pub async fn carry_out(&mut self, line: &str) -> Result<CommandAnswer, String> {
        self.command(line).await.ok_or("no answer")?.map_err(|error| error.to_string())
    }

    /// Has a command carried out. Sometimes asks again although there was an answer: it must be the same one.
    pub async fn command(&mut self, line: &str) -> Option<Result<CommandAnswer, Error>> {
        let (id, arguments, input) = (self.next_id(), BTreeMap::new(), Bytes::new());
        let request = ControlRequest::Command(CommandRequest { id, prefix: line.to_owned(), arguments, input });
        let reply = self.ask(request.clone()).await;
        let story = &self.world.story;
        let client = self.number;
        match reply {
            None => {
                story.tell(format_args!("client {client}: `{line}`: nobody knows"));
                None
            }
            Some(Ok(ControlReply::Answer(answer))) => {
                story.tell(format_args!("client {client}: `{line}`: {}", answer.status));
                let is_change = !answer.status.is_empty();
                if is_change
                    && self.random.chance(1, 8)
                    && let Some(again) = self.ask(request).await
                    && again != Ok(ControlReply::Answer(answer.clone()))
                {
                    self.world.story.fail(format_args!("`{line}`, repeated: {answer:?}, and then {again:?}"));
                }
                Some(Ok(answer))
            }
            Some(Ok(other)) => {
                story.fail(format_args!("`{line}` is answered with {other:?}"));
                None
            }
            Some(Err(error)) => {
                story.tell(format_args!("client {client}: `{line}`: {error}"));
                Some(Err(error))
            }
        }
    }

    /// The same for one that nobody may refuse; says whether it was acknowledged.
    async fn change(&mut self, line: &str) -> bool {
        match self.command(line).await {
            Some(Ok(_)) => {
                self.world.accounts.with(|known| known.acknowledged += 1);
                true
            }
            Some(Err(error)) => {
                self.world.story.fail(format_args!("`{line}` is refused: {error}"));
                false
            }
            None => false,
        }
    }

    async fn set_key(&mut self) {
        let key = format!("key/{}/{}", self.number, self.sequence);
        if self.change(&format!("config-key set {key} x")).await {
            self.world.accounts.with(|known| known.keys.insert(key));
        }
    }

    async fn create_pool(&mut self) {
        let pool = format!("pool-{}-{}", self.number, self.sequence);
        if self.change(&format!("osd pool create {pool} 1")).await {
            self.world.accounts.with(|known| known.pools.insert(pool));
        }
    }

    /// Writes a line into the cluster log, where it must stand once.
    pub async fn write_line(&mut self) {
        let line = format!("line-{}-{}", self.number, self.sequence);
        self.world.accounts.with(|known| known.lines.insert(line.clone(), false));
        if self.change(&format!("log {line}")).await {
            self.world.accounts.with(|known| known.lines.insert(line, true));
        }
    }

    fn draw_register(&mut self) -> String {
        format!("register/{}", self.random.below(REGISTERS))
    }

    async fn write_register(&mut self) {
        let (register, value) = (self.draw_register(), format!("value-{}-{}", self.number, self.sequence));
        let (began, line) = (self.world.story.now(), format!("config-key set {register} {value}"));
        let client = self.number as u64;
        let write = self.world.accounts.with(|known| known.registers.begin_write(began, client, register, value));
        if self.change(&line).await {
            let now = self.world.story.now();
            self.world.accounts.with(|known| known.registers.acknowledge_write(now, write));
        }
    }

    async fn read_register(&mut self) {
        let register = self.draw_register();
        let (began, line) = (self.world.story.now(), format!("config-key get {register}"));
        let client = self.number as u64;
        let read = self.world.accounts.with(|known| known.registers.begin_read(began, client, register));
        let value = match self.command(&line).await {
            Some(Ok(answer)) => String::from_utf8(answer.output.to_vec()).unwrap(),
            Some(Err(error)) if error.kind == ErrorKind::NotFound => String::new(),
            Some(Err(error)) => return self.world.story.fail(format_args!("`{line}` is refused: {error}")),
            None => return,
        };
        let now = self.world.story.now();
        self.world.accounts.with(|known| known.registers.finish_read(now, read, value));
    }

    async fn take_number(&mut self) {
        let request = ControlRequest::NewClient(self.next_id());
        let id = match self.ask(request).await {
            Some(Ok(ControlReply::Client(id, _))) => id,
            Some(other) => return self.world.story.fail(format_args!("a new client is answered with {other:?}")),
            None => return,
        };
        if !self.world.accounts.with(|known| known.numbers.insert(id)) {
            self.world.story.fail(format_args!("two clients have number {id:?}"));
        }
    }
}
