//! Several clients run the real protocol while a seeded scheduler reorders, delays, repeats and loses their calls.

mod crowd;

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use client::classes::index::{
    AttachedWrite, Attachment, ExtendedWrite, GuessedWrite, Header, LeafRead, LeafWrite, Reply, State, decode, encode,
};
use index::{
    Batch, Condition, Expectation, ExtendedIndex, Grouping, Index, Outcome, Request, Settings, Transport, Update,
    Updated,
};
use types::{Error, ErrorKind, Result, Seed, SeededRandom};

use crate::{
    memory::{Direct, now, scan_all},
    model::Model,
};

const TOKEN_LIFETIME_MS: u64 = 1000;
const GROUPS: u64 = 16;

/// Faults in the class or the protocol, planted by altering calls and objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    DeletionsNotTracked,
    TokensNotCopied,
    AttachmentsNotCopied,
    AttachmentChangesNotTracked,
    StaleImportAccepted,
    AcknowledgeClearsNewerChanges,
    MissingLeafMeansNoKey,
    FrozenLeafMeansNoKey,
    FrozenLeafAcceptsWrites,
}

#[derive(Clone, Copy)]
enum Faults {
    Random(Option<Bug>),
    /// One client, which crashes during this call. The call itself still runs.
    CrashAt(u64),
}

type Slot = Rc<RefCell<Option<Result<Bytes>>>>;

struct Flight {
    request: Request,
    reply: Slot,
    /// The step before which the call is not delivered.
    due: u64,
}

struct World {
    store: Direct,
    /// Whether the clients use an extended index, and attachments.
    attaches: bool,
    model: RefCell<Model>,
    sent: RefCell<Vec<(Request, Slot)>>,
    seen: RefCell<BTreeMap<&'static str, u64>>,
}

#[derive(Clone)]
struct Network(Rc<World>);

impl Transport for Network {
    async fn call(&self, request: Request) -> Result<Bytes> {
        let slot = Slot::default();
        self.0.sent.borrow_mut().push((request, slot.clone()));
        poll_fn(|_| slot.take().map_or(Poll::Pending, Poll::Ready)).await
    }
}

/// Returns `None` for an injected failure. Any other error is a fault of the index.
fn tolerate<V>(result: Result<V>) -> Result<Option<V>, String> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind == ErrorKind::Full || error.message.ends_with("lost") => Ok(None),
        Err(error) => Err(format!("unexpected error: {error}")),
    }
}

fn pick(random: &mut SeededRandom, bound: u64) -> u8 {
    u8::try_from(random.below(bound)).unwrap()
}

/// A key whose group ends in a zero byte, so that the escaping of tokens matters.
fn key(group: u8, random: &mut SeededRandom) -> Vec<u8> {
    vec![1 + group / 4, 1 + group % 4, 0, pick(random, 2)]
}

/// Returns a batch, and whether all its keys are in one group.
fn batch(world: &World, random: &mut SeededRandom, is_shrinking: bool) -> (Batch, bool) {
    let mut batch = Batch::default();
    let group = pick(random, GROUPS);
    let is_grouped = random.chance(7, 8);
    for _ in 0..=random.below(3) {
        let key = key(if is_grouped { group } else { group + pick(random, 2) }, random);
        if random.chance(1, 4) {
            let value = world.model.borrow().current().get(&key).cloned();
            let condition = value.map_or(Condition::Absent, Condition::Equals);
            batch = batch.require(key.clone(), if random.chance(1, 4) { Condition::Present } else { condition });
        }
        let deletes = random.chance(if is_shrinking { 15 } else { 4 }, 16);
        batch = if deletes { batch.delete(key) } else { batch.put(key, random.draw().to_le_bytes()) };
    }
    // Tokens never expire during a run, so the leaves of deletions without one are those that can be removed.
    if random.chance(1, if is_shrinking { 32 } else { 8 }) {
        batch.token = Some(u128::from(random.draw()).to_le_bytes());
    }
    (batch, is_grouped)
}

/// Reads, stores or removes an attachment.
async fn use_attachment(
    world: &World,
    index: &ExtendedIndex<Network>,
    random: &mut SeededRandom,
) -> Result<(), String> {
    let (key, since) = (key(pick(random, GROUPS), random), world.model.borrow().moment());
    if random.chance(1, 3) {
        let prefix = &key[..3 + usize::from(pick(random, 2))];
        let Some(found) = tolerate(index.first(prefix).await)? else { return Ok(()) };
        return world.model.borrow().check_first(since, prefix, found.as_ref());
    }
    let update = Update { batch: Batch::default().put(key.clone(), random.draw().to_le_bytes()), ..Update::default() };
    let bytes = Bytes::copy_from_slice(&random.draw().to_le_bytes()[..usize::from(pick(random, 9))]);
    match tolerate(index.submit(update, Some((key, bytes))).await)? {
        Some((_, Some(full))) if random.chance(3, 4) => index.split(&full).await,
        _ => {}
    }
    Ok(())
}

/// Sets a key in the belief that it is absent, and once more with the correction.
async fn guess(world: &World, index: &ExtendedIndex<Network>, random: &mut SeededRandom) -> Result<(), String> {
    let (key, mut first) = (key(pick(random, GROUPS), random), None);
    for _ in 0..2 {
        let (value, since) = (random.draw().to_le_bytes().to_vec(), world.model.borrow().moment());
        let expectations = vec![Expectation { from: key.clone(), to: [&key[..], &[0]].concat(), first }];
        let update =
            Update { batch: Batch::default().put(key.clone(), value.clone()), expectations, ..Update::default() };
        let attachment = random.chance(1, 2).then(|| (key.clone(), Bytes::from(value.clone())));
        let Some(guessed) = tolerate(index.submit_guess(update, attachment).await)? else { break };
        let is_stored = world.model.borrow().check_get(since, &key, Some(&value)).is_ok();
        if is_stored != matches!(guessed.updated, Updated::Applied(_)) {
            return Err(format!("{guessed:?} for {key:?}; stored: {is_stored}"));
        }
        if let Some(full) = &guessed.full {
            index.split(full).await;
        }
        let Some(correction) = guessed.correction else { break };
        world.model.borrow().check_get(since, &key, correction.as_ref().map(|(_, value)| value))?;
        world.note("corrected guess");
        first = correction;
    }
    Ok(())
}

/// An update's batch, with conditions in place of its expectations, which must be about single keys and whole values.
fn as_batch(update: Update) -> Batch {
    update.expectations.into_iter().fold(update.batch, |batch, Expectation { from, first, .. }| {
        batch.require(from, first.map_or(Condition::Absent, |(_, value)| Condition::Equals(value)))
    })
}

async fn client(world: Rc<World>, mut random: SeededRandom, first: u64, operations: u64) -> Result<(), String> {
    let index = loop {
        if let Some(index) = tolerate(Index::open(Network(world.clone()), "i").await)? {
            break index;
        }
    };
    let (extended, plain);
    let (index, extended) = if world.attaches {
        extended = ExtendedIndex::new(index);
        (&*extended, Some(&extended))
    } else {
        plain = index;
        (&plain, None)
    };
    let mut acknowledged: Vec<Batch> = Vec::new();
    for number in first..operations {
        let since = world.model.borrow().moment();
        if let Some(index) = extended.filter(|_| random.chance(1, if number / 30 % 2 == 1 { 8 } else { 2 })) {
            match random.chance(1, 4) {
                true => guess(&world, index, &mut random).await?,
                false => use_attachment(&world, index, &mut random).await?,
            }
            continue;
        }
        match random.below(32) {
            0 => drop(tolerate(index.maintain().await)?),
            1..=2 => {
                let prefix = key(pick(&mut random, GROUPS), &mut random)[..usize::from(pick(&mut random, 3))].to_vec();
                if let Some(entries) = tolerate(scan_all(index, &prefix, 1 + u32::from(pick(&mut random, 6))).await)? {
                    world.model.borrow().check_scan(since, &prefix, &entries)?;
                }
            }
            3..=9 => {
                let key = key(pick(&mut random, GROUPS), &mut random);
                if let Some(value) = tolerate(index.get(&key).await)? {
                    world.model.borrow().check_get(since, &key, value.as_ref())?;
                }
            }
            10..=11 if !acknowledged.is_empty() => {
                let old = &acknowledged[usize::from(pick(&mut random, 256)) % acknowledged.len()];
                if tolerate(index.apply(old).await)?.is_some_and(|outcome| outcome != Outcome::Applied) {
                    return Err(format!("the retry of {old:?} was not recognized"));
                }
            }
            _ => {
                let (batch, is_grouped) = batch(&world, &mut random, number / 30 % 2 == 1);
                let mut outcome = tolerate(index.apply(&batch).await)?;
                if outcome.is_none() && batch.token.is_some() {
                    outcome = tolerate(index.apply(&batch).await)?;
                }
                match (outcome, batch.token) {
                    (Some(Outcome::SpansLeaves), _) if is_grouped => return Err(format!("a split divided {batch:?}")),
                    (Some(Outcome::Applied), Some(token)) if world.model.borrow().tokens.contains(&token) => {
                        acknowledged.push(batch);
                    }
                    (Some(Outcome::Applied), Some(_)) => return Err(format!("acknowledged, not applied: {batch:?}")),
                    _ => {}
                }
            }
        }
    }
    Ok(())
}

impl World {
    fn note(&self, event: &'static str) {
        *self.seen.borrow_mut().entry(event).or_default() += 1;
    }

    /// Runs a call on the store and checks its reply against the model.
    fn deliver(&self, request: &Request, bug: Option<Bug>) -> Result<Result<Bytes>, String> {
        let mut store = self.store.0.borrow_mut();
        let mut write = (request.method == "leaf_write").then(|| decode::<LeafWrite>(&request.input).unwrap());
        let is_get = request.method == "leaf_read" && matches!(decode(&request.input), Ok(LeafRead::Get(_)));
        let object = store.objects.get_mut(&request.object);
        match (bug, &mut write, object) {
            (Some(Bug::TokensNotCopied), Some(LeafWrite::Import(transfer)), _) => {
                transfer.records.retain(|(record, _)| record[0] != b't');
            }
            (Some(Bug::AttachmentsNotCopied), Some(LeafWrite::Import(transfer)), _) => {
                transfer.records.retain(|(record, _)| record[0] != b'v');
            }
            (Some(Bug::AttachmentChangesNotTracked), Some(LeafWrite::Acknowledge { .. }), Some(object)) => {
                object.omap.retain(|record, _| !record.starts_with(b"dv"));
            }
            (Some(Bug::StaleImportAccepted), Some(LeafWrite::Import(transfer)), _) => transfer.version = 1,
            (Some(Bug::AcknowledgeClearsNewerChanges), Some(LeafWrite::Acknowledge { version, .. }), _) => {
                *version = u64::MAX;
            }
            (Some(Bug::DeletionsNotTracked), Some(LeafWrite::Acknowledge { .. }), Some(object)) => {
                let before = object.omap.clone();
                object.omap.retain(|record, _| record[0] != b'd' || before.contains_key(&record[1..]));
            }
            (Some(Bug::FrozenLeafAcceptsWrites), Some(LeafWrite::Apply(_)), Some(object)) => {
                if let Some(mut leaf) = object.leaf().filter(|leaf| leaf.state == State::Frozen) {
                    leaf.state = State::Live;
                    object.header = encode(&Header::Leaf(leaf));
                }
            }
            (Some(Bug::MissingLeafMeansNoKey), _, None) if is_get => return Ok(Ok(encode(&Reply::Value(None)))),
            _ => {}
        }
        let input = write.as_ref().map_or_else(|| request.input.clone(), encode);
        let output = store.run(&Request { input, ..request.clone() });
        let Ok(bytes) = &output else { return Ok(output) };
        if matches!(request.method, "extended_read" | "attached_read") {
            return Ok(output);
        }
        let reply: Reply = decode(bytes).unwrap();
        match (&write, &reply) {
            (_, Reply::Frozen) if is_get && bug == Some(Bug::FrozenLeafMeansNoKey) => {
                return Ok(Ok(encode(&Reply::Value(None))));
            }
            (_, Reply::Frozen) => self.note("frozen leaf"),
            (_, Reply::Moved(Some(_))) => self.note("link"),
            (_, Reply::Blocked(Some(_))) => self.note("write to a hidden leaf"),
            (_, Reply::Blocked(None)) => self.note("write blocked by a split"),
            (_, Reply::Duplicate) => self.note("retry"),
            (Some(LeafWrite::Import(_)), Reply::Refused) => self.note("stale import"),
            (Some(LeafWrite::Finish(_)), Reply::Done) => self.note("split"),
            (Some(LeafWrite::Discard), Reply::Done) => self.note("discarded spare"),
            (Some(LeafWrite::Remove), Reply::Done) => self.note("removed leaf"),
            _ => {}
        }
        if let Some(LeafWrite::Apply(batch)) = &write {
            self.model.borrow_mut().observe(batch, None, &reply)?;
        } else if let Some((update, attachment)) = update_of(request) {
            let attachment = attachment.as_ref().map(|(key, attachment)| (&key[..], &attachment.0[..]));
            self.model.borrow_mut().observe(&as_batch(update), attachment, &reply)?;
        }
        Ok(output)
    }

    /// Checks the state that the clients left, first without writing, then after maintenance, then destroys the index.
    fn check_end(&self, allows_leaks: bool) -> Result<(), String> {
        let expected: Vec<_> = self.model.borrow().current().clone().into_iter().collect();
        let compare = |stage: &str| match now(scan_all(&self.store.open(), b"", 5)) {
            Ok(entries) if entries == expected => Ok(()),
            found => Err(format!("{stage}: found {found:?}, expected {expected:?}")),
        };
        self.store.0.borrow_mut().read_only = true;
        compare("after the run")?;
        let mut store = self.store.0.borrow_mut();
        (store.read_only, store.full, store.now_ms) = (false, false, 2 * TOKEN_LIFETIME_MS);
        drop(store);
        // The first pass can finish a split whose new leaf is empty.
        for _ in 0..2 {
            now(self.store.open().maintain()).map_err(|error| format!("maintain: {error}"))?;
        }
        compare("after maintenance")?;
        let (index, model) = (ExtendedIndex::new(self.store.open()), self.model.borrow());
        for (key, _) in &expected {
            let found = now(index.first(key)).map_err(|error| format!("first: {error}"))?;
            model.check_first(model.moment(), key, found.as_ref())?;
        }
        let leaked = self.store.0.borrow().check_settled()?;
        now(self.store.open().destroy()).map_err(|error| format!("destroy: {error}"))?;
        let left = self.store.0.borrow().objects.len();
        if left != leaked || (leaked > 0 && !allows_leaks) {
            return Err(format!("{left} objects are left, of which {leaked} are unused hidden leaves"));
        }
        Ok(())
    }
}

type Attaching = Option<(Vec<u8>, Attachment)>;

/// The update that a call carries, with its attachment.
fn update_of(request: &Request) -> Option<(Update, Attaching)> {
    let input = &request.input;
    match request.method {
        "extended_write" if let Ok(ExtendedWrite::Update(update)) = decode(input) => Some((update, None)),
        "attached_write" if let Ok(AttachedWrite::Update(update, key, bytes)) = decode(input) => {
            Some((update, Some((key, bytes))))
        }
        "guessed_write" if let Ok(GuessedWrite::Update(update, attachment)) = decode(input) => {
            Some((update, attachment))
        }
        _ => None,
    }
}

/// Whether a second delivery of the call is something that another client, or a retry with a token, could cause.
fn is_repeatable(request: &Request) -> bool {
    if update_of(request).is_some_and(|(update, _)| !update.expectations.is_empty()) {
        return false;
    }
    request.method != "leaf_write"
        || !matches!(decode(&request.input), Ok(LeafWrite::Create { .. } | LeafWrite::Apply(Batch { token: None, .. })))
}

/// Returns the number of steps and the counts of events, or what went wrong with the last calls before it.
fn run(seed: Seed, faults: Faults, attaches: bool) -> Result<(u64, BTreeMap<&'static str, u64>), String> {
    type Task = Pin<Box<dyn Future<Output = Result<(), String>>>>;

    let mut random = SeededRandom::new(seed);
    let (clients, operations, bug) = match faults {
        Faults::Random(bug) => (4, 110, bug),
        Faults::CrashAt(_) => (1, 60, None),
    };
    let store = Direct::default();
    store.0.borrow_mut().page_max = [None, Some(1), Some(2)][usize::from(pick(&mut random, 3))];
    let (leaf_keys, token_lifetime_ms) = (3 + random.below(5), TOKEN_LIFETIME_MS);
    let grouping = if random.chance(1, 2) { Grouping::Terminator(0) } else { Grouping::Prefix(2) };
    store.create(Settings { leaf_keys, leaf_bytes: 64 + random.below(64), grouping, token_lifetime_ms });
    let world = Rc::new(World {
        store,
        attaches,
        model: Model::new().into(),
        sent: RefCell::default(),
        seen: RefCell::default(),
    });
    let start = |random: &mut SeededRandom, first| -> Task {
        Box::pin(client(world.clone(), random.fork(), first, operations))
    };
    let mut tasks: Vec<Task> = (0..clients).map(|_| start(&mut random, 0)).collect();
    let (mut flights, mut recent, mut step) = (Vec::<Flight>::new(), VecDeque::new(), 0);
    let is_random = matches!(faults, Faults::Random(_));
    let is_traced = is_random && std::env::var_os("IKA_SEED").is_some();

    let result = loop {
        let mut failure = None;
        tasks.retain_mut(|task| match task.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => {
                failure = failure.take().or(result.err());
                false
            }
            Poll::Pending => true,
        });
        if let Some(failure) = failure {
            break Err(failure);
        }
        for (request, reply) in world.sent.take() {
            // Slow structural steps keep splits and removals open while other clients work.
            let is_slow = is_random && random.chance(1, if request.method == "leaf_read" { 30 } else { 10 });
            flights.push(Flight { request, reply, due: step + if is_slow { random.below(80) } else { 0 } });
        }
        let Some(earliest) = flights.iter().map(|flight| flight.due).min() else { break world.check_end(is_random) };
        step += 1;
        if step > 100_000 {
            break Err("no progress".to_owned());
        }
        let ready: Vec<usize> = (0..flights.len()).filter(|&at| flights[at].due <= step.max(earliest)).collect();
        let Flight { request, reply, .. } =
            flights.swap_remove(ready[usize::from(pick(&mut random, 256)) % ready.len()]);
        let fault = if is_random { random.below(200) } else { u64::MAX };
        if fault < 6 && is_repeatable(&request) {
            flights.push(Flight { request: request.clone(), reply: Slot::default(), due: step + random.below(150) });
        }
        if (6..9).contains(&fault) {
            // The client gives up on a call that is still on its way, or that never arrives.
            reply.replace(Some(Err(Error::retry("lost"))));
            if fault > 6 {
                flights.push(Flight { request, reply: Slot::default(), due: step + random.below(150) });
            }
            continue;
        }
        let output = match world.deliver(&request, bug) {
            Ok(output) => output,
            Err(failure) => break Err(failure),
        };
        if is_traced {
            print!("step {step}: {}", describe(&request, &output));
        }
        if recent.len() == 30 {
            recent.pop_front();
        }
        recent.push_back((request, output.clone()));
        reply.replace(Some(if (9..12).contains(&fault) { Err(Error::retry("lost")) } else { output }));
        if fault == 12 && !tasks.is_empty() && step < 2000 {
            let victim = usize::from(pick(&mut random, tasks.len() as u64));
            tasks[victim] = start(&mut random, (step / 16).min(operations));
        }
        if is_random {
            let mut store = world.store.0.borrow_mut();
            store.full ^= random.chance(1, if store.full { 30 } else { 500 });
        }
        if matches!(faults, Faults::CrashAt(at) if at == step) {
            tasks.clear();
        }
    };
    result.map(|()| (step, world.seen.take())).map_err(|failure| {
        let calls = recent.iter().map(|(request, output)| describe(request, output));
        format!("seed {seed}, step {step}: {failure}\nlast calls:\n{}", calls.collect::<String>())
    })
}

fn describe(request: &Request, output: &Result<Bytes>) -> String {
    let write = (request.method == "leaf_write").then(|| decode::<LeafWrite>(&request.input));
    let reply = output.as_ref().map(|output| decode::<Reply>(output));
    format!("{} {} {write:?} -> {reply:?}\n", request.object, request.method)
}

#[test]
fn concurrent_clients_agree_with_the_model() {
    let mut totals = BTreeMap::<&str, u64>::new();
    let mut runs = 0;
    tests_kit::for_each_seed(0..tests_kit::count(100, 10_000), |seed| {
        let (_, seen) = run(seed, Faults::Random(None), seed.0 % 2 == 1).unwrap_or_else(|failure| panic!("{failure}"));
        seen.into_iter().for_each(|(event, count)| *totals.entry(event).or_default() += count);
        runs += 1;
    });
    println!("{runs} runs: {totals:?}");
    assert!(runs < 100 || totals.len() == 10, "some events never happened: {totals:?}");
}

#[test]
fn concurrent_clients_share_the_work_of_a_split() {
    crowd::check_seeds();
}

#[test]
fn a_crash_at_any_step_loses_and_leaks_nothing() {
    tests_kit::for_each_seed(0..tests_kit::count(2, 50), |seed| {
        let (steps, _) =
            run(seed, Faults::CrashAt(u64::MAX), seed.0 % 2 == 1).unwrap_or_else(|failure| panic!("{failure}"));
        for at in 1..=steps {
            run(seed, Faults::CrashAt(at), seed.0 % 2 == 1).unwrap_or_else(|failure| panic!("{failure}"));
        }
    });
}

#[test]
fn planted_bugs_are_found() {
    let mut missed = Vec::new();
    for bug in [
        Bug::DeletionsNotTracked,
        Bug::TokensNotCopied,
        Bug::AttachmentsNotCopied,
        Bug::AttachmentChangesNotTracked,
        Bug::StaleImportAccepted,
        Bug::AcknowledgeClearsNewerChanges,
        Bug::MissingLeafMeansNoKey,
        Bug::FrozenLeafMeansNoKey,
        Bug::FrozenLeafAcceptsWrites,
    ] {
        let attaches = matches!(bug, Bug::AttachmentsNotCopied | Bug::AttachmentChangesNotTracked);
        let run = |seed, bug| run(Seed(seed), Faults::Random(bug), attaches);
        match (0..1000).find_map(|seed| Some((seed, run(seed, Some(bug)).err()?))) {
            Some((seed, failure)) => {
                println!("{bug:?}: {:.160}", failure.lines().next().unwrap());
                assert!(run(seed, None).is_ok(), "seed {seed} also fails without {bug:?}");
            }
            None => missed.push(bug),
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}
