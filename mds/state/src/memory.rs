//! A volume whose objects are in memory and whose I/O finishes at once, for tests and fuzz targets.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use types::{Result, Time};

use crate::{
    Access, Action, Config, Credentials, Errno, Event, Io, IoResult, Now, Peer, Server, Stored, Timestamp,
    format::{RESIDENT_PREFIX, SnapshotIds},
    protocol::{ClientMessage, Hello, Operation, Outcome, Request, ServerMessage},
};

type Index = BTreeMap<Vec<u8>, Vec<u8>>;

/// What a volume stores in the metadata pool.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Objects {
    /// The newest batch that the index has.
    pub checkpoint: u64,
    /// The batches by sequence number.
    pub journal: BTreeMap<u64, Vec<u8>>,
    /// The ordered index.
    pub index: Index,
    /// The index at each snapshot id.
    pub snapshots: BTreeMap<u64, Index>,
}

/// A state machine with its objects. Each client has one connection, whose id is the client's.
#[derive(Debug)]
pub struct MemoryVolume {
    /// The state machine.
    pub server: Server,
    /// The stored state.
    pub objects: Objects,
    /// The messages that were sent, by client.
    pub sent: Vec<(u64, ServerMessage)>,
    now: Now,
    sequence: u64,
}

impl MemoryVolume {
    /// Starts an MDS on the objects.
    pub fn open(config: Config, objects: Objects) -> Result<Self> {
        let resident = objects.index.iter().filter(|(key, _)| key.starts_with(RESIDENT_PREFIX));
        let resident = resident.map(|(key, value)| (key.clone(), value.clone())).collect();
        let stored =
            Stored { checkpoint: objects.checkpoint, batches: objects.journal.values().cloned().collect(), resident };
        let now = Now { time: Time::ZERO, wall: Timestamp { seconds: 1_700_000_000, nanoseconds: 0 } };
        Ok(Self { server: Server::open(config, stored, now)?, objects, sent: Vec::new(), now, sequence: 0 })
    }

    /// Handles an event and all the I/O that follows from it.
    pub fn deliver(&mut self, event: Event) {
        let (mut events, mut actions) = (VecDeque::from([event]), Vec::new());
        while let Some(event) = events.pop_front() {
            self.server.handle(self.now, event, &mut actions);
            self.server.assert_invariants();
            for action in actions.drain(..) {
                match action {
                    Action::Send(client, message) => self.sent.push((client, message)),
                    Action::Close(_) => {}
                    Action::Start(id, io) => events.push_back(Event::Done(id, self.perform(io))),
                }
            }
        }
    }

    /// Lets whole seconds pass.
    pub fn wait(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.now.time = self.now.time + Duration::from_secs(1);
            self.now.wall.seconds += 1;
            self.deliver(Event::Tick);
        }
    }

    /// Delivers a message of a client that has every right.
    pub fn send(&mut self, client: u64, message: ClientMessage) {
        let access = Access { write: true, snapshots: true, administer: true };
        self.deliver(match message {
            ClientMessage::Hello(hello) => Event::Hello {
                connection: client,
                peer: Peer { client, entity: "client.admin".to_owned(), access },
                hello,
            },
            message => Event::Message { connection: client, message },
        });
    }

    /// Opens a new session.
    pub fn connect(&mut self, client: u64) {
        self.send(
            client,
            ClientMessage::Hello(Hello { volume: 1, client, session: None, attempt: 1, claims: Vec::new() }),
        );
    }

    /// Sends a request of the superuser. Returns `None` if the request has to wait.
    pub fn call(
        &mut self,
        client: u64,
        snapshot: u64,
        operation: Operation,
    ) -> Option<std::result::Result<Outcome, Errno>> {
        self.sequence += 1;
        let request = Request { slot: 0, sequence: self.sequence, snapshot, caller: Credentials::root(), operation };
        self.send(client, ClientMessage::Request(Box::new(request)));
        self.sent.iter().rev().find_map(|(to, message)| match message {
            ServerMessage::Reply(reply) if (*to, reply.sequence) == (client, self.sequence) => {
                Some(reply.result.clone())
            }
            _ => None,
        })
    }

    fn perform(&mut self, io: Io) -> IoResult {
        let Objects { checkpoint, journal, index, snapshots } = &mut self.objects;
        match io {
            Io::Get { snapshot, key } => {
                return IoResult::Value(snapshots.get(&snapshot).unwrap_or(index).get(&key).cloned());
            }
            Io::Scan { snapshot, prefix, from, .. } => {
                let following = snapshots.get(&snapshot).unwrap_or(index).range(from.max(prefix.clone())..);
                let found = following.take_while(|(key, _)| key.starts_with(&prefix));
                return IoResult::Page {
                    entries: found.map(|(key, value)| (key.clone(), value.clone())).collect(),
                    next: None,
                };
            }
            Io::Append { sequence, batch } => drop(journal.insert(sequence, batch)),
            Io::Checkpoint { through, changes, .. } => {
                for (key, value) in changes {
                    match value {
                        Some(value) => index.insert(key, value),
                        None => index.remove(&key),
                    };
                }
                *checkpoint = through;
                journal.retain(|&sequence, _| sequence > through);
            }
            Io::Blocklist(_) => return IoResult::Barrier(9),
            Io::Probe { .. } => return IoResult::DataEnd(0),
            Io::AllocateSnapshot => {
                snapshots.insert(*checkpoint, index.clone());
                return IoResult::Snapshot(SnapshotIds { metadata: *checkpoint, data: *checkpoint });
            }
            Io::RemoveSnapshot(ids) => drop(snapshots.remove(&ids.metadata)),
            Io::Confirm | Io::Trim { .. } => {}
        }
        IoResult::Done
    }
}
