//! The session table: connections, renewals, timeouts and succession.
//!
//! A client trusts its cache for one timeout after it sent a renewal that the MDS confirmed. The MDS counts the same
//! timeout from the receipt of that renewal, and a new MDS counts it from its first read of the journal.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use types::Time;

use crate::{
    Access, ConnectionId,
    format::{self, Completed, Profile},
    protocol::Hello,
};

/// Timeouts after which a silent client is evicted although no other client waits for it.
const SILENCE_TIMEOUTS: u32 = 15;
/// A longer gap between ticks means that the MDS itself was paused.
const PAUSE_MIN: Duration = Duration::from_secs(2);
/// How long a successor has to take a retired session's locks: the NFS grace period, and time for the server's start.
const GRACE: Duration = Duration::from_secs(100);
/// The longest time for which a retired session waits for a successor.
const RETENTION_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Open,
    /// An operator has evicted the client. The session ends when the client confirms that, or at the timeout.
    Revoked,
    /// The client is being blocklisted.
    Fencing(Locks),
    /// Only the locks remain, until this time.
    Retired(Time),
}

/// What happens to the locks of a session that ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Locks {
    Release,
    /// If the session has asked for that, its locks are kept for a successor.
    Retain,
}

#[derive(Debug)]
pub(crate) struct Session {
    pub completed: BTreeMap<u8, Completed>,
    /// The job of each slot in use.
    pub requests: BTreeMap<u8, u64>,
    /// The client has requested the protocol extensions.
    pub has_extensions: bool,
    pub reads_packed_holes: bool,
    pub wants_positions: bool,
    /// The batch of the newest position that this MDS has sent to the client.
    pub sent_batch: Option<u64>,
    /// The client has used a state that the volume has lost.
    pub has_lost_history: bool,
    /// The requests for attributes since the client began to list a directory that exceeds the cache.
    pub attribute_requests: u64,
    stored: format::Session,
    /// `None` for a client that uses only the protocol of release 3.
    profile: Option<Profile>,
    access: Access,
    connection: Option<ConnectionId>,
    /// Another client has asked for one of this client's locks since the last renewal.
    is_lock_wanted: bool,
    attempt: u64,
    renewed_at: Time,
    phase: Phase,
}

impl Session {
    pub fn stored(&self) -> &format::Session {
        &self.stored
    }

    pub fn profile(&self) -> Option<&Profile> {
        self.profile.as_ref()
    }

    pub fn name(&self) -> Option<&str> {
        self.profile().map(|profile| profile.name.as_str()).filter(|name| !name.is_empty())
    }

    pub fn retains_locks(&self) -> bool {
        self.name().is_some() && self.profile().is_some_and(|profile| profile.retention_ms > 0)
    }

    pub fn access(&self) -> Access {
        self.access
    }

    pub fn connection(&self) -> Option<ConnectionId> {
        self.connection
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether the `Hello` belongs to a session that has ended.
    pub fn is_over_for(&self, hello: &Hello) -> bool {
        self.phase != Phase::Open || hello.session.is_some_and(|number| number != self.stored.number)
    }

    pub fn has_newer_connection_than(&self, hello: &Hello) -> bool {
        hello.attempt <= self.attempt
    }

    pub fn renew(&mut self, now: Time) {
        (self.renewed_at, self.is_lock_wanted) = (now, false);
    }

    pub fn note_lock_wanted(&mut self) {
        self.is_lock_wanted = true;
    }

    pub fn revoke(&mut self) {
        self.phase = Phase::Revoked;
    }

    /// Returns false if the client is already being fenced. The first cause decides what happens to the locks: a replaced
    /// server that notices the blocklist sends `Goodbye`, which must not release the locks of its successor.
    pub fn start_fencing(&mut self, locks: Locks) -> bool {
        self.phase = match self.phase {
            Phase::Fencing(_) => return false,
            Phase::Revoked => Phase::Fencing(Locks::Release),
            Phase::Open | Phase::Retired(_) => Phase::Fencing(locks),
        };
        true
    }
}

#[derive(Debug)]
pub(crate) struct Sessions {
    all: BTreeMap<u64, Session>,
    connections: BTreeMap<ConnectionId, u64>,
    /// The clients of the previous MDS that have not reported their leases. No job runs while there is one.
    awaited: BTreeSet<u64>,
    /// Renewals that wait for the next confirmation, and those that the one in flight covers.
    unconfirmed: BTreeMap<ConnectionId, u64>,
    confirming: BTreeMap<ConnectionId, u64>,
    ticked_at: Time,
}

impl Sessions {
    pub fn new(now: Time) -> Self {
        let (all, connections, awaited, unconfirmed, confirming) = Default::default();
        Self { all, connections, awaited, unconfirmed, confirming, ticked_at: now }
    }

    pub fn insert(&mut self, client: u64, stored: format::Session, now: Time, has_reclaimed: bool) {
        let session = Session {
            completed: BTreeMap::new(),
            attribute_requests: 0,
            requests: BTreeMap::new(),
            has_extensions: false,
            reads_packed_holes: false,
            wants_positions: false,
            sent_batch: None,
            has_lost_history: false,
            stored,
            profile: None,
            access: Access::default(),
            connection: None,
            is_lock_wanted: false,
            attempt: 0,
            renewed_at: now,
            phase: Phase::Open,
        };
        self.all.insert(client, session);
        self.awaited.extend((!has_reclaimed).then_some(client));
    }

    pub fn remove(&mut self, client: u64) {
        self.all.remove(&client);
        self.awaited.remove(&client);
    }

    pub fn get(&self, client: u64) -> Option<&Session> {
        self.all.get(&client)
    }

    /// The session of a client that has a request, a lease or a connection.
    pub fn existing(&mut self, client: u64) -> &mut Session {
        self.all.get_mut(&client).expect("requests, leases and connections end with their session")
    }

    pub fn iter(&self) -> impl Iterator<Item = (u64, &Session)> {
        self.all.iter().map(|(&client, session)| (client, session))
    }

    pub fn count(&self) -> usize {
        self.all.len()
    }

    pub fn is_reclaiming(&self) -> bool {
        !self.awaited.is_empty()
    }

    pub fn client_of(&self, connection: ConnectionId) -> Option<u64> {
        self.connections.get(&connection).copied()
    }

    pub fn connect(&mut self, client: u64, connection: ConnectionId, access: Access, attempt: u64) {
        self.connections.insert(connection, client);
        self.awaited.remove(&client);
        let session = self.existing(client);
        (session.connection, session.access, session.attempt) = (Some(connection), access, attempt);
    }

    /// Returns the client that had the connection.
    pub fn disconnect(&mut self, connection: ConnectionId) -> Option<u64> {
        let client = self.connections.remove(&connection)?;
        self.unconfirmed.remove(&connection);
        self.existing(client).connection = None;
        Some(client)
    }

    pub fn queue_renewal(&mut self, connection: ConnectionId, stamp: u64) {
        self.unconfirmed.insert(connection, stamp);
    }

    /// Returns whether a confirmation of the queued renewals must start now.
    pub fn start_confirmation(&mut self) -> bool {
        let is_due = self.confirming.is_empty() && !self.unconfirmed.is_empty();
        if is_due {
            self.confirming = mem::take(&mut self.unconfirmed);
        }
        is_due
    }

    /// Returns the stamps of the confirmed renewals.
    pub fn finish_confirmation(&mut self) -> BTreeMap<ConnectionId, u64> {
        self.confirming.retain(|connection, _| self.connections.contains_key(connection));
        mem::take(&mut self.confirming)
    }

    /// Whether the client has sent `Identify`.
    pub fn is_identified(&self, client: u64) -> bool {
        self.get(client).is_some_and(|session| session.profile.is_some())
    }

    /// A retired profile starts the time for which the locks are kept.
    pub fn set_profile(&mut self, client: u64, profile: Profile, now: Time) {
        let (is_retired, retention) = (profile.is_retired, Duration::from_millis(profile.retention_ms));
        self.existing(client).profile = Some(profile);
        if is_retired {
            self.awaited.remove(&client);
            let has_successor = self.iter().any(|(other, _)| self.succeeds(other, client));
            let kept = if has_successor { GRACE } else { retention.clamp(GRACE, RETENTION_MAX) };
            self.existing(client).phase = Phase::Retired(now + kept);
        }
    }

    /// The other sessions of the client's entity that have this name.
    pub fn named(&self, client: u64, name: &str) -> Vec<u64> {
        let entity = &self.all[&client].stored.entity;
        let found = self.iter().filter(|(_, other)| other.name() == Some(name) && other.stored.entity == *entity);
        found.map(|(other, _)| other).filter(|&other| other != client).collect()
    }

    /// Whether `client` may take the locks of `holder`. A replaced server that still runs starts a new session with the
    /// same name, so only the oldest open session of that name is the successor.
    pub fn succeeds(&self, client: u64, holder: u64) -> bool {
        let (new, old) = (&self.all[&client], &self.all[&holder]);
        let is_candidate = |session: &Session| {
            session.phase == Phase::Open && (session.name(), &session.stored.entity) == (old.name(), &old.stored.entity)
        };
        matches!(old.phase, Phase::Retired(_) | Phase::Fencing(Locks::Retain))
            && old.name().is_some()
            && is_candidate(new)
            && !self.all.values().any(|other| other.stored.number < new.stored.number && is_candidate(other))
    }

    /// Advances the time. While the MDS is paused or cannot serve, the time does not count against any client.
    pub fn tick(&mut self, now: Time, is_serving: bool) {
        let gap = now.since(mem::replace(&mut self.ticked_at, now));
        if gap < PAUSE_MIN && is_serving {
            return;
        }
        for session in self.all.values_mut() {
            session.renewed_at = (session.renewed_at + gap).min(now);
            if let Phase::Retired(until) = &mut session.phase {
                *until = *until + gap;
            }
        }
    }

    /// The sessions that must end. `may_linger` says whether a silent client holds state that no request waits for.
    pub fn expired(&self, now: Time, may_linger: impl Fn(u64) -> bool) -> Vec<u64> {
        let is_expired = |&(client, session): &(u64, &Session)| {
            let (silence, timeout) = (now.since(session.renewed_at), Duration::from_millis(session.stored.timeout_ms));
            match session.phase {
                Phase::Fencing(_) => false,
                Phase::Retired(until) => now >= until,
                _ if silence < timeout => false,
                Phase::Open if !self.awaited.contains(&client) && !session.is_lock_wanted && may_linger(client) => {
                    silence >= timeout.saturating_mul(SILENCE_TIMEOUTS)
                }
                Phase::Open | Phase::Revoked => true,
            }
        };
        self.iter().filter(is_expired).map(|(client, _)| client).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_goodbye_during_fencing_leaves_the_locks_to_the_successor() {
        let mut sessions = Sessions::new(Time::ZERO);
        for client in [1, 2] {
            let stored = format::Session { number: client, entity: "client.nfs".to_owned(), timeout_ms: 20_000 };
            sessions.insert(client, stored, Time::ZERO, true);
            let profile = Profile { name: "server".into(), retention_ms: 1, is_retired: false };
            sessions.set_profile(client, profile, Time::ZERO);
        }
        assert!(sessions.existing(1).start_fencing(Locks::Retain));
        assert!(!sessions.existing(1).start_fencing(Locks::Release));
        assert!(sessions.succeeds(2, 1));
    }
}
