//! The consensus library's calls to other monitors, over the control plane.
//!
//! Owns: encoding of the calls, to whom each is, and when each member last answered. Does not know: what they mean.
//!
//! Invariants
//! 1. A call reaches only the member that it is for: who took over an address, or came back with an empty folder, must
//!    not answer for what another one promised.
//! 2. A member that no longer has an entry that it acknowledged is told to stop, and counts as unreachable from then on.
//!    The library assumes that this never happens.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use openraft::{BasicNode, raft::AppendEntriesRequest};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{sync::watch, time::Instant};
use types::{Error, MonGroup, MonId, Result};
use wire::{ControlReply, ControlRequest};

use super::{
    encoding::{decode, encode},
    first_election::{Claim, Prospect},
    messages::AppendReply,
    raft::{LogId, Types, Vote},
};
use crate::calls::Calls;

pub(super) const APPEND: &str = "append";
pub(super) const VOTE: &str = "vote";
pub(super) const SNAPSHOT: &str = "snapshot";
pub(super) const DISMISSED: &str = "dismissed";
pub(super) const HOST: &str = "host";
pub(super) const PROSPECT: &str = "prospect";
pub(super) const LOST: &str = "lost";

/// How long a reported address overrides the membership. A monitor repeats its report until the membership has it.
const REPORTED_ADDRESS_LIFETIME: Duration = Duration::from_secs(15);

/// To whom a call is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Addressee {
    pub group: MonGroup,
    pub member: u64,
}

impl Addressee {
    /// The call itself, if it is for this member.
    pub fn open<Q: DeserializeOwned>(self, body: &[u8], what: &str) -> Result<Q> {
        let (meant, call): (Self, Q) = decode(body, what)?;
        if meant == self {
            return Ok(call);
        }
        Err(Error::invalid(format!(
            "this {what} is for monitor {} of generation {}, but reached monitor {} of generation {}",
            meant.member, meant.group, self.member, self.group
        )))
    }
}

/// What a member says of its host.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct HostReport {
    pub wall_ms: u64,
    pub free_bytes: u64,
}

/// When each member last answered a call, and when a leader last spoke to this one.
#[derive(Debug, Default)]
pub(super) struct Contacts {
    last: Mutex<BTreeMap<u64, Instant>>,
    /// When each follower last replied to an append of this monitor.
    acknowledged: Mutex<BTreeMap<u64, Instant>>,
    /// The term and the start of the newest append that each follower has accepted as its leader's.
    followed: watch::Sender<BTreeMap<u64, (u64, Instant)>>,
    /// The term in which this monitor leads, if no majority follows it any more.
    majority_lost_in: Mutex<Option<u64>>,
    led: Mutex<Option<Instant>>,
    logs: Mutex<BTreeMap<u64, FollowerLog>>,
    addresses: Mutex<BTreeMap<u64, (SocketAddr, Instant)>>,
    /// The term whose leadership this monitor is handing over, and the end of the attempt.
    silence: Mutex<Option<(u64, Instant)>>,
    is_stopped: watch::Sender<bool>,
}

/// What a leader knows about a follower's log.
#[derive(Debug, Clone, Copy)]
enum FollowerLog {
    /// The follower acknowledged this position to the leader with this vote.
    Acknowledged(Vote, Option<LogId>),
    /// The follower lost entries that it had acknowledged.
    Lost,
}

impl Contacts {
    fn note(&self, member: u64) {
        self.last.lock().unwrap_or_else(PoisonError::into_inner).insert(member, Instant::now());
    }

    fn log_of(&self, member: u64) -> Option<FollowerLog> {
        self.logs.lock().unwrap_or_else(PoisonError::into_inner).get(&member).copied()
    }

    /// Replies can arrive out of order, so an acknowledgement never replaces a later one.
    fn note_log(&self, member: u64, next: FollowerLog) {
        let mut logs = self.logs.lock().unwrap_or_else(PoisonError::into_inner);
        let known = logs.entry(member).or_insert(next);
        match (*known, next) {
            (FollowerLog::Lost, _) => {}
            (FollowerLog::Acknowledged(vote, position), FollowerLog::Acknowledged(next_vote, next_position))
                if (next_vote, next_position) < (vote, position) => {}
            _ => *known = next,
        }
    }

    pub fn note_address(&self, member: u64, address: SocketAddr) {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner).insert(member, (address, Instant::now()));
    }

    /// The address that a member has reported recently.
    pub fn address_of(&self, member: u64) -> Option<SocketAddr> {
        let mut addresses = self.addresses.lock().unwrap_or_else(PoisonError::into_inner);
        addresses.retain(|_, (_, at)| at.elapsed() < REPORTED_ADDRESS_LIFETIME);
        addresses.get(&member).map(|(address, _)| *address)
    }

    /// Withholds the appends and heartbeats of a term, so that the followers elect another leader.
    pub fn fall_silent(&self, term: u64, until: Instant) {
        *self.silence.lock().unwrap_or_else(PoisonError::into_inner) = Some((term, until));
    }

    pub fn is_silent_in(&self, term: u64) -> bool {
        let silence = *self.silence.lock().unwrap_or_else(PoisonError::into_inner);
        silence.is_some_and(|(silent, until)| silent == term && Instant::now() < until)
    }

    /// Ends the appends that are under way, and refuses later ones.
    pub fn stop(&self) {
        self.is_stopped.send_replace(true);
    }

    pub fn note_leader(&self) {
        *self.led.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// Whether a leader spoke to this monitor within this time.
    pub fn is_led_within(&self, age: Duration) -> bool {
        self.led.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|at| at.elapsed() <= age)
    }

    pub fn set_majority_lost(&self, term: Option<u64>) {
        *self.majority_lost_in.lock().unwrap_or_else(PoisonError::into_inner) = term;
    }

    pub fn is_majority_lost_in(&self, term: u64) -> bool {
        *self.majority_lost_in.lock().unwrap_or_else(PoisonError::into_inner) == Some(term)
    }

    /// The followers that replied to an append within this time.
    pub fn acknowledged_within(&self, age: Duration) -> BTreeSet<u64> {
        let acknowledged = self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        acknowledged.iter().filter(|(_, at)| at.elapsed() <= age).map(|(member, _)| *member).collect()
    }

    /// Waits until the followers that have accepted an append of `term` sent after `since` are enough.
    pub async fn wait_for_followers(&self, term: u64, since: Instant, are_enough: impl Fn(BTreeSet<u64>) -> bool) {
        let is_proof = |(followed, sent): &(u64, Instant)| *followed == term && *sent > since;
        let is_confirmed = |all: &BTreeMap<u64, (u64, Instant)>| {
            are_enough(all.iter().filter(|(_, append)| is_proof(append)).map(|(member, _)| *member).collect())
        };
        self.followed.subscribe().wait_for(is_confirmed).await.map(drop).expect("the sender is part of `self`");
    }

    fn note_followed(&self, member: u64, append: (u64, Instant)) {
        self.followed.send_modify(|all| {
            let newest = all.entry(member).or_insert(append);
            *newest = append.max(*newest);
        });
    }

    /// Members that answered within this time.
    pub fn within(&self, age: Duration) -> BTreeSet<MonId> {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.iter().filter(|(_, at)| at.elapsed() <= age).map(|(member, _)| MonId(*member)).collect()
    }
}

/// Makes connections to members.
#[derive(Clone)]
pub(super) struct Network {
    pub group: MonGroup,
    pub client: Arc<dyn Calls>,
    pub contacts: Arc<Contacts>,
}

/// The connection to one member.
#[derive(Clone)]
pub(super) struct Connection {
    to: Addressee,
    address: Result<SocketAddr>,
    client: Arc<dyn Calls>,
    contacts: Arc<Contacts>,
}

impl Network {
    pub fn connect(&self, target: u64, node: &BasicNode) -> Connection {
        let address = node
            .addr
            .parse()
            .map_err(|_| Error::invalid(format!("monitor {target} has an invalid address `{}`", node.addr)));
        let to = Addressee { group: self.group, member: target };
        Connection { to, address, client: Arc::clone(&self.client), contacts: Arc::clone(&self.contacts) }
    }
}

impl Connection {
    pub fn member(&self) -> u64 {
        self.to.member
    }

    /// Resolves after [`Contacts::stop`].
    pub async fn stopped(&self) {
        let mut is_stopped = self.contacts.is_stopped.subscribe();
        is_stopped.wait_for(|is_stopped| *is_stopped).await.map(drop).expect("the sender is part of `self`");
    }

    /// Sends entries or a heartbeat, and checks that the follower still has what it acknowledged to this leader.
    pub async fn append(&self, rpc: &AppendEntriesRequest<Types>, ttl: Duration) -> Result<AppendReply> {
        if self.contacts.is_silent_in(rpc.vote.leader_id.term) {
            return Err(Error::retry("this monitor is handing over the leadership"));
        }
        let member = self.to.member;
        // Read before the call: an acknowledgement that arrives meanwhile says nothing about the time of this call.
        let acknowledged = match self.contacts.log_of(member) {
            Some(FollowerLog::Lost) => return Err(self.report_loss(ttl).await),
            Some(FollowerLog::Acknowledged(vote, position)) if vote == rpc.vote => position,
            _ => None,
        };
        let sent = Instant::now();
        let response = self.call(APPEND, rpc, ttl).await?;
        self.contacts.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).insert(member, Instant::now());
        match response {
            AppendReply::Success => {
                self.contacts.note_log(member, FollowerLog::Acknowledged(rpc.vote, rpc.last_log_id()));
            }
            AppendReply::Conflict if rpc.prev_log_id <= acknowledged => {
                tracing::error!(member, "a monitor has lost log entries that it acknowledged and must be replaced");
                self.contacts.note_log(member, FollowerLog::Lost);
                return Err(self.report_loss(ttl).await);
            }
            _ => {}
        }
        if !matches!(response, AppendReply::HigherVote(_)) {
            self.contacts.note_followed(member, (rpc.vote.leader_id.term, sent));
        }
        Ok(response)
    }

    /// Tells the member to stop. Each later append repeats this, so a failure is only logged.
    async fn report_loss(&self, ttl: Duration) -> Error {
        if let Err(error) = self.call::<_, ()>(LOST, &(), ttl).await {
            tracing::debug!(%error, "cannot tell a monitor that it lost entries");
        }
        Error::damaged(format!("monitor {} has lost log entries that it acknowledged", self.to.member))
    }

    /// Asks whether somebody was taken out of the members. Only the leader ever says yes.
    pub async fn is_dismissed(&self, member: u64, ttl: Duration) -> Result<bool> {
        self.call(DISMISSED, &member, ttl).await
    }

    /// Asks for a member's clock and disk.
    pub async fn host(&self, ttl: Duration) -> Result<HostReport> {
        self.call(HOST, &(), ttl).await
    }

    /// Asks whether there is a leader, or whom this member waits for.
    pub async fn prospect(&self, asker: Claim, ttl: Duration) -> Result<Prospect> {
        self.call(PROSPECT, &asker, ttl).await
    }

    pub async fn call<Q: Serialize, R: DeserializeOwned>(&self, method: &str, request: &Q, ttl: Duration) -> Result<R> {
        let address = self.contacts.address_of(self.to.member).map_or_else(|| self.address.clone(), Ok)?;
        let body = Bytes::from(encode(&(self.to, request))?);
        let request = ControlRequest::Consensus { method: method.to_owned(), body };
        match self.client.call_at(address, request, ttl).await? {
            ControlReply::Consensus(body) => {
                self.contacts.note(self.to.member);
                decode(&body, "a monitor's reply")
            }
            ControlReply::Failed(error) => Err(error),
            other => Err(Error::internal(format!("unexpected reply from monitor {}: {other:?}", self.to.member))),
        }
    }
}
