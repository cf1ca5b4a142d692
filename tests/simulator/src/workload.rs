//! What clients do, and how one knows that the answers were right.
//!
//! Each kind of workload is one file that draws operations, hears their answers and judges the whole. To add an
//! operation: give it to the kind whose judge can follow it, or write a file with a new [`Kind`] and list it in
//! [`Workload::new`]. Values are unique over the run, so that whatever is read says which operation wrote it.

pub(crate) mod archives;
mod attributes;
mod counters;
mod listings;
mod logs;
mod owned;
mod questions;
mod registers;
mod swaps;
mod watches;

use bytes::Bytes;
use client_ops::Target;
use map::Merge;
use types::{ErrorKind, ObjectName, PoolId, SeededRandom, SnapshotId, Time};
use wire::{CommandAnswer, Notification, OpFailure, OpSuccess, SnapshotContext, StepSet, SubOp, SubOpResult};

use crate::Scenario;

/// How often everything is looked at in the end, each time when the looks before it are done.
pub(crate) const LOOKING_ROUNDS: usize = 2;

/// What an operation came to.
pub(crate) type Outcome = Result<OpSuccess, OpFailure>;

/// One operation of a client.
#[derive(Debug, Clone)]
pub(crate) struct Operation {
    pub target: Target,
    pub ops: Vec<SubOp>,
    /// Steps that may fail without failing the operation.
    pub may_fail: StepSet,
    /// At which snapshot it reads, and which ones it preserves when it writes.
    pub snapshot: SnapshotId,
    pub context: SnapshotContext,
    /// Who must do it, when it is not all the same.
    pub client: Option<u32>,
}

impl Operation {
    /// On an object.
    pub fn on(object: ObjectName, ops: Vec<SubOp>) -> Self {
        Self::of(Target::Object(object.into()), ops)
    }

    pub fn of(target: Target, ops: Vec<SubOp>) -> Self {
        let (may_fail, context) = (StepSet::default(), SnapshotContext::default());
        Self { target, ops, may_fail, snapshot: SnapshotId::HEAD, context, client: None }
    }
}

/// What a client does next.
pub(crate) enum Work {
    Operation(Operation),
    /// It asks the monitors for something.
    Command(String),
}

/// What clients know when they begin something.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment {
    pub now: Time,
    /// The wall clock.
    pub modified_ms: u64,
    pub pool: PoolId,
    /// Placement groups of the pool, by the client's map.
    pub pg_num: u32,
    /// What the last merge of the pool found: when it is the same, too, no group was divided or merged in between.
    pub last_merge: Option<Merge>,
}

/// What an operation is drawn from.
pub(crate) struct Draw<'a> {
    pub random: &'a mut SeededRandom,
    pub at: Moment,
    pub client: u64,
    /// The operation's own number: the kind hears of it again with the answer, and may use it as a value.
    pub number: u64,
    /// The factor for sizes and offsets: [`Scenario::scale`].
    pub scale: u32,
}

impl Draw<'_> {
    pub fn below(&mut self, bound: u32) -> u32 {
        u32::try_from(self.random.below(u64::from(bound))).expect("below a small bound")
    }
}

/// One kind of workload with its model.
pub(crate) trait Kind {
    /// What the client asks the monitors for instead of its next operation, if anything.
    fn command(&mut self, _draw: &mut Draw<'_>) -> Option<String> {
        None
    }
    /// The next operation of a client.
    fn begin(&mut self, draw: &mut Draw<'_>) -> Operation;
    /// A look at everything, once all has settled; `None` when there is nothing more to look at.
    fn begin_last(&mut self, draw: &mut Draw<'_>, turn: usize) -> Option<Operation>;
    /// A look that needs all others to be done.
    fn begin_after_last(&mut self, _draw: &mut Draw<'_>, _turn: usize) -> Option<Operation> {
        None
    }
    /// What the client says when it has lost a session, if anything; each time asked with the next turn.
    fn renew(&mut self, _number: u64, _client: u32, _turn: usize) -> Option<Operation> {
        None
    }
    /// A client is told something of an object that it watches. What it answers, under this number.
    fn hear(&mut self, _number: u64, _client: u32, _notification: &Notification) -> Option<Operation> {
        None
    }
    /// Whether the caller may stop waiting for this operation, since the judge can follow one that may have taken effect or not.
    fn may_give_up(&self, _number: u64) -> bool {
        false
    }
    /// It has.
    fn give_up(&mut self, _number: u64) {}
    /// The monitors' answer; the client's map shows what they did.
    fn finish_command(&mut self, number: u64, _answer: types::Result<CommandAnswer>) -> Result<(), String> {
        Err(unknown(number))
    }
    /// The answer. An error says what was wrong with it.
    fn finish(&mut self, at: Time, number: u64, outcome: Outcome) -> Result<(), String>;
    /// Whether everything that was answered has one explanation.
    fn judge(&self) -> Result<(), String>;
}

/// All kinds, and which one each operation in flight belongs to.
pub(crate) struct Workload {
    kinds: Vec<(u64, Box<dyn Kind>)>,
    number_next: u64,
    scale: u32,
    /// By round and kind: looks at the end that were begun.
    looks: [Vec<usize>; LOOKING_ROUNDS],
}

impl Workload {
    pub fn new(scenario: &Scenario) -> Self {
        let clients = scenario.clients;
        let reads_data = matches!(scenario.profile.direct_reads, crate::DirectReads::Many | crate::DirectReads::Near);
        let data_weight = if reads_data { 10 } else { 1 };
        let mut kinds: Vec<(u64, Box<dyn Kind>)> = vec![
            (5 * data_weight, Box::new(registers::Registers::new())),
            (3, Box::new(attributes::Attributes::new())),
            (4, Box::new(logs::Logs::new(clients))),
            (3, Box::new(swaps::Swaps::new())),
            (8 * data_weight, Box::new(owned::Owned::new(clients, scenario.snapshots, reads_data))),
            (2, Box::new(counters::Counters::new(clients))),
            (3, Box::new(watches::Watches::new())),
            (3, Box::new(listings::Listings::new())),
            (1, Box::new(questions::Questions::new(scenario))),
        ];
        if scenario.profile.has(crate::Fault::RotArchives) {
            kinds.push((20, Box::<archives::Archives>::default()));
        }
        let looks = std::array::from_fn(|_| vec![0; kinds.len()]);
        Self { kinds, number_next: 0, scale: scenario.scale(), looks }
    }

    /// Draws what a client does next. Says its number and its kind.
    pub fn begin(&mut self, random: &mut SeededRandom, at: Moment, client: u32) -> (u64, usize, Work) {
        self.number_next += 1;
        let sum: u64 = self.kinds.iter().map(|(weight, _)| weight).sum();
        let mut drawn = random.below(sum);
        let mut kind = 0;
        while drawn >= self.kinds[kind].0 {
            drawn -= self.kinds[kind].0;
            kind += 1;
        }
        let mut draw = Draw { random, at, client: u64::from(client), number: self.number_next, scale: self.scale };
        let chosen = &mut self.kinds[kind].1;
        let work = match chosen.command(&mut draw) {
            Some(line) => Work::Command(line),
            None => Work::Operation(chosen.begin(&mut draw)),
        };
        (self.number_next, kind, work)
    }

    /// The next look at what there is in the end. There are two rounds of them.
    pub fn begin_last(
        &mut self,
        random: &mut SeededRandom,
        at: Moment,
        round: usize,
    ) -> Option<(u64, usize, Operation)> {
        let number = self.number_next + 1;
        for (kind, (_, workload)) in self.kinds.iter_mut().enumerate() {
            let mut draw = Draw { random: &mut *random, at, client: 0, number, scale: self.scale };
            let turn = self.looks[round][kind];
            let look = match round {
                0 => workload.begin_last(&mut draw, turn),
                _ => workload.begin_after_last(&mut draw, turn),
            };
            if let Some(operation) = look {
                self.looks[round][kind] += 1;
                self.number_next = number;
                return Some((number, kind, operation));
            }
        }
        None
    }

    /// A client has lost a session. What it says to that.
    pub fn renew(&mut self, client: u32) -> Vec<(u64, usize, Operation)> {
        let mut said = Vec::new();
        for (kind, (_, workload)) in self.kinds.iter_mut().enumerate() {
            let mut turn = 0;
            while let Some(operation) = workload.renew(self.number_next + 1, client, turn) {
                self.number_next += 1;
                turn += 1;
                said.push((self.number_next, kind, operation));
            }
        }
        said
    }

    /// A client hears a notification. What it says to that.
    pub fn hear(&mut self, client: u32, notification: &Notification) -> Option<(u64, usize, Operation)> {
        let number = self.number_next + 1;
        let mut kinds = self.kinds.iter_mut().enumerate();
        let heard = kinds.find_map(|(kind, (_, workload))| Some((kind, workload.hear(number, client, notification)?)));
        let (kind, operation) = heard?;
        self.number_next = number;
        Some((number, kind, operation))
    }

    pub fn may_give_up(&self, number: u64, kind: usize) -> bool {
        self.kinds[kind].1.may_give_up(number)
    }

    pub fn give_up(&mut self, number: u64, kind: usize) {
        self.kinds[kind].1.give_up(number);
    }

    pub fn finish_command(
        &mut self,
        number: u64,
        kind: usize,
        answer: types::Result<CommandAnswer>,
    ) -> Result<(), String> {
        self.kinds[kind].1.finish_command(number, answer)
    }

    pub fn finish(&mut self, at: Time, number: u64, kind: usize, outcome: Outcome) -> Result<(), String> {
        self.kinds[kind].1.finish(at, number, outcome)
    }

    pub fn judge(&self) -> Result<(), String> {
        self.kinds.iter().try_for_each(|(_, kind)| kind.judge())
    }
}

/// A value as an object's content: the same eight bytes again and again, so that a mixture of two values shows.
pub(crate) fn words(value: u64, count: u32) -> Bytes {
    (0..count).flat_map(|_| value.to_le_bytes()).collect::<Vec<u8>>().into()
}

/// The value that such a content says.
pub(crate) fn value_of(bytes: &[u8]) -> Result<u64, String> {
    let values = words_of(bytes)?;
    match values.first() {
        Some(first) if values.iter().all(|value| value == first) => Ok(*first),
        _ => Err(format!("an object holds parts of several writes: {values:?}")),
    }
}

/// Content as eight-byte words.
pub(crate) fn words_of(bytes: &[u8]) -> Result<Vec<u64>, String> {
    let (chunks, rest) = bytes.as_chunks::<8>();
    if rest.is_empty() {
        Ok(chunks.iter().map(|chunk| u64::from_le_bytes(*chunk)).collect())
    } else {
        Err(format!("an object holds {} bytes, which is not a whole number of writes", bytes.len()))
    }
}

/// The data that a one-step read brought; `None` when there is no object.
pub(crate) fn data_of(outcome: Outcome) -> Result<Option<Bytes>, String> {
    match outcome {
        Ok(success) => match success.results.as_slice() {
            [SubOpResult::Data(bytes)] => Ok(Some(bytes.clone())),
            other => Err(format!("a read returned {other:?}")),
        },
        Err(failure) if failure.error.kind == ErrorKind::NotFound => Ok(None),
        Err(failure) => Err(refused("a read", &failure)),
    }
}

/// Whether an object that was written is there for ever.
pub(crate) fn is_never_removed(object: &ObjectName) -> bool {
    let comes_and_goes = [owned::PREFIX, listings::PREFIX];
    !comes_and_goes.iter().any(|prefix| object.name.starts_with(prefix.as_bytes()))
}

/// An answer that no operation of a workload may get.
pub(crate) fn refused(what: &str, failure: &OpFailure) -> String {
    format!("{what} failed: {} ({})", failure.error, failure.error.kind)
}

/// An operation that was answered twice, or never begun.
pub(crate) fn unknown(number: u64) -> String {
    format!("operation {number} completed but was not in flight")
}
