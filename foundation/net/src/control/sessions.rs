//! The server's sessions: who proved the key, under which number, with which counters used.
//!
//! Both tables are bounded; the least recently used goes first. A client whose session is gone is told so before its
//! request is looked at, and makes a new one.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use auth::{EntityKey, Generation};
use bytes::Bytes;
use platform::{random_bytes, random_number};
use tokio::time::Instant;
use types::EntityKind;

use super::{
    ControlPeer,
    replay::ReplayWindow,
    sealed::{Purpose, Sealed},
};
use crate::{
    ClientAccess, Identity, Refusal, RefusalReason,
    access::Candidate,
    greeting::{Block, Greeting, Role, Step, decode_step, encode_proof},
    proof::{Prover, SessionKey, Transcript},
};

/// Sessions kept, at about 800 bytes each: the daemons and clients of a cluster with 10,000 OSDs fit several times.
const SESSIONS_MAX: usize = 65_536;
/// Sessions kept however idle they are. Every command leaves one behind, so further ones stay only while they are used.
const SESSIONS_MIN: usize = 8192;
/// The time without a call after which a session is idle.
const IDLE_TIME: Duration = Duration::from_secs(600);
/// New sessions between two sweeps. A sweep visits all sessions under the lock.
const SWEEP_SESSIONS: usize = 1024;
/// Handshakes between their two calls.
const HANDSHAKES_MAX: usize = 1024;
/// How long the second call may take to come.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

struct Handshake {
    transcript: Transcript,
    greeting: Greeting,
    candidate: Candidate,
    begun: Instant,
}

/// A proved client.
pub(super) struct ServerSession {
    pub(super) peer: ControlPeer,
    pub(super) key: SessionKey,
    /// What was proved.
    secret: EntityKey,
    method: u8,
    /// The generation of the ticket, if the peer presented one.
    generation: Option<Generation>,
    counters: Mutex<ReplayWindow>,
    used: Mutex<Instant>,
}

#[derive(Default)]
struct Tables {
    handshakes: BTreeMap<u64, Handshake>,
    sessions: BTreeMap<u64, Arc<ServerSession>>,
    /// The sessions that the last sweep has left.
    kept: usize,
}

impl Tables {
    /// Makes room for one more session.
    fn sweep_if_due(&mut self, now: Instant) {
        if self.sessions.len() < self.kept.max(SESSIONS_MIN) + SWEEP_SESSIONS {
            return;
        }
        let used = |session: &ServerSession| *session.used.lock().unwrap_or_else(PoisonError::into_inner);
        let mut ages: Vec<(Duration, u64)> =
            self.sessions.iter().map(|(number, session)| (now.duration_since(used(session)), *number)).collect();
        let active = ages.iter().filter(|(age, _)| *age < IDLE_TIME).count();
        self.kept = active.clamp(SESSIONS_MIN, SESSIONS_MAX - SWEEP_SESSIONS);
        if self.kept < ages.len() {
            ages.select_nth_unstable(self.kept);
            for (_, number) in &ages[self.kept..] {
                self.sessions.remove(number);
            }
        }
    }
}

/// The tables and who this server is.
pub(super) struct Sessions {
    identity: Identity,
    access: ClientAccess,
    tables: Mutex<Tables>,
}

/// Why a message is not believed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    /// Its session is none here any more; the client makes a new one.
    NoSession(&'static str),
    /// Somebody changed it on the way, made it up or sent it again.
    Forged(&'static str),
}

fn internal(error: types::Error) -> Refusal {
    Refusal::new(RefusalReason::Other, error.message)
}

impl Sessions {
    pub(super) fn new(identity: Identity, access: ClientAccess) -> Self {
        Self { identity, access, tables: Mutex::default() }
    }

    /// The first call: the client's greeting for a number and the server's greeting.
    pub(super) fn hello(&self, connector: &Block, attachment: &[u8]) -> Result<(u64, Block), Refusal> {
        let Step::Greeting(greeting) = decode_step(connector)? else {
            return Err(Refusal::new(RefusalReason::Malformed, "expected a greeting"));
        };
        greeting.check(&self.identity, Role::Connector)?;
        let candidate = self.access.candidate(&self.identity, &greeting, attachment)?;
        let challenge = random_bytes().map_err(internal)?;
        let acceptor = Greeting::of_acceptor(&self.identity, &greeting, challenge).encode();
        let number = random_number().map_err(internal)?;
        let begun = Instant::now();
        let mut tables = self.tables.lock().unwrap_or_else(PoisonError::into_inner);
        tables.handshakes.retain(|_, handshake| handshake.begun + HANDSHAKE_TIMEOUT > begun);
        if tables.handshakes.len() >= HANDSHAKES_MAX {
            // Refusing the new one would let one unauthenticated peer keep all others out.
            let oldest =
                tables.handshakes.iter().min_by_key(|(_, handshake)| handshake.begun).map(|(number, _)| *number);
            oldest.and_then(|number| tables.handshakes.remove(&number));
        }
        let transcript = Transcript { connector: *connector, acceptor, attachment: Bytes::copy_from_slice(attachment) };
        tables.handshakes.insert(number, Handshake { transcript, greeting: *greeting, candidate, begun });
        Ok((number, acceptor))
    }

    /// The second call: the client's proof for the server's. Then the number names a session.
    pub(super) fn prove(&self, number: u64, block: &Block) -> Result<(Block, EntityKind), Refusal> {
        let Step::Proof(proof) = decode_step(block)? else {
            return Err(Refusal::new(RefusalReason::Malformed, "a proof is expected"));
        };
        let mut tables = self.tables.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(Handshake { transcript, greeting, candidate, .. }) = tables.handshakes.remove(&number) else {
            return Err(Refusal::new(RefusalReason::Other, "the handshake took too long; try again"));
        };
        let own = &self.identity;
        let Candidate { secrets, rights } = candidate;
        let Some(secret) = secrets.into_iter().find(|key| transcript.is_proof(key, Prover::Connector, &proof)) else {
            let (entity, what) = (&greeting.entity, greeting.secret_name());
            let message = format!("{entity} did not prove {what} that {} has", own.entity);
            return Err(Refusal::new(RefusalReason::WrongKey, message));
        };
        tables.sweep_if_due(Instant::now());
        let answer = encode_proof(&transcript.prove(&secret, Prover::Acceptor));
        let kind = greeting.entity.kind;
        let session = ServerSession {
            peer: ControlPeer { entity: greeting.entity, release: greeting.release },
            key: transcript.session_key(&secret),
            secret,
            method: greeting.method,
            generation: rights.map(|rights| rights.generation),
            counters: Mutex::new(ReplayWindow::new()),
            used: Mutex::new(Instant::now()),
        };
        tables.sessions.insert(number, Arc::new(session));
        Ok((answer, kind))
    }

    /// Whether what the session's client proved is still its key: one that was taken away ends its sessions.
    fn is_good(&self, session: &ServerSession) -> bool {
        if let (ClientAccess::Tickets(tickets), Some(generation)) = (&self.access, session.generation) {
            return tickets.is_good(generation);
        }
        let keys = self.access.valid_keys(&self.identity, &session.peer.entity, session.method);
        keys.is_ok_and(|keys| keys.contains(&session.secret))
    }

    /// Who sent the message, its counter and its body; or why it is not believed.
    pub(super) fn open(
        &self,
        message: Bytes,
        purpose: Purpose,
    ) -> Result<(Arc<ServerSession>, u64, u64, Bytes), Doubt> {
        let sealed = Sealed::split(message).ok_or(Doubt::Forged("the message has no authentication tag"))?;
        let (number, counter) = (sealed.session, sealed.counter);
        let session = {
            let tables = self.tables.lock().unwrap_or_else(PoisonError::into_inner);
            tables.sessions.get(&number).cloned().ok_or(Doubt::NoSession("the session is not known here"))?
        };
        if !self.is_good(&session) {
            return Err(Doubt::NoSession("the session's key is no longer valid"));
        }
        let body = sealed.open(&session.key, purpose).ok_or(Doubt::Forged("the authentication tag does not match"))?;
        // Only now: a forged message must not use up the counter of a true one.
        if !session.counters.lock().unwrap_or_else(PoisonError::into_inner).take(counter) {
            return Err(Doubt::Forged("the message is a replay"));
        }
        *session.used.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        Ok((session, number, counter, body))
    }
}

#[cfg(test)]
mod tests {
    use types::{BootNonce, ClusterId, Uuid};

    use super::{super::sealed::seal, *};
    use crate::ClusterKey;

    fn identity(name: &str) -> Identity {
        Identity {
            cluster: ClusterId(Uuid([1; 16])),
            entity: name.parse().expect("a name"),
            nonce: BootNonce(5),
            credential: ClusterKey::new([3; 32]).into(),
        }
    }

    fn client_session(sessions: &Sessions) -> (u64, SessionKey) {
        let own = identity("client.admin");
        let connector = Greeting::of_connector(&own, (None, None), [9; 32]).encode();
        let secret = own.credential.secret();
        let (number, acceptor) = sessions.hello(&connector, &[]).expect("welcome");
        let transcript = Transcript { connector, acceptor, attachment: Bytes::new() };
        let proof = encode_proof(&transcript.prove(&secret, Prover::Connector));
        sessions.prove(number, &proof).expect("proved");
        assert!(sessions.prove(number, &proof).is_err(), "a proof is good once");
        (number, transcript.session_key(&secret))
    }

    #[test]
    fn a_message_is_believed_once_from_whom_sealed_it_and_for_what() {
        let sessions = Sessions::new(identity("mon.a"), ClientAccess::ClusterKey);
        let (number, key) = client_session(&sessions);
        let message = seal(&key, Purpose::Call, number, 1, b"body");
        let refused = |message: Bytes, purpose| sessions.open(message, purpose).map(drop).expect_err("must not pass");
        let is_another = Doubt::Forged("the authentication tag does not match");
        assert_eq!(refused(message.clone(), Purpose::Subscribe), is_another);
        for index in 8..message.len() {
            let mut changed = message.to_vec();
            changed[index] ^= 1;
            assert_eq!(refused(Bytes::from(changed), Purpose::Call), is_another, "byte {index}");
        }
        let (session, _, counter, body) = sessions.open(message.clone(), Purpose::Call).expect("believed");
        assert_eq!((session.peer.entity.to_string().as_str(), counter, &body[..]), ("client.admin", 1, &b"body"[..]));
        assert_eq!(refused(message, Purpose::Call), Doubt::Forged("the message is a replay"));
        let stranger = seal(&key, Purpose::Call, number ^ 1, 2, b"body");
        assert_eq!(refused(stranger, Purpose::Call), Doubt::NoSession("the session is not known here"));
        assert_eq!(
            refused(Bytes::from_static(&[0; 47]), Purpose::Call),
            Doubt::Forged("the message has no authentication tag")
        );
    }

    #[test]
    fn tables_stay_within_their_bounds() {
        let sessions = Sessions::new(identity("mon.a"), ClientAccess::ClusterKey);
        let connector = Greeting::of_connector(&identity("client.x"), (None, None), [9; 32]).encode();
        for _ in 0..HANDSHAKES_MAX {
            sessions.hello(&connector, &[]).expect("just inside");
        }
        client_session(&sessions);
        assert!(sessions.tables.lock().expect("not poisoned").handshakes.len() < HANDSHAKES_MAX);

        let sessions = Sessions::new(identity("mon.a"), ClientAccess::ClusterKey);
        let (first, first_key) = client_session(&sessions);
        let (second, second_key) = client_session(&sessions);
        for _ in 2..SESSIONS_MAX {
            client_session(&sessions);
        }
        // The first is used again, so the second is the one that has to go.
        assert!(sessions.open(seal(&first_key, Purpose::Call, first, 1, b""), Purpose::Call).is_ok());
        client_session(&sessions);
        assert!(sessions.open(seal(&first_key, Purpose::Call, first, 2, b""), Purpose::Call).is_ok());
        let gone = sessions.open(seal(&second_key, Purpose::Call, second, 1, b""), Purpose::Call);
        assert_eq!(gone.map(drop), Err(Doubt::NoSession("the session is not known here")));
        assert!(sessions.tables.lock().expect("not poisoned").sessions.len() <= SESSIONS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn ten_thousand_daemons_keep_their_sessions_while_idle_ones_are_dropped() {
        let sessions = Sessions::new(identity("mon.a"), ClientAccess::ClusterKey);
        let daemons: Vec<_> = (0..10_000).map(|_| client_session(&sessions)).collect();
        for counter in 1..=4 {
            tokio::time::advance(IDLE_TIME).await;
            for (number, key) in &daemons {
                let call = seal(key, Purpose::Call, *number, counter, b"");
                assert_eq!(sessions.open(call, Purpose::Call).map(drop), Ok(()), "round {counter}");
            }
            // Commands, which never call again.
            for _ in 0..SWEEP_SESSIONS {
                client_session(&sessions);
            }
            let count = sessions.tables.lock().expect("not poisoned").sessions.len();
            assert!(count <= daemons.len() + 2 * SWEEP_SESSIONS, "{count} sessions in round {counter}");
        }
    }
}
