//! The server of the control plane.

use std::{convert::Infallible, future::Future, net::SocketAddr, pin::Pin, sync::Arc, task};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Request, Response, Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::{Grpc, NamedService, ServerStreamingService, UnaryService},
    transport::Server,
};
use types::{EntityName, Epoch, Error, Release, Result, limits};
use wire::{
    ControlMessage, ControlReply, ControlRequest, MapShare, decode_control_message, decode_control_request,
    encode_control_reply, encode_map_share, unknown_message,
};

use super::{
    codec::{CALL, HELLO, PROVE, RawCodec, SEND, SERVICE, SUBSCRIBE},
    incoming::{Guest, incoming, stops},
    sealed::{Purpose, SEALED_HEAD_BYTES, seal},
    sessions::{Doubt, ServerSession, Sessions},
    transport::{CONNECTION_WINDOW_BYTES, Pings, STREAM_WINDOW_BYTES},
};
use crate::{
    ClientAccess, ConnectionLimits, Identity, Refusal, RefusalReason, Visitors,
    greeting::{BLOCK_BYTES, Block, encode_refusal},
    slots::Slots,
    socket::listen,
};

/// Calls at once on one connection.
const STREAMS_MAX: u32 = 512;

/// The authenticated peer of a control session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ControlPeer {
    /// The name whose key the peer proved.
    pub entity: EntityName,
    /// The release that the peer reported in its greeting.
    pub release: Release,
}

/// Who answers.
#[async_trait::async_trait]
pub trait ControlHandler: Send + Sync + 'static {
    /// Answers a request of a proved peer.
    async fn handle(&self, peer: ControlPeer, request: ControlRequest) -> ControlReply;

    /// Handles a typed message. By default, the message is refused as unknown.
    #[doc(hidden)]
    async fn handle_message(&self, _peer: ControlPeer, _message: ControlMessage) -> ControlReply {
        ControlReply::Failed(unknown_message())
    }

    /// Maps behind `have`, and then every new one, until the receiver is dropped. The sender decides what to do with a
    /// subscriber that does not keep up; ending the channel makes it subscribe again with what it has.
    async fn subscribe(&self, peer: ControlPeer, have: Epoch) -> mpsc::Receiver<MapShare>;
}

/// A running server. Dropping it does not stop it; its shutdown does.
#[derive(Debug)]
pub struct ControlServer {
    local_address: SocketAddr,
    visitors: Visitors,
    slots: Arc<Slots>,
    task: JoinHandle<()>,
}

impl ControlServer {
    /// Serves at the address until `shutdown` resolves; port zero lets the kernel choose.
    pub fn start(
        address: SocketAddr,
        identity: Identity,
        access: ClientAccess,
        handler: Arc<dyn ControlHandler>,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Self> {
        Self::start_boxed(address, identity, access, handler, Box::pin(shutdown))
    }

    /// Not generic, so the server is compiled once and with this crate's optimization (decision 0002).
    fn start_boxed(
        address: SocketAddr,
        identity: Identity,
        access: ClientAccess,
        handler: Arc<dyn ControlHandler>,
        shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
    ) -> Result<Self> {
        identity.check()?;
        let (listener, local_address) = listen(address)?;
        let (stop, stopping) = watch::channel(false);
        let visitors = Visitors::default();
        let service = ControlService {
            visitors: visitors.clone(),
            sessions: Arc::new(Sessions::new(identity, access)),
            handler,
            stopping: stopping.clone(),
            guest: Guest::default(),
        };
        let router = Server::builder()
            .http2_keepalive_interval(Some(Pings::Rare.interval()))
            .http2_keepalive_timeout(Some(Pings::Rare.timeout()))
            .max_concurrent_streams(STREAMS_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .add_service(service);
        let stopped = async move {
            shutdown.await;
            // Calls and subscriptions under way end too; otherwise a graceful end would wait for them.
            stop.send_replace(true);
        };
        let slots = Slots::new(ConnectionLimits::of_process());
        let connections = incoming(listener, slots.clone(), visitors.clone(), stopping);
        let task = tokio::spawn(async move {
            if let Err(error) = router.serve_with_incoming_shutdown(connections, stopped).await {
                tracing::error!(%error, "the control plane's server stopped");
            }
        });
        Ok(Self { local_address, visitors, slots, task })
    }

    /// Replaces the connection limits, which follow the open-file limit by default.
    pub fn set_connection_limits(&self, limits: ConnectionLimits) {
        self.slots.set_limits(limits);
    }

    /// Where it serves.
    pub fn local_address(&self) -> SocketAddr {
        self.local_address
    }

    /// Where it counts what becomes of those who connect.
    pub fn visitors(&self) -> Visitors {
        self.visitors.clone()
    }

    /// Waits until it has stopped, after its shutdown.
    pub async fn stopped(self) -> Result<()> {
        self.task.await.map_err(|error| Error::internal(format!("the control plane's server stopped: {error}")))
    }
}

#[derive(Clone)]
struct ControlService {
    visitors: Visitors,
    sessions: Arc<Sessions>,
    handler: Arc<dyn ControlHandler>,
    stopping: watch::Receiver<bool>,
    /// Whose request this clone answers.
    guest: Guest,
}

impl NamedService for ControlService {
    const NAME: &'static str = SERVICE;
}

fn block(bytes: &[u8]) -> Result<&Block, Status> {
    bytes.try_into().map_err(|_| Status::invalid_argument(format!("a handshake message must have {BLOCK_BYTES} bytes")))
}

impl ControlService {
    fn refuse(&self, refusal: &Refusal) -> Block {
        self.visitors.note_refused(refusal.reason);
        self.guest.note_counted();
        match refusal.reason {
            // Normal while a monitor starts; the peer tries again.
            RefusalReason::Busy => tracing::info!(reason = %refusal, "deferred a control connection"),
            _ => tracing::warn!(reason = %refusal, "refused a control connection"),
        }
        encode_refusal(refusal)
    }

    fn hello(&self, message: &Bytes) -> Result<Bytes, Status> {
        let (greeting, attachment) = message.split_at(BLOCK_BYTES.min(message.len()));
        let (number, block) =
            self.sessions.hello(block(greeting)?, attachment).unwrap_or_else(|refusal| (0, self.refuse(&refusal)));
        Ok(Bytes::from([&number.to_le_bytes()[..], &block].concat()))
    }

    fn prove(&self, message: &Bytes) -> Result<Bytes, Status> {
        let Some((number, proof)) = message.split_first_chunk::<8>() else {
            return Err(Status::invalid_argument("a proof must begin with its handshake number"));
        };
        let answer = self.sessions.prove(u64::from_le_bytes(*number), block(proof)?);
        let answer = answer.and_then(|(proof, kind)| self.guest.admit(kind).map(|()| proof));
        if answer.is_ok() {
            // The control plane is always encrypted.
            self.visitors.note_accepted(true);
        }
        Ok(Bytes::copy_from_slice(&answer.unwrap_or_else(|refusal| self.refuse(&refusal))))
    }

    /// A message's session with its number, its counter and its body, if it is believed.
    fn open(&self, message: Bytes, purpose: Purpose) -> Result<(Arc<ServerSession>, u64, u64, Bytes), Status> {
        match self.sessions.open(message, purpose) {
            Ok(opened) => {
                self.guest.admit(opened.0.peer.entity.kind).map_err(|refusal| {
                    self.refuse(&refusal);
                    Status::unavailable(refusal.message)
                })?;
                Ok(opened)
            }
            Err(Doubt::NoSession(why)) => Err(Status::unauthenticated(why)),
            Err(Doubt::Forged(why)) => {
                self.visitors.note_forged();
                tracing::warn!(reason = why, "a control message failed authentication");
                Err(Status::unauthenticated(why))
            }
        }
    }

    async fn call(self, message: Bytes, purpose: Purpose) -> Result<Bytes, Status> {
        let (session, number, counter, body) = self.open(message, purpose)?;
        let peer = session.peer.clone();
        let handling = match purpose {
            Purpose::Send => decode_control_message(&body).map(|message| self.handler.handle_message(peer, message)),
            _ => decode_control_request(&body).map(|request| self.handler.handle(peer, request)),
        };
        let reply = match handling {
            Ok(handling) => tokio::select! {
                reply = handling => reply,
                () = stops(self.stopping.clone()) => return Err(Status::unavailable("the server is shutting down")),
            },
            Err(error) => ControlReply::Failed(error),
        };
        let mut body = encode_control_reply(&reply);
        if body.len() > limits::CONTROL_MESSAGE_BYTES_MAX {
            let message = format!("the reply of {} bytes exceeds the message size limit", body.len());
            body = encode_control_reply(&ControlReply::Failed(Error::internal(message)));
        }
        Ok(seal(&session.key, Purpose::Reply, number, counter, &body))
    }

    async fn subscribe(self, message: Bytes) -> Result<ShareStream, Status> {
        let (session, number, counter, body) = self.open(message, Purpose::Subscribe)?;
        let have: [u8; 4] =
            body[..].try_into().map_err(|_| Status::invalid_argument("a subscription must name one epoch"))?;
        let shares = self.handler.subscribe(session.peer.clone(), Epoch(u32::from_le_bytes(have))).await;
        let sealed = ReceiverStream::new(shares).enumerate().map(move |(index, share)| {
            let body = encode_map_share(&share);
            if body.len() > limits::CONTROL_MESSAGE_BYTES_MAX {
                return Err(Status::internal(format!("maps of {} bytes exceed the message size limit", body.len())));
            }
            Ok(seal(&session.key, Purpose::Share(counter), number, index as u64, &body))
        });
        Ok(Box::pin(sealed.take_until(stops(self.stopping))))
    }
}

type ShareStream = Pin<Box<dyn Stream<Item = Result<Bytes, Status>> + Send>>;

/// One of the methods with one answer.
enum Unary {
    Hello(ControlService),
    Prove(ControlService),
    Call(ControlService, Purpose),
}

impl UnaryService<Bytes> for Unary {
    type Response = Bytes;
    type Future = BoxFuture<Response<Bytes>, Status>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let message = request.into_inner();
        match self {
            Self::Hello(service) => {
                let answer = service.hello(&message);
                Box::pin(async move { answer.map(Response::new) })
            }
            Self::Prove(service) => {
                let answer = service.prove(&message);
                Box::pin(async move { answer.map(Response::new) })
            }
            Self::Call(service, purpose) => {
                let (service, purpose) = (service.clone(), *purpose);
                Box::pin(async move { service.call(message, purpose).await.map(Response::new) })
            }
        }
    }
}

struct Subscribe(ControlService);

impl ServerStreamingService<Bytes> for Subscribe {
    type Response = Bytes;
    type ResponseStream = ShareStream;
    type Future = BoxFuture<Response<ShareStream>, Status>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let service = self.0.clone();
        Box::pin(async move { service.subscribe(request.into_inner()).await.map(Response::new) })
    }
}

impl Service<http::Request<Body>> for ControlService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<http::Response<Body>, Infallible>;

    fn poll_ready(&mut self, _context: &mut task::Context<'_>) -> task::Poll<Result<(), Infallible>> {
        task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let guest = request.extensions().get::<Guest>().cloned().unwrap_or_default();
        let service = Self { guest, ..self.clone() };
        let handshake_bytes_max = BLOCK_BYTES + 8;
        let message_bytes_max = limits::CONTROL_MESSAGE_BYTES_MAX + SEALED_HEAD_BYTES;
        let grpc = |most: usize| {
            Grpc::new(RawCodec).max_decoding_message_size(most).max_encoding_message_size(message_bytes_max)
        };
        match request.uri().path() {
            HELLO => {
                let mut grpc = grpc(BLOCK_BYTES + auth::TICKET_BYTES_MAX);
                Box::pin(async move { Ok(grpc.unary(Unary::Hello(service), request).await) })
            }
            PROVE => {
                let mut grpc = grpc(handshake_bytes_max);
                Box::pin(async move { Ok(grpc.unary(Unary::Prove(service), request).await) })
            }
            path @ (CALL | SEND) => {
                let purpose = if path == SEND { Purpose::Send } else { Purpose::Call };
                let mut grpc = grpc(message_bytes_max);
                Box::pin(async move { Ok(grpc.unary(Unary::Call(service, purpose), request).await) })
            }
            SUBSCRIBE => {
                let mut grpc = grpc(handshake_bytes_max);
                Box::pin(async move { Ok(grpc.server_streaming(Subscribe(service), request).await) })
            }
            path => {
                let status = Status::unimplemented(format!("there is no method {path}"));
                Box::pin(async move { Ok(status.into_http()) })
            }
        }
    }
}
