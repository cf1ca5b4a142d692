//! Links with a rate and a queue: a payload takes time to send, and everything behind it waits, heartbeats too.
//!
//! The simulated objects are about a thousand times smaller than stripe objects, and so are the rates.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use types::{Epoch, LogVersion, OsdId, PgId, RequestId, ShardId, Time};
use wire::{Message, PgBody};

use crate::{
    Scenario,
    world::{Node, World},
};

/// A real receiver notices a slow link after this long.
const NOTICED_AFTER: Duration = Duration::from_millis(250);

/// A message with a payload, which its sender must not repeat without a new map.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Transfer {
    Request(RequestId),
    Write(PgId, ShardId, LogVersion),
}

/// The queue of one direction of a link.
#[derive(Debug)]
struct Backlog {
    began: Time,
    /// When it will have left.
    ends: Time,
    /// The end of the last earlier backlog that was noticed. A real session also remembers that time.
    earlier_delay: Option<Time>,
}

impl Backlog {
    /// When the link last delayed a message for long enough to be noticed.
    fn delayed_at(&self, now: Time) -> Option<Time> {
        let moved = self.ends.min(now);
        (moved.since(self.began) >= NOTICED_AFTER).then_some(moved).or(self.earlier_delay)
    }
}

#[derive(Debug, Default)]
pub(crate) struct FullLinks {
    /// Payload bytes per second of each direction of each link, the one-way delay, and until when both apply.
    limit: Option<(u64, Duration, Time)>,
    backlogs: BTreeMap<(Node, Node), Backlog>,
    sent: BTreeSet<(Node, Node, Epoch, Transfer)>,
    repetition: Option<String>,
    /// The room of each OSD, if the world has rooms. The links within a room are never full.
    rooms: BTreeMap<Node, u32>,
}

impl FullLinks {
    pub fn new(scenario: &Scenario) -> Self {
        let osds = scenario.osds.iter().filter(|_| scenario.profile.has_rooms);
        Self { rooms: osds.map(|(osd, place)| (Node::Osd(*osd), place.room())).collect(), ..Self::default() }
    }

    /// Queues a message, and returns the time from which it travels like any other.
    pub fn queue(&mut self, now: Time, from: Node, to: Node, message: &Message) -> Time {
        let Some((rate, delay, until)) = self.limit.filter(|(.., until)| now < *until) else { return now };
        if self.rooms.get(&from).is_some_and(|room| self.rooms.get(&to) == Some(room)) {
            return now;
        }
        let bytes = wire::encode_message(message).payload_bytes() as u64;
        let backlog = self.backlogs.entry((from, to)).or_insert(Backlog { began: now, ends: now, earlier_delay: None });
        if backlog.ends < now {
            *backlog = Backlog { began: now, ends: now, earlier_delay: backlog.delayed_at(now) };
        }
        // What is still queued when the link recovers leaves at once.
        backlog.ends = until.min(backlog.ends + Duration::from_nanos(bytes * 1_000_000_000 / rate));
        let transfer = match message {
            Message::ClientOp(op) => Some((op.epoch, Transfer::Request(op.request))),
            Message::Pg(message) => match &message.body {
                PgBody::Replicate(write) => {
                    Some((message.epoch, Transfer::Write(message.pg, message.to_shard, write.version)))
                }
                _ => None,
            },
            _ => None,
        };
        if let Some((epoch, transfer)) = transfer.filter(|_| bytes > 0)
            && !self.sent.insert((from, to, epoch, transfer))
        {
            self.repetition.get_or_insert_with(|| format!("{from} sent {transfer:?} to {to} twice over a full link"));
        }
        backlog.ends + delay
    }

    /// Fails if a payload was sent twice.
    pub fn check(&self) -> Result<(), String> {
        self.repetition.clone().map_or(Ok(()), Err)
    }

    /// What the sessions of a node know: for each OSD, when a slow link last delayed it. An OSD tells its clients of
    /// its slow links to other OSDs.
    pub fn seen_by(&self, now: Time, node: Node) -> BTreeMap<OsdId, Time> {
        let mut seen = BTreeMap::new();
        for (&(from, to), backlog) in &self.backlogs {
            let Some(moved) = backlog.delayed_at(now) else { continue };
            for (osd, other) in [(from, to), (to, from)] {
                let is_told = matches!((node, other), (Node::Client(_), Node::Osd(_)));
                if let Node::Osd(osd) = osd
                    && (other == node || is_told)
                {
                    seen.entry(osd).and_modify(|time| *time = moved.max(*time)).or_insert(moved);
                }
            }
        }
        seen
    }
}

impl World {
    pub(crate) fn fill_links(&mut self, duration: Duration) {
        let (rate, delay) = (100 << self.stage.random.below(6), self.stage.delay(100, 50_000));
        self.stage.note(format_args!("all links carry {rate} bytes per second, {delay:?} late, for {duration:?}"));
        self.stage.full_links.limit = Some((rate, delay, self.stage.now() + duration));
    }
}
