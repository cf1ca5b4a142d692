//! The life of a session: opening, reclaim after a failover, succession and eviction.

use std::{collections::BTreeSet, mem};

use super::{
    Purpose, Server,
    jobs::{Job, Step, Work},
};
use crate::{
    Action, ConnectionId, Errno, Io, NAME_BYTES_MAX, Peer, PlantedBug,
    deferred::ALL_EXCLUSIVE,
    format::{self, Key, Profile},
    protocol::{Claim, ClientMessage, Hello, Identity, LEASES_MAX, Operation, Request, SLOTS, ServerMessage},
    sessions::{Locks, Phase, Session},
};

/// Sessions of one volume.
const SESSIONS_MAX: usize = 4096;
/// Late recalls that health lists for one volume, and waiting clients that it lists for each.
const LISTED_MAX: usize = 3;

fn has_valid_slot(request: &Request) -> bool {
    if matches!(request.operation, Operation::Apply(_)) { request.slot == SLOTS } else { request.slot < SLOTS }
}

impl Server {
    pub(super) fn session(&mut self, client: u64) -> &mut Session {
        self.sessions.existing(client)
    }

    pub(super) fn send(&mut self, client: u64, message: ServerMessage) {
        if let Some(connection) = self.session(client).connection() {
            self.emit(Action::Send(connection, message));
        }
    }

    pub(super) fn handle_hello(&mut self, connection: ConnectionId, peer: Peer, hello: &Hello) {
        let (Peer { client, entity, access }, now) = (peer, self.now.time);
        if self.refuse_lost_history(connection, client, hello) {
            return;
        }
        // The open files and the cache of such a client describe another history. An older client names no position.
        let is_ahead = hello.session.is_some() && self.note_lost_history(&hello.claims);
        if is_ahead && self.sessions.get(client).is_some_and(|known| !known.is_over_for(hello)) {
            tracing::warn!(client, "evicting a client that has used a later state of the volume");
            self.end_session(client, Locks::Release);
        }
        let known = self.sessions.get(client);
        if known.map_or(hello.session.is_some() || self.is_draining, |known| known.is_over_for(hello)) {
            self.emit(Action::Send(connection, ServerMessage::Ended));
            return self.emit(Action::Close(connection));
        }
        let is_unwelcome =
            known.map_or(self.sessions.count() >= SESSIONS_MAX, |known| known.has_newer_connection_than(hello));
        if is_unwelcome || hello.claims.len() > LEASES_MAX {
            return self.emit(Action::Close(connection));
        }
        if known.is_none() {
            let timeout_ms = u64::try_from(self.config.session_timeout.as_millis()).unwrap_or(u64::MAX);
            let stored = format::Session { number: self.store.open_sequence(), entity, timeout_ms };
            self.put(&Key::Session(client), &stored);
            self.sessions.insert(client, stored, now, true);
            // If the volume returns with the memory to before this session, only its timeline shows that.
            self.timelines.is_due = true;
        }
        self.close_connection(client);
        self.sessions.connect(client, connection, access, hello.attempt);
        self.session(client).renew(now);
        let &format::Session { number, timeout_ms, .. } = self.session(client).stored();
        self.session(client).has_extensions = hello.claims.contains(&Claim::EXTENSIONS);
        self.session(client).reads_packed_holes = hello.claims.contains(&Claim::PACKED_HOLES);
        self.session(client).wants_positions = hello.claims.contains(&Claim::POSITIONS);
        for request in [Claim::EXTENSIONS, Claim::MORE_CHANGES] {
            if hello.claims.contains(&request) {
                self.send(client, ServerMessage::Extensions);
            }
        }
        self.send(client, ServerMessage::Welcome { session: number, timeout_ms, may_write: self.may_write(client) });
        // A first `Hello` has nothing to claim.
        self.reclaim(client, if hello.session.is_some() { &hello.claims } else { &[] });
    }

    pub(super) fn handle_message(&mut self, connection: ConnectionId, message: ClientMessage) {
        let Some(client) = self.sessions.client_of(connection) else { return };
        let session = self.sessions.existing(client);
        match message {
            ClientMessage::Goodbye => self.end_session(client, Locks::Release),
            ClientMessage::Retire => self.end_session(client, Locks::Retain),
            _ if session.phase() != Phase::Open => {}
            ClientMessage::Renew(stamp) => {
                session.renew(self.now.time);
                self.limit_leases(client);
                if self.is_planted(PlantedBug::RenewalUnconfirmed) {
                    self.immediate.push(Action::Send(connection, ServerMessage::Renewed(stamp)));
                } else {
                    self.sessions.queue_renewal(connection, stamp);
                }
            }
            ClientMessage::Request(request)
                if has_valid_slot(&request) && !session.requests.contains_key(&request.slot) =>
            {
                self.counts.requests += 1;
                session.requests.insert(request.slot, self.jobs.spawn(Work::Request { client, request }));
            }
            ClientMessage::Release(releases) => releases.iter().for_each(|release| self.release(client, release)),
            ClientMessage::Identify(identity) if identity.name.len() <= NAME_BYTES_MAX => {
                self.identify(client, identity)
            }
            ClientMessage::Hello(_)
            | ClientMessage::Request(_)
            | ClientMessage::Identify(_)
            | ClientMessage::Salvage { .. } => {
                tracing::warn!(client, "closing the connection of a client that violates the protocol");
                self.close_connection(client);
            }
        }
    }

    fn identify(&mut self, client: u64, Identity { name, predecessor, retention_ms }: Identity) {
        if self.sessions.is_identified(client) {
            return;
        }
        let profile = Profile { name, retention_ms, is_retired: false };
        self.put_profile(client, profile.clone());
        for old in self.sessions.named(client, &predecessor) {
            self.put_profile(old, profile.clone());
            self.end_session(old, Locks::Retain);
        }
    }

    fn put_profile(&mut self, client: u64, profile: Profile) {
        self.put(&Key::Profile(client), &profile);
        self.sessions.set_profile(client, profile, self.now.time);
    }

    /// Forgets a connection and its requests. The session and its leases stay.
    pub(super) fn disconnect(&mut self, connection: ConnectionId) {
        if let Some(client) = self.sessions.disconnect(connection) {
            self.cancel_requests(client);
        }
    }

    fn cancel_requests(&mut self, client: u64) {
        mem::take(&mut self.session(client).requests).into_values().for_each(|job| self.cancel(job));
        self.end_pause(client);
    }

    pub(super) fn close_connection(&mut self, client: u64) {
        if let Some(connection) = self.session(client).connection() {
            self.disconnect(connection);
            self.emit(Action::Close(connection));
        }
    }

    /// Starts the read that proves that this MDS still owned the volume after the renewals arrived.
    pub(super) fn confirm_renewals(&mut self) {
        if self.sessions.start_confirmation() {
            self.start_now(Purpose::Confirm(self.now.time), Io::Confirm);
        }
    }

    pub(super) fn finish_confirmation(&mut self) {
        for (connection, stamp) in self.sessions.finish_confirmation() {
            self.immediate.push(Action::Send(connection, ServerMessage::Renewed(stamp)));
        }
    }

    /// Evicts the clients that have been silent for too long. A client that renews is never evicted.
    pub(super) fn check_sessions(&mut self) {
        let (now, timeout) = (self.now.time, self.config.session_timeout);
        // A client renews only after its `Welcome`, which waits for the journal.
        self.sessions.tick(now, self.appending_since.is_none_or(|since| now.since(since) < timeout / 4));
        let now = if self.is_planted(PlantedBug::EvictedEarly) { now + timeout * 3 / 4 } else { now };
        let may_linger =
            |client| !self.leases.has_recalls(client) && (self.leases.count_of(client) > 0 || self.has_locks(client));
        for client in self.sessions.expired(now, may_linger) {
            let session = self.session(client);
            if matches!(session.phase(), Phase::Retired(_)) {
                self.end_session(client, Locks::Release);
            } else {
                tracing::warn!(client, entity = session.stored().entity, "evicting an unresponsive client");
                self.counts.evictions += 1;
                self.end_session(client, Locks::Retain);
            }
        }
    }

    /// Describes the first few leases that have not been returned within the session timeout, with their waiters.
    pub fn late_releases(&self) -> Vec<String> {
        let describe = |(client, ino)| {
            let waiters: BTreeSet<u64> = self.jobs.clients_waiting_for(ino).collect();
            let waiters: Vec<String> = waiters.iter().take(LISTED_MAX).map(|id| format!("client {id}")).collect();
            let waiters = if waiters.is_empty() { "none".to_owned() } else { waiters.join(", ") };
            let lease =
                if ino == ALL_EXCLUSIVE { "exclusive leases".to_owned() } else { format!("lease on inode {ino}") };
            format!("client {client} has not returned its {lease} (waiting: {waiters})")
        };
        self.leases.late_recalls(self.now.time, self.config.session_timeout).take(LISTED_MAX).map(describe).collect()
    }

    /// Evicts a client at an operator's request, and waits until its session has ended.
    pub(super) fn evict(&mut self, job: &mut Job, client: u64) -> Step<()> {
        let is_first_run = !mem::replace(&mut job.has_begun, true);
        match self.sessions.get(client).map(Session::phase) {
            None if is_first_run => return Err(Errno::ENOENT.into()),
            _ if job.client == Some(client) => return Err(Errno::EINVAL.into()),
            Some(Phase::Open) => {
                self.session(client).revoke();
                self.counts.evictions += 1;
                self.send(client, ServerMessage::Ended);
            }
            Some(Phase::Retired(_)) => self.end_session(client, Locks::Release),
            None | Some(Phase::Revoked | Phase::Fencing(_)) => {}
        }
        if self.sessions.get(client).is_some() { Err(self.jobs.stall(job)) } else { Ok(()) }
    }

    /// Ends the session of a client that no longer trusts its cache. A client that might still write is fenced first.
    pub(super) fn end_session(&mut self, client: u64, locks: Locks) {
        if !self.session(client).start_fencing(locks) {
            return;
        }
        self.cancel_requests(client);
        if self.grants.files_of(client).is_empty() || self.is_planted(PlantedBug::WriterNotFenced) {
            self.finish_session(client);
        } else {
            // To an MDS that has been replaced, every client seems silent. It must not blocklist them.
            self.start_now(Purpose::BeforeFence(client), Io::Confirm);
        }
    }

    /// Removes or retires the session of a client that can no longer write.
    pub(super) fn finish_session(&mut self, client: u64) {
        let has_locks = self.has_locks(client) && !self.is_draining;
        let session = self.session(client);
        let is_retired = has_locks && session.phase() == Phase::Fencing(Locks::Retain) && session.retains_locks();
        let profile = session.profile().cloned();
        for slot in mem::take(&mut session.completed).into_keys() {
            self.delete(&Key::Completed(client, slot));
        }
        match profile {
            Some(profile) if is_retired => self.put_profile(client, Profile { is_retired, ..profile }),
            Some(_) => self.delete(&Key::Profile(client)),
            None => {}
        }
        if !is_retired {
            self.delete(&Key::Session(client));
            self.remove_locks(client);
        }
        self.reclaim(client, &[]);
        self.send(client, ServerMessage::Ended);
        self.close_connection(client);
        if !is_retired {
            self.sessions.remove(client);
        }
        self.store.end_record();
    }
}
