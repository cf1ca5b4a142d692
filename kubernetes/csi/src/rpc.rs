//! Unary gRPC calls over a Unix socket.

use std::{
    convert::Infallible,
    fs,
    io::ErrorKind,
    os::unix::fs::{FileTypeExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use client::RawCodec;
use platform::listener::next_connection;
use prost::Message;
use tokio::net::UnixListener;
use tokio_util::sync::CancellationToken;
use tonic::{
    Code, Request, Response, Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::{Grpc, UnaryService},
    transport::{Endpoint, Server},
};

use crate::{
    fault::{Fault, Result},
    mounter::protocol::INSPECT,
};

pub(crate) const PROBE: &str = "/csi.v1.Identity/Probe";
/// CSI limits a map to 4 KiB and a string to 128 bytes, so real requests are far smaller.
const REQUEST_BYTES_MAX: usize = 256 << 10;
/// Calls at once on one connection.
const STREAMS_MAX: u32 = 256;
/// How long the calls in progress may continue at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The methods that a socket serves.
#[async_trait::async_trait]
pub(crate) trait Handler: Send + Sync + 'static {
    /// Runs to its end even if the caller gives up, so that a retry finds a long operation further along.
    async fn handle(&self, method: &str, request: Bytes) -> Result<Bytes>;
}

pub(crate) fn decode<M: Message + Default>(request: Bytes) -> Result<M> {
    M::decode(request).map_err(|error| Fault::invalid(format!("invalid message: {error}")))
}

pub(crate) fn encode(reply: Result<impl Message>) -> Result<Bytes> {
    Ok(reply?.encode_to_vec().into())
}

pub(crate) fn unknown_method(method: &str) -> Fault {
    Fault::new(Code::Unimplemented, format!("this process does not serve `{method}`"))
}

/// A listening Unix socket that only its owner and group can connect to.
#[derive(Debug)]
pub struct Socket(pub(crate) UnixListener);

impl Socket {
    /// Listens at `unix:///PATH` or `PATH`, and replaces the socket of a process that has ended.
    pub fn bind(endpoint: &str) -> Result<Self> {
        let path = endpoint.strip_prefix("unix://").or_else(|| endpoint.strip_prefix("unix:")).unwrap_or(endpoint);
        if path.is_empty() || path.contains("://") {
            return Err(Fault::invalid(format!("invalid endpoint `{endpoint}`: expected unix:///PATH")));
        }
        let listen = || {
            Path::new(path).parent().map_or(Ok(()), fs::create_dir_all)?;
            if fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket())
                && std::os::unix::net::UnixStream::connect(path)
                    .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
            {
                fs::remove_file(path)?;
            }
            let listener = UnixListener::bind(path)?;
            fs::set_permissions(path, fs::Permissions::from_mode(0o660)).map(|()| Self(listener))
        };
        listen().map_err(Fault::io(format!("listen on {path}")))
    }

    pub(crate) async fn serve(self, handler: Arc<dyn Handler>, shutdown: impl Future<Output = ()>) -> Result<()> {
        let stop = CancellationToken::new();
        let incoming = futures::stream::unfold(self.0, |listener| async move {
            let (stream, _) = next_connection(|| listener.accept()).await;
            Some((Ok::<_, Infallible>(stream), listener))
        });
        let server = Server::builder().max_concurrent_streams(STREAMS_MAX).serve_with_incoming_shutdown(
            Router(handler),
            incoming,
            stop.clone().cancelled_owned(),
        );
        let drained = async {
            shutdown.await;
            stop.cancel();
            platform::pause(DRAIN_TIMEOUT).await;
        };
        tokio::select! {
            served = server => served.map_err(|error| Fault::new(Code::Internal, format!("cannot serve: {error}"))),
            () = drained => Ok(()),
        }
    }
}

#[derive(Clone)]
struct Router(Arc<dyn Handler>);

impl Service<http::Request<Body>> for Router {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let call = Call { handler: Arc::clone(&self.0), method: request.uri().path().to_owned() };
        Box::pin(async move {
            Ok(Grpc::new(RawCodec::default()).max_decoding_message_size(REQUEST_BYTES_MAX).unary(call, request).await)
        })
    }
}

#[derive(Clone)]
struct Call {
    handler: Arc<dyn Handler>,
    method: String,
}

impl UnaryService<Bytes> for Call {
    type Response = Bytes;
    type Future = BoxFuture<Response<Bytes>, Status>;

    fn call(&mut self, request: Request<Bytes>) -> Self::Future {
        let Self { handler, method } = self.clone();
        let task = tokio::spawn(async move {
            let reply = handler.handle(&method, request.into_inner()).await;
            // The node service inspects each volume before it is staged.
            if let Err(fault) = &reply
                && (method.as_str(), fault.code) != (INSPECT, Code::NotFound)
            {
                tracing::warn!(method, code = ?fault.code, error = %fault, "call failed");
            }
            reply
        });
        Box::pin(async move {
            let reply = task.await.map_err(Fault::from).flatten();
            reply.map(Response::new).map_err(|fault| Status::new(fault.code, fault.message))
        })
    }
}

/// Calls the methods of a Unix socket. Each call has its own connection, so the server may restart between calls.
#[derive(Debug, Clone)]
pub struct Client(PathBuf);

impl Client {
    /// Does not connect yet.
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self(socket.into())
    }

    /// Checks that a controller, a node service or a mounter replies.
    pub async fn probe(&self) -> Result<()> {
        self.call(PROBE, &()).await
    }

    /// Calls a method such as `/csi.v1.Identity/Probe`.
    pub async fn call<R: Message + Default>(&self, method: &str, request: &impl Message) -> Result<R> {
        let socket = self.0.display().to_string();
        let unreachable = |error: tonic::transport::Error| {
            let cause = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
            Fault::new(Code::Unavailable, format!("cannot connect to {socket}: {cause}"))
        };
        let endpoint = Endpoint::from_shared(format!("unix://{socket}")).map_err(unreachable)?;
        let mut grpc = tonic::client::Grpc::new(endpoint.connect().await.map_err(unreachable)?);
        grpc.ready().await.map_err(unreachable)?;
        let path = method.parse().map_err(|_| unknown_method(method))?;
        let reply = grpc.unary(Request::new(Bytes::from(request.encode_to_vec())), path, RawCodec::default()).await;
        decode(reply.map_err(|status| Fault::new(status.code(), status.message()))?.into_inner())
    }
}
