//! The client of the control plane: calls that try the next address when one fails, until their deadline.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use platform::random_bytes;
use tokio::{
    sync::{Mutex as AsyncMutex, watch},
    time::{Instant, sleep_until, timeout_at},
};
use tonic::{Code, Request, Status, Streaming, client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};
use types::{Backoff, EntityName, Epoch, Error, ErrorKind, Result, Seed, limits};
use wire::{
    ControlCall, ControlReply, ControlRequest, MapShare, decode_control_reply, decode_map_share,
    encode_control_message, encode_control_request, unknown_message,
};

use super::{
    codec::{CALL, HELLO, PROVE, RawCodec, SEND, SUBSCRIBE},
    sealed::{Purpose, SEALED_HEAD_BYTES, Sealed, seal},
    transport::{Pings, open_channel},
};
use crate::{
    Identity, PeerAddress, Refusal, RefusalReason,
    greeting::{BLOCK_BYTES, Block, Greeting, Role, Step, decode_step, encode_proof},
    proof::{Prover, SessionKey, Transcript},
};

/// For the first attempt of a call at each address: a monitor without a quorum holds its callers. It doubles after each
/// round in which it has expired, or a large message on a slow link would never arrive.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the first handshake with a server may take before the client also tries the other servers.
const HEAD_START: Duration = Duration::from_millis(500);
/// The pause after all addresses have failed.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(800));
/// Connections kept; beyond it the first in order of addresses goes.
const LINKS_MAX: usize = 64;

/// A proved session with a server.
struct ClientSession {
    number: u64,
    key: SessionKey,
    server: EntityName,
    counter: AtomicU64,
}

/// The connection to one address.
struct Link {
    address: SocketAddr,
    channel: Channel,
    pings: Pings,
    /// Made by the first caller; the others wait for it.
    session: AsyncMutex<Option<Arc<ClientSession>>>,
    /// Cleared when a session begins.
    last_refusal: Mutex<Option<Refusal>>,
    /// Whether a faster server may still replace this one. That happens at most once, because the faster server may
    /// lack a quorum, and only before the first session, so that no request is abandoned.
    is_replaceable: AtomicBool,
}

struct Inner {
    identity: Identity,
    /// Whom it was made to ask; the last resort once others are known.
    first_addresses: Vec<SocketAddr>,
    addresses: watch::Sender<Arc<[SocketAddr]>>,
    /// Which address answered last.
    preferred: AtomicUsize,
    links: Mutex<BTreeMap<SocketAddr, Arc<Link>>>,
}

/// A client of monitors and managers; clones share connections and sessions.
#[derive(Clone)]
pub struct ControlClient {
    inner: Arc<Inner>,
}

/// A call as it is sent, before the seal of each attempt.
#[derive(Clone)]
struct Encoded {
    path: &'static str,
    purpose: Purpose,
    body: Bytes,
}

impl Encoded {
    fn of(call: &ControlCall) -> Result<Self> {
        let (path, purpose, body) = match call {
            ControlCall::Request(request) => (CALL, Purpose::Call, encode_control_request(request)),
            ControlCall::Message(message) => (SEND, Purpose::Send, encode_control_message(message)),
        };
        if body.len() > limits::CONTROL_MESSAGE_BYTES_MAX {
            let (length, limit) = (body.len(), limits::CONTROL_MESSAGE_BYTES_MAX);
            return Err(Error::invalid(format!("the request has {length} bytes; the limit is {limit}")));
        }
        Ok(Self { path, purpose, body })
    }
}

/// Why one attempt failed.
enum AttemptError {
    /// Nobody could be asked, or the answer did not come; another address may do.
    Unreachable(Error),
    /// Whoever is at the address refuses, or is refused: another cluster that took over a port, as a rule. Another
    /// address may do; when all are like that, so is the outcome.
    Refused(Refusal),
    /// The server does not know the session any more; nothing happened.
    SessionLost,
    /// Asking again does not help.
    Final(Error),
}

fn unreachable(address: SocketAddr, what: &str) -> AttemptError {
    AttemptError::Unreachable(Error::retry(format!("cannot reach {address}: {what}")))
}

fn from_status(address: SocketAddr, status: &Status) -> AttemptError {
    match status.code() {
        Code::Unauthenticated => AttemptError::SessionLost,
        // Not `ResourceExhausted`: an overloaded server ends a connection with it, also after it has run the call.
        Code::InvalidArgument | Code::Unimplemented | Code::OutOfRange => {
            AttemptError::Final(Error::invalid(format!("{address} rejected the message: {}", status.message())))
        }
        _ => {
            // Each layer of the RPC library repeats the message of the next; only the innermost names the cause.
            let causes = std::iter::successors(std::error::Error::source(status), |error| error.source());
            unreachable(address, &causes.last().map_or_else(|| status.message().to_owned(), ToString::to_string))
        }
    }
}

impl Link {
    fn new(address: SocketAddr, pings: Pings) -> Result<Self> {
        Ok(Self {
            address,
            channel: open_channel(address, pings)?,
            pings,
            session: AsyncMutex::default(),
            last_refusal: Mutex::default(),
            is_replaceable: AtomicBool::new(true),
        })
    }

    async fn grpc(&self) -> Result<Grpc<Channel>, AttemptError> {
        let most = limits::CONTROL_MESSAGE_BYTES_MAX + SEALED_HEAD_BYTES;
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(most).max_encoding_message_size(most);
        match grpc.ready().await {
            Ok(()) => Ok(grpc),
            Err(error) => Err(from_status(self.address, &Status::from_error(Box::new(error)))),
        }
    }

    async fn unary(&self, path: &'static str, message: Bytes) -> Result<Bytes, AttemptError> {
        let mut grpc = self.grpc().await?;
        let outcome = grpc.unary(Request::new(message), PathAndQuery::from_static(path), RawCodec).await;
        match outcome {
            Ok(response) => Ok(response.into_inner()),
            // Daemons before release 7 lack the method.
            Err(status) if path == SEND && status.code() == Code::Unimplemented => {
                Err(AttemptError::Final(unknown_message().context(self.address)))
            }
            Err(status) => Err(from_status(self.address, &status)),
        }
    }

    /// Callers retry, so only the first of several equal refusals is a warning.
    fn report_refusal(&self, refusal: &Refusal, by_peer: bool) -> AttemptError {
        let address = self.address;
        let who = if by_peer { "the server refused" } else { "refused" };
        let previous = self.last_refusal.lock().unwrap_or_else(PoisonError::into_inner).replace(refusal.clone());
        if refusal.is_awaiting_ticket_keys() || previous.as_ref() == Some(refusal) {
            tracing::debug!(%address, reason = %refusal, "{who} a control connection");
        } else {
            tracing::warn!(%address, reason = %refusal, "{who} a control connection");
        }
        match refusal.reason {
            RefusalReason::Busy | RefusalReason::Other => unreachable(address, &refusal.message),
            _ => AttemptError::Refused(refusal.clone()),
        }
    }

    /// The step in a block, with refusals as errors.
    fn read_step(&self, block: &Block) -> Result<Step, AttemptError> {
        match decode_step(block) {
            Ok(Step::Refusal(refusal)) => Err(self.report_refusal(&refusal, true)),
            Ok(step) => Ok(step),
            Err(refusal) => Err(self.report_refusal(&refusal, false)),
        }
    }

    async fn session(&self, own: &Identity) -> Result<Arc<ClientSession>, AttemptError> {
        let mut slot = self.session.lock().await;
        if let Some(session) = &*slot {
            return Ok(session.clone());
        }
        let mut last = AttemptError::Final(Error::denied(format!("{} has no key", own.entity)));
        let mut refused = 0;
        while let Some(offered) = own.offer(refused).await.map_err(AttemptError::Unreachable)? {
            match self.handshake(&offered).await {
                Ok(session) => return Ok(slot.insert(session).clone()),
                Err(error @ AttemptError::Refused(_)) => (last, refused) = (error, refused + 1),
                Err(error) => return Err(error),
            }
        }
        Err(last)
    }

    async fn handshake(&self, own: &Identity) -> Result<Arc<ClientSession>, AttemptError> {
        let refused = |refusal: Refusal| self.report_refusal(&refusal, false);
        let malformed = || unreachable(self.address, "its handshake is malformed");
        let challenge = random_bytes().map_err(AttemptError::Final)?;
        let connector = Greeting::of_connector(own, (None, None), challenge).encode();
        let attachment = own.credential.attachment();
        let answer = self.unary(HELLO, Bytes::from([&connector[..], &attachment].concat())).await?;
        let (number, acceptor) = answer.split_first_chunk::<8>().ok_or_else(malformed)?;
        let acceptor: Block = acceptor.try_into().map_err(|_| malformed())?;
        let Step::Greeting(greeting) = self.read_step(&acceptor)? else { return Err(malformed()) };
        greeting.check(own, Role::Acceptor).map_err(refused)?;
        let anyone = PeerAddress { entity: None, address: self.address, nonce: None };
        greeting.check_expected(own, &anyone).map_err(refused)?;
        let transcript = Transcript { connector, acceptor, attachment };
        let secret = own.credential.secret();
        let proof = encode_proof(&transcript.prove(&secret, Prover::Connector));
        let answer = self.unary(PROVE, Bytes::from([&number[..], &proof].concat())).await?;
        let answer: Block = answer[..].try_into().map_err(|_| malformed())?;
        const _: () = assert!(BLOCK_BYTES == size_of::<Block>(), "an answer is one block");
        let Step::Proof(proof) = self.read_step(&answer)? else { return Err(malformed()) };
        if !transcript.is_proof(&secret, Prover::Acceptor, &proof) {
            let (server, what) = (&greeting.entity, greeting.secret_name());
            let message = format!("{server} did not prove {what} that {} has", own.entity);
            return Err(refused(Refusal::new(RefusalReason::WrongKey, message)));
        }
        let session = Arc::new(ClientSession {
            number: u64::from_le_bytes(*number),
            key: transcript.session_key(&secret),
            server: greeting.entity,
            counter: AtomicU64::new(0),
        });
        tracing::debug!(address = %self.address, server = %session.server, "a control session begins");
        *self.last_refusal.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.is_replaceable.store(false, Ordering::Relaxed);
        Ok(session)
    }

    /// Forgets the session, unless somebody made a new one already.
    async fn forget(&self, lost: &Arc<ClientSession>) {
        let mut slot = self.session.lock().await;
        slot.take_if(|session| Arc::ptr_eq(session, lost));
    }

    /// Sends a sealed message with `send`; makes a new session once when the server lost the old one.
    async fn sealed<T, F: Future<Output = Result<T, AttemptError>>>(
        &self,
        own: &Identity,
        purpose: Purpose,
        body: &[u8],
        send: impl Fn(Bytes) -> F,
    ) -> Result<(Arc<ClientSession>, u64, T), AttemptError> {
        for _ in 0..2 {
            let session = self.session(own).await?;
            let counter = session.counter.fetch_add(1, Ordering::Relaxed) + 1;
            let message = seal(&session.key, purpose, session.number, counter, body);
            match send(message).await {
                Ok(answer) => return Ok((session, counter, answer)),
                Err(AttemptError::SessionLost) => self.forget(&session).await,
                Err(error) => return Err(error),
            }
        }
        Err(unreachable(self.address, "it keeps dropping the session"))
    }

    async fn call(&self, own: &Identity, call: &Encoded) -> Result<ControlReply, AttemptError> {
        let send = |message| self.unary(call.path, message);
        let (session, counter, answer) = self.sealed(own, call.purpose, &call.body, send).await?;
        let opened = Sealed::split(answer)
            .filter(|sealed| sealed.session == session.number && sealed.counter == counter)
            .and_then(|sealed| sealed.open(&session.key, Purpose::Reply))
            .ok_or_else(|| unreachable(self.address, "its reply failed authentication"))?;
        decode_control_reply(&opened).map_err(AttemptError::Final)
    }

    async fn subscribe(self: &Arc<Self>, client: &Inner, have: Epoch) -> Result<MapStream, AttemptError> {
        let send = async |message: Bytes| {
            let mut grpc = self.grpc().await?;
            let path = PathAndQuery::from_static(SUBSCRIBE);
            let outcome = grpc.server_streaming(Request::new(message), path, RawCodec).await;
            Ok(outcome.map_err(|status| from_status(self.address, &status))?.into_inner())
        };
        let body = have.0.to_le_bytes();
        let (session, counter, stream) = self.sealed(&client.identity, Purpose::Subscribe, &body, send).await?;
        Ok(MapStream {
            link: self.clone(),
            session,
            counter,
            index: 0,
            stream,
            addresses: client.addresses.subscribe(),
        })
    }
}

impl ControlClient {
    /// A client that asks these addresses; nothing is connected yet.
    pub fn new(identity: Identity, addresses: Vec<SocketAddr>) -> Self {
        let inner = Inner {
            identity,
            addresses: watch::Sender::new(addresses.as_slice().into()),
            first_addresses: addresses,
            preferred: AtomicUsize::new(0),
            links: Mutex::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// A client for this daemon's calls to managers. It gets its tickets through this client.
    #[must_use]
    pub fn for_managers(&self) -> Self {
        Self::new(self.inner.identity.towards_managers(self.clone()), Vec::new())
    }

    /// Whom it asks.
    pub fn addresses(&self) -> Arc<[SocketAddr]> {
        self.inner.addresses.borrow().clone()
    }

    /// Asks these from now on. Those that the client was made with stay behind them, for when nobody else answers.
    pub fn follow(&self, addresses: impl IntoIterator<Item = SocketAddr>) {
        let mut next: Vec<SocketAddr> = addresses.into_iter().collect();
        let missing = |address: &&SocketAddr| !next.contains(address);
        let last: Vec<SocketAddr> = self.inner.first_addresses.iter().filter(missing).copied().collect();
        next.extend(last);
        self.inner.addresses.send_if_modified(|known| {
            if **known == *next {
                return false;
            }
            // The server that replied last stays preferred.
            let preferred = known.get(self.inner.preferred.load(Ordering::Relaxed) % known.len().max(1));
            let index = preferred.and_then(|address| next.iter().position(|other| other == address)).unwrap_or(0);
            self.inner.preferred.store(index, Ordering::Relaxed);
            *known = next.into();
            true
        });
    }

    /// A connection that pings at least this often. One that pings less is replaced, and closes after its last call.
    fn link(&self, address: SocketAddr, pings: Pings) -> Result<Arc<Link>> {
        self.inner.identity.check()?;
        let mut links = self.inner.links.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(link) = links.get(&address).filter(|link| link.pings >= pings) {
            return Ok(link.clone());
        }
        links.remove(&address);
        if links.len() >= LINKS_MAX {
            links.pop_first();
        }
        let link = Arc::new(Link::new(address, pings)?);
        links.insert(address, link.clone());
        Ok(link)
    }

    /// Asks whoever of the addresses answers, and asks again until the deadline: requests are such that a repeat does
    /// no harm. The server's own refusals come as `ControlReply::Failed`; one that takes no part at present (`Closed`) is
    /// no answer, and the next one is asked.
    pub async fn call(&self, request: ControlRequest, deadline: Duration) -> Result<ControlReply> {
        self.send(&request.into(), deadline).await
    }

    /// Like [`Self::call`], for a request of either family.
    #[doc(hidden)]
    pub async fn send(&self, call: &ControlCall, deadline: Duration) -> Result<ControlReply> {
        let body = Encoded::of(call)?;
        self.try_addresses(Instant::now() + deadline, |link| {
            let body = body.clone();
            async move {
                match link.call(&self.inner.identity, &body).await {
                    Ok(ControlReply::Failed(error)) if error.kind == ErrorKind::Closed => {
                        Err(AttemptError::Unreachable(error))
                    }
                    outcome => outcome,
                }
            }
        })
        .await
    }

    /// Asks this address, once.
    pub async fn call_at(
        &self,
        address: SocketAddr,
        request: ControlRequest,
        deadline: Duration,
    ) -> Result<ControlReply> {
        self.send_at(address, &request.into(), deadline).await
    }

    /// Like [`Self::call_at`], for a request of either family.
    #[doc(hidden)]
    pub async fn send_at(&self, address: SocketAddr, call: &ControlCall, deadline: Duration) -> Result<ControlReply> {
        self.call_once(address, Pings::Frequent, call, deadline).await
    }

    /// Asks this address once, at less cost than [`Self::call_at`], for a request that repeats while the cluster is
    /// idle. A frozen server may hold the call until its deadline, so keep the deadline short.
    pub async fn poll_at(
        &self,
        address: SocketAddr,
        request: ControlRequest,
        deadline: Duration,
    ) -> Result<ControlReply> {
        self.call_once(address, Pings::Rare, &request.into(), deadline).await
    }

    async fn call_once(
        &self,
        address: SocketAddr,
        pings: Pings,
        call: &ControlCall,
        deadline: Duration,
    ) -> Result<ControlReply> {
        let body = Encoded::of(call)?;
        let link = self.link(address, pings)?;
        flatten(address, timeout_at(Instant::now() + deadline, link.call(&self.inner.identity, &body)).await)
    }

    /// Whether a server of this cluster runs at `address`, even if it refuses this client's key.
    pub async fn probe(&self, address: SocketAddr, deadline: Duration) -> Result<bool> {
        let link = self.link(address, Pings::Frequent)?;
        let request = Encoded::of(&ControlRequest::GetMaps { have: Epoch::ZERO }.into())?;
        let outcome = timeout_at(Instant::now() + deadline, link.call(&self.inner.identity, &request)).await;
        // A server checks the cluster ID before the key.
        Ok(matches!(outcome, Ok(Ok(_) | Err(AttemptError::Refused(Refusal { reason: RefusalReason::WrongKey, .. })))))
    }

    /// Maps behind `have` and every new one, from whoever of the addresses answers first. When the stream ends, the
    /// caller subscribes again with what it has then.
    pub async fn subscribe(&self, have: Epoch) -> Result<MapStream> {
        let rounds = u32::try_from(self.addresses().len()).unwrap_or(u32::MAX);
        let deadline = Instant::now() + ATTEMPT_TIMEOUT * rounds.max(1);
        let subscribe = async |link: Arc<Link>| link.subscribe(&self.inner, have).await;
        self.try_addresses(deadline, subscribe).await
    }

    /// The index of a server that completes its handshake while the first handshake of `slow` is overdue.
    async fn faster_server(&self, slow: &Link, addresses: &[SocketAddr]) -> Option<usize> {
        sleep_until(Instant::now() + HEAD_START).await;
        for (index, &address) in addresses.iter().enumerate() {
            if address == slow.address || !slow.is_replaceable.load(Ordering::Relaxed) {
                continue;
            }
            let link = self.link(address, Pings::Frequent).ok()?;
            if let Ok(Ok(_)) = timeout_at(Instant::now() + HEAD_START, link.session(&self.inner.identity)).await {
                return slow.is_replaceable.swap(false, Ordering::Relaxed).then_some(index);
            }
        }
        None
    }

    async fn try_addresses<T, F: Future<Output = Result<T, AttemptError>>>(
        &self,
        deadline: Instant,
        attempt: impl Fn(Arc<Link>) -> F,
    ) -> Result<T> {
        let mut backoff = BACKOFF.with_jitter(Seed(self.inner.identity.nonce.0));
        let (mut failed, mut refused) = (0, 0);
        let (mut attempt_timeout, mut has_expired) = (ATTEMPT_TIMEOUT, false);
        let mut last: Option<Error> = None;
        // The reason that a running monitor gave says more than the silence of the others.
        let mut declined: Option<Error> = None;
        loop {
            let addresses = self.addresses();
            if addresses.is_empty() {
                return Err(Error::invalid("no monitor address is configured"));
            }
            let index = self.inner.preferred.load(Ordering::Relaxed) % addresses.len();
            let address = addresses[index];
            let link = self.link(address, pings_needed(address, &addresses))?;
            let until = deadline.min(Instant::now() + attempt_timeout);
            let is_replaceable = link.is_replaceable.load(Ordering::Relaxed);
            let outcome = tokio::select! {
                biased;
                outcome = timeout_at(until, attempt(link.clone())) => outcome,
                Some(faster) = Box::pin(self.faster_server(&link, &addresses)), if is_replaceable => {
                    self.inner.preferred.store(faster, Ordering::Relaxed);
                    continue;
                }
            };
            refused += usize::from(matches!(outcome, Ok(Err(AttemptError::Refused(_)))));
            let is_cut = outcome.is_err();
            has_expired |= is_cut;
            let is_final = matches!(outcome, Ok(Err(AttemptError::Final(_))));
            let error = match flatten(address, outcome) {
                Err(error) if !is_final => error,
                outcome => return outcome,
            };
            tracing::debug!(%error, "a control attempt failed");
            if error.kind == ErrorKind::Closed {
                declined = Some(error.clone());
            }
            // An attempt that the deadline cut short knows less than the one before it.
            let error = last.take().filter(|_| is_cut).unwrap_or(error);
            // Another caller may have moved on already; then this one follows instead of skipping an address.
            let next = (index + 1) % addresses.len();
            let _ = self.inner.preferred.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
            failed += 1;
            if Instant::now() >= deadline || refused >= addresses.len() {
                return Err(declined.unwrap_or(error));
            }
            last = Some(error);
            if failed >= addresses.len() {
                (failed, refused) = (0, 0);
                if std::mem::take(&mut has_expired) {
                    attempt_timeout *= 2;
                }
                sleep_until(deadline.min(Instant::now() + backoff.next_pause())).await;
            }
        }
    }
}

/// A client must detect a frozen server quickly only if it knows another one.
fn pings_needed(server: SocketAddr, known: &[SocketAddr]) -> Pings {
    if known.iter().all(|address| *address == server) { Pings::Rare } else { Pings::Frequent }
}

fn flatten<T>(address: SocketAddr, outcome: Result<Result<T, AttemptError>, tokio::time::error::Elapsed>) -> Result<T> {
    match outcome {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(AttemptError::Unreachable(error) | AttemptError::Final(error))) => Err(error),
        Ok(Err(AttemptError::Refused(refusal))) => Err(Error::denied(refusal.message)),
        Ok(Err(AttemptError::SessionLost)) => Err(Error::retry(format!("{address} lost the session"))),
        Err(_) => Err(Error::retry(format!("{address} did not reply in time"))),
    }
}

/// Maps from one server, as they come.
pub struct MapStream {
    link: Arc<Link>,
    session: Arc<ClientSession>,
    counter: u64,
    index: u64,
    stream: Streaming<Bytes>,
    addresses: watch::Receiver<Arc<[SocketAddr]>>,
}

impl MapStream {
    /// From where they come.
    pub fn address(&self) -> SocketAddr {
        self.link.address
    }

    /// The next maps. Returns `None` when the server has ended the stream, the connection has broken, or the client has
    /// learned of a second server and needs a connection that detects a frozen one. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<MapShare> {
        let address = self.link.address;
        let pings = self.link.pings;
        let needs_more_pings =
            async { self.addresses.wait_for(|known| pings_needed(address, known) > pings).await.is_ok() };
        let message = tokio::select! {
            biased;
            message = self.stream.message() => message,
            true = needs_more_pings => return None,
        };
        let message = match message {
            Ok(message) => message?,
            Err(status) => {
                tracing::debug!(%address, %status, "a subscription broke");
                return None;
            }
        };
        let sealed = Sealed::split(message)
            .filter(|sealed| sealed.session == self.session.number && sealed.counter == self.index)
            .and_then(|sealed| sealed.open(&self.session.key, Purpose::Share(self.counter)));
        let Some(body) = sealed else {
            tracing::warn!(%address, "received maps that failed authentication");
            return None;
        };
        self.index += 1;
        match decode_map_share(&body) {
            Ok(share) => Some(share),
            Err(error) => {
                tracing::warn!(%address, %error, "received maps that cannot be decoded");
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overloaded_server_is_asked_again_and_an_oversized_message_is_not_repeated() {
        let outcome = |status: Status| from_status(SocketAddr::from(([192, 0, 2, 1], 3300)), &status);
        assert!(matches!(outcome(Status::resource_exhausted("too many resets")), AttemptError::Unreachable(_)));
        assert!(matches!(outcome(Status::out_of_range("message length too large")), AttemptError::Final(_)));
    }
}
