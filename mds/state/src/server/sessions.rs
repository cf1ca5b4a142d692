//! Sessions: opening, reclaim after a failover, renewal and eviction.
//!
//! A client trusts its cache for one timeout after it sent a renewal that the MDS confirmed. The MDS counts the same
//! timeout from the receipt of that renewal, and a new MDS counts it from its first read of the journal.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use types::Time;

use super::{
    Purpose, Server,
    data::Ending,
    jobs::{Job, JobId, Step, Work},
};
use crate::{
    Access, Action, ConnectionId, Errno, Ino, Io, Peer, PlantedBug,
    format::{self, Completed, Key},
    protocol::{ClientMessage, Hello, LEASES_MAX, Level, SLOTS, ServerMessage},
};

/// Sessions of one volume.
const SESSIONS_MAX: usize = 4096;
/// Timeouts after which a client that does not return a lease is no longer renewed.
const RECALL_TIMEOUTS: u32 = 6;
/// Timeouts after which a silent client is evicted although no other client waits for it.
const SILENCE_TIMEOUTS: u32 = 15;
/// A longer gap between ticks means that the MDS itself was paused.
const PAUSE_MIN: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    /// An operator has evicted the client. The session ends when the client confirms that, or at the timeout.
    Revoked,
    /// The client is being blocklisted.
    Fencing,
}

#[derive(Debug)]
pub(super) struct Session {
    pub stored: format::Session,
    pub access: Access,
    pub connection: Option<ConnectionId>,
    pub held: BTreeSet<Ino>,
    /// The outstanding recalls, with the level that the client may keep and the time of the recall.
    pub recalls: BTreeMap<Ino, (Level, Time)>,
    pub completed: BTreeMap<u8, Completed>,
    pub requests: BTreeMap<u8, JobId>,
    /// Another client has asked for one of this client's locks since the last renewal.
    pub is_lock_wanted: bool,
    attempt: u64,
    renewed_at: Time,
    phase: Phase,
}

impl Session {
    pub fn new(stored: format::Session, now: Time) -> Self {
        Self {
            stored,
            access: Access::default(),
            connection: None,
            held: BTreeSet::new(),
            recalls: BTreeMap::new(),
            completed: BTreeMap::new(),
            requests: BTreeMap::new(),
            is_lock_wanted: false,
            attempt: 0,
            renewed_at: now,
            phase: Phase::Open,
        }
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(self.stored.timeout_ms)
    }

    fn renew(&mut self, now: Time) -> bool {
        let patience = self.timeout().saturating_mul(RECALL_TIMEOUTS);
        let is_allowed = self.phase == Phase::Open && self.recalls.values().all(|&(_, at)| now.since(at) < patience);
        if is_allowed {
            (self.renewed_at, self.is_lock_wanted) = (now, false);
        }
        is_allowed
    }
}

#[derive(Debug)]
pub(super) struct Sessions {
    pub all: BTreeMap<u64, Session>,
    connections: BTreeMap<ConnectionId, u64>,
    /// The clients of the previous MDS that have not reported their leases. No job runs while there is one.
    awaited: BTreeSet<u64>,
    /// Renewals that wait for the next [`Io::Confirm`], and those that the one in flight covers.
    unconfirmed: BTreeMap<ConnectionId, u64>,
    confirming: BTreeMap<ConnectionId, u64>,
    ticked_at: Time,
}

impl Sessions {
    pub fn new(now: Time) -> Self {
        Self {
            all: BTreeMap::new(),
            connections: BTreeMap::new(),
            awaited: BTreeSet::new(),
            unconfirmed: BTreeMap::new(),
            confirming: BTreeMap::new(),
            ticked_at: now,
        }
    }

    pub fn insert(&mut self, client: u64, session: Session, has_reclaimed: bool) {
        self.all.insert(client, session);
        self.awaited.extend((!has_reclaimed).then_some(client));
    }

    pub fn is_reclaiming(&self) -> bool {
        !self.awaited.is_empty()
    }
}

impl Server {
    /// The session of a client that has a request, a lease or a connection.
    pub(super) fn session(&mut self, client: u64) -> &mut Session {
        self.sessions.all.get_mut(&client).expect("requests, leases and connections end with their session")
    }

    pub(super) fn send(&mut self, client: u64, message: ServerMessage) {
        if let Some(connection) = self.session(client).connection {
            self.emit(Action::Send(connection, message));
        }
    }

    pub(super) fn handle_hello(&mut self, connection: ConnectionId, peer: Peer, hello: &Hello) {
        let Peer { client, entity, access } = peer;
        let is_over = |session: &Session| {
            session.phase != Phase::Open || hello.session.is_some_and(|number| number != session.stored.number)
        };
        let known = self.sessions.all.get(&client);
        if known.map_or(hello.session.is_some() || self.is_draining, is_over) {
            self.emit(Action::Send(connection, ServerMessage::Ended));
            return self.emit(Action::Close(connection));
        }
        let is_unwelcome =
            known.map_or(self.sessions.all.len() >= SESSIONS_MAX, |known| hello.attempt <= known.attempt);
        if is_unwelcome || hello.claims.len() > LEASES_MAX {
            return self.emit(Action::Close(connection));
        }
        if known.is_none() {
            let timeout_ms = u64::try_from(self.config.session_timeout.as_millis()).unwrap_or(u64::MAX);
            let stored = format::Session { number: self.store.open_sequence(), entity, timeout_ms };
            self.put(&Key::Session(client), &stored);
            self.sessions.insert(client, Session::new(stored, self.now.time), true);
        }
        self.close_connection(client);
        self.sessions.connections.insert(connection, client);
        let now = self.now.time;
        let session = self.session(client);
        (session.connection, session.access, session.attempt) = (Some(connection), access, hello.attempt);
        session.renew(now);
        let format::Session { number, timeout_ms, .. } = session.stored;
        self.send(client, ServerMessage::Welcome { session: number, timeout_ms, may_write: access.write });
        // A first `Hello` has nothing to claim.
        self.reclaim(client, if hello.session.is_some() { &hello.claims } else { &[] });
        if self.sessions.awaited.remove(&client) {
            self.jobs.wake_stalled();
        }
    }

    pub(super) fn handle_message(&mut self, connection: ConnectionId, message: ClientMessage) {
        let Some(&client) = self.sessions.connections.get(&connection) else { return };
        let now = self.now.time;
        let session = self.session(client);
        match message {
            ClientMessage::Goodbye => self.end_session(client),
            _ if session.phase != Phase::Open => {}
            ClientMessage::Renew(stamp) => {
                if !session.renew(now) {
                    tracing::debug!(client, "the client is not renewed, because it does not return a lease");
                } else if self.is_planted(PlantedBug::RenewalUnconfirmed) {
                    self.immediate.push(Action::Send(connection, ServerMessage::Renewed(stamp)));
                } else {
                    self.sessions.unconfirmed.insert(connection, stamp);
                }
            }
            ClientMessage::Request(request)
                if request.slot < SLOTS && !session.requests.contains_key(&request.slot) =>
            {
                self.counts.requests += 1;
                let slot = request.slot;
                let job = self.jobs.spawn(Work::Request { client, request });
                self.session(client).requests.insert(slot, job);
            }
            ClientMessage::Release(releases) => releases.iter().for_each(|release| self.release(client, release)),
            ClientMessage::Hello(_) | ClientMessage::Request(_) => {
                tracing::warn!(client, "closing the connection of a client that violates the protocol");
                self.close_connection(client);
            }
        }
    }

    /// Forgets a connection and its requests. The session and its leases stay.
    pub(super) fn disconnect(&mut self, connection: ConnectionId) {
        let Some(client) = self.sessions.connections.remove(&connection) else { return };
        self.sessions.unconfirmed.remove(&connection);
        let session = self.session(client);
        session.connection = None;
        mem::take(&mut session.requests).into_values().for_each(|job| self.cancel(job));
    }

    fn close_connection(&mut self, client: u64) {
        if let Some(connection) = self.session(client).connection {
            self.disconnect(connection);
            self.emit(Action::Close(connection));
        }
    }

    /// Starts the read that proves that this MDS still owned the volume after the renewals arrived.
    pub(super) fn confirm_renewals(&mut self) {
        if self.sessions.confirming.is_empty() && !self.sessions.unconfirmed.is_empty() {
            self.sessions.confirming = mem::take(&mut self.sessions.unconfirmed);
            self.start_now(Purpose::Confirm, Io::Confirm);
        }
    }

    pub(super) fn finish_confirmation(&mut self) {
        for (connection, stamp) in mem::take(&mut self.sessions.confirming) {
            if self.sessions.connections.contains_key(&connection) {
                self.immediate.push(Action::Send(connection, ServerMessage::Renewed(stamp)));
            }
        }
    }

    /// Evicts the clients that have been silent for too long.
    pub(super) fn check_sessions(&mut self) {
        let now = self.now.time;
        let gap = now.since(mem::replace(&mut self.sessions.ticked_at, now));
        let divisor = if self.is_planted(PlantedBug::EvictedEarly) { 4 } else { 1 };
        let mut expired = Vec::new();
        for (&client, session) in &mut self.sessions.all {
            if gap >= PAUSE_MIN {
                session.renewed_at = (session.renewed_at + gap).min(now);
            }
            let silence = now.since(session.renewed_at);
            if session.phase != Phase::Fencing
                && silence >= session.timeout() / divisor
                && (session.phase == Phase::Revoked
                    || self.sessions.awaited.contains(&client)
                    || session.is_lock_wanted
                    || !session.recalls.is_empty()
                    || (session.held.is_empty() && self.locks.keys().all(|key| key.2 != client))
                    || silence >= session.timeout().saturating_mul(SILENCE_TIMEOUTS))
            {
                tracing::warn!(client, entity = session.stored.entity, ?silence, "evicting an unresponsive client");
                expired.push(client);
            }
        }
        self.counts.evictions += expired.len() as u64;
        expired.into_iter().for_each(|client| self.end_session(client));
    }

    /// Evicts a client at an operator's request, and waits until its session has ended.
    pub(super) fn evict(&mut self, job: &mut Job, client: u64) -> Step<()> {
        let is_first_run = !mem::replace(&mut job.has_begun, true);
        let Some(session) = self.sessions.all.get_mut(&client) else {
            return if is_first_run { Err(Errno::ENOENT.into()) } else { Ok(()) };
        };
        if job.client == Some(client) {
            return Err(Errno::EINVAL.into());
        }
        if session.phase == Phase::Open {
            session.phase = Phase::Revoked;
            self.counts.evictions += 1;
            self.send(client, ServerMessage::Ended);
        }
        Err(self.jobs.stall(job))
    }

    /// Ends the session of a client that no longer trusts its cache. A client that might still write is fenced first.
    pub(super) fn end_session(&mut self, client: u64) {
        let session = self.session(client);
        if mem::replace(&mut session.phase, Phase::Fencing) == Phase::Fencing {
            return;
        }
        mem::take(&mut session.requests).into_values().for_each(|job| self.cancel(job));
        if self.grants_of(client).is_empty() || self.is_planted(PlantedBug::WriterNotFenced) {
            self.remove_session(client);
        } else {
            // To an MDS that has been replaced, every client seems silent. It must not blocklist them.
            self.start_now(Purpose::BeforeFence(client), Io::Confirm);
        }
    }

    pub(super) fn remove_session(&mut self, client: u64) {
        self.delete(&Key::Session(client));
        for slot in mem::take(&mut self.session(client).completed).into_keys() {
            self.delete(&Key::Completed(client, slot));
        }
        self.remove_locks(client);
        self.grants_of(client).into_iter().for_each(|ino| self.end_grant(ino, Ending::Probe));
        self.reclaim(client, &[]);
        self.send(client, ServerMessage::Ended);
        self.close_connection(client);
        self.sessions.all.remove(&client);
        self.sessions.awaited.remove(&client);
        self.jobs.wake_stalled();
        self.store.end_record();
    }
}
