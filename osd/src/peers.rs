//! The sessions on which this OSD speaks: those of its clients, and one for each other OSD, opened when there is something to say.
//!
//! Either of two OSDs may open one, and both use that of the lower number as soon as it is there (decision 0154). Messages that wait for a
//! session to open are kept up to a bound.
//!
//! Invariants
//! 1. Whenever a session is given up, its messages count as lost and the machine hears of it: it knows what must be said again.
//! 2. Nothing more is heard on a session once another has taken its place, so no message overtakes another.
//! 3. Messages that are dropped in the pause after a failure are reported to the machine when the next session opens.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    rc::Rc,
    time::Duration,
};

use net::{
    Identity, PeerAddress,
    data::{ConnectError, SendError, Session, SessionSender, connect},
};
use osd_pg::SessionId;
use osd_state::Event;
use types::{BootNonce, EntityName, OsdId, Time};
use wire::{EncodedMessage, Message};

use crate::{
    sessions::{Opener, SessionEvent, Sessions},
    worker::WorkerEvent,
};

/// Messages that wait for one session to open. Opening takes a round trip or fails within seconds; members repeat
/// what is dropped.
const WAITING_MESSAGES_MAX: usize = 4096;
/// How long after a failure the next attempt may begin. Short, because a restarted peer must be found again within
/// a ping.
const TRY_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// Attempts in a row that are made unasked when a host takes a connection and drops it at once: a process that is just
/// dying does that, and a moment later its host refuses, which is what we want to know.
const UNASKED_ATTEMPTS_MAX: u32 = 5;

/// The least time between two checks for slow links, each of which visits every session with an OSD.
const SLOW_LINKS_INTERVAL: Duration = Duration::from_millis(250);

/// Tells the events of one attempt from those of the one before.
pub(crate) type Attempt = u64;

/// What the machine must hear.
type Heard = VecDeque<Event>;

/// A message and its encoding.
type Encoded = (Message, EncodedMessage);

/// One life of another OSD's process.
pub(crate) type Life = (OsdId, BootNonce);

/// A session with another OSD, which ends with this.
#[derive(Debug)]
struct Link {
    session: SessionId,
    sender: SessionSender,
}

impl Link {
    fn give_up(self, osd: OsdId, heard: &mut Heard) {
        heard.extend([Event::SessionClosed(self.session), Event::PeerReset(osd)]);
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.sender.close("the OSD closed this session");
    }
}

#[derive(Debug)]
enum State {
    Opening {
        attempt: Attempt,
        /// Attempts that were made unasked since the last session.
        unasked: u32,
        waiting: VecDeque<Encoded>,
    },
    Open(Link),
    FailedAt(Time),
}

#[derive(Debug)]
struct Peer {
    address: SocketAddr,
    nonce: BootNonce,
    state: State,
}

/// A session that another OSD has opened, and on which this one does not speak.
#[derive(Debug)]
struct Visit {
    link: Link,
    /// Whether it shall, from its next message on.
    is_to_share: bool,
}

/// Everybody with whom there is a session.
pub(crate) struct Peers {
    identity: Rc<Identity>,
    sessions: Sessions,
    senders: BTreeMap<SessionId, SessionSender>,
    peers: BTreeMap<OsdId, Peer>,
    visits: BTreeMap<Life, Visit>,
    /// The OSDs for which a message was dropped since their last session (invariant 3).
    dropped: BTreeSet<OsdId>,
    attempts: Attempt,
    /// The sessions in `senders` whose peers are not OSDs.
    clients: BTreeSet<SessionId>,
    slow_links_taken: Time,
}

impl Peers {
    pub fn new(identity: Rc<Identity>, sessions: Sessions) -> Self {
        let (senders, peers, visits, dropped, clients) = Default::default();
        Self { identity, sessions, senders, peers, visits, dropped, attempts: 0, clients, slow_links_taken: Time::ZERO }
    }

    /// Follows what becomes of sessions.
    pub fn hear(&mut self, now: Time, event: SessionEvent, heard: &mut Heard) {
        match event {
            SessionEvent::Opened { session, peer, sender, opener } => {
                if let (Some(osd), Opener::Other { hears_answers }) = (peer.entity.osd_id(), opener) {
                    let link = Link { session, sender: sender.clone() };
                    self.visited(now, (osd, peer.nonce), link, hears_answers, heard);
                }
                if peer.entity.osd_id().is_none() {
                    self.clients.insert(session);
                }
                self.senders.insert(session, sender);
                heard.push_back(Event::SessionOpened { session, peer });
            }
            SessionEvent::Attempted { osd, attempt, result } => self.attempted(now, osd, attempt, *result, heard),
            SessionEvent::Answered(life) => self.end_visit(life, heard),
            SessionEvent::Closed(session) => self.closed(session, heard),
        }
    }

    /// Answers on a session, if it is still there.
    pub fn reply(&mut self, session: SessionId, message: &Message, heard: &mut Heard) {
        self.reply_padded(session, message, 0, heard);
    }

    pub fn reply_padded(&mut self, session: SessionId, message: &Message, padding_bytes: usize, heard: &mut Heard) {
        if let Some(sender) = self.senders.get(&session)
            && let Err(error) = sender.try_send_padded(message, padding_bytes)
        {
            tracing::info!(%error, session = session.0, "closing a session whose send queue is full or closed");
            sender.close(&format!("cannot send a reply: {error}"));
            self.closed(session, heard);
        }
    }

    /// Sends, opening a session first where there is none.
    pub fn send(&mut self, now: Time, (to, nonce): Life, address: SocketAddr, message: Encoded, heard: &mut Heard) {
        if self.peers.get(&to).is_none_or(|peer| (peer.address, peer.nonce) != (address, nonce)) {
            // A peer that changes networks starts no new interval, so the machine must repeat what was under way.
            match self.peers.remove(&to).filter(|peer| peer.nonce == nonce).map(|peer| peer.state) {
                Some(State::Open(link)) => link.give_up(to, heard),
                Some(State::Opening { .. } | State::FailedAt(_)) => heard.push_back(Event::PeerReset(to)),
                None => {}
            }
            // The visit of one who is known was shared when it began.
            self.share_visit(now, (to, nonce), address, heard);
        }
        match self.peers.get_mut(&to).map(|peer| &mut peer.state) {
            Some(State::Open(_)) => self.send_all(now, to, [message], heard),
            Some(State::Opening { waiting, .. }) if waiting.len() >= WAITING_MESSAGES_MAX => {
                waiting.clear();
                heard.push_back(Event::PeerReset(to));
            }
            Some(State::Opening { waiting, .. }) => waiting.push_back(message),
            Some(State::FailedAt(at)) if now.since(*at) < TRY_AGAIN_AFTER => _ = self.dropped.insert(to),
            Some(State::FailedAt(_)) | None => self.open((to, nonce), address, 0, VecDeque::from([message])),
        }
    }

    /// Sends on the session that is open.
    fn send_all(&mut self, now: Time, to: OsdId, messages: impl IntoIterator<Item = Encoded>, heard: &mut Heard) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        let State::Open(link) = &peer.state else { return };
        match messages.into_iter().try_for_each(|(message, bytes)| link.sender.try_send_encoded(&message, bytes)) {
            // Of a closed one its task is about to tell.
            Ok(()) | Err(SendError::Closed) => {}
            Err(error) => {
                tracing::info!(%error, osd = %to, "reopening a session whose send queue is full or closed");
                if let State::Open(link) = std::mem::replace(&mut peer.state, State::FailedAt(now)) {
                    link.give_up(to, heard);
                }
            }
        }
    }

    fn open(&mut self, (to, nonce): Life, address: SocketAddr, unasked: u32, waiting: VecDeque<Encoded>) {
        self.attempts += 1;
        let attempt = self.attempts;
        self.peers.insert(to, Peer { address, nonce, state: State::Opening { attempt, unasked, waiting } });
        let (identity, events) = (self.identity.clone(), self.sessions.events());
        tokio::task::spawn_local(async move {
            if unasked > 1 {
                let again = telemetry::clock::boot_clock_now() + TRY_AGAIN_AFTER;
                tokio::time::sleep_until(telemetry::clock::instant_of(again).into()).await;
            }
            let expected = PeerAddress { entity: Some(EntityName::osd(to)), address, nonce: Some(nonce) };
            let result = Box::new(connect(&identity, &expected).await);
            drop(events.send(WorkerEvent::Session(SessionEvent::Attempted { osd: to, attempt, result })).await);
        });
    }

    fn attempted(
        &mut self,
        now: Time,
        osd: OsdId,
        ended: Attempt,
        result: Result<Session, ConnectError>,
        heard: &mut Heard,
    ) {
        let Some(peer) = self.peers.get_mut(&osd) else { return };
        let (address, nonce) = (peer.address, peer.nonce);
        let unasked = match peer.state {
            State::Opening { attempt, unasked, .. } if attempt == ended => unasked,
            State::Opening { .. } | State::Open(_) | State::FailedAt(_) => return,
        };
        match result.inspect_err(|error| tracing::debug!(%error, %osd, "no session")) {
            Ok(session) => {
                let link = Link { sender: session.sender.clone(), session: self.sessions.serve(session, Opener::This) };
                self.speak_on(now, (osd, nonce), address, link, heard);
            }
            Err(ConnectError::Other(_)) if unasked < UNASKED_ATTEMPTS_MAX => {
                self.open((osd, nonce), address, unasked + 1, VecDeque::new());
                heard.push_back(Event::PeerReset(osd));
            }
            Err(error) => {
                peer.state = State::FailedAt(now);
                let is_refused = error == ConnectError::Refused;
                heard.push_back(if is_refused { Event::PeerRefused { osd, nonce } } else { Event::PeerReset(osd) });
            }
        }
    }

    /// Uses this session from now on, beginning with what has waited for one.
    fn speak_on(&mut self, now: Time, (osd, nonce): Life, address: SocketAddr, link: Link, heard: &mut Heard) {
        match self.peers.insert(osd, Peer { address, nonce, state: State::Open(link) }).map(|before| before.state) {
            Some(State::Opening { waiting, .. }) => self.send_all(now, osd, waiting, heard),
            Some(State::Open(link)) => link.give_up(osd, heard),
            Some(State::FailedAt(_)) | None => {}
        }
        // The machine resends at once after a failure, so those messages fall into the pause.
        if self.dropped.remove(&osd) {
            heard.push_back(Event::PeerReset(osd));
        }
    }

    /// Another OSD has opened a session. It has given up any that it had opened before.
    fn visited(&mut self, now: Time, life: Life, link: Link, hears_answers: bool, heard: &mut Heard) {
        let (osd, nonce) = life;
        self.end_visit(life, heard);
        let is_to_share = hears_answers && self.identity.entity.osd_id().is_some_and(|own| osd < own);
        self.visits.insert(life, Visit { link, is_to_share });
        if let Some(peer) = self.peers.get(&osd).filter(|peer| peer.nonce == nonce) {
            self.share_visit(now, life, peer.address, heard);
        }
    }

    fn share_visit(&mut self, now: Time, life: Life, address: SocketAddr, heard: &mut Heard) {
        if self.visits.get(&life).is_some_and(|visit| visit.is_to_share)
            && let Some(Visit { link, .. }) = self.visits.remove(&life)
        {
            self.speak_on(now, life, address, link, heard);
        }
    }

    /// Another OSD speaks elsewhere than on the session that it had opened, if it had.
    fn end_visit(&mut self, life: Life, heard: &mut Heard) {
        if let Some(visit) = self.visits.remove(&life) {
            visit.link.give_up(life.0, heard);
        }
    }

    /// For a session on which an OSD was spoken to a new one is begun at once: if the other's process died, its host refuses, and
    /// everybody knows within milliseconds instead of a ping's time.
    fn closed(&mut self, session: SessionId, heard: &mut Heard) {
        self.senders.remove(&session);
        self.clients.remove(&session);
        heard.push_back(Event::SessionClosed(session));
        self.visits.retain(|_, visit| visit.link.session != session);
        let is_its = |peer: &Peer| matches!(&peer.state, State::Open(link) if link.session == session);
        if let Some((&osd, peer)) = self.peers.iter().find(|(_, peer)| is_its(peer)) {
            self.open((osd, peer.nonce), peer.address, 1, VecDeque::new());
            heard.push_back(Event::PeerReset(osd));
        }
    }

    /// The OSDs whose sessions a slow link has delayed since the previous call, each with the time at which it last did.
    /// The replies to clients then wait too, so the clients are told.
    pub fn take_slow_links(&mut self, now: Time) -> Vec<(OsdId, Time)> {
        let period = now.since(self.slow_links_taken);
        if period < SLOW_LINKS_INTERVAL {
            return Vec::new();
        }
        self.slow_links_taken = now;
        let own = self.peers.iter().filter_map(|(osd, peer)| match &peer.state {
            State::Open(link) => Some((*osd, link)),
            State::Opening { .. } | State::FailedAt(_) => None,
        });
        let links = own.chain(self.visits.iter().map(|((osd, _), visit)| (*osd, &visit.link)));
        let delayed = |(osd, link): (OsdId, &Link)| Some((osd, link.sender.since_delayed()?));
        let recent = links.filter_map(delayed).filter(|(_, age)| *age <= period);
        let slow: Vec<(OsdId, Time)> = recent.map(|(osd, age)| (osd, now.earlier_by(age))).collect();
        if !slow.is_empty() {
            self.clients.iter().filter_map(|session| self.senders.get(session)).for_each(SessionSender::announce_delay);
        }
        slow
    }

    /// Closes the session to an OSD that is down or has moved.
    pub fn disconnect(&mut self, osd: OsdId) {
        self.peers.remove(&osd);
        self.dropped.remove(&osd);
    }
}

#[cfg(test)]
mod tests;
