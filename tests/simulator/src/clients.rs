//! Clients: the real table of operations under a workload whose answers can be judged, two operations in flight each.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use client_ops::{Action, Checks, DirectReadCounts, Event, Settings, Submission, Table};
use map::{PublishedMap, decode_increment, decode_map};
use tests_kit::EventKey;
use types::{BootNonce, ClientId, Epoch, ErrorKind, OsdId, PoolId, Result as Answered};
use wire::{CommandAnswer, CommandId, CommandRequest, ControlReply, ControlRequest, MapShare, Message, Notification};

use crate::{
    DirectReads, Scenario,
    stale_reads::StaleCache,
    unchecked,
    workload::{LOOKING_ROUNDS, Moment, Operation, Outcome, Work, Workload},
    world::{Happening, Letter, Node, Stage},
};

/// One in so many operations that may be given up is.
const GIVEN_UP_ONE_IN: u64 = 8;
/// How long a client waits for the monitors' answer before its command goes to another one.
const PATIENCE: Duration = Duration::from_millis(500);
/// What clients' numbers are added to, to name their commands.
const ASKERS_FROM: u64 = 1000;

/// Something that a client has begun and that is not over.
#[derive(Debug, Clone, Copy)]
struct Begun {
    kind: usize,
    /// Whether the client begins something else afterwards: not behind an answer to a notification.
    is_followed: bool,
}

/// What a client asks the monitors for.
#[derive(Debug)]
struct Asked {
    number: u64,
    line: String,
    /// What they said, and which map shows what they did.
    answer: Option<(Answered<CommandAnswer>, Epoch)>,
}

struct Client {
    number: u32,
    table: Table,
    stale_cache: Option<StaleCache>,
    map: Option<Arc<PublishedMap>>,
    subscribed_to: Option<usize>,
    wake: Option<EventKey>,
    in_flight: BTreeMap<u64, Begun>,
    asked: Option<Asked>,
    begun: u32,
    answered: usize,
    nonces: BTreeMap<OsdId, BootNonce>,
}

/// All clients and what they do.
pub(crate) struct Clients {
    clients: Vec<Client>,
    workload: Workload,
    pool: Option<PoolId>,
    operations: u32,
    in_flight_max: usize,
    think_microseconds: u64,
    /// How often what there is in the end was looked at. Not zero: the workload is over.
    looks: usize,
}

impl Clients {
    pub fn new(scenario: &Scenario) -> Self {
        let table = |number: u32| {
            let settings = Settings { checks: Checks::On, ..Settings::default() };
            let mut table = Table::new(ClientId(u64::from(number) + 1), settings);
            table.set_direct_reads(scenario.direct_read_bytes_min);
            if scenario.profile.direct_reads == DirectReads::Near {
                table.set_own_address(crate::osds::address_of(OsdId(number)).ip());
            }
            table
        };
        let clients = (0..scenario.clients).map(|number| Client {
            number,
            table: table(number),
            stale_cache: (scenario.profile.direct_reads == DirectReads::Stale).then(StaleCache::default),
            map: None,
            subscribed_to: None,
            wake: None,
            in_flight: BTreeMap::new(),
            asked: None,
            begun: 0,
            answered: 0,
            nonces: BTreeMap::new(),
        });
        // Think times spread the operations over the whole time of faults.
        let spread: Duration = scenario.faults_for * 4 / scenario.operations.max(1);
        Self {
            clients: clients.collect(),
            workload: Workload::new(scenario),
            pool: None,
            operations: scenario.operations,
            in_flight_max: scenario.in_flight,
            think_microseconds: u64::try_from(spread.as_micros()).expect("short").max(20_000),
            looks: 0,
        }
    }

    /// The pool is there: everybody begins.
    pub fn start(&mut self, stage: &mut Stage, pool: PoolId) {
        self.pool = Some(pool);
        for client in 0..self.count() {
            self.subscribe(stage, client);
            for _ in 0..self.in_flight_max {
                let delay = stage.delay(1_000, 100_000);
                stage.queue.schedule_after(delay, Happening::ClientBegins { client });
            }
        }
    }

    fn count(&self) -> u32 {
        u32::try_from(self.clients.len()).expect("few clients")
    }

    pub fn answered(&self) -> usize {
        self.clients.iter().map(|client| client.answered).sum()
    }

    pub fn direct_read_counts(&self) -> impl Iterator<Item = DirectReadCounts> {
        self.clients.iter().map(|client| client.table.direct_read_counts())
    }

    pub fn are_done(&self) -> bool {
        self.pool.is_some() && self.clients.iter().all(|client| self.is_done(client))
    }

    fn is_done(&self, client: &Client) -> bool {
        client.begun >= self.operations && client.in_flight.is_empty()
    }

    pub fn what_is_missing(&self) -> String {
        let waiting = self.clients.iter().filter(|client| !self.is_done(client));
        let lines = waiting.map(|client| {
            let epoch = client.map.as_ref().map_or(Epoch::ZERO, |map| map.epoch());
            let open: Vec<&u64> = client.in_flight.keys().collect();
            format!("client.{} waits for {open:?} in epoch {epoch}", client.number)
        });
        lines.collect::<Vec<_>>().join(", ")
    }

    /// Everything that must be readable is read once more. Says whether there was something left to begin.
    pub fn look_at_all(&mut self, stage: &mut Stage) -> Result<bool, String> {
        let mut has_begun = false;
        while self.looks < LOOKING_ROUNDS && !has_begun {
            let round = self.looks;
            self.looks += 1;
            let newest = (0..self.count()).max_by_key(|client| self.epoch(*client)).unwrap_or_default();
            let moment = self.moment(stage, newest).ok_or("the pool was never created")?;
            let mut client = 0;
            while let Some((number, kind, operation)) = self.workload.begin_last(&mut stage.random, moment, round) {
                client = (client + 1) % self.count();
                let begun = Begun { kind, is_followed: false };
                self.submit(stage, operation.client.unwrap_or(client), number, begun, operation)?;
                has_begun = true;
            }
        }
        Ok(has_begun)
    }

    fn epoch(&self, number: u32) -> Epoch {
        self.clients[number as usize].map.as_ref().map_or(Epoch::ZERO, |map| map.epoch())
    }

    /// What a client knows now; `None` while it knows of no pool. A monitor that lags may have told it of a map from before
    /// the pool; who looks a pool up by name waits likewise.
    fn moment(&self, stage: &Stage, number: u32) -> Option<Moment> {
        let pool = self.pool?;
        let known = self.clients[number as usize].map.as_ref()?.pools.get(&pool)?;
        let (pg_num, last_merge) = (known.pg_num, known.resizing.last_merge);
        Some(Moment { now: stage.now(), modified_ms: stage.wall_ms(), pool, pg_num, last_merge })
    }

    /// A client begins something.
    pub fn begin(&mut self, stage: &mut Stage, number: u32) -> Result<(), String> {
        if self.clients[number as usize].begun >= self.operations {
            return Ok(());
        }
        let Some(moment) = self.moment(stage, number) else {
            let again = Happening::ClientBegins { client: number };
            stage.queue.schedule_after(Duration::from_millis(100), again);
            return Ok(());
        };
        self.clients[number as usize].begun += 1;
        let (handle, kind, work) = self.workload.begin(&mut stage.random, moment, number);
        let begun = Begun { kind, is_followed: true };
        match work {
            Work::Operation(operation) => {
                if self.workload.may_give_up(handle, kind) && stage.random.chance(1, GIVEN_UP_ONE_IN) {
                    let delay = stage.delay(500, 3_000_000);
                    stage.queue.schedule_after(delay, Happening::ClientGivesUp { client: number, number: handle });
                }
                self.submit(stage, number, handle, begun, operation)
            }
            Work::Command(line) => {
                let client = &mut self.clients[number as usize];
                client.in_flight.insert(handle, begun);
                let before = client.asked.replace(Asked { number: handle, line, answer: None });
                assert!(before.is_none(), "a client asks the monitors for one thing at a time");
                self.ask(stage, number, handle);
                Ok(())
            }
        }
    }

    /// Asks the monitors, or asks them again, if the answer to this has not come.
    pub fn ask(&mut self, stage: &mut Stage, client: u32, number: u64) {
        let asked = self.clients[client as usize].asked.as_ref();
        let Some(asked) = asked.filter(|asked| asked.number == number && asked.answer.is_none()) else { return };
        stage.note(format_args!("client.{client} requests {number}: {}", asked.line));
        let request = ControlRequest::Command(CommandRequest {
            id: CommandId { asker: ASKERS_FROM + u64::from(client), sequence: number },
            prefix: asked.line.clone(),
            arguments: BTreeMap::new(),
            input: Bytes::new(),
        });
        stage.command(Node::Client(client), Box::new(request));
        stage.queue.schedule_after(PATIENCE, Happening::ClientAsks { client, number });
    }

    fn hear_monitors(&mut self, number: u32, reply: ControlReply, command: u64) -> Result<(), String> {
        let asked = self.clients[number as usize].asked.as_mut();
        let Some(asked) = asked.filter(|asked| asked.number == command && asked.answer.is_none()) else {
            return Ok(());
        };
        asked.answer = match reply {
            ControlReply::Failed(error) if error.kind == ErrorKind::Retry => None,
            ControlReply::Failed(error) => Some((Err(error), Epoch::ZERO)),
            ControlReply::Answer(answer) => {
                let output: serde_json::Value =
                    serde_json::from_slice(&answer.output).map_err(|error| format!("`{}`: {error}", asked.line))?;
                let epoch = output["epoch"].as_u64().and_then(|epoch| u32::try_from(epoch).ok());
                Some((Ok(answer), Epoch(epoch.ok_or_else(|| format!("no epoch in {output}"))?)))
            }
            other => return Err(format!("`{}` returned {other:?}", asked.line)),
        };
        Ok(())
    }

    /// What the monitors did counts once the client's map shows it, as in the library.
    fn finish_command(&mut self, stage: &mut Stage, number: u32) -> Result<(), String> {
        let epoch = self.epoch(number);
        let is_shown = |asked: &mut Asked| asked.answer.as_ref().is_some_and(|(_, shown_by)| *shown_by <= epoch);
        let Some(Asked { number: handle, answer: Some((answer, _)), .. }) =
            self.clients[number as usize].asked.take_if(is_shown)
        else {
            return Ok(());
        };
        let begun = self.end(stage, number, handle)?;
        stage.note(format_args!("client.{number} receives the monitors' reply to {handle}: {answer:?}"));
        self.workload.finish_command(handle, begun.kind, answer)
    }

    fn submit(
        &mut self,
        stage: &mut Stage,
        number: u32,
        handle: u64,
        begun: Begun,
        operation: Operation,
    ) -> Result<(), String> {
        let Operation { target, ops, may_fail, snapshot, context, .. } = operation;
        stage.note(format_args!("client.{number} begins {handle} on {target:?} at {snapshot}: {ops:?}"));
        self.clients[number as usize].in_flight.insert(handle, begun);
        let submission = Submission {
            handle,
            pool: self.pool.ok_or("the pool was never created")?,
            target,
            ops,
            may_fail,
            flags: unchecked::wishes_of(handle),
            snapshot,
            snapshot_context: context,
            modified_ms: stage.wall_ms(),
            deadline: None,
        };
        if let Some(cache) = &mut self.clients[number as usize].stale_cache {
            cache.note_submission(&submission);
        }
        self.tell(stage, number, Event::Submit(Box::new(submission)))
    }

    /// Somebody changed or told something that the client watches.
    fn hear(&mut self, stage: &mut Stage, number: u32, notification: &Notification) -> Result<(), String> {
        let Some((handle, kind, answer)) = self.workload.hear(number, notification) else { return Ok(()) };
        self.submit(stage, number, handle, Begun { kind, is_followed: false }, answer)
    }

    pub fn subscribe(&mut self, stage: &mut Stage, number: u32) {
        let mon = stage.some_monitor();
        let client = &mut self.clients[number as usize];
        client.subscribed_to = Some(mon);
        let have = client.map.as_ref().map_or(Epoch::ZERO, |map| map.epoch());
        stage.send(Node::Client(number), Node::Mon(mon), Letter::Subscribe { have });
    }

    pub fn wake(&mut self, stage: &mut Stage, number: u32) -> Result<(), String> {
        self.clients[number as usize].wake = None;
        self.tell(stage, number, Event::Tick)
    }

    pub fn receive(&mut self, stage: &mut Stage, number: u32, from: Node, letter: Letter) -> Result<(), String> {
        match letter {
            Letter::Maps(share) => self.take_maps(stage, number, &share),
            Letter::Data { message, .. } => {
                let Node::Osd(osd) = from else { return Ok(()) };
                stage.note_message(from, Node::Client(number), &message);
                match message {
                    Message::ClientReply(mut reply) => {
                        unchecked::check(&mut reply);
                        self.tell(stage, number, Event::Reply { from: osd, reply })
                    }
                    Message::MapShare(share) => self.take_maps(stage, number, &share),
                    Message::Notification(notification) => self.hear(stage, number, &notification),
                    _ => Ok(()),
                }
            }
            Letter::Answer { reply, command: Some(command) } => {
                self.hear_monitors(number, *reply, command)?;
                self.finish_command(stage, number)
            }
            Letter::Ask { .. } | Letter::Answer { .. } | Letter::Subscribe { .. } | Letter::RequestedMaps { .. } => {
                Ok(())
            }
        }
    }

    pub fn reset(&mut self, stage: &mut Stage, number: u32, from: Node) -> Result<(), String> {
        match from {
            Node::Osd(osd) => {
                self.tell(stage, number, Event::SessionReset(osd))?;
                self.renew(stage, number)?;
            }
            Node::Mon(mon) if self.clients[number as usize].subscribed_to == Some(mon) => {
                let delay = stage.delay(200_000, 400_000);
                stage.queue.schedule_after(delay, Happening::Subscribe { node: Node::Client(number), life: 0 });
            }
            Node::Mon(_) | Node::Client(_) | Node::Operator | Node::Manager => {}
        }
        Ok(())
    }

    /// As the library does when a session breaks or others serve an object.
    fn renew(&mut self, stage: &mut Stage, number: u32) -> Result<(), String> {
        for (handle, kind, operation) in self.workload.renew(number) {
            self.submit(stage, number, handle, Begun { kind, is_followed: false }, operation)?;
        }
        Ok(())
    }

    fn take_maps(&mut self, stage: &mut Stage, number: u32, share: &MapShare) -> Result<(), String> {
        let client = &mut self.clients[number as usize];
        let mut maps = Vec::new();
        let mut current = client.map.clone();
        let have = |current: &Option<Arc<PublishedMap>>| current.as_ref().map_or(Epoch::ZERO, |map| map.epoch());
        if let Some((epoch, bytes)) = &share.full
            && *epoch > have(&current)
        {
            let full = decode_map(bytes).and_then(PublishedMap::new).map_err(|error| error.to_string())?;
            maps.push(full.clone());
            current = Some(full);
        }
        for (epoch, bytes) in &share.increments {
            if let Some(map) = &current
                && *epoch == map.epoch().next()
            {
                let next =
                    decode_increment(bytes).and_then(|step| map.apply(&step)).map_err(|error| error.to_string())?;
                maps.push(next.clone());
                current = Some(next);
            }
        }
        let before = std::mem::replace(&mut client.map, current);
        let after = client.map.clone();
        for map in maps {
            let client = &mut self.clients[number as usize];
            client.nonces = map.osds.iter().map(|(osd, state)| (*osd, state.nonce)).collect();
            self.tell(stage, number, Event::NewMap(map))?;
        }
        if let (Some(before), Some(after)) = (before, after)
            && before.epoch() < after.epoch()
            && have_moved(&before, &after)
        {
            self.renew(stage, number)?;
        }
        self.finish_command(stage, number)
    }

    fn tell(&mut self, stage: &mut Stage, number: u32, event: Event) -> Result<(), String> {
        let client = &mut self.clients[number as usize];
        let mut actions = Vec::new();
        let clock = stage.clock_of(Node::Client(number));
        if matches!(event, Event::Tick) {
            for (osd, moved) in stage.full_links.seen_by(stage.now(), Node::Client(number)) {
                client.table.note_slow_link(osd, clock.local(moved));
            }
        }
        client.table.handle(clock.local(stage.now()), event, &mut actions);
        while let Some((handle, read)) = client.table.next_direct_read() {
            let mut success = read.finish(|chunks| chunks.concat().into());
            if let Some(cache) = &mut client.stale_cache {
                success = cache.result_for(handle, success);
            }
            actions.push(Action::Complete { handle, outcome: Ok(success) });
        }
        if let Some(wake) = client.wake.take() {
            stage.queue.cancel(wake);
        }
        if let Some(deadline) = client.table.deadline() {
            let wake = Happening::Wake { node: Node::Client(number), life: 0 };
            client.wake = Some(stage.queue.schedule_at(clock.global(deadline), wake));
        }
        for action in actions {
            match action {
                Action::Send { to, op } => {
                    let nonce = self.clients[number as usize].nonces.get(&to).copied();
                    let message = Message::ClientOp(op);
                    stage.send(Node::Client(number), Node::Osd(to), Letter::Data { nonce, message });
                }
                Action::Complete { handle, outcome } => self.complete(stage, number, handle, outcome)?,
                Action::WantMap { .. } => {
                    let delay = stage.delay(1_000, 50_000);
                    stage.queue.schedule_after(delay, Happening::Subscribe { node: Node::Client(number), life: 0 });
                }
                Action::Warn { handle, waiting_ms } => {
                    stage.note(format_args!("client.{number} waits {waiting_ms} ms for {handle}"));
                }
            }
        }
        Ok(())
    }

    /// The caller of an operation waits no longer, if it still did: the operation may take effect or not.
    pub fn give_up(&mut self, stage: &mut Stage, client: u32, number: u64) -> Result<(), String> {
        if !self.clients[client as usize].in_flight.contains_key(&number) {
            return Ok(());
        }
        stage.note(format_args!("client.{client} cancels {number}"));
        let begun = self.end(stage, client, number)?;
        self.workload.give_up(number, begun.kind);
        self.tell(stage, client, Event::Cancel { handle: number })
    }

    fn complete(&mut self, stage: &mut Stage, number: u32, handle: u64, outcome: Outcome) -> Result<(), String> {
        stage.note(format_args!("client.{number} receives the reply to {handle}: {outcome:?}"));
        let begun = self.end(stage, number, handle)?;
        self.workload.finish(stage.now(), handle, begun.kind, outcome)
    }

    /// Something is over; the client thinks about what to do next.
    fn end(&mut self, stage: &mut Stage, number: u32, handle: u64) -> Result<Begun, String> {
        let client = &mut self.clients[number as usize];
        let begun = client.in_flight.remove(&handle).ok_or("an operation completed twice")?;
        client.answered += 1;
        if begun.is_followed {
            // In bursts: half of the operations follow at once, so that clients meet and logs are trimmed quickly.
            let at_once = stage.random.chance(1, 2);
            let think =
                if at_once { stage.delay(100, 10_000) } else { stage.delay(1_000, 2 * self.think_microseconds) };
            stage.queue.schedule_after(think, Happening::ClientBegins { client: number });
        }
        Ok(begun)
    }

    /// Everything that was answered has one explanation.
    pub fn judge(&self) -> Result<(), String> {
        self.workload.judge()
    }
}

/// Whether a placement group has other members than before.
fn have_moved(before: &PublishedMap, after: &PublishedMap) -> bool {
    let members = |map: &PublishedMap| {
        let placed = map.pgs().map(|pg| (pg, map.place(pg)));
        placed.map(|(pg, placement)| (pg, placement.acting_primary, placement.acting)).collect::<Vec<_>>()
    };
    members(before) != members(after)
}
